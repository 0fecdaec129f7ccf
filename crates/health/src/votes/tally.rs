//! The quorum rule: what a set of votes amounts to.
//!
//! An endpoint is also down if every eligible prober agrees, including one in its own region, and they are at least two
//! and half of its probers.
//!
//! A prober that sees the endpoint respond does not count towards the eligible half if its report is 1.5 s older than
//! the newest.

use crate::voters::eligibility::Voter;
use tidegate_domain::{Health, TargetState};

/// The parameters of the quorum rule. Production uses only [`Quorum::RULE`]; other values exist so that tests can show
/// that a weaker rule is caught.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    /// Fraction of the voters that must be eligible.
    pub eligible: Fraction,
    /// Fraction of the eligible voters that must agree.
    pub agreeing: Fraction,
    /// Number of different providers that the agreeing voters must span.
    pub providers: u16,
}
impl Quorum {
    /// At least half eligible, two thirds of these agreeing, from two providers.
    pub const RULE: Self = Self { eligible: Fraction::new(1, 2), agreeing: Fraction::new(2, 3), providers: 2 };
}

/// An exact share of a number of voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fraction {
    pub numerator: u32,
    pub denominator: u32,
}
impl Fraction {
    #[must_use]
    pub const fn new(numerator: u32, denominator: u32) -> Self {
        Self { numerator, denominator }
    }
}

/// Vote counts, and the number of providers that they come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct VoteTally {
    pub(crate) voters: u16,
    pub(crate) eligible: u16,
    eligible_providers: u16,
    /// Eligible voters that get a response, but may have fallen silent since.
    lagging: u16,
    up: u16,
    slow: u16,
    pub(crate) down: u16,
    slow_providers: u16,
    down_providers: u16,
    answering_providers: u16,
    /// Isolated voters that get a slow response, and that see a failure. They are not among the `eligible`.
    isolated_up: u16,
    isolated_down: u16,
}

// Bits that record the kinds of vote for which a provider has already been counted.
const ANY: u8 = 1;
const SLOW: u8 = 2;
const DOWN: u8 = 4;
const ANSWERS: u8 = 8;

impl VoteTally {
    /// `members` must be sorted by provider, and no provider may appear in two calls.
    pub(crate) fn add<'a>(&mut self, members: &[Voter<'a>], sees: &impl Fn(&Voter<'a>) -> TargetState) {
        self.voters += u16::try_from(members.len()).unwrap_or(u16::MAX);
        let mut provider = None;
        let mut counted = 0_u8;
        for m in members.iter().filter(|m| m.targets.is_some()) {
            if m.isolated && !matches!(sees(m), TargetState::Ok) {
                self.isolated_down += u16::from(sees(m) == TargetState::Failing);
                self.isolated_up += u16::from(matches!(sees(m), TargetState::Slow | TargetState::UserPath));
                continue;
            }
            if provider != Some(m.provider) {
                provider = Some(m.provider);
                counted = 0;
            }
            self.eligible += 1;
            let bits = match sees(m) {
                TargetState::Unseen => ANY,
                TargetState::Ok => {
                    self.up += 1;
                    ANY | ANSWERS
                }
                TargetState::Slow | TargetState::UserPath => {
                    self.slow += 1;
                    ANY | SLOW | ANSWERS
                }
                TargetState::Failing => {
                    self.down += 1;
                    ANY | DOWN
                }
            };
            self.lagging += u16::from(m.is_lagging && bits & ANSWERS != 0);
            let new_kinds = bits & !counted;
            counted |= bits;
            self.eligible_providers += u16::from(new_kinds & ANY != 0);
            self.slow_providers += u16::from(new_kinds & SLOW != 0);
            self.down_providers += u16::from(new_kinds & DOWN != 0);
            self.answering_providers += u16::from(new_kinds & ANSWERS != 0);
        }
    }

    fn answers(&self) -> u16 {
        self.up + self.slow + self.isolated_up
    }
    /// The voters that have a result for the target.
    pub(crate) fn probed(&self) -> u16 {
        self.answers() + self.down + self.isolated_down
    }
    fn enough_are_eligible(&self, rule: &Quorum) -> bool {
        // When a partition hides most voters, their reports expire one by one. The last of them must not make up a quorum
        // for the few that are left (test `reports_that_expire_one_by_one_form_no_quorum`).
        self.eligible > 0 && reaches(self.eligible - self.lagging, self.voters, rule.eligible)
    }
    pub(crate) fn is_unanimously_down(&self, rule: &Quorum) -> bool {
        self.down >= 2 && self.down == self.eligible && self.answers() == 0 && self.enough_are_eligible(rule)
    }

    /// The outcome of the votes under `rule`. An eligible voter that has not seen the target agrees with no outcome.
    pub(crate) fn outcome(&self, rule: &Quorum) -> VoteOutcome {
        let agree = |n: u16, providers: u16| {
            let enough = n > 0 && reaches(n, self.eligible, rule.agreeing) && providers >= rule.providers;
            enough && self.enough_are_eligible(rule)
        };
        if agree(self.down, self.down_providers) {
            // INVARIANT: a strong Down needs all eligible voters but at most one, including one from every provider
            // with an eligible voter, and at least two providers (`mass_failure_needs_a_strong_vote`).
            let strong = self.down + 1 >= self.eligible
                && self.down_providers == self.eligible_providers
                && self.down_providers >= 2;
            VoteOutcome::Down { strong }
        } else if agree(self.slow, self.slow_providers) {
            VoteOutcome::Slow
        } else {
            self.outcome_without_quorum(rule)
        }
    }

    /// A response proves that the target is alive however few probers remain, so Healthy needs no quorum.
    pub(crate) fn outcome_without_quorum(&self, rule: &Quorum) -> VoteOutcome {
        match (self.answers(), self.probed()) {
            (_, 0) => VoteOutcome::NoQuorum,
            (0, _) => VoteOutcome::Unconfirmed,
            (answers, probed) if reaches(answers, probed, rule.agreeing) => VoteOutcome::Healthy,
            _ => VoteOutcome::NoQuorum,
        }
    }

    /// How many agree with `health`, and from how many providers.
    pub(crate) fn agreeing(&self, health: Health) -> (u16, u16) {
        match health {
            Health::Healthy => (self.up + self.slow, self.answering_providers),
            Health::Degraded => (self.slow, self.slow_providers),
            Health::Down => (self.down, self.down_providers),
            Health::Unknown => (0, 0),
        }
    }
}

/// Whether `n` of `total` is at least the fraction.
fn reaches(n: u16, total: u16, fraction: Fraction) -> bool {
    u32::from(n) * fraction.denominator >= u32::from(total) * fraction.numerator
}

/// The outcome of the current votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoteOutcome {
    /// No voter has a result, or the voters disagree.
    NoQuorum,
    /// Every voter with a result sees it failing, but they are no quorum. This makes nothing Down, and keeps Down what is.
    Unconfirmed,
    /// The target responds.
    Healthy,
    /// The target responds slowly.
    Slow,
    /// The target is failing. A `strong` vote is close enough to unanimous to pass the mass-failure hold.
    Down { strong: bool },
}
impl VoteOutcome {
    pub(crate) fn is_down(self) -> bool {
        matches!(self, Self::Down { .. })
    }
    pub(crate) fn is_strong(self) -> bool {
        matches!(self, Self::Down { strong: true })
    }
}
