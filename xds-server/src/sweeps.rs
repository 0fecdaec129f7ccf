//! Receives the results of the probers' sweeps, and sends them the endpoints to probe at once.

mod missing;

pub(crate) use missing::MissingSweeps;

use crate::runtime::{InputSender, clock, lock};
use crate::targets::{authenticate, require_configured};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_controller::{IncomingSweep, Input, ProbeRequest};
use tidegate_detector::probe::SweepResults;
use tidegate_domain::{Fleet, Millis, Mono, Probing};
use tidegate_proto::v1::prober_sweep_server::{ProberSweep, ProberSweepServer};
use tidegate_proto::v1::{Suspects, SweepUpdate};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// A complete update takes three bytes for each endpoint.
const UPDATE_BYTES_MAX: usize = 1 << 20;
/// A prober sends an update every second. A stream is closed after this long without one.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A stream counts as live for this long after an update.
const LIVE_FOR: Millis = Millis(3_000);
/// The pause after each update, which limits the work that one prober can cause.
const UPDATE_SPACING: Duration = Duration::from_millis(10);
/// Messages with suspects that may wait for one prober. Further ones are dropped, and left to the sweep.
const SUSPECT_MESSAGES_MAX: usize = 64;

type SuspectSender = mpsc::Sender<Result<Suspects, Status>>;

#[derive(Debug)]
struct OpenStream {
    sender: SuspectSender,
    /// Identifies the prober's process.
    incarnation: u64,
    updated_at: Mono,
}

impl OpenStream {
    fn is_live(&self, now: Mono) -> bool {
        !self.sender.is_closed() && now.since(self.updated_at) < LIVE_FOR
    }
}

/// The newest sweep stream of each prober.
#[derive(Debug, Default)]
pub(crate) struct SweepStreams {
    by_vantage: Mutex<BTreeMap<String, OpenStream>>,
    last_number: AtomicU64,
}

impl SweepStreams {
    /// Sends suspects to a prober, if it is connected and keeps up.
    pub(crate) fn send(&self, request: ProbeRequest) {
        let ProbeRequest { vantage, revision, endpoints } = request;
        let endpoints = endpoints.into_iter().map(|endpoint| endpoint.0).collect();
        let suspects = Suspects { revision: revision.0.to_vec(), endpoints };
        if let Some(stream) = lock(&self.by_vantage).get(vantage.as_str())
            && stream.sender.try_send(Ok(suspects)).is_err()
        {
            tracing::debug!(%vantage, "suspects dropped: the prober's stream is closed or full");
        }
    }

    /// Registers a stream, and ends the prober's earlier one. Returns the new stream's number.
    fn open(&self, vantage: &str, stream: OpenStream) -> Result<u64, Status> {
        let mut streams = lock(&self.by_vantage);
        streams.retain(|_, known| !known.sender.is_closed());
        // A prober may know this server by two URLs. Its two streams would otherwise replace each other forever.
        if let Some(earlier) = streams.get(vantage)
            && earlier.incarnation == stream.incarnation
            && earlier.is_live(stream.updated_at)
        {
            return Err(Status::already_exists("this prober already has a live stream to this server"));
        }
        if let Some(earlier) = streams.insert(vantage.to_owned(), stream) {
            let replaced = Status::aborted("a newer stream of this vantage has replaced this one");
            // If its queue is full, the stream ends when it falls silent.
            let _ = earlier.sender.try_send(Err(replaced));
        }
        Ok(self.last_number.fetch_add(1, Ordering::Relaxed) + 1)
    }

    fn record_update(&self, vantage: &str, now: Mono) {
        if let Some(stream) = lock(&self.by_vantage).get_mut(vantage) {
            stream.updated_at = now;
        }
    }

    fn is_live(&self, vantage: &str, now: Mono) -> bool {
        lock(&self.by_vantage).get(vantage).is_some_and(|stream| stream.is_live(now))
    }
}

/// Validates the updates of one stream, and turns them into inputs for the controller.
struct SweepSession {
    vantage: String,
    number: u64,
    fleet: watch::Receiver<Option<Arc<Fleet>>>,
    /// The revision of `results`. `None` before the first update.
    revision: Option<Vec<u8>>,
    results: SweepResults,
    /// Whether the controller has all of `results`, so that it needs only changes.
    is_forwarded: bool,
}

impl SweepSession {
    fn new(vantage: String, number: u64, fleet: watch::Receiver<Option<Arc<Fleet>>>) -> Self {
        Self { vantage, number, fleet, revision: None, results: SweepResults::default(), is_forwarded: false }
    }

