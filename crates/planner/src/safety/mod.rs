//! The safety tier: moves traffic at once, in one step, out of regions that are Down or forbidden, and brings every
//! region below its limit.
//!
//! It vacates, trims, refills and sheds. Policy, the safety switch and the mass-failure hold restrict it; the share
//! cap, dwell time and freeze windows do not. A returning region receives only load that would otherwise be shed.
//!
//! If every permitted region of a class is Down or Unknown, the last weights stay, and proxies try Unknown regions
//! before those that are Down. A region that passes its checks, and is Down only with its provider, gets the weight
//! instead. The `all_down` alarm is raised only if the weights lead to a region that is Down or unreachable.

mod overflow;
mod provider_share;
mod relocate;

use crate::context::pauses::has_break_glass;
use crate::context::pods::Load;
use crate::context::{Action, Location, LocationStatus, PlanningContext, SplitMode};
use crate::draft::Draft;
use crate::draft::ledger::{ActiveLoads, FillPass, Receivers, add_weights, quantum};
use tidegate_domain::{Bps, MoveKind, Plan, RegionIx, Serving, Weight, apportion};

/// The least gain, in basis points, for which a split that is otherwise unchanged preempts others.
const PREEMPT_GAIN_MIN: u16 = 100;

/// The results of earlier searches for load to preempt, while the splits are placed in sequence.
struct Victims {
    /// By region: no split beyond this position in the sequence has load there, so `preempt` need not look at it.
    tail: Vec<usize>,
    /// The priority and width of the splits for which `load` holds.
    key: (u8, u16),
    /// By region: the load that those splits may preempt, once it is computed. Until their turn ends, only `preempt`
    /// changes it.
    load: Vec<Option<Load>>,
}

/// Runs the tier over every split.
pub(crate) fn run(cx: &PlanningContext, draft: &mut Draft, before_down: Option<&Plan>) {
    for split in cx.sequence.iter().copied() {
        match cx.mode[split] {
            SplitMode::AllDown => fail_open(cx, draft, split, before_down),
            SplitMode::Open => {
                undo_first_moves(cx, draft, split);
                vacate(cx, draft, split);
            }
            SplitMode::WrongJurisdiction | SplitMode::NoRegion => {}
        }
    }
    if cx.safety_on {
        trim(cx, draft);
    }
    place_unplaced(cx, draft);
    // Load that overflows frees headroom in its region, which a class that is shed may be able to use.
    if cx.safety_on && overflow::run(cx, draft) {
        place_unplaced(cx, draft);
    }
    provider_share::run(cx, draft);
}

/// Places the load that no region has, by priority. Whatever remains is shed.
fn place_unplaced(cx: &PlanningContext, draft: &mut Draft) {
    let mut slack = draft.before.rounding_slack(cx);
    let mut victims = Victims { tail: vec![cx.sequence.len(); cx.regions], key: (0, 0), load: vec![None; cx.regions] };
    for split in cx.sequence.iter().copied() {
        if cx.mode[split] == SplitMode::Open {
            refill(cx, draft, split, &mut victims, &slack);
            if draft.before.unplaced[split] > 0 && draft.now.unplaced[split] == 0 {
                draft.before.remove_rounding_slack(cx, split, &mut slack);
            }
        }
    }
    if cx.safety_on {
        relocate::run(cx, draft, &slack);
    }
}

/// Decides whether splits that are recovering from all-down keep their earlier weights.
///
/// The first region to recover can rarely hold all the load, and the others usually follow within moments. The earlier
/// weights therefore stay while every region that they use at least responds, or while the live regions could not hold
/// every class without more shedding, up to a time limit. Meanwhile the data plane avoids dead endpoints on its own.
pub(crate) fn resume_after_all_down(cx: &mut PlanningContext, before_down: Option<&Plan>) {
    if cx.resuming.is_empty() || !cx.awaits_dead_region() {
        return;
    }
    let unplaced_shares = |cx: &PlanningContext| {
        let mut draft = Draft::new(cx);
        run(cx, &mut draft, before_down);
        draft.now.unplaced
    };
    let shed_if_held = unplaced_shares(cx);
    cx.release();
    let shed_if_released = unplaced_shares(cx);
    if shed_if_released.iter().zip(&shed_if_held).any(|(released, held)| released > held) {
        cx.hold();
    }
}

