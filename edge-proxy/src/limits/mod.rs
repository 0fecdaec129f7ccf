//! Counts the requests and connections of each client, and the requests of each class.
//!
//! The counts belong to the process, so a new plan or listener resets none of them.
//!
//! A class's rate is counted once, and a client's for each listener, for up to 262,144 clients. A forgotten client
//! starts again with its whole burst. A change of the keys refills only the buckets whose rate changed. It keeps open
//! streams and TCP connections, also those of a newly denied client. Refusals are counted in
//! `tidegate_edge_refusals_total`.
//!
//! An HTTP listener accepts a denied client's connection and refuses its requests, so that the health URLs stay
//! reachable.

mod buckets;
mod connections;

pub(crate) use connections::{ConnectionAdmission, ConnectionCounts};

use crate::model::ServiceListener;
use buckets::Buckets;
use std::net::IpAddr;
use std::time::Instant;

/// The clients whose rates are remembered, across all listeners.
const CLIENTS_MAX: usize = 262_144;
/// Classes have their own table, so that no number of clients can evict one.
const CLASSES_MAX: usize = 131_072;

#[derive(Debug)]
pub(crate) struct Limiter {
    clients: Buckets,
    classes: Buckets,
    pub(crate) connections: ConnectionCounts,
    started: Instant,
}

impl Default for Limiter {
    fn default() -> Self {
        Self {
            clients: Buckets::new(CLIENTS_MAX),
            classes: Buckets::new(CLASSES_MAX),
            connections: ConnectionCounts::default(),
            started: Instant::now(),
        }
    }
}

impl Limiter {
    /// Counts a request of the client at `address`, unless that would exceed its rate.
    pub(crate) fn admits_client(&self, listener: &ServiceListener, address: IpAddr, now: Instant) -> bool {
        let Some(rate) = listener.limits.client_rate else { return true };
        let key = (listener.name.as_str(), listener.limits.client(address));
        self.clients.take(&key, rate, now.saturating_duration_since(self.started))
    }

    /// Counts a request of `class`, unless that would exceed its rate. All listeners share the class's bucket.
    pub(crate) fn admits_class(&self, listener: &ServiceListener, class: &str, now: Instant) -> bool {
        let Some(rate) = listener.limits.class_rates.get(class) else { return true };
        self.classes.take(&class, *rate, now.saturating_duration_since(self.started))
    }
}
