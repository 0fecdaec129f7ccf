//! Turns individual probe results into one target's state as this vantage sees it.
//!
//! Covers the streak rule, the round-trip baseline and the timeout derived from it. Slow answers and intermittent
//! errors map to the same state.
//!
//! - A probe is *silent* if it timed out, and *slow* if its answer took over three times the baseline. Streaks of these
//!   change the target's state.
//! - A probe is *late* if it timed out or took somewhat longer than the baseline. That changes no state here. It serves
//!   to detect a *stall*, in which most of a prober's targets are late at once (`ProbeSet::is_stalled`). The prober
//!   then reports them as slow together, so that the first one to time out does not look like an outage.

use crate::probe::history::History;
use tidegate_domain::{CheckKind, HealthCheck, Millis, RttClass, TargetState};

/// The result of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// A successful answer.
    Answered {
        /// From the start of the connection to the status line.
        rtt_us: u64,
    },
    /// Refused, or an error.
    Failed,
    /// No complete answer before the timeout.
    Silent,
}
impl Outcome {
    fn is_good(self) -> bool {
        matches!(self, Self::Answered { .. })
    }
}

/// Limits that hold for all targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    /// Added to three times the baseline to get the connect timeout, and so also its minimum.
    pub margin: Millis,
    /// An answer faster than this is never slow.
    pub slow_floor: Millis,
}
impl Default for Tuning {
    fn default() -> Self {
        Self { margin: Millis(250), slow_floor: Millis(50) }
    }
}

/// The time limits of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProbeTimeouts {
    /// For opening the connection. It follows the target's latency, so that dropped packets show early.
    pub connect: Millis,
    /// For the answer, from then on. A host that accepts a connection is alive, and its workers may only be busy.
    pub answer: Millis,
}

/// Answers needed before the baseline is trusted.
const BASELINE_AFTER: u32 = 8;
/// A failing target with this many consecutive failures had an outage, not intermittent errors.
const OUTAGE_STREAK: u8 = 6;

/// The speed of a moving average: each sample closes 1/`down` of the gap if it is lower, or 1/`up` if it is higher.
#[derive(Debug, Clone, Copy)]
struct Smoothing {
    down: u64,
    up: u64,
}
impl Smoothing {
    fn towards(self, from: u64, to: u64) -> u64 {
        if to < from { from - (from - to).div_ceil(self.down) } else { from + (to - from) / self.up }
    }
}

/// For the normal response time and the network round trip.
const BASELINE: Smoothing = Smoothing { down: 4, up: 32 };
/// For the normal response time, after a slow answer.
const BASELINE_WHEN_SLOW: Smoothing = Smoothing { down: 4, up: 2_048 };
/// For the recent response time.
const RECENT: Smoothing = Smoothing { down: 8, up: 8 };

/// Tracks one target's state and latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TargetTracker {
    state: TargetState,
    /// Consecutive probes that failed or timed out.
    failed: u8,
    /// Consecutive probes that were slow or timed out.
    slow: u8,
    /// Consecutive probes that were answered and not slow.
    healthy: u8,
    /// The latest probe, which may still be in flight, is late.
    late: bool,
    /// Consecutive probes that could not be sent.
    skipped: u8,
    history: History,
    /// Number of answers measured.
    samples: u32,
    /// The target's normal response time.
    baseline_us: u64,
    /// Its recent response time, including slow answers.
    smooth_us: u64,
    /// Network round trip, measured from connection setup. 0 before the first sample.
    network_rtt_us: u64,
}

impl TargetTracker {
    pub(crate) fn state(&self) -> TargetState {
        self.state
    }

    /// Whether the target is failing or intermittent, as opposed to merely slow.
    pub(crate) fn fails(&self) -> bool {
        self.state == TargetState::Failing || self.history.is_intermittent()
    }

    /// Whether the target is failing or slow, but answered its latest probe.
    pub(crate) fn answers_again(&self) -> bool {
        matches!(self.state, TargetState::Failing | TargetState::Slow) && self.failed == 0
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.samples > 0
    }

    /// Whether the latest results agree with the state, so that no streak is under way that could change it.
    pub(crate) fn is_settled(&self, check: &HealthCheck) -> bool {
        match self.state {
            TargetState::Unseen => false,
            TargetState::Ok => self.healthy > 0,
            TargetState::Slow | TargetState::UserPath => {
                let is_recovering = (1..check.healthy_after).contains(&self.healthy);
                self.failed == 0 && !is_recovering
            }
            TargetState::Failing => self.failed > 0,
        }
    }

