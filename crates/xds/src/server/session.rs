//! Lifecycle of one stream: admission, the stream state machine, status records and observer events. Does no I/O;
//! `body.rs` feeds it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryRequest;

use super::admission::{AckEvent, Denied, NackEvent, NodeInfo, PeerInfo};
use super::engine::Shared;
use super::machine::{Answer, StreamMachine, StreamRefusal, check_shape};
use super::resource::NAME_BYTES_MAX;
use super::snapshot::Variant;
use super::status::StreamBook;
use super::wire::Response;
use crate::{REFUSES_OLDER, TypeUrl};

struct Admitted {
    machine: StreamMachine,
    /// The variant assigned at admission.
    variant: Variant,
    book: Arc<StreamBook>,
}

/// One slot of the stream limit, acquired before the peer is identified and released on drop.
struct Slot(Arc<Shared>);

impl Slot {
    fn take(shared: &Arc<Shared>) -> Result<Self, StreamRefusal> {
        let slot = Self(Arc::clone(shared));
        if shared.open.fetch_add(1, Ordering::Relaxed) >= shared.config.limits.streams_max {
            return Err(StreamRefusal::ResourceExhausted("too many streams".into()));
        }
        Ok(slot)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Tracks whether this server's snapshot may be older than the resources a client connected with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubt {
    /// The client connected with no resources.
    Fresh,
    /// Responses are withheld. A client whose resources match the snapshot has no reason to switch servers, so it has
    /// no deadline.
    Waits {
        until_ms: Option<u64>,
    },
    Settled,
}

impl Doubt {
    fn from_now(shared: &Shared) -> Self {
        Self::Waits { until_ms: Some(shared.now_ms().saturating_add(shared.config.limits.doubt_ms)) }
    }
}

pub(crate) struct Session {
    shared: Arc<Shared>,
    peer: PeerInfo,
    pub(crate) stream: u64,
    opened_ms: u64,
    admitted: Option<Box<Admitted>>,
    doubt: Doubt,
    _slot: Slot,
}

impl Session {
    pub(crate) fn new(shared: Arc<Shared>, peer: PeerInfo) -> Result<Self, StreamRefusal> {
        let _slot = Slot::take(&shared)?;
        let (stream, opened_ms) = (shared.next_stream(), shared.now_ms());
        Ok(Self { shared, peer, stream, opened_ms, admitted: None, doubt: Doubt::Fresh, _slot })
    }

    pub(crate) fn on_request(&mut self, request: &DeltaDiscoveryRequest) -> Result<(), StreamRefusal> {
        let now_ms = self.shared.now_ms();
        let brings = !request.initial_resource_versions.is_empty();
        if brings && self.doubt == Doubt::Fresh {
            self.doubt = if self.shared.vouched().is_some() { Doubt::Waits { until_ms: None } } else { Doubt::Settled };
            self.shared.doubt.notify_one();
        }
        if self.admitted.is_none() {
            self.admitted = Some(Box::new(self.admit(request, now_ms)?));
        }
        let Some(admitted) = self.admitted.as_mut() else { return Ok(()) };
        if let Some(node) = &request.node
            && !node.id.is_empty()
            && node.id != admitted.book.node.id
        {
            return Err(StreamRefusal::InvalidArgument("node.id changed on an open stream".into()));
        }
        if let Some(answer) = admitted.machine.on_request(request, now_ms)? {
            note_answer(&self.shared, &admitted.book, answer, now_ms);
        }
        if self.doubt == (Doubt::Waits { until_ms: None })
            && (admitted.machine.differs(request) || self.guards_itself())
        {
            self.doubt = Doubt::from_now(&self.shared);
        }
        Ok(())
    }

    fn admit(&self, request: &DeltaDiscoveryRequest, now_ms: u64) -> Result<Admitted, StreamRefusal> {
        let limits = &self.shared.config.limits;
        check_shape(request, limits)?;
        if let Some(elsewhere) = self.shared.newer().filter(|e| e.lasts && self.doubt != Doubt::Fresh) {
            let (tag, own) = (elsewhere.tag, self.shared.current.load().as_ref().map_or(0, |p| p.tag));
            let why = format!("this server has generation {own} and another has {tag}; connect to that one");
            return Err(StreamRefusal::Unavailable(why));
        }
        let node =
            request.node.as_ref().filter(|n| !n.id.is_empty() && n.id.len() <= NAME_BYTES_MAX).ok_or_else(|| {
                StreamRefusal::InvalidArgument("the first request on a stream must carry a node with an id".into())
            })?;
        let node = Arc::new(NodeInfo::of(node, self.peer.clone()));
        let variant = self.shared.config.admission.admit(&node).map_err(|denied| match denied {
            Denied::Unauthenticated(m) => StreamRefusal::Unauthenticated(m),
            Denied::Permission(m) => StreamRefusal::Denied(m),
            Denied::NotNow(m) => StreamRefusal::Unavailable(m),
        })?;
        let published = self.shared.current.load_full();
        let published = published.ok_or_else(|| StreamRefusal::Unavailable("not ready".into()))?;
        let served = published.snapshot.served(&node.id, &variant).clone();
        let machine = StreamMachine::new(limits.clone(), served.clone(), published, now_ms)?;
        let book = self.shared.book.open(Arc::clone(&node), self.stream, served, now_ms);
        self.shared.config.observer.connected(&node, self.stream);
        Ok(Admitted { machine, variant, book })
    }

