//! Returns traffic after a short fault: in one step, and to the shares that it had before.
//!
//! A split that leaves a region for a [`ShortFault`] is on a *detour*. When the fault ends, the split returns by a
//! voluntary move. That only restores the earlier layout, so neither the share cap, the settle time, the dwell time nor a
//! freeze window applies. Pauses and an impaired provider API do.
//!
//! A detour that cannot end this way is forgotten, and its share returns by an ordinary `failback`.

use super::{PARTIAL_STEP_MIN, too_few, unwatched_receiver};
use crate::context::pauses::{Blocker, paused, ramps_held};
use crate::context::pods::Assume;
use crate::context::previous::comes_back;
use crate::context::{LocationStatus, PlanningContext};
use crate::draft::Draft;
use crate::draft::ledger::{FillPass, Ledger, Receivers, pinned, receives};
use tidegate_domain::{
    Bps, Detour, Health, Millis, Mono, MoveKind, Reason, RegionIx, ShortFault, TrafficStats, Weight,
};

/// What one detour can do in this cycle.
enum Next {
    /// Return this many basis points.
    Return(u16),
    Wait(Blocker),
    /// The fault goes on, or the region has no room.
    Stay,
}

/// Ends the split's detours that are due. Returns whether the split moved or waits to, and so takes no other step.
pub(super) fn step(cx: &PlanningContext, draft: &mut Draft, split: usize) -> bool {
    let detours = of_split(cx, split);
    if detours.is_empty() {
        return false;
    }
    let before = draft.now.row(split).to_vec();
    let mut is_waiting = false;
    for detour in detours {
        let region = detour.region;
        // A restore, or a failure that followed the traffic, brings the share back in steps without this wait.
        let is_requested = cx.restored(split, region).is_some() || comes_back(cx, split, region);
        match next(cx, draft, split, detour) {
            Next::Return(amount) => shift_home(cx, &mut draft.now, split, detour, amount),
            Next::Wait(Blocker { until, .. }) if is_requested => draft.wake_at(until),
            Next::Wait(Blocker { reason, until }) => {
                draft.pending[region.at()] = true;
                draft.wait(split, reason, until);
                is_waiting = true;
            }
            Next::Stay => {}
        }
    }
    if draft.now.row(split) == before {
        return is_waiting;
    }
    if let Some(rule) = too_few(cx, split, &before, &draft.now) {
        draft.now.restore_row(cx, split, &before);
        draft.wait(split, Reason::Assertion { rule }, None);
        return true;
    }
    draft.stepped(cx, split, MoveKind::Voluntary, None);
    draft.returned[split] = true;
    true
}

/// The detours after this cycle.
pub(crate) fn record(cx: &PlanningContext, draft: &Draft) -> Vec<Detour> {
    let mut all = Vec::new();
    if cx.q.health.short_faults.is_empty() {
        return all;
    }
    for split in cx.sequence.iter().copied().filter(|split| !draft.fresh[*split]) {
        // After an economic move, the earlier shares are not the ones to go back to.
        if draft.step_of(split) == Some(MoveKind::Economic) {
            continue;
        }
        let is_open = |detour: &Detour| {
            let share = draft.now.get(split, detour.region);
            let has_returned = draft.returned[split] && share > draft.before.get(split, detour.region);
            !has_returned && share < detour.home_share(detour.region).get() && fault_of(cx, split, detour).is_some()
        };
        let mut own: Vec<Detour> = of_split(cx, split).iter().filter(|detour| is_open(detour)).cloned().collect();
        if draft.changed(split) {
            let begun: Vec<Detour> = begun(cx, draft, split, &own).into_iter().filter(is_open).collect();
            own.extend(begun);
        }
        all.extend(own);
    }
    all.sort_unstable();
    all
}

/// The detours from the regions that the split leaves in this cycle for a short fault.
fn begun(cx: &PlanningContext, draft: &Draft, split: usize, running: &[Detour]) -> Vec<Detour> {
    // If the standby fails too, traffic still belongs where it was first.
    let home: Vec<Weight> = match running.first() {
        Some(first) => first.home.clone(),
        None => {
            let weight = |(region, share): (RegionIx, u16)| Weight { region, share: Bps::clamped(u64::from(share)) };
            draft.before.carrying(split).map(weight).collect()
        }
    };
    let mut detours = Vec::new();
    for (region, share) in draft.before.carrying(split) {
        let location = cx.location(split, region);
        let is_impaired = location.status != LocationStatus::Healthy || location.living < location.total;
        let is_forced_out = if draft.was_moved(split) { is_impaired } else { location.gray };
        let is_known = running.iter().any(|detour| detour.region == region);
        if is_forced_out
            && !is_known
            && draft.now.get(split, region) < share
            && let Some(fault) = ShortFault::find(&cx.q.health.short_faults, cx.service_of(split), region)
        {
            let class = cx.class_of(split);
            let group = cx.group_of(split);
            detours.push(Detour { class, group, region, fault_since: fault.since, home: home.clone() });
        }
    }
    detours
}

