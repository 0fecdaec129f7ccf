//! The safety rules, by name.
//!
//! The code asks `Rules::has` wherever it applies one. In this crate's own tests, the simulation removes one rule at a
//! time, to show that its checks notice the damage. No other build has that switch: there, [`Rules`] has no fields and
//! every rule always holds.

/// One safety rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Two cells may propose changes at the same time, and the later write would undo the earlier one. So a change is
    /// committed only on top of the head that the store holds, and only if no other cell has reported a newer one.
    CompareParent,
    /// A global store that was restored from a backup serves an old head, which may permit a country that has been
    /// forbidden since. So a cell adopts only a head with a higher sequence than its own.
    AdoptOnlyNewer,
    /// After a cell has stored a narrowing of residency, its edges still route by their old plan. So it confirms the
    /// narrowing only once they have acknowledged the new one.
    ConfirmAfterAck,
    /// The edges of a cell that is cut off keep sending traffic to a country that has just been forbidden. So a
    /// narrowing counts as enforced only when every cell has confirmed it; a majority is not enough.
    ConfirmByAll,
    /// An admin may lift one deny while a cut-off cell adds another, which the admin has never seen. If the lift ended
    /// that one too, traffic would return to a forbidden country. So the head records each lift under the id of its
    /// deny, and ends no other.
    DenyWins,
    /// Compaction drops ended entries from the shared set, but a cell that is restored from a backup may still have
    /// them as live, and would bring them back. So compaction records up to which time it has seen each cell's records.
    RememberEnded,
    /// A cell whose grant was lowered keeps using the old amount until it hears of that. Granting the difference at
    /// once would overload the region, so an owner grants only what is not reserved for another cell.
    GrantOnlyFree,
    /// Edges send the old load until they have the lower plan. So a holder reports quota as free only after they have
    /// acknowledged that plan.
    ReturnAfterAck,
    /// The edges of a silent cell may still be routing, even without their servers. So its quota stays reserved,
    /// however long the silence lasts.
    QuotaNeverExpires,
    /// An owner lends capacity while a cell is silent, but that cell may still be using its whole quota. So loans are
    /// limited to the margin between the region's safe utilisation and its capacity.
    CapLoans,
    /// When a region changes owner, a cell with an older head still obeys the grants of the former one. So the new
    /// owner grants nothing until every cell has adopted a head that names it.
    AwaitHandover,
    /// A cell may still send traffic to pods that it has stopped asking for. So the owner of a pool never scales it
    /// below what is reserved.
    KeepGrantedPods,
    /// A lock holder that was paused may resume after another has taken over, and would start workers from an outdated
    /// layout. So a layout is written only under the lock's current token, and a cell never replaces a layout with an
    /// older one.
    FenceByToken,
    /// A cluster's new owner may hold an older layout than the one that its former owner confirmed, and would restart
    /// workers that have moved on. So an owner applies only a layout that was recorded for its own tenure.
    LayoutNamesOwner,
    /// A worker that is not safe to run twice may still be running in a cluster whose owner is cut off. So a replica
    /// starts elsewhere only after that owner has confirmed the lower count and the pod is gone.
    StopBeforeStart,
    /// A new or restored cell may lack a deny that the others know, or have forgotten what it granted. So it hears
    /// every other cell before it publishes or grants anything.
    HearAllBeforeJoining,
    /// A restored global store may have lost heads that a silent cell has adopted, and a new change would undo them. So
    /// it accepts a change only once every other cell has been heard, apart from one that the change evicts.
    HearAllAfterRestore,
}

#[cfg(test)]
impl Rule {
    pub(crate) const ALL: [Self; 17] = [
        Self::CompareParent,
        Self::AdoptOnlyNewer,
        Self::ConfirmAfterAck,
        Self::ConfirmByAll,
        Self::DenyWins,
        Self::RememberEnded,
        Self::GrantOnlyFree,
        Self::ReturnAfterAck,
        Self::QuotaNeverExpires,
        Self::CapLoans,
        Self::AwaitHandover,
        Self::KeepGrantedPods,
        Self::FenceByToken,
        Self::LayoutNamesOwner,
        Self::StopBeforeStart,
        Self::HearAllBeforeJoining,
        Self::HearAllAfterRestore,
    ];
}

/// The rules in force. Outside this crate's tests, that is always all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Rules {
    #[cfg(test)]
    removed: Option<Rule>,
}

#[cfg(not(test))]
impl Rules {
    pub(crate) fn has(self, _: Rule) -> bool {
        true
    }
}

#[cfg(test)]
impl Rules {
    pub(crate) fn without(rule: Rule) -> Self {
        Self { removed: Some(rule) }
    }

    pub(crate) fn has(self, rule: Rule) -> bool {
        self.removed != Some(rule)
    }
}
