//! The safety tier: immediately moves traffic, in one step, away from regions that are Down or forbidden, and below
//! every limit.
//!
//! It vacates, trims, refills and sheds. Policy, the safety switch and the mass-failure hold restrict it; the share
//! cap, dwell time and freeze windows do not. A returning region receives only load that would otherwise be shed.

use crate::ledger::{Pass, Receivers, Standing, lay_weights, quantum};
use crate::place::{Case, Ground, Place, Stand};
use crate::pods::Load;
use crate::relocate;
use crate::work::Work;
use tidegate_domain::{Bps, MoveKind, Plan, RegionIx, Serving, Weight, apportion};

/// Runs the tier over every split.
pub(crate) fn run(g: &Ground, work: &mut Work, before_down: Option<&Plan>) {
    for split in g.sequence.clone() {
        match g.case[split] {
            Case::AllDown => hold_open(g, work, split, before_down),
            Case::Open => vacate(g, work, split),
            Case::WrongJurisdiction | Case::NoPlace => {}
        }
    }
    if g.safety_on {
        trim(g, work);
    }
    let mut noise = work.before.noise(g);
    let mut tail = vec![g.sequence.len(); g.regions];
    for split in g.sequence.clone() {
        if g.case[split] == Case::Open {
            refill(g, work, split, &mut tail, &noise);
            if work.before.loose[split] > 0 && work.now.loose[split] == 0 {
                work.before.quieten(g, split, &mut noise);
            }
        }
    }
    if g.safety_on {
        relocate::run(g, work, &noise);
    }
}

/// Decides whether splits that are recovering from all-down keep their earlier weights.
///
/// The first region to recover can rarely hold all the load, and the others usually follow within moments. The earlier
/// weights therefore stay while every region that they use at least responds, or while the live regions could not hold
/// every class without more shedding, up to a time limit. Meanwhile the data plane avoids dead endpoints on its own.
pub(crate) fn wake_up(g: &mut Ground, before_down: Option<&Plan>) {
    if g.waking.is_empty() || !g.waits_in_vain() {
        return;
    }
    let outcome = |g: &Ground| {
        let mut work = Work::new(g);
        run(g, &mut work, before_down);
        work.now.loose
    };
    let held = outcome(g);
    g.release();
    let released = outcome(g);
    if released.iter().zip(&held).any(|(r, h)| r > h) {
        g.hold();
    }
}

/// Removes all load from regions that are Down, unreachable for the split's clients, or no longer permitted.
fn vacate(g: &Ground, work: &mut Work, split: usize) {
    if work.fresh[split] {
        let stranded: u16 = work.now.row(split).iter().sum();
        debug_assert_eq!(stranded, 0, "a fresh split has no weights");
        work.now.loose[split] = 10_000;
        work.touched[split] = true;
    }
    // A split that sheds everything still names a region, and that must not be a lost one either.
    for region in standing_regions(g, split) {
        if g.lawful(split, region) && !matches!(g.place(split, region).stand, Stand::Out | Stand::Cut) {
            continue;
        }
        work.now.loose[split] += work.now.take(g, split, region, 10_000);
        work.touched[split] = true;
        work.vacated[split] = true;
    }
}

/// Regions with weight in the active plan, including those with zero load.
fn standing_regions(g: &Ground, split: usize) -> Vec<RegionIx> {
    let plan = g.q.state.plan.as_ref();
    let old = plan.and_then(|p| p.split(g.class_of(split), g.group_of(split)));
    old.map(|s| s.weights.iter().map(|w| w.region).collect()).unwrap_or_default()
}

