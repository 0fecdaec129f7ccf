//! Remaps planner state and the plan to a new fleet revision, matching objects by name.
//!
//! This does no planning. A removed region's weight is redistributed proportionally, and the next cycle moves traffic
//! out of regions that are no longer permitted.

use std::collections::BTreeMap;
use tidegate_domain::{
    ApiImpairment, Bps, ClassIx, ClassSplit, CostAccount, CostState, CutOffProber, Departure, Detour, DisplacedShare,
    Diversion, DnsNameIx, DnsPlan, EdgeIx, EdgeShare, EdgeState, EdgeStatus, EndpointIx, Fleet, FollowedFailure,
    GroupIx, HomeRegion, Layout, Lockout, LowVisibility, LoweredWeight, Mono, MoveHistory, NamePlan, NameStep, Outlier,
    Partition, PassiveFailure, PathFailure, PathFrom, Plan, PlannedDemand, PlannerState, PoolIx, ProviderIx, Ramp,
    RegionIx, Replicas, Reversal, Savings, ServiceIx, Serving, SharedSlowdown, ShortFault, SuspectedPath, VantageIx,
    Weight, WeightSnapshot, apportion,
};

/// By old index: the new index of the same object, or `None` if it was removed.
struct IndexMap {
    regions: Vec<Option<RegionIx>>,
    providers: Vec<Option<ProviderIx>>,
    classes: Vec<Option<ClassIx>>,
    groups: Vec<Option<GroupIx>>,
    endpoints: Vec<Option<EndpointIx>>,
    vantages: Vec<Option<VantageIx>>,
    services: Vec<Option<ServiceIx>>,
    pools: Vec<Option<PoolIx>>,
    edges: Vec<Option<EdgeIx>>,
    edge_targets: Vec<Option<usize>>,
    dns_names: Vec<Option<DnsNameIx>>,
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
        fn edge_keys(f: &Fleet) -> impl Iterator<Item = &tidegate_domain::Name> {
            f.ingress.edges.iter().map(|edge| &edge.group)
        }
        fn edge_target_keys(f: &Fleet) -> impl Iterator<Item = String> {
            let targets = f.ingress.targets().into_iter();
            targets.map(|t| format!("{} {}:{}", f.ingress.edges[t.edge.at()].group, t.host, t.public.port))
        }
        Self {
            edges: by_name(edge_keys(old), edge_keys(new)),
            edge_targets: by_name(edge_target_keys(old), edge_target_keys(new)),
            dns_names: by_name(old.ingress.names.iter().map(|n| &n.name), new.ingress.names.iter().map(|n| &n.name)),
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

    fn endpoint(&self, old: EndpointIx) -> Option<EndpointIx> {
        lookup(&self.endpoints, old.at())
    }
    fn region(&self, old: RegionIx) -> Option<RegionIx> {
        lookup(&self.regions, old.at())
    }
    fn provider(&self, old: ProviderIx) -> Option<ProviderIx> {
        lookup(&self.providers, old.at())
    }
    fn service(&self, old: ServiceIx) -> Option<ServiceIx> {
        lookup(&self.services, old.at())
    }
    fn vantage(&self, old: VantageIx) -> Option<VantageIx> {
        lookup(&self.vantages, old.at())
    }
    fn class(&self, old: ClassIx) -> Option<ClassIx> {
        lookup(&self.classes, old.at())
    }
    fn group(&self, old: GroupIx) -> Option<GroupIx> {
        lookup(&self.groups, old.at())
    }
    fn side(&self, old: PathFrom) -> Option<PathFrom> {
        match old {
            PathFrom::Group(g) => self.group(g).map(PathFrom::Group),
            PathFrom::Provider(p) => self.provider(p).map(PathFrom::Provider),
        }
    }
    fn path(&self, old: &PathFailure) -> Option<PathFailure> {
        let service = match old.service {
            Some(service) => Some(self.service(service)?),
            None => None,
        };
        Some(PathFailure { from: self.side(old.from)?, to: self.region(old.to)?, service, ..*old })
    }
    fn detour(&self, old: &Detour) -> Option<Detour> {
        Some(Detour {
            class: self.class(old.class)?,
            group: self.group(old.group)?,
            region: self.region(old.region)?,
            fault_since: old.fault_since,
            home: sorted(&old.home, |weight| Some(Weight { region: self.region(weight.region)?, ..*weight })),
        })
    }
    fn failure(&self, old: &PassiveFailure) -> Option<PassiveFailure> {
        Some(PassiveFailure { service: self.service(old.service)?, region: self.region(old.region)?, ..*old })
    }
}

/// Matches pools by cluster and Deployment. If several workloads share those, the one with the same name wins.
fn pools(old: &Fleet, new: &Fleet) -> Vec<Option<PoolIx>> {
    let keys =
        |f: &Fleet| -> Vec<_> { f.pools().map(|(p, _)| (f.pool_key(p), f.placement_of(p).name.clone())).collect() };
    let old = keys(old);
    let new = keys(new);
    let exact = by_name(old.iter(), new.iter());
    let renamed = by_name(old.iter().map(|(key, _)| key), new.iter().map(|(key, _)| key));
    exact.into_iter().zip(renamed).map(|(exact, renamed): (Option<PoolIx>, _)| exact.or(renamed)).collect()
}

fn lookup<I: Copy>(map: &[Option<I>], old_index: usize) -> Option<I> {
    map.get(old_index).copied().flatten()
}

/// Maps the state of one revision onto another, by the names of providers, regions, services, classes, groups and
/// endpoints. New objects start as Unknown and unplanned, and removed ones are dropped immediately. Every remaining
/// split has valid weights: above zero, summing to 10,000.
///
/// What was planned while observing never happened, so a fleet that acts gets only the verdicts.
#[must_use]
pub fn remap_state(old: &Fleet, state: &PlannerState, new: &Fleet) -> PlannerState {
    let remapped = reindex_state(old, state, new);
    if !stops_observing(old, new) {
        return remapped;
    }
    PlannerState {
        plan: None,
        before_downs: Vec::new(),
        ramps: Vec::new(),
        returning: Vec::new(),
        displaced: Vec::new(),
        detours: Vec::new(),
        lowered: Vec::new(),
        reversals: Vec::new(),
        diversions: Vec::new(),
        pools: Vec::new(),
        edges: EdgeState { steps: Vec::new(), ..remapped.edges },
        ..remapped
    }
}

fn stops_observing(old: &Fleet, new: &Fleet) -> bool {
    old.is_observing() && !new.is_observing()
}

fn reindex_state(old: &Fleet, state: &PlannerState, new: &Fleet) -> PlannerState {
    let indexes = IndexMap::new(old, new);
    let by_class = |times: &[Option<Mono>]| reindex(|i| Some(indexes.class(i.into())?.at()), times, new.classes.len());
    let snapshot = |s: &WeightSnapshot| WeightSnapshot { at: s.at, plan: plan(&indexes, new, &s.plan) };
    let ramp = |r: &Ramp| Some(Ramp { class: indexes.class(r.class)?, group: indexes.group(r.group)?, ..*r });
    let mut ramps: Vec<Ramp> = state.ramps.iter().filter_map(ramp).collect();
    ramps.sort_by_key(|r| (r.class, r.group));
    let mut active = state.plan.as_ref().map(|p| plan(&indexes, new, p));
    if let Some(active) = &mut active {
        adopt_declared_demand(&indexes, old, new, &mut active.dns);
    }
    PlannerState {
        endpoints: reindex(|i| Some(indexes.endpoint(i.into())?.at()), &state.endpoints, new.endpoints.len()),
        regions: reindex(|i| Some(indexes.region(i.into())?.at()), &state.regions, new.regions.len()),
        providers: reindex(|i| Some(indexes.provider(i.into())?.at()), &state.providers, new.providers.len()),
        recent_downs: sorted(&state.recent_downs, |(e, at)| Some((indexes.endpoint(*e)?, *at))),
        plan: active,
        before_downs: state.before_downs.iter().map(snapshot).collect(),
        ramps,
        moved: by_class(&state.moved),
        forced: by_class(&state.forced),
        returning: sorted(&state.returning, |r| indexes.region(*r)),
        displaced: sorted(&state.displaced, |d| {
            Some(DisplacedShare {
                class: indexes.class(d.class)?,
                group: indexes.group(d.group)?,
                region: indexes.region(d.region)?,
                ..*d
            })
        }),
        detours: sorted(&state.detours, |detour| indexes.detour(detour)),
        lowered: sorted(&state.lowered, |l| {
            Some(LoweredWeight {
                class: indexes.class(l.class)?,
                group: indexes.group(l.group)?,
                region: indexes.region(l.region)?,
                ..*l
            })
        }),
        reversals: sorted(&state.reversals, |r| Some(Reversal { class: indexes.class(r.class)?, ..*r })),
        cut_off: sorted(&state.cut_off, |c| Some(CutOffProber { vantage: indexes.vantage(c.vantage)?, ..*c })),
        paths: sorted(&state.paths, |p| indexes.path(p)),
        ended_paths: sorted(&state.ended_paths, |p| indexes.path(p)),
        passive_failures: sorted(&state.passive_failures, |f| indexes.failure(f)),
        outliers: sorted(&state.outliers, |o| {
            Some(Outlier { endpoint: indexes.endpoint(o.endpoint)?, failure: indexes.failure(&o.failure)? })
        }),
        // An obsolete impairment, such as that of a provider that is no longer probed, ends at the next evaluation.
        apis: sorted(&state.apis, |api| {
            Some(ApiImpairment { provider: indexes.provider(api.provider)?, ..api.clone() })
        }),
        partition: state.partition.as_ref().map(|p| Partition { lost: sorted(&p.lost, |v| indexes.vantage(*v)), ..*p }),
        suspected_paths: sorted(&state.suspected_paths, |p| {
            Some(SuspectedPath { from: indexes.side(p.from)?, to: indexes.region(p.to)?, ..*p })
        }),
        low_visibility: sorted(&state.low_visibility, |l| {
            Some(LowVisibility { provider: indexes.provider(l.provider)?, ..*l })
        }),
        diversions: sorted(&state.diversions, |d| {
            Some(Diversion {
                service: indexes.service(d.service)?,
                from: indexes.region(d.from)?,
                to: indexes.region(d.to)?,
                ..*d
            })
        }),
        followed_failures: sorted(&state.followed_failures, |f| {
            Some(FollowedFailure {
                service: indexes.service(f.service)?,
                from: indexes.region(f.from)?,
                to: indexes.region(f.to)?,
                ..*f
            })
        }),
        slowdowns: sorted(&state.slowdowns, |s| Some(SharedSlowdown { service: indexes.service(s.service)?, ..*s })),
        short_faults: sorted(&state.short_faults, |f| {
            Some(ShortFault { service: indexes.service(f.service)?, region: indexes.region(f.region)?, ..*f })
        }),
        pools: reindex(|i| Some(lookup(&indexes.pools, i)?.at()), &state.pools, new.kubernetes.pools.len()),
        edges: edge_state(&indexes, new, &state.edges),
    }
}

/// A changed declaration replaces the demand that was noted when clients began to move. Otherwise demand that an
/// operator moves from a drained group to its receiver would be counted at both.
fn adopt_declared_demand(indexes: &IndexMap, old: &Fleet, new: &Fleet, dns: &mut DnsPlan) {
    for entry in &mut dns.demand {
        let old_class = indexes.classes.iter().position(|class| *class == Some(entry.class));
        let old_group = indexes.groups.iter().position(|group| *group == Some(entry.group));
        let before = old_class.zip(old_group).map(|(class, group)| old.demand(class.into(), group.into()));
        let declared = new.demand(entry.class, entry.group);
        if before != Some(declared) {
            entry.earlier = declared;
            entry.earlier_load = entry.earlier_load.min(declared);
        }
    }
}

fn edge_state(indexes: &IndexMap, new: &Fleet, old: &EdgeState) -> EdgeState {
    let step = |step: &NameStep| Some(NameStep { name: lookup(&indexes.dns_names, step.name.at())?, ..*step });
    let mut steps: Vec<NameStep> = old.steps.iter().filter_map(step).collect();
    steps.sort_by_key(|step| step.name);
    let targets = reindex(|i| lookup(&indexes.edge_targets, i), &old.targets, new.ingress.target_count());
    EdgeState { targets, steps }
}

/// Like [`remap_state`], for the cost state. Drops layouts that use a removed region, and classes that are no longer
/// cost-managed.
#[must_use]
pub fn remap_cost_state(old: &Fleet, costs: &CostState, new: &Fleet) -> CostState {
    let indexes = IndexMap::new(old, new);
    let accounts = costs.accounts.iter().filter_map(|a| account(&indexes, a));
    let mut accounts: Vec<CostAccount> = accounts.filter(|a| new.is_cost_managed(a.class)).collect();
    accounts.sort_by_key(|a| (a.class, a.group));
    if new.is_observing() && !old.is_observing() {
        // The observation's home is the present layout, and not that of some earlier time without requests.
        for account in &mut accounts {
            account.assumed_savings = None;
        }
    }
    let mut spent = costs.spent.as_slice();
    if stops_observing(old, new) {
        // Assumed moves must neither justify a real one nor use up its budget.
        accounts.clear();
        spent = &[];
    }
    CostState {
        spent: reindex(|i| Some(lookup(&indexes.services, i)?.at()), spent, new.services.len()),
        spot_history: reindex(|i| Some(lookup(&indexes.regions, i)?.at()), &costs.spot_history, new.regions.len()),
        pooled: costs.pooled.clone(),
        accounts,
        ..*costs
    }
}

fn account(indexes: &IndexMap, old: &CostAccount) -> Option<CostAccount> {
    let departure = |l: &Departure| Some(Departure { region: indexes.region(l.region)?, ..*l });
    let history =
        |t: &MoveHistory| MoveHistory { departures: t.departures.iter().filter_map(departure).collect(), ..*t };
    let layout = |(old_index, l): (usize, &Layout)| {
        let weights = l.weights.iter().map(|w| Some(Weight { region: indexes.region(w.region)?, ..*w }));
        let mut weights = weights.collect::<Option<Vec<Weight>>>()?;
        weights.sort();
        Some((old_index, Layout { weights, history: history(&l.history), ..*l }))
    };
    let mut remaining: Vec<(usize, Layout)> = old.layouts.iter().enumerate().filter_map(layout).collect();
    remaining.sort_by(|(_, a), (_, b)| a.weights.cmp(&b.weights));
    let new_index = |old_index: usize| remaining.iter().position(|(index, _)| *index == old_index);
    let active = new_index(old.active)?;
    Some(CostAccount {
        class: indexes.class(old.class)?,
        group: match old.group {
            Some(group) => Some(indexes.group(group)?),
            None => None,
        },
        active,
        shadow: new_index(old.shadow).unwrap_or(active),
        layouts: remaining.into_iter().map(|(_, layout)| layout).collect(),
        history: history(&old.history),
        savings: old.savings.as_ref().map(|old| savings(indexes, old)),
        assumed_savings: old.assumed_savings.as_ref().map(|old| savings(indexes, old)),
        ..*old
    })
}

/// Keeps the totals. If a home region was removed, the layout at the next tick becomes the home.
fn savings(indexes: &IndexMap, old: &Savings) -> Savings {
    let home = old.home.iter().map(|home| Some(HomeRegion { region: indexes.region(home.region)?, ..*home }));
    Savings { home: home.collect::<Option<_>>().unwrap_or_default(), ..*old }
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

/// Remaps each element of `old`, drops those that refer to a removed object, and sorts the rest.
fn sorted<T, U: Ord>(old: &[T], remap: impl Fn(&T) -> Option<U>) -> Vec<U> {
    let mut remapped: Vec<U> = old.iter().filter_map(remap).collect();
    remapped.sort();
    remapped
}

fn plan(indexes: &IndexMap, new: &Fleet, old: &Plan) -> Plan {
    let mut splits: Vec<ClassSplit> = old.splits.iter().filter_map(|s| split(indexes, s)).collect();
    splits.sort_by_key(|s| (s.class, s.group));
    let excluded_endpoints = sorted(&old.excluded_endpoints, |e| indexes.endpoint(*e));
    let replicas =
        old.replicas.iter().filter_map(|r| Some(Replicas { pool: lookup(&indexes.pools, r.pool.at())?, ..*r }));
    let mut replicas: Vec<Replicas> = replicas.collect();
    replicas.sort_by_key(|r| r.pool);
    replicas.dedup_by_key(|r| r.pool);
    let dns = dns_plan(indexes, new, &old.dns);
    Plan { fleet: new.revision, splits, excluded_endpoints, replicas, dns, ..Plan::default() }
}

fn dns_plan(indexes: &IndexMap, new: &Fleet, old: &DnsPlan) -> DnsPlan {
    let mut names: Vec<NamePlan> = old.names.iter().filter_map(|name| name_plan(indexes, new, name)).collect();
    names.sort_by_key(|name| name.name);
    let entry = |entry: &PlannedDemand| {
        Some(PlannedDemand { class: indexes.class(entry.class)?, group: indexes.group(entry.group)?, ..*entry })
    };
    let mut demand: Vec<PlannedDemand> = old.demand.iter().filter_map(entry).collect();
    demand.sort_by_key(|entry| (entry.class, entry.group));
    let mut lockouts: Vec<Lockout> = old.lockouts.iter().filter_map(|held| lockout(indexes, held)).collect();
    lockouts.sort_by_key(|held| held.name);
    let target = |target: &u32| Some(lookup(&indexes.edge_targets, *target as usize)? as u32);
    DnsPlan {
        names,
        excluded_targets: sorted(&old.excluded_targets, target),
        recycling: sorted(&old.recycling, |edge| lookup(&indexes.edges, edge.at())),
        demand,
        lockouts,
    }
}

/// Returns `None` if the name was removed. If all its sources or all its receivers were, the next cycle ends the hold.
fn lockout(indexes: &IndexMap, old: &Lockout) -> Option<Lockout> {
    let share = |share: &EdgeShare| Some(EdgeShare { edge: lookup(&indexes.edges, share.edge.at())?, ..*share });
    Some(Lockout {
        name: lookup(&indexes.dns_names, old.name.at())?,
        sources: old.sources.iter().filter_map(share).collect(),
        receivers: old.receivers.iter().filter_map(share).collect(),
        ..*old
    })
}

/// An edge that the name has gained starts without a share. Returns `None` if the name, or every edge that had a share,
/// was removed; the next cycle plans it from scratch.
fn name_plan(indexes: &IndexMap, new: &Fleet, old: &NamePlan) -> Option<NamePlan> {
    let name = lookup(&indexes.dns_names, old.name.at())?;
    let mut edges = Vec::new();
    for edge in new.ingress.names[name.at()].edges() {
        let status = if new.is_eligible(name, edge) { EdgeStatus::Usable } else { EdgeStatus::Forbidden };
        let added = EdgeShare { edge, status, share: Bps::ZERO };
        let before = old.edges.iter().find(|share| lookup(&indexes.edges, share.edge.at()) == Some(edge));
        edges.push(before.map_or(added, |before| EdgeShare { edge, ..*before }));
    }
    edges.sort_by_key(|share| share.edge);
    let amounts: Vec<u64> = edges.iter().map(|share| u64::from(share.share.get())).collect();
    for (edge, share) in edges.iter_mut().zip(apportion(&amounts)) {
        edge.share = share;
    }
    amounts.iter().any(|amount| *amount > 0).then_some(NamePlan { name, edges })
}

/// Returns `None` if the class, the group or every weighted region was removed; the next cycle plans it from scratch.
fn split(indexes: &IndexMap, s: &ClassSplit) -> Option<ClassSplit> {
    let class = indexes.class(s.class)?;
    let group = indexes.group(s.group)?;
    let Serving::Routed { .. } = s.serving else {
        return Some(ClassSplit { class, group, serving: s.serving, weights: Vec::new(), spill: Vec::new() });
    };
    let remaining = sorted(&s.weights, |w| Some((indexes.region(w.region)?, u64::from(w.share.get()))));
    let amounts: Vec<u64> = remaining.iter().map(|(_, amount)| *amount).collect();
    let shares = apportion(&amounts);
    let weights: Vec<Weight> =
        remaining.iter().zip(shares).map(|((region, _), share)| Weight { region: *region, share }).collect();
    if weights.is_empty() {
        return None;
    }
    let ring = |ring: &Vec<RegionIx>| ring.iter().filter_map(|r| indexes.region(*r)).collect::<Vec<_>>();
    let spill = s.spill.iter().map(ring).filter(|r| !r.is_empty()).collect();
    Some(ClassSplit { class, group, serving: s.serving, weights, spill })
}
