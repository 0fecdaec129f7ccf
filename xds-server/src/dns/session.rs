//! One DNS server's stream: its admission, and the tables and heartbeats that it is sent.

use super::connections::STREAMS_MAX;
use super::{DnsServers, Publication};
use crate::runtime::lock;
use futures::StreamExt;
use futures::stream::BoxStream;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::Name;
use tidegate_identity::{ComponentRole, expect};
use tidegate_proto::v1::dns_feed_request::Kind as RequestKind;
use tidegate_proto::v1::dns_feed_response::Kind as ResponseKind;
use tidegate_proto::v1::dns_feed_server::DnsFeed;
use tidegate_proto::v1::{DnsFeedRequest, DnsFeedResponse, DnsHeartbeat, DnsHello, DnsTable, PeerDnsServer};
use tidegate_xds::server::PeerInfo;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};
use tonic::{Request, Response, Status, Streaming};

const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// The most characters that are kept of a text from a DNS server.
const TEXT_MAX: usize = 300;

pub(super) type Requests = BoxStream<'static, Result<DnsFeedRequest, Status>>;
pub(super) type Responses = BoxStream<'static, Result<DnsFeedResponse, Status>>;

/// The gRPC service.
pub(crate) struct Feed(pub(super) Arc<DnsServers>);

#[tonic::async_trait]
impl DnsFeed for Feed {
    type WatchStream = BoxStream<'static, Result<DnsFeedResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<DnsFeedRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let peer = request.extensions().get::<PeerInfo>().cloned().unwrap_or_default();
        let responses = admit(Arc::clone(&self.0), &peer, request.into_inner().boxed()).await?;
        Ok(Response::new(responses))
    }
}

/// Checks the peer's certificate against its `hello`, and returns the responses of its session.
pub(super) async fn admit(feed: Arc<DnsServers>, peer: &PeerInfo, mut requests: Requests) -> Result<Responses, Status> {
    authenticate(peer, None)?;
    let hello = read_hello(&mut requests).await?;
    let name = Name::new(&hello.name).map_err(|error| Status::invalid_argument(printable(&error.to_string())))?;
    authenticate(peer, Some(name.as_str()))?;

    let state = PeerDnsServer {
        name: name.to_string(),
        acked: 0,
        peer: peer.address.map(|address| address.to_string()).unwrap_or_default(),
        version: printable(&hello.version),
        error: String::new(),
    };
    let session = Session::open(feed, state, requests)?;
    let responses = futures::stream::try_unfold(session, |mut session| async move {
        let Some(kind) = session.next().await? else { return Ok(None) };
        Ok::<_, Status>(Some((DnsFeedResponse { kind: Some(kind) }, session)))
    });
    Ok(Box::pin(responses))
}

fn authenticate(peer: &PeerInfo, name: Option<&str>) -> Result<(), Status> {
    expect(peer.identity.as_deref(), ComponentRole::Dns, name)
        .map_err(|error| Status::permission_denied(error.to_string()))
}

