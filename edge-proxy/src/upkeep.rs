//! Periodic work on clusters: readmitting hosts whose ejection has expired, and closing idle connections.
//!
//! Clusters with ejected hosts are visited on every tick. The others take turns, so that a tick's cost does not grow
//! with the fleet. Those turns also find an ejection that raced with an update of its cluster.

use crate::balance::Cluster;
use crate::shared::Shared;
use std::ops::Bound;
use std::sync::Arc;

/// Hosts that one tick visits in turn. It finishes the cluster in which it reaches this number.
const HOSTS_PER_TICK: usize = 4_000;
/// Interval between removals of health entries that no cluster uses.
const SWEEP_INTERVAL_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// The cluster after which the next tick continues. `None` starts a new round.
    last_visited: Option<String>,
    swept_ms: u64,
}

impl Upkeep {
    pub(crate) fn tick(&mut self, shared: &Shared, now_ms: u64) {
        let with_ejections: Vec<Arc<Cluster>> =
            shared.take_ejections().iter().filter_map(|name| shared.cluster(name)).collect();
        // Classes share ejections. Once one has readmitted a host, the next would not see that its locality was empty.
        for cluster in &with_ejections {
            cluster.align_returns(now_ms);
        }
        for cluster in &with_ejections {
            visit(shared, cluster, now_ms);
        }
        self.visit_in_turn(shared, now_ms);
        if now_ms.saturating_sub(self.swept_ms) >= SWEEP_INTERVAL_MS {
            self.swept_ms = now_ms;
            shared.health.sweep();
        }
    }

    fn visit_in_turn(&mut self, shared: &Shared, now_ms: u64) {
        let table = shared.table.load_full();
        let start = self.last_visited.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut hosts = 0;
        for (name, slot) in table.clusters.range::<String, _>((start, Bound::Unbounded)) {
            let cluster = slot.load_full();
            visit(shared, &cluster, now_ms);
            hosts += cluster.host_count();
            if hosts >= HOSTS_PER_TICK {
                self.last_visited = Some(name.clone());
                return;
            }
        }
    }
}

fn visit(shared: &Shared, cluster: &Cluster, now_ms: u64) {
    cluster.tick(now_ms);
    let mut has_ejections = false;
    for locality in &cluster.localities {
        let ejected = locality.hosts.iter().filter(|host| host.is_ejected()).count();
        locality.meters.set_ejected(ejected);
        has_ejections |= ejected > 0;
    }
    cluster.refresh_if_stale();
    if has_ejections {
        shared.note_ejections(&cluster.spec.name);
    }
}
