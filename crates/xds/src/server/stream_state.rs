//! State machine for one delta stream: takes requests and publications, produces responses. Enforces type ordering
//! (make before break), one outstanding response per type, and request limits. It does no I/O or authentication, and
//! the caller passes in the time.
//!
//! | Change | Sent when |
//! |---|---|
//! | CDS, EDS: new or changed | at once, CDS first |
//! | LDS, RDS: new or changed | all CDS and first-time EDS are ACKed; held back if it names a rejected cluster |
//! | LDS, RDS: removed | at once |
//! | CDS, EDS: removed | LDS and RDS have nothing unsent, un-ACKed or rejected |
//! | requested name does not exist | at once |
//! | empty response to a new wildcard | it has no resources, at the point they could have been sent |

use std::sync::Arc;

use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryRequest;

use super::admission::AdmissionError;
use super::engine::Limits;
use super::resource::{NAME_BYTES_MAX, Resource};
use super::snapshot::{Published, Variant};
use super::subscription::{Difference, Outstanding, ResponseAllowance, Subscription};
use super::wire::Response;
use crate::TypeUrl;

/// Reason a stream must be closed. The engine's state is unchanged, and the client may reconnect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The request breaks the protocol or a limit; the same request will be refused again.
    #[error("{0}")]
    InvalidArgument(String),
    /// Too many requests; retry later.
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
/// Up to this many resources are sent as one frame each. More are joined into a single frame.
const FRAMES_MAX: usize = 3;

/// One delta ADS stream.
#[derive(Debug)]
pub struct DeltaStreamState {
    limits: Limits,
    variant: Variant,
    published: Arc<Published>,
    subscriptions: [Option<Subscription>; 4],
    synced: [Option<(u64, u64)>; 4],
    last_nonce: u64,
    started_ms: u64,
    /// Token bucket, in thousandths of a request.
    tokens_milli: u64,
    tokens_at_ms: u64,
}

impl DeltaStreamState {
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
            synced: [None; 4],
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
            // Earlier ACKs applied to a different variant.
            (self.variant, self.synced) = (variant.clone(), [None; 4]);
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
    pub fn on_request(
        &mut self,
        request: &DeltaDiscoveryRequest,
        now_ms: u64,
    ) -> Result<Option<ClientReply>, StreamError> {
        self.spend_token(now_ms)?;
        check_request_limits(request, &self.limits)?;
        // An unsupported type gets no response and does not close the stream.
        let Some(type_url) = TypeUrl::parse(&request.type_url) else { return Ok(None) };
        let index = type_url.index();
        let first = self.subscriptions[index].is_none();
        let table = &self.published.snapshot.variants[&self.variant][index];
        let subscription = self.subscriptions[index].get_or_insert_with(|| Subscription::new(table));
        for name in &request.resource_names_unsubscribe {
            subscription.unsubscribe(name);
        }
        if first && request.resource_names_subscribe.is_empty() && type_url.legacy_wildcard() {
            subscription.subscribe("*");
        }
        for name in &request.resource_names_subscribe {
            subscription.subscribe(name);
        }
        if first {
            for (name, version) in &request.initial_resource_versions {
                subscription.initial(name, version);
            }
        }
        // A plain ACK must not close the stream, even if it acknowledges many removals.
        let subscribes = first || !request.resource_names_subscribe.is_empty();
        if subscribes && subscription.unknown_len() > self.limits.unknown_names_max {
            let max = self.limits.unknown_names_max;
            return Err(StreamError::InvalidArgument(format!("more than {max} names of {type_url} do not exist")));
        }
        Ok(self.take_reply(type_url, request))
    }

    /// Sequence number of the publication being served.
    pub(crate) fn seq(&self) -> u64 {
        self.published.seq
    }

