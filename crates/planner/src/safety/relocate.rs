//! The last resort before shedding: moves other classes out of the way. A class that fits nowhere may fit if a second
//! one moves to another region, which may in turn displace a third.
//!
//! This module searches for such chains, shortest first. A chain ends in free headroom or, failing that, by displacing
//! the lowest-priority class along it. A class is never shed for one of equal or lower priority.

use crate::context::pods::Load;
use crate::context::{LocationStatus, PlanningContext, SplitMode};
use crate::draft::Draft;
use crate::draft::ledger::{FillPass, Ledger, Receivers, pinned, quantum, receives};
use std::collections::BTreeSet;
use tidegate_domain::{Bps, MoveKind, RegionIx};

/// Maximum searches per cycle. Shed splits beyond this are planned by the normal order alone.
const SEARCHES_MAX: usize = 128;
/// Maximum split × region cells that a cycle's searches may visit, so that a safety move is not delayed by seconds.
const CELLS_MAX: usize = 2_000_000;
/// Minimum gain from a chain, in basis points of the shed split. Anything smaller is rounding, unless it ends the shedding.
const CHAIN_GAIN_MIN: u16 = 20;
/// Minimum gain for a split that is otherwise unchanged in this cycle.
const STEADY_GAIN_MIN: u16 = 100;

const PASS: FillPass = FillPass { kind: MoveKind::Safety, capped: false, to: Receivers::Fit };

/// One link of a chain: `split` moves to `region`, and the next link moves what it displaces there.
#[derive(Debug, Clone, Copy)]
struct Link {
    split: usize,
    /// The region that it leaves, or `None` if the load is unplaced.
    from: Option<RegionIx>,
    region: RegionIx,
    /// The index of the previous link.
    before: Option<usize>,
}

impl Link {
    /// The basis points that its destination can take. With `capped`, only within the class's provider share.
    fn headroom(&self, cx: &PlanningContext, now: &Ledger, capped: bool) -> u16 {
        let fleet = cx.q.fleet;
        let same_provider = self.from.is_some_and(|from| fleet.provider_of(from) == fleet.provider_of(self.region));
        let max = fleet.classes[cx.class_of(self.split).at()].provider_share_max.get();
        let allowed = if capped && !same_provider {
            max.saturating_sub(now.provider_share(cx, self.split, self.region))
        } else {
            10_000
        };
        now.headroom(cx, self.split, self.region, allowed)
    }
}

/// How a chain ends.
#[derive(Debug, Clone, Copy)]
enum ChainEnd {
    /// In free headroom at this link.
    Headroom(usize),
    /// By shedding a lower-priority split from the region of this link.
    Shed { link: usize, victim: usize },
}

/// The result of a search.
struct Chain {
    /// Every link that the search tried. The chain is those that lead back from `end`.
    links: Vec<Link>,
    end: ChainEnd,
    /// The last move must stay within its provider share.
    capped: bool,
}

/// A limit that blocks a split in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Bottleneck {
    region: RegionIx,
    /// The backend whose live endpoints are the limit, or `None` if it is the region's own.
    backend: Option<usize>,
}

/// Tries chains for every split that would be shed, highest priority first.
pub(super) fn run(cx: &PlanningContext, draft: &mut Draft, slack: &[Load]) {
    let slack = slack.iter().copied().max().unwrap_or(0);
    let any_cap = cx.q.fleet.classes.iter().any(|class| class.provider_share_max < Bps::FULL);
    let mut searches = (CELLS_MAX / (cx.sequence.len() * cx.regions).max(1)).clamp(2, SEARCHES_MAX);
    for split in cx.sequence.iter().copied() {
        let movable = cx.mode[split] == SplitMode::Open && !cx.is_held(cx.service_of(split)) && quantum(cx, split) > 0;
        if !movable || draft.now.unplaced[split] == 0 {
            continue;
        }
        let unplaced = draft.now.unplaced[split];
        // Load that an earlier chain displaced may fit elsewhere without a chain.
        if draft.touched[split] {
            draft.now.unplaced[split] -= draft.now.fill(cx, split, unplaced, PASS);
        }
        // Small chains are worth trying only for a split that changes anyway, perhaps by a larger chain.
        for is_small in [draft.touched[split], !draft.touched[split]] {
            while searches > 0 && (draft.touched[split] || !is_small) {
                let left = draft.now.unplaced[split];
                let min_gain = if is_small { left.clamp(1, CHAIN_GAIN_MIN) } else { STEADY_GAIN_MIN };
                let floor = if is_small { 0 } else { 2 * slack + 1 };
                if left < min_gain {
                    break;
                }
                searches -= 1;
                let least = floor.max(quantum(cx, split) * Load::from(min_gain));
                // A chain that keeps every class within its provider share comes first.
                let mut applies = |least, capped| {
                    let chain = search(cx, &draft.now, split, least, capped);
                    chain.is_some_and(|chain| apply_chain(cx, draft, split, &chain, min_gain))
                };
                let mut is_applied = (any_cap && applies(least, true)) || applies(least, false);
                // Rounding can divide the room for the last basis point between two regions. Any move then joins it.
                if !is_applied && is_small && left == 1 {
                    is_applied = applies(1, false);
                }
                if !is_applied {
                    break;
                }
            }
        }
    }
}

/// Whether the split's weight in the region may not be displaced by other splits.
fn stays(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    let location = cx.location(split, region);
    cx.mode[split] != SplitMode::Open
        || cx.is_held(cx.service_of(split))
        || pinned(location)
        || location.status == LocationStatus::Empty
}

