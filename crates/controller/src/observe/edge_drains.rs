//! Determines how far a drain has moved clients off the client groups that it covers.
//!
//! A drained group keeps serving, and its clients leave only when they resolve their name again. So after the names
//! have stopped leading to it, the drain waits for one TTL and for its load to fall.
//!
//! The drain is `done` when proxies and DNS servers have acknowledged it, one TTL has passed, and the edge's load is
//! below 1% of its peak during the drain. If `--grace` ends first, it is also `done`, and says what is left.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, DnsNameIx, Drain, EdgeIx, EdgeStatus, Fleet, Millis, NamePlan, Plan, Scope};

/// A group counts as empty below one part in this many of its earlier load. Some clients never resolve a name again.
const EMPTY_BELOW_ONE_IN: u64 = 100;

/// The share that a drained client group still has of a DNS name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemainingShare {
    pub name: DnsNameIx,
    pub edge: EdgeIx,
    pub share: Bps,
}

/// The load that the proxies of one client group report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct GroupLoad {
    /// New requests per second in thousandths.
    pub(crate) milli_rps: u64,
    /// In-flight requests and streams.
    pub(crate) open: u64,
}

impl GroupLoad {
    /// The higher value of each figure.
    pub(crate) fn peak(self, other: Self) -> Self {
        Self { milli_rps: self.milli_rps.max(other.milli_rps), open: self.open.max(other.open) }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { milli_rps: self.milli_rps.saturating_add(other.milli_rps), open: self.open.saturating_add(other.open) }
    }

    fn is_negligible_beside(self, earlier: Self) -> bool {
        let is_small = |now: u64, before: u64| now == 0 || now.saturating_mul(EMPTY_BELOW_ONE_IN) < before;
        is_small(self.milli_rps, earlier.milli_rps) && is_small(self.open, earlier.open)
    }
}

/// The load of a drained client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DrainedLoad {
    /// `None` if none of its proxies reports.
    pub(crate) present: Option<GroupLoad>,
    /// The highest load since the drain began, or since this server started.
    pub(crate) peak: GroupLoad,
}

/// The effect of one drain on the DNS names of a plan.
#[derive(Debug, Default)]
pub(crate) struct DrainedNames {
    /// The shares that have yet to move.
    pub(crate) moving: Vec<RemainingShare>,
    /// The shares that stay, because a drain of a region or provider covers all the groups that their name may use.
    pub(crate) staying: Vec<RemainingShare>,
    /// The names whose shares cannot move until one of their other edges recovers.
    stuck: BTreeSet<DnsNameIx>,
    /// The edges that clients are to leave, each with the longest TTL and provider delay of the names that led to it.
    pub(crate) leaving: BTreeMap<EdgeIx, Millis>,
    /// The longest of those names. The grace period starts after it.
    pub(crate) provider_delay: Millis,
}

impl DrainedNames {
    pub(crate) fn of(fleet: &Fleet, plan: &Plan, drain: &Drain) -> Self {
        let mut found = Self::default();
        // Until the first plan for a new fleet is committed, the published one has other indexes.
        if plan.fleet != fleet.revision {
            return found;
        }
        for name_plan in &plan.dns.names {
            let name = name_plan.name;
            let stays = !matches!(drain.scope, Scope::Edge(_)) && has_only_drained_edges(name_plan);
            if name_plan.edges.iter().all(|planned| planned.status != EdgeStatus::Usable) {
                found.stuck.insert(name);
            }
            for planned in name_plan.edges.iter().filter(|planned| drain.covers_edge(fleet, name, planned.edge)) {
                let remaining = RemainingShare { name, edge: planned.edge, share: planned.share };
                if planned.share > Bps::ZERO && stays {
                    found.staying.push(remaining);
                    continue;
                }
                if planned.share > Bps::ZERO {
                    found.moving.push(remaining);
                }
                let ttl = found.leaving.entry(planned.edge).or_default();
                *ttl = fleet.ingress.names[name.at()].follow_time().max(*ttl);
                let delay = fleet.ingress.names[name.at()].provider_delay.unwrap_or_default();
                found.provider_delay = found.provider_delay.max(delay);
            }
        }
        // An edge that keeps one name keeps its clients too, so its load would never fall.
        for kept in &found.staying {
            found.leaving.remove(&kept.edge);
        }
        found
    }

    /// Describes the groups that stay in DNS.
    pub(crate) fn staying_messages(&self, fleet: &Fleet) -> Vec<String> {
        let describe = |kept: &RemainingShare| {
            let group = &fleet.ingress.edges[kept.edge.at()].group;
            let name = &fleet.ingress.names[kept.name.at()].name;
            format!("{name} still leads to group {group}, because it has no permitted group that is not drained")
        };
        self.staying.iter().map(describe).collect()
    }

    /// Describes the shares that have yet to move.
    pub(crate) fn moving_messages(&self, fleet: &Fleet) -> Vec<String> {
        let describe = |remaining: &RemainingShare| {
            let group = &fleet.ingress.edges[remaining.edge.at()].group;
            let name = &fleet.ingress.names[remaining.name.at()].name;
            let until = if self.stuck.contains(&remaining.name) { ", until another group is usable" } else { "" };
            format!("{} of {name} still leads to group {group}{until}", remaining.share)
        };
        self.moving.iter().map(describe).collect()
    }

    /// Describes the groups that may still have clients, `spent` after the names stopped leading to them. `loads` omits
    /// the groups that are dead or belong to another cell, for which only the TTL is awaited.
    pub(crate) fn client_waits(
        &self,
        fleet: &Fleet,
        loads: &BTreeMap<EdgeIx, DrainedLoad>,
        spent: Millis,
    ) -> Vec<String> {
        let mut waits = Vec::new();
        for (edge, ttl) in &self.leaving {
            let group = &fleet.ingress.edges[edge.at()].group;
            if spent < *ttl {
                let seconds = (ttl.0 - spent.0).div_ceil(1000);
                waits.push(format!("resolvers may give out group {group} for another {seconds} s"));
            }
            let Some(load) = loads.get(edge) else { continue };
            match load.present {
                None => waits.push(format!("group {group} sends no load reports and may still have clients")),
                Some(present) if present.is_negligible_beside(load.peak) => {}
                Some(present) => waits.push(format!(
                    "group {group} still has {} of its earlier {} requests per second, and {} open",
                    present.milli_rps.div_ceil(1000),
                    load.peak.milli_rps.div_ceil(1000),
                    present.open
                )),
            }
        }
        waits
    }
}

/// Whether no edge could take over the name's clients, even if it recovered.
fn has_only_drained_edges(name: &NamePlan) -> bool {
    name.edges.iter().all(|planned| matches!(planned.status, EdgeStatus::Drained | EdgeStatus::Forbidden))
}
