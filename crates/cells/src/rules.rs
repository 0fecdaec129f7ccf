//! The safety rules, by name.
//!
//! The code asks `Rules::has` wherever it applies one. In this crate's own tests, the simulation removes one rule at a
//! time, to show that its checks notice the damage. No other build has that switch: there, [`Rules`] has no fields and
//! every rule always holds.

/// One safety rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A change of the head is a compare-and-set on its parent.
    CompareParent,
    /// A cell adopts only a head with a higher sequence.
    AdoptOnlyNewer,
    /// A cell confirms a narrowing only after its edges have acknowledged it.
    ConfirmAfterAck,
    /// A narrowing is enforced only when every cell has confirmed it.
    ConfirmByAll,
    /// A deny ends only when the head names it.
    DenyWins,
    /// Compaction remembers what it dropped, so that an ended entry never returns.
    RememberEnded,
    /// An owner grants only what is not reserved for another cell.
    GrantOnlyFree,
    /// A holder returns quota only after its edges have acknowledged the lower plan.
    ReturnAfterAck,
    /// A silent cell keeps its quota.
    QuotaNeverExpires,
    /// A loan ends at the region's capacity.
    CapLoans,
    /// A region's new owner waits until every cell has stopped obeying the old one.
    AwaitHandover,
    /// An owner keeps the pods that it has granted.
    KeepGrantedPods,
    /// A layout is written only under the lock's current token, and an older one is never obeyed.
    FenceByToken,
    /// A cluster's owner applies only layouts that were recorded for it.
    LayoutNamesOwner,
    /// A worker starts only after every cluster that may run it has confirmed that it stopped.
    StopBeforeStart,
    /// A new or restored cell hears every other cell before it acts.
    HearAllBeforeJoining,
    /// A restored global store accepts no change until every cell has been heard.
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