/// Returns a split to its weights from before the first Down, if the mass-failure hold has found that Down to be a false
/// alarm too. Otherwise the hold would keep the traffic half moved.
fn undo_first_moves(cx: &PlanningContext, draft: &mut Draft, split: usize) {
    let undone = &cx.q.health.undone_services;
    let Ok(at) = undone.binary_search_by_key(&cx.service_of(split), |(service, _)| *service) else { return };
    let (_, first_down) = undone[at];
    let snapshot = cx.q.state.before_downs.iter().rfind(|snapshot| cx.safety_on && snapshot.at <= first_down);
    let Some(earlier) = snapshot.and_then(|s| s.plan.split(cx.class_of(split), cx.group_of(split))) else { return };
    let Serving::Routed { shed } = earlier.serving else { return };
    let is_still_open = |weight: &Weight| {
        let region = weight.region;
        region.at() < cx.regions
            && cx.is_candidate(split, region)
            && cx.may(split, region, MoveKind::Safety)
            && cx.location(split, region).drain.is_none()
            && cx.failed_path(split, region).is_none()
    };
    let has_moved = cx.active_split(split).is_some_and(|active| active.weights != earlier.weights);
    if !has_moved || earlier.weights.is_empty() || !earlier.weights.iter().all(is_still_open) {
        return;
    }
    for region in cx.all_regions() {
        draft.now.take(cx, split, region, 10_000);
    }
    add_weights(cx, &mut draft.now, split, &earlier.weights, shed);
    draft.touched[split] = true;
}

/// Removes all load from regions that are Down, unreachable for the split's clients, or no longer permitted.
fn vacate(cx: &PlanningContext, draft: &mut Draft, split: usize) {
    if draft.fresh[split] {
        let stranded: u16 = draft.now.row(split).iter().sum();
        debug_assert_eq!(stranded, 0, "a fresh split has no weights");
        draft.now.unplaced[split] = 10_000;
        draft.touched[split] = true;
    }
    // A split that sheds everything still names a region, and that must not be a lost one either.
    for region in cx.weighted_regions(split) {
        if cx.is_candidate(split, region) && !cx.location(split, region).status.permits(Action::LeaveAtOnce) {
            continue;
        }
        draft.now.unplaced[split] += draft.now.take(cx, split, region, 10_000);
        draft.touched[split] = true;
        draft.vacated[split] = true;
    }
}

/// Fails open when every permitted region is down: keeps the weights from before the first Down, restricted to
/// permitted, undrained regions.
fn fail_open(cx: &PlanningContext, draft: &mut Draft, split: usize, before_down: Option<&Plan>) {
    let class = cx.class_of(split);
    let group = cx.group_of(split);
    let weights_of = |p: Option<&Plan>| p.and_then(|p| p.split(class, group)).map(|s| s.weights.clone());
    // A recovering split already has its earlier weights. The snapshot changes as endpoints return.
    let is_resuming = cx.resuming.binary_search_by_key(&split, |resuming| resuming.split).is_ok();
    let active = weights_of(cx.q.state.plan.as_ref()).unwrap_or_default();
    // So does one whose regions were all Down before. The snapshot also changes as the Downs leave the window.
    let was_down = |w: &Weight| {
        let location = (w.region.at() < cx.regions).then(|| cx.location(split, w.region));
        location.is_some_and(|location| location.status == LocationStatus::Down && location.was_down)
    };
    let has_returned = is_resuming || (!active.is_empty() && active.iter().all(was_down));
    let earlier = if has_returned { Vec::new() } else { weights_of(before_down).unwrap_or_default() };
    let permitted = |r: RegionIx| r.at() < cx.regions && cx.is_candidate(split, r);
    // Do not fail open to pods that have yet to start, since the first one would get all the traffic.
    let running = |r: RegionIx| permitted(r) && !cx.location(split, r).starting;
    let undrained = |r: RegionIx| running(r) && cx.location(split, r).drain.is_none();
    // INVARIANT: if the regions that carry all the traffic are merely Unknown, they keep it, because the earlier
    // regions are known to be down (test `unknown_region_keeps_traffic_taken_from_dead_ones`). The same applies to
    // regions that still serve under an eviction notice.
    let may_live = |p: &Location| p.status == LocationStatus::Unknown || p.evicted_alive;
    let may_be_alive = |w: &Weight| undrained(w.region) && may_live(cx.location(split, w.region));
    if !active.is_empty() && active.iter().all(may_be_alive) {
        return;
    }
    let keeps = |r: RegionIx| running(r) && !must_leave(cx, split, r);
    // A region that is Down only because the rest of its provider is still serves, unlike those that failed.
    let spared = |r: RegionIx| undrained(r) && cx.location(split, r).spared == cx.location(split, r).total;
    let everywhere: Vec<Weight> = cx.all_regions().map(|region| Weight { region, share: Bps::FULL }).collect();
    let options =
        [narrow(&everywhere, spared), narrow(&earlier, undrained), narrow(&active, undrained), narrow(&active, keeps)];
    let weights = options.into_iter().find(|w| !w.is_empty()).unwrap_or_else(|| {
        // Nothing is left, so use the first permitted region. Running pods count first, then being undrained.
        let all: Vec<RegionIx> = cx.ranked(split).iter().copied().filter(|r| permitted(*r)).collect();
        let open = all.iter().min_by_key(|r| (cx.location(split, **r).starting, !undrained(**r)));
        open.map(|r| vec![Weight { region: *r, share: Bps::FULL }]).unwrap_or_default()
    });
    if weights == active && cx.active_split(split).map(|s| s.serving) == Some(Serving::Routed { shed: Bps::ZERO }) {
        return;
    }
    for region in cx.all_regions() {
        draft.now.take(cx, split, region, 10_000);
    }
    add_weights(cx, &mut draft.now, split, &weights, Bps::ZERO);
    draft.touched[split] = true;
}

