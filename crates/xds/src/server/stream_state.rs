//! State machine for one ADS stream: takes requests and publications, produces responses. Enforces type ordering (make
//! before break), one outstanding response per type, and request limits. It does no I/O or authentication, and the
//! caller passes in the time. It works on differences, which [`SotwAdapter`] converts for a state-of-the-world stream.
//!
//! Clusters, endpoints, secrets and extensions are *dependencies*: listeners and routes refer to them. A response is
//! *complete* if it leaves nothing of its publication unsent, whether for ordering or for size. A client is *synced* with
//! a publication once it has accepted all of it.
//!
//! | Change | Sent when |
//! |---|---|
//! | CDS, EDS, SDS, ECDS: new or changed | at once, CDS first |
//! | LDS, RDS: new or changed | all CDS, ECDS and first-time EDS are ACKed; held back if it names a rejected cluster |
//! | LDS, RDS: removed | at once |
//! | CDS, EDS, SDS, ECDS: removed | LDS and RDS have nothing unsent, un-ACKed or rejected |
//! | requested name does not exist | at once |
//! | empty response to a new wildcard | it has no resources, at the point they could have been sent |

use super::resource::ALTERNATE_ENDPOINTS_SUFFIX;
use std::sync::Arc;

use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryRequest;

use super::admission::AdmissionError;
use super::engine::Limits;
use super::request::{Protocol, Request};
use super::resource::Resource;
use super::snapshot::{Published, Variant};
use super::sotw::{SotwAdapter, version_info};
use super::subscription::{Difference, Outstanding, Rejection, ResourceStatus, ResponseAllowance, Subscription};
use super::wire::Response;
use crate::TypeUrl;

/// Reason a stream must be closed. The engine's state is unchanged, and the client may reconnect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The request breaks the protocol or a limit; the same request will be refused again.
    #[error("{0}")]
    InvalidArgument(String),
    /// Too many requests or streams, or a response that is too large; retry later.
    #[error("{0}")]
    ResourceExhausted(String),
    /// There is no configuration to serve this stream from; retry later.
    #[error("{0}")]
    Unavailable(String),
    /// Admission denied the client.
    #[error("{0}")]
    Denied(String),
    /// Admission could not identify the client.
    #[error("{0}")]
    Unauthenticated(String),
}

impl From<AdmissionError> for StreamError {
    fn from(denied: AdmissionError) -> Self {
        match denied {
            AdmissionError::Unauthenticated(message) => Self::Unauthenticated(message),
            AdmissionError::Permission(message) => Self::Denied(message),
            AdmissionError::Unavailable(message) => Self::Unavailable(message),
        }
    }
}

/// The client's ACK or NACK of an outstanding response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientReply {
    /// The client accepted it.
    Acked {
        type_url: TypeUrl,
        /// The generation that the response was made from.
        tag: u64,
        /// No rejection remains for this type.
        clean: bool,
    },
    /// The client refused it.
    Nacked {
        type_url: TypeUrl,
        /// The generation that the response was made from.
        tag: u64,
        /// The client's error message, at most 1,024 bytes.
        message: String,
        /// (name, version) of the resources in the response, at most 16.
        resources: Vec<(Arc<str>, Arc<str>)>,
    },
}

/// How much of a client's error text is kept, in bytes.
const MESSAGE_BYTES_MAX: usize = 1024;
/// How many of a refused response's resources are kept.
const NACK_RESOURCES_MAX: usize = 16;

/// A publication that a client has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synced {
    /// Its generation, as the publisher numbered it ([`Published::tag`]).
    pub tag: u64,
    /// Its position among this process's publications ([`Published::seq`]).
    pub seq: u64,
}

/// One ADS stream.
#[derive(Debug)]
pub struct StreamState {
    limits: Limits,
    variant: Variant,
    published: Arc<Published>,
    subscriptions: [Option<Subscription>; TypeUrl::COUNT],
    /// Set for each subscribed type of a state-of-the-world stream.
    adapters: [Option<Box<SotwAdapter>>; TypeUrl::COUNT],
    synced: [Option<Synced>; TypeUrl::COUNT],
    last_nonce: u64,
    started_ms: u64,
    /// Token bucket, in thousandths of a request.
    tokens_milli: u64,
    tokens_at_ms: u64,
}