    /// Returns `None` while the prober and this server have different revisions. The results are kept meanwhile, because
    /// the prober may be the one that is ahead.
    fn receive(&mut self, update: &SweepUpdate) -> Result<Option<IncomingSweep>, Status> {
        if update.vantage != self.vantage {
            return Err(Status::invalid_argument("all updates of a stream must name the same vantage"));
        }
        if update.complete {
            self.revision = Some(update.revision.clone());
            self.is_forwarded = false;
        } else if self.revision.as_ref() != Some(&update.revision) {
            return Err(Status::invalid_argument("the first update for a revision must be complete"));
        }
        // A fleet that was replaced and then restored has the same revision, but the controller has missed updates.
        if self.fleet.has_changed().unwrap_or(false) {
            self.is_forwarded = false;
        }
        let fleet = self.fleet.borrow_and_update().clone();
        let fleet = fleet.filter(|fleet| update.revision == fleet.revision.0);
        let endpoints = fleet.as_ref().map_or(Probing::ENDPOINTS_MAX, |fleet| fleet.endpoints.len());
        let changes =
            self.results.apply(update, endpoints).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let is_complete = !self.is_forwarded;
        self.is_forwarded = fleet.is_some();
        let Some(fleet) = fleet else { return Ok(None) };
        Ok(Some(IncomingSweep {
            vantage: self.vantage.clone(),
            stream: self.number,
            revision: fleet.revision,
            is_complete,
            results: if is_complete { self.results.iter().collect() } else { changes },
        }))
    }

    /// Forwards `first` and the rest of the stream. Returns the reason for the end.
    async fn run(
        mut self,
        first: SweepUpdate,
        mut updates: Streaming<SweepUpdate>,
        inputs: InputSender,
        streams: Arc<SweepStreams>,
    ) -> Status {
        let mut update = first;
        loop {
            let sweep = match self.receive(&update) {
                Ok(sweep) => sweep,
                Err(status) => {
                    tracing::warn!(vantage = self.vantage, "sweep update rejected: {}", status.message());
                    return status;
                }
            };
            streams.record_update(&self.vantage, clock::mono());
            if let Some(sweep) = sweep
                && inputs.send(Input::Sweep(sweep)).await.is_err()
            {
                return Status::unavailable("the server is shutting down");
            }
            sleep(UPDATE_SPACING).await;
            update = match next_update(&mut updates).await {
                Ok(update) => update,
                Err(status) => return status,
            };
        }
    }
}

async fn next_update(updates: &mut Streaming<SweepUpdate>) -> Result<SweepUpdate, Status> {
    let Ok(message) = timeout(SILENCE_MAX, updates.message()).await else {
        return Err(Status::deadline_exceeded(format!("no sweep update for {} s", SILENCE_MAX.as_secs())));
    };
    message?.ok_or_else(|| Status::cancelled("the prober has ended its stream"))
}

/// The gRPC service that probers connect to. `fleet` holds the committed fleet.
pub(crate) struct SweepService {
    pub(crate) streams: Arc<SweepStreams>,
    pub(crate) fleet: watch::Receiver<Option<Arc<Fleet>>>,
    pub(crate) inputs: InputSender,
}