    /// Whether the client claims to hold a resource that differs from the published one.
    pub(crate) fn differs(&self, request: &DeltaDiscoveryRequest) -> bool {
        let Some(type_url) = TypeUrl::parse(&request.type_url) else { return false };
        let table = &self.published.snapshot.variants[&self.variant][type_url.index()];
        let mut held = request.initial_resource_versions.iter();
        held.any(|(name, version)| table.position(name).is_none_or(|at| !table.resources[at].is_version(version)))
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

    /// Extracts the ACK or NACK from a request. A stale nonce is ignored, though the request's subscription changes
    /// still apply.
    fn take_reply(&mut self, type_url: TypeUrl, request: &DeltaDiscoveryRequest) -> Option<ClientReply> {
        let index = type_url.index();
        let subscription = self.subscriptions[index].as_mut()?;
        let nonce = subscription.outstanding.as_ref()?.nonce;
        if request.response_nonce.is_empty() || request.response_nonce != nonce.to_string() {
            return None;
        }
        let outstanding = subscription.outstanding.take()?;
        let tag = outstanding.tag;
        if let Some(error) = &request.error_detail {
            // Envoy applies each cluster and listener of a response independently and reports all errors together. An
            // error in an assignment or route configuration makes it skip the ones that follow.
            subscription.reject(&outstanding, &error.message, matches!(type_url, TypeUrl::Eds | TypeUrl::Rds));
            let resources = outstanding.entries.iter().take(NACK_RESOURCES_MAX);
            return Some(ClientReply::Nacked {
                type_url,
                tag,
                message: clip(&error.message, MESSAGE_BYTES_MAX).to_owned(),
                resources: resources.map(|e| (Arc::clone(&e.name), Arc::clone(&e.version))).collect(),
            });
        }
        subscription.accept(&outstanding.entries);
        let clean = !subscription.has_rejected();
        if outstanding.complete && clean {
            self.synced[index] = Some((tag, outstanding.seq));
        }
        Some(ClientReply::Acked { type_url, tag, clean })
    }

    /// The next response that may go out now, if any. Call until `None`.
    pub fn next_response(&mut self, now_ms: u64) -> Option<Response> {
        for type_url in TypeUrl::ALL {
            let index = type_url.index();
            let Some(subscription) = &self.subscriptions[index] else { continue };
            if subscription.outstanding.is_some() {
                continue;
            }
            let is_dependency = matches!(type_url, TypeUrl::Cds | TypeUrl::Eds);
            let allowed = ResponseAllowance {
                adds: is_dependency || self.dependencies_ready(),
                removals: !is_dependency || self.dependants_done(now_ms),
                bytes_max: self.limits.response_bytes_max,
            };
            let rejected = if is_dependency { Vec::new() } else { self.rejected_clusters() };
            let subscription = self.subscriptions[index].as_mut()?;
            let difference = subscription.difference(allowed, |resource| uses_any(resource, &rejected));
            // A client waits for its first CDS response, even an empty one, which delta xDS allows. Envoy opens no
            // listener before that, and with `initial_fetch_timeout` 0 it waits forever.
            let first_response = subscription.is_unanswered() && allowed.adds && difference.complete;
            if first_response || !difference.adds.is_empty() || !difference.removed.is_empty() {
                return Some(self.send(type_url, difference));
            }
            if !subscription.pending() && !subscription.has_rejected() {
                self.synced[index] = Some((self.published.tag, self.published.seq));
            }
        }
        None
    }

    fn send(&mut self, type_url: TypeUrl, difference: Difference) -> Response {
        self.last_nonce += 1;
        let (tag, seq, nonce) = (self.published.tag, self.published.seq, self.last_nonce);
        let mut entries = Vec::new();
        let mut sent: Vec<Arc<str>> = Vec::new();
        if let Some(subscription) = self.subscriptions[type_url.index()].as_mut() {
            let table = Arc::clone(subscription.table());
            if difference.adds.len() <= FRAMES_MAX {
                entries.extend(difference.adds.iter().map(|&at| table.resources[at as usize].encoded().clone()));
            } else {
                entries.push(table.concatenated(&difference.adds));
            }
            let (entries, removed) = subscription.mark_sent(&difference);
            let complete = difference.complete;
            sent = entries.iter().map(|e| Arc::clone(&e.name)).collect();
            subscription.outstanding = Some(Outstanding { nonce, tag, seq, entries, removed, complete });
        }
        if type_url == TypeUrl::Cds
            && let Some(endpoints) = self.subscriptions[TypeUrl::Eds.index()].as_mut()
        {
            // A changed cluster warms again and waits for its endpoints, even if they did not change.
            for name in &sent {
                endpoints.resend_held(name);
            }
        }
        Response { type_url, nonce: nonce.to_string(), tag, removed: difference.removed, entries }
    }

    fn subscription(&self, type_url: TypeUrl) -> Option<&Subscription> {
        self.subscriptions[type_url.index()].as_ref()
    }

    /// Whether the client has ACKed or NACKed everything that a listener or route may depend on.
    fn dependencies_ready(&self) -> bool {
        let waiting = |type_url: TypeUrl, fresh_only: bool| {
            self.subscription(type_url).is_some_and(|s| {
                let in_flight =
                    s.outstanding.as_ref().is_some_and(|o| o.entries.iter().any(|e| !fresh_only || e.fresh));
                in_flight || s.adds_pending(fresh_only)
            })
        };
        // Endpoints the client already has change constantly (weights), so routes must not wait for those.
        !waiting(TypeUrl::Cds, false) && !waiting(TypeUrl::Eds, true)
    }

    /// Whether removals are safe: no listener or route in use by the client can still refer to the removed resources.
    fn dependants_done(&self, now_ms: u64) -> bool {
        let users = [self.subscription(TypeUrl::Lds), self.subscription(TypeUrl::Rds)];
        let settled = users
            .iter()
            .flatten()
            .all(|s| s.outstanding.is_none() && !s.adds_pending(false) && !s.removals_pending() && !s.has_rejected());
        // A client that has just reconnected requests its types one after another.
        let known = users.iter().all(Option::is_some) || now_ms >= self.removals_at_ms();
        settled && known
    }

    fn removals_at_ms(&self) -> u64 {
        self.started_ms + self.limits.removal_grace_ms
    }

    /// When [`DeltaStreamState::next_response`] must next be called even without new input, in milliseconds.
    #[must_use]
    pub fn deadline_ms(&self, now_ms: u64) -> Option<u64> {
        let at = self.removals_at_ms();
        let waits = |t: TypeUrl| self.subscription(t).is_some_and(Subscription::removals_pending);
        (now_ms < at && (waits(TypeUrl::Cds) || waits(TypeUrl::Eds))).then_some(at)
    }

    fn rejected_clusters(&self) -> Vec<Arc<str>> {
        self.subscription(TypeUrl::Cds).map(Subscription::rejected_fresh).unwrap_or_default()
    }

    /// The newest publication (tag, seq) for which the client has accepted all subscribed resources of this type, if
    /// any.
    #[must_use]
    pub fn synced(&self, type_url: TypeUrl) -> Option<(u64, u64)> {
        self.synced[type_url.index()]
    }

    /// `None` if the type is not subscribed; otherwise whether the subscription is a wildcard.
    #[must_use]
    pub fn subscribed(&self, type_url: TypeUrl) -> Option<bool> {
        self.subscription(type_url).map(Subscription::is_wildcard)
    }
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

/// Checks a request against the limits before any of it is stored.
pub(crate) fn check_request_limits(request: &DeltaDiscoveryRequest, limits: &Limits) -> Result<(), StreamError> {
    let refuse = |text: String| Err(StreamError::InvalidArgument(text));
    if request.type_url.is_empty() {
        return refuse("type_url is empty".into());
    }
    if request.type_url.len() > NAME_BYTES_MAX {
        return refuse(format!("type_url is longer than {NAME_BYTES_MAX} bytes"));
    }
    let lists = [&request.resource_names_subscribe, &request.resource_names_unsubscribe];
    let count = lists.iter().map(|l| l.len()).sum::<usize>() + request.initial_resource_versions.len();
    if count > limits.names_max {
        return refuse(format!("{count} names in one request; the limit is {}", limits.names_max));
    }
    let names = lists.into_iter().flatten().chain(request.initial_resource_versions.keys());
    for name in names {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return refuse(format!("a resource name is empty or longer than {NAME_BYTES_MAX} bytes"));
        }
    }
    Ok(())
}