impl StreamState {
    /// Creates a stream, opened at `now_ms`, that serves `variant` of `published`. Fails if that variant is missing.
    pub fn new(limits: Limits, variant: Variant, published: Arc<Published>, now_ms: u64) -> Result<Self, StreamError> {
        if !published.snapshot.variants.contains_key(&variant) {
            return Err(no_variant(&variant));
        }
        let tokens_milli = u64::from(limits.requests_burst) * 1000;
        Ok(Self {
            limits,
            variant,
            published,
            subscriptions: Default::default(),
            adapters: Default::default(),
            synced: [None; TypeUrl::COUNT],
            last_nonce: 0,
            started_ms: now_ms,
            tokens_milli,
            tokens_at_ms: now_ms,
        })
    }

    /// Switches to a newer publication and serves its `variant`. The client is sent the difference from what it has. A
    /// resource that changed twice since the last response is sent once, in its latest form.
    ///
    /// Fails if the variant is missing. The client then keeps its configuration and reconnects to be admitted again; it
    /// is never sent a removal of everything.
    pub fn on_published(&mut self, published: &Arc<Published>, variant: &Variant) -> Result<(), StreamError> {
        if published.seq <= self.published.seq {
            return Ok(());
        }
        let tables = published.snapshot.variants.get(variant).ok_or_else(|| no_variant(variant))?;
        self.published = Arc::clone(published);
        if self.variant != *variant {
            // Earlier ACKs applied to a different variant. So will those of the responses in flight, which are marked
            // incomplete so that they do not make the client count as synced.
            self.variant = variant.clone();
            self.synced = [None; TypeUrl::COUNT];
            for outstanding in self.subscriptions.iter_mut().flatten().filter_map(|s| s.outstanding.as_mut()) {
                outstanding.complete = false;
            }
        }
        for (subscription, table) in self.subscriptions.iter_mut().zip(tables) {
            if let Some(subscription) = subscription {
                subscription.rebase(table);
            }
        }
        Ok(())
    }

    /// Handles a client request. On error (a limit was exceeded) the stream must be closed.
    pub fn on_request(&mut self, request: &Request, now_ms: u64) -> Result<Option<ClientReply>, StreamError> {
        self.spend_token(now_ms)?;
        request.check_limits(&self.limits)?;
        // An unsupported type gets no response and does not close the stream.
        let Some(type_url) = TypeUrl::parse(request.type_url()) else { return Ok(None) };
        let index = type_url.index();
        let first = self.subscriptions[index].is_none();
        let table = &self.published.snapshot.variants[&self.variant][index];
        let subscription = self.subscriptions[index].get_or_insert_with(|| Subscription::new(table));
        let subscribes = match request {
            Request::Delta(request) => apply_delta(request, subscription, type_url, first),
            Request::Sotw(request) => {
                // Some clients repeat their previous stream's nonce until the first response. If this stream used the
                // same number, such a request would be taken for an ACK, so its nonces start above that one.
                let repeated_nonce = request.response_nonce.parse::<u32>().map_or(0, u64::from);
                self.last_nonce = self.last_nonce.max(repeated_nonce);
                let adapter = self.adapters[index].get_or_insert_with(|| Box::new(SotwAdapter::new(type_url, request)));
                adapter.apply(request, subscription)
            }
        };
        // Removals also turn subscribed names into unknown ones, through no fault of the client. So the limit applies
        // only to a request that subscribes, and a plain ACK never closes the stream.
        if subscribes && subscription.unknown_len() > self.limits.unknown_names_max {
            let max = self.limits.unknown_names_max;
            return Err(StreamError::InvalidArgument(format!("more than {max} names of {type_url} do not exist")));
        }
        Ok(self.take_reply(type_url, request, now_ms))
    }

    /// Sequence number of the publication being served.
    pub(crate) fn seq(&self) -> u64 {
        self.published.seq
    }

    /// Whether the client claims to hold a resource that differs from the published one. A session that is waiting to
    /// confirm that its publication is current limits that wait for such a client, which needs other content.
    pub(crate) fn client_has_other_content(&self, request: &Request) -> bool {
        let subscription = TypeUrl::parse(request.type_url()).and_then(|type_url| self.subscription(type_url));
        let Some(subscription) = subscription else { return false };
        match request {
            Request::Delta(request) => request.initial_resource_versions.iter().any(|(name, version)| {
                let table = subscription.table();
                table.position(name).is_none_or(|at| table.resources[at].version().as_ref() != version.as_str())
            }),
            Request::Sotw(request) => {
                !request.version_info.is_empty() && request.version_info != version_info(subscription.resources())
            }
        }
    }

