//! Fences without `csi-gate`, for `volumes.fencing: unmount` (rules 15 to 20).
//!
//! An admission policy refuses pods that mount the claims in every cluster but the running holder. A move closes the
//! holder too, stops its pods, and waits until its agent proves that no node has a volume mounted. A source that is cut
//! off can prove nothing, so an admin must attest that its nodes are off.
//!
//! A move has one more phase, `closing`, in which the holder is closed too and its API servers get one `lease` to see
//! that. Writes continue meanwhile, but a deleted pod is not replaced.
//!
//! Once the pods have stopped, the agent must find no pod, then no VolumeAttachment, then no Node that has a volume in
//! use. The node that last used each volume must be Ready, and must itself have reported the unmount. So a forced
//! deletion, a forced detach or a deleted Node proves nothing, and the move is abandoned after `readyTimeout` and one
//! `lease`. The write pause includes the kubelet's next status report, which it sends every 10 s by default, and the
//! provider's detach.
//!
//! Fencing by unmount assumes that:
//!
//! - API servers see a change of a Namespace, and finish the requests that they admitted before, within `lease`;
//! - attaching a `ReadWriteOnce` volume to a node ends the previous node's access, and nothing is attached for a
//!   deleted pod;
//! - a completed detach ends the access of a Node that was deleted before the agent saw it with the volume;
//! - nobody removes the policy during a move, and the target of a failover has it;
//! - an attestation is true, and stays true until the source is closed.
//!
//! The vendors' docs do not say that a managed cluster accepts its owner's ValidatingAdmissionPolicies, so the agent
//! tests that in each cluster before a move. Automatic failover on EKS, GKE Standard or AKS means replacing the managed
//! driver with your own, which Google and Microsoft do not support. Autopilot does not allow that.
//!
//! Readiness reports the loss of the holder as unprotected, because no failover is automatic. A change to
//! `fencing: lease` takes effect once all of the holder's pods run under `csi-gate`.

use crate::facts::{Cause, Facts};
use crate::record::{Migration, Phase, VolumeRecord};
use tidegate_domain::Fencing;
use tidegate_proto::v1::{FenceStep, UnmountReport};

/// The cluster's last findings, under whichever order they were made.
fn reported<'a>(facts: &'a Facts, cluster: &str) -> Option<&'a UnmountReport> {
    let (_, volumes) = facts.report(cluster)?;
    volumes.unmount.as_ref()
}

/// Why an attestation about `cluster` is evidently false, if it is.
fn contradiction(facts: &Facts, cluster: &str) -> Option<String> {
    let (pods, _) = facts.report(cluster)?;
    (pods.ready > 0).then(|| format!("cluster {cluster} reports ready pods, so it is not fenced"))
}

impl VolumeRecord {
    /// The attestation of the migration in progress.
    pub(crate) fn attestation(&self) -> Option<&String> {
        self.migration.as_ref()?.attestation.as_ref()
    }

    /// Whether the source of the migration in progress must prove its unmount.
    pub(crate) fn needs_unmount_proof(&self) -> bool {
        self.fencing == Fencing::Unmount && self.attestation().is_none()
    }

    /// What `cluster` does with its admission policy (rule 15). `runs` says whether it may run the pods.
    pub(crate) fn fence_step(&self, cluster: &str, runs: bool) -> FenceStep {
        let is_holder = self.holder == cluster;
        let is_target = self.migration.as_ref().is_some_and(|migration| migration.to == cluster);
        if self.fencing == Fencing::Lease {
            FenceStep::Unspecified
        } else if self.phase == Phase::Closing && (is_holder || is_target) {
            FenceStep::Check
        } else if self.phase == Phase::Fencing && is_holder && self.needs_unmount_proof() {
            FenceStep::Prove
        } else if runs {
            FenceStep::Open
        } else {
            FenceStep::Close
        }
    }

