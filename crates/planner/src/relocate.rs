//! The last resort before shedding: moves other classes out of the way. A class that fits nowhere may fit if a second
//! one moves to another region, which may in turn displace a third.
//!
//! This module searches for such chains, shortest first. A chain ends in free headroom or, failing that, by displacing
//! the lowest-priority class along it. A class is never shed for one of equal or lower priority.

use crate::ledger::{Ledger, Pass, Receivers, pinned, quantum, receives};
use crate::place::{Case, Ground, Stand};
use crate::pods::Load;
use crate::work::Work;
use std::collections::BTreeSet;
use tidegate_domain::{MoveKind, RegionIx};

/// Maximum searches per cycle. Shed splits beyond this are planned by the normal order alone.
const SEARCHES_MAX: usize = 128;
/// Maximum split × region cells that all searches of a cycle may visit. Without a limit, a safety move could be delayed
/// by seconds.
const LOOKS_MAX: usize = 2_000_000;
/// Minimum gain from a chain, in basis points of the shed split. Anything smaller is rounding.
const WORTH_A_CHAIN: u16 = 20;
/// Minimum gain for a split that is otherwise unchanged in this cycle.
const WORTH_A_CHANGE: u16 = 100;

const PASS: Pass = Pass { kind: MoveKind::Safety, capped: false, to: Receivers::Fit };

/// One link of a chain: `split` moves to `region`, and the next link moves what it displaces there.
#[derive(Debug, Clone, Copy)]
struct Link {
    split: usize,
    /// The region that it leaves, or `None` if the load is unplaced.
    from: Option<RegionIx>,
    region: RegionIx,
    before: Option<usize>,
}

/// How a chain ends.
#[derive(Debug, Clone, Copy)]
enum End {
    /// In free headroom at this link.
    Room(usize),
    /// By shedding a lower-priority split from the region of this link.
    Shed(usize, usize),
}

/// Tries chains for every split that would be shed, highest priority first.
pub(crate) fn run(g: &Ground, work: &mut Work, noise: &[Load]) {
    let noise = noise.iter().copied().max().unwrap_or(0);
    let mut searches = (LOOKS_MAX / (g.sequence.len() * g.regions).max(1)).clamp(2, SEARCHES_MAX);
    for split in g.sequence.iter().copied() {
        let movable = g.case[split] == Case::Open && !g.is_held(g.service_of(split)) && quantum(g, split) > 0;
        if !movable || work.now.loose[split] == 0 {
            continue;
        }
        let loose = work.now.loose[split];
        // Load that an earlier chain displaced may fit elsewhere without a chain.
        if work.touched[split] {
            work.now.loose[split] -= work.now.fill(g, split, loose, PASS);
        }
        // For a changed split, first try small chains, then those that the next cycle would try on the same
        // observations.
        let small = work.touched[split].then_some((WORTH_A_CHAIN, 0));
        for (worth, floor) in small.into_iter().chain([(WORTH_A_CHANGE, 2 * noise + 1)]) {
            while searches > 0 && work.now.loose[split] >= worth {
                searches -= 1;
                let least = floor.max(quantum(g, split) * Load::from(worth));
                let Some((links, end)) = search(g, &work.now, split, least) else { break };
                if !pull(g, work, split, &links, end, worth) {
                    break;
                }
            }
        }
    }
}

/// Whether the split's weight in the region may not be displaced by other splits.
fn stays(g: &Ground, split: usize, region: RegionIx) -> bool {
    let place = g.place(split, region);
    g.case[split] != Case::Open || g.is_held(g.service_of(split)) || pinned(place) || place.stand == Stand::Empty
}

/// The limit that blocks `split` in `region`: the region's own, or that of its backend's live endpoints.
fn obstacle(g: &Ground, now: &Ledger, split: usize, region: RegionIx, least: Load) -> (RegionIx, Option<usize>) {
    let own = g.backend_limit(split, region, false).saturating_sub(now.backend_load(g, split, region));
    (region, (own < least).then_some(g.backend_of(split)))
}

