//! The paced tiers, which move traffic in steps: voluntary moves such as drains, and economic moves including failback.
//!
//! Enforces the share cap, settle time, dwell time, freeze windows and automation switches. It never touches a split
//! that the safety tier moved in this cycle.

use crate::follow::follows;
use crate::goal::{target, thawed_target};
use crate::ledger::{Ledger, Pass, Receivers, changed, drained, on, pinned};
use crate::pid;
use crate::place::{Case, Ground, Place, Stand};
use crate::pods::Assume;
use crate::previous::{comes_back, is_displaced, is_ramping, ramp};
use crate::ruled::{coming_back, is_stepping};
use crate::unrest::Unrest;
use crate::work::Work;
use tidegate_domain::{Millis, Mono, MoveKind, Pid, Reason, RegionIx, Stay, Switch, Wall};

/// Minimum size of a partial step, in basis points. Anything smaller is rounding noise and would flap.
const WORTH_STEPPING: u16 = 100;

/// Runs drains, restores and economic moves. One step may free headroom that another split is waiting for, so this
/// repeats until nothing moves. Each split steps at most once.
pub(crate) fn run(g: &Ground, work: &mut Work) {
    wake_for_intents(g, work);
    let unrest = Unrest::of(g, work);
    loop {
        let goal = target(g, &work.now);
        let before = work.step_count();
        for split in g.sequence.iter().copied().filter(|s| g.case[*s] == Case::Open) {
            if work.has_stepped(split) {
                towards(g, work, split, &goal, &unrest);
                continue;
            }
            work.waits[split].clear();
            if drained(g, &work.now, split) > 0 {
                leave(g, work, split, &unrest, |p| p.drain.is_some());
            } else if on(g, &work.now, split, |p| p.gray) > 0 {
                // Like a safety move, this is triggered by verdicts alone, so the safety switch pauses it.
                match paused(g, MoveKind::Safety) {
                    Some((reason, until)) => work.wait(split, reason, until),
                    None => leave(g, work, split, &unrest, |p| p.gray),
                }
            } else if !work.fresh[split] {
                towards(g, work, split, &goal, &unrest);
            }
        }
        if work.step_count() == before {
            tell_frozen(g, work);
            work.goal = Some(goal);
            return;
        }
    }
}

/// The reason and end time of the active freeze window, if any.
fn frozen<'a>(g: &'a Ground) -> Option<(&'a str, Wall)> {
    let open = |f: &&tidegate_domain::FreezeWindow| f.from <= g.q.view.wall && g.q.view.wall < f.until;
    g.q.fleet.rules.freeze.iter().find(open).map(|f| (f.reason.as_str(), f.until))
}

/// The reason the split cannot take a paced step now, and when that ends.
pub(crate) fn held(g: &Ground, split: usize) -> Option<(Reason, Option<Mono>)> {
    steps_paused(g).or_else(|| {
        let next = g.next_step(split)?;
        Some((Reason::ShareCap { cap: g.q.fleet.rules.share_cap, left: next.since(g.q.now) }, Some(next)))
    })
}

/// The pause or freeze window that holds paced steps everywhere, and when it ends.
pub(crate) fn steps_paused(g: &Ground) -> Option<(Reason, Option<Mono>)> {
    let view = g.q.view;
    if view.intents.ramps_paused {
        return Some((Reason::RampHeld, None));
    }
    if let Some(until) = view.intents.ramps_aborted_until.filter(|u| *u > view.wall) {
        return Some((Reason::RampHeld, Some(g.q.now + (until - view.wall))));
    }
    let (reason, until) = frozen(g)?;
    Some((Reason::Frozen { reason: reason.to_owned() }, Some(g.q.now + (until - view.wall))))
}

/// The first matching region, in the split's order, that cannot change because its provider's API is impaired.
fn frozen_at(g: &Ground, split: usize, such: impl Fn(RegionIx) -> bool) -> Option<Reason> {
    let frozen = g.ranked(split).iter().copied().find(|r| g.place(split, *r).frozen && such(*r))?;
    Some(Reason::ApiTrouble { provider: g.q.fleet.provider_of(frozen) })
}