    /// The cluster's findings under this very revision. It may have been open at any time since an earlier one.
    fn current_findings<'a>(&self, facts: &'a Facts, cluster: &str) -> Option<&'a UnmountReport> {
        reported(facts, cluster)
            .filter(|found| found.incarnation == self.incarnation && found.revision == self.revision)
    }

    /// A cluster that the migration needs closed, and that has not reported so. An attested source need not report.
    pub(crate) fn open_cluster<'a>(&self, facts: &Facts, migration: &'a Migration) -> Option<&'a str> {
        let is_closed = |cluster: &str| self.current_findings(facts, cluster).is_some_and(|found| found.is_closed);
        if migration.attestation.is_none() && !is_closed(&migration.from) {
            Some(migration.from.as_str())
        } else if !is_closed(&migration.to) {
            Some(migration.to.as_str())
        } else {
            None
        }
    }

    /// Whether the wait of rule 16 runs: the migration depends on it now, and its clusters report closed.
    pub(crate) fn is_closed(&self, facts: &Facts) -> bool {
        let Some(migration) = &self.migration else { return false };
        let waiting_phase = if migration.attestation.is_some() { Phase::Fencing } else { Phase::Closing };
        self.phase == waiting_phase && self.open_cluster(facts, migration).is_none()
    }

    /// Whether the holder has proven that none of its nodes can write (rule 17).
    pub(crate) fn is_unmounted(&self, facts: &Facts) -> bool {
        self.current_findings(facts, &self.holder).is_some_and(|found| found.is_closed && found.is_unmounted)
    }

    /// Why a reporting cluster cannot be closed or checked, if there is a reason.
    fn policy_problem(facts: &Facts, cluster: &str) -> Option<String> {
        let (_, volumes) = facts.report(cluster)?;
        let Some(found) = &volumes.unmount else {
            return Some(format!("the agent of cluster {cluster} has not checked its admission policy; upgrade it"));
        };
        (!found.problem.is_empty()).then(|| format!("cluster {cluster}: {}", found.problem))
    }

    /// [`Self::policy_problem`], or else the pod or node that the cluster's agent finds in the way.
    pub(crate) fn unmount_problem(&self, facts: &Facts, cluster: &str) -> Option<String> {
        if self.fencing == Fencing::Lease {
            return None;
        }
        Self::policy_problem(facts, cluster).or_else(|| {
            let blocker = &self.current_findings(facts, cluster)?.blocker;
            (!blocker.is_empty()).then(|| format!("cluster {cluster}: {blocker}"))
        })
    }

    /// Why the volumes could not be fenced in `to`, if there is a reason.
    pub(crate) fn target_unmount_problem(&self, facts: &Facts, to: &str) -> Option<String> {
        if self.fencing == Fencing::Lease {
            return None;
        }
        Self::policy_problem(facts, to).or_else(|| {
            let unattached = &reported(facts, to)?.unattached_classes;
            let class =
                self.claims.iter().map(|claim| &claim.storage_class).find(|class| unattached.contains(class))?;
            Some(format!(
                "the driver of StorageClass `{class}` in {to} does not attach volumes, so they could not be moved \
                 again; use another class, or csi-gate"
            ))
        })
    }

    /// Why the source could not prove its unmount, or the target could not be fenced, if there is a reason. Neither
    /// holds back an attested failover, which has no alternative.
    pub(crate) fn proof_problem(&self, facts: &Facts, migration: &Migration) -> Option<String> {
        if migration.attestation.is_some() {
            return None;
        }
        self.unmount_problem(facts, &migration.from).or_else(|| self.target_unmount_problem(facts, &migration.to))
    }

    /// What the proof is waiting for in [`Phase::Fencing`], if the source has said so.
    #[must_use]
    pub fn proof_blocker<'a>(&self, facts: &'a Facts) -> Option<&'a str> {
        if !self.needs_unmount_proof() {
            return None;
        }
        let found = self.current_findings(facts, &self.holder)?;
        [found.problem.as_str(), found.blocker.as_str()].into_iter().find(|text| !text.is_empty())
    }

    /// Checks that a failover to `to` has an attestation exactly if it needs one (rule 20).
    pub(crate) fn check_attestation(
        &self,
        facts: &Facts,
        to: &str,
        cause: &Cause,
        is_attested: bool,
    ) -> Result<(), String> {
        let holder = &self.holder;
        let is_unreachable = *cause == Cause::Outage || facts.report(holder).is_none();
        match self.fencing {
            Fencing::Lease if is_attested => {
                Err("the volumes are fenced by leases, which need no attestation; leave out --fenced".to_owned())
            }
            Fencing::Unmount if is_attested => match contradiction(facts, holder) {
                Some(why) => Err(format!("{why}; leave out --fenced, or wait until its nodes are NotReady")),
                None => Ok(()),
            },
            Fencing::Unmount if is_unreachable => Err(format!(
                "cluster {holder} cannot be fenced while it is unreachable; turn its nodes off, and then an admin can \
                 run `tidegate migrate {} --to {} --failover --fenced HOW --reason WHY`",
                facts.workload,
                to.escape_debug()
            )),
            Fencing::Lease | Fencing::Unmount => Ok(()),
        }
    }

    /// Evidence that the source may write although it counts as fenced. The rules exclude that, unless one of their
    /// assumptions is broken: someone has removed the policy, for example, or the attestation is false.
    pub(crate) fn broken_fence(&self, facts: &Facts, migration: &Migration) -> Option<String> {
        let from = &migration.from;
        if migration.attestation.is_some() {
            return contradiction(facts, from);
        }
        if self.fencing == Fencing::Lease || self.phase < Phase::FinalBackup {
            return None;
        }
        let (pods, volumes) = facts.report(from)?;
        let has_problem = volumes.unmount.as_ref().is_some_and(|found| !found.problem.is_empty());
        (pods.running > 0 || has_problem)
            .then(|| format!("a pod may have started in {from} after the fence was proven"))
    }

    /// Follows the configured fencing, except while a fence is being built or relied on. Returns the journal's line if
    /// it changes.
    pub(crate) fn update_fencing(&mut self, facts: &Facts) -> Option<String> {
        let wanted = facts.settings.fencing;
        let is_moving = (Phase::Copying..Phase::Starting).contains(&self.phase);
        if wanted == self.fencing || is_moving || (wanted == Fencing::Lease && !self.has_only_gated_writers(facts)) {
            return None;
        }
        self.fencing = wanted;
        Some(format!("the volumes are now fenced by {}", wanted.as_str()))
    }

    /// Whether the holder shows that all of its writers have sessions. Leases take an empty set of sessions for a
    /// proof, so changing to them on any less would let a silent cluster without gates fail over while it writes.
    fn has_only_gated_writers(&self, facts: &Facts) -> bool {
        let Some((_, volumes)) = facts.report(&self.holder) else { return false };
        let is_observed = volumes.epoch == self.epoch && !volumes.writer_nodes.is_empty();
        let has_no_other_mount =
            self.current_findings(facts, &self.holder).is_some_and(|found| found.blocker.is_empty());
        is_observed && self.fence.unfenced.is_empty() && has_no_other_mount
    }

    /// The faults of the fence that an operator can repair. The need for an attestation is not one: it is permanent,
    /// so its alert would never end.
    pub(crate) fn unmount_risks(&self, facts: &Facts) -> Vec<String> {
        if self.fencing == Fencing::Lease {
            return Vec::new();
        }
        let holder = &self.holder;
        let mut all = Vec::new();
        if self.phase == Phase::Serving {
            all.extend(self.unmount_problem(facts, holder));
        }
        if facts.settings.fencing == Fencing::Lease {
            all.push(format!(
                "the volumes are still fenced by unmount, until every pod in {holder} runs under csi-gate"
            ));
        }
        let others = facts.clusters.keys().filter(|name| *name != holder);
        all.extend(others.filter_map(|name| self.stray_writer_risk(facts, name)));
        all
    }

    /// The risk that pods write in a cluster that is not the holder.
    fn stray_writer_risk(&self, facts: &Facts, cluster: &str) -> Option<String> {
        let has_pods = facts.report(cluster).is_some_and(|(pods, _)| pods.running > 0);
        let is_closed = reported(facts, cluster).is_some_and(|found| found.is_closed);
        let mut recent = self.migration.iter().chain(self.last.iter().map(|last| &last.migration));
        let was_attested = recent.any(|migration| migration.from == cluster && migration.attestation.is_some());
        if was_attested && (has_pods || !is_closed) {
            return Some(format!("cluster {cluster} is not closed yet; keep its nodes off"));
        }
        has_pods.then(|| format!("cluster {cluster} runs a pod on outdated data; its writes are not kept"))
    }
}
