//! Paces drains, failback and changes of weight. A name takes one step of at most `shareCap`, and then waits for the
//! settle time or its TTL, whichever is longer.
//!
//! A name that a DNS provider serves moves in one step, and a returning edge keeps its status until then. Steps wait
//! for freeze windows, pauses and an impaired provider API, but failback has no dwell time. A step also waits until the
//! receivers' pods are ready and nothing more would be shed. Tidegate starts those pods first. A move holds while the
//! users of the last step may be missing, and once `lockouts` has undone it. A name's `providerDelay` is always added
//! to its TTL.
//!
//! An edge that loses a share asks its clients to reconnect. It stops 45 s after the TTL has passed, unless it is
//! withdrawn from all its names.

use super::demand::DemandModel;
use super::shares::{self, Edges};
use super::{PlanWeights, fit};
use crate::context::pauses::{Blocker, paused, steps_paused};
use crate::context::{PlanQuery, PlanningContext};
use std::collections::BTreeSet;
use tidegate_domain::{
    Bps, ClassIx, DnsNameIx, EdgeIx, EdgeStatus, Lockout, Millis, Mono, MoveKind, NamePlan, NameStep, NameWait, Reason,
    UnreachedEdge,
};

/// How long the measured load of a client group can stay at its old level after its clients have left. The controller
/// holds a level for 30 s when requests stop, and lowers it 10 s later.
const MEASUREMENT_LAG: Millis = Millis(45_000);
/// The first step of a drill, which may find the receivers closed to users.
const TRIAL_SHARE: Bps = Bps::clamped(1_000);

/// The result of pacing. Lists without a note have one element for each name.
#[derive(Debug)]
pub(super) struct Pacing {
    /// The shares to prepare for: the name's goal or, while its steps are paused, those that it has.
    pub(super) goal: Vec<NamePlan>,
    pub(super) last_changes: Vec<NameStep>,
    /// Only for names that have not reached their goal.
    pub(super) waits: Vec<NameWait>,
    /// The times at which waits end, in any order.
    pub(super) wakes: Vec<Mono>,
}

impl Pacing {
    /// When the clients will have followed the name's last change, and the measurements will show it.
    pub(super) fn settles_at(&self, q: PlanQuery, name: DnsNameIx) -> Mono {
        self.last_changes[name.at()].at + q.fleet.ingress.names[name.at()].follow_time() + MEASUREMENT_LAG
    }

    /// The classes of the names that have not settled.
    pub(super) fn settling_classes(&self, q: PlanQuery) -> BTreeSet<ClassIx> {
        let names = q.fleet.ingress.names.iter().enumerate();
        let settling = names.filter(|(index, _)| q.now < self.settles_at(q, DnsNameIx::from(*index)));
        settling.flat_map(|(_, name)| name.classes.iter().copied()).collect()
    }

    fn wait(&mut self, name: DnsNameIx, blocker: Blocker) {
        self.waits.push(NameWait { name, reason: blocker.reason });
        self.wakes.extend(blocker.until);
    }

    /// The wait for the name's next step, if it has not ended.
    fn settle_blocker(&self, q: PlanQuery, name: DnsNameIx) -> Option<Blocker> {
        let interval = q.fleet.rules.settle.max(q.fleet.ingress.names[name.at()].follow_time());
        let next = self.last_changes[name.at()].at + interval;
        let reason = Reason::ShareCap { cap: step_cap(q, name), left: next.since(q.now) };
        (next > q.now).then_some(Blocker { reason, until: Some(next) })
    }
}

/// Moves each name that may take a step towards its goal. `names` has this cycle's safety moves already.
pub(super) fn take(
    q: PlanQuery,
    edges: &Edges,
    model: &DemandModel,
    names: &mut [NamePlan],
    lockouts: &[Lockout],
    plan_weights: PlanWeights,
) -> Pacing {
    let mut pacing = Pacing {
        goal: names.iter().map(|name| edges.goal(name)).collect(),
        last_changes: names.iter().map(|name| NameStep { name: name.name, at: last_change(q, name) }).collect(),
        waits: Vec::new(),
        wakes: Vec::new(),
    };
    if pacing.goal.as_slice() == &*names {
        return pacing;
    }
    let cx = PlanningContext::build(q);
    let mut due = Vec::new();
    for name in names.iter() {
        let goal = &pacing.goal[name.name.at()];
        if goal == name {
            continue;
        }
        if let Some(blocker) = lockout_blocker(q, lockouts, name.name).or_else(|| hold(&cx, edges, name, goal)) {
            pacing.goal[name.name.at()] = name.clone();
            pacing.wait(name.name, blocker);
        } else if let Some(blocker) = pacing.settle_blocker(q, name.name) {
            pacing.wait(name.name, blocker);
        } else {
            due.push(shares::step(name, goal, step_size(q, edges, name)));
        }
    }
    let refused = fit::take_steps(q, model, names, &due, plan_weights);
    for name in due.iter().map(|step| step.name) {
        if refused.iter().any(|wait| wait.name == name) {
            continue;
        }
        pacing.last_changes[name.at()].at = q.now;
        if names[name.at()] != pacing.goal[name.at()]
            && let Some(blocker) = pacing.settle_blocker(q, name)
        {
            pacing.wait(name, blocker);
        }
    }
    pacing.waits.extend(refused);
    pacing.waits.sort_by_key(|wait| wait.name);
    pacing
}

