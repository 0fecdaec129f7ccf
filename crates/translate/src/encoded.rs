//! Caches encoded resources between plans, so unchanged ones are not encoded or hashed again.
//!
//! The cache is reset when the fleet changes, by a revision or a deny. Clusters and listeners are built once per fleet;
//! routes when a class's outcome for the group or the group's part in DNS changes; an assignment when its split, its
//! service's removed or down endpoints or their addresses change; the token filter when its keys change. Groups with identical
//! resources share them.

use crate::backend_checks::{self, BackendChecks};
use crate::connect_timeouts::ConnectTimeouts;
use crate::down_hosts::{DownEndpoints, DownHosts};
use crate::endpoints::{self, EndpointsByRegion};
use crate::frontends::Profile;
use crate::health::PublicEdge;
use crate::index::FleetIndex;
use crate::tokens::TokenKeys;
use crate::values::millis;
use crate::{
    FleetResources, ResolvedHosts, RouteOutcome, TranslateError, routes, serving, subsets, tls, token_discovery,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{
    ClassIx, ClassSplit, Discovered, EndpointIx, Fleet, GroupIx, Millis, Name, Permitted, Plan, Revision, ServiceIx,
};
use tidegate_xds::server::{Resource, ResourceError};

/// All encoded resources for one kind of subscriber in one client group.
#[derive(Debug, Clone)]
pub struct EncodedGroup {
    pub group: GroupIx,
    /// What follows the group's name in the name of the variant. Empty for edges.
    pub suffix: String,
    /// Resources of all types. Their order stays the same while their names do.
    pub resources: Vec<Arc<Resource>>,
    /// By name: the clusters that replace those in `resources` for subscribers that support [`subsets`].
    pub subset_clusters: Arc<BTreeMap<Arc<str>, Arc<Resource>>>,
    /// The endpoints of those clusters, and the clusters and endpoints with which these subscribers check backends.
    pub subset_assignments: Vec<Arc<Resource>>,
}

/// Encoding error. The cache stays valid for the next call.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// The plan or the fleet cannot be translated.
    #[error(transparent)]
    Translate(#[from] TranslateError),
    /// A resource name is invalid.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

/// Encodes successive plans, reusing unchanged resources.
#[derive(Debug, Default)]
pub struct Encoder {
    cache: Option<ResourceCache>,
    encoded: usize,
    pub(crate) discovered: Discovered,
    pub(crate) down: DownEndpoints,
    connect_timeouts: ConnectTimeouts,
    token_keys: TokenKeys,
}

/// Cached resources for one fleet revision.
#[derive(Debug)]
struct ResourceCache {
    fleet: Revision,
    /// [`Fleet::for_cell`] changes the local cell and the permitted sets without changing the revision. So this and
    /// `permitted` are part of the cache's key too.
    cell: Option<Name>,
    /// By class.
    permitted: Vec<Permitted>,
    /// See [`Fleet::has_same_configuration`].
    response_headers_timeouts: Vec<Option<Millis>>,
    /// In the order of [`Profile::all`].
    profiles: Vec<ProfileCache>,
    index: FleetIndex,
    checks: BackendChecks,
    /// By class, then by group.
    assignments: Vec<Vec<Option<CachedAssignment>>>,
    excluded: BTreeSet<EndpointIx>,
    down: BTreeSet<EndpointIx>,
    resolved: ResolvedHosts,
    discovered: Discovered,
    /// The keys in the profiles' token filters. `None` until those are encoded.
    token_keys: Option<TokenKeys>,
}

#[derive(Debug)]
struct ProfileCache {
    clusters: BTreeMap<ClassIx, Arc<Resource>>,
    subset_clusters: Arc<BTreeMap<Arc<str>, Arc<Resource>>>,
    /// The clusters that check each class's backends. Only edges have any.
    check_clusters: BTreeMap<ClassIx, Vec<Arc<Resource>>>,
    /// Listeners, secrets and the application's cluster, which every group gets.
    common: Vec<Arc<Resource>>,
    /// The configuration of the token filter, if a listener takes it by ECDS.
    token_filter: Option<Arc<Resource>>,
    /// By group index.
    routes: Vec<CachedRoutes>,
}

/// An encoded assignment, which is valid while the plan has the same split.
#[derive(Debug, Clone)]
struct CachedAssignment {
    split: ClassSplit,
    resource: Arc<Resource>,
    /// The same for a cluster with a subset.
    labelled: Arc<Resource>,
    /// The hosts that are checked in each region.
    checked: Vec<Arc<Resource>>,
}

/// A group's encoded route configurations, which are valid while the other fields are the same.
#[derive(Debug, Clone, Default)]
struct CachedRoutes {
    outcomes: Vec<RouteOutcome>,
    edge: Option<PublicEdge>,
    down_backends: Vec<ClassIx>,
    resources: Vec<Arc<Resource>>,
}

impl Encoder {
    /// Like [`crate::translate_resolved`], but returns encoded resources, and after those for edges also those for
    /// sidecars and gRPC clients.
    pub fn encode(
        &mut self,
        fleet: &Fleet,
        plan: &Plan,
        resolved: &ResolvedHosts,
    ) -> Result<Vec<EncodedGroup>, EncodeError> {
        crate::same_fleet(fleet, plan)?;
        self.encoded = 0;
        let mut cache = match self.cache.take().filter(|cache| cache.is_for(fleet)) {
            Some(cache) => cache,
            None => self.new_cache(fleet)?,
        };
        // A failure leaves the cache partly updated. The updated part is correct, and the next call finds the rest
        // missing or stale, so the cache is put back either way.
        let built = self.update_cache(&mut cache, fleet, plan, resolved);
        self.cache = Some(cache);
        built
    }

    /// Sets the measured connect timeouts for every later call. Returns true if they changed.
    pub(crate) fn set_connect_timeouts(&mut self, timeouts: &ConnectTimeouts) -> bool {
        let changed = self.connect_timeouts != *timeouts;
        if changed {
            self.connect_timeouts.clone_from(timeouts);
            self.cache = None;
        }
        changed
    }

    /// Sets the fetched token keys for every later call.
    pub(crate) fn set_token_keys(&mut self, keys: &TokenKeys) {
        self.token_keys.clone_from(keys);
    }

    /// Number of resources that the last call encoded. The others were cached or shared between groups.
    #[must_use]
    pub fn encoded(&self) -> usize {
        self.encoded
    }

    fn new_cache(&mut self, fleet: &Fleet) -> Result<ResourceCache, EncodeError> {
        let index = FleetIndex::of(fleet);
        let checks = BackendChecks::of(fleet);
        let connect_ms = self.connect_timeouts.by_class(fleet, &index);
        let mut profiles = Vec::new();
        for profile in Profile::all(fleet) {
            let FleetResources { listeners, clusters, application, secrets } =
                FleetResources::of(fleet, &index, profile, &profile.frontends(fleet))?;
            let mut common = Vec::new();
            for listener in &listeners {
                common.push(encode(&listener.name, listener)?);
            }
            if let Some(cluster) = &application {
                common.push(encode(&cluster.name, cluster)?);
            }
            for name in &secrets {
                common.push(encode(name, &tls::secret(name))?);
            }
            self.encoded += clusters.len() + common.len();

            let mut encoded_clusters = BTreeMap::new();
            let mut subset_clusters = BTreeMap::new();
            let mut check_clusters: BTreeMap<ClassIx, Vec<Arc<Resource>>> = BTreeMap::new();
            for (class, mut cluster) in clusters {
                // The clusters of gRPC clients have no connect timeout.
                if let Some(ms) = connect_ms[class.at()]
                    && cluster.connect_timeout.is_some()
                {
                    cluster.connect_timeout = millis(ms);
                }
                encoded_clusters.insert(class, encode(&cluster.name, &cluster)?);
                if let Profile::Edge = profile {
                    for check in checks.of_class(class) {
                        let checking = backend_checks::cluster(fleet, class, check, &cluster);
                        check_clusters.entry(class).or_default().push(encode(&checking.name, &checking)?);
                    }
                }
                if let Some(cluster) = subsets::cluster(cluster) {
                    let resource = encode(&cluster.name, &cluster)?;
                    subset_clusters.insert(Arc::clone(resource.name()), resource);
                }
            }
            profiles.push(ProfileCache {
                clusters: encoded_clusters,
                subset_clusters: Arc::new(subset_clusters),
                check_clusters,
                common,
                token_filter: None,
                routes: vec![CachedRoutes::default(); fleet.groups.len()],
            });
        }
        Ok(ResourceCache {
            fleet: fleet.revision,
            cell: fleet.local_cell.clone(),
            permitted: fleet.classes.iter().map(|class| class.permitted.clone()).collect(),
            response_headers_timeouts: fleet.response_headers_timeouts().collect(),
            profiles,
            index,
            checks,
            assignments: vec![vec![None; fleet.groups.len()]; fleet.classes.len()],
            excluded: BTreeSet::new(),
            down: BTreeSet::new(),
            resolved: ResolvedHosts::new(),
            discovered: Discovered::new(),
            token_keys: None,
        })
    }

    fn update_cache(
        &mut self,
        cache: &mut ResourceCache,
        fleet: &Fleet,
        plan: &Plan,
        resolved: &ResolvedHosts,
    ) -> Result<Vec<EncodedGroup>, EncodeError> {
        let classes: Vec<ClassIx> = (0..fleet.classes.len()).map(ClassIx::from).collect();
        let groups: Vec<GroupIx> = (0..fleet.groups.len()).map(GroupIx::from).collect();
        let outcomes: Vec<Vec<RouteOutcome>> =
            groups.iter().map(|g| classes.iter().map(|class| serving(fleet, plan, *class, *g)).collect()).collect();
        cache.evict_changed_endpoints(fleet, plan, resolved);
        cache.evict_changed_verdicts(fleet, self.down.in_fleet(fleet));
        cache.evict_changed_pools(fleet, &self.discovered);
        let stale = cache.evict_changed_splits(fleet, plan, &outcomes);
        self.encode_assignments(cache, fleet, plan, resolved, &stale)?;
        self.encode_token_filters(cache, fleet)?;
        let mut all = Vec::new();
        for (profile, cached) in Profile::all(fleet).into_iter().zip(&mut cache.profiles) {
            for (&group, outcomes) in groups.iter().zip(&outcomes) {
                let profile_outcomes: Vec<RouteOutcome> =
                    cached.clusters.keys().map(|class| outcomes[class.at()]).collect();
                let edge = PublicEdge::of(fleet, plan, group, profile);
                let cached_routes = &cached.routes[group.at()];
                if cached_routes.outcomes != profile_outcomes
                    || cached_routes.edge != edge
                    || cached_routes.down_backends != plan.down_backends
                {
                    let routes = routes::all(fleet, &cache.index, plan, group, profile, &profile.frontends(fleet));
                    self.encoded += routes.len();
                    let encoded = routes.iter().map(|r| encode(&r.name, r)).collect::<Result<Vec<_>, _>>()?;
                    let equal = cached.routes.iter().find(|other| other.resources == encoded);
                    let resources = equal.map(|other| other.resources.clone()).unwrap_or(encoded);
                    let down_backends = plan.down_backends.clone();
                    cached.routes[group.at()] =
                        CachedRoutes { outcomes: profile_outcomes, edge, down_backends, resources };
                }
                let mut resources: Vec<Arc<Resource>> =
                    cached.routes[group.at()].resources.iter().chain(&cached.common).map(Arc::clone).collect();
                resources.extend(cached.token_filter.clone());
                let mut subset_assignments = Vec::new();
                let checked = backend_checks::checked_classes(fleet, backend_checks::names_of(fleet, group));
                for (class, cluster) in &cached.clusters {
                    if outcomes[class.at()] != RouteOutcome::Routed {
                        continue;
                    }
                    resources.push(Arc::clone(cluster));
                    if let Some(assignment) = &cache.assignments[class.at()][group.at()] {
                        resources.push(Arc::clone(&assignment.resource));
                        subset_assignments.push(Arc::clone(&assignment.labelled));
                        if checked.contains(class)
                            && let Some(clusters) = cached.check_clusters.get(class)
                        {
                            subset_assignments.extend(clusters.iter().chain(&assignment.checked).cloned());
                        }
                    }
                }
                let subset_clusters = Arc::clone(&cached.subset_clusters);
                all.push(EncodedGroup {
                    group,
                    suffix: profile.suffix(),
                    resources,
                    subset_clusters,
                    subset_assignments,
                });
            }
        }
        Ok(all)
    }

    fn encode_token_filters(&mut self, cache: &mut ResourceCache, fleet: &Fleet) -> Result<(), EncodeError> {
        if cache.token_keys.as_ref() == Some(&self.token_keys) {
            return Ok(());
        }
        for (profile, cached) in Profile::all(fleet).into_iter().zip(&mut cache.profiles) {
            if let Some(filter) = token_discovery::resource(fleet, &profile.frontends(fleet), &self.token_keys) {
                self.encoded += 1;
                cached.token_filter = Some(encode(&filter.name, &filter)?);
            }
        }
        cache.token_keys = Some(self.token_keys.clone());
        Ok(())
    }

    fn encode_assignments(
        &mut self,
        cache: &mut ResourceCache,
        fleet: &Fleet,
        plan: &Plan,
        resolved: &ResolvedHosts,
        stale: &SplitsByService<'_>,
    ) -> Result<(), EncodeError> {
        if stale.is_empty() {
            return Ok(());
        }
        let mut by_region = EndpointsByRegion::of_pools(fleet, plan, &self.discovered);
        for (service, splits) in stale {
            by_region.set_listed(fleet, resolved, cache.index.endpoints(*service))?;
            let own = cache.index.endpoints(*service).iter().copied();
            let down = own.filter(|endpoint| cache.down.contains(endpoint)).collect();
            let down = DownHosts::of(fleet, plan, resolved, &self.discovered, &down);
            for &split in splits {
                // An assignment does not name its group, so groups can share it.
                let by_group = &mut cache.assignments[split.class.at()];
                let shared = by_group.iter().flatten().find(|cached| same_assignment(&cached.split, split));
                by_group[split.group.at()] = Some(match shared {
                    Some(cached) => CachedAssignment { split: split.clone(), ..cached.clone() },
                    None => {
                        self.encoded += 1;
                        CachedAssignment::new(fleet, split, &by_region, &down, &cache.checks)?
                    }
                });
            }
        }
        Ok(())
    }
}

impl CachedAssignment {
    fn new(
        fleet: &Fleet,
        split: &ClassSplit,
        hosts: &EndpointsByRegion,
        down: &DownHosts,
        checks: &BackendChecks,
    ) -> Result<Self, ResourceError> {
        let assignment = endpoints::assignment(fleet, split, hosts);
        // Envoy has no use for the marks, and would work through each change of them.
        let mut marked = assignment.clone();
        down.mark(&mut marked);
        let resource = encode(&marked.cluster_name, &marked)?;
        let mut checked = Vec::new();
        for check in checks.of_class(split.class) {
            let sample = backend_checks::assignment(check, &assignment);
            checked.push(encode(&sample.cluster_name, &sample)?);
        }
        let labelled = subsets::assignment(assignment);
        Ok(Self { split: split.clone(), resource, labelled: encode(&labelled.cluster_name, &labelled)?, checked })
    }
}

type SplitsByService<'a> = BTreeMap<ServiceIx, Vec<&'a ClassSplit>>;

impl ResourceCache {
    fn is_for(&self, fleet: &Fleet) -> bool {
        self.fleet == fleet.revision
            && self.cell == fleet.local_cell
            && fleet.response_headers_timeouts().eq(self.response_headers_timeouts.iter().copied())
            && self.permitted.iter().eq(fleet.classes.iter().map(|class| &class.permitted))
    }

    /// Evicts the assignments whose split changed or is no longer routed. Returns the routed splits that have none.
    /// `outcomes` is by group, then by class.
    fn evict_changed_splits<'a>(
        &mut self,
        fleet: &Fleet,
        plan: &'a Plan,
        outcomes: &[Vec<RouteOutcome>],
    ) -> SplitsByService<'a> {
        let mut stale = SplitsByService::new();
        for (class, by_group) in self.assignments.iter_mut().enumerate() {
            for (group, cached) in by_group.iter_mut().enumerate() {
                let is_routed = outcomes[group][class] == RouteOutcome::Routed;
                let split = if is_routed { plan.split(ClassIx::from(class), GroupIx::from(group)) } else { None };
                if cached.as_ref().map(|cached| &cached.split) == split {
                    continue;
                }
                *cached = None;
                if let Some(split) = split {
                    stale.entry(fleet.classes[class].service).or_default().push(split);
                }
            }
        }
        stale
    }

    /// Evicts the assignments of services with an endpoint that went down, or responds again.
    fn evict_changed_verdicts(&mut self, fleet: &Fleet, down: BTreeSet<EndpointIx>) {
        let changed = down.symmetric_difference(&self.down);
        let services: BTreeSet<ServiceIx> = changed.map(|endpoint| fleet.endpoints[endpoint.at()].service).collect();
        for class in services.iter().flat_map(|service| &fleet.services[service.at()].classes) {
            self.assignments[class.at()].fill(None);
        }
        self.down = down;
    }

    /// Evicts the assignments of classes whose pools' addresses changed.
    fn evict_changed_pools(&mut self, fleet: &Fleet, discovered: &Discovered) {
        let changed = fleet.pools().map(|(pool, _)| pool).filter(|pool| {
            let key = fleet.pool_key(*pool);
            discovered.get(&key) != self.discovered.get(&key)
        });
        let classes: BTreeSet<ClassIx> = changed.flat_map(|pool| &fleet.placement_of(pool).classes).copied().collect();
        for class in classes {
            self.assignments[class.at()].fill(None);
        }
        self.discovered.clone_from(discovered);
    }

    /// Evicts the assignments of services with an endpoint that was removed, restored or changed address.
    fn evict_changed_endpoints(&mut self, fleet: &Fleet, plan: &Plan, resolved: &ResolvedHosts) {
        let excluded: BTreeSet<EndpointIx> = plan.excluded_endpoints.iter().copied().collect();
        let toggled = excluded.symmetric_difference(&self.excluded).filter_map(|e| fleet.endpoints.get(e.at()));
        let mut services: BTreeSet<ServiceIx> = toggled.map(|e| e.service).collect();
        if *resolved != self.resolved {
            let differs = |host: &str| resolved.get(host) != self.resolved.get(host);
            let readdressed = fleet.endpoints.iter().filter(|e| differs(&e.host.to_ascii_lowercase()));
            services.extend(readdressed.map(|e| e.service));
            self.resolved.clone_from(resolved);
        }
        self.excluded = excluded;
        for (class, by_group) in fleet.classes.iter().zip(&mut self.assignments) {
            if services.contains(&class.service) {
                by_group.fill(None);
            }
        }
    }
}

fn same_assignment(a: &ClassSplit, b: &ClassSplit) -> bool {
    (a.class, a.serving, &a.weights, &a.spill) == (b.class, b.serving, &b.weights, &b.spill)
}

fn encode<M: prost::Message + prost::Name>(name: &str, message: &M) -> Result<Arc<Resource>, ResourceError> {
    Resource::from_message(name, message).map(Arc::new)
}
