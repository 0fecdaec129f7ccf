//! Adapts state-of-the-world (SotW) xDS to the stream state machine, which works on differences. A request's complete
//! list of names becomes subscription changes, and a difference becomes a SotW response.
//!
//! | Type | A response holds | A removal is |
//! |---|---|---|
//! | CDS, LDS | every resource that the client is to keep | the absence of the resource |
//! | EDS, RDS | only new and changed resources | not sent; the client drops it with its cluster or listener |
//!
//! One `version_info` cannot say which resources a reconnecting client holds, so the client is sent everything again.
//! After a NACK, the server assumes that the resources which it does not name were applied, although Envoy applies none
//! if one fails schema validation.
//!
//! SotW has these limits:
//!
//! - Every response holds all clusters or listeners. Above about 4 MB, the stream ends with `RESOURCE_EXHAUSTED`.
//! - A reconnecting proxy is sent everything again. Requests to a cluster that was removed meanwhile fail until the new
//!   routes follow or, if the proxy rejects its replacement, until that is fixed.
//! - Later responses repeat a rejected cluster or listener, so the proxy rejects those too, and other listeners may
//!   wait, until it is fixed or rolled back.
//! - A proxy that rejected its first response reconnects without a version, and may lose resources that it did apply.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;

use super::request::Protocol;
use super::resource::Resource;
use super::snapshot::join;
use super::subscription::{Outstanding, SentEntry, Subscription};
use crate::TypeUrl;

/// SotW state of one resource type on one stream.
#[derive(Debug)]
pub(crate) struct SotwAdapter {
    type_url: TypeUrl,
    /// The client may hold resources that `full_state` lacks: it came from an earlier stream, or rejected a response,
    /// and has not ACKed one since.
    may_hold_others: bool,
    /// The client has listed a name, so an empty list no longer means a wildcard.
    has_named: bool,
    /// The nonce of the newest response.
    nonce: Option<u64>,
    /// The resources of the newest full-state response. While a change or removal is held back, the next response must
    /// repeat the old resource, which the snapshot no longer has.
    full_state: Vec<Arc<Resource>>,
    /// The changes of a rejected full-state response. The next one repeats them, so its ACK or NACK covers them too.
    unconfirmed: Vec<SentEntry>,
}

impl SotwAdapter {
    /// Creates the adapter from the first request of its type.
    pub(crate) fn new(type_url: TypeUrl, first: &DiscoveryRequest) -> Self {
        Self {
            type_url,
            may_hold_others: !first.version_info.is_empty(),
            has_named: false,
            nonce: None,
            full_state: Vec::new(),
            unconfirmed: Vec::new(),
        }
    }

    /// Makes the subscription equal to the request's list. Returns whether that added a name.
    pub(crate) fn apply(&mut self, request: &DiscoveryRequest, subscription: &mut Subscription) -> bool {
        let nonce = &request.response_nonce;
        let stale = !nonce.is_empty() && self.nonce.is_some_and(|newest| *nonce != newest.to_string());
        // A request with a stale nonce was sent before the client saw the newest response, and is normally ignored.
        // While that response is outstanding, its list is applied all the same: otherwise the server would miss that
        // the client dropped a resource and wants it again. This causes no response, since the next waits for the ACK.
        if stale && subscription.outstanding.is_none() {
            return false;
        }
        let mut listed: BTreeSet<&str> = request.resource_names.iter().map(String::as_str).collect();
        self.has_named |= !listed.is_empty();
        if !self.has_named && self.type_url.legacy_wildcard() {
            listed.insert("*");
        }
        // Take the names that are already subscribed out of the list, which leaves the new ones.
        let mut dropped: Vec<String> = Vec::new();
        for name in subscription.names() {
            let is_still_listed = listed.remove(name);
            if !is_still_listed {
                dropped.push(name.to_owned());
            }
        }
        let added = listed;
        // Subscribe first, so that a resource which moves between the wildcard and a name stays held throughout.
        subscription.subscribe(&Vec::from_iter(&added));
        if !added.is_empty() && subscription.outstanding.is_some() {
            // The response in flight delivers the unchanged resources too.
            self.full_state.iter().for_each(|resource| subscription.assume_delivered(resource.name()));
        }
        for name in &dropped {
            subscription.unsubscribe(name);
        }
        !added.is_empty()
    }

    /// Whether a full-state response for `adds` must wait because it would leave out a resource that is held back. That
    /// could delete the client's copy, and an empty first response would claim that nothing exists.
    pub(crate) fn must_wait(&self, subscription: &Subscription, adds: &[u32]) -> bool {
        let is_empty_first_response = self.nonce.is_none() && adds.is_empty();
        let omission_is_harmful = self.may_hold_others || is_empty_first_response;
        if !self.type_url.full_state() || !omission_is_harmful {
            return false;
        }
        let added = adds.iter().map(|&at| &subscription.table().resources[at as usize]);
        let included: BTreeSet<&Arc<str>> = added.chain(&self.full_state).map(|resource| resource.name()).collect();
        subscription.resources().any(|resource| !included.contains(resource.name()))
    }

    /// Returns the `version_info` and entries of the response for `adds`, which the subscription has marked as sent.
    pub(crate) fn respond(
        &mut self,
        subscription: &Subscription,
        adds: &[u32],
        outstanding: &mut Outstanding,
    ) -> (String, Vec<Bytes>) {
        self.nonce = Some(outstanding.nonce);
        let table = subscription.table();
        let positions = subscription.up_to_date();
        let current = positions.iter().map(|&at| &table.resources[at as usize]);
        if !self.type_url.full_state() {
            return (version_info(current), table.entries(adds, Protocol::Sotw));
        }
        let changed: BTreeSet<Arc<str>> = outstanding.entries.iter().map(|entry| Arc::clone(&entry.name)).collect();
        let unconfirmed = std::mem::take(&mut self.unconfirmed).into_iter();
        outstanding.entries.extend(unconfirmed.filter(|e| !changed.contains(&e.name) && subscription.holds(&e.name)));

        // The response has the current resources, and the old form of each whose change or removal is held back.
        self.full_state.retain(|resource| subscription.holds_outdated(resource.name()));
        let entries = [table.concatenated(&positions, Protocol::Sotw), join(&self.full_state, Protocol::Sotw)];
        self.full_state.extend(current.cloned());
        (version_info(&self.full_state), entries.into_iter().filter(|bytes| !bytes.is_empty()).collect())
    }

    pub(crate) fn accepted(&mut self) {
        self.may_hold_others = false;
    }

    /// Records a NACK of the response that carried `entries`.
    pub(crate) fn rejected(&mut self, entries: Vec<SentEntry>) {
        if self.type_url.full_state() {
            self.unconfirmed = entries;
            self.may_hold_others = true;
        }
    }
}

/// The version of a set of resources. It depends only on their names and content, so all servers agree on it.
pub(crate) fn version_info<'a>(resources: impl IntoIterator<Item = &'a Arc<Resource>>) -> String {
    let sum = resources.into_iter().fold(0_u64, |sum, resource| sum.wrapping_add(resource.fingerprint()));
    format!("{sum:016x}")
}
