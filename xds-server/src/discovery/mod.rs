//! Discovery of pods: the index of what cluster agents report.
//!
//! Counts go on to the controller as observations. Addresses go from here straight to proxies and probers, so a pod
//! change costs no configuration revision, journal entry or plan.
//!
//! All of a workload's pods in one cluster count as one endpoint, `NAMESPACE.DEPLOYMENT.CLUSTER`. Probes rotate over at
//! most 32 of its addresses, with the service's first domain as `Host`. Within a region, gateways are weighted by their
//! ready pods, and a listed endpoint counts as one pod. Pods that come and go cause no new revision or plan, unless a
//! cluster gains its first ready pod or loses its last.
//!
//! When no pod is ready, the last addresses stay and probes decide. An address is withdrawn as soon as the agent sees
//! that its pod is gone, that another pod has it, that its pod is ready but no longer selected, or that the gateway's
//! Service gave it up. A gateway's addresses are also withdrawn while a ready pod behind it is on a forbidden node. A
//! workload without addresses fails its probes in that cluster, which counts against neither the region nor the
//! provider.
//!
//! A workload can have 200,000 addresses per cluster. A server that starts while the agent is unreachable knows 3,000.

mod batches;
mod desired;
mod evidence;
mod failing;
mod node_regions;
mod reasons;
mod saved;
mod service;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use batches::{BatchExchange, JobOrders};
pub(crate) use node_regions::country_of_label;
pub(crate) use saved::{restore, sync_saved};
pub(crate) use service::Agents;

use crate::runtime::{clock, lock};
use anyhow::anyhow;
use dashmap::DashMap;
use failing::FailingPods;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tidegate_controller::{AddressSet, ClusterUpdate, Model};
use tidegate_domain::{DeploymentName, Discovered, Millis, Mono, Name, PoolKey, PoolObservation};
use tidegate_proto::v1::{ClusterReport, FreeCapacity, WorkloadReport};
use tidegate_volumes::VolumeRecord;
use tidegate_xds::server::lrs::LocalityLoad;
use tokio::sync::watch;
use wire::ReportError;

/// Maximum workloads per cluster.
const WORKLOADS_MAX: usize = 20_000;
/// Maximum addresses per workload in one cluster.
const ADDRESSES_MAX: usize = 200_000;
/// A name stays bound to its Kubernetes cluster for this long after its agent has left.
const ID_RETENTION: Millis = Millis(600_000);

/// A pool is forgotten once the fleet has not had it for this long. By then its agent has seen it go, and reports it in
/// full if it returns.
const UNCONFIGURED_RETENTION: Millis = Millis(10_000);

/// The records of the workloads whose volumes are managed.
pub(crate) type VolumeRecords = BTreeMap<DeploymentName, Arc<VolumeRecord>>;

/// The agent of one cluster, as this server knows it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Agent {
    /// The number of its newest stream; older ones are closed.
    stream: u64,
    workloads: usize,
    pub(crate) connected: bool,
    /// When its last stream ended, unless another is open.
    closed: Option<Mono>,
    pub(crate) version: String,
    pub(crate) free: Option<FreeCapacity>,
    /// When the cluster's API last answered it. `None` until its newest stream has reported that.
    answered: Option<Mono>,
    /// When its last report arrived.
    reported: Mono,
    /// Its own clock in that report.
    uptime: Millis,
}

#[derive(Debug, Default)]
struct Pool {
    /// The last report, without its addresses.
    report: WorkloadReport,
    addresses: AddressSet,
    /// True if an agent reported it to this process, false if it was read from the store.
    live: bool,
    /// An address has left the published ones since the pool was last saved.
    has_lost_address: bool,
    /// When the pool was first found missing from the fleet.
    unconfigured_since: Option<Mono>,
    /// The agent's newest stream has reported it. An earlier stream's times may be those of another process.
    is_on_stream: bool,
    /// When it last gained a kind of problem, other than a warning.
    problems_since: Mono,
    images_since: Mono,
    ready_at: Mono,
}

/// Shared by the agents' streams, the main loop and the API.
#[derive(Debug, Default)]
pub(crate) struct Discovery {
    pools: DashMap<PoolKey, Pool>,
    agents: DashMap<Name, Agent>,
    /// The Kubernetes cluster that each name is bound to. One lock, so that two agents cannot bind one cluster.
    ids: Mutex<BTreeMap<Name, String>>,
    streams: AtomicU64,
    failing: FailingPods,
    /// Addresses have changed since the last [`Self::addresses`].
    dirty: AtomicBool,
    /// The snapshot from which desired states are derived.
    model: watch::Sender<Option<Arc<Model>>>,
    /// The addresses for the probers; replaced only when a sample changes.
    samples: watch::Sender<Arc<Discovered>>,
}

fn pool_keys(model: &Model) -> BTreeSet<PoolKey> {
    model.fleet.pools().map(|(pool, _)| model.fleet.pool_key(pool)).collect()
}

