//! The failover transition table. No other transitions are possible.

use tidegate_domain::Phase;

/// A [`Phase`] without its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// [`Phase::Steady`]
    Steady,
    /// [`Phase::Fencing`]
    Fencing,
    /// [`Phase::Promoting`]
    Promoting,
    /// [`Phase::Routing`]
    Routing,
    /// [`Phase::Rebuilding`]
    Rebuilding,
    /// [`Phase::Blocked`]
    Blocked,
}
impl Stage {
    /// The stage of `phase`.
    #[must_use]
    pub fn of(phase: &Phase) -> Self {
        match phase {
            Phase::Steady => Self::Steady,
            Phase::Fencing => Self::Fencing,
            Phase::Promoting(_) => Self::Promoting,
            Phase::Routing => Self::Routing,
            Phase::Rebuilding => Self::Rebuilding,
            Phase::Blocked(_) => Self::Blocked,
        }
    }
    /// Blocked is a prolonged form of Fencing, so a wait that has begun continues.
    pub(crate) fn watched(self) -> Self {
        if self == Self::Blocked { Self::Fencing } else { self }
    }
    /// The upper-case name, such as `STEADY`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Steady => "STEADY",
            Self::Fencing => "FENCING",
            Self::Promoting => "PROMOTING",
            Self::Routing => "ROUTING",
            Self::Rebuilding => "REBUILDING",
            Self::Blocked => "BLOCKED",
        }
    }
}

/// The event that triggers a transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cue {
    /// The primary is down, and some member could succeed it.
    Lost,
    /// An operator requested another primary.
    Asked,
    /// The fence is proven, and a candidate has no rejections.
    Chosen,
    /// Every candidate was rejected, and all waits have expired.
    Refused,
    /// The candidate died, or took too long.
    Overdue,
    /// The store granted the candidate its first lease.
    Leased,
    /// Every proxy routes writers to the new primary.
    Routed,
    /// Every running member replicates from the primary.
    Whole,
    /// A member that the primary has not acknowledged is responding.
    Returned,
    /// Members joined, went silent or were removed from the configuration.
    Mustered,
    /// The store was restored, and some members have not reported their epochs.
    Unheard,
    /// The store was restored, and all members have reported their epochs.
    Restored,
}

/// One transition.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    pub from: Stage,
    pub cue: Cue,
    pub to: Stage,
    /// An explanation for operators.
    pub sentence: &'static str,
}

const fn row(from: Stage, cue: Cue, to: Stage, sentence: &'static str) -> Row {
    Row { from, cue, to, sentence }
}

const MUSTERED: &str = "the membership changed: the primary is asked to apply it";
const LOST: &str = "the primary is down: the epoch rises first, so that its lease cannot be renewed";
const ASKED: &str = "an operator requested another primary: the epoch rises, and the old one hands over if it is alive";
const UNHEARD: &str = "the store was restored: waiting for every member to report which epochs it saw";
const RESTORED: &str = "every member has reported: the epoch rises above all that any of them saw";

/// All failover transitions.
pub const TABLE: &[Row] = &[
    row(Stage::Steady, Cue::Mustered, Stage::Steady, MUSTERED),
    row(Stage::Steady, Cue::Returned, Stage::Rebuilding, "a member has returned and is not replicating from the primary"),
    row(Stage::Steady, Cue::Lost, Stage::Fencing, LOST),
    row(Stage::Steady, Cue::Asked, Stage::Fencing, ASKED),
    row(Stage::Fencing, Cue::Chosen, Stage::Promoting, "the fence is proven, and the most advanced candidate is being promoted"),
    row(Stage::Fencing, Cue::Refused, Stage::Blocked, "every candidate was rejected"),
    row(Stage::Blocked, Cue::Refused, Stage::Blocked, "every candidate is still rejected, now for different reasons"),
    row(Stage::Blocked, Cue::Chosen, Stage::Promoting, "a candidate has become eligible"),
    row(Stage::Promoting, Cue::Leased, Stage::Routing, "the new primary has its lease and accepts writes"),
    row(Stage::Promoting, Cue::Overdue, Stage::Fencing, "the candidate failed to become primary, so it is fenced as well"),
    row(
        Stage::Routing,
        Cue::Routed,
        Stage::Rebuilding,
        "proxies route writers to the new primary, or the wait for them has expired",
    ),
    row(Stage::Routing, Cue::Mustered, Stage::Routing, MUSTERED),
    row(Stage::Routing, Cue::Lost, Stage::Fencing, LOST),
    row(Stage::Routing, Cue::Asked, Stage::Fencing, ASKED),
    row(Stage::Rebuilding, Cue::Whole, Stage::Steady, "every running member replicates from the primary"),
    row(Stage::Rebuilding, Cue::Mustered, Stage::Rebuilding, MUSTERED),
    row(Stage::Rebuilding, Cue::Lost, Stage::Fencing, LOST),
    row(Stage::Rebuilding, Cue::Asked, Stage::Fencing, ASKED),
    row(Stage::Steady, Cue::Unheard, Stage::Blocked, UNHEARD),
    row(Stage::Fencing, Cue::Unheard, Stage::Blocked, UNHEARD),
    row(Stage::Promoting, Cue::Unheard, Stage::Blocked, UNHEARD),
    row(Stage::Routing, Cue::Unheard, Stage::Blocked, UNHEARD),
    row(Stage::Rebuilding, Cue::Unheard, Stage::Blocked, UNHEARD),
    row(Stage::Blocked, Cue::Unheard, Stage::Blocked, UNHEARD),
    row(Stage::Steady, Cue::Restored, Stage::Fencing, RESTORED),
    row(Stage::Fencing, Cue::Restored, Stage::Fencing, RESTORED),
    row(Stage::Promoting, Cue::Restored, Stage::Fencing, RESTORED),
    row(Stage::Routing, Cue::Restored, Stage::Fencing, RESTORED),
    row(Stage::Rebuilding, Cue::Restored, Stage::Fencing, RESTORED),
    row(Stage::Blocked, Cue::Restored, Stage::Fencing, RESTORED),
];

/// The transition for `cue` in stage `from`, if there is one.
pub(crate) fn find(from: Stage, cue: Cue) -> Option<&'static Row> {
    TABLE.iter().find(|r| (r.from, r.cue) == (from, cue))
}
