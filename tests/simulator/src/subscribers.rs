//! Edge subscriptions with several servers. An edge switches server when its own is gone, silent or cannot confirm that
//! its plan is fresh. Like Envoy, it accepts whatever it is sent.
//!
//! Behaviour and timing mirror the client in `crates/xds`, but edges receive the committed plan untranslated. Edges are
//! located outside all providers.

use crate::check::terms::PlanVersion;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::sync::Arc;
use tidegate_domain::Plan;

/// A plan as it is sent to edges.
#[derive(Debug, Clone)]
pub(crate) struct Offer {
    pub(crate) held: PlanVersion,
    pub(crate) plan: Arc<Plan>,
}

/// An event for an edge, valid for one connection attempt.
#[derive(Debug)]
pub(crate) struct EdgeEvent {
    pub(crate) edge: usize,
    pub(crate) attempt: u64,
    pub(crate) what: EdgeEventKind,
}

#[derive(Debug)]
pub(crate) enum EdgeEventKind {
    /// Time to try the next server.
    Try,
    /// The connection was refused or timed out.
    Failed,
    /// The connection is open.
    Opened,
    /// The connection was closed.
    Closed,
    /// The keep-alive has timed out. The number identifies the period of silence.
    Silent(u64),
    /// The wait for a freshness confirmation has timed out.
    ConfirmTimeout,
    Offered(Offer),
}

#[derive(Debug, Default)]
pub(crate) struct Subscriber {
    /// All servers in this edge's own order, and the index of the current one.
    pub(crate) order: Vec<usize>,
    pub(crate) at: usize,
    pub(crate) attempt: u64,
    /// The incarnation of the server process it is connected to.
    pub(crate) incarnation: Option<u64>,
    /// Whether it received anything on this connection.
    pub(crate) served: bool,
    /// Its stream number at the server, while waiting for a freshness confirmation.
    pub(crate) unconfirmed: Option<u64>,
    /// Whether its plan differs from the server's, which bounds the wait.
    pub(crate) differs: bool,
    /// Count of server silences, and whether one is ongoing.
    pub(crate) silences: u64,
    pub(crate) silent: bool,
    /// Consecutive failed attempts, and full rounds of them.
    pub(crate) failed: usize,
    pub(crate) rounds: u32,
    pub(crate) uses: Option<Offer>,
}

impl Subscriber {
    pub(crate) fn server(&self) -> usize {
        self.order[self.at]
    }

    /// Whether it has a connection to `server` that has not fallen silent.
    pub(crate) fn is_listening_to(&self, server: usize) -> bool {
        self.incarnation.is_some() && self.server() == server && !self.silent
    }
}

/// Creates the edges of all groups. Empty with a single server, which needs no connection model.
pub(crate) fn all(edges: usize, servers: usize, rng: &mut StdRng) -> Vec<Subscriber> {
    let subscriber = |_| {
        let mut order: Vec<usize> = (0..servers).collect();
        order.shuffle(rng);
        Subscriber { order, ..Subscriber::default() }
    };
    (0..edges).filter(|_| servers > 0).map(subscriber).collect()
}
