//! Remaps planner state and the plan to a new fleet revision, matching objects by name.
//!
//! This does no planning. A removed region's weight is redistributed proportionally, and the next cycle moves traffic
//! out of regions that are no longer permitted.

use std::collections::BTreeMap;
use tidegate_domain::{
    Account, ApiTrouble, Blame, Books, ClassIx, ClassSplit, CutOff, Displaced, EndpointIx, Fleet, Followed, GroupIx,
    Layout, Left, Mono, Outlier, Partition, PathFailure, PathFrom, Plan, PoolIx, ProviderIx, Ramp, Received, RegionIx,
    Replicas, ServiceIx, Serving, State, SuspectedPath, Trail, Unheard, VantageIx, Weight, WeightSnapshot, apportion,
};

struct Names {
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

impl Names {
    fn new(old: &Fleet, new: &Fleet) -> Self {
        fn class_keys(f: &Fleet) -> impl Iterator<Item = (&tidegate_domain::Name, &tidegate_domain::Name)> {
            f.classes.iter().map(|c| (&f.services[c.service.at()].name, &c.name))
        }
        /// An endpoint that moved to another region or service counts as a different endpoint.
        fn endpoint_keys(f: &Fleet) -> impl Iterator<Item = (&tidegate_domain::Name, String)> {
            f.endpoints.iter().map(|e| {
                let place = &f.regions[e.region.at()].name;
                (&e.name, format!("{place} {} {}:{}", f.services[e.service.at()].name, e.host, e.port))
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

fn found<I: Copy>(map: &[Option<I>], at: usize) -> Option<I> {
    map.get(at).copied().flatten()
}

/// Maps the state of one revision onto another, by the names of providers, regions, services, classes, groups and
/// endpoints. New objects start as Unknown and unplanned, and removed ones are dropped immediately. Every remaining
/// split has valid weights: above zero, summing to 10,000.
#[must_use]
pub fn carry_over(old: &Fleet, state: &State, new: &Fleet) -> State {
    let names = Names::new(old, new);
    let endpoints = placed(|i| Some(found(&names.endpoints, i)?.at()), &state.endpoints, new.endpoints.len());
    let regions = placed(|i| Some(found(&names.regions, i)?.at()), &state.regions, new.regions.len());
    let providers = placed(|i| Some(found(&names.providers, i)?.at()), &state.providers, new.providers.len());
    let moments = |each: &[Option<Mono>]| placed(|i| Some(found(&names.classes, i)?.at()), each, new.classes.len());
    let snapshot = |s: &WeightSnapshot| WeightSnapshot { at: s.at, plan: plan(&names, new, &s.plan) };
    let downs = state.recent_downs.iter();
    let mut recent_downs: Vec<(EndpointIx, Mono)> =
        downs.filter_map(|(e, at)| Some((found(&names.endpoints, e.at())?, *at))).collect();
    recent_downs.sort();
    let mut returning: Vec<RegionIx> = state.returning.iter().filter_map(|r| found(&names.regions, r.at())).collect();
    returning.sort();
    let ramps = ramps(&names, &state.ramps);
    let mut displaced: Vec<Displaced> = state
        .displaced
        .iter()
        .filter_map(|d| {
            let (class, group) = (found(&names.classes, d.class.at())?, found(&names.groups, d.group.at())?);
            Some(Displaced { class, group, region: found(&names.regions, d.region.at())?, share: d.share })
        })
        .collect();
    displaced.sort();
    let (cut_off, paths) = besides(&names, state);
    let (blamed, outliers) = accused(&names, state);
    let (suspected_paths, unheard) = awaited(&names, state);
    let (received, followed) = left(&names, state);
    State {
        endpoints,
        regions,
        providers,
        recent_downs,
        plan: state.plan.as_ref().map(|p| plan(&names, new, p)),
        before_downs: state.before_downs.iter().map(snapshot).collect(),
        ramps,
        moved: moments(&state.moved),
        forced: moments(&state.forced),
        returning,
        displaced,
        cut_off,
        paths,
        blamed,
        outliers,
        apis: apis(&names, &state.apis),
        partition: state.partition.as_ref().map(|p| partition(&names, p)),
        suspected_paths,
        unheard,
        received,
        followed,
        pools: placed(|i| Some(found(&names.pools, i)?.at()), &state.pools, new.kubernetes.pools.len()),
    }
}

/// Like [`carry_over`], for the cost state. Drops layouts that use a removed region, and classes that are no longer
/// cost-managed.
#[must_use]
pub fn carry_books(old: &Fleet, books: &Books, new: &Fleet) -> Books {
    let names = Names::new(old, new);
    let accounts = books.accounts.iter().filter_map(|a| account(&names, a));
    let mut accounts: Vec<Account> = accounts.filter(|a| new.is_weighed(a.class)).collect();
    accounts.sort_by_key(|a| (a.class, a.group));
    Books {
        spent: placed(|i| Some(found(&names.services, i)?.at()), &books.spent, new.services.len()),
        spells: placed(|i| Some(found(&names.regions, i)?.at()), &books.spells, new.regions.len()),
        pooled: books.pooled.clone(),
        accounts,
        ..*books
    }
}

fn account(names: &Names, old: &Account) -> Option<Account> {
    let region = |r: RegionIx| found(&names.regions, r.at());
    let left = |l: &Left| Some(Left { region: region(l.region)?, ..*l });
    let trail = |t: &Trail| Trail { left: t.left.iter().filter_map(left).collect(), ..*t };
    let layout = |(was, l): (usize, &Layout)| {
        let weights = l.weights.iter().map(|w| Some(Weight { region: region(w.region)?, ..*w }));
        let mut weights = weights.collect::<Option<Vec<Weight>>>()?;
        weights.sort();
        Some((was, Layout { weights, trail: trail(&l.trail), ..*l }))
    };
    let mut kept: Vec<(usize, Layout)> = old.layouts.iter().enumerate().filter_map(layout).collect();
    kept.sort_by(|a, b| a.1.weights.cmp(&b.1.weights));
    let now = |was: usize| kept.iter().position(|k| k.0 == was);
    let at = now(old.at)?;
    Some(Account {
        class: found(&names.classes, old.class.at())?,
        group: old.group.map_or(Some(None), |g| found(&names.groups, g.at()).map(Some))?,
        at,
        shadow: now(old.shadow).unwrap_or(at),
        layouts: kept.into_iter().map(|k| k.1).collect(),
        trail: trail(&old.trail),
        ..*old
    })
}

/// Moves each element of `old` to its new index. New entries get the default value.
fn placed<T: Clone + Default>(to: impl Fn(usize) -> Option<usize>, old: &[T], count: usize) -> Vec<T> {
    let mut placed = vec![T::default(); count];
    for (i, value) in old.iter().enumerate() {
        if let Some(to) = to(i) {
            placed[to] = value.clone();
        }
    }
    placed
}

/// Remaps API impairments. Obsolete ones, such as for a provider that is no longer probed, end at the next health
/// evaluation.
fn apis(names: &Names, old: &[ApiTrouble]) -> Vec<ApiTrouble> {
    let one = |t: &ApiTrouble| Some(ApiTrouble { provider: found(&names.providers, t.provider.at())?, ..t.clone() });
    let mut apis: Vec<ApiTrouble> = old.iter().filter_map(one).collect();
    apis.sort();
    apis
}

fn ramps(names: &Names, old: &[Ramp]) -> Vec<Ramp> {
    let mut ramps: Vec<Ramp> = old
        .iter()
        .filter_map(|r| {
            let (class, group) = (found(&names.classes, r.class.at())?, found(&names.groups, r.group.at())?);
            Some(Ramp { class, group, ..*r })
        })
        .collect();
    ramps.sort_by_key(|r| (r.class, r.group));
    ramps
}

/// Remaps cut-off probers and path failures.
fn besides(names: &Names, state: &State) -> (Vec<CutOff>, Vec<PathFailure>) {
    let cut = |c: &CutOff| Some(CutOff { vantage: found(&names.vantages, c.vantage.at())?, ..*c });
    let mut cut_off: Vec<CutOff> = state.cut_off.iter().filter_map(cut).collect();
    cut_off.sort();
    let mut paths: Vec<PathFailure> = state.paths.iter().filter_map(|p| path(names, p)).collect();
    paths.sort();
    (cut_off, paths)
}

/// Remaps passive health check failures.
fn accused(names: &Names, state: &State) -> (Vec<Blame>, Vec<Outlier>) {
    let blame = |b: &Blame| {
        let (service, region) = (found(&names.services, b.service.at())?, found(&names.regions, b.region.at())?);
        Some(Blame { service, region, ..*b })
    };
    let mut blamed: Vec<Blame> = state.blamed.iter().filter_map(blame).collect();
    blamed.sort();
    let outlier =
        |o: &Outlier| Some(Outlier { endpoint: found(&names.endpoints, o.endpoint.at())?, blame: blame(&o.blame)? });
    let mut outliers: Vec<Outlier> = state.outliers.iter().filter_map(outlier).collect();
    outliers.sort();
    (blamed, outliers)
}

/// Remaps findings that await more reports.
fn awaited(names: &Names, state: &State) -> (Vec<SuspectedPath>, Vec<Unheard>) {
    let suspect = |p: &SuspectedPath| {
        let (from, to) = (side(names, p.from)?, found(&names.regions, p.to.at())?);
        Some(SuspectedPath { from, to, since: p.since })
    };
    let mut suspected_paths: Vec<SuspectedPath> = state.suspected_paths.iter().filter_map(suspect).collect();
    suspected_paths.sort();
    let quiet = |u: &Unheard| Some(Unheard { provider: found(&names.providers, u.provider.at())?, until: u.until });
    let mut unheard: Vec<Unheard> = state.unheard.iter().filter_map(quiet).collect();
    unheard.sort();
    (suspected_paths, unheard)
}

/// Remaps diversions and the failures that followed them.
fn left(names: &Names, state: &State) -> (Vec<Received>, Vec<Followed>) {
    let ends =
        |from: RegionIx, to: RegionIx| Some((found(&names.regions, from.at())?, found(&names.regions, to.at())?));
    let took = |r: &Received| {
        let ((from, to), service) = (ends(r.from, r.to)?, found(&names.services, r.service.at())?);
        Some(Received { service, from, to, ..*r })
    };
    let mut received: Vec<Received> = state.received.iter().filter_map(took).collect();
    received.sort();
    let came = |f: &Followed| {
        let ((from, to), service) = (ends(f.from, f.to)?, found(&names.services, f.service.at())?);
        Some(Followed { service, from, to, ..*f })
    };
    let mut followed: Vec<Followed> = state.followed.iter().filter_map(came).collect();
    followed.sort();
    (received, followed)
}

fn partition(names: &Names, p: &Partition) -> Partition {
    let mut lost: Vec<VantageIx> = p.lost.iter().filter_map(|v| found(&names.vantages, v.at())).collect();
    lost.sort();
    Partition { since: p.since, lost }
}

fn path(names: &Names, p: &PathFailure) -> Option<PathFailure> {
    Some(PathFailure { from: side(names, p.from)?, to: found(&names.regions, p.to.at())?, ..*p })
}

fn side(names: &Names, from: PathFrom) -> Option<PathFrom> {
    Some(match from {
        PathFrom::Group(g) => PathFrom::Group(found(&names.groups, g.at())?),
        PathFrom::Provider(p) => PathFrom::Provider(found(&names.providers, p.at())?),
    })
}

fn plan(names: &Names, new: &Fleet, old: &Plan) -> Plan {
    let mut splits: Vec<ClassSplit> = old.splits.iter().filter_map(|s| split(names, s)).collect();
    splits.sort_by_key(|s| (s.class, s.group));
    let mut out: Vec<EndpointIx> = old.endpoints_out.iter().filter_map(|e| found(&names.endpoints, e.at())).collect();
    out.sort();
    let replicas = old.replicas.iter().filter_map(|r| Some(Replicas { pool: found(&names.pools, r.pool.at())?, ..*r }));
    let mut replicas: Vec<Replicas> = replicas.collect();
    replicas.sort_by_key(|r| r.pool);
    replicas.dedup_by_key(|r| r.pool);
    Plan { fleet: new.revision, splits, endpoints_out: out, replicas }
}

/// Returns `None` if the class, the group or every weighted region was removed. The next cycle then plans the split
/// from scratch.
fn split(names: &Names, s: &ClassSplit) -> Option<ClassSplit> {
    let (class, group) = (found(&names.classes, s.class.at())?, found(&names.groups, s.group.at())?);
    let Serving::Routed { .. } = s.serving else {
        return Some(ClassSplit { class, group, serving: s.serving, weights: Vec::new(), spill: Vec::new() });
    };
    let mut kept: Vec<(RegionIx, u64)> = s
        .weights
        .iter()
        .filter_map(|w| Some((found(&names.regions, w.region.at())?, u64::from(w.share.get()))))
        .collect();
    kept.sort();
    let shares = apportion(&kept.iter().map(|k| k.1).collect::<Vec<_>>());
    let weights: Vec<Weight> =
        kept.iter().zip(shares).map(|((region, _), share)| Weight { region: *region, share }).collect();
    if weights.is_empty() {
        return None;
    }
    let ring = |ring: &Vec<RegionIx>| ring.iter().filter_map(|r| found(&names.regions, r.at())).collect::<Vec<_>>();
    let spill = s.spill.iter().map(ring).filter(|r| !r.is_empty()).collect();
    Some(ClassSplit { class, group, serving: s.serving, weights, spill })
}
