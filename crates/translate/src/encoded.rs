//! Caches encoded resources between plans, so unchanged ones are not encoded or hashed again.
//!
//! The cache is reset when the fleet changes, by a revision or a deny. Clusters and listeners are built once per fleet;
//! routes when a class's outcome for the group or the group's part in DNS changes; an assignment when its split, its
//! service's removed endpoints or their addresses change. Groups with identical resources share them.

use crate::endpoints::{self, EndpointsByRegion};
use crate::frontends::Profile;
use crate::health::PublicEdge;
use crate::{FleetResources, ResolvedHosts, RouteOutcome, TranslateError, names, routes, serving, tls};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{
    ClassIx, ClassSplit, Discovered, EndpointIx, Fleet, GroupIx, Name, Permitted, Plan, Revision, ServiceIx,
};
use tidegate_xds::server::{Resource, ResourceError};

/// All encoded resources for one kind of subscriber in one client group.
#[derive(Debug, Clone)]
pub struct EncodedGroup {
    pub group: GroupIx,
    /// What follows the group's name in the name of the variant. Empty for edges.
    pub suffix: String,
    /// Resources of all types, unordered.
    pub resources: Vec<Arc<Resource>>,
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
    /// In the order of [`Profile::all`].
    profiles: Vec<ProfileCache>,
    assignments: BTreeMap<(ClassIx, GroupIx), CachedAssignment>,
    excluded: BTreeSet<EndpointIx>,
    resolved: ResolvedHosts,
    discovered: Discovered,
}

#[derive(Debug)]
struct ProfileCache {
    clusters: BTreeMap<ClassIx, Arc<Resource>>,
    /// Listeners, secrets and the application's cluster, which every group gets.
    common: Vec<Arc<Resource>>,
    /// By group index.
    routes: Vec<CachedRoutes>,
}

/// An encoded assignment, which is valid while the plan has the same split.
#[derive(Debug)]
struct CachedAssignment {
    split: ClassSplit,
    resource: Arc<Resource>,
}

/// A group's encoded route configurations, which are valid while `outcomes` and `edge` are the same.
#[derive(Debug, Clone, Default)]
struct CachedRoutes {
    outcomes: Vec<RouteOutcome>,
    edge: Option<PublicEdge>,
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

    /// Number of resources that the last call encoded. The others were cached or shared between groups.
    #[must_use]
    pub fn encoded(&self) -> usize {
        self.encoded
    }

