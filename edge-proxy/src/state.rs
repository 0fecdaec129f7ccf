//! The accepted state: every resource that the control plane sent and this edge accepted.
//!
//! Each resource of a response is validated separately, so a bad one keeps its last good version without blocking
//! updates to other classes. An endpoint outside its class's permitted countries is rejected. If a narrower permitted
//! set arrives before the matching assignment, the endpoints it forbids are removed from the table immediately.

use crate::balance::Cluster;
use crate::lkg::{SavedResource, SavedState};
use crate::model::{
    self, Assignment, ClusterSpec, InvalidResourceError, ListenerKind, ListenerSpec, Protocol, RouteTable, TcpCluster,
    TokenVerifiers,
};
use crate::shared::{Shared, Slot, Table};
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;
use tidegate_proto::extensions;
use tidegate_xds::TypeUrl;
use tidegate_xds::client::AddedResource;

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The resources as the server encoded them, for saving and resuming. The other fields are their parsed forms.
    raw_resources: BTreeMap<TypeUrl, BTreeMap<String, AddedResource>>,
    clusters: BTreeMap<String, Arc<ClusterSpec>>,
    tcp_clusters: BTreeMap<String, Arc<TcpCluster>>,
    assignments: BTreeMap<String, Arc<Assignment>>,
    pub(crate) listeners: BTreeMap<String, ListenerSpec>,
    routes: BTreeMap<String, Arc<RouteTable>>,
    /// From ECDS. All listeners that take their token filter from there share them.
    token_verifiers: Option<Arc<TokenVerifiers>>,
}

/// The result of validating a response: the next state, and why any resources were rejected.
#[derive(Debug)]
pub(crate) struct Change {
    type_url: TypeUrl,
    pub(crate) next: State,
    /// The resources that the response added, changed or removed.
    changed_names: BTreeSet<String>,
    /// By name.
    pub(crate) refused: BTreeMap<String, InvalidResourceError>,
}

impl State {
    /// Validates a response. The state does not change until [`State::commit`].
    pub(crate) fn validate(&self, type_url: TypeUrl, added: &[AddedResource], removed: &[String]) -> Change {
        let mut next = self.clone();
        let mut changed_names = BTreeSet::new();
        let mut refused = BTreeMap::new();
        let users = self.clusters_by_assignment();
        for resource in added {
            let users = users.get(resource.name.as_str()).map_or(&[][..], Vec::as_slice);
            if let Err(why) = next.add_resource(type_url, &resource.name, &resource.value, users) {
                refused.insert(resource.name.clone(), why);
                continue;
            }
            next.raw_resources.entry(type_url).or_default().insert(resource.name.clone(), resource.clone());
            changed_names.insert(resource.name.clone());
        }
        let wanted = self.wanted(type_url);
        for name in removed {
            // Ignore the removal of an assignment or route configuration that a cluster or listener still references.
            let was_removed = match type_url {
                TypeUrl::Cds => next.clusters.remove(name).is_some() || next.tcp_clusters.remove(name).is_some(),
                TypeUrl::Lds => next.listeners.remove(name).is_some(),
                TypeUrl::Eds => !wanted.contains(name) && next.assignments.remove(name).is_some(),
                TypeUrl::Rds => !wanted.contains(name) && next.routes.remove(name).is_some(),
                // The token filter goes with the last listener that names it.
                TypeUrl::Sds | TypeUrl::Ecds => false,
            };
            if was_removed {
                next.raw_resources.entry(type_url).or_default().remove(name);
                changed_names.insert(name.clone());
            }
        }
        next.forget_unwanted();
        Change { type_url, next, changed_names, refused }
    }

    fn clusters_by_assignment(&self) -> BTreeMap<&str, Vec<&ClusterSpec>> {
        let mut users: BTreeMap<&str, Vec<&ClusterSpec>> = BTreeMap::new();
        for spec in self.clusters.values() {
            users.entry(spec.assignment.as_str()).or_default().push(spec);
        }
        users
    }