/// Reports the moves that are blocked only by an impaired provider API.
fn tell_frozen(g: &Ground, work: &mut Work) {
    if !g.any_frozen {
        return;
    }
    let free = thawed_target(g, &work.now);
    for split in g.sequence.iter().copied().filter(|s| g.case[*s] == Case::Open) {
        let (row, want) = (work.now.row(split), free.row(split));
        let differs = |r: RegionIx| row[r.at()] != want[r.at()];
        let owed = |r: &RegionIx| {
            let asked = g.restored(split, *r).is_some() || g.returning[r.at()] || is_displaced(g, split, *r);
            want[r.at()] > row[r.at()] && asked
        };
        let ramping = [MoveKind::Voluntary, MoveKind::Economic].iter().any(|k| is_ramping(g, split, *k));
        let wanted = ramping || g.ranked(split).iter().any(owed) || worth(g, split, row, want);
        let Some(reason) = frozen_at(g, split, differs).filter(|_| wanted) else { continue };
        if !work.waits[split].contains(&reason) {
            work.wait(split, reason, None);
        }
    }
}

/// Takes one step away from the matching regions, which are drained or Degraded.
fn leave(g: &Ground, work: &mut Work, split: usize, unrest: &Unrest, such: impl Fn(&Place) -> bool) {
    if work.was_moved(split) {
        return;
    }
    // Keep the ramp even if this step is blocked, so that it resumes where it was.
    work.keep_ramp(g, split, MoveKind::Voluntary);
    if let Some((reason, until)) = held(g, split) {
        return work.wait(split, reason, until);
    }
    let trial = work.now.row(split).to_vec();
    if let Some(reason) = frozen_at(g, split, |r| such(g.place(split, r)) && trial[r.at()] > 0) {
        work.wait(split, reason, None);
    }
    let such = |p: &Place| such(p) && !p.frozen;
    let all = on(g, &work.now, split, such);
    if all == 0 {
        return;
    }
    let step = all.min(g.step_cap());
    let pass = |capped, to| Pass { kind: MoveKind::Voluntary, capped, to };
    // Remove the load first, so that it no longer counts towards its provider's share and may go to another region of
    // that provider.
    let mut taken = Vec::new();
    let mut left = step;
    for region in g.ranked(split).iter().rev().filter(|r| such(g.place(split, **r))) {
        let amount = work.now.take(g, split, *region, left);
        left -= amount;
        taken.push((*region, amount));
    }
    let mut placed = 0;
    for p in [pass(true, Receivers::Settled), pass(false, Receivers::Settled), pass(false, Receivers::Fit)] {
        placed += work.now.fill(g, split, step - placed, p);
    }
    let mut stays = step - placed;
    for (region, amount) in taken.into_iter().rev() {
        let back = amount.min(stays);
        work.now.put(g, split, region, back);
        stays -= back;
    }
    let (gains, losses) = changed(&trial, work.now.row(split));
    if let Some(until) = unrest.delays(g, split, &gains, drained_since(g, split, &trial)) {
        // A drain begins only after earlier moves have settled, since the headroom that it needs may still be changing.
        undo(g, &mut work.now, split, &trial);
        return work.wait(split, Reason::Unsettled { left: until.since(g.q.now) }, Some(until));
    }
    if let Some(rule) = follows(g, split, &losses, &gains) {
        undo(g, &mut work.now, split, &trial);
        return work.wait(split, Reason::Assertion { rule }, None);
    }
    if placed < step && placed < WORTH_STEPPING {
        undo(g, &mut work.now, split, &trial);
        return work.wait(split, Reason::Assertion { rule: "the other regions cannot hold the rest".to_owned() }, None);
    }
    if let Some(rule) = too_few(g, split, &trial, &work.now) {
        undo(g, &mut work.now, split, &trial);
        return work.wait(split, Reason::Assertion { rule }, None);
    }
    if placed < step {
        work.wait(split, Reason::Assertion { rule: "the other regions cannot hold the rest".to_owned() }, None);
    } else if all > step {
        let (cap, left) = (g.q.fleet.rules.share_cap, g.q.fleet.rules.settle);
        work.wait(split, Reason::ShareCap { cap, left }, Some(g.q.now + left));
    }
    if placed > 0 {
        work.stepped(g, split, MoveKind::Voluntary, (all > placed).then(Pid::default));
    }
}

