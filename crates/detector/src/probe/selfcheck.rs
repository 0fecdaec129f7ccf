//! Decides whether this vantage can trust its results, from pauses in its own loop and the references it can reach. A
//! pause invalidates every probe that spans it.

use std::collections::BTreeSet;
use tidegate_domain::{Millis, Mono, VantageHealth};

/// A gap between events longer than this is a pause. A tick is requested at least every 250 ms.
pub const PAUSE: Millis = Millis(500);

/// Maximum time that the vantage marks itself unreliable after a pause. A rarely probed target always has an old result anyway.
const DISTRUST_MAX: Millis = Millis(3_000);

/// Consecutive failures after which a reference is unreachable. One lost packet is not enough.
const REFERENCE_FAILS: u8 = 2;

/// Whether a failed probe says anything about its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    Trusted,
    /// The vantage was paused, lacks file descriptors, sees nearly all targets stall, or has yet to reach its references.
    Unreliable,
    /// The vantage has lost its references. Its latest failures may come from the same loss.
    CutOff,
}

/// The state of one reference: a host outside the fleet, which shows whether the vantage's own network works.
#[derive(Debug)]
struct Reference {
    network: String,
    /// Failures in a row.
    fails: u8,
    /// Whether it has been reached, or has failed often enough to count as unreachable.
    known: bool,
}

impl Reference {
    fn is_reached(&self) -> bool {
        self.known && self.fails < REFERENCE_FAILS
    }
}

/// The change in the vantage's connectivity after a reference check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectivityChange {
    /// No change.
    Unchanged,
    /// Enough of these references are reachable for the first time, with no earlier evidence of connectivity.
    Established,
    /// Enough are reachable again.
    Restored,
}

/// Counts of reachable references and their networks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct ReferenceCounts {
    reached: usize,
    networks: usize,
    /// The rule for voters: two references in two networks, or as many as are configured.
    enough: bool,
    /// Some reference has no result yet.
    unknown: bool,
}

impl ReferenceCounts {
    fn of(references: &[Reference]) -> Self {
        let reached = || references.iter().filter(|r| r.is_reached());
        let all_networks: BTreeSet<&str> = references.iter().map(|r| r.network.as_str()).collect();
        let reached_networks: BTreeSet<&str> = reached().map(|r| r.network.as_str()).collect();
        let reached = reached().count();
        let networks = reached_networks.len();
        let enough = reached >= references.len().min(2) && networks >= all_networks.len().min(2);
        Self { reached, networks, enough, unknown: references.iter().any(|r| !r.known) }
    }
}

/// Tracks pauses and reference reachability.
#[derive(Debug, Default)]
pub(crate) struct SelfCheck {
    last_event: Option<Mono>,
    void_before: Mono,
    distrust_until: Option<Mono>,
    references: Vec<Reference>,
    /// Cached counts, since they are read on every event.
    count: ReferenceCounts,
    /// Connectivity was lost and has not returned yet.
    lost: bool,
    /// The previous references were reachable just before, and none of the new ones has failed yet.
    was_connected: bool,
}

impl SelfCheck {
    /// Records an event at `now` and returns true if a pause preceded it. `round` is the shortest probe interval.
    /// The vantage is then unreliable for two rounds, at most `DISTRUST_MAX`.
    pub(crate) fn on_event(&mut self, now: Mono, round: Millis) -> bool {
        let paused = self.last_event.is_some_and(|last| now.since(last) > PAUSE);
        self.last_event = Some(now);
        if paused {
            self.distrust(now, round);
        }
        if self.distrust_until.is_some_and(|until| now >= until) {
            self.distrust_until = None;
        }
        paused
    }

    /// Invalidates probes started before `now` and marks the vantage unreliable for two rounds.
    pub(crate) fn distrust(&mut self, now: Mono, round: Millis) {
        self.void(now);
        self.distrust_until = Some(now + Millis(round.0.saturating_mul(2)).min(DISTRUST_MAX));
    }

    /// Invalidates probes started before `now`.
    pub(crate) fn void(&mut self, now: Mono) {
        self.void_before = now;
    }

    pub(crate) fn last_event(&self) -> Option<Mono> {
        self.last_event
    }

    /// Whether the result of a probe started at `started` counts.
    pub(crate) fn counts(&self, started: Mono) -> bool {
        started >= self.void_before
    }

    /// Replaces the references, given by network. The vantage is unreliable until they have results.
    pub(crate) fn set_references(&mut self, networks: Vec<String>) {
        self.was_connected = !self.references.is_empty() && self.reaches_enough();
        self.references = networks.into_iter().map(|network| Reference { network, fails: 0, known: false }).collect();
        self.count = ReferenceCounts::of(&self.references);
        self.lost = false;
    }

    /// Records the result of a connection to a reference.
    pub(crate) fn reference(&mut self, index: usize, reached: bool) -> ConnectivityChange {
        let had_enough = self.reaches_enough();
        self.was_connected &= reached;
        if let Some(reference) = self.references.get_mut(index) {
            reference.fails = if reached { 0 } else { reference.fails.saturating_add(1) };
            reference.known |= reached || reference.fails >= REFERENCE_FAILS;
        }
        self.count = ReferenceCounts::of(&self.references);
        let has_enough = self.reaches_enough();
        if has_enough == had_enough {
            return ConnectivityChange::Unchanged;
        }
        if !has_enough {
            self.lost = true;
            ConnectivityChange::Unchanged
        } else if self.lost {
            self.lost = false;
            ConnectivityChange::Restored
        } else if self.was_connected {
            // Only the references were replaced. The vantage was connected throughout.
            self.was_connected = false;
            ConnectivityChange::Unchanged
        } else {
            ConnectivityChange::Established
        }
    }

    /// Also true when there are no references.
    fn reaches_enough(&self) -> bool {
        self.references.is_empty() || self.count.enough
    }

    pub(crate) fn trust(&self) -> Trust {
        if self.lost {
            Trust::CutOff
        } else if self.distrust_until.is_some() || !self.reaches_enough() {
            Trust::Unreliable
        } else {
            Trust::Trusted
        }
    }

    /// The vantage's self-assessment. A reference without a result only makes it unreliable while the others are not
    /// enough, since its name may be unresolvable during a DNS outage.
    pub(crate) fn own(&self) -> VantageHealth {
        let ReferenceCounts { reached, networks, unknown, .. } = self.count;
        let unknown = unknown && !self.reaches_enough();
        VantageHealth {
            references_reached: u8::try_from(reached).unwrap_or(u8::MAX),
            reference_networks: u8::try_from(networks).unwrap_or(u8::MAX),
            unreliable: self.distrust_until.is_some() || unknown,
        }
    }
}
