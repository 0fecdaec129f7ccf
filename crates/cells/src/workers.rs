//! The layout of a worker: how many replicas each cluster runs. The holder of [`LOCK`] records it in the global store,
//! and each cluster's owner applies it.
//!
//! INVARIANT: the replicas that all clusters may be running never exceed the declared number, unless the worker is safe
//! to run twice. Whatever the planner wants, a cluster's count rises only by what other clusters have provably stopped.
//!
//! Without the global store no worker moves, except that an owner empties a forbidden cluster.

use crate::rules::{Rule, Rules};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The lock under which layouts are written. There is one for all workers, because each lock needs heartbeats.
pub const LOCK: &str = "workloads";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct LayoutVersion {
    /// The lock's fencing token.
    pub token: u64,
    pub step: u64,
}

/// One cluster's part of a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// `None` leaves the cluster as it is.
    pub count: Option<u32>,
    /// The most replicas that it may be running. This stays above a lowered `count` until the pods are known to be
    /// gone.
    pub possible: u32,
    /// The layout that added the cluster or last lowered `count`. Until the owner has applied it, the owner may still
    /// scale to an earlier, higher count, so `possible` cannot fall.
    pub lowered: LayoutVersion,
    /// [`crate::Head::tenure`] of the one owner that may apply it.
    pub tenure: u64,
}

/// The cell that scales a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SiteOwner {
    pub tenure: u64,
    /// The layout that the owner has confirmed. No cell can still apply an older one to the cluster.
    pub applied: LayoutVersion,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Layout {
    pub version: LayoutVersion,
    /// By cluster.
    pub sites: BTreeMap<String, Site>,
}

/// The lock holder's knowledge of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SiteFacts {
    /// The replicas that the planner wants there, if it can scale the cluster.
    pub wanted: Option<u32>,
    /// The replicas that are requested or running there, if its agent's report is current.
    pub running: Option<u32>,
    pub owner: SiteOwner,
    pub is_forbidden: bool,
}

impl SiteFacts {
    /// The running replicas, if that number can be relied on. While the owner may still apply a layout from before
    /// `site` was lowered, or the known owner is an earlier one than `site` names, more pods could start at any moment.
    fn settled(&self, site: &Site) -> Option<u32> {
        let has_applied = self.owner.tenure >= site.tenure && self.owner.applied >= site.lowered;
        if has_applied { self.running } else { None }
    }
}

/// One worker as the lock holder sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Worker {
    pub replicas: u32,
    pub safe_to_run_twice: bool,
    /// By cluster.
    pub sites: BTreeMap<String, SiteFacts>,
}

impl Layout {
    /// The next layout under `token`, or `None` if nothing changes.
    ///
    /// At first, and after a restore of the global store, there is no `recorded` layout and nobody knows what the
    /// owners are applying. Every cluster is then assumed to run all replicas, until its owner has confirmed a layout.
    #[must_use]
    pub fn next(recorded: Option<&Self>, worker: &Worker, token: u64, rules: Rules) -> Option<Self> {
        let version = LayoutVersion { token, step: recorded.map_or(0, |layout| layout.version.step) + 1 };
        let mut sites = BTreeMap::new();
        for (cluster, facts) in &worker.sites {
            let known = recorded.and_then(|layout| layout.sites.get(cluster)).copied();
            let may_be_running = known.map_or(facts.running.unwrap_or(0), |site| site.possible);
            if facts.is_forbidden && may_be_running == 0 {
                continue;
            }
            let mut site =
                known.unwrap_or(Site { count: None, possible: worker.replicas, lowered: version, tenure: 0 });
            site.tenure = site.tenure.max(facts.owner.tenure);
            if let Some(running) = facts.settled(&site) {
                site.possible = running.max(site.count.unwrap_or(0));
            }
            sites.insert(cluster.clone(), site);
        }
        let is_exclusive = !worker.safe_to_run_twice && rules.has(Rule::StopBeforeStart);
        let possible = sites.values().fold(0_u32, |sum, site| sum.saturating_add(site.possible));
        let mut free = if is_exclusive { worker.replicas.saturating_sub(possible) } else { u32::MAX };
        for (cluster, site) in &mut sites {
            let facts = worker.sites[cluster];
            // A forbidden cluster is emptied if a layout has set its count, or if the planner removes the pods that
            // somebody else has started there.
            let is_emptied = site.count.is_some() || facts.wanted == Some(0);
            let wanted = if facts.is_forbidden { is_emptied.then_some(0) } else { facts.wanted };
            let Some(wanted) = wanted else { continue };
            let current = match site.count.or(facts.settled(site)) {
                Some(current) => current,
                // Without knowing what runs there, any count might add a replica.
                None if is_exclusive => continue,
                None => 0,
            };
            let count = wanted.min(current.saturating_add(free));
            free -= count.saturating_sub(current);
            let lowered = if count < current { version } else { site.lowered };
            *site = Site { count: Some(count), possible: site.possible.max(count), lowered, ..*site };
        }
        let has_changed = recorded.is_none_or(|layout| layout.sites != sites);
        has_changed.then_some(Self { version, sites })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_replicas_in_a_forbidden_cluster_are_removed_if_the_planner_asks() {
        for wanted in [None, Some(0)] {
            let facts = SiteFacts { wanted, running: Some(2), is_forbidden: true, ..SiteFacts::default() };
            let sites = BTreeMap::from([("abroad".to_owned(), facts)]);
            let worker = Worker { replicas: 2, safe_to_run_twice: true, sites };
            let layout = Layout::next(None, &worker, 1, Rules::default()).unwrap();
            assert_eq!(layout.sites["abroad"].count, wanted);
        }
    }
}