    /// Whether the latest probe is late, for stall detection. `None` leaves the target out of that count: it has no
    /// result, or its failures have outlasted `unhealthy_after` probes. A stall then explains them no longer, and
    /// counting the target would keep it reported as slow instead of failing.
    pub(crate) fn is_late(&self, check: &HealthCheck) -> Option<bool> {
        let is_recent = self.state != TargetState::Unseen && self.failed <= check.unhealthy_after;
        is_recent.then_some(self.late)
    }

    /// Whether a probe that took this long is late. The allowance is small, because one late target has no effect: a
    /// stall needs most of them to be late together.
    fn exceeds_allowance(&self, took_us: u64, tuning: &Tuning) -> bool {
        let allowance = if self.samples < BASELINE_AFTER { tuning.margin.0 } else { tuning.slow_floor.0 / 2 };
        took_us > self.baseline_us + allowance * 1_000
    }

    /// Notes that the probe in flight has taken this long so far. Targets have different timeouts, so in a stall one
    /// times out while the others are still waiting. They must already count as late then, or the prober would not
    /// recognise the stall.
    pub(crate) fn record_wait(&mut self, waited: Millis, tuning: &Tuning) {
        self.late |= self.exceeds_allowance(waited.0.saturating_mul(1_000), tuning);
    }

    /// The limits of the next probe. Its answer gets the check's whole timeout, or more if the target is that far away.
    pub(crate) fn timeouts(&self, check: &HealthCheck, tuning: &Tuning) -> ProbeTimeouts {
        let connect = self.connect_timeout(check, tuning);
        // The connect timeout covers all round trips of a probe, and connecting takes the first.
        let remaining = Millis(connect.0.saturating_sub(self.network_rtt_us / 1000));
        ProbeTimeouts { connect, answer: remaining.max(check.timeout) }
    }

    /// Three times the baseline plus the margin, capped at the check's timeout. It is raised above that cap if needed
    /// to cover the network round trips and the margin.
    pub(crate) fn connect_timeout(&self, check: &HealthCheck, tuning: &Tuning) -> Millis {
        let by_baseline = if self.samples < BASELINE_AFTER {
            check.timeout.0
        } else {
            check.timeout.0.min(3 * self.baseline_us / 1000 + tuning.margin.0)
        };
        let by_distance = self.network_time(check) + tuning.margin.0.min(check.timeout.0);
        Millis(by_baseline.max(by_distance))
    }

    /// Network time of one probe's round trips, in milliseconds.
    fn network_time(&self, check: &HealthCheck) -> u64 {
        // One round trip to connect, one for the request, and one more for TLS.
        let trips = match &check.kind {
            CheckKind::Tcp => 1,
            CheckKind::Http { tls, .. } | CheckKind::Grpc { tls, .. } => 2 + u64::from(*tls),
        };
        trips * self.network_rtt_us / 1000
    }

    /// Records how long a connection took to open. Returns true if the caller must discard the probe: this first
    /// measurement shows that its timeout was too short for the distance, so it says nothing about the target.
    pub(crate) fn record_connect(&mut self, opened_us: u64, check: &HealthCheck, tuning: &Tuning) -> bool {
        let previous_timeout = self.connect_timeout(check, tuning);
        let first = self.network_rtt_us == 0;
        self.network_rtt_us = if first { opened_us.max(1) } else { BASELINE.towards(self.network_rtt_us, opened_us) };
        first && self.connect_timeout(check, tuning) > previous_timeout
    }

    /// The smoothed round-trip time as a class: the bit length of its milliseconds, at most 14. It is 15 before the
    /// first answer.
    pub(crate) fn rtt_class(&self) -> RttClass {
        if self.samples == 0 {
            return RttClass(15);
        }
        let bits = u64::BITS - (self.smooth_us / 1000).leading_zeros();
        RttClass(u8::try_from(bits).unwrap_or(14).min(14))
    }

