//! Detects a gossip partition: this server has lost contact with probers whose regions are healthy.
//!
//! A lost member says something about the path to that prober, never about a target, so no verdict follows.

use tidegate_domain::{Fleet, Health, LostMember, Millis, Mono, Partition, RegionIx, View};

/// A single lost prober has probably died or is being upgraded. This many at once suggest a partition.
const LOST_MIN: usize = 2;
/// Maximum time between the first and last loss in one partition. Gossip notices some after 2 s and the last after 9 s.
const AT_ONCE: Millis = Millis(10_000);
/// Time allowed for the probers of a recovered region to rejoin gossip.
const HEALED: Millis = Millis(10_000);

/// Returns the current partition, and the next time at which it could change without new input. `regions` are the
/// current verdicts.
pub(super) fn judge(
    fleet: &Fleet,
    view: &View,
    before: Option<&Partition>,
    (regions, now): (&[(Health, Mono)], Mono),
) -> (Option<Partition>, Option<Mono>) {
    let stood = |m: &LostMember| before.is_some_and(|p| p.lost.contains(&m.vantage));
    let place = |m: &LostMember| fleet.vantages.get(m.vantage.at()).map(|v| v.region);
    let is_well = |r: RegionIx| matches!(regions[r.at()].0, Health::Healthy | Health::Degraded);
    let bears = |r: RegionIx| fleet.endpoints.iter().any(|e| e.region == r);
    let beside_well = |m: &&LostMember| place(m).is_some_and(|r| is_well(r) && bears(r));
    let (ripe, unripe): (Vec<&LostMember>, Vec<&LostMember>) = view
        .lost_members
        .iter()
        .filter(beside_well)
        .partition(|m| stood(m) || place(m).is_some_and(|r| regions[r.at()].1 + HEALED <= now));
    let wake = unripe.iter().filter_map(|m| Some(regions[place(m)?.at()].1 + HEALED)).min();
    // INVARIANT: probers lost weeks apart are not a partition (`tests/partition.rs`,
    // `who_is_lost_one_by_one_is_no_cut`).
    let near = |a: &LostMember, b: &LostMember| a.since.since(b.since).max(b.since.since(a.since)) <= AT_ONCE;
    let together = |m: &LostMember| stood(m) || ripe.iter().any(|o| o.vantage != m.vantage && near(o, m));
    let mut lost: Vec<_> = ripe.iter().filter(|m| together(m)).map(|m| m.vantage).collect();
    lost.sort_unstable();
    let since = before.map_or(now, |p| p.since);
    ((lost.len() >= LOST_MIN).then_some(Partition { since, lost }), wake)
}