    fn spend_token(&mut self, now_ms: u64) -> Result<(), StreamError> {
        let limits = &self.limits;
        let earned = now_ms.saturating_sub(self.tokens_at_ms).saturating_mul(u64::from(limits.requests_per_second));
        self.tokens_at_ms = self.tokens_at_ms.max(now_ms);
        let cap = u64::from(limits.requests_burst) * 1000;
        self.tokens_milli = self.tokens_milli.saturating_add(earned).min(cap);
        self.tokens_milli = self.tokens_milli.checked_sub(1000).ok_or_else(|| {
            let rate = limits.requests_per_second;
            StreamError::ResourceExhausted(format!("more than {rate} requests a second on one stream"))
        })?;
        Ok(())
    }

    /// Extracts the ACK or NACK from a request. A request with a stale nonce is neither.
    fn take_reply(&mut self, type_url: TypeUrl, request: &Request, now_ms: u64) -> Option<ClientReply> {
        let index = type_url.index();
        let subscription = self.subscriptions[index].as_mut()?;
        let nonce = subscription.outstanding.as_ref()?.nonce;
        let (answered, error) = request.reply();
        if answered != nonce.to_string() {
            return None;
        }
        let outstanding = subscription.outstanding.take()?;
        let tag = outstanding.tag;
        if let Some(error) = error {
            let message = clip(error, MESSAGE_BYTES_MAX).to_owned();
            let rejection = Arc::new(Rejection { message: message.clone(), at_ms: now_ms });
            // Envoy applies each cluster and listener of a response independently and reports all errors together. An
            // error in a resource of another type makes it skip the ones that follow, so those must be sent again.
            // Clusters and listeners are exactly the full-state types.
            let resend_others = !type_url.full_state();
            subscription.reject(&outstanding, error, &rejection, resend_others);
            let resources = outstanding.entries.iter().take(NACK_RESOURCES_MAX);
            let resources = resources.map(|e| (Arc::clone(&e.name), Arc::clone(&e.version))).collect();
            if let Some(adapter) = &mut self.adapters[index] {
                adapter.rejected(outstanding.entries);
            }
            return Some(ClientReply::Nacked { type_url, tag, message, resources });
        }
        subscription.accept(&outstanding.entries);
        if let Some(adapter) = &mut self.adapters[index] {
            adapter.accepted();
        }
        let clean = !subscription.has_rejected();
        if outstanding.complete && clean {
            self.synced[index] = Some(Synced { tag, seq: outstanding.seq });
        }
        Some(ClientReply::Acked { type_url, tag, clean })
    }

    /// Serves an assignment without endpoints for each of the client's own clusters that has none published. Envoy
    /// ignores the removal of an assignment, and would keep sending to a country that has since been forbidden.
    pub(crate) fn empty_missing_assignments(&mut self) {
        let Some(endpoints) = self.subscription(TypeUrl::Eds) else { return };
        // A cluster that came by CDS keeps its endpoints until its routes have gone, and is then removed itself.
        let came_by_cds = |name: &str| {
            name.ends_with(ALTERNATE_ENDPOINTS_SUFFIX)
                || self.subscription(TypeUrl::Cds).is_some_and(|clusters| clusters.holds(name))
        };
        let mut names = endpoints.missing_names().filter(|name| !came_by_cds(name)).peekable();
        if names.peek().is_none() {
            return;
        }
        let published = &self.published.snapshot.variants[&self.variant][TypeUrl::Eds.index()];
        let added_before = endpoints.table().names.len().saturating_sub(published.names.len());
        let room = self.limits.unknown_names_max.saturating_sub(added_before);
        let table = endpoints.table().with(names.take(room).filter_map(|name| empty_assignment(name)));
        if let Some(endpoints) = &mut self.subscriptions[TypeUrl::Eds.index()] {
            endpoints.rebase(&table);
        }
    }

