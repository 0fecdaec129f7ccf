//! The failover transition table. No other transitions are possible.
//!
//! In ROUTING, proxies get up to 5 s to switch to the new primary.

use tidegate_domain::FailoverPhase;

/// A [`FailoverPhase`] without its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailoverStage {
    Steady,
    Fencing,
    Promoting,
    Routing,
    Rebuilding,
    Blocked,
}
impl FailoverStage {
    #[must_use]
    pub fn of(phase: &FailoverPhase) -> Self {
        match phase {
            FailoverPhase::Steady => Self::Steady,
            FailoverPhase::Fencing => Self::Fencing,
            FailoverPhase::Promoting(_) => Self::Promoting,
            FailoverPhase::Routing => Self::Routing,
            FailoverPhase::Rebuilding => Self::Rebuilding,
            FailoverPhase::Blocked(_) => Self::Blocked,
        }
    }
    /// Blocked is a prolonged form of Fencing, so a wait that has begun continues.
    pub(crate) fn for_timer(self) -> Self {
        if self == Self::Blocked { Self::Fencing } else { self }
    }
    /// The upper-case name, such as `STEADY`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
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
pub enum FailoverTrigger {
    /// The primary is down, and some member could succeed it.
    PrimaryLost,
    /// An operator requested another primary.
    Requested,
    /// The fence is proven, and a candidate has no rejections.
    Chosen,
    /// Every candidate was rejected, and all waits have expired.
    Blocked,
    /// The candidate died, or took too long.
    Overdue,
    /// The store granted the candidate its first lease.
    Leased,
    /// Every proxy routes writers to the new primary.
    Routed,
    /// Every running member replicates from the primary.
    Rebuilt,
    /// A member that the primary has not acknowledged is responding.
    MemberReturned,
    /// Members joined, went silent or were removed from the configuration.
    MembershipChanged,
    /// The store was restored, and some members have not reported their epochs.
    MembersUnreachable,
    /// The store was restored, and all members have reported their epochs.
    Restored,
}

#[derive(Debug, PartialEq, Eq)]
pub struct FailoverTransition {
    pub from: FailoverStage,
    pub trigger: FailoverTrigger,
    pub to: FailoverStage,
    /// An explanation for operators.
    pub message: &'static str,
}

const fn row(
    from: FailoverStage,
    trigger: FailoverTrigger,
    to: FailoverStage,
    message: &'static str,
) -> FailoverTransition {
    FailoverTransition { from, trigger, to, message }
}

const MEMBERSHIP_CHANGED: &str = "the membership changed: the primary is asked to apply it";
const PRIMARY_LOST: &str = "the primary is down: the epoch rises first, so that its lease cannot be renewed";
const REQUESTED: &str = "a switchover is requested: the epoch rises, and the old one hands over if it is alive";
const MEMBERS_UNREACHABLE: &str = "the store was restored: waiting for every member to report which epochs it saw";
const RESTORED: &str = "every member has reported: the epoch rises above all that any of them saw";

/// All failover transitions.
pub const TRANSITIONS: &[FailoverTransition] = &[
    row(FailoverStage::Steady, FailoverTrigger::MembershipChanged, FailoverStage::Steady, MEMBERSHIP_CHANGED),
    row(
        FailoverStage::Steady,
        FailoverTrigger::MemberReturned,
        FailoverStage::Rebuilding,
        "a member has returned and is not replicating from the primary",
    ),
    row(FailoverStage::Steady, FailoverTrigger::PrimaryLost, FailoverStage::Fencing, PRIMARY_LOST),
    row(FailoverStage::Steady, FailoverTrigger::Requested, FailoverStage::Fencing, REQUESTED),
    row(
        FailoverStage::Fencing,
        FailoverTrigger::Chosen,
        FailoverStage::Promoting,
        "the fence is proven, and the most advanced candidate is being promoted",
    ),
    row(FailoverStage::Fencing, FailoverTrigger::Blocked, FailoverStage::Blocked, "every candidate was rejected"),
    row(
        FailoverStage::Blocked,
        FailoverTrigger::Blocked,
        FailoverStage::Blocked,
        "every candidate is still rejected, now for different reasons",
    ),
    row(FailoverStage::Blocked, FailoverTrigger::Chosen, FailoverStage::Promoting, "a candidate has become eligible"),
    row(
        FailoverStage::Promoting,
        FailoverTrigger::Leased,
        FailoverStage::Routing,
        "the new primary has its lease and accepts writes",
    ),
    row(
        FailoverStage::Promoting,
        FailoverTrigger::Overdue,
        FailoverStage::Fencing,
        "the candidate failed to become primary, so it is fenced as well",
    ),
    row(
        FailoverStage::Routing,
        FailoverTrigger::Routed,
        FailoverStage::Rebuilding,
        "proxies route writers to the new primary, or the wait for them has expired",
    ),
    row(FailoverStage::Routing, FailoverTrigger::MembershipChanged, FailoverStage::Routing, MEMBERSHIP_CHANGED),
    row(FailoverStage::Routing, FailoverTrigger::PrimaryLost, FailoverStage::Fencing, PRIMARY_LOST),
    row(FailoverStage::Routing, FailoverTrigger::Requested, FailoverStage::Fencing, REQUESTED),
    row(
        FailoverStage::Rebuilding,
        FailoverTrigger::Rebuilt,
        FailoverStage::Steady,
        "every running member replicates from the primary",
    ),
    row(FailoverStage::Rebuilding, FailoverTrigger::MembershipChanged, FailoverStage::Rebuilding, MEMBERSHIP_CHANGED),
    row(FailoverStage::Rebuilding, FailoverTrigger::PrimaryLost, FailoverStage::Fencing, PRIMARY_LOST),
    row(FailoverStage::Rebuilding, FailoverTrigger::Requested, FailoverStage::Fencing, REQUESTED),
    row(FailoverStage::Steady, FailoverTrigger::MembersUnreachable, FailoverStage::Blocked, MEMBERS_UNREACHABLE),
    row(FailoverStage::Fencing, FailoverTrigger::MembersUnreachable, FailoverStage::Blocked, MEMBERS_UNREACHABLE),
    row(FailoverStage::Promoting, FailoverTrigger::MembersUnreachable, FailoverStage::Blocked, MEMBERS_UNREACHABLE),
    row(FailoverStage::Routing, FailoverTrigger::MembersUnreachable, FailoverStage::Blocked, MEMBERS_UNREACHABLE),
    row(FailoverStage::Rebuilding, FailoverTrigger::MembersUnreachable, FailoverStage::Blocked, MEMBERS_UNREACHABLE),
    row(FailoverStage::Blocked, FailoverTrigger::MembersUnreachable, FailoverStage::Blocked, MEMBERS_UNREACHABLE),
    row(FailoverStage::Steady, FailoverTrigger::Restored, FailoverStage::Fencing, RESTORED),
    row(FailoverStage::Fencing, FailoverTrigger::Restored, FailoverStage::Fencing, RESTORED),
    row(FailoverStage::Promoting, FailoverTrigger::Restored, FailoverStage::Fencing, RESTORED),
    row(FailoverStage::Routing, FailoverTrigger::Restored, FailoverStage::Fencing, RESTORED),
    row(FailoverStage::Rebuilding, FailoverTrigger::Restored, FailoverStage::Fencing, RESTORED),
    row(FailoverStage::Blocked, FailoverTrigger::Restored, FailoverStage::Fencing, RESTORED),
];

/// The transition for `trigger` in stage `from`, if there is one.
pub(crate) fn find(from: FailoverStage, trigger: FailoverTrigger) -> Option<&'static FailoverTransition> {
    TRANSITIONS.iter().find(|r| (r.from, r.trigger) == (from, trigger))
}
