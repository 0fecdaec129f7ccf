//! Checks that traffic moves away from degraded regions, degraded endpoints and regions that a client group cannot
//! reach, compared with the weights when the fault began.

use crate::faults::{FaultTarget, PathSource, PlannedFault};
use crate::monitor::Detection;
use crate::scenario::{Expect, FaultKind};
use crate::units::{MILLI, Nanos, SECOND};
use tidegate_domain::{ClassSplit, EndpointIx, Fleet, GroupIx, Plan};

/// A degraded location.
#[derive(Debug)]
struct DegradedLocation {
    target: FaultTarget,
    from: Nanos,
    to: Nanos,
    /// The sum of its shares when the fault began.
    carried: Option<u64>,
    reduced_at: Option<Nanos>,
}

/// A broken path from a client group.
#[derive(Debug)]
struct BrokenPath {
    target: FaultTarget,
    group: GroupIx,
    from: Nanos,
    to: Nanos,
    then: Option<Plan>,
    left: Option<Nanos>,
    /// Whether other groups' weights changed meanwhile.
    others: bool,
}

/// A degraded endpoint.
#[derive(Debug)]
struct DegradedEndpoint {
    endpoint: EndpointIx,
    from: Nanos,
    to: Nanos,
    left: Option<Nanos>,
}

#[derive(Debug)]
pub(crate) struct ReductionChecker {
    endpoints: Vec<DegradedEndpoint>,
    locations: Vec<DegradedLocation>,
    paths: Vec<BrokenPath>,
}

/// The sum of a location's shares, for one group or all.
pub(crate) fn carried(fleet: &Fleet, plan: &Plan, target: FaultTarget, group: Option<GroupIx>) -> u64 {
    let splits = plan.splits.iter().filter(|s| group.is_none_or(|g| g == s.group));
    let of = |s: &ClassSplit| {
        let service = fleet.classes[s.class.at()].service;
        let here = s.weights.iter().filter(|w| target.has_service(fleet, service, w.region));
        here.map(|w| u64::from(w.share.get())).sum::<u64>()
    };
    splits.map(of).sum()
}

impl ReductionChecker {
    pub(crate) fn new(all: &[PlannedFault], end: Nanos) -> Self {
        let is_degraded =
            |f: &PlannedFault| matches!(f.fault.what, FaultKind::Slow | FaultKind::Errors | FaultKind::Lies);
        let alone = |f: &PlannedFault| match f.target {
            FaultTarget::Endpoint(endpoint) if is_degraded(f) => {
                Some(DegradedEndpoint { endpoint, from: f.begins, to: f.ends.min(end), left: None })
            }
            _ => None,
        };
        let bad = |f: &PlannedFault| {
            (f.target.is_location() && is_degraded(f)).then(|| DegradedLocation {
                target: f.target,
                from: f.begins,
                to: f.ends.min(end),
                carried: None,
                reduced_at: None,
            })
        };
        let lost = |f: &PlannedFault| {
            let Some(PathSource::Group(group)) = f.side else { return None };
            let (from, to) = (f.begins, f.ends.min(end));
            Some(BrokenPath { target: f.target, group, from, to, then: None, left: None, others: false })
        };
        Self {
            endpoints: all.iter().filter_map(alone).collect(),
            locations: all.iter().filter_map(bad).collect(),
            paths: all.iter().filter_map(lost).collect(),
        }
    }

    /// Called when a fault begins or a plan is published.
    pub(crate) fn observe(&mut self, fleet: &Fleet, plan: &Plan, now: Nanos) {
        for bad in self.locations.iter_mut().filter(|b| b.reduced_at.is_none() && (b.from..=b.to).contains(&now)) {
            let carries = carried(fleet, plan, bad.target, None);
            let then = *bad.carried.get_or_insert(carries);
            bad.reduced_at = (carries < then).then_some(now);
        }
        for one in self.endpoints.iter_mut().filter(|a| a.left.is_none() && (a.from..=a.to).contains(&now)) {
            one.left = plan.excluded_endpoints.contains(&one.endpoint).then_some(now);
        }
        for lost in self.paths.iter_mut().filter(|l| (l.from..=l.to).contains(&now)) {
            let then = lost.then.get_or_insert_with(|| plan.clone());
            if lost.left.is_none() && carried(fleet, plan, lost.target, Some(lost.group)) == 0 {
                lost.left = Some(now);
            }
            let others = plan.splits.iter().filter(|s| s.group != lost.group);
            lost.others |=
                others.into_iter().any(|s| then.split(s.class, s.group).is_none_or(|o| o.weights != s.weights));
        }
    }

    /// Time from the start of each fault until the location carried less or the endpoint was ejected.
    pub(crate) fn times(&self) -> Vec<Nanos> {
        let alone = self.endpoints.iter().filter_map(|a| Some(a.left? - a.from));
        let bad = self.locations.iter().filter_map(|b| Some(b.reduced_at? - b.from)).chain(alone);
        bad.chain(self.paths.iter().filter_map(|l| Some(l.left? - l.from).filter(|t| *t > 0))).collect()
    }

    /// For each fault that an expectation covers, its duration and the time until traffic was reduced.
    pub(crate) fn lasted(&self, expectation: &str) -> Vec<Detection> {
        let of = |(from, to, at): (Nanos, Nanos, Option<Nanos>)| Detection {
            lasted: to.saturating_sub(from),
            found: at.map(|at| at - from),
        };
        match expectation {
            // A location without traffic cannot carry less.
            "lighterWithin" => {
                let bad = self.locations.iter().filter(|b| b.carried.is_some_and(|c| c > 0));
                bad.map(|b| of((b.from, b.to, b.reduced_at))).collect()
            }
            "leftWithin" => self.endpoints.iter().map(|a| of((a.from, a.to, a.left))).collect(),
            "pathMovedWithin" => self.paths.iter().map(|l| of((l.from, l.to, l.left))).collect(),
            _ => Vec::new(),
        }
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        let mut check =
            |target: FaultTarget, (from, to): (Nanos, Nanos), at: Option<Nanos>, limit: Nanos, what: &str| {
                if to.saturating_sub(from) >= limit && at.is_none_or(|at| at - from > limit) {
                    let after = at.map_or("never".to_owned(), |at| format!("after {} ms", (at - from) / MILLI));
                    let (name, at, ms) = (target.name(fleet), from / SECOND, limit / MILLI);
                    out.push(format!("{name}, {what} at {at} s, carried less {after}, expected within {ms} ms"));
                }
            };
        if let Some(limit) = expect.reduced_within {
            // A location without traffic cannot carry less.
            for bad in self.locations.iter().filter(|b| b.carried.is_some_and(|c| c > 0)) {
                check(bad.target, (bad.from, bad.to), bad.reduced_at, limit.0, "bad");
            }
        }
        if let Some(limit) = expect.ejected_within {
            for one in &self.endpoints {
                check(FaultTarget::Endpoint(one.endpoint), (one.from, one.to), one.left, limit.0, "bad");
            }
        }
        if let Some(limit) = expect.path_moved_within {
            for lost in &self.paths {
                check(lost.target, (lost.from, lost.to), lost.left, limit.0, "lost to one group");
            }
            for lost in self.paths.iter().filter(|l| l.others) {
                let (name, at) = (lost.target.name(fleet), lost.from / SECOND);
                let group = &fleet.groups[lost.group.at()].name;
                out.push(format!("{name}, lost to {group} at {at} s: the weights of other groups changed too"));
            }
        }
        out
    }
}
