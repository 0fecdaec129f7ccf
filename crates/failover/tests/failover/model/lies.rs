//! What breaks one rule at a time.
//!
//! The shipped machines have no switch that turns a rule off. Here they are lied to instead: a check that is fed a false value is a
//! check that is missing. Each lie names the rule of `docs/promotion.md` that it undoes.

/// One broken rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lie {
    /// 15, 16: the driver looks at the lease's wait alone. It seals nobody, and takes every promise for over.
    NothingIsSealed,
    /// 10, 19: a member that has promised to hold still becomes primary all the same.
    PromisesAreBroken,
    /// 11: an agent that restarts does not hold still.
    NoQuarantine,
    /// 2, 8: a lease runs from the answer to a renewal.
    LeaseFromReceipt,
    /// 8: a confirmation counts from when it comes.
    ConfirmedFromReceipt,
    /// 12: the driver waits for less than a lease.
    ShortWait,
    /// 12: a promise is shorter than what the primary makes of it.
    ShortPromise,
    /// 7: confirmations open a gate that was closed.
    ConfirmationsOpen,
    /// 21: whoever is in the configuration may follow.
    AnybodyMayFollow,
    /// 22: a member is removed without asking the primary.
    RemovedAtOnce,
    /// 18: only the candidate says how far it is.
    OneIsRead,
    /// 4: replies are relayed without a second look at the lease.
    RelayedBlindly,
    /// 5: a session outlives its epoch.
    SessionsOutlive,
    /// 14: a driver that takes over counts the wait of the one before.
    WaitIsInherited,
    /// 3: who is promoted opens its gate.
    PromotionOpens,
    /// 13: a candidate whose PostgreSQL crashed starts as primary, whatever it promised.
    CandidatesRestart,
    /// 23: nobody notices that the store was restored.
    RestoreUnnoticed,
    /// 24: who does not answer after a restore is left out.
    UnheardAreLeftOut,
    /// 25: after a restore the stop of the recorded primary proves the fence.
    RestoredPrimaryCounts,
    /// 17: a proxy confirms a cut before its sessions are closed.
    ConfirmedBeforeCut,
    /// 17: a proxy that restarts leads writers where it did before.
    RoutesFromDisk,
}