fn undo(g: &Ground, now: &mut Ledger, split: usize, row: &[u16]) {
    for region in (0..g.regions).map(RegionIx::from) {
        now.take(g, split, region, 10_000);
        now.put(g, split, region, row[region.at()]);
    }
}

/// Describes the violation if a step would leave too few serving regions.
fn too_few(g: &Ground, split: usize, before: &[u16], after: &Ledger) -> Option<String> {
    let on = |row: &[u16], above: u16| row.iter().filter(|b| **b > above).count();
    let keep = g.keep_on(split).min(on(before, 0));
    // A shed split gives up one basis point per region to rounding.
    let left = on(after.row(split), u16::from(after.loose[split] > 0));
    (left < keep).then(|| format!("at least {keep} regions stay on, {left} would be left"))
}

/// When the latest drain that affects the split's weights was requested.
fn drained_since(g: &Ground, split: usize, row: &[u16]) -> Option<Wall> {
    let on = (0..g.regions).filter(|r| row[*r] > 0).filter_map(|r| g.place(split, RegionIx::from(r)).drain);
    let asked = |id: u64| g.q.view.intents.drains.iter().find(|d| d.id == id).map(|d| d.at);
    on.filter_map(asked).max()
}

/// Takes one step towards the goal: a restore that an operator requested, or an economic move.
fn towards(g: &Ground, work: &mut Work, split: usize, goal: &Ledger, unrest: &Unrest) {
    let (row, want) = (work.now.row(split).to_vec(), goal.row(split));
    let gains: Vec<RegionIx> = g.ranked(split).iter().copied().filter(|r| want[r.at()] > row[r.at()]).collect();
    for region in &gains {
        work.pending[region.at()] = true;
    }
    let unsure = |r: &RegionIx| g.lawful(split, *r) && g.place(split, *r).stand == Stand::Unsure;
    let frozen = |r: &RegionIx| g.place(split, *r).frozen;
    let ruled = g.is_weighed(split) && coming_back(g, split, &work.now).is_empty();
    if ruled && gains.is_empty() && !work.has_stepped(split) {
        if !work.was_moved(split) && g.q.fleet.economics.as_ref().is_some_and(|e| is_stepping(g, split, e.tick)) {
            work.keep_ramp(g, split, MoveKind::Economic);
        }
        let refused = g.ruling(split).filter(|r| r.stay.as_ref().is_some_and(|stay| *stay != Stay::Best));
        return work.waits[split].extend(refused.map(|r| Reason::Weighed(Box::new(r.clone()))));
    }
    if g.any_away
        && gains.is_empty()
        && !work.was_moved(split)
        && g.ranked(split).iter().any(|r| unsure(r) || frozen(r))
    {
        // Its goal is unknown, as just after a restart, or is frozen. Neither ends a ramp.
        work.keep_ramp(g, split, MoveKind::Economic);
        work.keep_ramp(g, split, MoveKind::Voluntary);
    }
    if gains.is_empty() || work.was_moved(split) || work.has_stepped(split) || drained(g, &work.now, split) > 0 {
        return;
    }
    let back = |r: &RegionIx| g.restored(split, *r).is_some() || comes_back(g, split, *r);
    let asked: Vec<RegionIx> = gains.iter().copied().filter(|r| !ruled && back(r)).collect();
    if asked.is_empty() && !ruled && g.is_weighed(split) {
        return;
    }
    let (kind, gains) = if asked.is_empty() { (MoveKind::Economic, gains) } else { (MoveKind::Voluntary, asked) };
    // Keep the ramp even if this step is blocked, so that it resumes where it was.
    work.keep_ramp(g, split, kind);
    let gate = match kind {
        MoveKind::Economic => economic_gate(g, split, &row, want, &gains, unrest),
        MoveKind::Safety | MoveKind::Voluntary => {
            // A restore begins only after earlier moves have settled, since its goal may still change.
            let since = gains.iter().filter_map(|r| g.restored(split, *r)).max();
            let until = unrest.delays(g, split, &gains, since);
            until.map(|until| (Reason::Unsettled { left: until.since(g.q.now) }, Some(until)))
        }
    };
    match gate.or_else(|| held(g, split)) {
        Some((reason, until)) => work.wait(split, reason, until),
        None => step(g, work, split, goal, kind, &gains),
    }
}