    /// Switches to the current publication, if it is newer.
    pub(crate) fn on_signal(&mut self) -> Result<(), StreamRefusal> {
        // Read this before the publication: the bound applies to the publication current at that time and to later
        // ones.
        let vouched = self.shared.vouched().filter(|vouched| self.stream <= vouched.streams);
        match (&mut self.admitted, self.shared.current.load_full()) {
            (Some(admitted), Some(published)) => {
                let served = published.snapshot.served(&admitted.book.node.id, &admitted.variant);
                if self.doubt == (Doubt::Waits { until_ms: None }) && admitted.machine.seq() != published.seq {
                    // There is an update that this server cannot safely send yet.
                    self.doubt = Doubt::from_now(&self.shared);
                }
                admitted.machine.on_published(&published, served)?;
                admitted.book.serve(served);
                if self.doubt != Doubt::Fresh && vouched.is_some_and(|vouched| vouched.tag <= published.tag) {
                    self.doubt = Doubt::Settled;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Whether the node is served an override (canary) instead of the variant it was admitted to.
    pub(crate) fn is_alone(&self) -> bool {
        let (Some(admitted), Some(published)) = (&self.admitted, self.shared.current.load_full()) else { return false };
        *published.snapshot.served(&admitted.book.node.id, &admitted.variant) != admitted.variant
    }

    pub(crate) fn next_response(&mut self) -> Option<Response> {
        let now_ms = self.shared.now_ms();
        if self.has_waited() && self.guards_itself() {
            self.doubt = Doubt::Settled;
        }
        match self.doubt {
            Doubt::Waits { .. } => return None,
            Doubt::Settled if self.shared.newer().is_some() => return None,
            Doubt::Settled | Doubt::Fresh => {}
        }
        let admitted = self.admitted.as_mut()?;
        let response = admitted.machine.next_response(now_ms);
        let mut types = admitted.book.types();
        let mut news = response.is_some();
        if let Some(response) = &response {
            types[response.type_url.index()].sent(response.tag, now_ms);
        }
        for type_url in TypeUrl::ALL {
            let machine = &admitted.machine;
            news |= types[type_url.index()].state(machine.subscribed(type_url), machine.synced(type_url));
        }
        if news {
            self.shared.book.changed();
        }
        response
    }

    /// Milliseconds until `next_response`, [`Session::is_late`] or [`Session::is_unvouched`] must be called again.
    pub(crate) fn deadline_in_ms(&self) -> Option<u64> {
        let now_ms = self.shared.now_ms();
        let at = match (&self.admitted, self.doubt) {
            (Some(_), Doubt::Waits { until_ms }) => until_ms?,
            (Some(admitted), Doubt::Fresh | Doubt::Settled) => admitted.machine.deadline_ms(now_ms)?,
            (None, _) => self.first_request_by_ms(),
        };
        Some(at.saturating_sub(now_ms))
    }

    fn first_request_by_ms(&self) -> u64 {
        self.opened_ms.saturating_add(self.shared.config.limits.first_request_ms)
    }

    /// Whether the wait for freshness confirmation has timed out.
    pub(crate) fn is_unvouched(&self) -> bool {
        self.has_waited() && !self.guards_itself()
    }

    fn has_waited(&self) -> bool {
        matches!(self.doubt, Doubt::Waits { until_ms: Some(until) } if until <= self.shared.now_ms())
    }

    fn guards_itself(&self) -> bool {
        self.admitted.as_ref().is_some_and(|a| a.book.node.client_features.iter().any(|f| f == REFUSES_OLDER))
    }

    /// Whether the first request is overdue.
    pub(crate) fn is_late(&self) -> bool {
        self.admitted.is_none() && self.shared.now_ms() >= self.first_request_by_ms()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(admitted) = self.admitted.take() {
            self.shared.book.close(self.stream, self.shared.now_ms(), self.shared.config.limits.gone_nodes_max);
            self.shared.config.observer.gone(&admitted.book.node, self.stream);
        }
    }
}

fn note_answer(shared: &Shared, book: &StreamBook, answer: Answer, at_ms: u64) {
    let event = |type_url, tag| AckEvent { node: Arc::clone(&book.node), stream: book.stream, type_url, tag, at_ms };
    match answer {
        Answer::Acked { type_url, tag, clean } => {
            book.types()[type_url.index()].acked(tag, at_ms, clean);
            shared.config.observer.acked(event(type_url, tag));
        }
        Answer::Nacked { type_url, tag, message, resources } => {
            tracing::warn!(node = %book.node.id, %type_url, tag, message, "client refused a response");
            book.types()[type_url.index()].nacked(tag, at_ms, message.clone(), resources.clone());
            shared.config.observer.nacked(NackEvent { answer: event(type_url, tag), message, resources });
        }
    }
    shared.book.changed();
}