    /// Records a result and returns true if the state changed.
    pub(crate) fn record(&mut self, outcome: Outcome, check: &HealthCheck, tuning: &Tuning) -> bool {
        self.late = match outcome {
            Outcome::Answered { rtt_us } => self.exceeds_allowance(rtt_us, tuning),
            Outcome::Failed => false,
            Outcome::Silent => true,
        };
        let slow = match outcome {
            Outcome::Answered { rtt_us } => self.measure(rtt_us, tuning),
            Outcome::Failed | Outcome::Silent => false,
        };
        let extend = |streak: u8, holds: bool| if holds { streak.saturating_add(1) } else { 0 };
        // An outage says nothing about the error rate after it, and must not delay detecting the next one.
        if outcome.is_good() && self.state == TargetState::Failing && self.failed >= OUTAGE_STREAK {
            self.history = History::default();
        }
        self.failed = extend(self.failed, !outcome.is_good());
        self.slow = extend(self.slow, slow || outcome == Outcome::Silent);
        self.healthy = extend(self.healthy, outcome.is_good() && !slow);
        self.skipped = 0;
        let is_failure = !outcome.is_good();
        let is_explicit_error = outcome == Outcome::Failed;
        self.history.record(is_failure, is_explicit_error);
        let before = self.state;
        self.update_state(outcome, check);
        before != self.state
    }

    /// Applies the first row that holds, after the streaks and history have taken in `outcome`. If none does, the state
    /// stays.
    ///
    /// | Condition | New state |
    /// |---|---|
    /// | `unhealthy_after` failures in a row, or more if the target's error rate makes that many likely | Failing |
    /// | `unhealthy_after` slow or silent probes in a row, or intermittent errors | Slow |
    /// | `healthy_after` timely answers in a row, or one if the target is unseen | Ok |
    fn update_state(&mut self, outcome: Outcome, check: &HealthCheck) {
        let unhealthy_after = check.unhealthy_after.max(1);
        let healthy_after = check.healthy_after.max(1);
        let has_failed_streak = u32::from(self.failed) >= self.history.required_streak(unhealthy_after);
        if has_failed_streak || self.history.has_streak_of_errors(unhealthy_after) {
            self.state = TargetState::Failing;
            self.history.mark_failing();
            return;
        }
        let has_slow_streak = self.slow >= unhealthy_after;
        let has_healthy_streak = self.healthy >= healthy_after;
        let is_degraded = if self.state == TargetState::Failing {
            // Marking the target as failing cleared its intermittent flag, so the recent results are consulted. If they
            // hold enough answers, the streak was only a run of intermittent errors, and one answer ends Failing.
            let was_only_intermittent = !has_healthy_streak && self.history.answers_often_enough();
            // Timeouts extend the slow streak too, but only an answer may improve a failing target to Slow.
            outcome.is_good() && (has_slow_streak || was_only_intermittent)
        } else {
            has_slow_streak || self.history.is_intermittent()
        };
        let is_first_answer = self.state == TargetState::Unseen && self.healthy > 0;
        if is_degraded {
            self.state = TargetState::Slow;
        } else if has_healthy_streak || is_first_answer {
            self.state = TargetState::Ok;
        }
    }

    /// Records a probe that could not be sent. After `unhealthy_after` in a row the target becomes unseen, so a stale
    /// state does not persist.
    pub(crate) fn record_skipped(&mut self, check: &HealthCheck) {
        self.skipped = self.skipped.saturating_add(1);
        if self.skipped >= check.unhealthy_after.max(1) {
            self.failed = 0;
            self.slow = 0;
            self.healthy = 0;
            self.history = History::default();
            self.state = TargetState::Unseen;
        }
    }

    /// Clears streaks and history but keeps latency estimates. A slow or failing target becomes unseen; returns true in
    /// that case.
    pub(crate) fn forget(&mut self) -> bool {
        self.failed = 0;
        self.slow = 0;
        self.healthy = 0;
        self.late = false;
        self.history = History::default();
        let was_unhealthy = matches!(self.state, TargetState::Failing | TargetState::Slow);
        if was_unhealthy {
            self.state = TargetState::Unseen;
        }
        was_unhealthy
    }

    /// Updates the latency estimates and returns true if the answer was slow. The baseline falls quickly and rises
    /// slowly, and barely follows slow answers, so degradation does not become the norm.
    fn measure(&mut self, rtt_us: u64, tuning: &Tuning) -> bool {
        let trusted = self.samples >= BASELINE_AFTER;
        let slow = trusted && rtt_us > 3 * self.baseline_us && rtt_us > tuning.slow_floor.0 * 1000;
        if self.samples == 0 {
            self.baseline_us = rtt_us;
            self.smooth_us = rtt_us;
        }
        self.samples = self.samples.saturating_add(1);
        self.smooth_us = RECENT.towards(self.smooth_us, rtt_us);
        let smoothing = if slow { BASELINE_WHEN_SLOW } else { BASELINE };
        self.baseline_us = smoothing.towards(self.baseline_us, rtt_us);
        slow
    }
}
