//! Streams target lists to probers: the full list on connect, and again whenever the fleet changes.

use crate::cluster::ProberHandshakes;
use crate::runtime::{InputSender, clock, lock};
use anyhow::Context;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use futures::Stream;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_controller::Input;
use tidegate_detector::gossip::KeyFile;
use tidegate_detector::gossip::join::{JoinTokens, TOKEN_BYTES};
use tidegate_detector::probe::{Assignment, build_target_list};
use tidegate_domain::{Discovered, Fleet, Millis, Name, VantageIx};
use tidegate_identity::{ComponentRole, expect};
use tidegate_proto::v1::prober_feed_server::ProberFeed;
use tidegate_proto::v1::{HandshakeReply, HandshakeRequest, JoinReply, JoinRequest, TargetList, WatchTargets};
use tidegate_xds::server::PeerInfo;
use tokio::sync::watch;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};

/// Changed samples of discovered pods are sent at most this often.
const RESAMPLE: Duration = Duration::from_millis(200);

/// The prober feed service. `fleet` holds the committed fleet.
#[derive(Debug, Clone)]
pub(crate) struct TargetFeed {
    pub(crate) fleet: watch::Receiver<Option<Arc<Fleet>>>,
    /// The addresses of discovered pods.
    pub(crate) discovered: watch::Receiver<Arc<Discovered>>,
    /// Gossip addresses of servers.
    pub(crate) servers: Vec<String>,
    /// Handles join requests from new probers.
    pub(crate) joins: JoinHandler,
    /// Versions and clock offsets reported by probers.
    pub(crate) handshakes: Arc<ProberHandshakes>,
    /// True while other servers have a newer configuration that this one cannot load.
    pub(crate) behind: watch::Receiver<bool>,
}

/// The inputs of one target list.
#[derive(Debug)]
struct ListSource {
    /// The prober has this revision already, and so also its sweep.
    is_repeat: bool,
    fleet: Arc<Fleet>,
    discovered: Arc<Discovered>,
}

/// Join tokens, the keyring they unlock, and the channel that notifies the controller.
#[derive(Debug, Clone)]
pub(crate) struct JoinHandler {
    pub(crate) join_tokens: Arc<Mutex<JoinTokens>>,
    pub(crate) keyring: Option<PathBuf>,
    pub(crate) inputs: InputSender,
}

/// Checks that the client certificate matches `vantage`, and returns the remote address.
pub(crate) fn authenticate<T>(request: &Request<T>, vantage: &str) -> Result<Option<SocketAddr>, Status> {
    let Some(peer) = request.extensions().get::<PeerInfo>() else { return Ok(None) };
    expect(peer.identity.as_deref(), ComponentRole::Prober, Some(vantage))
        .map_err(|e| Status::permission_denied(e.to_string()))?;
    Ok(peer.address)
}

/// The error that redirects a prober to another server.
fn stale_server_error() -> Status {
    Status::unavailable("this server's configuration is out of date; try another server")
}

/// Creates a join token for `vantage`.
pub(crate) fn issue_join_token(tokens: &Mutex<JoinTokens>, vantage: &str, ttl: Millis) -> anyhow::Result<String> {
    let mut random = [0; TOKEN_BYTES];
    SystemRandom::new().fill(&mut random).ok().context("cannot read the system's random source")?;
    Ok(lock(tokens).issue(Name::new(vantage)?, ttl, random, clock::mono())?)
}

/// Rejects vantages that are not in the fleet.
pub(crate) fn require_configured(fleet: &watch::Receiver<Option<Arc<Fleet>>>, vantage: &str) -> Result<(), Status> {
    let Some(fleet) = fleet.borrow().clone() else {
        return Err(Status::unavailable("the fleet is not loaded yet; keep using the cached target list"));
    };
    if fleet.vantages.iter().any(|v| v.name.as_str() == vantage) {
        return Ok(());
    }
    let known: Vec<&str> = fleet.vantages.iter().map(|v| v.name.as_str()).collect();
    Err(Status::permission_denied(format!("the fleet has no vantage `{vantage}`; it has: {}", known.join(", "))))
}

#[tonic::async_trait]
impl ProberFeed for TargetFeed {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<TargetList, Status>> + Send>>;

