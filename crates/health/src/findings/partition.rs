//! Detects a gossip partition: this server has lost contact with probers whose regions are healthy.
//!
//! A lost member says something about the path to that prober, never about a target, so no verdict follows.

use crate::inputs::Inputs;
use tidegate_domain::{Health, LostMember, Millis, Mono, Partition};

/// A single lost prober has probably died or is being upgraded. This many at once suggest a partition.
const LOST_MIN: usize = 2;
/// Maximum time between the first and last loss in one partition. Gossip notices some after 2 s and the last after 9 s.
const LOSS_SPREAD_MAX: Millis = Millis(10_000);
/// Time allowed for the probers of a recovered region to rejoin gossip.
const REJOIN_TIME: Millis = Millis(10_000);

/// Returns the current partition. `regions` holds each region's verdict and when it last changed.
pub(crate) fn evaluate(inputs: &Inputs<'_>, regions: &[(Health, Mono)]) -> Option<Partition> {
    let Inputs { fleet, view, now, .. } = *inputs;
    let before = inputs.before.partition.as_ref();
    let was_partitioned = |m: &LostMember| before.is_some_and(|p| p.lost.contains(&m.vantage));
    // The lost probers whose loss no outage of their region explains.
    let mut overdue: Vec<&LostMember> = Vec::new();
    for member in &view.lost_members {
        let Some(vantage) = fleet.vantages.get(member.vantage.at()) else { continue };
        let (health, changed_at) = regions[vantage.region.at()];
        // A region without endpoints is always Healthy, so its verdict does not show that it is alive.
        let is_alive = matches!(health, Health::Healthy | Health::Degraded) && fleet.has_endpoints(vantage.region);
        if !is_alive {
            continue;
        }
        let rejoin_by = changed_at + REJOIN_TIME;
        if was_partitioned(member) || rejoin_by <= now {
            overdue.push(member);
        } else {
            inputs.wake_at(rejoin_by);
        }
    }
    // INVARIANT: probers lost weeks apart are not a partition (test `probers_lost_one_by_one_are_not_a_partition`).
    let mut lost = Vec::new();
    for &member in &overdue {
        // A prober that is already in the partition stays in it, even if those that were lost with it have returned.
        if was_partitioned(member) || overdue.iter().any(|other| were_lost_together(member, other)) {
            lost.push(member.vantage);
        }
    }
    lost.sort_unstable();
    let since = before.map_or(now, |p| p.since);
    (lost.len() >= LOST_MIN).then_some(Partition { since, lost })
}

/// Whether these are two different probers that were lost within [`LOSS_SPREAD_MAX`] of each other.
fn were_lost_together(one: &LostMember, other: &LostMember) -> bool {
    let earlier = one.since.min(other.since);
    let later = one.since.max(other.since);
    one.vantage != other.vantage && later.since(earlier) <= LOSS_SPREAD_MAX
}
