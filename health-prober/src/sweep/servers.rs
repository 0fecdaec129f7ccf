//! Keeps one stream to each server that needs the sweep's results.

use super::stream::SweepStream;
use crate::feed::Server;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_detector::probe::ProbeList;
use tidegate_identity::Identity;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The servers from the flags, and the credentials for those that a list names.
pub(crate) struct SweepServers {
    pub(crate) from_flags: Vec<Server>,
    pub(crate) identity: Option<Arc<Identity>>,
    /// Allows plaintext to servers on other hosts.
    pub(crate) insecure_plaintext: bool,
}

impl SweepServers {
    /// Starts and ends streams as the lists name other servers. Returns when there are no more lists.
    pub(super) async fn follow(
        self,
        mut lists: watch::Receiver<Option<Arc<ProbeList>>>,
        new_stream: impl Fn(Server) -> SweepStream,
    ) {
        // Dropping a set ends its stream.
        let mut streams: BTreeMap<String, JoinSet<()>> = BTreeMap::new();
        loop {
            let listed = listed_servers(lists.borrow_and_update().as_deref()).to_vec();
            let wanted = self.by_url(&listed);
            streams.retain(|url, _| wanted.contains_key(url));
            for (url, server) in wanted {
                let stream = streams.entry(url).or_default();
                if stream.is_empty() {
                    stream.spawn(new_stream(server).run());
                }
            }
            let has_other_servers = |list: &Option<Arc<ProbeList>>| listed_servers(list.as_deref()) != listed;
            let is_open = lists.wait_for(has_other_servers).await.is_ok();
            if !is_open {
                return;
            }
        }
    }

    /// All servers, each URL once. A listed URL must pass the same checks as a flag, so a list cannot turn TLS off.
    fn by_url(&self, listed: &[String]) -> BTreeMap<String, Server> {
        let mut servers = self.from_flags.clone();
        for url in listed {
            match Server::new(url, self.identity.as_ref(), self.insecure_plaintext) {
                Ok(server) => servers.push(server),
                Err(error) => tracing::error!(%url, %error, "cannot send the sweep to this server of a Cell document"),
            }
        }
        servers.into_iter().map(|server| (server.uri().to_string().to_ascii_lowercase(), server)).collect()
    }
}

fn listed_servers(list: Option<&ProbeList>) -> &[String] {
    match list.and_then(|list| list.sweep.as_deref()) {
        Some(sweep) => &sweep.servers,
        None => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_servers_are_added_once_and_need_tls_on_other_hosts() {
        let from_flags = vec![Server::new("http://127.0.0.1:1/", None, false).unwrap()];
        let servers = SweepServers { from_flags, identity: None, insecure_plaintext: false };
        let listed = ["http://127.0.0.1:1", "http://127.0.0.1:2", "http://cell.invalid:3"].map(str::to_owned);
        let urls: Vec<String> = servers.by_url(&listed).into_keys().collect();
        assert_eq!(urls, ["http://127.0.0.1:1/", "http://127.0.0.1:2/"]);
    }
}
