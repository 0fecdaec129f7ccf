//! The paced tiers, which move traffic in steps: voluntary moves such as drains, and economic moves including failback.
//!
//! Enforces the share cap, settle time, dwell time, freeze windows and automation switches. It never touches a split
//! that the safety tier moved in this cycle.
//!
//! `goal` and `cost_goal` say where a split should end up, and `pid` sizes an economic step. `unsettled`, `reversals`
//! and `follow` can each refuse a step, and `break_glass` bypasses them. `failback` remembers what has to move back,
//! and `detour` moves it back at once if the fault was short.
//!
//! Economic moves also wait during a stall. When a service fails in a region, the headroom that it leaves is kept for
//! it for `minDwell`, unless a cost decision or a failback needs it.

mod break_glass;
pub(crate) mod cost_goal;
pub(crate) mod detour;
pub(crate) mod failback;
pub(crate) mod follow;
mod goal;
mod pid;
pub(crate) mod reversals;
mod unsettled;

use crate::context::pauses::{Blocker, last_step_settling, paused, step_blocker, steps_paused};
use crate::context::pods::Assume;
use crate::context::previous::{comes_back, is_displaced, is_ramping, ramp};
use crate::context::{Location, LocationStatus, PlanQuery, PlanningContext, SplitMode};
use crate::draft::Draft;
use crate::draft::ledger::{ChangedRegions, FillPass, Ledger, Receivers, changed, drained, pinned, share_where};
use crate::health::is_watched_by_minority;
use cost_goal::{is_stepping, returning_shares};
use follow::follows;
use goal::{target, target_ignoring_apis, within_share_max};
use tidegate_domain::{AutomationSwitch, Millis, Mono, MoveKind, PidState, Reason, RegionIx, StayReason, Wall};
use unsettled::UnsettledMoves;

/// Minimum size of a partial step, in basis points. Anything smaller is rounding noise and would flap.
const PARTIAL_STEP_MIN: u16 = 100;
/// The rule that is reported when a step away from a region cannot be placed in full.
const NO_HEADROOM: &str = "the other regions cannot hold the rest";

/// Runs drains, restores and economic moves. One step may free headroom that another split is waiting for, so this
/// repeats until nothing moves. Each split steps at most once.
pub(crate) fn run(cx: &PlanningContext, draft: &mut Draft) {
    wake_for_intents(cx, draft);
    let unsettled = UnsettledMoves::of(cx, draft);
    loop {
        let goal = target(cx, &draft.now);
        let before = draft.step_count();
        for split in cx.sequence.iter().copied().filter(|s| cx.mode[*s] == SplitMode::Open) {
            if draft.has_stepped(split) {
                step_towards_goal(cx, draft, split, &goal, &unsettled);
                continue;
            }
            draft.waits[split].clear();
            if break_glass::evacuate(cx, draft, split) {
                continue;
            }
            if must_leave_in_a_pause(cx, &draft.now, split) {
                step_away(cx, draft, split, &unsettled, last_step_settling(cx, split), |p| p.fails_requests);
            } else if drained(cx, &draft.now, split) > 0 {
                step_away(cx, draft, split, &unsettled, step_blocker(cx, split), |p| p.drain.is_some());
            } else if cx.any_slow && share_where(cx, &draft.now, split, |p| p.gray) > 0 {
                // Like a safety move, this is triggered by verdicts alone, so the safety switch pauses it.
                match paused(cx, MoveKind::Safety) {
                    Some(Blocker { reason, until }) => draft.wait(split, reason, until),
                    None => step_away(cx, draft, split, &unsettled, step_blocker(cx, split), |p| p.gray),
                }
            } else if !draft.fresh[split] {
                step_towards_goal(cx, draft, split, &goal, &unsettled);
            }
        }
        if draft.step_count() == before {
            report_api_blocks(cx, draft);
            draft.goal = Some(goal);
            return;
        }
    }
}

/// Whether paced steps are held, but the split is in a region that fails most requests. Leaving that is a matter of
/// safety, so only the safety switch holds it.
fn must_leave_in_a_pause(cx: &PlanningContext, now: &Ledger, split: usize) -> bool {
    cx.any_slow
        && steps_paused(cx).is_some()
        && paused(cx, MoveKind::Safety).is_none()
        && share_where(cx, now, split, |p| p.fails_requests) > 0
}

