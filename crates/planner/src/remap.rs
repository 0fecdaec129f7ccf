//! Remaps planner state and the plan to a new fleet revision, matching objects by name.
//!
//! This does no planning. A removed region's weight is redistributed proportionally, and the next cycle moves traffic
//! out of regions that are no longer permitted.

use std::collections::BTreeMap;
use tidegate_domain::{
    ApiImpairment, ClassIx, ClassSplit, CostAccount, CostState, CutOffProber, Departure, DisplacedShare, Diversion,
    EndpointIx, Fleet, FollowedFailure, GroupIx, Layout, LowVisibility, Mono, MoveHistory, Outlier, Partition,
    PassiveFailure, PathFailure, PathFrom, Plan, PlannerState, PoolIx, ProviderIx, Ramp, RegionIx, Replicas, ServiceIx,
    Serving, SuspectedPath, VantageIx, Weight, WeightSnapshot, apportion,
};

struct IndexMap {
    regions: Vec<Option<RegionIx>>,
    providers: Vec<Option<ProviderIx>>,
    classes: Vec<Option<ClassIx>>,
    groups: Vec<Option<GroupIx>>,
    endpoints: Vec<Option<EndpointIx>>,
    vantages: Vec<Option<VantageIx>>,
    services: Vec<Option<ServiceIx>>,
    pools: Vec<Option<PoolIx>>,
}

/// Maps each old index to the new index with the same key.
fn by_name<K: Ord, I: From<usize> + Copy>(
    old: impl Iterator<Item = K>,
    new: impl Iterator<Item = K>,
) -> Vec<Option<I>> {
    let new: BTreeMap<K, usize> = new.enumerate().map(|(i, k)| (k, i)).collect();
    old.map(|k| new.get(&k).map(|i| I::from(*i))).collect()
}

impl IndexMap {
    fn new(old: &Fleet, new: &Fleet) -> Self {
        fn class_keys(f: &Fleet) -> impl Iterator<Item = (&tidegate_domain::Name, &tidegate_domain::Name)> {
            f.classes.iter().map(|c| (&f.services[c.service.at()].name, &c.name))
        }
        /// An endpoint that moved to another region or service counts as a different endpoint.
        fn endpoint_keys(f: &Fleet) -> impl Iterator<Item = (&tidegate_domain::Name, String)> {
            f.endpoints.iter().map(|e| {
                let region = &f.regions[e.region.at()].name;
                (&e.name, format!("{region} {} {}:{}", f.services[e.service.at()].name, e.host, e.port))
            })
        }
        Self {
            regions: by_name(old.regions.iter().map(|r| &r.name), new.regions.iter().map(|r| &r.name)),
            providers: by_name(old.providers.iter().map(|p| &p.name), new.providers.iter().map(|p| &p.name)),
            classes: by_name(class_keys(old), class_keys(new)),
            groups: by_name(old.groups.iter().map(|g| &g.name), new.groups.iter().map(|g| &g.name)),
            endpoints: by_name(endpoint_keys(old), endpoint_keys(new)),
            services: by_name(old.services.iter().map(|s| &s.name), new.services.iter().map(|s| &s.name)),
            pools: pools(old, new),
            vantages: by_name(old.vantages.iter().map(|v| &v.name), new.vantages.iter().map(|v| &v.name)),
        }
    }
}

/// Matches pools by cluster and Deployment. If several workloads share those, the one with the same name wins.
fn pools(old: &Fleet, new: &Fleet) -> Vec<Option<PoolIx>> {
    let keys =
        |f: &Fleet| -> Vec<_> { f.pools().map(|(p, _)| (f.pool_key(p), f.placement_of(p).name.clone())).collect() };
    let (old, new) = (keys(old), keys(new));
    let exact = by_name(old.iter(), new.iter());
    let renamed = by_name(old.iter().map(|key| &key.0), new.iter().map(|key| &key.0));
    exact.into_iter().zip(renamed).map(|(exact, renamed): (Option<PoolIx>, _)| exact.or(renamed)).collect()
}

fn lookup<I: Copy>(map: &[Option<I>], active: usize) -> Option<I> {
    map.get(active).copied().flatten()
}

