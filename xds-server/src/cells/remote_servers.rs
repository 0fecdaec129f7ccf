//! The servers of the other cells. The configuration has their gRPC URLs, and they report the rest in the gossip.

use super::Cells;
use crate::runtime::lock;
use tidegate_domain::Fleet;
use tidegate_proto::v1::CellExchange;

/// The name and the operator API that a server last reported.
#[derive(Debug, Clone, Default)]
pub(crate) struct Introduction {
    pub(crate) name: String,
    pub(crate) api_url: String,
}

/// A server of another cell.
#[derive(Debug)]
pub(crate) struct RemoteServer {
    pub(crate) cell: String,
    pub(crate) grpc_url: String,
    /// Empty if it has not answered since this server started.
    pub(crate) introduction: Introduction,
    pub(crate) is_reachable: bool,
}

impl Cells {
    /// Records the answer of the server at `grpc_url`. It is kept while that server is unreachable.
    pub(super) fn record_introduction(&self, grpc_url: &str, reply: &CellExchange) {
        let introduction = Introduction { name: reply.server_name.clone(), api_url: reply.api_url.clone() };
        lock(&self.introductions).insert(grpc_url.to_owned(), introduction);
    }

    /// Every server that `fleet`, which is this cell's part, declares for another cell.
    pub(crate) fn remote_servers(&self, fleet: &Fleet) -> Vec<RemoteServer> {
        let mut servers = Vec::new();
        for cell in fleet.cells.iter().filter(|cell| Some(&cell.name) != fleet.local_cell.as_ref()) {
            for url in &cell.servers {
                let introduction = lock(&self.introductions).get(url).cloned();
                let is_reachable = introduction.is_some() && !lock(&self.link_errors).contains_key(url);
                servers.push(RemoteServer {
                    cell: cell.name.to_string(),
                    grpc_url: url.clone(),
                    introduction: introduction.unwrap_or_default(),
                    is_reachable,
                });
            }
        }
        servers
    }
}
