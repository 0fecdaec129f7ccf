//! Leaves the pods that fail Envoy's requests out of the published addresses.
//!
//! Each server judges by the reports of its own proxies, and stores nothing. `edge-proxy` avoids such pods by itself.

use dashmap::DashMap;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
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
}

impl FailingPods {
    /// Counts one proxy's requests to the pods of `cluster` in one region. Returns whether it leaves out a further pod.
    pub(super) fn record(&self, cluster: &str, load: &LocalityLoad, now: Mono) -> bool {
        let siblings = Siblings { cluster: cluster.to_owned(), region: load.region.clone() };
        if load.errors == 0 && !self.pods.contains_key(&siblings) {
            return false;
        }
        let results = |pod: &EndpointLoad| {
            // A request that still waits has not failed yet, but has not succeeded either.
            let successes = pod.issued.saturating_sub(pod.errors).min(load.successful);
            (pod.address, Results { successes, failures: pod.errors, opinion: Opinion::None })
        };
        let convicted = self.pods.entry(siblings).or_default().record(load.endpoints.iter().map(results), elapsed(now));
        for pod in &convicted {
            tracing::warn!(%pod, class = cluster, region = load.region, "leaving out a pod that fails its requests");
        }
        !convicted.is_empty()
    }

    pub(super) fn expire(&self, now: Mono) {
        self.pods.retain(|_, pods| {
            pods.expire(elapsed(now));
            !pods.is_empty()
        });
    }

    /// Forgets the pods that a pool has lost.
    pub(super) fn follow(&self, before: &PoolAddresses, after: &PoolAddresses) {
        let is_gone = |pod: &SocketAddr| before.all.binary_search(pod).is_ok() && after.all.binary_search(pod).is_err();
        self.pods.iter_mut().for_each(|mut pods| pods.forget(is_gone));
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

/// Leaves out nothing if the pool has shrunk so far that less than half of it would remain.
fn without(pool: &Arc<PoolAddresses>, absent: &BTreeSet<SocketAddr>) -> Arc<PoolAddresses> {
    let count = absent.iter().filter(|pod| pool.all.binary_search(pod).is_ok()).count();
    if count == 0 || count * 2 > pool.all.len() {
        return Arc::clone(pool);
    }
    let all = pool.all.iter().copied().filter(|pod| !absent.contains(pod)).collect();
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
        let row = |number, errors| EndpointLoad { address: pod(number), issued: 30, errors, metrics: Vec::new() };
        let endpoints = vec![row(1, 30), row(2, 0)];
        LocalityLoad { issued: 60, errors: 30, successful, endpoints, ..LocalityLoad::default() }
    }

    #[test]
    fn sibling_that_hangs_convicts_no_pod() {
        assert!(FailingPods::default().record("shop/web", &load(30), Mono(0)));
        assert!(!FailingPods::default().record("shop/web", &load(0), Mono(0)));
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