/// The first matching region, in the split's order, that cannot change because its provider's API is impaired.
fn frozen_at(cx: &PlanningContext, split: usize, matches_location: impl Fn(RegionIx) -> bool) -> Option<Reason> {
    let frozen = cx.ranked(split).iter().copied().find(|r| cx.location(split, *r).frozen && matches_location(*r))?;
    Some(Reason::ApiImpaired { provider: cx.q.fleet.provider_of(frozen) })
}

/// Reports the moves that are blocked only by an impaired provider API.
fn report_api_blocks(cx: &PlanningContext, draft: &mut Draft) {
    if !cx.any_frozen {
        return;
    }
    let unblocked_goal = target_ignoring_apis(cx, &draft.now);
    for split in cx.sequence.iter().copied().filter(|s| cx.mode[*s] == SplitMode::Open) {
        let row = draft.now.row(split);
        let want = unblocked_goal.row(split);
        let differs = |r: RegionIx| row[r.at()] != want[r.at()];
        let owed = |r: &RegionIx| {
            let requested = cx.restored(split, *r).is_some() || cx.returning[r.at()] || is_displaced(cx, split, *r);
            want[r.at()] > row[r.at()] && requested
        };
        let ramping = [MoveKind::Voluntary, MoveKind::Economic].iter().any(|k| is_ramping(cx, split, *k));
        let wanted = ramping || cx.ranked(split).iter().any(owed) || is_worthwhile(cx, split, row, want);
        if wanted
            && let Some(reason) = frozen_at(cx, split, differs)
            && !draft.waits[split].contains(&reason)
        {
            draft.wait(split, reason, None);
        }
    }
}

/// Takes one step away from the matching regions, which are drained or Degraded.
fn step_away(
    cx: &PlanningContext,
    draft: &mut Draft,
    split: usize,
    unsettled: &UnsettledMoves,
    blocker: Option<Blocker>,
    matches_location: impl Fn(&Location) -> bool,
) {
    if draft.was_moved(split) {
        return;
    }
    // Keep the ramp even if this step is blocked, so that it resumes where it was.
    draft.keep_ramp(cx, split, MoveKind::Voluntary);
    if let Some(Blocker { reason, until }) = blocker {
        return draft.wait(split, reason, until);
    }
    let original = draft.now.row(split).to_vec();
    if let Some(reason) = frozen_at(cx, split, |r| matches_location(cx.location(split, r)) && original[r.at()] > 0) {
        draft.wait(split, reason, None);
    }
    let matches_location = |p: &Location| matches_location(p) && !p.frozen;
    let to_move = share_where(cx, &draft.now, split, matches_location);
    if to_move == 0 {
        return;
    }
    let step = to_move.min(cx.step_cap());
    let placed = shift_away(cx, draft, split, step, matches_location);
    let is_too_small = placed < step && placed < PARTIAL_STEP_MIN;
    if let Some(Blocker { reason, until }) =
        refusal_of_step_away(cx, split, &original, &draft.now, unsettled, is_too_small)
    {
        draft.now.restore_row(cx, split, &original);
        return draft.wait(split, reason, until);
    }
    if placed < step {
        draft.wait(split, Reason::Assertion { rule: NO_HEADROOM.to_owned() }, None);
    } else if to_move > step {
        let cap = cx.q.fleet.rules.share_cap;
        let left = cx.q.fleet.rules.settle;
        draft.wait(split, Reason::ShareCap { cap, left }, Some(cx.q.now + left));
    }
    if placed > 0 {
        draft.stepped(cx, split, MoveKind::Voluntary, (to_move > placed).then(PidState::default));
    }
}

