//! Takes a database out of the members that residency forbids, and ends the replication of removed ones.
//!
//! The primary is switched over first. Then it stops counting the other members, and then they are barred. Without a
//! successor, the primary is barred where it is: its gate closes, but it keeps running, because a standby can only
//! catch up or be copied while it does. A pause of automation delays none of this.

use super::{FailoverEvent, FailoverQuery};
use tidegate_domain::{DatabaseMembership, MemberSet};

/// The members that must not hold the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Evictions {
    /// It may name members that are no longer configured.
    pub members: MemberSet,
    /// Those that the primary still counts although it has had time to stop, because too few others keep up with it.
    /// Residency wins, so they are barred and writes wait.
    pub overdue: MemberSet,
}

/// The next step for a primary that is evicted, unless it is barred and has to wait for a successor.
pub(super) fn move_primary(query: &FailoverQuery) -> Option<FailoverEvent> {
    let evicted = query.facts.evictions.members;
    let primary = query.record.primary.filter(|primary| evicted.contains(*primary))?;
    let old = query.record.membership;
    if !query.is_primary_down()
        && let Ok(target) = query.ready_target(old.members.difference(evicted))
    {
        return Some(FailoverEvent::Evicted(target));
    }
    let barred = old.barred.union(MemberSet::only(primary));
    (barred != old.barred).then_some(FailoverEvent::MembershipChanged(DatabaseMembership { barred, ..old }))
}

/// The members to bar while a primary serves. `wanted` are the configured ones that are not evicted.
pub(super) fn barred(query: &FailoverQuery, wanted: MemberSet) -> MemberSet {
    let old = query.record.membership;
    let Evictions { members: evicted, overdue } = query.facts.evictions;
    let uncounted = old.members.union(evicted).difference(old.acknowledged);
    old.barred.union(uncounted).union(overdue).difference(wanted)
}
