//! The `ProberSweep` client: sends the sweep's results to one server, and receives its suspects.

use crate::feed::{Server, backoff};
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::probe::{SweepEncoder, SweepResults};
use tidegate_domain::Revision;
use tidegate_identity::explain_tls_error;
use tidegate_proto::v1::prober_sweep_client::ProberSweepClient;
use tidegate_proto::v1::{Suspects, SweepUpdate};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// Servers expect an update at least every second.
const HEARTBEAT: Duration = Duration::from_millis(900);
/// A stream that lasted this long was accepted. A server may also end one just after it opened, and each new stream
/// begins with a complete update, so those attempts must back off.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(5);
/// The longest wait between two streams, including jitter. A server stops counting our results after twice as long.
const RECONNECT_WITHIN: Duration = Duration::from_secs(5);

/// The sweep's results at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) revision: Revision,
    pub(super) results: SweepResults,
}

/// The latest snapshot. `None` while the list has no sweep.
type Snapshots = watch::Receiver<Option<Arc<Snapshot>>>;

pub(super) struct SweepStream {
    pub(super) server: Server,
    /// An encoder that has sent nothing. Each stream gets a copy.
    pub(super) encoder: SweepEncoder,
    pub(super) snapshots: Snapshots,
    pub(super) suspects: mpsc::Sender<Suspects>,
}

impl SweepStream {
    /// Keeps a stream open whenever the list has a sweep.
    pub(super) async fn run(mut self) {
        let mut delays = backoff();
        loop {
            let has_sweep = self.snapshots.wait_for(Option::is_some).await.is_ok();
            if !has_sweep {
                return;
            }
            let started = Instant::now();
            match self.exchange().await {
                Ok(()) => {}
                Err(error) if is_duplicate(&error) => {
                    tracing::debug!(server = %self.server.uri(), "the server already gets the sweep at another URL");
                }
                Err(error) => {
                    let error = explain_tls_error(&format!("{error:#}"));
                    tracing::warn!(server = %self.server.uri(), error, "the sweep's stream ended; reconnecting");
                }
            }
            if started.elapsed() >= ESTABLISHED_AFTER {
                delays = backoff();
            }
            let delay = delays.next().unwrap_or(RECONNECT_WITHIN);
            sleep(delay.min(RECONNECT_WITHIN)).await;
        }
    }

    /// Runs one stream until it fails, or until the list has no sweep.
    async fn exchange(&mut self) -> anyhow::Result<()> {
        let client = ProberSweepClient::new(self.server.connect().await?);
        let (updates, outbound) = mpsc::channel(1);
        tokio::select! {
            // When a stream ends, the receiving side has the server's reason.
            biased;
            ended = receive_suspects(client, outbound, &self.suspects) => ended,
            ended = send_updates(self.encoder.clone(), &mut self.snapshots, updates) => ended,
        }
    }
}

/// A flag and a `Cell` document can name one server by different URLs. The server then accepts only one stream, and the
/// other takes over if that one fails.
fn is_duplicate(error: &anyhow::Error) -> bool {
    error.downcast_ref::<tonic::Status>().is_some_and(|status| status.code() == tonic::Code::AlreadyExists)
}

async fn send_updates(
    mut encoder: SweepEncoder,
    snapshots: &mut Snapshots,
    updates: mpsc::Sender<SweepUpdate>,
) -> anyhow::Result<()> {
    loop {
        // While a slow server holds up the stream, changes accumulate in the snapshot and not in a queue.
        let permit = updates.reserve().await?;
        let latest = snapshots.borrow_and_update().clone();
        match latest {
            Some(latest) => permit.send(encoder.update(latest.revision, &latest.results)),
            None => return Ok(()),
        }
        if let Ok(changed) = timeout(HEARTBEAT, snapshots.changed()).await {
            changed?;
        }
    }
}

async fn receive_suspects(
    mut client: ProberSweepClient<Channel>,
    outbound: mpsc::Receiver<SweepUpdate>,
    suspects: &mpsc::Sender<Suspects>,
) -> anyhow::Result<()> {
    let mut inbound = client.exchange(ReceiverStream::new(outbound)).await?.into_inner();
    while let Some(message) = inbound.message().await? {
        suspects.send(message).await?;
    }
    anyhow::bail!("the server ended the stream")
}