/// Maps the state of one revision onto another, by the names of providers, regions, services, classes, groups and
/// endpoints. New objects start as Unknown and unplanned, and removed ones are dropped immediately. Every remaining
/// split has valid weights: above zero, summing to 10,000.
#[must_use]
pub fn remap_state(old: &Fleet, state: &PlannerState, new: &Fleet) -> PlannerState {
    let indexes = IndexMap::new(old, new);
    let endpoints = reindex(|i| Some(lookup(&indexes.endpoints, i)?.at()), &state.endpoints, new.endpoints.len());
    let regions = reindex(|i| Some(lookup(&indexes.regions, i)?.at()), &state.regions, new.regions.len());
    let providers = reindex(|i| Some(lookup(&indexes.providers, i)?.at()), &state.providers, new.providers.len());
    let moments = |each: &[Option<Mono>]| reindex(|i| Some(lookup(&indexes.classes, i)?.at()), each, new.classes.len());
    let snapshot = |s: &WeightSnapshot| WeightSnapshot { at: s.at, plan: plan(&indexes, new, &s.plan) };
    let downs = state.recent_downs.iter();
    let mut recent_downs: Vec<(EndpointIx, Mono)> =
        downs.filter_map(|(e, active)| Some((lookup(&indexes.endpoints, e.at())?, *active))).collect();
    recent_downs.sort();
    let mut returning: Vec<RegionIx> =
        state.returning.iter().filter_map(|r| lookup(&indexes.regions, r.at())).collect();
    returning.sort();
    let ramps = ramps(&indexes, &state.ramps);
    let mut displaced: Vec<DisplacedShare> = state
        .displaced
        .iter()
        .filter_map(|d| {
            let (class, group) = (lookup(&indexes.classes, d.class.at())?, lookup(&indexes.groups, d.group.at())?);
            Some(DisplacedShare { class, group, region: lookup(&indexes.regions, d.region.at())?, share: d.share })
        })
        .collect();
    displaced.sort();
    let (cut_off, paths) = connectivity_findings(&indexes, state);
    let (failures, outliers) = passive_failures(&indexes, state);
    let (suspected_paths, low_visibility) = pending_findings(&indexes, state);
    let (received, followed_failures) = diversions(&indexes, state);
    PlannerState {
        endpoints,
        regions,
        providers,
        recent_downs,
        plan: state.plan.as_ref().map(|p| plan(&indexes, new, p)),
        before_downs: state.before_downs.iter().map(snapshot).collect(),
        ramps,
        moved: moments(&state.moved),
        forced: moments(&state.forced),
        returning,
        displaced,
        cut_off,
        paths,
        passive_failures: failures,
        outliers,
        apis: apis(&indexes, &state.apis),
        partition: state.partition.as_ref().map(|p| partition(&indexes, p)),
        suspected_paths,
        low_visibility,
        diversions: received,
        followed_failures,
        pools: reindex(|i| Some(lookup(&indexes.pools, i)?.at()), &state.pools, new.kubernetes.pools.len()),
    }
}

/// Like [`remap_state`], for the cost state. Drops layouts that use a removed region, and classes that are no longer
/// cost-managed.
#[must_use]
pub fn remap_cost_state(old: &Fleet, costs: &CostState, new: &Fleet) -> CostState {
    let indexes = IndexMap::new(old, new);
    let accounts = costs.accounts.iter().filter_map(|a| account(&indexes, a));
    let mut accounts: Vec<CostAccount> = accounts.filter(|a| new.is_cost_managed(a.class)).collect();
    accounts.sort_by_key(|a| (a.class, a.group));
    CostState {
        spent: reindex(|i| Some(lookup(&indexes.services, i)?.at()), &costs.spent, new.services.len()),
        spot_history: reindex(|i| Some(lookup(&indexes.regions, i)?.at()), &costs.spot_history, new.regions.len()),
        pooled: costs.pooled.clone(),
        accounts,
        ..*costs
    }
}