/// The reason to undo the step that took the split from the row `before` to its row in `after`, if any.
fn refusal_of_step_away(
    cx: &PlanningContext,
    split: usize,
    before: &[u16],
    after: &Ledger,
    unsettled: &UnsettledMoves,
    is_too_small: bool,
) -> Option<Blocker> {
    let ChangedRegions { gains, losses } = changed(before, after.row(split));
    // A drain begins only after earlier moves have settled, since the headroom that it needs may still be changing.
    if let Some(until) = unsettled.delays(cx, split, &gains, drained_since(cx, split, before)) {
        return Some(settling(cx, until));
    }
    if let Some(blocker) = reversals::blocker(cx, split, &gains) {
        return Some(blocker);
    }
    let rule = match follows(cx, split, &losses, &gains) {
        Some(rule) => rule,
        None if is_too_small => NO_HEADROOM.to_owned(),
        None => too_few(cx, split, before, after)?,
    };
    Some(Blocker { reason: Reason::Assertion { rule }, until: None })
}

/// The wait for earlier moves that settle at `until`.
fn settling(cx: &PlanningContext, until: Mono) -> Blocker {
    Blocker { reason: Reason::Unsettled { left: until.since(cx.q.now) }, until: Some(until) }
}

/// Moves up to `step` from the matching regions to others, and returns how much was placed. The rest stays.
fn shift_away(
    cx: &PlanningContext,
    draft: &mut Draft,
    split: usize,
    step: u16,
    matches_location: impl Fn(&Location) -> bool,
) -> u16 {
    let pass = |capped, to| FillPass { kind: MoveKind::Voluntary, capped, to };
    // Remove the load first, so that it no longer counts towards its provider's share and may stay in that provider.
    let mut taken = Vec::new();
    let mut left = step;
    for region in cx.ranked(split).iter().rev().filter(|r| matches_location(cx.location(split, **r))) {
        let amount = draft.now.take(cx, split, *region, left);
        left -= amount;
        taken.push((*region, amount));
    }
    let mut placed = 0;
    for p in [pass(true, Receivers::Settled), pass(false, Receivers::Settled), pass(false, Receivers::Fit)] {
        placed += draft.now.fill(cx, split, step - placed, p);
    }
    let mut stays = step - placed;
    for (region, amount) in taken.into_iter().rev() {
        let back = amount.min(stays);
        draft.now.put(cx, split, region, back);
        stays -= back;
    }
    placed
}

/// Describes the violation if a step would leave too few serving regions.
fn too_few(cx: &PlanningContext, split: usize, before: &[u16], after: &Ledger) -> Option<String> {
    let serving = |row: &[u16], above: u16| row.iter().filter(|b| **b > above).count();
    let keep = cx.min_regions(split).min(serving(before, 0));
    // A shed split gives up one basis point per region to rounding.
    let left = serving(after.row(split), u16::from(after.unplaced[split] > 0));
    (left < keep).then(|| format!("at least {keep} regions stay on, {left} would be left"))
}

/// When the latest drain that affects the split's weights was requested.
fn drained_since(cx: &PlanningContext, split: usize, row: &[u16]) -> Option<Wall> {
    let drains = (0..cx.regions).filter(|r| row[*r] > 0).filter_map(|r| cx.location(split, RegionIx::from(r)).drain);
    let requested = |id: u64| cx.q.view.intents.drains.iter().find(|d| d.id == id).map(|d| d.at);
    drains.filter_map(requested).max()
}