/// Fails open when every permitted region is down: keeps the weights from before the first Down, restricted to
/// permitted, undrained regions.
fn hold_open(g: &Ground, work: &mut Work, split: usize, before_down: Option<&Plan>) {
    let (class, group) = (g.class_of(split), g.group_of(split));
    let weights_of = |p: Option<&Plan>| p.and_then(|p| p.split(class, group)).map(|s| s.weights.clone());
    let earlier = weights_of(before_down).unwrap_or_default();
    let standing = weights_of(g.q.state.plan.as_ref()).unwrap_or_default();
    let lawful = |r: RegionIx| r.at() < g.regions && g.lawful(split, r);
    // Do not fail open to pods that have yet to start, since the first one would get all the traffic.
    let running = |r: RegionIx| lawful(r) && !g.place(split, r).starting;
    let undrained = |r: RegionIx| running(r) && g.place(split, r).drain.is_none();
    // INVARIANT: if the regions that carry all the traffic are merely Unknown, they keep it, because the earlier
    // regions are known to be down (`tests/planner.rs`, `what_is_out_of_sight_keeps_what_it_took_from_the_dead`). The
    // same applies to regions that still serve under an eviction notice.
    let may_live = |p: &Place| p.stand == Stand::Unsure || p.lingers;
    let unsure = |w: &Weight| undrained(w.region) && may_live(g.place(split, w.region));
    if !standing.is_empty() && standing.iter().all(unsure) {
        return;
    }
    let options = [narrow(&earlier, undrained), narrow(&standing, undrained), narrow(&standing, running)];
    let held = options.into_iter().find(|w| !w.is_empty()).unwrap_or_else(|| {
        let all: Vec<RegionIx> = g.ranked(split).iter().copied().filter(|r| lawful(*r)).collect();
        let open = all.iter().min_by_key(|r| (g.place(split, **r).starting, !undrained(**r)));
        open.map(|r| vec![Weight { region: *r, share: Bps::FULL }]).unwrap_or_default()
    });
    let shed = g.q.state.plan.as_ref().and_then(|p| p.split(class, group)).map(|s| s.serving);
    if held == standing && shed == Some(Serving::Routed { shed: Bps::ZERO }) {
        return;
    }
    for region in (0..g.regions).map(RegionIx::from) {
        work.now.take(g, split, region, 10_000);
    }
    lay_weights(g, &mut work.now, split, &held, Bps::ZERO);
    work.touched[split] = true;
}

fn narrow(weights: &[Weight], keep: impl Fn(RegionIx) -> bool) -> Vec<Weight> {
    let kept: Vec<&Weight> = weights.iter().filter(|w| keep(w.region)).collect();
    let shares = apportion(&kept.iter().map(|w| u64::from(w.share.get())).collect::<Vec<_>>());
    kept.iter().zip(shares).map(|(w, share)| Weight { region: w.region, share }).collect()
}

/// Removes the excess from every region above its limit, lowest priority first.
fn trim(g: &Ground, work: &mut Work) {
    let mut exact = None;
    let laid_anew = g.sequence.iter().any(|s| g.case[*s] == Case::AllDown && work.touched[*s]);
    for split in g.sequence.iter().rev().copied() {
        if g.case[split] == Case::AllDown || quantum(g, split) == 0 {
            continue;
        }
        for region in (0..g.regions).map(RegionIx::from) {
            if work.now.get(split, region) == 0 || g.place(split, region).stand == Stand::Held {
                continue;
            }
            let over = work.now.over(g, split, region);
            // The ledger rounds existing load up. If the plan's exact load is within the limit, nothing has to move.
            let kept = |s: &Standing| !laid_anew && !s.is_over(g, split, region);
            if over > 0 && !kept(exact.get_or_insert_with(|| Standing::of(g))) {
                let amount = over.div_ceil(quantum(g, split)).min(10_000) as u16;
                work.now.loose[split] += work.now.take(g, split, region, amount);
                work.touched[split] = true;
            }
        }
    }
}

/// Places the split's unplaced load. Whatever remains is shed.
fn refill(g: &Ground, work: &mut Work, split: usize, tail: &mut [usize], noise: &[Load]) {
    let loose = work.now.loose[split];
    let acute = work.touched[split];
    let held = g.is_held(g.service_of(split)) && !work.fresh[split] && !work.vacated[split];
    if loose == 0 || held {
        return;
    }
    if work.fresh[split] {
        return first(g, work, split, tail);
    }
    let pass = |capped, to| Pass { kind: MoveKind::Safety, capped, to };
    let row: Vec<u16> = work.now.row(split).to_vec();
    let mut left = loose;
    let flees = |r: &RegionIx| work.before.get(split, *r) > 0 && g.place(split, *r).evicted > 0;
    if g.q.fleet.is_one_site(g.class_of(split)) {
        left -= work.now.fill_one(g, split, left, pass(false, Receivers::Settled));
    } else if acute && g.ranked(split).iter().any(flees) {
        left -= work.now.scatter(g, split, left, pass(true, Receivers::Settled));
    }
    for capped in [true, false] {
        left -= work.now.fill(g, split, left, pass(capped, Receivers::Settled));
    }
    left -= evict(g, work, split, left, acute, tail);
    // Load that would otherwise be shed goes to returning regions immediately, without a ramp.
    left -= work.now.fill(g, split, left, pass(false, Receivers::Returning));
    left -= work.now.fill(g, split, left, pass(false, Receivers::Slow));
    if acute || work.now.worth_filling(g, split, &row, loose, noise) {
        work.now.loose[split] = left;
        work.touched[split] |= left != loose;
        return;
    }
    for region in (0..g.regions).map(RegionIx::from) {
        let gained = work.now.get(split, region) - row[region.at()];
        work.now.take(g, split, region, gained);
    }
}