/// Whether a split that fails open must still leave the region, because another one may be alive.
fn must_leave(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    let may_serve = |r: RegionIx| {
        let location = cx.location(split, r);
        cx.is_candidate(split, r)
            && location.drain.is_none()
            && !location.starting
            && location.status != LocationStatus::Down
            && cx.failed_path(split, r).is_none()
    };
    has_break_glass(cx, cx.class_of(split), region) && cx.all_regions().any(may_serve)
}

/// The weights of the regions to `keep`, scaled to sum to 10,000 again. Empty if there are none.
fn narrow(weights: &[Weight], keep: impl Fn(RegionIx) -> bool) -> Vec<Weight> {
    let retained: Vec<&Weight> = weights.iter().filter(|w| keep(w.region)).collect();
    let amounts: Vec<u64> = retained.iter().map(|w| u64::from(w.share.get())).collect();
    let shares = apportion(&amounts);
    retained.iter().zip(shares).map(|(w, share)| Weight { region: w.region, share }).collect()
}

/// Removes the excess from every region above its limit, lowest priority first.
fn trim(cx: &PlanningContext, draft: &mut Draft) {
    let mut exact: Option<ActiveLoads> = None;
    let rewritten = cx.sequence.iter().any(|s| cx.mode[*s] == SplitMode::AllDown && draft.touched[*s]);
    for split in cx.sequence.iter().rev().copied() {
        if cx.mode[split] == SplitMode::AllDown || quantum(cx, split) == 0 {
            continue;
        }
        for region in cx.all_regions() {
            if draft.now.get(split, region) == 0 || cx.location(split, region).status == LocationStatus::Held {
                continue;
            }
            let over = draft.now.over(cx, split, region);
            if over == 0 {
                continue;
            }
            // The ledger rounds existing load up. If the plan's exact load is within the limit, nothing has to move.
            let exact_loads = exact.get_or_insert_with(|| ActiveLoads::of(cx));
            if rewritten || exact_loads.is_over(cx, split, region) {
                let amount = over.div_ceil(quantum(cx, split)).min(10_000) as u16;
                draft.now.unplaced[split] += draft.now.take(cx, split, region, amount);
                draft.touched[split] = true;
            }
        }
    }
}

/// Places the split's unplaced load. Whatever remains is shed.
fn refill(cx: &PlanningContext, draft: &mut Draft, split: usize, victims: &mut Victims, slack: &[Load]) {
    let unplaced = draft.now.unplaced[split];
    let touched = draft.touched[split];
    let held = cx.is_held(cx.service_of(split)) && !draft.fresh[split] && !draft.vacated[split];
    // A cell is granted quota for the load that it sheds, and must be able to use it during a hold or a pause too.
    let has_quotas = cx.q.view.cell.is_some();
    if unplaced == 0 || (held && !has_quotas) {
        return;
    }
    if draft.fresh[split] {
        return first_weights(cx, draft, split, victims);
    }
    let pass = |capped, to| FillPass { kind: MoveKind::Safety, capped, to };
    let row: Vec<u16> = draft.now.row(split).to_vec();
    let mut left = unplaced;
    let is_evicted = |r: &RegionIx| draft.before.get(split, *r) > 0 && cx.location(split, *r).evicted > 0;
    if cx.q.fleet.is_single_site(cx.class_of(split)) {
        left -= draft.now.fill_one(cx, split, left, pass(false, Receivers::Settled));
    } else if touched && cx.ranked(split).iter().any(is_evicted) {
        left -= draft.now.scatter(cx, split, left, pass(true, Receivers::Settled));
    }
    for capped in [true, false] {
        left -= draft.now.fill(cx, split, left, pass(capped, Receivers::Settled));
    }
    if !held {
        left -= preempt(cx, draft, split, left, touched, victims);
    }
    // Load that would otherwise be shed goes to returning regions immediately, without a ramp.
    left -= draft.now.fill(cx, split, left, pass(false, Receivers::Returning));
    left -= draft.now.fill(cx, split, left, pass(false, Receivers::Slow));
    if has_quotas {
        left -= draft.now.fill(cx, split, left, pass(false, Receivers::Listed));
    }
    if touched || draft.now.worth_filling(cx, split, &row, unplaced, slack) {
        draft.now.unplaced[split] = left;
        draft.touched[split] |= left != unplaced;
        return;
    }
    for region in cx.all_regions() {
        let gained = draft.now.get(split, region) - row[region.at()];
        draft.now.take(cx, split, region, gained);
    }
}