/// Takes one step towards the goal: the end of a detour, a restore that an operator requested, or an economic move.
fn step_towards_goal(cx: &PlanningContext, draft: &mut Draft, split: usize, goal: &Ledger, unsettled: &UnsettledMoves) {
    let allowed_goal = within_share_max(cx, split, &draft.now, goal);
    let want: &[u16] = &allowed_goal;
    let gains = gaining_regions(cx, split, draft.now.row(split), want);
    for region in &gains {
        draft.pending[region.at()] = true;
    }
    if !draft.has_stepped(split) && detour::step(cx, draft, split) {
        return;
    }
    let by_cost = cx.is_cost_managed(split) && returning_shares(cx, split, &draft.now).is_empty();
    if by_cost && gains.is_empty() && !draft.has_stepped(split) {
        if !draft.was_moved(split) && cx.q.fleet.economics.as_ref().is_some_and(|e| is_stepping(cx, split, e.tick)) {
            draft.keep_ramp(cx, split, MoveKind::Economic);
        }
        // A decision that refuses a better layout is what the split waits for.
        if let Some(decision) = cx.cost_decision(split)
            && decision.stay.as_ref().is_some_and(|stay| *stay != StayReason::Best)
        {
            draft.waits[split].push(Reason::Cost(Box::new(decision.clone())));
        }
        return;
    }
    let unknown_or_frozen = |r: &RegionIx| {
        let location = cx.location(split, *r);
        location.frozen || (cx.is_candidate(split, *r) && location.status == LocationStatus::Unknown)
    };
    let stalled = cx.any_unavailable && gains.is_empty() && !draft.was_moved(split);
    let has_ramp = || is_ramping(cx, split, MoveKind::Economic) || is_ramping(cx, split, MoveKind::Voluntary);
    if stalled && has_ramp() && cx.ranked(split).iter().any(unknown_or_frozen) {
        // The goal omits regions that are Unknown, as just after a restart, or frozen. That must not end a ramp.
        draft.keep_ramp(cx, split, MoveKind::Economic);
        draft.keep_ramp(cx, split, MoveKind::Voluntary);
    }
    if gains.is_empty() || draft.was_moved(split) || draft.has_stepped(split) || drained(cx, &draft.now, split) > 0 {
        return;
    }
    let is_requested = |r: &RegionIx| cx.restored(split, *r).is_some() || comes_back(cx, split, *r);
    let requested: Vec<RegionIx> = gains.iter().copied().filter(|r| !by_cost && is_requested(r)).collect();
    if requested.is_empty() && !by_cost && cx.is_cost_managed(split) && cx.q.fleet.optimises() {
        return;
    }
    let kind = if requested.is_empty() { MoveKind::Economic } else { MoveKind::Voluntary };
    let gains = if requested.is_empty() { gains } else { requested };
    // Keep the ramp even if this step is blocked, so that it resumes where it was.
    draft.keep_ramp(cx, split, kind);
    if returns_from_drill(cx, kind, &gains) {
        return step(cx, draft, split, want, kind, &gains);
    }
    let gate = match kind {
        MoveKind::Economic => {
            let row = draft.now.row(split);
            economic_gate(cx, split, row, want, &gains, unsettled).or_else(|| unwatched_receiver(cx, &gains))
        }
        MoveKind::Safety | MoveKind::Voluntary => {
            // A restore begins only after earlier moves have settled, since its goal may still change.
            let since = gains.iter().filter_map(|r| cx.restored(split, *r)).max();
            unsettled.delays(cx, split, &gains, since).map(|until| settling(cx, until))
        }
    };
    match gate.or_else(|| step_blocker(cx, split)).or_else(|| reversals::blocker(cx, split, &gains)) {
        Some(Blocker { reason, until }) => draft.wait(split, reason, until),
        None => step(cx, draft, split, want, kind, &gains),
    }
}

/// Whether the move undoes a drill that has harmed users. Nothing paces or holds that.
fn returns_from_drill(cx: &PlanningContext, kind: MoveKind, gains: &[RegionIx]) -> bool {
    let Some(drilled) = cx.q.view.entries.aborted_drill else { return false };
    kind == MoveKind::Voluntary && gains.iter().all(|region| drilled.covers(cx.q.fleet, *region))
}

/// The regions that have more in `want` than in `row`, in the split's order of preference.
fn gaining_regions(cx: &PlanningContext, split: usize, row: &[u16], want: &[u16]) -> Vec<RegionIx> {
    // Most splits are at their goal, and comparing whole rows is faster than looking up each region.
    if row == want {
        return Vec::new();
    }
    cx.ranked(split).iter().copied().filter(|r| want[r.at()] > row[r.at()]).collect()
}

/// How much of `left` the next step moves.
fn step_size(
    cx: &PlanningContext,
    now: &Ledger,
    split: usize,
    kind: MoveKind,
    gains: &[RegionIx],
    left: u16,
) -> (u16, PidState) {
    if returns_from_drill(cx, kind, gains) {
        return (left, PidState::default());
    }
    let cap = cx.step_cap();
    if kind != MoveKind::Economic || cx.q.assume == Assume::MovesFinished || !cx.is_cost_managed(split) {
        return (left.min(cap), PidState::default());
    }
    let mut headroom = 0_u16;
    for region in gains {
        headroom += now.headroom(cx, split, *region, pid::HEADROOM_MAX - headroom);
    }
    let previous = ramp(cx, split, kind).map(|running| running.pid).unwrap_or_default();
    pid::step(previous, headroom, left, cap)
}