/// Computes the first weights of a split that has none yet. Unknown regions may be used.
fn first(g: &Ground, work: &mut Work, split: usize, tail: &mut [usize]) {
    let mut left = work.now.loose[split];
    let usual = Pass { kind: MoveKind::Economic, capped: true, to: Receivers::Unjudged };
    for kind in [MoveKind::Economic, MoveKind::Safety] {
        for capped in [true, false] {
            left -= work.now.fill(g, split, left, Pass { kind, capped, to: Receivers::Unjudged });
        }
    }
    left -= evict(g, work, split, left, true, tail);
    left -= work.now.fill(g, split, left, Pass { kind: MoveKind::Safety, capped: false, to: Receivers::Slow });
    work.now.loose[split] = left;
    work.now.spread(g, split, usual);
}

/// Frees headroom by preempting lower-priority classes (or, at equal priority, those with more usable regions), lowest
/// first. Their load becomes unplaced and is planned after this split. No split beyond `tail[r]` in the sequence has
/// load in region `r`.
fn evict(g: &Ground, work: &mut Work, split: usize, want: u16, acute: bool, tail: &mut [usize]) -> u16 {
    let one = quantum(g, split);
    let key = |s: usize| (g.priority(s), g.width[s]);
    let mut left = want;
    if want == 0 || one == 0 {
        return 0;
    }
    for region in g.ranked(split) {
        let place = g.place(split, *region);
        let fit = place.stand == Stand::Fit && place.drain.is_none();
        let open = !g.q.view.held_receivers.contains(region);
        if left == 0 || !fit || !open || !g.may(split, *region, MoveKind::Safety) {
            continue;
        }
        // An otherwise unchanged split preempts others only for a significant gain.
        let wish = left;
        let lower = || {
            let after = g.sequence.iter().rev().take_while(|v| key(**v) > key(split));
            after.map(|v| quantum(g, *v) * u128::from(work.now.get(*v, *region))).sum::<u128>()
        };
        if !acute && (wish < 100 || lower() < one * 100) {
            continue;
        }
        let mut at = tail[region.at()];
        let mut passed_over = false;
        while at > 0 && work.now.room(g, split, *region, wish) < wish {
            let victim = g.sequence[at - 1];
            if key(victim) <= key(split) {
                break;
            }
            let has = work.now.get(victim, *region);
            let stays = g.case[victim] == Case::AllDown || g.place(victim, *region).stand == Stand::Held;
            let weight = quantum(g, victim);
            if has == 0 || stays || weight == 0 {
                at -= 1;
                continue;
            }
            // Preempting another service helps only up to the capacity of this service's own live endpoints.
            let own_room =
                g.backend_limit(split, *region, false).saturating_sub(work.now.backend_load(g, split, *region));
            let sibling = g.backend_of(victim) == g.backend_of(split);
            let most = if sibling { wish } else { (own_room / one).min(u128::from(wish)) as u16 };
            let fits = work.now.room(g, split, *region, wish);
            if most <= fits {
                passed_over = true;
                at -= 1;
                continue;
            }
            let missing = one * u128::from(most - fits);
            let amount = missing.div_ceil(weight).min(u128::from(has)) as u16;
            let taken = work.now.take(g, victim, *region, amount);
            work.now.loose[victim] += taken;
            work.touched[victim] = true;
        }
        if !passed_over {
            tail[region.at()] = at;
        }
        let fits = work.now.room(g, split, *region, wish);
        work.now.put(g, split, *region, fits);
        left -= fits;
    }
    want - left
}
