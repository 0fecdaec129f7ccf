//! Leaves the pods that fail Envoy's requests out of the published addresses.
//!
//! Each server judges by the reports of its own proxies, and stores nothing. `edge-proxy` avoids such pods by itself.

use crate::runtime::lock;
use dashmap::DashMap;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_balance::{Opinion, Pods, Results};
use tidegate_domain::{Fleet, Mono, PoolAddresses, PoolIx};
use tidegate_translate::names;
use tidegate_xds::server::lrs::{EndpointLoad, LocalityLoad};

/// The pods among which a proxy balances, by their names in xDS.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Siblings {
    cluster: String,
    region: String,
}

#[derive(Debug, Default)]
pub(super) struct FailingPods {
    /// Only those with recent failures.
    pods: DashMap<Siblings, Pods<SocketAddr>>,
    /// The addresses that pools have lost since the last [`Self::expire`].
    gone: Mutex<BTreeSet<SocketAddr>>,
}

impl FailingPods {
    /// Counts one proxy's requests to the pods of `cluster` in one region. Returns whether it leaves out a further pod.
    pub(super) fn record(&self, cluster: &str, load: &LocalityLoad, now: Mono) -> bool {
        let siblings = Siblings { cluster: cluster.to_owned(), region: load.region.clone() };
        if load.errors == 0 && !self.pods.contains_key(&siblings) {
            return false;
        }
        let results = |pod: &EndpointLoad| {
            (pod.address, Results { successes: pod.successful, failures: pod.errors, opinion: Opinion::None })
        };
        let convicted = self.pods.entry(siblings).or_default().record(load.endpoints.iter().map(results), elapsed(now));
        for pod in &convicted {
            tracing::warn!(%pod, class = cluster, region = load.region, "a pod fails its requests, and is left out if its pool can spare it");
        }
        !convicted.is_empty()
    }

    pub(super) fn expire(&self, now: Mono) {
        let gone = std::mem::take(&mut *lock(&self.gone));
        self.pods.retain(|_, pods| {
            pods.forget(|pod| gone.contains(pod));
            pods.expire(elapsed(now));
            !pods.is_empty()
        });
    }

    /// Notes the pods that a pool has lost. Thousands of pools may change at once, so they are forgotten together.
    pub(super) fn follow(&self, before: &PoolAddresses, after: &PoolAddresses) {
        lock(&self.gone).extend(before.all.iter().filter(|pod| after.all.binary_search(pod).is_err()));
    }

    /// The addresses of `pool` that should get requests.
    pub(super) fn serving(
        &self,
        fleet: &Fleet,
        pool: PoolIx,
        all: &Arc<PoolAddresses>,
        now: Mono,
    ) -> Arc<PoolAddresses> {
        let mut absent = BTreeSet::new();
        for class in &fleet.placement_of(pool).classes {
            let region = names::locality_region(fleet, fleet.cluster_of(pool).region);
            if let Some(pods) = self.pods.get(&Siblings { cluster: names::cluster(fleet, *class), region }) {
                absent.extend(pods.absent(elapsed(now)));
            }
        }
        without(all, &absent)
    }
}

/// Leaves out at most half of the pool, however far it has shrunk.
fn without(pool: &Arc<PoolAddresses>, absent: &BTreeSet<SocketAddr>) -> Arc<PoolAddresses> {
    let own = absent.iter().filter(|pod| pool.all.binary_search(pod).is_ok());
    let left_out: BTreeSet<&SocketAddr> = own.take(pool.all.len() / 2).collect();
    if left_out.is_empty() {
        return Arc::clone(pool);
    }
    let all = pool.all.iter().copied().filter(|pod| !left_out.contains(pod)).collect();
    Arc::new(PoolAddresses { all, sample: pool.sample.clone(), ready: pool.ready })
}

fn elapsed(now: Mono) -> Duration {
    Duration::from_nanos(now.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(number: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, number], 80))
    }

    /// The first pod fails 30 requests. The second was sent 30, and has answered `successful` of them.
    fn load(successful: u64) -> LocalityLoad {
        let row = |number, successful, errors| EndpointLoad {
            address: pod(number),
            issued: 30,
            successful,
            errors,
            metrics: Vec::new(),
        };
        let endpoints = vec![row(1, 0, 30), row(2, successful, 0)];
        LocalityLoad { issued: 60, errors: 30, successful, endpoints, ..LocalityLoad::default() }
    }

    #[test]
    fn sibling_that_hangs_convicts_no_pod() {
        for (successful, is_convicted) in [(30, true), (0, false)] {
            let failing = FailingPods::default();
            assert!(!failing.record("shop/web", &load(successful), Mono(0)));
            assert_eq!(failing.record("shop/web", &load(successful), Mono(1_000_000_000)), is_convicted);
        }
    }

    #[test]
    fn pool_keeps_half_of_its_addresses_and_all_its_probes() {
        let pool = |all: Vec<SocketAddr>| Arc::new(PoolAddresses { sample: all.clone(), all, ready: 2 });
        let absent = BTreeSet::from([pod(1)]);
        let rest = without(&pool(vec![pod(1), pod(2)]), &absent);
        assert_eq!((&rest.all[..], &rest.sample[..]), (&[pod(2)][..], &[pod(1), pod(2)][..]));
        assert_eq!(without(&pool(vec![pod(1)]), &absent).all, [pod(1)]);
    }
}
