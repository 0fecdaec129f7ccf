//! The `DnsFeed` client. An instance runs one for each of its servers at the same time, so it has nothing to notice or
//! to reconnect when one of them dies with an edge.

use crate::metrics::{GaugeGuard, Metrics};
use crate::saved::OnDisk;
use crate::state::{RefusalError, RestartRisk, SharedState};
use anyhow::{Context, anyhow, bail};
use backon::BackoffBuilder;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::gossip::task::Clock;
use tidegate_dns::table::Version;
use tidegate_domain::Name;
use tidegate_identity::{Identity, error_chain, explain_tls_error};
use tidegate_proto::v1::dns_feed_client::DnsFeedClient;
use tidegate_proto::v1::{
    DnsAck, DnsFeedRequest, DnsFeedResponse, DnsHello, DnsTable, dns_feed_request, dns_feed_response,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use tonic::{Status, Streaming};

/// The time after which a server that does not respond, or sends no heartbeat, is connected again.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// A server that leaves this many acknowledgements unread is connected again.
const UNREAD_ACKS_MAX: usize = 64;
const TABLE_BYTES_MAX: usize = 16 << 20;
const OUTDATED_ON_DISK: &str = "the saved table holds an edge that has since been removed or forbidden, and a restart \
                                would answer with it: make --state-dir writable";

/// The feed of one server.
pub(crate) struct Feed {
    pub(crate) name: Name,
    pub(crate) endpoint: Endpoint,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) state: SharedState,
    pub(crate) on_disk: watch::Receiver<OnDisk>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
}

/// An open stream.
struct Session {
    requests: mpsc::Sender<DnsFeedRequest>,
    responses: Streaming<DnsFeedResponse>,
    has_had_table: bool,
    /// The generation of the server's last table, unless that was refused.
    accepted: Option<u64>,
    /// Why that table was refused.
    refusal: Option<String>,
    /// The last acknowledgement that was sent for that table.
    last_ack: Option<DnsAck>,
}

/// Endless retry delays, with jitter.
fn backoff() -> impl Iterator<Item = Duration> {
    let builder = backon::ExponentialBuilder::default().with_jitter().without_max_times();
    builder.with_min_delay(RETRY_MIN).with_max_delay(RETRY_MAX).build()
}

impl Feed {
    /// Follows the server until it is dropped.
    pub(crate) async fn run(self) {
        let mut delays = backoff();
        let mut last_error = String::new();
        loop {
            let mut has_heartbeats = false;
            let Err(error) = self.follow(&mut has_heartbeats).await;
            let error = explain_tls_error(&format!("{error:#}"));
            // A server can stay down for long, so the same error is logged only once.
            if has_heartbeats || error != last_error {
                tracing::warn!(server = %self.endpoint.uri(), error, "no feed from this server; retrying");
            }
            if has_heartbeats {
                delays = backoff();
            }
            last_error = error;
            sleep(delays.next().unwrap_or(RETRY_MAX)).await;
        }
    }

    /// Follows one stream until it fails. Sets `has_heartbeats` once the server has sent one.
    async fn follow(&self, has_heartbeats: &mut bool) -> anyhow::Result<Infallible> {
        let mut session = timeout(SILENCE_MAX, self.open()).await.context("the server does not respond")??;
        let _connected = GaugeGuard::new(&self.metrics.servers_connected);
        loop {
            let response = timeout(SILENCE_MAX, session.responses.message()).await.context("the server is silent")?;
            let response = response.map_err(|status| describe(&status))?;
            let Some(response) = response else { bail!("the server ended the stream") };
            match response.kind {
                Some(dns_feed_response::Kind::Table(table)) => self.receive_table(&mut session, table),
                Some(dns_feed_response::Kind::Heartbeat(heartbeat)) => {
                    if !std::mem::replace(has_heartbeats, true) {
                        tracing::info!(server = %self.endpoint.uri(), "following the feed");
                    }
                    if heartbeat.has_leader
                        && let Some(generation) = session.accepted
                    {
                        let sender = Version { generation, term: heartbeat.term };
                        self.state.lock().confirm_leader(sender, self.clock.now());
                    }
                }
                // A kind of message that a later version has added.
                None => {}
            }
            self.acknowledge(&mut session)?;
        }
    }

    async fn open(&self) -> anyhow::Result<Session> {
        let channel = tidegate_identity::connect(self.endpoint.clone(), self.identity.as_deref()).await?;
        let (requests, outgoing) = mpsc::channel(UNREAD_ACKS_MAX);
        let hello = DnsHello { name: self.name.to_string(), version: env!("CARGO_PKG_VERSION").to_owned() };
        requests.try_send(DnsFeedRequest { kind: Some(dns_feed_request::Kind::Hello(hello)) })?;
        let mut client = DnsFeedClient::new(channel).max_decoding_message_size(TABLE_BYTES_MAX);
        let responses = client.watch(ReceiverStream::new(outgoing)).await.map_err(|status| describe(&status))?;
        Ok(Session {
            requests,
            responses: responses.into_inner(),
            has_had_table: false,
            accepted: None,
            refusal: None,
            last_ack: None,
        })
    }

    fn receive_table(&self, session: &mut Session, table: DnsTable) {
        let offered = table.generation;
        let result = self.state.lock().offer(table);
        let is_first = !std::mem::replace(&mut session.has_had_table, true);
        if let Err(error) = &result {
            self.report_refusal(error, is_first);
        }
        session.accepted = result.is_ok().then_some(offered);
        session.refusal = result.err().map(|error| error.to_string());
        session.last_ack = None;
    }

    /// Sends an acknowledgement if it differs from the last one.
    ///
    /// The servers take it as proof that a forbidden edge is no longer given out. So a table that removes an edge is
    /// served at once, but acknowledged only when a restart can no longer bring that edge back.
    fn acknowledge(&self, session: &mut Session) -> anyhow::Result<()> {
        if !session.has_had_table {
            return Ok(());
        }
        let state = self.state.lock();
        let generation = state.generation();
        let risk = state.restart_risk(&self.on_disk.borrow());
        drop(state);
        let error = match (&session.refusal, risk) {
            (Some(refusal), _) => refusal.clone(),
            (None, RestartRisk::None) => String::new(),
            (None, RestartRisk::Saving) => return Ok(()),
            (None, RestartRisk::Lasting) => OUTDATED_ON_DISK.to_owned(),
        };
        let ack = DnsAck { generation, error };
        if session.last_ack.as_ref() == Some(&ack) {
            return Ok(());
        }
        session.last_ack = Some(ack.clone());
        let request = DnsFeedRequest { kind: Some(dns_feed_request::Kind::Ack(ack)) };
        match session.requests.try_send(request) {
            Err(mpsc::error::TrySendError::Full(_)) => bail!("the server does not read acknowledgements"),
            // If the stream has ended, its next response gives the reason.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
        }
    }

    fn report_refusal(&self, error: &RefusalError, is_first: bool) {
        match error {
            // Servers race to send each generation, so a slower one is often overtaken. A server whose store was
            // restored is behind from its first table.
            RefusalError::Older { .. } if !is_first => return,
            RefusalError::Older { .. } => self.metrics.older_tables.inc(),
            RefusalError::OtherInstance(_) | RefusalError::Invalid(_) => self.metrics.invalid_tables.inc(),
        }
        tracing::error!(server = %self.endpoint.uri(), %error, "table refused; keeping the current one");
    }
}

fn describe(status: &Status) -> anyhow::Error {
    match std::error::Error::source(status) {
        Some(cause) => anyhow!("{}", error_chain(cause)),
        None => anyhow!("{}", status.message()),
    }
}
