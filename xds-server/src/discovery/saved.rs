//! The last known state of each pool in the store. A server that starts while an agent is unreachable still has the
//! addresses of that cluster, so proxies lose no route (I14). It is a cache: it is never journalled, and never current.

use super::{Discovery, wire};
use crate::runtime::{InputSender, ModelWatch, clock};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{ClusterUpdate, Input, Model, keys, persist};
use tidegate_domain::{Millis, Name, PoolKey};
use tidegate_proto::v1::WorkloadReport;
use tidegate_store::{Store, StoreError};
use tokio::task::spawn_blocking;

/// Pools that changed are saved this often. A pool's first addresses are saved within a second.
const SAVE_EVERY_SECONDS: u64 = 15;
/// Maximum addresses saved per pool, to fit in one store value.
const ADDRESSES_MAX: usize = 3_000;
/// A restarted server would route to an address that is saved but given up, so a pool that loses one is saved within a
/// second. This many are, each second; the others wait for the next.
const EARLY_SAVES_MAX: usize = 16;

/// Reads the saved pools whose agents do not report to this process.
pub(crate) fn restore(discovery: &Discovery, store: &dyn Store) -> Result<Vec<Input>, StoreError> {
    let (_, rows) = store.range(keys::POOLS)?;
    let updates = rows.into_iter().filter_map(|(key, row)| {
        let path = key.strip_prefix(keys::POOLS)?;
        let cluster_name = path.split('/').next()?;
        let cluster = Name::new(cluster_name).ok()?;
        let report = WorkloadReport::decode(row.value.as_slice()).ok()?;
        let workload = wire::workload(report).ok()?;
        // An agent that has left this server may still report to the leader. Once it has been away for two save
        // intervals, a stored row that differs from this server's copy is newer.
        let key = (cluster.clone(), workload.deployment.clone());
        if encode(discovery, &key).as_ref() != Some(&row.value) {
            discovery.expire(&key, Millis(2_000 * SAVE_EVERY_SECONDS), clock::mono());
        }
        let is_live = false;
        let pools = vec![discovery.set(&cluster, workload, is_live)?];
        Some(Input::Cluster(ClusterUpdate { cluster, first: false, api_age: None, api_error: String::new(), pools }))
    });
    Ok(updates.collect())
}

/// The pools' rows in the store, by key.
type Rows = BTreeMap<String, Vec<u8>>;

/// The leader saves changed pools. A follower loads the saved pools of agents that are not connected to it.
pub(crate) async fn sync_saved(
    discovery: Arc<Discovery>,
    store: Arc<dyn Store>,
    models: ModelWatch,
    inputs: InputSender,
) -> anyhow::Result<()> {
    // The rows as this server left them. After an error or a time as follower, they are read again.
    let mut saved: Option<Rows> = None;
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for tick in 1_u64.. {
        ticks.tick().await;
        let Some(model) = models.latest().filter(|model| !model.fleet.kubernetes.clusters.is_empty()) else {
            continue;
        };
        let discovery = Arc::clone(&discovery);
        let store = Arc::clone(&store);
        let known = saved.take();
        let due = tick.is_multiple_of(SAVE_EVERY_SECONDS);
        let updates = if model.is_leader {
            match spawn_blocking(move || save(&discovery, &*store, &model, known, due)).await? {
                Ok(rows) => {
                    saved = Some(rows);
                    Ok(Vec::new())
                }
                Err(error) => Err(error),
            }
        } else if due {
            spawn_blocking(move || restore(&discovery, &*store)).await?
        } else {
            continue;
        };
        match updates {
            Ok(updates) => {
                for input in updates {
                    inputs.send(input).await?;
                }
            }
            Err(error) if due => tracing::warn!("the last known pod addresses cannot be saved or read: {error}"),
            Err(_) => {}
        }
    }
    Ok(())
}

/// Updates the store and returns its new contents. Unless `all` is set, only pools that are missing or have
/// lost an address are written.
fn save(
    discovery: &Discovery,
    store: &dyn Store,
    model: &Model,
    saved: Option<Rows>,
    all: bool,
) -> Result<Rows, StoreError> {
    let mut saved = match saved {
        Some(rows) => rows,
        None => store.range(keys::POOLS)?.1.into_iter().map(|(key, row)| (key, row.value)).collect(),
    };
    let mut after = Rows::new();
    let mut early_saves = 0;
    for (pool, _) in model.fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()) {
        let pool_key = model.fleet.pool_key(pool);
        let (cluster, deployment) = &pool_key;
        let key = format!("{}{cluster}/{deployment}", keys::POOLS);
        let old = saved.remove(&key);
        let is_early = (all || early_saves < EARLY_SAVES_MAX) && take_lost_address(discovery, &pool_key);
        early_saves += usize::from(is_early);
        let new = if all || is_early || old.is_none() { encode(discovery, &pool_key) } else { None };
        if new.is_some() && new != old {
            persist::save_pool(store, &key, new.clone(), model.term)?;
        }
        if let Some(value) = new.or(old) {
            after.insert(key, value);
        }
    }
    // The remaining rows belong to pools that the fleet does not have.
    for key in saved.keys() {
        persist::save_pool(store, key, None, model.term)?;
    }
    Ok(after)
}

/// Whether the pool has lost an address since the last call.
fn take_lost_address(discovery: &Discovery, key: &PoolKey) -> bool {
    discovery.pools.get_mut(key).is_some_and(|mut pool| std::mem::take(&mut pool.has_lost_address))
}

/// None for a pool that has never had an address. One that has lost them all is saved without any.
pub(super) fn encode(discovery: &Discovery, key: &PoolKey) -> Option<Vec<u8>> {
    let pool = discovery.pools.get(key)?;
    let all = &pool.addresses.published().all;
    // Of a larger pool, an evenly spaced selection is saved.
    let stride = all.len().div_ceil(ADDRESSES_MAX).max(1);
    let report = WorkloadReport {
        namespace: key.1.namespace.clone(),
        deployment: key.1.name.clone(),
        replicas: pool.report.replicas,
        ready: pool.report.ready,
        running: pool.report.running,
        has_volume_claims: pool.report.has_volume_claims,
        addresses_reset: true,
        added: all.iter().step_by(stride).map(wire::encode_address).collect(),
        ..WorkloadReport::default()
    };
    let has_had_address = !pool.addresses.published().sample.is_empty();
    has_had_address.then(|| report.encode_to_vec())
}
