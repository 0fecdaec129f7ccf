//! The row `xds-against-go`: the CPU time for one change, beside the server in `tests/go-xds`.
//!
//! One more subscriber copies every resource that `xds-server` sends to the Go server. Both therefore serve the same
//! resources and the same changes, each to a thousand subscribers of its own.

use crate::bench::BenchRunner;
use crate::bench::testbed::{GROUP, TIMEOUT, median_row, ratio_row};
use crate::bench::xds::{Server, Streams};
use crate::schema::BenchRow;
use anyhow::{Context, Result};
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryResponse, Resource};
use envoy_types::pb::google::protobuf::Any;
use prost::Message;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_harness::ports::free_address;
use tidegate_harness::subscribers;
use tidegate_harness::wait::wait_for_listener;
use tidegate_xds::TypeUrl;
use tidegate_xds::client::{ClientConfig, ClientEvent, Update};
use tidegate_xds::message;
use tokio::io::AsyncWriteExt;
use tokio::process::ChildStdin;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

pub(super) const ROW: &str = "xds-against-go";
const PEER: &str = "go-control-plane";
const STREAMS: usize = 1_000;
const ROUNDS: usize = 11;
/// Go's gRPC server closes the connection of a client that pings more often than every five minutes.
const PING_INTERVAL: Duration = Duration::from_secs(600);
/// A new subscriber gets clusters, assignments, listeners and routes.
const FIRST_RESPONSES: usize = 4;
const NO_PEER: &str = "not measured: there is no --go-peer; `cargo xtask bench scale` builds one if Go is installed";

pub(super) async fn compare(runner: &BenchRunner, program: Option<&Path>) -> Result<Vec<BenchRow>> {
    let Some(program) = program else {
        let unmeasured = median_row(ROW.to_owned(), &[], "x");
        return Ok(vec![BenchRow { value: f64::NAN, method: Some(NO_PEER.to_owned()), ..unmeasured }]);
    };
    // The store of an earlier run with the same `--runs-dir` would already have the drains.
    let _ = std::fs::remove_dir_all(runner.base.join(ROW));
    let mut ours = Server::start(runner, (ROW, STREAMS, None), Some(PING_INTERVAL)).await?;

    let peer_address = free_address()?;
    let spec = ours.testbed.paths.process(PEER, "", std::path::absolute(program)?, vec![peer_address.to_string()]);
    let mut peer = ours.testbed.spawn(&spec)?;
    let peer_input = peer.stdin.take().context("the Go server has no input")?;
    let mut mirror = Mirror::start(ours.testbed.at.ads, ours.testbed.paths.file("resources.pb"), peer_input);
    mirror.save(FIRST_RESPONSES).await?;
    mirror.publish().await.with_context(|| peer.log_tail())?;
    wait_for_listener("the Go server", peer_address, TIMEOUT).await.with_context(|| peer.log_tail())?;
    let streams = Streams::open(&ours.testbed, "go-subscribers", peer_address, STREAMS, Some(PING_INTERVAL)).await?;

    let mut peer_ms = Vec::new();
    for round in 0..ROUNDS {
        ours.drain(round).await?;
        mirror.save(1).await?;
        peer_ms.push(streams.cpu_ms_for(&peer, mirror.publish()).await.context(PEER)?);
    }
    let our_ms = ours.cpu_ms();
    Ok(vec![
        BenchRow { id: ROW.to_owned(), ..ratio_row(ROW, our_ms, PEER, &peer_ms) },
        median_row(format!("{ROW}.cpu"), our_ms, "ms"),
    ])
}

/// Copies resources from `xds-server` to the Go server.
struct Mirror {
    updates: mpsc::UnboundedReceiver<Update>,
    file: PathBuf,
    peer_input: ChildStdin,
    _subscriber: JoinSet<()>,
}

impl Mirror {
    fn start(server: SocketAddr, file: PathBuf, peer_input: ChildStdin) -> Self {
        let config = ClientConfig {
            subscriptions: [TypeUrl::Cds, TypeUrl::Lds].map(|type_url| (type_url, vec!["*".to_owned()])).to_vec(),
            keepalive: PING_INTERVAL,
            connect_timeout: TIMEOUT,
            ..ClientConfig::new(vec![format!("http://{server}")], subscribers::node(GROUP, STREAMS))
        };
        let (sender, updates) = mpsc::unbounded_channel();
        let mut subscriber = JoinSet::new();
        subscriber.spawn(subscribers::follow(config, move |event| {
            if let ClientEvent::Update(update) = event {
                let _ = sender.send(update.clone());
            }
        }));
        Self { updates, file, peer_input, _subscriber: subscriber }
    }

    /// Writes the resources of the next `count` responses to the file.
    async fn save(&mut self, count: usize) -> Result<()> {
        let mut resources = Vec::new();
        for _ in 0..count {
            let update = tokio::time::timeout(TIMEOUT, self.updates.recv()).await.ok().flatten();
            let update = update.context("the server sent no resources to copy")?;
            let type_url = update.token.type_url.as_str();
            for added in update.added {
                let resource = message!(Any { type_url: type_url.to_owned(), value: added.value.to_vec() });
                resources.push(message!(Resource { name: added.name, resource: Some(resource) }));
            }
        }
        let response = message!(DeltaDiscoveryResponse { resources });
        Ok(std::fs::write(&self.file, response.encode_to_vec())?)
    }

    /// Makes the Go server publish the resources in the file.
    async fn publish(&mut self) -> Result<()> {
        self.peer_input.write_all(format!("{}\n", self.file.display()).as_bytes()).await?;
        Ok(self.peer_input.flush().await?)
    }
}