/// How much of `left` the next step moves.
fn stride(g: &Ground, now: &Ledger, split: usize, kind: MoveKind, gains: &[RegionIx], left: u16) -> (u16, Pid) {
    let cap = g.step_cap();
    if kind != MoveKind::Economic || g.q.assume == Assume::MovesFinished || !g.is_weighed(split) {
        return (left.min(cap), Pid::default());
    }
    let headroom = gains.iter().fold(0, |sum, r| sum + now.room(g, split, *r, pid::HEADROOM_MAX - sum));
    pid::step(ramp(g, split, kind).map(|r| r.pid).unwrap_or_default(), headroom, left, cap)
}

/// Moves at most the share cap from the least preferred regions above their goal to the most preferred ones below
/// theirs.
fn step(g: &Ground, work: &mut Work, split: usize, goal: &Ledger, kind: MoveKind, gains: &[RegionIx]) {
    let row = work.now.row(split).to_vec();
    let want = goal.row(split);
    let spare = |now: &Ledger, r: RegionIx| match pinned(g.place(split, r)) {
        true => 0,
        false => now.get(split, r).saturating_sub(want[r.at()]),
    };
    let on_offer: u16 = (0..g.regions).map(|r| spare(&work.now, RegionIx::from(r))).sum();
    let (mut left, pid) = stride(g, &work.now, split, kind, gains, on_offer);
    let mut placed = 0;
    for region in gains {
        if !g.may(split, *region, kind) || g.q.view.held_receivers.contains(region) {
            continue;
        }
        let fits = work.now.room(g, split, *region, left.min(want[region.at()] - row[region.at()]));
        work.now.put(g, split, *region, fits);
        left -= fits;
        placed += fits;
    }
    let mut owed = placed;
    // The goal respects each provider's maximum share, and so must every step: any excess is taken from that provider's
    // other regions first.
    let max = g.q.fleet.classes[g.class_of(split).at()].provider_share_max.get();
    for beyond in [true, false] {
        for region in g.ranked(split).iter().rev() {
            let most = if beyond { work.now.provider_share(g, split, *region).saturating_sub(max) } else { owed };
            let amount = spare(&work.now, *region).min(owed).min(most);
            owed -= work.now.take(g, split, *region, amount);
        }
    }
    let wished: u16 = gains.iter().map(|r| want[r.at()] - row[r.at()]).sum();
    if placed < wished.min(on_offer) && placed < WORTH_STEPPING {
        return undo(g, &mut work.now, split, &row);
    }
    if let Some(rule) = too_few(g, split, &row, &work.now) {
        undo(g, &mut work.now, split, &row);
        return work.wait(split, Reason::Assertion { rule }, None);
    }
    if placed > 0 {
        let more = on_offer > placed && gains.iter().any(|r| want[r.at()] > work.now.get(split, *r));
        if more {
            let (cap, left) = (g.q.fleet.rules.share_cap, g.q.fleet.rules.settle);
            work.wait(split, Reason::ShareCap { cap, left }, Some(g.q.now + left));
        }
        work.stepped(g, split, kind, more.then_some(pid));
    }
}

/// The reason and end time, if automation is paused for this kind of move.
pub(crate) fn paused(g: &Ground, kind: MoveKind) -> Option<(Reason, Option<Mono>)> {
    let view = g.q.view;
    let automation = match kind {
        MoveKind::Safety => &view.intents.automation.safety,
        MoveKind::Economic => &view.intents.automation.economic,
        MoveKind::Voluntary => return None,
    };
    if automation.is_on(view.wall) {
        return None;
    }
    let until = match automation {
        Switch::Paused { until: Some(until), .. } => Some(g.q.now + (*until - view.wall)),
        Switch::On | Switch::Paused { .. } => None,
    };
    Some((Reason::AutomationPaused { kind }, until))
}

