//! Detects a gossip partition: this server has lost contact with probers whose regions are healthy.
//!
//! A lost member says something about the path to that prober, never about a target, so no verdict follows.

use tidegate_domain::{Fleet, Health, LostMember, Millis, Mono, Observations, Partition, RegionIx};

/// A single lost prober has probably died or is being upgraded. This many at once suggest a partition.
const LOST_MIN: usize = 2;
/// Maximum time between the first and last loss in one partition. Gossip notices some after 2 s and the last after 9 s.
const LOSS_SPREAD_MAX: Millis = Millis(10_000);
/// Time allowed for the probers of a recovered region to rejoin gossip.
const REJOIN_TIME: Millis = Millis(10_000);

/// Returns the current partition, and the next time at which it could change without new input. `regions` are the
/// current verdicts.
pub(super) fn evaluate(
    fleet: &Fleet,
    view: &Observations,
    before: Option<&Partition>,
    regions: &[(Health, Mono)],
    now: Mono,
) -> (Option<Partition>, Option<Mono>) {
    let was_partitioned = |m: &LostMember| before.is_some_and(|p| p.lost.contains(&m.vantage));
    let region_of = |m: &LostMember| fleet.vantages.get(m.vantage.at()).map(|v| v.region);
    let is_healthy = |r: RegionIx| matches!(regions[r.at()].0, Health::Healthy | Health::Degraded);
    let in_healthy_region = |m: &&LostMember| region_of(m).is_some_and(|r| is_healthy(r) && fleet.has_endpoints(r));
    let is_overdue =
        |m: &&LostMember| was_partitioned(m) || region_of(m).is_some_and(|r| regions[r.at()].1 + REJOIN_TIME <= now);
    let unexplained = view.lost_members.iter().filter(in_healthy_region);
    let (overdue, rejoining): (Vec<_>, Vec<_>) = unexplained.partition(is_overdue);
    let wake = rejoining.iter().filter_map(|m| Some(regions[region_of(m)?.at()].1 + REJOIN_TIME)).min();
    // INVARIANT: probers lost weeks apart are not a partition (test `probers_lost_one_by_one_are_not_a_partition`).
    let near = |a: &LostMember, b: &LostMember| {
        let earlier = a.since.min(b.since);
        let later = a.since.max(b.since);
        later.since(earlier) <= LOSS_SPREAD_MAX
    };
    let together = |m: &LostMember| was_partitioned(m) || overdue.iter().any(|o| o.vantage != m.vantage && near(o, m));
    let mut lost: Vec<_> = overdue.iter().filter(|m| together(m)).map(|m| m.vantage).collect();
    lost.sort_unstable();
    let since = before.map_or(now, |p| p.since);
    ((lost.len() >= LOST_MIN).then_some(Partition { since, lost }), wake)
}