/// A health URL can only say yes or no, so a name that a DNS provider serves moves in one step.
fn step_cap(q: PlanQuery, name: DnsNameIx) -> Bps {
    if q.fleet.ingress.zone_of(name).is_some() { q.fleet.rules.share_cap } else { Bps::FULL }
}

fn step_size(q: PlanQuery, edges: &Edges, name: &NamePlan) -> Bps {
    let cap = step_cap(q, name.name);
    if q.fleet.ingress.zone_of(name.name).is_none() {
        return cap;
    }
    let home = shares::home(q.fleet, name);
    let starts_drill = name.edges.iter().zip(&home.edges).any(|(share, at_home)| {
        let is_untouched = at_home.share > Bps::ZERO && share.share >= at_home.share;
        is_untouched && edges.drains(name.name, share.edge).any(|drain| drain.drill)
    });
    if starts_drill { cap.min(TRIAL_SHARE) } else { cap }
}

/// When the name's shares last changed. A new leader does not know that, so its wait starts again.
fn last_change(q: PlanQuery, name: &NamePlan) -> Mono {
    let active = q.state.plan.as_ref().and_then(|plan| plan.dns.name(name.name));
    let is_unchanged = active.is_some_and(|active| {
        name.edges.iter().all(|share| active.edge(share.edge).map_or(Bps::ZERO, |old| old.share) == share.share)
    });
    match q.state.edges.steps.iter().find(|step| step.name == name.name) {
        Some(step) if is_unchanged => step.at,
        Some(_) | None => q.now,
    }
}

fn lockout_blocker(q: PlanQuery, lockouts: &[Lockout], name: DnsNameIx) -> Option<Blocker> {
    let receiver = lockouts.iter().find(|lockout| lockout.name == name)?.receivers.first()?;
    let group = &q.fleet.ingress.edges[receiver.edge.at()].group;
    let rule = format!("the users of its last step did not arrive at {group}; restore group:{group} to try again");
    Some(Blocker { reason: Reason::Assertion { rule }, until: None })
}

/// The pause, freeze window or lack of evidence that keeps the name from moving towards `goal`.
fn hold(cx: &PlanningContext, edges: &Edges, name: &NamePlan, goal: &NamePlan) -> Option<Blocker> {
    let fleet = cx.q.fleet;
    let view = cx.q.view;
    let mut gaining: Vec<EdgeIx> = Vec::new();
    let mut losing: Vec<EdgeIx> = Vec::new();
    let mut has_failed_edge = false;
    for (share, wanted) in name.edges.iter().zip(&goal.edges) {
        if share.share < wanted.share {
            gaining.push(share.edge);
        } else if share.share > wanted.share {
            losing.push(share.edge);
            has_failed_edge |= matches!(share.status, EdgeStatus::Down | EdgeStatus::NoRoute);
        }
    }
    let is_restored = |edge: &EdgeIx| {
        let mut restores = view.intents.restores.iter().filter(|restore| restore.expires_at() > view.wall);
        restores.any(|restore| restore.covers_edge(fleet, name.name, *edge))
    };
    let kind = if has_failed_edge {
        MoveKind::Safety
    } else if shares::is_draining(name, goal) || gaining.iter().any(is_restored) {
        MoveKind::Voluntary
    } else {
        MoveKind::Economic
    };
    if let Some(blocker) = paused(cx, kind).or_else(|| steps_paused(cx)) {
        return Some(blocker);
    }
    for edge in gaining.iter().chain(&losing) {
        let Some(region) = fleet.ingress.edges[edge.at()].region else { continue };
        let provider = fleet.provider_of(region);
        if cx.q.health.apis.iter().any(|impairment| impairment.provider == provider) {
            return Some(Blocker { reason: Reason::ApiImpaired { provider }, until: None });
        }
    }
    let rule = gaining.iter().find_map(|edge| receiver_problem(edges, name.name, *edge))?;
    Some(Blocker { reason: Reason::Assertion { rule }, until: None })
}

/// Describes why an edge must get no more clients by choice.
fn receiver_problem(edges: &Edges, name: DnsNameIx, edge: EdgeIx) -> Option<String> {
    let group = &edges.fleet.ingress.edges[edge.at()].group;
    let entries = &edges.view.entries;
    if !edges.responds(edge) {
        Some(format!("{group} is not known to be healthy"))
    } else if entries.is_held_down(name, edge) {
        Some(format!("{group} cannot serve the name"))
    } else if entries.unreached.contains(&UnreachedEdge { name, edge }) {
        Some(format!("the users of the last step have not arrived at {group}"))
    } else {
        None
    }
}