    /// The next response that may go out now, if any. Call until `None`.
    ///
    /// A state-of-the-world stream, which has an adapter, cannot name removed resources. For the *full-state* types,
    /// CDS and LDS, each response lists every resource, and the client deletes those that are left out. For the other
    /// types, a response lists only some resources, and a removal is never sent.
    pub fn next_response(&mut self, now_ms: u64) -> Option<Response> {
        for type_url in TypeUrl::ALL {
            let index = type_url.index();
            let Some(subscription) = &self.subscriptions[index] else { continue };
            if subscription.outstanding.is_some() {
                continue;
            }
            if subscription.is_settled() {
                self.synced[index] = Some(Synced { tag: self.published.tag, seq: self.published.seq });
                continue;
            }
            let is_dependency = matches!(type_url, TypeUrl::Cds | TypeUrl::Eds | TypeUrl::Sds | TypeUrl::Ecds);
            let adapter = self.adapters[index].as_deref();
            let sends_full_state = adapter.is_some() && type_url.full_state();
            let cannot_send_removals = adapter.is_some() && !type_url.full_state();
            let allowed = ResponseAllowance {
                adds: is_dependency || self.dependencies_ready(),
                removals: !is_dependency || self.dependants_done(now_ms),
                // A full state is never split by size, because the client would delete whatever one part left out.
                bytes_max: if sends_full_state { usize::MAX } else { self.limits.response_bytes_max },
            };
            // A listener or route that names a cluster which the client has rejected is held back.
            let rejected = if is_dependency { Vec::new() } else { self.rejected_clusters() };
            let subscription = self.subscriptions[index].as_mut()?;
            if cannot_send_removals {
                subscription.skip_removals();
            }
            let difference = subscription.difference(allowed, |resource| uses_any(resource, &rejected));
            // A client waits for its first CDS response, even an empty one, which delta xDS allows. Envoy opens no
            // listener before that, and with `initial_fetch_timeout` 0 it waits forever.
            let first_response = subscription.is_unanswered() && allowed.adds && difference.complete;
            let due = first_response || !difference.adds.is_empty() || !difference.removed.is_empty();
            if due {
                // A full state that lacks a held-back resource could make the client delete its copy.
                let would_omit_resource = adapter.is_some_and(|sotw| sotw.must_wait(subscription, &difference.adds));
                if !would_omit_resource {
                    return self.send(type_url, difference);
                }
            }
            // A publication that changes nothing for this client gets no ACK, so it is recorded as synced here.
            if !subscription.pending() && !subscription.has_rejected() {
                self.synced[index] = Some(Synced { tag: self.published.tag, seq: self.published.seq });
            }
        }
        None
    }

    fn send(&mut self, type_url: TypeUrl, difference: Difference) -> Option<Response> {
        let subscription = self.subscriptions[type_url.index()].as_mut()?;
        self.last_nonce += 1;
        let tag = self.published.tag;
        let seq = self.published.seq;
        let nonce = self.last_nonce;
        let (entries, removed) = subscription.mark_sent(&difference);
        let mut outstanding = Outstanding { nonce, tag, seq, entries, removed, complete: difference.complete };
        let (version_info, entries) = match &mut self.adapters[type_url.index()] {
            None => (None, subscription.table().entries(&difference.adds, Protocol::Delta)),
            Some(adapter) => {
                let (version_info, entries) = adapter.respond(subscription, &difference.adds, &mut outstanding);
                (Some(version_info), entries)
            }
        };
        let sent: Vec<Arc<str>> = outstanding.entries.iter().map(|e| Arc::clone(&e.name)).collect();
        subscription.outstanding = Some(outstanding);
        if type_url == TypeUrl::Cds
            && let Some(endpoints) = self.subscriptions[TypeUrl::Eds.index()].as_mut()
        {
            // A changed cluster warms again and waits for its endpoints, even if they did not change.
            for name in &sent {
                endpoints.resend_held(name);
                endpoints.resend_held(&format!("{name}{ALTERNATE_ENDPOINTS_SUFFIX}"));
            }
        }
        Some(Response { type_url, nonce: nonce.to_string(), tag, version_info, removed: difference.removed, entries })
    }

    fn subscription(&self, type_url: TypeUrl) -> Option<&Subscription> {
        self.subscriptions[type_url.index()].as_ref()
    }

    /// Whether the client has ACKed or NACKed the clusters, endpoints and extensions that a listener or route may
    /// depend on. Secrets are not waited for.
    fn dependencies_ready(&self) -> bool {
        let clusters_wait = self.subscription(TypeUrl::Cds).is_some_and(Subscription::has_unanswered_adds);
        let extensions_wait = self.subscription(TypeUrl::Ecds).is_some_and(Subscription::has_unanswered_adds);
        // Endpoints the client already has change constantly (weights), so routes must not wait for those.
        let endpoints_wait =
            || self.subscription(TypeUrl::Eds).is_some_and(Subscription::has_unanswered_first_versions);
        !clusters_wait && !extensions_wait && !endpoints_wait()
    }