impl Discovery {
    pub(crate) fn agent(&self, cluster: &Name) -> Agent {
        self.agents.get(cluster).map(|agent| agent.clone()).unwrap_or_default()
    }

    /// The Kubernetes cluster that the name is bound to.
    pub(crate) fn cluster_id(&self, cluster: &Name) -> Option<String> {
        lock(&self.ids).get(cluster).cloned()
    }

    /// A pool's last report and its number of published addresses.
    pub(crate) fn report(&self, key: &PoolKey) -> Option<(WorkloadReport, usize)> {
        self.pools.get(key).map(|pool| (pool.report.clone(), pool.addresses.published().all.len()))
    }

    /// A pool's report, if its agent is connected and has sent one.
    pub(crate) fn live_report(&self, key: &PoolKey) -> Option<WorkloadReport> {
        let is_connected = self.agent(&key.0).connected;
        self.pools.get(key).filter(|pool| pool.live && is_connected).map(|pool| pool.report.clone())
    }

    pub(crate) fn samples(&self) -> watch::Receiver<Arc<Discovered>> {
        self.samples.subscribe()
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty.load(Ordering::Acquire)
    }

    /// Counts the requests of a proxy that does not judge pods itself.
    pub(crate) fn record_load(&self, cluster: &str, load: &LocalityLoad) {
        if self.failing.record(cluster, load, clock::mono()) {
            self.dirty.store(true, Ordering::Release);
        }
    }

