//! A cell's two roles in the sharing of resources: holder of quotas, and owner of ledgers.

use super::{CellState, Facts};
use crate::head::Owner;
use crate::quota::{Holder, Ledger, Resource, Want};
use crate::report::Report;
use crate::rules::Rule;
use crate::version::Version;

impl CellState {
    /// The limit within which this cell may plan.
    #[must_use]
    pub fn quota(&self, resource: &str) -> u64 {
        self.own.quotas.get(resource).map_or(0, |quota| quota.amount)
    }

    /// Whether the owners have met the wants for load that exists now, so that a first plan would shed nothing.
    #[must_use]
    pub fn has_enough_quota(&self) -> bool {
        self.own.wants.iter().all(|(name, want)| {
            let needed = want.tiers.range(..Want::FIRST_IDLE_RANK).map(|(_, amount)| *amount).max().unwrap_or(0);
            // A resource that is wanted only for load that might come must have some quota too.
            let minimum = u64::from(want.total() > 0);
            self.quota(name) >= needed.max(minimum)
        })
    }

    /// The newest known ledger of the present owner of `region`.
    #[must_use]
    pub fn ledger(&self, resource: &str, region: &str) -> Option<&Ledger> {
        let owner = self.head.owners.get(region)?;
        self.report_of(&owner.cell)?.ledgers.get(resource).filter(|ledger| ledger.since == owner.since)
    }

    /// The sum of what the other cells want of a resource. A silent cell's last want still counts.
    #[must_use]
    pub fn wanted_elsewhere(&self, resource: &str) -> u64 {
        self.peers.values().filter_map(|report| report.wants.get(resource)).map(|want| want.total()).sum()
    }

    /// The pods that the owner of a pool must keep running: all that cells want, and all that they may be using. `None`
    /// if this cell does not grant the pool.
    #[must_use]
    pub fn pods_to_run(&self, resource: &str) -> Option<u64> {
        let reserved = self.own.ledgers.get(resource)?.reserved();
        let wanted = self.wanted_elsewhere(resource) + self.own.wants.get(resource).map_or(0, |want| want.total());
        Some(if self.rules.has(Rule::KeepGrantedPods) { wanted.max(reserved) } else { wanted })
    }

    /// Lowers `held` to the quota once the edges have acknowledged the plan that was made under it, so that the owner
    /// can grant the difference to others. A plan exceeds its quota while it cannot move the load, so `held` never
    /// falls below what the plan uses.
    pub(super) fn return_quotas(&mut self, facts: &Facts) {
        // A new cell that has never planned has no edges with a plan, so it knows that they use nothing.
        let is_use_known = if self.has_planned { facts.acknowledged.is_some() } else { !self.own.recovering };
        if is_use_known {
            self.own.recovering = false;
        }
        let may_return = is_use_known || !self.rules.has(Rule::ReturnAfterAck);
        for (name, quota) in &mut self.own.quotas {
            let used = facts.resources.get(name).and_then(|r| r.want.as_ref()).map_or(0, |want| want.used);
            let floor = if may_return { quota.amount } else { quota.held };
            quota.held = used.max(floor);
        }
    }

    /// Publishes this cell's wants, updates its ledgers, and takes the quotas that the owners grant.
    pub(super) fn share_resources(&mut self, facts: &Facts) {
        let wants = facts.resources.iter().filter_map(|(name, resource)| {
            let want = resource.want.as_ref()?;
            let previous = self.own.wants.get(name);
            Some((name.clone(), want.settled(previous, resource.step)))
        });
        self.own.wants = wants.collect();
        self.own.quotas.retain(|name, _| facts.resources.contains_key(name));

        let owned = facts.resources.iter().filter_map(|(name, resource)| {
            let owner = self.head.owners.get(&resource.region).filter(|owner| owner.cell == self.name)?;
            Some((name.clone(), self.next_ledger(name, resource, owner, facts)?))
        });
        self.own.ledgers = owned.collect();

        for (name, resource) in &facts.resources {
            let grant = self.ledger(name, &resource.region).and_then(|ledger| ledger.grants.get(&self.name));
            let Some(grant) = grant.copied() else { continue };
            let quota = self.own.quotas.entry(name.clone()).or_default();
            quota.amount = grant.amount;
            quota.held = quota.held.max(grant.amount);
            quota.raised = grant.raised;
        }
    }

    /// The updated ledger of a resource that this cell owns. `None` while [`Self::first_ledger`] has to wait.
    fn next_ledger(&self, name: &str, resource: &Resource, owner: &Owner, facts: &Facts) -> Option<Ledger> {
        let version = Version { sequence: self.own.version.sequence + 1, ..self.own.version };
        let reports = self.peers.iter().chain([(&self.name, &self.own)]);
        let holders = reports.map(|(cell, report)| Holder {
            name: cell,
            quota: report.quotas.get(name).copied().unwrap_or_default(),
            want: report.wants.get(name),
            is_active: report.active || *cell == self.name,
            is_recovering: report.recovering,
            is_silent: facts.silent.contains(cell),
        });
        let mut holders: Vec<Holder> = holders.collect();
        holders.sort_by_key(|holder| holder.name);
        let mut ledger = match self.own.ledgers.get(name).filter(|ledger| ledger.since == owner.since) {
            Some(ledger) => ledger.clone(),
            None => self.first_ledger(resource, owner, &holders, version)?,
        };
        ledger.update(resource, &holders, version, self.rules);
        Some(ledger)
    }

    /// Starts a ledger. If an earlier owner had one, or this cell before it joined again, other cells may be using
    /// grants that are unknown here, and granting anything could overload the region. So this returns `None` until
    /// every other cell is active and obeys this owner. Their reports then show what they hold.
    fn first_ledger(&self, resource: &Resource, owner: &Owner, holders: &[Holder], version: Version) -> Option<Ledger> {
        let obeys_only_us = |report: &Report| report.active && (report.head >= owner.since || !owner.inherited);
        let had_ledger = (owner.inherited && self.rules.has(Rule::AwaitHandover))
            || (self.former_incarnation > 0 && self.rules.has(Rule::HearAllBeforeJoining));
        if had_ledger && !self.others().all(|(_, report)| report.is_some_and(obeys_only_us)) {
            return None;
        }
        let mut ledger = Ledger::new(owner.since, holders, version);
        if had_ledger && holders.iter().any(|holder| holder.is_recovering) {
            ledger.reserve_rest(resource.limit? + resource.margin, holders);
        }
        Some(ledger)
    }
}