async fn read_hello(requests: &mut Requests) -> Result<DnsHello, Status> {
    let first = timeout(HELLO_TIMEOUT, requests.next()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no `hello` arrived on the stream"))?;
    match first.transpose()?.and_then(|request| request.kind) {
        Some(RequestKind::Hello(hello)) => Ok(hello),
        Some(RequestKind::Ack(_)) | None => Err(Status::invalid_argument("the stream must begin with `hello`")),
    }
}

fn printable(text: &str) -> String {
    text.chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// An admitted stream. The response polls it, so it ends when the DNS server disconnects.
struct Session {
    feed: Arc<DnsServers>,
    /// Its key among the feed's open streams.
    number: u64,
    state: PeerDnsServer,
    requests: Requests,
    publications: watch::Receiver<Option<Publication>>,
    heartbeats: Interval,
    /// The latest publication has not been sent on this stream.
    is_table_due: bool,
    /// The last table had no zone for this DNS server.
    is_unlisted: bool,
}

impl Session {
    fn open(feed: Arc<DnsServers>, state: PeerDnsServer, requests: Requests) -> Result<Self, Status> {
        let Some(number) = lock(&feed.streams).open(state.clone()) else {
            return Err(Status::resource_exhausted(format!("this server already feeds {STREAMS_MAX} DNS servers")));
        };
        tracing::info!(name = state.name, peer = state.peer, "DNS server connected");
        let mut heartbeats = interval(Duration::from_millis(tidegate_dns::HEARTBEAT_INTERVAL.0));
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let publications = feed.publication.subscribe();
        let session =
            Self { feed, number, state, requests, publications, heartbeats, is_table_due: true, is_unlisted: false };
        session.report();
        Ok(session)
    }

    /// Records acknowledgements until there is something to send. Returns `None` when the DNS server has left.
    async fn next(&mut self) -> Result<Option<ResponseKind>, Status> {
        // The refusal comes after the empty table. Without that table, an instance that was removed from its zones
        // would give out its saved answers forever, even those that residency has since forbidden.
        if self.is_unlisted {
            let name = &self.state.name;
            return Err(Status::permission_denied(format!(
                "no DnsZone lists the server `{name}`: add it to a zone's `servers`, or correct --name"
            )));
        }
        loop {
            if self.feed.peers.lag_persists() {
                return Err(Status::unavailable("this server's plan is out of date; try another server"));
            }
            if let Some(table) = self.take_due_table() {
                self.is_unlisted = table.zones.is_empty();
                return Ok(Some(ResponseKind::Table(table)));
            }
            tokio::select! {
                request = self.requests.next() => match request.transpose()? {
                    Some(request) => self.record(request)?,
                    None => return Ok(None),
                },
                Ok(()) = self.publications.changed() => self.is_table_due = true,
                _ = self.heartbeats.tick() => return Ok(Some(ResponseKind::Heartbeat(self.heartbeat()))),
            }
        }
    }

    /// Whether another server has published a later plan, which may have withdrawn or forbidden an edge.
    fn is_stale(&self, generation: u64) -> bool {
        generation < self.feed.peers.newest_generation()
    }

    /// Builds the table of the latest publication, unless it has been sent or is stale.
    fn take_due_table(&mut self) -> Option<DnsTable> {
        if !self.is_table_due {
            return None;
        }
        let publication = self.publications.borrow_and_update().clone()?;
        if self.is_stale(publication.generation) {
            return None;
        }
        self.is_table_due = false;
        let mut table = tidegate_dns::table::build(&publication.fleet, &publication.plan, &self.state.name);
        table.term = (self.feed.read_leader)().term;
        table.generation = publication.generation;
        Some(table)
    }

    /// A heartbeat with a leader stops the instance from acting on its own probes. So it is sent only while the
    /// leader's decisions reach the instance through this stream.
    fn heartbeat(&self) -> DnsHeartbeat {
        let leader = (self.feed.read_leader)();
        let generation = self.publications.borrow().as_ref().map_or(0, |publication| publication.generation);
        let has_latest_plan = !self.is_table_due && !self.is_stale(generation);
        let accepts_tables = self.state.error.is_empty();
        DnsHeartbeat { has_leader: leader.is_planning && has_latest_plan && accepts_tables, term: leader.term }
    }

    fn record(&mut self, request: DnsFeedRequest) -> Result<(), Status> {
        let ack = match request.kind {
            Some(RequestKind::Ack(ack)) => ack,
            Some(RequestKind::Hello(_)) => return Err(Status::invalid_argument("the stream has a second `hello`")),
            // A later version may send other kinds.
            None => return Ok(()),
        };
        self.state.error = printable(&ack.error);
        // After a store is restored, an instance refuses its tables because it serves a higher generation. That number
        // must not count as an acknowledgement of the restored store's plans.
        if self.state.error.is_empty() {
            self.state.acked = ack.generation;
        } else {
            tracing::warn!(name = self.state.name, why = self.state.error, "DNS server refused its table");
        }
        lock(&self.feed.streams).update(self.number, self.state.clone());
        self.report();
        Ok(())
    }

    /// Reports the state of all streams. It holds their lock, so that an older list never replaces a newer one.
    fn report(&self) {
        let streams = lock(&self.feed.streams);
        self.feed.peers.report(streams.slowest());
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        tracing::info!(name = self.state.name, peer = self.state.peer, "DNS server disconnected");
        lock(&self.feed.streams).close(self.number);
        self.report();
    }
}
