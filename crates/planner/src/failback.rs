//! Tracks pending failback: regions that must be refilled after an outage or drain, and the shares that splits lost
//! there.
//!
//! This module moves nothing itself; the paced tiers query it.

use crate::place::{Case, Ground, Stand};
use crate::work::Work;
use tidegate_domain::{Bps, Displaced, MoveKind, RegionIx};

/// The shares that splits have lost and not regained: everything that the safety tier moved, and everything that left a
/// drained or Degraded region. An entry ends when the share is back, or when no region is unavailable and the split's
/// goal does not want the share despite headroom.
pub(crate) fn displaced(g: &Ground, work: &Work) -> Vec<Displaced> {
    let mut owed: Vec<Displaced> = g.q.state.displaced.iter().copied().filter(|d| is_owed(g, work, d)).collect();
    for split in g.sequence.iter().copied() {
        let forced = work.was_moved(split) && !work.fresh[split];
        if !forced && work.step_of(split) != Some(MoveKind::Voluntary) {
            continue;
        }
        for (r, (before, now)) in work.before.row(split).iter().zip(work.now.row(split)).enumerate() {
            let region = RegionIx::from(r);
            let place = g.place(split, region);
            if before > now && g.lawful(split, region) && (forced || place.drain.is_some() || place.gray) {
                let (class, group) = (g.class_of(split), g.group_of(split));
                owed.push(Displaced { class, group, region, share: Bps::clamped(u64::from(*before)) });
            }
        }
    }
    let key = |d: &Displaced| (d.class, d.group, d.region);
    owed.sort_by_key(|d| (key(d), std::cmp::Reverse(d.share)));
    owed.dedup_by_key(|d| key(d));
    owed
}

fn is_owed(g: &Ground, work: &Work, d: &Displaced) -> bool {
    let split = d.class.at() * g.groups + d.group.at();
    let known = d.group.at() < g.groups && d.region.at() < g.regions && split < g.splits();
    if !known || !matches!(g.case[split], Case::Open | Case::AllDown) || !g.lawful(split, d.region) {
        return false;
    }
    let has = work.now.get(split, d.region);
    let wanted = work.goal.as_ref().is_some_and(|goal| goal.get(split, d.region) > has);
    let room = || work.now.room(g, split, d.region, 1) > 0;
    // The goal gives a gray region nothing, so keep the entry until it recovers.
    let ails = || g.place(split, d.region).stand == Stand::Slow;
    has < d.share.get() && (wanted || g.any_away || ails() || !room())
}

/// The regions that must later be refilled by a ramp: those that are Down or drained and carry nothing, and those
/// emptied by a single-service drain. A region leaves the list once a ramp has filled it.
pub(crate) fn returning(g: &Ground, work: &Work) -> Vec<RegionIx> {
    if !g.any_away && g.q.state.returning.is_empty() {
        return Vec::new();
    }
    let mut carried = vec![false; g.regions];
    // A split that is still shedding keeps filling its returning regions step by step.
    let mut filling = vec![false; g.regions];
    for split in &g.sequence {
        for (r, b) in work.now.row(*split).iter().enumerate() {
            carried[r] |= *b > 0;
            filling[r] |= *b > 0 && work.now.loose[*split] > 0;
        }
    }
    let mut used = vec![(0_usize, 0_usize); g.regions];
    // It is not yet known how much a frozen or Unknown region will take. After a restart, every region is Unknown.
    let mut untold = vec![true; g.regions];
    let mut emptied = vec![false; g.regions];
    let mut kept = vec![false; g.backends.count() * g.regions];
    for split in g.sequence.iter().filter(|_| !g.q.view.intents.drains.is_empty()) {
        for (r, b) in work.now.row(*split).iter().enumerate() {
            kept[g.backend_of(*split) * g.regions + r] |= *b > 0;
        }
    }
    for backend in 0..g.backends.count() {
        for (r, count) in used.iter_mut().enumerate() {
            let place = g.place_of(backend, RegionIx::from(r));
            if place.stand != Stand::Empty {
                count.0 += 1;
                emptied[r] |= place.drain.is_some() && !kept[backend * g.regions + r];
                untold[r] &= place.stand == Stand::Unsure || place.frozen;
                count.1 += usize::from(place.drain.is_some() || matches!(place.stand, Stand::Out | Stand::Held));
            }
        }
    }
    (0..g.regions)
        .map(RegionIx::from)
        .filter(|r| {
            let (places, away) = used[r.at()];
            let gone = places > 0 && away == places;
            let was = g.returning[r.at()] && !gone;
            let open = work.pending[r.at()] || filling[r.at()] || untold[r.at()];
            (gone && !carried[r.at()]) || emptied[r.at()] || (was && open)
        })
        .collect()
}