fn account(indexes: &IndexMap, old: &CostAccount) -> Option<CostAccount> {
    let region = |r: RegionIx| lookup(&indexes.regions, r.at());
    let left = |l: &Departure| Some(Departure { region: region(l.region)?, ..*l });
    let history = |t: &MoveHistory| MoveHistory { departures: t.departures.iter().filter_map(left).collect(), ..*t };
    let layout = |(old_index, l): (usize, &Layout)| {
        let weights = l.weights.iter().map(|w| Some(Weight { region: region(w.region)?, ..*w }));
        let mut weights = weights.collect::<Option<Vec<Weight>>>()?;
        weights.sort();
        Some((old_index, Layout { weights, history: history(&l.history), ..*l }))
    };
    let mut remaining: Vec<(usize, Layout)> = old.layouts.iter().enumerate().filter_map(layout).collect();
    remaining.sort_by(|a, b| a.1.weights.cmp(&b.1.weights));
    let now = |old_index: usize| remaining.iter().position(|k| k.0 == old_index);
    let active = now(old.active)?;
    Some(CostAccount {
        class: lookup(&indexes.classes, old.class.at())?,
        group: old.group.map_or(Some(None), |g| lookup(&indexes.groups, g.at()).map(Some))?,
        active,
        shadow: now(old.shadow).unwrap_or(active),
        layouts: remaining.into_iter().map(|k| k.1).collect(),
        history: history(&old.history),
        ..*old
    })
}

/// Moves each element of `old` to its new index. New entries get the default value.
fn reindex<T: Clone + Default>(to: impl Fn(usize) -> Option<usize>, old: &[T], count: usize) -> Vec<T> {
    let mut placed = vec![T::default(); count];
    for (i, value) in old.iter().enumerate() {
        if let Some(to) = to(i) {
            placed[to] = value.clone();
        }
    }
    placed
}

/// Remaps API impairments. Obsolete ones, such as for a provider no longer probed, end at the next evaluation.
fn apis(indexes: &IndexMap, old: &[ApiImpairment]) -> Vec<ApiImpairment> {
    let one =
        |t: &ApiImpairment| Some(ApiImpairment { provider: lookup(&indexes.providers, t.provider.at())?, ..t.clone() });
    let mut apis: Vec<ApiImpairment> = old.iter().filter_map(one).collect();
    apis.sort();
    apis
}

fn ramps(indexes: &IndexMap, old: &[Ramp]) -> Vec<Ramp> {
    let mut ramps: Vec<Ramp> = old
        .iter()
        .filter_map(|r| {
            let (class, group) = (lookup(&indexes.classes, r.class.at())?, lookup(&indexes.groups, r.group.at())?);
            Some(Ramp { class, group, ..*r })
        })
        .collect();
    ramps.sort_by_key(|r| (r.class, r.group));
    ramps
}

/// Remaps cut-off probers and path failures.
fn connectivity_findings(indexes: &IndexMap, state: &PlannerState) -> (Vec<CutOffProber>, Vec<PathFailure>) {
    let cut = |c: &CutOffProber| Some(CutOffProber { vantage: lookup(&indexes.vantages, c.vantage.at())?, ..*c });
    let mut cut_off: Vec<CutOffProber> = state.cut_off.iter().filter_map(cut).collect();
    cut_off.sort();
    let mut paths: Vec<PathFailure> = state.paths.iter().filter_map(|p| path(indexes, p)).collect();
    paths.sort();
    (cut_off, paths)
}

/// Remaps passive health check failures.
fn passive_failures(indexes: &IndexMap, state: &PlannerState) -> (Vec<PassiveFailure>, Vec<Outlier>) {
    let remap_failure = |b: &PassiveFailure| {
        let (service, region) = (lookup(&indexes.services, b.service.at())?, lookup(&indexes.regions, b.region.at())?);
        Some(PassiveFailure { service, region, ..*b })
    };
    let mut failures: Vec<PassiveFailure> = state.passive_failures.iter().filter_map(remap_failure).collect();
    failures.sort();
    let outlier = |o: &Outlier| {
        Some(Outlier { endpoint: lookup(&indexes.endpoints, o.endpoint.at())?, failure: remap_failure(&o.failure)? })
    };
    let mut outliers: Vec<Outlier> = state.outliers.iter().filter_map(outlier).collect();
    outliers.sort();
    (failures, outliers)
}

/// Remaps findings that await more reports.
fn pending_findings(indexes: &IndexMap, state: &PlannerState) -> (Vec<SuspectedPath>, Vec<LowVisibility>) {
    let suspect = |p: &SuspectedPath| {
        let (from, to) = (side(indexes, p.from)?, lookup(&indexes.regions, p.to.at())?);
        Some(SuspectedPath { from, to, since: p.since })
    };
    let mut suspected_paths: Vec<SuspectedPath> = state.suspected_paths.iter().filter_map(suspect).collect();
    suspected_paths.sort();
    let remap_visibility = |u: &LowVisibility| {
        Some(LowVisibility { provider: lookup(&indexes.providers, u.provider.at())?, until: u.until })
    };
    let mut low_visibility: Vec<LowVisibility> = state.low_visibility.iter().filter_map(remap_visibility).collect();
    low_visibility.sort();
    (suspected_paths, low_visibility)
}