/// The limit that blocks `split` in `region`: the region's own, or that of its backend's live endpoints.
fn bottleneck(cx: &PlanningContext, now: &Ledger, split: usize, region: RegionIx, least: Load) -> Bottleneck {
    let own = now.backend_headroom(cx, split, region, false);
    Bottleneck { region, backend: (own < least).then_some(cx.backend_of(split)) }
}

/// Breadth-first search for the shortest chain that ends in headroom for `least`, or else the one that reaches the
/// lowest-priority class. With `capped`, the last move stays within its provider share and nothing is shed.
fn search(cx: &PlanningContext, now: &Ledger, split: usize, least: Load, capped: bool) -> Option<Chain> {
    let mut links: Vec<Link> = Vec::new();
    let mut visited = BTreeSet::new();
    let mut lowest: Option<(u8, ChainEnd)> = None;
    let fits = |l: &Link| quantum(cx, l.split) * Load::from(l.headroom(cx, now, capped)) >= least;
    for region in cx.displacement_order(split).iter().copied().filter(|r| receives(cx, split, *r, PASS)) {
        visited.insert(bottleneck(cx, now, split, region, least));
        links.push(Link { split, from: None, region, before: None });
    }
    let mut at = 0;
    while at < links.len() {
        let link = links[at];
        if fits(&link) {
            return Some(Chain { links, end: ChainEnd::Headroom(at), capped });
        }
        let backend = bottleneck(cx, now, link.split, link.region, least).backend;
        for other in cx.sequence.iter().rev().copied() {
            let other_load = quantum(cx, other) * Load::from(now.get(other, link.region));
            let helps = backend.is_none_or(|b| b == cx.backend_of(other));
            if other_load < least || !helps || other == link.split || stays(cx, other, link.region) {
                continue;
            }
            let priority = cx.priority(other);
            if priority > cx.priority(split) && lowest.is_none_or(|(p, _)| priority > p) {
                lowest = Some((priority, ChainEnd::Shed { link: at, victim: other }));
            }
            for to in cx.displacement_order(other).iter().copied() {
                let next = Link { split: other, from: Some(link.region), region: to, before: Some(at) };
                if to == link.region || !receives(cx, other, to, PASS) {
                    continue;
                }
                if fits(&next) {
                    links.push(next);
                    let end = ChainEnd::Headroom(links.len() - 1);
                    return Some(Chain { links, end, capped });
                }
                if visited.insert(bottleneck(cx, now, other, to, least)) {
                    links.push(next);
                }
            }
        }
        at += 1;
    }
    if capped {
        return None;
    }
    lowest.map(|(_, end)| Chain { links, end, capped })
}

/// One move within a chain. `None` stands for the unplaced share.
#[derive(Debug, Clone, Copy)]
struct Shift {
    split: usize,
    from: Option<RegionIx>,
    to: Option<RegionIx>,
    amount: u16,
}

fn shift(cx: &PlanningContext, now: &mut Ledger, s: Shift) {
    match s.from {
        Some(from) => {
            now.take(cx, s.split, from, s.amount);
        }
        None => now.unplaced[s.split] -= s.amount,
    }
    match s.to {
        Some(to) => now.put(cx, s.split, to, s.amount),
        None => now.unplaced[s.split] += s.amount,
    }
}

/// Applies a chain from its end, so that headroom is freed before it is filled. Undoes it if rounding consumes the
/// split's gain. Returns whether it was applied.
fn apply_chain(cx: &PlanningContext, draft: &mut Draft, split: usize, chain: &Chain, min_gain: u16) -> bool {
    let Chain { ref links, end, capped } = *chain;
    let back_from = |last: usize| std::iter::successors(Some(last), |l| links[*l].before).map(|l| links[l]);
    let load = |s: usize, amount: u16| quantum(cx, s) * Load::from(amount);
    let (ChainEnd::Headroom(last) | ChainEnd::Shed { link: last, .. }) = end;
    let final_link = links[last];
    // The load that the narrowest link allows.
    let mut through = load(split, draft.now.unplaced[split]);
    for link in back_from(last) {
        if let Some(from) = link.from {
            through = through.min(load(link.split, draft.now.get(link.split, from)));
        }
    }
    let mut done = Vec::new();
    match end {
        ChainEnd::Headroom(_) => {
            let available = final_link.headroom(cx, &draft.now, capped);
            through = through.min(load(final_link.split, available));
        }
        ChainEnd::Shed { victim, .. } => {
            let victim_share = draft.now.get(victim, final_link.region);
            through = through.min(load(victim, victim_share));
            let amount = through.div_ceil(quantum(cx, victim).max(1)).min(u128::from(victim_share)) as u16;
            let shedding = Shift { split: victim, from: Some(final_link.region), to: None, amount };
            shift(cx, &mut draft.now, shedding);
            done.push(shedding);
        }
    }
    let mut gained = 0;
    for link in back_from(last) {
        let share = link.from.map_or(draft.now.unplaced[split], |from| draft.now.get(link.split, from));
        let desired = through.div_ceil(quantum(cx, link.split).max(1)).min(u128::from(share)) as u16;
        let amount = draft.now.headroom(cx, link.split, link.region, desired);
        let step = Shift { split: link.split, from: link.from, to: Some(link.region), amount };
        shift(cx, &mut draft.now, step);
        done.push(step);
        gained = amount;
    }
    if gained < min_gain {
        for s in done.iter().rev() {
            shift(cx, &mut draft.now, Shift { from: s.to, to: s.from, ..*s });
        }
        return false;
    }
    for step in &done {
        draft.touched[step.split] = true;
    }
    true
}