fn of_split<'a>(cx: &PlanningContext<'a>, split: usize) -> &'a [Detour] {
    let key = (cx.class_of(split), cx.group_of(split));
    let all = cx.q.state.detours.as_slice();
    let start = all.partition_point(|detour| (detour.class, detour.group) < key);
    let end = all.partition_point(|detour| (detour.class, detour.group) <= key);
    &all[start..end]
}

/// The detour's fault, unless it has become long or the split may no longer return this way.
fn fault_of<'a>(cx: &PlanningContext<'a>, split: usize, detour: &Detour) -> Option<&'a ShortFault> {
    let service = cx.service_of(split);
    let region = detour.region;
    let fault = ShortFault::find(&cx.q.health.short_faults, service, region)?;
    let location = cx.location(split, region);
    // A region that local data or volumes have left is no candidate.
    let is_open = cx.is_candidate(split, region) && cx.may(split, region, MoveKind::Voluntary);
    let is_withdrawn = location.drain.is_some() || location.evicted > 0;
    let primary_has_moved = cx.q.view.moved_primaries.iter().any(|m| m.service == service && m.at >= fault.since);
    let data_has_moved = primary_has_moved || cx.q.fleet.is_single_site(cx.class_of(split));
    (fault.since == detour.fault_since && is_open && !is_withdrawn && !data_has_moved).then_some(fault)
}

fn next(cx: &PlanningContext, draft: &Draft, split: usize, detour: &Detour) -> Next {
    let now = cx.q.now;
    let region = detour.region;
    let Some(due) = fault_of(cx, split, detour).and_then(|fault| returns_at(cx, split, fault)) else {
        return Next::Stay;
    };
    if let Some(blocker) = hold(cx, split, region) {
        return Next::Wait(blocker);
    }
    // A split makes one move at a time. Planning again at the same time must not add a second.
    let last_move = cx.q.state.moved.get(cx.class_of(split).at()).copied().flatten();
    let has_just_moved = draft.was_moved(split) || last_move == Some(now);
    let due = if has_just_moved { due.max(now + Millis(1)) } else { due };
    if due > now {
        return Next::Wait(Blocker { reason: Reason::Detour { region, left: due.since(now) }, until: Some(due) });
    }
    let pass = FillPass { kind: MoveKind::Voluntary, capped: false, to: Receivers::Fit };
    if !receives(cx, split, region, pass) {
        return Next::Stay;
    }
    if let Some(blocker) = request_errors(cx, split, region).or_else(|| unwatched_receiver(cx, &[region])) {
        return Next::Wait(blocker);
    }
    size(cx, &draft.now, split, detour)
}

/// When the fault will have ended, and the endpoints and the path will have served any hold-down. `None` while it fails.
fn returns_at(cx: &PlanningContext, split: usize, fault: &ShortFault) -> Option<Mono> {
    let up_after = cx.q.fleet.rules.up_after;
    let mut due = fault.ends(up_after)?;
    for endpoint in cx.endpoints_in(fault.service, fault.region) {
        if let Some(verdict) = cx.q.health.endpoints.get(endpoint.at())
            && let Some(since) = verdict.healthy_since
        {
            due = due.max(since + verdict.recovery_delay(up_after));
        }
    }
    if let Some(path) = cx.failed_path(split, fault.region) {
        due = due.max(path.healthy_since? + path.recovery_delay(up_after));
    }
    Some(due)
}

/// The pause, mass-failure hold or impaired provider API that keeps the split away from the region.
fn hold(cx: &PlanningContext, split: usize, region: RegionIx) -> Option<Blocker> {
    let pause = paused(cx, MoveKind::Safety).or_else(|| paused(cx, MoveKind::Economic)).or_else(|| ramps_held(cx));
    if pause.is_some() {
        return pause;
    }
    let reason = if cx.is_held(cx.service_of(split)) {
        Reason::MassFailureHold
    } else if cx.location(split, region).frozen {
        Reason::ApiImpaired { provider: cx.q.fleet.provider_of(region) }
    } else {
        return None;
    };
    Some(Blocker { reason, until: None })
}