/// Remaps diversions and the failures that followed them.
fn diversions(indexes: &IndexMap, state: &PlannerState) -> (Vec<Diversion>, Vec<FollowedFailure>) {
    let ends =
        |from: RegionIx, to: RegionIx| Some((lookup(&indexes.regions, from.at())?, lookup(&indexes.regions, to.at())?));
    let remap_diversion = |r: &Diversion| {
        let ((from, to), service) = (ends(r.from, r.to)?, lookup(&indexes.services, r.service.at())?);
        Some(Diversion { service, from, to, ..*r })
    };
    let mut diversions: Vec<Diversion> = state.diversions.iter().filter_map(remap_diversion).collect();
    diversions.sort();
    let remap_followed = |f: &FollowedFailure| {
        let ((from, to), service) = (ends(f.from, f.to)?, lookup(&indexes.services, f.service.at())?);
        Some(FollowedFailure { service, from, to, ..*f })
    };
    let mut followed_failures: Vec<FollowedFailure> =
        state.followed_failures.iter().filter_map(remap_followed).collect();
    followed_failures.sort();
    (diversions, followed_failures)
}

fn partition(indexes: &IndexMap, p: &Partition) -> Partition {
    let mut lost: Vec<VantageIx> = p.lost.iter().filter_map(|v| lookup(&indexes.vantages, v.at())).collect();
    lost.sort();
    Partition { since: p.since, lost }
}

fn path(indexes: &IndexMap, p: &PathFailure) -> Option<PathFailure> {
    Some(PathFailure { from: side(indexes, p.from)?, to: lookup(&indexes.regions, p.to.at())?, ..*p })
}

fn side(indexes: &IndexMap, from: PathFrom) -> Option<PathFrom> {
    Some(match from {
        PathFrom::Group(g) => PathFrom::Group(lookup(&indexes.groups, g.at())?),
        PathFrom::Provider(p) => PathFrom::Provider(lookup(&indexes.providers, p.at())?),
    })
}

fn plan(indexes: &IndexMap, new: &Fleet, old: &Plan) -> Plan {
    let mut splits: Vec<ClassSplit> = old.splits.iter().filter_map(|s| split(indexes, s)).collect();
    splits.sort_by_key(|s| (s.class, s.group));
    let mut out: Vec<EndpointIx> =
        old.excluded_endpoints.iter().filter_map(|e| lookup(&indexes.endpoints, e.at())).collect();
    out.sort();
    let replicas =
        old.replicas.iter().filter_map(|r| Some(Replicas { pool: lookup(&indexes.pools, r.pool.at())?, ..*r }));
    let mut replicas: Vec<Replicas> = replicas.collect();
    replicas.sort_by_key(|r| r.pool);
    replicas.dedup_by_key(|r| r.pool);
    Plan { fleet: new.revision, splits, excluded_endpoints: out, replicas }
}

/// Returns `None` if the class, the group or every weighted region was removed; the next cycle plans it from scratch.
fn split(indexes: &IndexMap, s: &ClassSplit) -> Option<ClassSplit> {
    let (class, group) = (lookup(&indexes.classes, s.class.at())?, lookup(&indexes.groups, s.group.at())?);
    let Serving::Routed { .. } = s.serving else {
        return Some(ClassSplit { class, group, serving: s.serving, weights: Vec::new(), spill: Vec::new() });
    };
    let mut remaining: Vec<(RegionIx, u64)> = s
        .weights
        .iter()
        .filter_map(|w| Some((lookup(&indexes.regions, w.region.at())?, u64::from(w.share.get()))))
        .collect();
    remaining.sort();
    let shares = apportion(&remaining.iter().map(|k| k.1).collect::<Vec<_>>());
    let weights: Vec<Weight> =
        remaining.iter().zip(shares).map(|((region, _), share)| Weight { region: *region, share }).collect();
    if weights.is_empty() {
        return None;
    }
    let ring = |ring: &Vec<RegionIx>| ring.iter().filter_map(|r| lookup(&indexes.regions, r.at())).collect::<Vec<_>>();
    let spill = s.spill.iter().map(ring).filter(|r| !r.is_empty()).collect();
    Some(ClassSplit { class, group, serving: s.serving, weights, spill })
}