    /// Whether removals are safe: no listener or route in use by the client can still refer to the removed resources.
    fn dependants_done(&self, now_ms: u64) -> bool {
        let users = [self.subscription(TypeUrl::Lds), self.subscription(TypeUrl::Rds)];
        let is_settled = |user: &Subscription| {
            user.outstanding.is_none() && !user.adds_pending() && !user.removals_pending() && !user.has_rejected()
        };
        let settled = users.into_iter().flatten().all(is_settled);
        // A client that has just reconnected requests its types one after another. It may hold listeners and routes
        // that it has not mentioned yet, so wait until it has requested both, or the grace period has passed.
        let users_are_known = users.iter().all(Option::is_some) || now_ms >= self.removals_at_ms();
        settled && users_are_known
    }

    fn removals_at_ms(&self) -> u64 {
        self.started_ms + self.limits.removal_grace_ms
    }

    /// When [`StreamState::next_response`] must next be called even without new input, in milliseconds.
    #[must_use]
    pub fn deadline_ms(&self, now_ms: u64) -> Option<u64> {
        let at = self.removals_at_ms();
        let waits = |t: TypeUrl| self.subscription(t).is_some_and(Subscription::removals_pending);
        (now_ms < at && (waits(TypeUrl::Cds) || waits(TypeUrl::Eds) || waits(TypeUrl::Ecds))).then_some(at)
    }

    fn rejected_clusters(&self) -> Vec<Arc<str>> {
        self.subscription(TypeUrl::Cds).map(Subscription::rejected_first_versions).unwrap_or_default()
    }

    /// The newest publication for which the client has accepted all subscribed resources of this type, if any.
    #[must_use]
    pub fn synced(&self, type_url: TypeUrl) -> Option<Synced> {
        self.synced[type_url.index()]
    }

    pub(crate) fn is_subscribed(&self, type_url: TypeUrl) -> bool {
        self.subscription(type_url).is_some()
    }

    /// Whether the subscription to this type is a wildcard. `None` if there is no subscription.
    #[must_use]
    pub fn is_wildcard(&self, type_url: TypeUrl) -> Option<bool> {
        self.subscription(type_url).map(Subscription::is_wildcard)
    }

    /// Whether an earlier NACK is resolved although no ACK will say so. State-of-the-world xDS sends nothing when a
    /// rejected assignment or route configuration is removed or unsubscribed.
    pub(crate) fn nack_lapsed(&self, type_url: TypeUrl) -> bool {
        let settled = |s: &Subscription| s.outstanding.is_none() && !s.has_rejected() && !s.adds_pending();
        self.adapters[type_url.index()].is_some()
            && !type_url.full_state()
            && self.subscription(type_url).is_some_and(settled)
    }

    /// The status of every subscribed name, in make-before-break order of the types.
    pub(crate) fn resources(&self) -> Vec<(TypeUrl, ResourceStatus)> {
        let mut all = Vec::new();
        for type_url in TypeUrl::ALL {
            let Some(subscription) = self.subscription(type_url) else { continue };
            all.extend(subscription.statuses().into_iter().map(|status| (type_url, status)));
        }
        all
    }
}

/// Applies a delta request's subscription changes. Returns whether it subscribes to anything.
fn apply_delta(
    request: &DeltaDiscoveryRequest,
    subscription: &mut Subscription,
    type_url: TypeUrl,
    first: bool,
) -> bool {
    for name in &request.resource_names_unsubscribe {
        subscription.unsubscribe(name);
    }
    if first && request.resource_names_subscribe.is_empty() && type_url.legacy_wildcard() {
        subscription.subscribe(&["*"]);
    }
    subscription.subscribe(&request.resource_names_subscribe);
    if first {
        for (name, version) in &request.initial_resource_versions {
            subscription.record_initial_version(name, version);
        }
    }
    first || !request.resource_names_subscribe.is_empty()
}

fn empty_assignment(name: &str) -> Option<Resource> {
    const CLUSTER_NAME_FIELD: u32 = 1;
    let mut encoded = bytes::BytesMut::new();
    super::resource::put_field(&mut encoded, CLUSTER_NAME_FIELD, name.as_bytes());
    Resource::from_any_bytes(TypeUrl::Eds, name, &encoded).ok()
}

fn no_variant(variant: &Variant) -> StreamError {
    StreamError::Unavailable(format!("nothing is published for {variant:?}", variant = variant.as_str()))
}

/// Searches the encoded bytes: the resource is opaque, but any reference to a cluster contains its name.
fn uses_any(resource: &Resource, names: &[Arc<str>]) -> bool {
    names.iter().any(|name| resource.encoded().windows(name.len().max(1)).any(|w| w == name.as_bytes()))
}

fn clip(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}
