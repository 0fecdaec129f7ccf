//! The accepted state: every resource that the control plane sent and this edge accepted.
//!
//! Each resource of a response is validated separately, so a bad one keeps its last good version without blocking
//! updates to other classes. An endpoint outside its class's permitted countries is rejected. If a narrower permitted
//! set arrives before the matching assignment, the endpoints it forbids are removed from the table immediately.

use crate::balance::Cluster;
use crate::lkg::{SavedResource, SavedState};
use crate::model::{
    self, Assignment, ClusterSpec, InvalidResourceError, ListenerKind, ListenerSpec, Protocol, RouteTable, TcpCluster,
};
use crate::shared::{Shared, Slot, Table};
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;
use tidegate_xds::TypeUrl;
use tidegate_xds::client::AddedResource;

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    held: BTreeMap<TypeUrl, BTreeMap<String, AddedResource>>,
    clusters: BTreeMap<String, Arc<ClusterSpec>>,
    tcp_clusters: BTreeMap<String, Arc<TcpCluster>>,
    assignments: BTreeMap<String, Arc<Assignment>>,
    pub(crate) listeners: BTreeMap<String, ListenerSpec>,
    routes: BTreeMap<String, Arc<RouteTable>>,
}

/// The result of validating a response: the next state, and why any resources were rejected.
#[derive(Debug)]
pub(crate) struct Change {
    type_url: TypeUrl,
    pub(crate) next: State,
    names: BTreeSet<String>,
    /// By name.
    pub(crate) refused: BTreeMap<String, InvalidResourceError>,
}

impl State {
    /// Validates a response. The state does not change until [`State::commit`].
    pub(crate) fn validate(&self, type_url: TypeUrl, added: &[AddedResource], removed: &[String]) -> Change {
        let mut next = self.clone();
        let mut names = BTreeSet::new();
        let mut refused = BTreeMap::new();
        for resource in added {
            if let Err(why) = next.add_resource(type_url, &resource.name, &resource.value) {
                refused.insert(resource.name.clone(), why);
                continue;
            }
            next.held.entry(type_url).or_default().insert(resource.name.clone(), resource.clone());
            names.insert(resource.name.clone());
        }
        for name in removed {
            // Ignore the removal of an assignment or route configuration that a cluster or listener still references.
            let was_removed = match type_url {
                TypeUrl::Cds => next.clusters.remove(name).is_some() || next.tcp_clusters.remove(name).is_some(),
                TypeUrl::Lds => next.listeners.remove(name).is_some(),
                TypeUrl::Eds => !next.wanted(TypeUrl::Eds).contains(name) && next.assignments.remove(name).is_some(),
                TypeUrl::Rds => !next.wanted(TypeUrl::Rds).contains(name) && next.routes.remove(name).is_some(),
                TypeUrl::Sds => false,
            };
            if was_removed {
                next.held.entry(type_url).or_default().remove(name);
                names.insert(name.clone());
            }
        }
        next.forget_unwanted();
        Change { type_url, next, names, refused }
    }