/// Breadth-first search for the shortest chain that ends in headroom for `least`, or else the one that reaches the
/// lowest-priority class.
fn search(g: &Ground, now: &Ledger, split: usize, least: Load) -> Option<(Vec<Link>, End)> {
    let mut links: Vec<Link> = Vec::new();
    let mut seen = BTreeSet::new();
    let mut lowest: Option<(u8, End)> = None;
    let fits = |l: &Link| {
        let one = quantum(g, l.split);
        one * Load::from(now.room(g, l.split, l.region, 10_000)) >= least
    };
    for region in g.ranked(split).iter().copied().filter(|r| receives(g, split, *r, PASS)) {
        seen.insert(obstacle(g, now, split, region, least));
        links.push(Link { split, from: None, region, before: None });
    }
    let mut at = 0;
    while at < links.len() {
        let link = links[at];
        if fits(&link) {
            return Some((links, End::Room(at)));
        }
        let backend = obstacle(g, now, link.split, link.region, least).1;
        for other in g.sequence.iter().rev().copied() {
            let has = quantum(g, other) * Load::from(now.get(other, link.region));
            let helps = backend.is_none_or(|b| b == g.backend_of(other));
            if has < least || !helps || other == link.split || stays(g, other, link.region) {
                continue;
            }
            let priority = g.priority(other);
            if priority > g.priority(split) && lowest.is_none_or(|(p, _)| priority > p) {
                lowest = Some((priority, End::Shed(at, other)));
            }
            for to in g.ranked(other).iter().copied() {
                let next = Link { split: other, from: Some(link.region), region: to, before: Some(at) };
                if to == link.region || !receives(g, other, to, PASS) {
                    continue;
                }
                if fits(&next) {
                    links.push(next);
                    let end = End::Room(links.len() - 1);
                    return Some((links, end));
                }
                if seen.insert(obstacle(g, now, other, to, least)) {
                    links.push(next);
                }
            }
        }
        at += 1;
    }
    lowest.map(|(_, end)| (links, end))
}

/// One move within a chain. `None` stands for the unplaced share.
#[derive(Debug, Clone, Copy)]
struct Shift {
    split: usize,
    from: Option<RegionIx>,
    to: Option<RegionIx>,
    amount: u16,
}

fn shift(g: &Ground, now: &mut Ledger, s: Shift) {
    match s.from {
        Some(from) => drop(now.take(g, s.split, from, s.amount)),
        None => now.loose[s.split] -= s.amount,
    }
    match s.to {
        Some(to) => now.put(g, s.split, to, s.amount),
        None => now.loose[s.split] += s.amount,
    }
}

/// Applies a chain from its end, so that headroom is freed before it is filled. Undoes it if rounding consumes the
/// split's gain. Returns whether it was applied.
fn pull(g: &Ground, work: &mut Work, split: usize, links: &[Link], end: End, worth: u16) -> bool {
    let chain = |last: usize| std::iter::successors(Some(last), |l| links[*l].before).map(|l| links[l]);
    let load = |s: usize, amount: u16| quantum(g, s) * Load::from(amount);
    let (End::Room(last) | End::Shed(last, _)) = end;
    let final_link = links[last];
    // The load that the narrowest link allows.
    let mut through = load(split, work.now.loose[split]);
    for link in chain(last) {
        let has = link.from.map(|from| load(link.split, work.now.get(link.split, from)));
        through = through.min(has.unwrap_or(through));
    }
    let mut done = Vec::new();
    match end {
        End::Room(_) => {
            let room = work.now.room(g, final_link.split, final_link.region, 10_000);
            through = through.min(load(final_link.split, room));
        }
        End::Shed(_, victim) => {
            let has = work.now.get(victim, final_link.region);
            through = through.min(load(victim, has));
            let amount = through.div_ceil(quantum(g, victim).max(1)).min(u128::from(has)) as u16;
            done.push(Shift { split: victim, from: Some(final_link.region), to: None, amount });
            shift(g, &mut work.now, done[0]);
        }
    }
    let mut gained = 0;
    for link in chain(last) {
        let has = link.from.map_or(work.now.loose[split], |from| work.now.get(link.split, from));
        let wish = through.div_ceil(quantum(g, link.split).max(1)).min(u128::from(has)) as u16;
        let amount = work.now.room(g, link.split, link.region, wish);
        done.push(Shift { split: link.split, from: link.from, to: Some(link.region), amount });
        shift(g, &mut work.now, done[done.len() - 1]);
        gained = amount;
    }
    if gained < worth {
        for s in done.iter().rev() {
            shift(g, &mut work.now, Shift { from: s.to, to: s.from, ..*s });
        }
        return false;
    }
    done.iter().for_each(|s| work.touched[s.split] = true);
    true
}