    async fn watch(&self, request: Request<WatchTargets>) -> Result<Response<Self::WatchStream>, Status> {
        authenticate(&request, &request.get_ref().vantage)?;
        let WatchTargets { vantage, have_revision, only: is_only_server, .. } = request.into_inner();
        require_configured(&self.fleet, &vantage)?;
        // A stale list is better than none. A prober that has a list keeps it while it looks for another server.
        if *self.behind.borrow() && !is_only_server && !have_revision.is_empty() {
            return Err(stale_server_error());
        }
        let mut prober_revision = have_revision;
        let mut sent_addresses: Option<Arc<Discovered>> = None;
        let fleet = self.fleet.clone();
        let discovered = self.discovered.clone();
        let resampled = WatchStream::from_changes(discovered.clone()).throttle(RESAMPLE).map(drop);
        let sources = WatchStream::new(fleet.clone()).map(drop).merge(resampled).filter_map(move |()| {
            let fleet = fleet.borrow().clone()?;
            let discovered = Arc::clone(&discovered.borrow());
            // Compare with the prober's current list, not the one it connected with, so that a rollback is sent too.
            // The revision does not cover the addresses of discovered pods.
            let has_new_addresses = !fleet.kubernetes.pools.is_empty() && sent_addresses.as_ref() != Some(&discovered);
            let is_repeat = prober_revision == fleet.revision.0;
            let changed = !is_repeat || has_new_addresses;
            prober_revision = fleet.revision.0.to_vec();
            sent_addresses = Some(Arc::clone(&discovered));
            changed.then_some(Ok(ListSource { is_repeat, fleet, discovered }))
        });
        let ends = move |behind: bool| (behind && !is_only_server).then(|| Err(stale_server_error()));
        let end = WatchStream::new(self.behind.clone()).filter_map(ends);
        let servers = self.servers.clone();
        // Send the list first, even if the stream is about to end.
        let lists = sources.merge(end).then(move |source| build_list(source, vantage.clone(), servers.clone()));
        Ok(Response::new(Box::pin(lists)))
    }

    async fn greet(&self, request: Request<HandshakeRequest>) -> Result<Response<HandshakeReply>, Status> {
        authenticate(&request, &request.get_ref().vantage)?;
        require_configured(&self.fleet, &request.get_ref().vantage)?;
        Ok(Response::new(self.handshakes.record(request.into_inner(), clock::system_now())))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let from = authenticate(&request, &request.get_ref().vantage)?;
        let request_body = request.into_inner();
        let keyring = KeyFile::text(self.joins.keyring.as_deref().unwrap_or(Path::new("")));
        let keyring = keyring.map_err(|e| Status::internal(e.to_string()))?;
        let redeemed = lock(&self.joins.join_tokens).redeem(&request_body, &keyring, clock::mono());
        let (vantage, reply) = redeemed.map_err(|refusal| {
            tracing::warn!(?from, %refusal, "join request rejected");
            Status::permission_denied(refusal.to_string())
        })?;
        tracing::info!(?from, %vantage, "keyring sent to a new prober");
        let sent = self.joins.inputs.send(Input::Joined { vantage }).await;
        sent.map_err(|_| Status::unavailable("the server is shutting down"))?;
        Ok(Response::new(reply))
    }
}

/// Builds a list on a blocking thread, because that of a large fleet has megabytes.
async fn build_list(
    source: Result<ListSource, Status>,
    vantage: String,
    servers: Vec<String>,
) -> Result<TargetList, Status> {
    let ListSource { is_repeat, fleet, discovered } = source?;
    let build = move || {
        let mut built = list(&fleet, &vantage, &servers, &discovered);
        if is_repeat {
            built.sweep = None;
        }
        built
    };
    let built = tokio::task::spawn_blocking(build).await;
    built.map_err(|error| Status::internal(format!("cannot build the target list: {error}")))
}

