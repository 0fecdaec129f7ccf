//! The failover as one table. What is not in it does not happen.

use tidegate_domain::Phase;

/// A [`Phase`] without what it carries.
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
    /// Blocked is fencing that takes longer: a wait that has begun goes on.
    pub(crate) fn watched(self) -> Self {
        if self == Self::Blocked { Self::Fencing } else { self }
    }
    /// `STEADY`.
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

/// What moves a failover on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cue {
    /// The primary is down, and somebody could follow it.
    Lost,
    /// A person asks for another primary.
    Asked,
    /// The fence is proven, and nothing speaks against this candidate.
    Chosen,
    /// Something speaks against each of them, and no wait is left.
    Refused,
    /// The candidate died, or took too long.
    Overdue,
    /// The store gave the candidate its first lease.
    Leased,
    /// Every proxy leads writers to the new primary.
    Routed,
    /// Every member that runs follows the primary.
    Whole,
    /// A member answers that the primary does not count.
    Returned,
    /// Members joined, fell silent or were taken from the configuration.
    Mustered,
    /// The store was restored, and not every member has said what it saw.
    Unheard,
    /// The store was restored, and all have.
    Restored,
}

/// One line of the table.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// Before.
    pub from: Stage,
    /// What happened.
    pub cue: Cue,
    /// After.
    pub to: Stage,
    /// Why, for people.
    pub sentence: &'static str,
}

const fn row(from: Stage, cue: Cue, to: Stage, sentence: &'static str) -> Row {
    Row { from, cue, to, sentence }
}

const MUSTERED: &str = "the members changed: the primary is asked to count them so";
const LOST: &str = "the primary is down: the epoch rises first, so that its lease cannot be renewed";
const ASKED: &str = "a person asked for another primary: the epoch rises, and the old one hands over if it lives";
const UNHEARD: &str = "the store was restored: nothing moves until every member has said which epochs it saw";
const RESTORED: &str = "every member was heard: the epoch rises above all that any of them saw";

/// Every step that a failover can take.
pub const TABLE: &[Row] = &[
    row(Stage::Steady, Cue::Mustered, Stage::Steady, MUSTERED),
    row(Stage::Steady, Cue::Returned, Stage::Rebuilding, "a member is back that does not follow the primary"),
    row(Stage::Steady, Cue::Lost, Stage::Fencing, LOST),
    row(Stage::Steady, Cue::Asked, Stage::Fencing, ASKED),
    row(Stage::Fencing, Cue::Chosen, Stage::Promoting, "the fence is proven, and the most advanced candidate is told"),
    row(Stage::Fencing, Cue::Refused, Stage::Blocked, "something speaks against every candidate"),
    row(Stage::Blocked, Cue::Refused, Stage::Blocked, "something else speaks against every candidate"),
    row(Stage::Blocked, Cue::Chosen, Stage::Promoting, "nothing speaks against a candidate any more"),
    row(Stage::Promoting, Cue::Leased, Stage::Routing, "the new primary has its lease and accepts writes"),
    row(Stage::Promoting, Cue::Overdue, Stage::Fencing, "the candidate did not come: it is fenced as well"),
    row(
        Stage::Routing,
        Cue::Routed,
        Stage::Rebuilding,
        "proxies lead writers to the new primary, or are waited for no longer",
    ),
    row(Stage::Routing, Cue::Mustered, Stage::Routing, MUSTERED),
    row(Stage::Routing, Cue::Lost, Stage::Fencing, LOST),
    row(Stage::Routing, Cue::Asked, Stage::Fencing, ASKED),
    row(Stage::Rebuilding, Cue::Whole, Stage::Steady, "every member that runs follows the primary"),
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

/// The row for `cue` in `from`; none: it changes nothing there.
pub(crate) fn find(from: Stage, cue: Cue) -> Option<&'static Row> {
    TABLE.iter().find(|r| (r.from, r.cue) == (from, cue))
}