    fn new_cache(&mut self, fleet: &Fleet) -> Result<ResourceCache, EncodeError> {
        let mut profiles = Vec::new();
        for profile in Profile::all(fleet) {
            let FleetResources { listeners, clusters, application, secrets } =
                FleetResources::of(fleet, profile, &profile.frontends(fleet))?;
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
            for (class, cluster) in &clusters {
                encoded_clusters.insert(*class, encode(&cluster.name, cluster)?);
            }
            profiles.push(ProfileCache {
                clusters: encoded_clusters,
                common,
                routes: vec![CachedRoutes::default(); fleet.groups.len()],
            });
        }
        Ok(ResourceCache {
            fleet: fleet.revision,
            cell: fleet.local_cell.clone(),
            permitted: fleet.classes.iter().map(|class| class.permitted.clone()).collect(),
            profiles,
            assignments: BTreeMap::new(),
            excluded: BTreeSet::new(),
            resolved: ResolvedHosts::new(),
            discovered: Discovered::new(),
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
        cache.evict_changed_pools(fleet, &self.discovered);
        let mut routed_splits: BTreeMap<(ClassIx, GroupIx), &ClassSplit> = BTreeMap::new();
        for group in &groups {
            let routed = classes.iter().filter(|class| outcomes[group.at()][class.at()] == RouteOutcome::Routed);
            routed_splits.extend(routed.filter_map(|class| Some(((*class, *group), plan.split(*class, *group)?))));
        }
        self.encode_assignments(cache, fleet, plan, resolved, &routed_splits)?;
        let mut all = Vec::new();
        for (profile, cached) in Profile::all(fleet).into_iter().zip(&mut cache.profiles) {
            for (&group, outcomes) in groups.iter().zip(&outcomes) {
                let cached_routes = &mut cached.routes[group.at()];
                let profile_outcomes: Vec<RouteOutcome> =
                    cached.clusters.keys().map(|class| outcomes[class.at()]).collect();
                let edge = PublicEdge::of(fleet, plan, group, profile);
                if cached_routes.outcomes != profile_outcomes || cached_routes.edge != edge {
                    let routes = routes::all(fleet, plan, group, profile, &profile.frontends(fleet));
                    self.encoded += routes.len();
                    cached_routes.resources = routes.iter().map(|r| encode(&r.name, r)).collect::<Result<_, _>>()?;
                    cached_routes.outcomes = profile_outcomes;
                    cached_routes.edge = edge;
                }
                let mut resources: Vec<Arc<Resource>> =
                    cached_routes.resources.iter().chain(&cached.common).map(Arc::clone).collect();
                for (class, cluster) in &cached.clusters {
                    if outcomes[class.at()] != RouteOutcome::Routed {
                        continue;
                    }
                    resources.push(Arc::clone(cluster));
                    if let Some(assignment) = cache.assignments.get(&(*class, group)) {
                        resources.push(Arc::clone(&assignment.resource));
                    }
                }
                all.push(EncodedGroup { group, suffix: profile.suffix(), resources });
            }
        }
        Ok(all)
    }

    fn encode_assignments(
        &mut self,
        cache: &mut ResourceCache,
        fleet: &Fleet,
        plan: &Plan,
        resolved: &ResolvedHosts,
        wanted: &BTreeMap<(ClassIx, GroupIx), &ClassSplit>,
    ) -> Result<(), EncodeError> {
        cache.assignments.retain(|key, cached| wanted.get(key).is_some_and(|split| **split == cached.split));
        let missing = || wanted.iter().filter(|(key, _)| !cache.assignments.contains_key(key));
        let services: BTreeSet<ServiceIx> = missing().map(|((c, _), _)| fleet.classes[c.at()].service).collect();
        if services.is_empty() {
            return Ok(());
        }
        let by_region =
            EndpointsByRegion::of(fleet, plan, resolved, &self.discovered, |service| services.contains(&service))?;
        let missing: Vec<_> = missing().map(|(key, split)| (*key, *split)).collect();
        for ((class, group), split) in missing {
            // An assignment does not name its group, so groups can share it.
            let of_class = cache.assignments.range((class, GroupIx(0))..=(class, GroupIx(u16::MAX)));
            let shared = of_class.map(|(_, cached)| cached).find(|cached| same_assignment(&cached.split, split));
            let resource = match shared {
                Some(cached) => Arc::clone(&cached.resource),
                None => {
                    self.encoded += 1;
                    encode(&names::cluster(fleet, class), &endpoints::assignment(fleet, split, &by_region))?
                }
            };
            cache.assignments.insert((class, group), CachedAssignment { split: split.clone(), resource });
        }
        Ok(())
    }
}

impl ResourceCache {
    fn is_for(&self, fleet: &Fleet) -> bool {
        self.fleet == fleet.revision
            && self.cell == fleet.local_cell
            && self.permitted.iter().eq(fleet.classes.iter().map(|class| &class.permitted))
    }

    /// Evicts the assignments of classes whose pools' addresses changed.
    fn evict_changed_pools(&mut self, fleet: &Fleet, discovered: &Discovered) {
        let changed = fleet.pools().map(|(pool, _)| pool).filter(|pool| {
            let key = fleet.pool_key(*pool);
            discovered.get(&key) != self.discovered.get(&key)
        });
        let classes: BTreeSet<ClassIx> = changed.flat_map(|pool| &fleet.placement_of(pool).classes).copied().collect();
        self.assignments.retain(|(class, _), _| !classes.contains(class));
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
        self.assignments.retain(|(class, _), _| !services.contains(&fleet.classes[class.at()].service));
    }
}

fn same_assignment(a: &ClassSplit, b: &ClassSplit) -> bool {
    (a.class, a.serving, &a.weights, &a.spill) == (b.class, b.serving, &b.weights, &b.spill)
}

fn encode<M: prost::Message + prost::Name>(name: &str, message: &M) -> Result<Arc<Resource>, ResourceError> {
    Resource::from_message(name, message).map(Arc::new)
}