/// Builds the target list for `vantage`.
fn list(fleet: &Fleet, vantage: &str, servers: &[String], discovered: &Discovered) -> TargetList {
    let me = fleet.vantages.iter().position(|v| v.name.as_str() == vantage).map(VantageIx::from);
    let (regions, apis) = me.map_or_else(Default::default, |me| tidegate_planner::health::probe_assignments(fleet, me));
    build_target_list(fleet, &Assignment { regions, apis }, servers, discovered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{EndpointIx, Revision};
    use tokio::sync::mpsc;

    /// Returns a feed controlled by `behind`, a sender for fleet changes, and the initial fleet.
    fn feed(behind: watch::Receiver<bool>) -> (TargetFeed, watch::Sender<Option<Arc<Fleet>>>, Fleet) {
        let first = crate::tests::example().unwrap().fleet;
        let (fleet_out, fleet) = watch::channel(Some(Arc::new(first.clone())));
        let joins = JoinHandler { join_tokens: Arc::default(), keyring: None, inputs: mpsc::channel(1).0 };
        let discovered = watch::channel(Arc::default()).1;
        let handshakes = Arc::default();
        (TargetFeed { fleet, discovered, servers: Vec::new(), joins, handshakes, behind }, fleet_out, first)
    }

    /// A watch request from the first vantage, which holds the list of `revision`.
    fn watch_request(fleet: &Fleet, revision: &[u8], only: bool) -> Request<WatchTargets> {
        let vantage = fleet.vantages[0].name.to_string();
        Request::new(WatchTargets { vantage, have_revision: revision.to_vec(), only, sweeps: true })
    }

    fn with_sweep(fleet: &Fleet) -> Fleet {
        let mut large = Fleet { revision: Revision([7; 32]), ..fleet.clone() };
        large.probing.sample = vec![EndpointIx(0)];
        large
    }

    #[tokio::test]
    async fn list_of_a_large_fleet_has_a_sweep() {
        let (_behind, is_behind) = watch::channel(false);
        let (feed, fleet_out, first) = feed(is_behind);
        fleet_out.send_replace(Some(Arc::new(with_sweep(&first))));
        let mut lists = feed.watch(watch_request(&first, &[], false)).await.expect("admitted").into_inner();
        assert!(lists.next().await.expect("message").expect("a list").sweep.is_some());
    }

    #[tokio::test]
    async fn stale_server_redirects_probers_that_know_another_server() {
        let (behind, is_behind) = watch::channel(false);
        let (feed, fleet_out, first) = feed(is_behind);
        let prober_revision = first.revision.0;
        let mut several =
            feed.watch(watch_request(&first, &prober_revision, false)).await.expect("admitted").into_inner();
        let mut only = feed.watch(watch_request(&first, &prober_revision, true)).await.expect("admitted").into_inner();
        behind.send_replace(true);
        let end = several.next().await.expect("message").expect_err("no list");
        assert!(end.code() == tonic::Code::Unavailable && end.message().contains("try another server"), "{end}");
        let refused = feed.watch(watch_request(&first, &prober_revision, false)).await.err().expect("refused");
        assert_eq!(refused.code(), tonic::Code::Unavailable);
        // A prober without a list gets the stale one and is then redirected.
        let mut new = feed.watch(watch_request(&first, &[], false)).await.expect("admitted").into_inner();
        assert_eq!(new.next().await.expect("message").expect("a list").revision, prober_revision);
        assert_eq!(new.next().await.expect("message").expect_err("no list").code(), tonic::Code::Unavailable);
        // A prober that knows no other server keeps being served.
        fleet_out.send_replace(Some(Arc::new(Fleet { revision: Revision([7; 32]), ..first.clone() })));
        assert_eq!(only.next().await.expect("message").expect("a list").revision, [7; 32]);
        behind.send_replace(false);
        assert!(feed.watch(watch_request(&first, &prober_revision, false)).await.is_ok(), "it has caught up");
    }

    #[tokio::test]
    async fn rollback_to_initial_list_reaches_prober() {
        let (_behind, is_behind) = watch::channel(false);
        let (feed, fleet_out, first) = feed(is_behind);
        let second = Fleet { revision: Revision([7; 32]), ..first.clone() };
        let mut lists =
            feed.watch(watch_request(&first, &first.revision.0, false)).await.expect("admitted").into_inner();
        fleet_out.send_replace(Some(Arc::new(second.clone())));
        let next = lists.next().await.expect("a list").expect("no error");
        assert_eq!(next.revision, second.revision.0.to_vec(), "the list it already had is not resent");
        fleet_out.send_replace(Some(Arc::new(first.clone())));
        let next = lists.next().await.expect("a list").expect("no error");
        assert_eq!(next.revision, first.revision.0.to_vec());
    }
}
