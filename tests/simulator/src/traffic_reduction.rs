//! Checks that traffic moves away from degraded regions, degraded endpoints and regions that a client group cannot
//! reach, compared with the weights when the fault began.

use crate::detection::{Detection, after_or_never};
use crate::faults::{FaultTarget, PathSource, PlannedFault};
use crate::scenario::Expect;
use crate::units::{MILLI, Nanos, SECOND};
use tidegate_domain::{ClassSplit, Fleet, GroupIx, Plan};

/// A fault that traffic must move away from.
#[derive(Debug)]
struct Watched {
    target: FaultTarget,
    from: Nanos,
    to: Nanos,
    reduced_at: Option<Nanos>,
}

impl Watched {
    fn is_active(&self, now: Nanos) -> bool {
        (self.from..=self.to).contains(&now)
    }

    fn detection(&self) -> Detection {
        Detection::between(self.from, self.to, self.reduced_at)
    }
}

/// A broken path from a client group.
#[derive(Debug)]
struct BrokenPath {
    fault: Watched,
    group: GroupIx,
    /// The plan when the fault began.
    baseline: Option<Plan>,
    other_groups_moved: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ReductionChecker {
    endpoints: Vec<Watched>,
    /// Each degraded location, and the sum of its shares when the fault began.
    locations: Vec<(Watched, Option<u64>)>,
    paths: Vec<BrokenPath>,
}

/// The sum of a location's shares, for one group or all.
pub(crate) fn carried(fleet: &Fleet, plan: &Plan, target: FaultTarget, group: Option<GroupIx>) -> u64 {
    let splits = plan.splits.iter().filter(|s| group.is_none_or(|g| g == s.group));
    let share = |s: &ClassSplit| {
        let service = fleet.classes[s.class.at()].service;
        let here = s.weights.iter().filter(|w| target.has_service(fleet, service, w.region));
        here.map(|w| u64::from(w.share.get())).sum::<u64>()
    };
    splits.map(share).sum()
}

impl ReductionChecker {
    pub(crate) fn new(faults: &[PlannedFault], end: Nanos) -> Self {
        let mut checker = Self::default();
        for f in faults {
            let fault = Watched { target: f.target, from: f.begins, to: f.ends.min(end), reduced_at: None };
            if let Some(PathSource::Group(group)) = f.side {
                checker.paths.push(BrokenPath { fault, group, baseline: None, other_groups_moved: false });
            } else if f.fault.what.is_degradation() && f.target.is_location() {
                checker.locations.push((fault, None));
            } else if f.fault.what.is_degradation() && matches!(f.target, FaultTarget::Endpoint(_)) {
                checker.endpoints.push(fault);
            }
        }
        checker
    }

    /// Called when a fault begins or a plan is published.
    pub(crate) fn observe(&mut self, fleet: &Fleet, plan: &Plan, now: Nanos) {
        let is_pending = |fault: &Watched| fault.reduced_at.is_none() && fault.is_active(now);
        for (fault, baseline) in self.locations.iter_mut().filter(|(fault, _)| is_pending(fault)) {
            let carries = carried(fleet, plan, fault.target, None);
            fault.reduced_at = (carries < *baseline.get_or_insert(carries)).then_some(now);
        }
        for fault in self.endpoints.iter_mut().filter(|fault| is_pending(fault)) {
            let is_ejected = plan.excluded_endpoints.iter().any(|e| FaultTarget::Endpoint(*e) == fault.target);
            fault.reduced_at = is_ejected.then_some(now);
        }
        for path in self.paths.iter_mut().filter(|path| path.fault.is_active(now)) {
            let baseline = path.baseline.get_or_insert_with(|| plan.clone());
            if carried(fleet, plan, path.fault.target, Some(path.group)) == 0 {
                path.fault.reduced_at.get_or_insert(now);
            }
            let moved = |s: &ClassSplit| baseline.split(s.class, s.group).is_none_or(|old| old.weights != s.weights);
            path.other_groups_moved |= plan.splits.iter().filter(|s| s.group != path.group).any(moved);
        }
    }

    /// Time from the start of each fault until the location carried less or the endpoint was ejected.
    pub(crate) fn times(&self) -> Vec<Nanos> {
        let degraded = self.locations.iter().map(|(fault, _)| fault).chain(&self.endpoints);
        let paths = self.paths.iter().filter_map(|path| path.fault.detection().found).filter(|took| *took > 0);
        degraded.filter_map(|fault| fault.detection().found).chain(paths).collect()
    }

    /// The faults that the expectation with this key covers.
    fn covered_by(&self, key: &str) -> Vec<&Watched> {
        match key {
            // A location without traffic cannot carry less.
            "lighterWithin" => self.locations.iter().filter(|(_, before)| *before > Some(0)).map(|(f, _)| f).collect(),
            "leftWithin" => self.endpoints.iter().collect(),
            "pathMovedWithin" => self.paths.iter().map(|path| &path.fault).collect(),
            _ => Vec::new(),
        }
    }

    /// For each fault that an expectation covers, its duration and the time until traffic was reduced.
    pub(crate) fn detections(&self, key: &str) -> Vec<Detection> {
        self.covered_by(key).into_iter().map(Watched::detection).collect()
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        for (key, limit, what) in [
            ("lighterWithin", expect.reduced_within, "degraded"),
            ("leftWithin", expect.ejected_within, "degraded"),
            ("pathMovedWithin", expect.path_moved_within, "unreachable for one group"),
        ] {
            let Some(limit) = limit else { continue };
            for fault in self.covered_by(key).into_iter().filter(|fault| fault.detection().is_late(limit.0)) {
                let (name, at, ms) = (fault.target.name(fleet), fault.from / SECOND, limit.0 / MILLI);
                let after = after_or_never(fault.detection().found);
                out.push(format!("{name}, {what} at {at} s, carried less {after}, expected within {ms} ms"));
            }
        }
        for path in self.paths.iter().filter(|path| path.other_groups_moved && expect.path_moved_within.is_some()) {
            let (name, at) = (path.fault.target.name(fleet), path.fault.from / SECOND);
            let group = &fleet.groups[path.group.at()].name;
            out.push(format!("{name}, unreachable for {group} at {at} s: the weights of other groups changed too"));
        }
        out
    }
}