/// Moves at most the share cap from the least preferred regions above their goal to the most preferred ones below it.
fn step(cx: &PlanningContext, draft: &mut Draft, split: usize, want: &[u16], kind: MoveKind, gains: &[RegionIx]) {
    let row = draft.now.row(split).to_vec();
    let spare = |now: &Ledger, r: RegionIx| {
        if pinned(cx.location(split, r)) { 0 } else { now.get(split, r).saturating_sub(want[r.at()]) }
    };
    let movable: u16 = (0..cx.regions).map(|r| spare(&draft.now, RegionIx::from(r))).sum();
    let (mut left, pid) = step_size(cx, &draft.now, split, kind, gains, movable);
    let mut placed = 0;
    for region in gains {
        if !cx.may(split, *region, kind) || cx.q.view.held_receivers.contains(region) {
            continue;
        }
        let fits = draft.now.headroom(cx, split, *region, left.min(want[region.at()] - row[region.at()]));
        draft.now.put(cx, split, *region, fits);
        left -= fits;
        placed += fits;
    }
    let mut owed = placed;
    // The goal respects each provider's maximum share, and so must every step: any excess is taken from that provider's
    // other regions first.
    let max = cx.q.fleet.classes[cx.class_of(split).at()].provider_share_max.get();
    for excess_only in [true, false] {
        for region in cx.ranked(split).iter().rev() {
            let most =
                if excess_only { draft.now.provider_share(cx, split, *region).saturating_sub(max) } else { owed };
            let amount = spare(&draft.now, *region).min(owed).min(most);
            owed -= draft.now.take(cx, split, *region, amount);
        }
    }
    let desired: u16 = gains.iter().map(|r| want[r.at()] - row[r.at()]).sum();
    if placed < desired.min(movable) && placed < PARTIAL_STEP_MIN {
        return draft.now.restore_row(cx, split, &row);
    }
    if let Some(rule) = too_few(cx, split, &row, &draft.now) {
        draft.now.restore_row(cx, split, &row);
        return draft.wait(split, Reason::Assertion { rule }, None);
    }
    if placed > 0 {
        let more = movable > placed && gains.iter().any(|r| want[r.at()] > draft.now.get(split, *r));
        if more {
            let cap = cx.q.fleet.rules.share_cap;
            let left = cx.q.fleet.rules.settle;
            draft.wait(split, Reason::ShareCap { cap, left }, Some(cx.q.now + left));
        }
        draft.stepped(cx, split, kind, more.then_some(pid));
    }
}

/// The reason an economic move must wait, if any.
fn economic_gate(
    cx: &PlanningContext,
    split: usize,
    row: &[u16],
    want: &[u16],
    gains: &[RegionIx],
    unsettled: &UnsettledMoves,
) -> Option<Blocker> {
    let rules = &cx.q.fleet.rules;
    if let Some(held) = paused(cx, MoveKind::Economic) {
        return Some(held);
    }
    let until = unsettled.until(cx, split, gains);
    if until.is_some() || unsettled.forbids(cx, split, gains) {
        return Some(Blocker { reason: Reason::SafetyFirst, until });
    }
    if is_ramping(cx, split, MoveKind::Economic) {
        return None;
    }
    let owed = |r: &RegionIx| cx.returning[r.at()] || is_displaced(cx, split, *r);
    if !cx.is_cost_managed(split) && !gains.iter().any(owed) {
        if !is_worthwhile(cx, split, row, want) {
            return Some(Blocker { reason: Reason::BelowMargin { margin: rules.economic_margin }, until: None });
        }
        if let Some(until) = unsettled.reserved_until(cx, gains) {
            return Some(Blocker { reason: Reason::SafetyFirst, until: Some(until) });
        }
    }
    let moved = cx.q.state.moved.get(cx.class_of(split).at()).copied().flatten()?;
    let dwell_ends = moved + rules.min_dwell;
    if dwell_ends <= cx.q.now {
        return None;
    }
    Some(Blocker { reason: Reason::DwellTime { left: dwell_ends.since(cx.q.now) }, until: Some(dwell_ends) })
}

