//! The gossip of this server is cut: probers are lost to it though the places where they stand are seen well.
//!
//! Owns that finding. Refuses a verdict: a lost member is a fact about the path to a prober, never about a target.

use tidegate_domain::{Fleet, Health, LostMember, Millis, Mono, Partition, RegionIx, View};

/// One lost prober has died or is being renewed; so many at once rather stand behind a cut.
const LOST_MIN: usize = 2;
/// So far apart are the first and the last whom one cut takes away: the gossip sees some in 2 s, and the last after 9.
const AT_ONCE: Millis = Millis(10_000);
/// A place that comes back has its probers in the gossip again within so long.
const HEALED: Millis = Millis(10_000);

/// What is found now and when time alone would change it. `regions` are the verdicts that stand.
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
    // INVARIANT: who died weeks apart are no cut (`tests/partition.rs`, `who_is_lost_one_by_one_is_no_cut`).
    let near = |a: &LostMember, b: &LostMember| a.since.since(b.since).max(b.since.since(a.since)) <= AT_ONCE;
    let together = |m: &LostMember| stood(m) || ripe.iter().any(|o| o.vantage != m.vantage && near(o, m));
    let mut lost: Vec<_> = ripe.iter().filter(|m| together(m)).map(|m| m.vantage).collect();
    lost.sort_unstable();
    let since = before.map_or(now, |p| p.since);
    ((lost.len() >= LOST_MIN).then_some(Partition { since, lost }), wake)
}
