//! Determines how far a drain has moved clients off the client groups that it covers.
//!
//! A drained group keeps serving, and its clients leave only when they resolve their name again. So after the names
//! have stopped leading to it, the drain waits for one TTL and for its load to fall.
//!
//! The clients have left when proxies and DNS servers have acknowledged the drain, no answer can still be cached, and the
//! edge's load is below 1% of its peak during the drain.

use crate::observe::entry_votes::NameEntry;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, DnsNameIx, Drain, EdgeIx, EdgeStatus, Fleet, Millis, Mono, NamePlan, Plan, Scope};

/// A group counts as empty below one part in this many of its earlier load. Some clients never resolve a name again.
const EMPTY_BELOW_ONE_IN: u64 = 100;
/// The time that a DNS provider is given to act if `providerDelay` is not set. With their default checks, the large ones
/// take up to this long.
const USUAL_PROVIDER_DELAY: Millis = Millis(120_000);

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

    pub(crate) fn has_few_requests_beside(self, earlier: Self) -> bool {
        is_negligible(self.milli_rps, earlier.milli_rps)
    }

    pub(crate) fn has_few_streams_beside(self, earlier: Self) -> bool {
        is_negligible(self.open, earlier.open)
    }
}

fn is_negligible(now: u64, before: u64) -> bool {
    now == 0 || now.saturating_mul(EMPTY_BELOW_ONE_IN) < before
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
    /// The edges that clients are to leave, each with the names that led to it.
    pub(crate) leaving: BTreeMap<EdgeIx, Vec<DnsNameIx>>,
    /// The longest `providerDelay` of those names. The grace period starts after it.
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
                found.leaving.entry(planned.edge).or_default().push(name);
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

    /// Describes the groups that resolvers may still give out. The plan has not led to them `since` then.
    pub(crate) fn cached_answers(
        &self,
        fleet: &Fleet,
        entries: &BTreeMap<String, NameEntry>,
        since: Mono,
        now: Mono,
    ) -> Vec<String> {
        let mut messages = Vec::new();
        for (edge, names) in &self.leaving {
            let group = fleet.ingress.edges[edge.at()].group.as_str();
            let expiries = names.iter().map(|name| last_answer_expires(fleet, entries, *name, group, since));
            if let Some(until) = expiries.max().filter(|until| now < *until) {
                let seconds = until.since(now).0.div_ceil(1000);
                messages.push(format!("resolvers may give out group {group} for another {seconds} s"));
            }
        }
        messages
    }
}

/// When no resolver has an answer for `name` that leads to `group`. A DNS provider acknowledges nothing, so it gets its
/// delay, and more for as long as a prober still gets that answer.
fn last_answer_expires(
    fleet: &Fleet,
    entries: &BTreeMap<String, NameEntry>,
    name: DnsNameIx,
    group: &str,
    withdrawn: Mono,
) -> Mono {
    let config = &fleet.ingress.names[name.at()];
    if fleet.ingress.zone_of(name).is_some() {
        return withdrawn + config.follow_time();
    }
    let expected = withdrawn + config.provider_delay.unwrap_or(USUAL_PROVIDER_DELAY);
    let seen = entries.get(&config.name).and_then(|entry| entry.given_out.get(group));
    seen.map_or(expected, |seen| expected.max(*seen)) + config.ttl
}

/// Whether no edge could take over the name's clients, even if it recovered.
fn has_only_drained_edges(name: &NamePlan) -> bool {
    name.edges.iter().all(|planned| matches!(planned.status, EdgeStatus::Drained | EdgeStatus::Forbidden))
}
