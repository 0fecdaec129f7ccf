//! A target's recent results: its failure rate, and the streak length needed to call it failing.
//!
//! A timeout may be packet loss, or one hung pod among several. It lengthens the required streak, unless that consists of
//! explicit errors and refusals. Only those mark a target as intermittently failing.

/// Number of results that decide whether a target is intermittent.
const WINDOW: u32 = 20;
/// A longer window for the rate, since twenty results barely distinguish 45 % from 30 %.
const LONG_WINDOW: u32 = 40;
/// Minimum number of results for a rate.
const KNOWN_MIN: u32 = 10;
/// Errors per window at which a target becomes intermittent, and at which it stops being so.
const INTERMITTENT_ENTER: u32 = 3;
const INTERMITTENT_EXIT: u32 = 1;
/// Above 13 failures in 20 a target is failing, not intermittent. At a 50 % rate, 94 of 100 windows have 13 or fewer.
const INTERMITTENT_MAX: u32 = 13;
/// A streak counts as an outage if its probability is below one in this many.
const CHANCE: u64 = 1_000;
/// A streak this long always counts, as it would at a 50 % failure rate.
const STREAK_MAX: u32 = 10;

/// One target's last results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct History {
    /// One bit per result, newest lowest. Set means failed.
    bits: u64,
    /// The subset of failures that were explicit errors rather than timeouts.
    explicit: u64,
    /// Number of results recorded, at most 64.
    known: u32,
    intermittent: bool,
}

/// Counts over consecutive results.
#[derive(Debug, Clone, Copy)]
struct WindowCounts {
    known: u32,
    failed: u32,
    /// Runs of failures: an outage is one, however long.
    runs: u32,
}

impl History {
    /// Records whether a probe failed and, if so, whether with an explicit error.
    pub(crate) fn record(&mut self, failed: bool, is_explicit_error: bool) {
        self.bits = self.bits << 1 | u64::from(failed);
        self.explicit = self.explicit << 1 | u64::from(failed && is_explicit_error);
        self.known = (self.known + 1).min(u64::BITS);
        let errors = self.window(self.explicit, 0, WINDOW);
        if self.answers_often_enough() && errors.failed >= INTERMITTENT_ENTER && errors.runs > 1 {
            self.intermittent = true;
        } else if errors.known == WINDOW && errors.failed <= INTERMITTENT_EXIT {
            self.intermittent = false;
        }
    }

    /// Whether the target answers some probes and returns errors for others.
    pub(crate) fn is_intermittent(&self) -> bool {
        self.intermittent
    }

    /// Whether the recent success rate is high enough for intermittent rather than failing.
    pub(crate) fn answers_often_enough(&self) -> bool {
        self.window(self.bits, 0, WINDOW).is_within_intermittent_rate()
    }

    /// Clears the intermittent flag when the target is marked failing, so it is reassessed on recovery.
    pub(crate) fn mark_failing(&mut self) {
        self.intermittent = false;
    }

    /// The streak length that marks the target failing: `configured`, or more if the earlier failure rate makes such a
    /// streak likely. One earlier outage, or too few results, does not raise it.
    pub(crate) fn required_streak(&self, configured: u8) -> u32 {
        self.required_streak_among(self.bits, configured)
    }

    /// Whether the latest explicit errors alone mark the target failing. Earlier timeouts make them no more likely.
    pub(crate) fn has_streak_of_errors(&self, configured: u8) -> bool {
        self.explicit.trailing_ones() >= self.required_streak_among(self.explicit, configured)
    }

    fn required_streak_among(&self, failures: u64, configured: u8) -> u32 {
        let configured = u32::from(configured);
        let current_streak = failures.trailing_ones();
        let mut required = configured;
        for length in [WINDOW, LONG_WINDOW] {
            // The results before the current streak give the rate at which this target usually fails.
            let earlier = self.window(failures, current_streak, length);
            let was_one_outage = earlier.runs == 1 && earlier.failed >= configured;
            let has_failure_rate = earlier.failed > 0 && earlier.is_within_intermittent_rate();
            if has_failure_rate && !was_one_outage {
                required = required.max(earlier.shortest_unlikely_streak());
            }
        }
        required
    }

    /// Counts over up to `length` results of `bits`, skipping the newest `skip`.
    fn window(&self, bits: u64, skip: u32, length: u32) -> WindowCounts {
        let known = self.known.saturating_sub(skip).min(length);
        let bits = bits.checked_shr(skip).unwrap_or(0) & ((1 << known) - 1);
        // A run starts at each failure whose preceding result, one bit higher, is not a failure.
        let run_starts = bits & !(bits >> 1);
        WindowCounts { known, failed: bits.count_ones(), runs: run_starts.count_ones() }
    }
}

impl WindowCounts {
    /// Whether there are enough results and at most [`INTERMITTENT_MAX`] in [`WINDOW`] failed.
    fn is_within_intermittent_rate(&self) -> bool {
        self.known >= KNOWN_MIN && self.failed * WINDOW <= self.known * INTERMITTENT_MAX
    }

    /// The shortest streak with probability below one in [`CHANCE`], assuming independent failures at this rate. One
    /// extra failure is added because the sample is small.
    fn shortest_unlikely_streak(&self) -> u32 {
        let failed = u64::from(self.failed) + 1;
        let known = u64::from(self.known) + 1;
        // In integers: (failed / known)^n < 1 / CHANCE.
        (1..STREAK_MAX).find(|n| CHANCE * failed.pow(*n) < known.pow(*n)).unwrap_or(STREAK_MAX)
    }
}
