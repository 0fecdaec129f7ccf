//! Whether this vantage may trust what it sees: pauses of its own loop, and the references it reaches.
//!
//! Owns the rule that a pause voids every probe that straddles it, and when a cut is over. Has no clock.

use std::collections::BTreeSet;
use tidegate_domain::{Millis, Mono, VantageSelf};

/// Time between two events that is longer than this is a pause. A tick is asked for at least every 250 ms.
pub const PAUSE: Millis = Millis(500);

/// Doubt after a pause lasts no longer than this: a target that is probed rarely has an old result at any time.
const DOUBT_MAX: Millis = Millis(3_000);

/// Failures in a row after which a reference is no longer reached: one lost packet is not a cut.
const REFERENCE_FAILS: u8 = 2;

/// What is known of a reference.
#[derive(Debug)]
struct Reference {
    network: String,
    /// Failures in a row.
    fails: u8,
    /// It has been reached, or not been reached often enough to tell. Until then there is no knowing: one lost packet at
    /// the start is no cut either.
    known: bool,
}

impl Reference {
    fn is_reached(&self) -> bool {
        self.known && self.fails < REFERENCE_FAILS
    }
}

/// What one connection to a reference told of the vantage itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reached {
    /// Nothing new.
    AsBefore,
    /// Enough are reached, for the first time with these references, and there is no knowing of a way out before.
    First,
    /// Enough are reached again.
    Again,
}

/// References and the networks they stand in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Count {
    reached: usize,
    networks: usize,
    /// By the rule of the electorate: two references in two networks, or as many as there are.
    enough: bool,
    /// Of one there is no knowing yet.
    unknown: bool,
}

impl Count {
    fn of(references: &[Reference]) -> Self {
        let reached = || references.iter().filter(|r| r.is_reached());
        let all: BTreeSet<&str> = references.iter().map(|r| r.network.as_str()).collect();
        let here: BTreeSet<&str> = reached().map(|r| r.network.as_str()).collect();
        let (reached, networks) = (reached().count(), here.len());
        let enough = reached >= references.len().min(2) && networks >= all.len().min(2);
        Self { reached, networks, enough, unknown: references.iter().any(|r| !r.known) }
    }
}

/// Memory of pauses and references.
#[derive(Debug, Default)]
pub(crate) struct SelfCheck {
    turned: Option<Mono>,
    void_before: Mono,
    doubt_until: Option<Mono>,
    references: Vec<Reference>,
    /// Of them, as counted when one last changed: this is asked with every event.
    count: Count,
    /// Too few of these were reached, since enough were.
    lost: bool,
    /// Enough of other references were reached just before, and none of these has failed yet.
    vouched: bool,
}

impl SelfCheck {
    /// Takes note that the loop turns at `now`; true when it stood still before. A `round` is the shortest probe
    /// interval; doubt lasts for two of them without a further pause, and no longer than `DOUBT_MAX`.
    pub(crate) fn turn(&mut self, now: Mono, round: Millis) -> bool {
        let paused = self.turned.is_some_and(|last| now.since(last) > PAUSE);
        self.turned = Some(now);
        if paused {
            self.doubt(now, round);
        }
        if self.doubt_until.is_some_and(|until| now >= until) {
            self.doubt_until = None;
        }
        paused
    }

    /// What began before `now` no longer counts, and what is seen in the next two rounds is doubted.
    pub(crate) fn doubt(&mut self, now: Mono, round: Millis) {
        self.void(now);
        self.doubt_until = Some(now + Millis(round.0.saturating_mul(2)).min(DOUBT_MAX));
    }

    /// What began before `now` no longer counts.
    pub(crate) fn void(&mut self, now: Mono) {
        self.void_before = now;
    }

    /// When it last turned.
    pub(crate) fn turned(&self) -> Option<Mono> {
        self.turned
    }

    /// Whether the result of a probe started at `started` counts.
    pub(crate) fn counts(&self, started: Mono) -> bool {
        started >= self.void_before
    }

    /// Starts anew with references in these networks: until each has been asked the vantage cannot be sure of itself.
    pub(crate) fn set_references(&mut self, networks: Vec<String>) {
        self.vouched = !self.references.is_empty() && self.reaches_enough();
        self.references = networks.into_iter().map(|network| Reference { network, fails: 0, known: false }).collect();
        self.count = Count::of(&self.references);
        self.lost = false;
    }

    /// Takes the result of one connection to a reference.
    pub(crate) fn reference(&mut self, index: usize, reached: bool) -> Reached {
        let before = self.reaches_enough();
        self.vouched &= reached;
        if let Some(reference) = self.references.get_mut(index) {
            reference.fails = if reached { 0 } else { reference.fails.saturating_add(1) };
            reference.known |= reached || reference.fails >= REFERENCE_FAILS;
        }
        self.count = Count::of(&self.references);
        match (before, self.reaches_enough()) {
            (false, true) if std::mem::take(&mut self.lost) => Reached::Again,
            (false, true) if !std::mem::take(&mut self.vouched) => Reached::First,
            (true, false) => {
                self.lost = true;
                Reached::AsBefore
            }
            _ => Reached::AsBefore,
        }
    }

    /// Without references, too.
    fn reaches_enough(&self) -> bool {
        self.references.is_empty() || self.count.enough
    }

    /// What the vantage says of itself. A reference of which nothing is known yet is a reason for doubt only while the
    /// others are not enough: its name may not be found for as long as a name server is away.
    pub(crate) fn own(&self) -> VantageSelf {
        let Count { reached, networks, unknown, .. } = self.count;
        let unknown = unknown && !self.reaches_enough();
        VantageSelf {
            references_reached: u8::try_from(reached).unwrap_or(u8::MAX),
            reference_networks: u8::try_from(networks).unwrap_or(u8::MAX),
            self_doubt: self.doubt_until.is_some() || unknown,
        }
    }
}