/// Computes the first weights of a split that has none yet. Unknown regions may be used.
fn first_weights(cx: &PlanningContext, draft: &mut Draft, split: usize, victims: &mut Victims) {
    let mut left = draft.now.unplaced[split];
    let pass = FillPass { kind: MoveKind::Economic, capped: true, to: Receivers::FitOrUnknown };
    for kind in [MoveKind::Economic, MoveKind::Safety] {
        for capped in [true, false] {
            left -= draft.now.fill(cx, split, left, FillPass { kind, capped, to: Receivers::FitOrUnknown });
        }
    }
    left -= preempt(cx, draft, split, left, true, victims);
    left -= draft.now.fill(cx, split, left, FillPass { kind: MoveKind::Safety, capped: false, to: Receivers::Slow });
    draft.now.unplaced[split] = left;
    draft.now.spread(cx, split, pass);
}

/// Frees headroom by preempting lower-priority classes (or, at equal priority, those with more usable regions), lowest
/// first. Their load becomes unplaced and is planned after this split.
fn preempt(
    cx: &PlanningContext,
    draft: &mut Draft,
    split: usize,
    want: u16,
    touched: bool,
    victims: &mut Victims,
) -> u16 {
    let per_basis_point = quantum(cx, split);
    let key = |s: usize| (cx.priority(s), cx.width[s]);
    let mut left = want;
    if want == 0 || per_basis_point == 0 {
        return 0;
    }
    if victims.key != key(split) {
        victims.key = key(split);
        victims.load.fill(None);
    }
    for region in cx.displacement_order(split) {
        let location = cx.location(split, *region);
        let fit = location.status.permits(Action::Receive) && location.drain.is_none();
        let open = !cx.q.view.held_receivers.contains(region);
        if left == 0 || !fit || !open || !cx.may(split, *region, MoveKind::Safety) {
            continue;
        }
        // An otherwise unchanged split preempts others only for a significant gain.
        let desired = left;
        let preemptible_load = || {
            let after = cx.sequence.iter().rev().take_while(|v| key(**v) > key(split));
            after.map(|v| quantum(cx, *v) * u128::from(draft.now.get(*v, *region))).sum::<u128>()
        };
        let least = per_basis_point * Load::from(PREEMPT_GAIN_MIN);
        if !touched
            && (desired < PREEMPT_GAIN_MIN || *victims.load[region.at()].get_or_insert_with(preemptible_load) < least)
        {
            continue;
        }
        let mut at = victims.tail[region.at()];
        let mut passed_over = false;
        while at > 0 && draft.now.headroom(cx, split, *region, desired) < desired {
            let victim = cx.sequence[at - 1];
            if key(victim) <= key(split) {
                break;
            }
            let victim_share = draft.now.get(victim, *region);
            let stays =
                cx.mode[victim] == SplitMode::AllDown || cx.location(victim, *region).status == LocationStatus::Held;
            let victim_quantum = quantum(cx, victim);
            if victim_share == 0 || stays || victim_quantum == 0 {
                at -= 1;
                continue;
            }
            // Preempting another service helps only up to the capacity of this service's own live endpoints.
            let own_headroom = draft.now.backend_headroom(cx, split, *region, false);
            let sibling = cx.backend_of(victim) == cx.backend_of(split);
            let most = if sibling { desired } else { (own_headroom / per_basis_point).min(u128::from(desired)) as u16 };
            let fits = draft.now.headroom(cx, split, *region, desired);
            if most <= fits {
                passed_over = true;
                // Only a class with the same endpoints could still make room.
                let own_load = per_basis_point * Load::from(draft.now.get(split, *region));
                if draft.now.backend_load(cx, split, *region) == own_load {
                    break;
                }
                at -= 1;
                continue;
            }
            let missing = per_basis_point * u128::from(most - fits);
            let amount = missing.div_ceil(victim_quantum).min(u128::from(victim_share)) as u16;
            let taken = draft.now.take(cx, victim, *region, amount);
            draft.now.unplaced[victim] += taken;
            draft.touched[victim] = true;
            if let Some(load) = &mut victims.load[region.at()] {
                *load -= victim_quantum * Load::from(taken);
            }
        }
        if !passed_over {
            victims.tail[region.at()] = at;
        }
        let fits = draft.now.headroom(cx, split, *region, desired);
        draft.now.put(cx, split, *region, fits);
        left -= fits;
    }
    want - left
}