    /// `users` are the clusters whose assignment has this name.
    fn add_resource(
        &mut self,
        type_url: TypeUrl,
        name: &str,
        value: &Bytes,
        users: &[&ClusterSpec],
    ) -> Result<(), InvalidResourceError> {
        match type_url {
            TypeUrl::Cds => match model::tcp_cluster(name, value)? {
                Some(cluster) => {
                    self.tcp_clusters.insert(name.to_owned(), Arc::new(cluster));
                    self.clusters.remove(name);
                }
                None => {
                    self.clusters.insert(name.to_owned(), Arc::new(model::cluster(name, value)?));
                    self.tcp_clusters.remove(name);
                }
            },
            TypeUrl::Eds => {
                let assignment = model::assignment(name, value)?;
                Self::check_residency(name, &assignment, users)?;
                self.assignments.insert(name.to_owned(), Arc::new(assignment));
            }
            TypeUrl::Lds => {
                let listener = model::listener(name, value)?;
                self.may_replace(&listener)?;
                self.listeners.insert(name.to_owned(), listener);
            }
            TypeUrl::Rds => drop(self.routes.insert(name.to_owned(), Arc::new(model::route_table(name, value)?))),
            TypeUrl::Ecds => self.token_verifiers = Some(Arc::new(model::token_extension(name, value)?)),
            TypeUrl::Sds => return model::refused(format!("secret `{name}`: the edge reads its keys only from files")),
        }
        Ok(())
    }

    /// A service's listener cannot become a database's, and a lagging server cannot route writers back to an old primary.
    fn may_replace(&self, new: &ListenerSpec) -> Result<(), InvalidResourceError> {
        let name = &new.name;
        let Some(old) = self.listeners.get(name) else { return Ok(()) };
        if old.service().is_some() != new.service().is_some() {
            return model::refused(format!("listener `{name}` cannot change between a service and a database"));
        }
        match (new.epoch().unwrap_or(0), old.epoch()) {
            (offered, Some(held)) if offered < held => model::refused(format!(
                "listener `{name}`: epoch {offered} is older than {held}, which this edge holds (if the database was \
                 recreated, restart the edge)"
            )),
            _ => Ok(()),
        }
    }

    /// Listener, epoch and cluster of every TCP route.
    fn tcp_routes(&self) -> impl Iterator<Item = (&str, Option<u64>, &TcpCluster)> {
        self.listeners.iter().filter_map(|(name, listener)| {
            let ListenerKind::Database { cluster, epoch } = &listener.kind else { return None };
            let cluster: &TcpCluster = self.tcp_clusters.get(cluster)?;
            Some((name.as_str(), *epoch, cluster))
        })
    }

    /// Checks that every endpoint of an assignment is in a country permitted by each class that uses it.
    fn check_residency(
        name: &str,
        assignment: &Assignment,
        users: &[&ClusterSpec],
    ) -> Result<(), InvalidResourceError> {
        for spec in users {
            let Some(locality) = assignment.localities.iter().find(|l| !spec.permits(&l.jurisdiction)) else {
                continue;
            };
            let permitted = spec.permitted.iter().flatten().cloned().collect::<Vec<_>>().join(", ");
            let country =
                if locality.jurisdiction.is_empty() { "an unknown jurisdiction" } else { &locality.jurisdiction };
            let first = locality.endpoints.first().map_or_else(String::new, ToString::to_string);
            let region = &locality.region;
            let class = &spec.class;
            return Err(InvalidResourceError(format!(
                "assignment `{name}`: endpoint {first} of {region} is in {country}; class `{class}` is permitted in \
                 {permitted} only"
            )));
        }
        Ok(())
    }

    /// Names to subscribe to: the assignments that clusters reference, or the routes and filters that listeners do.
    pub(crate) fn wanted(&self, type_url: TypeUrl) -> BTreeSet<String> {
        match type_url {
            TypeUrl::Eds => self.clusters.values().map(|c| c.assignment.clone()).collect(),
            TypeUrl::Rds => self.listeners.values().flat_map(ListenerSpec::routes).cloned().collect(),
            TypeUrl::Ecds if self.discovers_tokens() => BTreeSet::from([extensions::JWT.to_owned()]),
            TypeUrl::Sds | TypeUrl::Ecds => BTreeSet::new(),
            TypeUrl::Cds | TypeUrl::Lds => BTreeSet::from(["*".to_owned()]),
        }
    }

    /// Whether a listener takes its token filter from ECDS.
    fn discovers_tokens(&self) -> bool {
        self.listeners.values().any(ListenerSpec::discovers_tokens)
    }