    /// The addresses to publish under `model`. Also hands their samples to the probers.
    pub(crate) fn addresses(&self, model: &Model) -> Discovered {
        self.dirty.store(false, Ordering::Release);
        let now = clock::mono();
        self.forget_unconfigured(&pool_keys(model), now);
        self.failing.expire(now);
        let mut discovered = Discovered::new();
        for (index, spec) in model.fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()) {
            // A workload with managed volumes is served only by the pool that holds them.
            if model.pods.volume_site(spec.placement).is_some_and(|site| site.holder != index) {
                continue;
            }
            let key = model.fleet.pool_key(index);
            let Some(pool) = self.pools.get(&key) else { continue };
            let is_idle = pool.report.ready == 0 && model.state.pools.get(index.at()).is_some_and(|state| state.idle);
            if !is_idle {
                discovered.insert(key, self.failing.serving(&model.fleet, index, pool.addresses.published(), now));
            }
        }
        self.samples.send_if_modified(|sent| {
            let old_samples = sent.iter().map(|(key, addresses)| (key, &addresses.sample));
            let new_samples = discovered.iter().map(|(key, addresses)| (key, &addresses.sample));
            let changed = !old_samples.eq(new_samples);
            if changed {
                *sent = Arc::new(discovered.clone());
            }
            changed
        });
        discovered
    }

    /// Agents do not follow a workload that has left the fleet. If it returned later, its old addresses would be
    /// published until the next report, although other pods may have them by then.
    fn forget_unconfigured(&self, configured: &BTreeSet<PoolKey>, now: Mono) {
        self.pools.retain(|key, pool| {
            if configured.contains(key) {
                pool.unconfigured_since = None;
                return true;
            }
            let since = *pool.unconfigured_since.get_or_insert(now);
            now.since(since) < UNCONFIGURED_RETENTION
        });
    }

    /// Wakes the agents' streams if `model` may change their desired state.
    pub(crate) fn announce(&self, model: &Arc<Model>) {
        let cell = |m: &Model| m.cell.as_ref().map(|cell| Arc::as_ptr(&cell.state));
        let key =
            |m: &Model| (m.term, m.is_leader, m.generation, m.fleet.revision, m.mask.bundle, m.plan.is_some(), cell(m));
        self.model.send_if_modified(|sent| {
            let changed = sent.as_deref().map(key) != Some(key(model))
                || sent.as_deref().map(desired::all_scaling_rules) != Some(desired::all_scaling_rules(model));
            if changed {
                *sent = Some(Arc::clone(model));
            }
            changed
        });
    }

    /// Binds a name to the Kubernetes cluster `id`. An agent with the wrong name or kubeconfig would otherwise start
    /// one country's pods in another. An agent that cannot read its ID is admitted.
    fn identify(&self, cluster: &Name, id: &str, now: Mono) -> anyhow::Result<()> {
        if id.is_empty() {
            return Ok(());
        }
        let mut ids = lock(&self.ids);
        ids.retain(|name, _| self.agent(name).closed.is_none_or(|at| now.since(at) < ID_RETENTION));
        // A binding conflicts if it has this name but another ID, or this ID but another name.
        let cause = match ids.iter().find(|(name, bound)| (*name == cluster) != (*bound == id)) {
            Some((name, _)) if name == cluster => format!("`{name}` is the name of another Kubernetes cluster"),
            Some((name, _)) => format!("this Kubernetes cluster is already known as `{name}`"),
            None => {
                ids.insert(cluster.clone(), id.to_owned());
                return Ok(());
            }
        };
        Err(anyhow!("{cause}; check --cluster and --kubeconfig. A name is released ten minutes after its agent stops"))
    }

    /// Registers a new stream of `cluster` and returns its number. Forgets the pools that `model` does not have.
    fn open(&self, cluster: &Name, model: &Model) -> u64 {
        let stream = self.streams.fetch_add(1, Ordering::Relaxed) + 1;
        let configured = pool_keys(model);
        let mut agent = self.agents.entry(cluster.clone()).or_default();
        self.pools.retain(|key, _| key.0 != *cluster || configured.contains(key));
        for mut pool in self.pools.iter_mut().filter(|pool| pool.key().0 == *cluster) {
            pool.is_on_stream = false;
        }
        *agent = Agent { stream, connected: true, ..Agent::default() };
        stream
    }

    fn close(&self, cluster: &Name, stream: u64) {
        if let Some(mut agent) = self.agents.get_mut(cluster).filter(|agent| agent.stream == stream) {
            agent.connected = false;
            agent.closed = Some(clock::mono());
        }
    }

    /// Lets saved state replace a pool whose agent has been away from this server for longer than `after`.
    fn expire(&self, key: &PoolKey, after: Millis, now: Mono) {
        let away = self.agent(&key.0).closed.is_some_and(|at| now.since(at) > after);
        if away && let Some(mut pool) = self.pools.get_mut(key) {
            pool.live = false;
        }
    }

    /// Applies one report atomically and returns the update for the controller.
    fn apply(&self, cluster: &Name, stream: u64, report: ClusterReport) -> Result<ClusterUpdate, ReportError> {
        // Held throughout, so that a replaced stream cannot write after its successor.
        let mut agent = self.agents.get_mut(cluster).filter(|a| a.stream == stream).ok_or(ReportError::Replaced)?;
        let workloads: Vec<_> = report.workloads.into_iter().map(wire::workload).collect::<Result<_, _>>()?;
        // Check the limits for the whole report before anything is changed.
        let mut workload_count = agent.workloads;
        for wire::Workload { deployment, change, .. } in &workloads {
            let pool = self.pools.get(&(cluster.clone(), deployment.clone()));
            workload_count += usize::from(pool.is_none());
            let retained = if change.reset { 0 } else { pool.map_or(0, |pool| pool.addresses.reported()) };
            let addresses = (retained + change.added.len()).saturating_sub(change.removed.len());
            if workload_count > WORKLOADS_MAX || addresses > ADDRESSES_MAX {
                return Err(ReportError::TooLarge { workloads: WORKLOADS_MAX, addresses: ADDRESSES_MAX });
            }
        }
        agent.workloads = workload_count;
        agent.version = wire::printable(&report.agent_version);
        agent.free = report.free;
        agent.reported = clock::mono();
        agent.uptime = Millis(report.uptime_ms);
        agent.answered = report.api_age_ms.map(|age| evidence::before(agent.reported, Millis(age)));
        Ok(ClusterUpdate {
            cluster: cluster.clone(),
            first: false,
            api_age: report.api_age_ms.map(Millis),
            api_error: wire::printable(&report.api_error),
            pools: workloads.into_iter().filter_map(|workload| self.set(cluster, workload, true)).collect(),
        })
    }

    /// Stores the state of one pool. Saved state never replaces an agent's live report.
    fn set(&self, cluster: &Name, workload: wire::Workload, live: bool) -> Option<(DeploymentName, PoolObservation)> {
        let wire::Workload { deployment, report, change } = workload;
        let mut pool = self.pools.entry((cluster.clone(), deployment.clone())).or_default();
        if pool.live && !live {
            return None;
        }
        // An idle pool's addresses are not published, so its first ready pod is a change even if they stay the same.
        let became_ready = pool.report.ready == 0 && report.ready > 0;
        let before = Arc::clone(pool.addresses.published());
        // Only a pool that has lost its addresses is saved without any.
        if !live && change.added.is_empty() {
            pool.addresses.withdraw();
        } else {
            pool.addresses.apply(change, clock::mono());
        }
        let after = Arc::clone(pool.addresses.published());
        let addresses_changed = after != before;
        pool.has_lost_address |=
            addresses_changed && before.all.iter().any(|old| after.all.binary_search(old).is_err());
        if addresses_changed {
            self.failing.follow(&before, &after);
        }
        if addresses_changed || became_ready {
            self.dirty.store(true, Ordering::Release);
        }
        let observed = wire::observation(&report, live, !pool.addresses.published().all.is_empty());
        if evidence::has_new_problem(&pool.report, &report) {
            pool.problems_since = clock::mono();
        }
        let images = |report: &WorkloadReport| report.prerequisites.as_ref().map(|all| all.images.clone());
        if images(&pool.report) != images(&report) {
            pool.images_since = clock::mono();
        }
        if pool.report.ready > 0 || !pool.is_on_stream {
            pool.ready_at = clock::mono();
        }
        pool.report = report;
        pool.live = live;
        pool.is_on_stream = live;
        Some((deployment, observed))
    }
}
