//! A cell's part in the placement of workers: it applies the layouts to its clusters, and knows who else has.
//!
//! A worker's *layout* says how many replicas each cluster runs. One server in the fleet, the holder of
//! [`crate::workers::LOCK`], records it in the global store. The cell that owns a cluster's region scales the cluster,
//! and confirms the layout in its report. The lock holder starts a replica elsewhere only after that confirmation, and
//! after the cluster's agent has reported that the old one is gone.
//!
//! A *tenure* identifies one cell's unbroken ownership of a region. It is the head's sequence number at which that
//! ownership began, so a later owner has a higher tenure.
//!
//! `rules.has(..)` is always true, except in this crate's tests, which remove a rule to show that it is needed.

use super::CellState;
use crate::report::Report;
use crate::rules::Rule;
use crate::workers::{Layout, LayoutVersion, SiteOwner};
use std::collections::BTreeMap;

/// A version that is higher than that of any recorded layout.
const AFTER_ALL_LAYOUTS: LayoutVersion = LayoutVersion { token: u64::MAX, step: 0 };

impl CellState {
    /// This cell's tenure of `region` ([`crate::Head::tenure`]), or `None` if it is not the owner.
    ///
    /// A cell's incarnation rises each time that it joins. An evicted cell owns nothing, and neither does one whose
    /// current incarnation is not the one that the head lists.
    #[must_use]
    pub fn own_tenure(&self, region: &str) -> Option<u64> {
        let member = self.head.members.get(&self.name).filter(|member| member.evicted.is_none())?;
        let is_own = self.head.owners.get(region)?.cell == self.name;
        let is_listed_incarnation = member.incarnation == self.own.version.incarnation;
        if is_own && is_listed_incarnation { Some(self.head.tenure(region)) } else { None }
    }

    /// The replicas of `worker` that this cell must run in `cluster`. `None` leaves the cluster as it is.
    ///
    /// A layout that was recorded for an earlier owner is ignored. That owner may have confirmed a later layout with
    /// fewer replicas, which have since started elsewhere. Applying the old count would run them twice.
    #[must_use]
    pub fn worker_replicas(&self, worker: &str, cluster: &str, region: &str) -> Option<u32> {
        let site = self.layouts.get(worker)?.sites.get(cluster)?;
        let names_this_owner = self.own_tenure(region) == Some(site.tenure);
        if self.rules.has(Rule::LayoutNamesOwner) && !names_this_owner {
            return None;
        }
        site.count
    }

    /// The tenure of the owner of `region`, and the layout of `worker` that it has confirmed. From these, the lock
    /// holder learns whether an older, higher count could still be applied there.
    #[must_use]
    pub fn site_owner(&self, worker: &str, region: &str) -> SiteOwner {
        let Some(owner) = self.head.owners.get(region) else { return SiteOwner::default() };
        let tenure = self.head.tenure(region);
        // Both numbers are sequence numbers of the head: the one that a cell has adopted, and the one that made this
        // cell the owner.
        let knows_owner = |report: Option<&Report>| report.is_some_and(|report| report.head >= owner.since);
        let all_know_owner = || self.others().all(|(_, report)| knows_owner(report));
        let applied = if owner.inherited && !all_know_owner() {
            // A cell that has not adopted the change of owner may be the former one, and may still apply an older
            // layout. So the new owner's confirmation proves nothing yet.
            None
        } else if self.head.members.get(&owner.cell).is_some_and(|member| member.evicted.is_some()) {
            // An evicted owner applies no layout and will never confirm one, so the lock holder would wait forever. It
            // counts as having confirmed all. The lock holder then waits only for the cluster's agent to report that
            // the replicas are gone.
            Some(AFTER_ALL_LAYOUTS)
        } else {
            self.report_of(&owner.cell).and_then(|report| report.layouts.get(worker)).copied()
        };
        SiteOwner { tenure, applied: applied.unwrap_or_default() }
    }

    /// Stores the layouts that were read from the global store. A late read may return an older one than this cell has
    /// already confirmed, and that one is ignored. A version starts with the lock's fencing token, so every layout of a
    /// later lock holder is newer than those of an earlier one.
    pub(super) fn take_layouts(&mut self, read: Option<&BTreeMap<String, Layout>>) {
        for (worker, layout) in read.into_iter().flatten() {
            let is_newer = self.layouts.get(worker).is_none_or(|known| known.version < layout.version);
            if is_newer || !self.rules.has(Rule::FenceByToken) {
                self.layouts.insert(worker.clone(), layout.clone());
            }
        }
    }
}