/// The reason an economic move must wait, if any.
fn economic_gate(
    g: &Ground,
    split: usize,
    row: &[u16],
    want: &[u16],
    gains: &[RegionIx],
    unrest: &Unrest,
) -> Option<(Reason, Option<Mono>)> {
    let rules = &g.q.fleet.rules;
    if let Some(held) = paused(g, MoveKind::Economic) {
        return Some(held);
    }
    let until = unrest.until(g, split, gains);
    if until.is_some() || unrest.forbids(g, split, gains) {
        return Some((Reason::SafetyFirst, until));
    }
    if is_ramping(g, split, MoveKind::Economic) {
        return None;
    }
    let owed = |r: &RegionIx| g.returning[r.at()] || is_displaced(g, split, *r);
    if !g.is_weighed(split) && !worth(g, split, row, want) && !gains.iter().any(owed) {
        return Some((Reason::NotWorthIt { margin: rules.economic_margin }, None));
    }
    let moved = g.q.state.moved.get(g.class_of(split).at()).copied().flatten()?;
    let free = moved + rules.min_residency;
    (free > g.q.now).then(|| (Reason::MinResidency { left: free.since(g.q.now) }, Some(free)))
}

/// Whether a move is worthwhile. In order: it restores the required number of serving regions, brings a provider's
/// share back under its maximum, serves clients from nearer, or is cheaper by the margin.
fn worth(g: &Ground, split: usize, row: &[u16], want: &[u16]) -> bool {
    let margin = i128::from(g.q.fleet.rules.economic_margin.get());
    let f = g.q.fleet;
    let max = f.classes[g.class_of(split).at()].provider_share_max.get();
    let excess = |row: &[u16]| {
        let mut by = vec![0_u16; f.providers.len()];
        for (r, b) in row.iter().enumerate() {
            by[f.regions[r].provider.at()] += b;
        }
        by.into_iter().map(|b| i128::from(b.saturating_sub(max))).sum::<i128>()
    };
    let far = |row: &[u16]| -> i128 {
        let each = row.iter().enumerate();
        each.map(|(r, b)| i128::from(*b) * i128::from(g.ring(g.group_of(split), RegionIx::from(r)))).sum()
    };
    let cost = |row: &[u16]| -> i128 {
        row.iter().enumerate().map(|(r, b)| i128::from(*b) * f.regions[r].cost_per_million.0).sum()
    };
    let on = |row: &[u16]| row.iter().filter(|b| **b > 0).count();
    if on(row) < g.keep_on(split) && on(want) > on(row) {
        return true;
    }
    // A share difference below a tenth of the margin is noise from rounding and demand.
    if excess(want) + margin / 10 < excess(row) {
        return true;
    }
    let nearer = far(row) - far(want);
    if nearer >= margin {
        return true;
    }
    nearer > -margin && (cost(row) - cost(want)) * 10_000 >= cost(row) * margin && cost(want) < cost(row)
}

/// Schedules a cycle for each time at which an intent expires or a freeze window starts or ends.
fn wake_for_intents(g: &Ground, work: &mut Work) {
    let view = g.q.view;
    let switches = [&view.intents.automation.safety, &view.intents.automation.economic];
    let paused = switches.into_iter().filter_map(|s| match s {
        Switch::Paused { until, .. } => *until,
        Switch::On => None,
    });
    let drains = view.intents.drains.iter().filter_map(|d| d.until);
    let restores = view.intents.restores.iter().map(|r| r.ends());
    let freeze = g.q.fleet.rules.freeze.iter().flat_map(|f| [f.from, f.until]);
    let words = view.intents.api_words.iter().map(|w| w.until);
    let moments = paused.chain(drains).chain(restores).chain(freeze).chain(words);
    for moment in moments.chain(view.intents.ramps_aborted_until) {
        if moment > view.wall {
            work.wake_at(Some(g.q.now + (moment - view.wall).max(Millis(1))));
        }
    }
}
