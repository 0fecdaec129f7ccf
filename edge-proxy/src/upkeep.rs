//! Periodic work on clusters: ending verdicts that have lapsed, and closing idle connections.
//!
//! Clusters take turns, so that a tick's cost does not grow with the fleet.

use crate::shared::Shared;
use std::ops::Bound;
use std::time::Duration;

/// Hosts that one tick visits in turn. It finishes the cluster in which it reaches this number.
const HOSTS_PER_TICK: usize = 4_000;

#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// The cluster after which the next tick continues. `None` starts a new round.
    last_visited: Option<String>,
}

impl Upkeep {
    pub(crate) fn tick(&mut self, shared: &Shared, now_ms: u64) {
        let table = shared.table.load_full();
        let start = self.last_visited.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut hosts = 0;
        for (name, slot) in table.clusters.range::<String, _>((start, Bound::Unbounded)) {
            let cluster = slot.load_full();
            cluster.judge(|judge| judge.expire(Duration::from_millis(now_ms)));
            cluster.count_ejected();
            cluster.close_idle_connections(now_ms);
            hosts += cluster.host_count();
            if hosts >= HOSTS_PER_TICK {
                self.last_visited = Some(name.clone());
                return;
            }
        }
        shared.judges.sweep();
    }
}
