//! A cell's part in the placement of workers: it applies the layouts to its clusters, and knows who else has.

use super::CellState;
use crate::report::Report;
use crate::rules::Rule;
use crate::workers::{Layout, LayoutVersion, SiteOwner};
use std::collections::BTreeMap;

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
    /// A layout that was recorded for an earlier owner is ignored: that one may have confirmed a later layout.
    #[must_use]
    pub fn worker_replicas(&self, worker: &str, cluster: &str, region: &str) -> Option<u32> {
        let site = self.layouts.get(worker)?.sites.get(cluster)?;
        site.count.filter(|_| self.own_tenure(region) == Some(site.tenure) || !self.rules.has(Rule::LayoutNamesOwner))
    }

    /// What the lock holder knows of the owner of `region`.
    #[must_use]
    pub fn site_owner(&self, worker: &str, region: &str) -> SiteOwner {
        let (tenure, Some(owner)) = (self.head.tenure(region), self.head.owners.get(region)) else {
            return SiteOwner::default();
        };
        let has_let_go = |report: Option<&Report>| report.is_some_and(|report| report.head >= owner.since);
        let applied = if owner.inherited && !self.others().all(|(_, report)| has_let_go(report)) {
            // A former owner may still apply an older layout.
            None
        } else if self.head.members.get(&owner.cell).is_some_and(|member| member.evicted.is_some()) {
            // It applies nothing, so the agent's report is all there is.
            Some(LayoutVersion { token: u64::MAX, step: 0 })
        } else {
            self.report_of(&owner.cell).and_then(|report| report.layouts.get(worker)).copied()
        };
        SiteOwner { tenure, applied: applied.unwrap_or_default() }
    }

    pub(super) fn take_layouts(&mut self, read: Option<&BTreeMap<String, Layout>>) {
        for (worker, layout) in read.into_iter().flatten() {
            let is_newer = self.layouts.get(worker).is_none_or(|known| known.version < layout.version);
            if is_newer || !self.rules.has(Rule::FenceByToken) {
                self.layouts.insert(worker.clone(), layout.clone());
            }
        }
    }
}