    fn forget_unwanted(&mut self) {
        if !self.discovers_tokens() {
            self.token_verifiers = None;
            self.raw_resources.remove(&TypeUrl::Ecds);
        }
        let assignments = self.wanted(TypeUrl::Eds);
        let routes = self.wanted(TypeUrl::Rds);
        self.assignments.retain(|name, _| assignments.contains(name));
        self.routes.retain(|name, _| routes.contains(name));
        for (type_url, wanted) in [(TypeUrl::Eds, assignments), (TypeUrl::Rds, routes)] {
            self.raw_resources.entry(type_url).or_default().retain(|name, _| wanted.contains(name));
        }
    }

    /// Whether the listener has its routes and token keys, and every cluster that it leads to has its endpoints.
    pub(crate) fn is_warm(&self, listener: &str) -> bool {
        let Some(listener) = self.listeners.get(listener) else { return false };
        match listener.service().map(|service| &service.protocol) {
            Some(Protocol::Http(_)) => {
                self.has_token_filter(listener) && listener.routes().into_iter().all(|name| self.routes_are_warm(name))
            }
            // If its cluster does not exist, a TCP listener closes incoming connections, so it has nothing to wait for.
            Some(Protocol::Tcp(tcp)) => !self.clusters.contains_key(&tcp.cluster) || self.has_assignment(&tcp.cluster),
            // A database's listener never delays readiness or saving the state.
            None => true,
        }
    }

    /// Whether the route configuration has arrived, and so has the assignment of every cluster that it leads to.
    fn routes_are_warm(&self, name: &str) -> bool {
        let Some(routes) = self.routes.get(name) else { return false };
        routes.clusters().all(|cluster| self.has_assignment(cluster))
    }

    fn has_assignment(&self, cluster: &str) -> bool {
        self.clusters.get(cluster).is_some_and(|spec| self.assignments.contains_key(&spec.assignment))
    }

    fn has_token_filter(&self, listener: &ListenerSpec) -> bool {
        !listener.discovers_tokens() || self.token_verifiers.is_some()
    }

    /// Whether the listener's route configurations and token filter have arrived.
    pub(crate) fn has_routes(&self, listener: &ListenerSpec) -> bool {
        self.has_token_filter(listener) && listener.routes().into_iter().all(|name| self.routes.contains_key(name))
    }

    /// Whether there is a listener, and every listener can serve.
    pub(crate) fn is_complete(&self) -> bool {
        !self.listeners.is_empty() && self.listeners.keys().all(|name| self.is_warm(name))
    }

    /// Versions by name, for resuming.
    pub(crate) fn known(&self) -> BTreeMap<TypeUrl, BTreeMap<String, String>> {
        let versions = |by_name: &BTreeMap<String, AddedResource>| {
            by_name.iter().map(|(name, resource)| (name.clone(), resource.version.clone())).collect()
        };
        self.raw_resources.iter().map(|(type_url, by_name)| (*type_url, versions(by_name))).collect()
    }

    pub(crate) fn save(&self, group: &str, server: &str, generation: Option<u64>) -> SavedState {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mut resources = Vec::new();
        for (type_url, by_name) in &self.raw_resources {
            for (name, resource) in by_name {
                // Writer routes are never saved, because the primary may have changed by the next start.
                let is_writer_route = *type_url == TypeUrl::Lds
                    && self.listeners.get(name).is_some_and(|listener| listener.epoch().is_some());
                if is_writer_route {
                    continue;
                }
                resources.push(SavedResource {
                    type_url: type_url.as_str().to_owned(),
                    name: name.clone(),
                    version: resource.version.clone(),
                    value: resource.value.clone(),
                });
            }
        }
        SavedState {
            group: group.to_owned(),
            wall_ms: u64::try_from(wall.as_millis()).unwrap_or(u64::MAX),
            generation,
            server: server.to_owned(),
            resources,
        }
    }

    /// Validates a saved state by the same rules as a server's response, but all or nothing: a partial state was never
    /// known to be good.
    pub(crate) fn restore(saved: &SavedState) -> Result<Change, InvalidResourceError> {
        // Start from the change that an empty response makes to an empty state.
        let mut change = State::default().validate(TypeUrl::Cds, &[], &[]);
        // Clusters and listeners first, because they determine which other resources are kept.
        for type_url in [TypeUrl::Cds, TypeUrl::Lds, TypeUrl::Eds, TypeUrl::Rds, TypeUrl::Ecds] {
            let of_type = saved.resources.iter().filter(|r| r.type_url == type_url.as_str()).cloned();
            let incoming: Vec<_> =
                of_type.map(|r| AddedResource { name: r.name, version: r.version, value: r.value }).collect();
            change = change.next.validate(type_url, &incoming, &[]);
            if let Some((_, why)) = change.refused.pop_first() {
                return Err(why);
            }
        }
        if !change.next.is_complete() {
            return model::refused("the saved state is incomplete");
        }
        Ok(change)
    }

