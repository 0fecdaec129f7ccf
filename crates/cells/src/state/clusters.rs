//! A cell's part in the placement of workers: it applies the layouts to its clusters, and knows who else has.

use super::CellState;
use crate::report::Report;
use crate::rules::Rule;
use crate::workers::{Layout, LayoutVersion, SiteOwner};
use std::collections::BTreeMap;

/// A version that is higher than that of any recorded layout.
const AFTER_ALL_LAYOUTS: LayoutVersion = LayoutVersion { token: u64::MAX, step: 0 };

impl CellState {
    /// [`crate::Head::tenure`], if this incarnation of this cell owns `region`.
    #[must_use]
    pub fn own_tenure(&self, region: &str) -> Option<u64> {
        let member = self.head.members.get(&self.name).filter(|member| member.evicted.is_none())?;
        let is_own = self.head.owners.get(region)?.cell == self.name;
        (is_own && member.incarnation == self.own.version.incarnation).then(|| self.head.tenure(region))
    }

    /// The replicas of `worker` that this cell must run in `cluster`. `None` leaves the cluster as it is.
    ///
    /// A layout that was recorded for an earlier owner is ignored. That owner may have confirmed a later layout with
    /// fewer replicas, which have since started elsewhere. Applying the old count would run them twice.
    #[must_use]
    pub fn worker_replicas(&self, worker: &str, cluster: &str, region: &str) -> Option<u32> {
        let site = self.layouts.get(worker)?.sites.get(cluster)?;
        let names_this_owner = self.own_tenure(region) == Some(site.tenure);
        if names_this_owner || !self.rules.has(Rule::LayoutNamesOwner) { site.count } else { None }
    }

    /// The tenure of the owner of `region`, and the layout of `worker` that it has confirmed, for the lock holder.
    #[must_use]
    pub fn site_owner(&self, worker: &str, region: &str) -> SiteOwner {
        let Some(owner) = self.head.owners.get(region) else { return SiteOwner::default() };
        let tenure = self.head.tenure(region);
        let has_let_go = |report: Option<&Report>| report.is_some_and(|report| report.head >= owner.since);
        let applied = if owner.inherited && !self.others().all(|(_, report)| has_let_go(report)) {
            // A cell that has not adopted the change of owner may be the former one, and may still apply an older
            // layout. So the new owner's confirmation proves nothing yet.
            None
        } else if self.head.members.get(&owner.cell).is_some_and(|member| member.evicted.is_some()) {
            // An evicted owner applies no layout and will never confirm one. It counts as having confirmed all, so that
            // the agent's report alone decides.
            Some(AFTER_ALL_LAYOUTS)
        } else {
            self.report_of(&owner.cell).and_then(|report| report.layouts.get(worker)).copied()
        };
        SiteOwner { tenure, applied: applied.unwrap_or_default() }
    }

    /// Stores the layouts that were read from the global store. A late read may return an older one than this cell has
    /// already confirmed, and that one is ignored.
    pub(super) fn take_layouts(&mut self, read: Option<&BTreeMap<String, Layout>>) {
        for (worker, layout) in read.into_iter().flatten() {
            let is_newer = self.layouts.get(worker).is_none_or(|known| known.version < layout.version);
            if is_newer || !self.rules.has(Rule::FenceByToken) {
                self.layouts.insert(worker.clone(), layout.clone());
            }
        }
    }
}