    fn add_resource(&mut self, type_url: TypeUrl, name: &str, value: &Bytes) -> Result<(), InvalidResourceError> {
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
                self.check_residency(name, &assignment)?;
                self.assignments.insert(name.to_owned(), Arc::new(assignment));
            }
            TypeUrl::Lds => {
                let listener = model::listener(name, value)?;
                self.may_replace(&listener)?;
                self.listeners.insert(name.to_owned(), listener);
            }
            TypeUrl::Rds => drop(self.routes.insert(name.to_owned(), Arc::new(model::route_table(name, value)?))),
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
            Some((name.as_str(), *epoch, &**self.tcp_clusters.get(cluster)?))
        })
    }

    /// Checks that every endpoint of an assignment is in a country permitted by each class that uses it.
    fn check_residency(&self, name: &str, assignment: &Assignment) -> Result<(), InvalidResourceError> {
        for spec in self.clusters.values().filter(|c| c.assignment == name) {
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

    /// Names to subscribe to: the assignments that clusters reference, or the routes that listeners reference.
    pub(crate) fn wanted(&self, type_url: TypeUrl) -> BTreeSet<String> {
        match type_url {
            TypeUrl::Eds => self.clusters.values().map(|c| c.assignment.clone()).collect(),
            TypeUrl::Rds => self.listeners.values().flat_map(ListenerSpec::routes).cloned().collect(),
            TypeUrl::Sds => BTreeSet::new(),
            TypeUrl::Cds | TypeUrl::Lds => BTreeSet::from(["*".to_owned()]),
        }
    }

    fn forget_unwanted(&mut self) {
        let assignments = self.wanted(TypeUrl::Eds);
        let routes = self.wanted(TypeUrl::Rds);
        self.assignments.retain(|name, _| assignments.contains(name));
        self.routes.retain(|name, _| routes.contains(name));
        for (type_url, wanted) in [(TypeUrl::Eds, assignments), (TypeUrl::Rds, routes)] {
            self.held.entry(type_url).or_default().retain(|name, _| wanted.contains(name));
        }
    }

    /// Whether the listener has its routes, and every cluster that they lead to has its endpoints.
    pub(crate) fn is_warm(&self, listener: &str) -> bool {
        let routed = |name: &str| self.clusters.get(name).is_some_and(|c| self.assignments.contains_key(&c.assignment));
        let has_routes = |name: &String| self.routes.get(name).is_some_and(|routes| routes.clusters().all(routed));
        // Without its cluster, a TCP listener closes incoming connections. A database never delays readiness or saving
        // the state.
        let has_endpoints = |listener: &ListenerSpec| match listener.service().map(|service| &service.protocol) {
            Some(Protocol::Tcp(tcp)) => !self.clusters.contains_key(&tcp.cluster) || routed(&tcp.cluster),
            Some(Protocol::Http(_)) | None => true,
        };
        self.listeners.get(listener).is_some_and(|own| own.routes().into_iter().all(has_routes) && has_endpoints(own))
    }

    /// Whether the listener's route configurations have arrived.
    pub(crate) fn has_routes(&self, listener: &ListenerSpec) -> bool {
        listener.routes().into_iter().all(|name| self.routes.contains_key(name))
    }

    /// Whether there is a listener, and every listener can serve.
    pub(crate) fn is_complete(&self) -> bool {
        !self.listeners.is_empty() && self.listeners.keys().all(|name| self.is_warm(name))
    }

    /// Versions by name, for resuming.
    pub(crate) fn known(&self) -> BTreeMap<TypeUrl, BTreeMap<String, String>> {
        let versions =
            |held: &BTreeMap<String, AddedResource>| held.iter().map(|(n, h)| (n.clone(), h.version.clone())).collect();
        self.held.iter().map(|(type_url, held)| (*type_url, versions(held))).collect()
    }

    pub(crate) fn save(&self, group: &str, server: &str, generation: Option<u64>) -> SavedState {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let resource = |type_url: TypeUrl, name: &str, held: &AddedResource| SavedResource {
            type_url: type_url.as_str().to_owned(),
            name: name.to_owned(),
            version: held.version.clone(),
            value: held.value.clone(),
        };
        let all = self.held.iter().flat_map(|(t, held)| held.iter().map(|(n, h)| resource(*t, n, h)));
        // Writer routes are never saved, because the primary may have changed by the next start.
        let is_writer_route = |r: &SavedResource| {
            r.type_url == TypeUrl::Lds.as_str() && self.listeners.get(&r.name).is_some_and(|l| l.epoch().is_some())
        };
        SavedState {
            group: group.to_owned(),
            wall_ms: u64::try_from(wall.as_millis()).unwrap_or(u64::MAX),
            generation,
            server: server.to_owned(),
            resources: all.filter(|r| !is_writer_route(r)).collect(),
        }
    }

    /// Validates a saved state by the same rules as a server's response, but all or nothing: a partial state was never
    /// known to be good.
    pub(crate) fn restore(saved: &SavedState) -> Result<Change, InvalidResourceError> {
        let mut change = State::default().validate(TypeUrl::Cds, &[], &[]);
        // Clusters and listeners first, because they determine which other resources are kept.
        for type_url in [TypeUrl::Cds, TypeUrl::Lds, TypeUrl::Eds, TypeUrl::Rds] {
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
            TypeUrl::Cds => change.names.contains(&spec.name),
            TypeUrl::Eds => change.names.contains(&spec.assignment),
            TypeUrl::Lds | TypeUrl::Rds | TypeUrl::Sds => false,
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
        // A reweight alone leaves the table as it is.
        if change.type_url != TypeUrl::Eds || !clusters.keys().eq(table.clusters.keys()) {
            // A listener keeps its previous settings, and so its previous routes, until the new ones have arrived.
            let mut routes = if self.is_complete() { BTreeMap::new() } else { table.routes.clone() };
            routes.extend(self.routes.clone());
            shared.swap_table(Table { routes, clusters });
        }
    }

    /// Applies a complete restored state.
    pub(crate) fn commit_all(&mut self, mut change: Change, shared: &Shared) {
        // The table is empty, and any type except EDS rebuilds all of it.
        change.type_url = TypeUrl::Cds;
        self.commit(change, shared);
    }

    fn build(
        &self,
        spec: &Arc<ClusterSpec>,
        assignment: &Assignment,
        old: Option<&Cluster>,
        shared: &Shared,
    ) -> Cluster {
        let version = |type_url: TypeUrl, name: &str| {
            self.held.get(&type_url).and_then(|h| h.get(name)).map(|h| h.version.clone()).unwrap_or_default()
        };
        let versions = (version(TypeUrl::Cds, &spec.name), version(TypeUrl::Eds, &spec.assignment));
        let cluster = Cluster::build(Arc::clone(spec), assignment, old, &shared.health, &shared.metrics, versions);
        for locality in old.iter().flat_map(|c| &c.localities) {
            locality.meters.wanted.set(0);
        }
        let wanted = cluster.wanted_bps();
        for locality in cluster.localities.iter().filter(|p| p.priority == 0) {
            locality.meters.wanted.set(wanted.get(&*locality.region).copied().unwrap_or(0).into());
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