/// Refuses an economic step into a region that too few probers watch. One prober keeps a region Healthy, as after a
/// pause of the machines. That is enough to leave traffic there, but not to send more by choice.
fn unwatched_receiver(cx: &PlanningContext, gains: &[RegionIx]) -> Option<Blocker> {
    let PlanQuery { fleet, view, now, .. } = cx.q;
    let region = gains.iter().find(|region| is_watched_by_minority(fleet, view, **region, now))?;
    let rule = format!("fewer than half of the probers outside {} can vote on it", fleet.regions[region.at()].name);
    Some(Blocker { reason: Reason::Assertion { rule }, until: None })
}

/// Whether a move is worthwhile. In order: it restores the required number of serving regions, brings a provider's
/// share back under its maximum, serves clients from nearer, or is cheaper by the margin.
fn is_worthwhile(cx: &PlanningContext, split: usize, row: &[u16], want: &[u16]) -> bool {
    let margin = i128::from(cx.q.fleet.rules.economic_margin.get());
    let now = LayoutScore::of(cx, split, row);
    let goal = LayoutScore::of(cx, split, want);
    if now.serving < cx.min_regions(split) && goal.serving > now.serving {
        return true;
    }
    // A share difference below a tenth of the margin is noise from rounding and demand.
    if goal.excess + margin / 10 < now.excess {
        return true;
    }
    let nearer = now.distance - goal.distance;
    if nearer >= margin {
        return true;
    }
    if nearer <= -margin {
        return false;
    }
    let saving = now.cost - goal.cost;
    saving > 0 && saving * 10_000 >= now.cost * margin
}

/// The figures by which [`is_worthwhile`] compares two rows of a split.
struct LayoutScore {
    /// The number of regions with a share.
    serving: usize,
    /// The basis points by which providers exceed the class's maximum share.
    excess: i128,
    /// The sum of each region's share times its ring.
    distance: i128,
    /// The sum of each region's share times its configured cost.
    cost: i128,
}

impl LayoutScore {
    fn of(cx: &PlanningContext, split: usize, row: &[u16]) -> Self {
        let fleet = cx.q.fleet;
        let mut score = Self { serving: 0, excess: 0, distance: 0, cost: 0 };
        let mut by_provider = vec![0_u16; fleet.providers.len()];
        for (r, share) in row.iter().copied().enumerate().filter(|(_, share)| *share > 0) {
            by_provider[fleet.regions[r].provider.at()] += share;
            score.serving += 1;
            score.distance += i128::from(share) * i128::from(cx.ring(cx.group_of(split), RegionIx::from(r)));
            score.cost += i128::from(share) * fleet.regions[r].cost_per_million.0;
        }
        let max = fleet.classes[cx.class_of(split).at()].provider_share_max.get();
        score.excess = by_provider.into_iter().map(|share| i128::from(share.saturating_sub(max))).sum();
        score
    }
}

/// Schedules a cycle for each time at which an intent expires or a freeze window starts or ends.
fn wake_for_intents(cx: &PlanningContext, draft: &mut Draft) {
    let view = cx.q.view;
    let switches = [&view.intents.automation.safety, &view.intents.automation.economic];
    let paused = switches.into_iter().filter_map(|s| match s {
        AutomationSwitch::Paused { until, .. } => *until,
        AutomationSwitch::On => None,
    });
    let drains = view.intents.drains.iter().filter_map(|d| d.until);
    let restores = view.intents.restores.iter().map(|r| r.expires_at());
    let freeze = cx.q.fleet.rules.freeze.iter().flat_map(|f| [f.from, f.until]);
    let overrides = view.intents.api_overrides.iter().map(|w| w.until);
    let moments = paused.chain(drains).chain(restores).chain(freeze).chain(overrides);
    for moment in moments.chain(view.intents.ramps_aborted_until) {
        if moment > view.wall {
            draft.wake_at(Some(cx.q.now + (moment - view.wall).max(Millis(1))));
        }
    }
}