    pub(crate) fn commit(&mut self, change: Change, shared: &Shared) {
        let table = shared.table.load_full();
        *self = change.next;
        if matches!(change.type_url, TypeUrl::Cds | TypeUrl::Lds) {
            shared.relays.apply_routes(self.tcp_routes());
        }
        let touched = |spec: &ClusterSpec| match change.type_url {
            TypeUrl::Cds => change.changed_names.contains(&spec.name),
            TypeUrl::Eds => change.changed_names.contains(&spec.assignment),
            TypeUrl::Lds | TypeUrl::Rds | TypeUrl::Sds | TypeUrl::Ecds => false,
        };
        let mut clusters: BTreeMap<String, Slot> = BTreeMap::new();
        for (name, spec) in &self.clusters {
            let Some(assignment) = self.assignments.get(&spec.assignment) else { continue };
            let existing = table.clusters.get(name).cloned();
            if let Some(slot) = &existing
                && touched(spec)
            {
                shared.swap_cluster(slot, self.build(spec, assignment, Some(&slot.load_full()), shared));
            }
            let create = || Arc::new(ArcSwap::from_pointee(self.build(spec, assignment, None, shared)));
            clusters.insert(name.clone(), existing.unwrap_or_else(create));
        }
        // New assignments for clusters that are already in the table were swapped into their slots above. The table
        // shares those slots, so it needs replacing only after any other change.
        let only_slots_changed = change.type_url == TypeUrl::Eds && clusters.keys().eq(table.clusters.keys());
        if !only_slots_changed {
            // A listener keeps its previous settings, and so its previous routes, until the new ones have arrived.
            let mut routes = if self.is_complete() { BTreeMap::new() } else { table.routes.clone() };
            routes.extend(self.routes.clone());
            // Running listeners get their new settings only after this, so one that has just stopped using ECDS still
            // needs the previous verifiers. A listener that starts to use it waits for new ones.
            let token_verifiers = self.token_verifiers.as_ref().unwrap_or(&table.token_verifiers);
            shared.swap_table(Table { routes, clusters, token_verifiers: Arc::clone(token_verifiers) });
        }
    }

    /// Applies a complete restored state.
    pub(crate) fn commit_all(&mut self, mut change: Change, shared: &Shared) {
        // The table is empty, and any type except EDS rebuilds all of it.
        change.type_url = TypeUrl::Cds;
        self.commit(change, shared);
    }

    /// Builds the balancer's view of a cluster, and updates the cluster's gauges.
    fn build(
        &self,
        spec: &Arc<ClusterSpec>,
        assignment: &Assignment,
        old: Option<&Cluster>,
        shared: &Shared,
    ) -> Cluster {
        let version = |type_url: TypeUrl, name: &str| {
            let resource = self.raw_resources.get(&type_url).and_then(|by_name| by_name.get(name));
            resource.map(|resource| resource.version.clone()).unwrap_or_default()
        };
        let versions = (version(TypeUrl::Cds, &spec.name), version(TypeUrl::Eds, &spec.assignment));
        let cluster = Cluster::build(Arc::clone(spec), assignment, old, &shared.judges, &shared.metrics, versions);
        // A region that has left the split would otherwise keep showing its last target share.
        for locality in old.iter().flat_map(|c| &c.localities) {
            locality.meters.wanted.set(0);
        }
        // Only priority 0 has target shares. The later priorities take what spills over.
        let target_shares = cluster.wanted_bps();
        for locality in cluster.localities.iter().filter(|locality| locality.priority == 0) {
            let share_bps = target_shares.get(&*locality.region).copied().unwrap_or(0);
            locality.meters.wanted.set(share_bps.into());
        }
        let forbidden = i64::try_from(cluster.forbidden).unwrap_or(i64::MAX);
        shared.metrics.forbidden_endpoints.with_label_values(&[spec.class.as_str()]).set(forbidden);
        if cluster.forbidden > 0 {
            let endpoints = cluster.forbidden;
            tracing::error!(class = spec.class, endpoints, "endpoints outside the permitted countries are not used");
        }
        cluster
    }
}