/// The errors that proxies see in the region, or its passive failure.
fn request_errors(cx: &PlanningContext, split: usize, region: RegionIx) -> Option<Blocker> {
    let service = cx.service_of(split);
    let failure = cx.passive_failures(service).iter().find(|f| f.region == region && f.health != Health::Healthy);
    let reason = if let Some(failure) = failure {
        Reason::RequestErrors { affected: failure.affected, edges: failure.edges, rate: failure.rate }
    } else {
        let mut rows = cx.q.view.traffic.iter();
        let row = rows.find(|row| (row.service, row.region) == (service, region) && row.has_errors())?;
        let affected = row.degraded.saturating_add(row.failing);
        Reason::RequestErrors { affected, edges: row.edges, rate: TrafficStats::rate(row.issued, row.errors) }
    };
    Some(Blocker { reason, until: None })
}

/// The step is all that the region's limit allows, and waits until there are ready pods for all of it.
fn size(cx: &PlanningContext, now: &Ledger, split: usize, detour: &Detour) -> Next {
    let region = detour.region;
    let away: u16 = cx.all_regions().map(|other| surplus(now, split, detour, other)).sum();
    let missing = detour.home_share(region).get().saturating_sub(now.get(split, region)).min(away);
    let missing = missing.min(provider_allowance(cx, now, split, detour));
    let amount = now.goal_headroom(cx, split, region, missing);
    let movable: u16 = givers(cx, split, region).into_iter().map(|giver| surplus(now, split, detour, giver)).sum();
    if amount == 0 || amount < missing.min(PARTIAL_STEP_MIN) || movable < amount {
        return Next::Stay;
    }
    let is_starting = cx.location(split, region).starting && cx.q.assume == Assume::ReadyPods;
    if !is_starting && now.headroom(cx, split, region, amount) == amount {
        return Next::Return(amount);
    }
    let placement = cx.backends.placement(cx.backend_of(split));
    let ready = placement.and_then(|placement| cx.pods.ready_in(cx.q.fleet, placement, region)).unwrap_or(0);
    Next::Wait(Blocker { reason: Reason::ReadyPods { region, ready }, until: None })
}

/// The most that can return without raising the region's provider above its maximum share. The earlier shares may have
/// exceeded that, if another fault had forced them.
fn provider_allowance(cx: &PlanningContext, now: &Ledger, split: usize, detour: &Detour) -> u16 {
    let fleet = cx.q.fleet;
    let max = fleet.classes[detour.class.at()].provider_share_max.get();
    let is_sibling = |giver: &RegionIx| fleet.provider_of(*giver) == fleet.provider_of(detour.region);
    let siblings = givers(cx, split, detour.region).into_iter().filter(is_sibling);
    let from_siblings: u16 = siblings.map(|giver| surplus(now, split, detour, giver)).sum();
    from_siblings + max.saturating_sub(now.provider_share(cx, split, detour.region))
}

/// What the split has in the region beyond its share before the detour.
fn surplus(now: &Ledger, split: usize, detour: &Detour, region: RegionIx) -> u16 {
    now.get(split, region).saturating_sub(detour.home_share(region).get())
}

/// The regions that may give up load to `to`, least preferred first. Its own provider's come before all others, so that
/// the provider does not exceed its maximum share.
fn givers(cx: &PlanningContext, split: usize, to: RegionIx) -> Vec<RegionIx> {
    let fleet = cx.q.fleet;
    let mut givers: Vec<RegionIx> = cx.ranked(split).iter().rev().copied().collect();
    givers.retain(|giver| !pinned(cx.location(split, *giver)));
    givers.sort_by_key(|giver| fleet.provider_of(*giver) != fleet.provider_of(to));
    givers
}

fn shift_home(cx: &PlanningContext, now: &mut Ledger, split: usize, detour: &Detour, amount: u16) {
    let mut left = amount;
    for giver in givers(cx, split, detour.region) {
        let part = surplus(now, split, detour, giver).min(left);
        left -= now.take(cx, split, giver, part);
    }
    now.put(cx, split, detour.region, amount - left);
}
