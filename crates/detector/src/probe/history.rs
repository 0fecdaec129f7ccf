//! A target's recent results: its failure rate, and the streak length needed to call it failing.
//!
//! A timeout may be packet loss. It lengthens the required streak, but only explicit errors and refusals mark a target
//! as intermittently failing.

/// Number of results that decide whether a target is intermittent.
const WINDOW: u32 = 20;
/// A longer window for the rate, since twenty results barely distinguish 45 % from 30 %.
const LONG: u32 = 40;
/// Minimum number of results for a rate.
const KNOWN_MIN: u32 = 10;
/// Errors per window at which a target becomes intermittent, and at which it stops being so.
const ERRS_FROM: u32 = 3;
const ERRS_UNTIL: u32 = 1;
/// Above 13 failures in 20 a target is failing, not intermittent. At a 50 % rate, 94 of 100 windows have 13 or fewer.
const ERRS_MOST: u32 = 13;
/// A streak counts as an outage if its probability is below one in this many.
const CHANCE: u64 = 1_000;
/// A streak this long always counts, as it would at a 50 % failure rate.
const STREAK_MOST: u32 = 10;

/// One target's last results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct History {
    /// One bit per result, newest lowest. Set means failed.
    bits: u64,
    /// The subset of failures that were explicit errors rather than timeouts.
    told: u64,
    /// Number of results recorded, at most 64.
    known: u32,
    erring: bool,
}

/// Counts over consecutive results.
#[derive(Debug, Clone, Copy)]
struct Stretch {
    known: u32,
    failed: u32,
    /// Runs of failures: an outage is one, however long.
    runs: u32,
}

impl History {
    /// Records whether a probe failed and, if so, whether with an explicit error.
    pub(crate) fn take(&mut self, failed: bool, told: bool) {
        self.bits = self.bits << 1 | u64::from(failed);
        self.told = self.told << 1 | u64::from(failed && told);
        self.known = (self.known + 1).min(u64::BITS);
        let told = self.stretch(self.told, 0, WINDOW);
        if self.answers_mostly() && told.failed >= ERRS_FROM && told.runs > 1 {
            self.erring = true;
        } else if told.known == WINDOW && told.failed <= ERRS_UNTIL {
            self.erring = false;
        }
    }

    /// Whether the target mostly answers but sometimes returns errors.
    pub(crate) fn is_erring(&self) -> bool {
        self.erring
    }

    /// Whether the recent success rate is high enough for intermittent rather than failing.
    pub(crate) fn answers_mostly(&self) -> bool {
        self.stretch(self.bits, 0, WINDOW).errs()
    }

    /// Clears the intermittent flag when the target is marked failing, so it is reassessed on recovery.
    pub(crate) fn called_failing(&mut self) {
        self.erring = false;
    }

    /// The streak length that marks the target failing: `after`, or more if the earlier failure rate makes such a
    /// streak likely. One earlier outage, or too few results, does not raise it.
    pub(crate) fn needed(&self, after: u8) -> u32 {
        let streak = self.bits.trailing_ones();
        let of = |length| {
            let before = self.stretch(self.bits, streak, length);
            let outage = before.runs == 1 && before.failed >= u32::from(after);
            if before.failed > 0 && before.errs() && !outage { before.unlikely_after() } else { 0 }
        };
        of(WINDOW).max(of(LONG)).max(u32::from(after))
    }

    /// Counts over up to `length` results of `bits`, skipping the newest `skip`.
    fn stretch(&self, bits: u64, skip: u32, length: u32) -> Stretch {
        let known = self.known.saturating_sub(skip).min(length);
        let bits = bits.checked_shr(skip).unwrap_or(0) & ((1 << known) - 1);
        Stretch { known, failed: bits.count_ones(), runs: (bits & !(bits >> 1)).count_ones() }
    }
}

impl Stretch {
    /// Whether there are enough results and the failure rate is low enough.
    fn errs(&self) -> bool {
        self.known >= KNOWN_MIN && self.failed * WINDOW <= self.known * ERRS_MOST
    }

    /// The shortest streak with probability below one in [`CHANCE`], assuming independent failures at this rate. One
    /// extra failure is added because the sample is small.
    fn unlikely_after(&self) -> u32 {
        let (failed, known) = (u64::from(self.failed) + 1, u64::from(self.known) + 1);
        (1..STREAK_MOST).find(|n| CHANCE * failed.pow(*n) < known.pow(*n)).unwrap_or(STREAK_MOST)
    }
}