impl SweepService {
    pub(crate) fn into_server(self) -> ProberSweepServer<Self> {
        ProberSweepServer::new(self).max_decoding_message_size(UPDATE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl ProberSweep for SweepService {
    type ExchangeStream = ReceiverStream<Result<Suspects, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<SweepUpdate>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        // The vantage is named in the first update, so the certificate can be checked only once that has arrived.
        let (metadata, extensions, mut updates) = request.into_parts();
        let first = next_update(&mut updates).await?;
        authenticate(&Request::from_parts(metadata, extensions, ()), &first.vantage)?;
        require_configured(&self.fleet, &first.vantage)?;

        let (sender, receiver) = mpsc::channel(SUSPECT_MESSAGES_MAX);
        let stream = OpenStream { sender: sender.clone(), incarnation: first.incarnation, updated_at: clock::mono() };
        let number = self.streams.open(&first.vantage, stream)?;
        let session = SweepSession::new(first.vantage.clone(), number, self.fleet.clone());
        let inputs = self.inputs.clone();
        let streams = Arc::clone(&self.streams);
        tokio::spawn(async move {
            let status = tokio::select! {
                status = session.run(first, updates, inputs, streams) => status,
                () = sender.closed() => return,
            };
            // The prober may have gone already.
            let _ = sender.send(Err(status)).await;
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_detector::probe::SweepEncoder;
    use tidegate_domain::{EndpointIx, Revision, TargetState};

    /// A prober's side of a stream, the server's session, and the fleet that the server has.
    struct Exchange {
        encoder: SweepEncoder,
        results: SweepResults,
        session: SweepSession,
        fleet_out: watch::Sender<Option<Arc<Fleet>>>,
        fleet: Fleet,
    }

    impl Exchange {
        fn new() -> Self {
            let fleet = crate::tests::example().unwrap().fleet;
            let (fleet_out, fleet_in) = watch::channel(Some(Arc::new(fleet.clone())));
            let encoder = SweepEncoder::new("first".to_owned(), 1);
            let session = SweepSession::new("first".to_owned(), 1, fleet_in);
            Self { encoder, results: SweepResults::default(), session, fleet_out, fleet }
        }

        fn update(&mut self, revision: Revision, failing: u32) -> SweepUpdate {
            self.results.set(failing, TargetState::Failing, None);
            self.encoder.update(revision, &self.results)
        }

        /// Reports one more failing endpoint. Returns whether the input is complete, and its endpoints.
        fn forwarded(&mut self, revision: Revision, failing: u32) -> Option<(bool, Vec<u32>)> {
            let update = self.update(revision, failing);
            let sweep = self.session.receive(&update).unwrap()?;
            Some((sweep.is_complete, sweep.results.iter().map(|(endpoint, ..)| *endpoint).collect()))
        }
    }

    #[test]
    fn controller_gets_all_results_first_and_then_changes() {
        let mut exchange = Exchange::new();
        let revision = exchange.fleet.revision;
        assert_eq!(exchange.forwarded(revision, 0), Some((true, vec![0])));
        assert_eq!(exchange.forwarded(revision, 1), Some((false, vec![1])));
        assert_eq!(exchange.forwarded(revision, 1), Some((false, Vec::new())));
        exchange.fleet_out.send_modify(|_| {});
        assert_eq!(exchange.forwarded(revision, 1), Some((true, vec![0, 1])), "after a change and its rollback");
    }

    #[test]
    fn results_of_a_prober_that_is_ahead_wait_for_the_revision() {
        let mut exchange = Exchange::new();
        let revision = Revision([7; 32]);
        assert_eq!(exchange.forwarded(revision, 0), None);
        exchange.fleet_out.send_replace(Some(Arc::new(Fleet { revision, ..exchange.fleet.clone() })));
        assert_eq!(exchange.forwarded(revision, 1), Some((true, vec![0, 1])));
    }

    #[test]
    fn invalid_update_is_rejected() {
        let rejection = |failing: u32, edit: fn(&mut SweepUpdate)| {
            let mut exchange = Exchange::new();
            let revision = exchange.fleet.revision;
            let mut update = exchange.update(revision, failing);
            edit(&mut update);
            exchange.session.receive(&update).unwrap_err().message().to_owned()
        };
        assert!(rejection(0, |update| update.vantage = "second".to_owned()).contains("the same vantage"));
        assert!(rejection(0, |update| update.complete = false).contains("must be complete"));
        assert!(rejection(0, |update| update.digest ^= 1).contains("differ"));
        assert!(rejection(5_000, |_| {}).contains("5000"));
    }

    #[test]
    fn second_stream_of_a_process_is_refused_until_the_first_falls_silent() {
        let streams = SweepStreams::default();
        let (sender, receiver) = mpsc::channel(1);
        let open_at =
            |updated_at| streams.open("first", OpenStream { sender: sender.clone(), incarnation: 1, updated_at });
        open_at(Mono(0)).unwrap();
        let updated = Mono(0) + LIVE_FOR;
        streams.record_update("first", updated);
        assert_eq!(open_at(updated).unwrap_err().code(), tonic::Code::AlreadyExists);

        let silent = updated + LIVE_FOR;
        assert!(!streams.is_live("first", silent));
        open_at(silent).unwrap();
        assert!(streams.is_live("first", silent));
        drop(receiver);
        assert!(!streams.is_live("first", silent));
    }

    #[test]
    fn suspects_go_to_the_newest_stream() {
        let streams = SweepStreams::default();
        let (old_sender, mut old) = mpsc::channel(1);
        let (new_sender, mut new) = mpsc::channel(1);
        let old_stream = OpenStream { sender: old_sender, incarnation: 1, updated_at: Mono(0) };
        let new_stream = OpenStream { sender: new_sender, incarnation: 2, updated_at: Mono(0) };
        assert!(streams.open("first", old_stream).unwrap() < streams.open("first", new_stream).unwrap());
        let vantage = tidegate_domain::Name::new("first").unwrap();
        streams.send(ProbeRequest { vantage, revision: Revision([7; 32]), endpoints: vec![EndpointIx(3)] });
        assert_eq!(old.try_recv().unwrap().unwrap_err().code(), tonic::Code::Aborted);
        assert_eq!(new.try_recv().unwrap().unwrap().endpoints, [3]);
    }
}
