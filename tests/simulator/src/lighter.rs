//! Checks that traffic moves away from degraded regions, degraded endpoints and regions that a client group cannot
//! reach, compared with the weights when the fault began.

use crate::faults::{Planned, Side, Whom};
use crate::scenario::{Expect, What};
use crate::units::{MILLI, Nanos, SECOND};
use crate::watch::Lasted;
use tidegate_domain::{ClassSplit, EndpointIx, Fleet, GroupIx, Plan};

/// A degraded location.
#[derive(Debug)]
struct Bad {
    whom: Whom,
    from: Nanos,
    to: Nanos,
    /// The sum of its shares when the fault began.
    carried: Option<u64>,
    lighter: Option<Nanos>,
}

/// A broken path from a client group.
#[derive(Debug)]
struct Lost {
    whom: Whom,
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
struct Alone {
    endpoint: EndpointIx,
    from: Nanos,
    to: Nanos,
    left: Option<Nanos>,
}

#[derive(Debug)]
pub(crate) struct Lighter {
    alone: Vec<Alone>,
    bad: Vec<Bad>,
    lost: Vec<Lost>,
}

/// The sum of a location's shares, for one group or all.
pub(crate) fn carried(fleet: &Fleet, plan: &Plan, whom: Whom, group: Option<GroupIx>) -> u64 {
    let splits = plan.splits.iter().filter(|s| group.is_none_or(|g| g == s.group));
    let of = |s: &ClassSplit| {
        let service = fleet.classes[s.class.at()].service;
        let here = s.weights.iter().filter(|w| whom.has_service(fleet, service, w.region));
        here.map(|w| u64::from(w.share.get())).sum::<u64>()
    };
    splits.map(of).sum()
}

impl Lighter {
    pub(crate) fn new(all: &[Planned], end: Nanos) -> Self {
        let is_ill = |f: &Planned| matches!(f.fault.what, What::Slow | What::Errs | What::Lies);
        let alone = |f: &Planned| match f.whom {
            Whom::Endpoint(endpoint) if is_ill(f) => {
                Some(Alone { endpoint, from: f.begins, to: f.ends.min(end), left: None })
            }
            _ => None,
        };
        let bad = |f: &Planned| {
            (f.whom.is_place() && is_ill(f)).then(|| Bad {
                whom: f.whom,
                from: f.begins,
                to: f.ends.min(end),
                carried: None,
                lighter: None,
            })
        };
        let lost = |f: &Planned| {
            let Some(Side::Group(group)) = f.side else { return None };
            let (from, to) = (f.begins, f.ends.min(end));
            Some(Lost { whom: f.whom, group, from, to, then: None, left: None, others: false })
        };
        Self {
            alone: all.iter().filter_map(alone).collect(),
            bad: all.iter().filter_map(bad).collect(),
            lost: all.iter().filter_map(lost).collect(),
        }
    }

    /// Called when a fault begins or a plan is published.
    pub(crate) fn look(&mut self, fleet: &Fleet, plan: &Plan, now: Nanos) {
        for bad in self.bad.iter_mut().filter(|b| b.lighter.is_none() && (b.from..=b.to).contains(&now)) {
            let carries = carried(fleet, plan, bad.whom, None);
            let then = *bad.carried.get_or_insert(carries);
            bad.lighter = (carries < then).then_some(now);
        }
        for one in self.alone.iter_mut().filter(|a| a.left.is_none() && (a.from..=a.to).contains(&now)) {
            one.left = plan.endpoints_out.contains(&one.endpoint).then_some(now);
        }
        for lost in self.lost.iter_mut().filter(|l| (l.from..=l.to).contains(&now)) {
            let then = lost.then.get_or_insert_with(|| plan.clone());
            if lost.left.is_none() && carried(fleet, plan, lost.whom, Some(lost.group)) == 0 {
                lost.left = Some(now);
            }
            let others = plan.splits.iter().filter(|s| s.group != lost.group);
            lost.others |=
                others.into_iter().any(|s| then.split(s.class, s.group).is_none_or(|o| o.weights != s.weights));
        }
    }

    /// Time from the start of each fault until the location carried less or the endpoint was ejected.
    pub(crate) fn times(&self) -> Vec<Nanos> {
        let alone = self.alone.iter().filter_map(|a| Some(a.left? - a.from));
        let bad = self.bad.iter().filter_map(|b| Some(b.lighter? - b.from)).chain(alone);
        bad.chain(self.lost.iter().filter_map(|l| Some(l.left? - l.from).filter(|t| *t > 0))).collect()
    }

    /// For each fault that an expectation covers, its duration and the time until traffic was reduced.
    pub(crate) fn lasted(&self, expectation: &str) -> Vec<Lasted> {
        let of = |(from, to, at): (Nanos, Nanos, Option<Nanos>)| Lasted {
            lasted: to.saturating_sub(from),
            found: at.map(|at| at - from),
        };
        match expectation {
            // A location without traffic cannot carry less.
            "lighterWithin" => {
                let bad = self.bad.iter().filter(|b| b.carried.is_some_and(|c| c > 0));
                bad.map(|b| of((b.from, b.to, b.lighter))).collect()
            }
            "leftWithin" => self.alone.iter().map(|a| of((a.from, a.to, a.left))).collect(),
            "pathMovedWithin" => self.lost.iter().map(|l| of((l.from, l.to, l.left))).collect(),
            _ => Vec::new(),
        }
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        let mut say = |whom: Whom, (from, to): (Nanos, Nanos), at: Option<Nanos>, limit: Nanos, what: &str| {
            if to.saturating_sub(from) >= limit && at.is_none_or(|at| at - from > limit) {
                let after = at.map_or("never".to_owned(), |at| format!("after {} ms", (at - from) / MILLI));
                let (name, at, ms) = (whom.name(fleet), from / SECOND, limit / MILLI);
                out.push(format!("{name}, {what} at {at} s, carried less {after}, expected within {ms} ms"));
            }
        };
        if let Some(limit) = expect.lighter_within {
            // A location without traffic cannot carry less.
            for bad in self.bad.iter().filter(|b| b.carried.is_some_and(|c| c > 0)) {
                say(bad.whom, (bad.from, bad.to), bad.lighter, limit.0, "bad");
            }
        }
        if let Some(limit) = expect.left_within {
            for one in &self.alone {
                say(Whom::Endpoint(one.endpoint), (one.from, one.to), one.left, limit.0, "bad");
            }
        }
        if let Some(limit) = expect.path_moved_within {
            for lost in &self.lost {
                say(lost.whom, (lost.from, lost.to), lost.left, limit.0, "lost to one group");
            }
            for lost in self.lost.iter().filter(|l| l.others) {
                let (name, at) = (lost.whom.name(fleet), lost.from / SECOND);
                let group = &fleet.groups[lost.group.at()].name;
                out.push(format!("{name}, lost to {group} at {at} s: the weights of other groups changed too"));
            }
        }
        out
    }
}
