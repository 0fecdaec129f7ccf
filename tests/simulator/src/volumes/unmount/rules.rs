//! The rules of the protocol. The search can leave out each of them, to show that it is needed.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// An agent reports its cluster closed only once a dry run has shown that the admission policy is in force.
    PolicyIsProbed,
    /// The policy lets no other tool remove the annotation that closes a cluster.
    MarkIsProtected,
    /// The annotation has the revision of its order, and an older order does not change it.
    MarkHasRevision,
    /// A cluster that does not hold the volumes stays closed after the move.
    FormerHolderStaysClosed,
    /// The coordinator waits for `lease` after it has seen the clusters closed.
    ClosingWaits,
    /// That wait begins only when the target is closed too.
    TargetClosesToo,
    /// That wait begins again with each revision of the record.
    WaitIsForOneRevision,
    /// A report counts only if it was made under the record's current revision.
    ReportIsCurrent,
    /// The driver attaches its volumes. The kubelet reports no others as in use.
    DriverAttaches,
    /// The proof finds no pod that mounts a claim.
    NoPod,
    /// The proof finds no VolumeAttachment.
    NoAttachment,
    /// The proof finds no Node with the volume in `status.volumesInUse`.
    NoNodeListsVolume,
    /// The proof reads pods, then VolumeAttachments, then Nodes.
    ReadsAreOrdered,
    /// The node that was last seen with the volume must confirm the unmount, so deleting its Node proves nothing.
    LastNodeConfirms,
    /// A Node that was registered again under the same name confirms nothing.
    ConfirmingNodeHasSameUid,
    /// A Node that is not Ready confirms nothing.
    ConfirmingNodeIsReady,
    /// Another node takes the last one's place only once the volume is attached to it.
    NextNodeIsAttached,
    /// A restore begins only when no pod in the target mounts a claim.
    RestoreWaitsForPods,
    /// A failover without the source's proof needs an attestation.
    FailoverNeedsAttestation,
    /// Such a failover still waits until the target has been closed for `lease`.
    FailoverWaitsForTarget,
}

impl Rule {
    pub(super) const ALL: [Self; 20] = [
        Self::PolicyIsProbed,
        Self::MarkIsProtected,
        Self::MarkHasRevision,
        Self::FormerHolderStaysClosed,
        Self::ClosingWaits,
        Self::TargetClosesToo,
        Self::WaitIsForOneRevision,
        Self::ReportIsCurrent,
        Self::DriverAttaches,
        Self::NoPod,
        Self::NoAttachment,
        Self::NoNodeListsVolume,
        Self::ReadsAreOrdered,
        Self::LastNodeConfirms,
        Self::ConfirmingNodeHasSameUid,
        Self::ConfirmingNodeIsReady,
        Self::NextNodeIsAttached,
        Self::RestoreWaitsForPods,
        Self::FailoverNeedsAttestation,
        Self::FailoverWaitsForTarget,
    ];
}

/// The rules that are in force.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    without: Option<Rule>,
}

impl Rules {
    pub(super) const ALL: Self = Self { without: None };

    pub(super) fn without(rule: Rule) -> Self {
        Self { without: Some(rule) }
    }

    pub(super) fn has(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}
