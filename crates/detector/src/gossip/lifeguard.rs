//! Lifeguard extensions to foca (arXiv 1707.00788): local health awareness, and a direct TCP check before a member is
//! declared down.
//!
//! INVARIANT: an unrefuted suspicion reaches foca at most eight steps (4 s) after its own timeout, whatever the checks
//! return. Tested by `tests::lifeguard`.

use crate::gossip::identity::Id;
use foca::Timer;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tidegate_domain::{Millis, Mono};

/// Timeout of a direct check. The check starts this long before the suspicion expires, so it does not delay detecting a
/// dead host.
pub(crate) const CONFIRM_WITHIN: Millis = Millis(500);
/// Offsets at which a direct check opens a connection, until one succeeds. A lost SYN is only retransmitted after a
/// second (tcp(7)), which is too late, and a 150 ms loss burst must not hit every attempt.
pub const CONFIRM_ATTEMPTS: [Millis; 3] = [Millis(0), Millis(150), Millis(300)];
/// A suspicion is extended in steps of this length, with a new direct check in each.
const STEP: Millis = CONFIRM_WITHIN;
/// Maximum extensions for poor local health. They at most double a 2 s suspicion.
const LOCAL_HEALTH_STEPS: u8 = 4;
/// Maximum extensions while the member is reachable over TCP. They give it one more suspicion period to refute.
const REACHED_STEPS: u8 = 4;
/// Maximum total extension of a suspicion.
#[cfg(test)]
pub(crate) const HELD_MAX: Millis = Millis(STEP.0 * (LOCAL_HEALTH_STEPS + REACHED_STEPS) as u64);

/// How long local health stays poor after a stall: two probes, enough to read the replies queued in the socket.
const STALL_PENALTY: Millis = Millis(1_000);
/// Number of recent probes considered, and how many must have failed.
const PROBES: usize = 3;
const PROBES_FAILED: usize = 2;
/// How long a probe counts towards local health: 3.5 probe periods, or 3.5 times its own duration if longer.
const PROBE_COUNTS_FOR: Millis = Millis(1_750);

/// Health of this node's own event loop and network path.
#[derive(Debug, Default)]
pub(crate) struct LocalHealth {
    late_until: Option<Mono>,
    /// The latest probes, newest first.
    probes: [Option<RecentProbe>; PROBES],
}

#[derive(Debug, Clone, Copy)]
struct RecentProbe {
    /// It counts towards local health until then.
    until: Mono,
    /// The member that did not answer, if any.
    failed: Option<SocketAddr>,
}

impl LocalHealth {
    /// Records that the event loop ran late.
    pub(crate) fn late(&mut self, now: Mono) {
        self.late_until = Some(now + STALL_PENALTY);
    }

    /// Records a finished probe. `failed` is the member that answered neither directly nor indirectly.
    pub(crate) fn probed(&mut self, failed: Option<SocketAddr>, took: Millis, now: Mono) {
        let counts_for = PROBE_COUNTS_FOR.max(Millis(took.0 * 7 / 2));
        self.probes.rotate_right(1);
        self.probes[0] = Some(RecentProbe { until: now + counts_for, failed });
    }

    /// Whether the problem is probably local. The failed probes must have gone to different members, so one dead member
    /// in a small fleet does not count.
    pub(crate) fn is_degraded(&self, now: Mono) -> bool {
        if self.late_until.is_some_and(|until| now < until) {
            return true;
        }
        let recent = self.probes.iter().flatten().filter(|probe| now <= probe.until);
        let mut failed: Vec<SocketAddr> = recent.filter_map(|probe| probe.failed).collect();
        failed.sort_unstable();
        failed.dedup();
        failed.len() >= PROBES_FAILED
    }
}

/// Identifies a suspicion by the member's address, generation and incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SuspectId {
    pub(crate) addr: SocketAddr,
    pub(crate) generation: u64,
    pub(crate) incarnation: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConfirmState {
    Awaited(u64),
    Reached,
    /// The check failed or never started, so there is no reason to wait.
    None,
}

#[derive(Debug)]
struct Suspicion {
    timer: Timer<Id>,
    local_health_steps: u8,
    answer: ConfirmState,
    reached_steps: u8,
}

/// Outcome when a suspicion's timer fires.
#[derive(Debug)]
pub(crate) enum SuspicionOutcome {
    /// Extended because local health is poor. Check the member again now.
    LocallyDegraded(Millis),
    /// Extended because the member is reachable over TCP. Check it again now.
    Reached(Millis),
    /// Expired: foca gets its timer, even if the member was `reached` until the end.
    Expired { timer: Timer<Id>, reached: bool },
    /// No such suspicion is pending.
    Unknown,
}

/// Pending suspicions, one per suspect.
#[derive(Debug, Default)]
pub(crate) struct Suspicions {
    waiting: BTreeMap<SuspectId, Suspicion>,
    last_confirm: u64,
}

impl Suspicions {
    /// Stores foca's timer and returns true if the suspicion is new. Further failed probes do not move the deadline,
    /// but replace the timer, since foca only recognises the latest.
    pub(crate) fn raise(&mut self, suspect_id: SuspectId, timer: Timer<Id>) -> bool {
        if let Some(known) = self.waiting.get_mut(&suspect_id) {
            known.timer = timer;
            return false;
        }
        let suspicion = Suspicion { timer, local_health_steps: 0, answer: ConfirmState::None, reached_steps: 0 };
        self.waiting.insert(suspect_id, suspicion);
        true
    }

    /// Starts a direct check of the suspect and returns its number. Any earlier check is superseded.
    pub(crate) fn start_confirm(&mut self, suspect_id: &SuspectId) -> Option<u64> {
        let suspicion = self.waiting.get_mut(suspect_id)?;
        self.last_confirm += 1;
        suspicion.answer = ConfirmState::Awaited(self.last_confirm);
        Some(self.last_confirm)
    }

    /// Records a check's result. Results for ended suspicions or superseded checks are ignored.
    pub(crate) fn answered(&mut self, number: u64, reached: bool) {
        let awaited = self.waiting.values_mut().find(|s| s.answer == ConfirmState::Awaited(number));
        if let Some(suspicion) = awaited {
            suspicion.answer = if reached { ConfirmState::Reached } else { ConfirmState::None };
        }
    }

    /// Removes a suspicion because the member answered or is already down or gone.
    pub(crate) fn drop(&mut self, suspect_id: &SuspectId) {
        self.waiting.remove(suspect_id);
    }

    /// Handles a suspicion's timeout.
    pub(crate) fn end(&mut self, suspect_id: &SuspectId, degraded: bool) -> SuspicionOutcome {
        let Some(suspicion) = self.waiting.get_mut(suspect_id) else { return SuspicionOutcome::Unknown };
        if degraded && suspicion.local_health_steps < LOCAL_HEALTH_STEPS {
            suspicion.local_health_steps += 1;
            return SuspicionOutcome::LocallyDegraded(STEP);
        }
        if suspicion.answer == ConfirmState::Reached && suspicion.reached_steps < REACHED_STEPS {
            suspicion.reached_steps += 1;
            return SuspicionOutcome::Reached(STEP);
        }
        self.waiting.remove(suspect_id).map_or(SuspicionOutcome::Unknown, |suspicion| SuspicionOutcome::Expired {
            timer: suspicion.timer,
            reached: suspicion.answer == ConfirmState::Reached,
        })
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}
