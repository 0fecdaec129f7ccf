//! Turns the cached objects of one workload into its report.
//!
//! A watch *has a view* if it holds a complete list, even one that has gone stale since. That is enough for reporting.
//! Writing needs a watch that is *current*: listed, and unbroken since.

use crate::access::PatchAccess;
use crate::addresses::AddressSet;
use crate::capacity::{Capacity, Node, Scheduling};
use crate::claims::Storage;
use crate::cluster::{Cluster, has_view};
use crate::endpoints::{ReadyPods, Slice};
use crate::kinds::{ScalableKind, object_name};
use crate::limits::{Budget, Quota};
use crate::node_regions::nodes_unlisted;
use crate::object::{Kind, Projection};
use crate::pods::{self, Pod, PodCounts};
use crate::prerequisites;
use crate::problems;
use crate::resolver::Resolver;
use crate::retargeted::AutoscalerHistory;
use crate::scalable::{Deployment, Hpa, Scalable, ScaledObject, StatefulSet, Workload};
use crate::screening::{self, Objects, Screening};
use crate::services::{Port, Service};
use crate::spot::SpotWatch;
use crate::store::{Group, ListState};
use crate::volumes::Volumes;
use crate::watch::Watch;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_proto::v1::workload_problem::Kind as ProblemKind;
use tidegate_proto::v1::{
    DesiredWorkload, HeldAddresses, Scaler, ScalingPrerequisites, ServicePort, SpotReport, VolumeClaim,
    WorkloadProblem, WorkloadReport,
};

/// How long reports wait for the first list of nodes. Without reports, an outage could start no pods.
const NODES_WAIT: Duration = Duration::from_secs(10);

/// The objects that scaling may write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Targets {
    /// The workload, of any kind.
    pub deployment: Option<Scalable>,
    /// The ScaledObject that targets it for `scaledBy: keda`, and otherwise the HorizontalPodAutoscaler.
    pub autoscaler: Option<Scalable>,
    /// An autoscaler that has the agent's minimum for this workload, but now targets another.
    pub retargeted: Option<Scalable>,
    /// Both have been listed completely and are being watched.
    pub current: bool,
}

/// The state of one workload.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The report, without its address fields.
    pub report: WorkloadReport,
    /// The addresses of the ready pods, or of the gateway.
    pub addresses: AddressSet,
    /// The input of scaling.
    pub targets: Targets,
    /// The desired replica count, if it may be written now.
    pub replicas: Option<u32>,
}

/// The watch of the workload's kind.
#[derive(Debug)]
enum Workloads {
    Deployments(Arc<Watch<Deployment>>),
    StatefulSets(Arc<Watch<StatefulSet>>),
    Declared(Arc<Watch<Workload>>),
}

impl Workloads {
    fn watch(cluster: &Cluster, kind: &ScalableKind, namespace: &str) -> Self {
        match kind {
            ScalableKind::Declared(_) => Self::Declared(cluster.watch_declared(kind, namespace)),
            ScalableKind::StatefulSet => Self::StatefulSets(cluster.watch(namespace)),
            _ => Self::Deployments(cluster.watch(namespace)),
        }
    }

    fn state(&self) -> ListState {
        match self {
            Self::Deployments(watch) => watch.state(),
            Self::StatefulSets(watch) => watch.state(),
            Self::Declared(watch) => watch.state(),
        }
    }

    fn get(&self, name: &str) -> Option<Arc<Workload>> {
        match self {
            Self::Deployments(watch) => watch.first(name).map(|deployment| Arc::clone(&deployment.0)),
            Self::StatefulSets(watch) => watch.first(name).map(|stateful_set| Arc::clone(&stateful_set.0)),
            Self::Declared(watch) => watch.first(name),
        }
    }
}

/// Holds the watches that one workload needs.
#[derive(Debug)]
pub struct Tracker {
    spec: DesiredWorkload,
    kind: ScalableKind,
    workloads: Workloads,
    /// The last selector of an object of a declared kind. Its pods may outlive the object.
    pod_selector: Option<String>,
    /// See [`Self::update_pod_watch`].
    pods: Arc<Watch<Pod>>,
    quotas: Arc<Watch<Quota>>,
    budgets: Arc<Watch<Budget>>,
    hpas: Option<Arc<Watch<Hpa>>>,
    scaled_objects: Option<Arc<Watch<ScaledObject>>>,
    services: Option<Arc<Watch<Service>>>,
    slices: Option<Arc<Watch<Slice>>>,
    gateways: Option<Arc<Watch<Service>>>,
    /// Only while the workload mounts claims.
    storage: Option<Storage>,
    /// Only while it has a volume order.
    volumes: Option<Volumes>,
    resolvers: Vec<Arc<Resolver>>,
    access: Vec<Arc<PatchAccess>>,
    ready: ReadyPods,
    screening: Screening,
    /// The gateway has had an address since this tracker started.
    had_gateway_address: bool,
    counts: PodCounts,
    headroom: Option<CachedHeadroom>,
    autoscaler_history: AutoscalerHistory,
    spot: SpotWatch,
}

/// How many more pods fit on the nodes, with the inputs from which that was computed.
#[derive(Debug)]
struct CachedHeadroom {
    capacity: Arc<Capacity>,
    scheduling: Scheduling,
    pods: u32,
}

/// The part of `spec` that determines the watches.
fn watched(spec: &DesiredWorkload) -> DesiredWorkload {
    DesiredWorkload {
        replicas: None,
        volumes: None,
        rules: None,
        node_regions: None,
        rehearse_up_to: 0,
        reason: String::new(),
        ..spec.clone()
    }
}

fn pod_watch(cluster: &Cluster, namespace: &str) -> Arc<Watch<Pod>> {
    if has_view(&cluster.pods.state()) { Arc::clone(&cluster.pods) } else { cluster.watch(namespace) }
}

/// Finds a Service and its port. Absence is a problem only if the list is known.
fn find_port(
    watch: &Watch<Service>,
    at: &ServicePort,
    problems_found: &mut Vec<WorkloadProblem>,
) -> Option<(Arc<Service>, Port)> {
    let Some(service) = watch.first(&at.name) else {
        if has_view(&watch.state()) {
            problems_found.push(problems::missing("Service", &at.namespace, &at.name));
        }
        return None;
    };
    let Some(port) = service.port(&at.port).cloned() else {
        problems_found.push(problems::missing_port(&at.namespace, &at.name, &at.port));
        return None;
    };
    Some((service, port))
}

impl Tracker {
    /// Starts, or joins, the watches for `spec`.
    #[must_use]
    pub fn new(cluster: &Cluster, spec: &DesiredWorkload) -> Self {
        let namespace = spec.namespace.as_str();
        let serves = !spec.service.is_empty();
        let kind = ScalableKind::of(spec);
        Self {
            spec: watched(spec),
            workloads: Workloads::watch(cluster, &kind, namespace),
            kind,
            pod_selector: None,
            pods: pod_watch(cluster, namespace),
            quotas: cluster.watch(namespace),
            budgets: cluster.watch(namespace),
            hpas: matches!(spec.scaler(), Scaler::Tidegate | Scaler::Hpa).then(|| cluster.watch(namespace)),
            scaled_objects: (spec.scaler() == Scaler::Keda).then(|| cluster.watch(namespace)),
            services: serves.then(|| cluster.watch(namespace)),
            slices: serves.then(|| cluster.watch(namespace)),
            gateways: spec.gateway.as_ref().map(|gateway| cluster.watch(&gateway.namespace)),
            storage: None,
            volumes: None,
            resolvers: Vec::new(),
            access: Vec::new(),
            ready: ReadyPods::default(),
            screening: Screening::default(),
            had_gateway_address: false,
            counts: PodCounts::default(),
            headroom: None,
            autoscaler_history: AutoscalerHistory::default(),
            spot: SpotWatch::default(),
        }
    }

    /// Whether `spec` differs from this tracker's only in fields that do not determine the watches.
    #[must_use]
    pub fn tracks(&self, spec: &DesiredWorkload) -> bool {
        self.spec == watched(spec)
    }

    /// `None` until every object has been listed completely, or has been found missing or denied.
    /// Also passes on the volume order of `spec`, which this tracker must track.
    pub fn observe(&mut self, cluster: &Cluster, spec: &DesiredWorkload) -> Option<Observation> {
        let namespace = spec.namespace.as_str();
        let name = object_name(spec);
        let group = pods::group(&self.kind, namespace, name);
        self.update_pod_watch(cluster, &group);
        // Read the watches' states before their objects. In the other order, a first list could complete in between,
        // and the empty result from before it would be taken as proof that the objects do not exist.
        let current = self.workloads.state() == ListState::Current && self.pods.state() == ListState::Current;
        let list_problems = self.list_problems(cluster, spec.node_regions.is_some());
        let workload_state = self.workloads.state();
        let workload = self.workloads.get(name);
        // The object has just appeared or changed its selector, so its pods are not being watched yet.
        let selector = workload.as_ref().and_then(|workload| workload.pod_selector.as_ref());
        if selector.is_some() && selector != self.pod_selector.as_ref() {
            return None;
        }
        self.pods.read(&group, |pods| self.counts.update(pods));
        if let Some(order) = &spec.volumes {
            let volumes = self.volumes.get_or_insert_with(|| Volumes::new(cluster, namespace, name));
            volumes.watch_fence(cluster, order, &group, &self.pods);
            volumes.update(order, workload.clone(), current.then_some(self.counts.total));
        } else {
            self.volumes = None;
        }
        let claims = self.claims(cluster, workload.as_deref())?;
        // Return for an outstanding list only here, so that the volume order and claim watches do not wait for it.
        let mut problems_found = list_problems?;
        let held_by_pods = self.update_ready(cluster, spec, &group, &mut problems_found);
        let addresses = self.addresses(cluster, &mut problems_found)?;
        let held = if addresses.is_empty() { held_by_pods.or_else(|| self.held_by_gateway()) } else { None };
        let targets = self.targets(workload.as_deref());
        self.check_access(cluster, &targets, &mut problems_found)?;
        let volume_report = self.volumes.as_ref().and_then(|volumes| {
            let writer_nodes = self.pods.read(&group, pods::active_nodes);
            volumes.report(writer_nodes)
        });
        let mut report = WorkloadReport {
            ready: if self.services.is_some() { self.ready.count(&self.screening.excluded) } else { self.counts.ready },
            running: self.counts.scheduled,
            unschedulable: self.counts.unschedulable,
            terminating: self.counts.terminating,
            claims,
            held,
            volumes: volume_report,
            node_locations: self.screening.nodes.locations(),
            prerequisites: Some(ScalingPrerequisites::default()),
            is_name_resolved: spec.declared_kind.is_some(),
            ..WorkloadReport::default()
        };
        if let Some(workload) = &workload {
            self.add_limits(cluster, workload, &targets, &mut report);
            report.spot = self.observe_spot(cluster, workload, &group);
            self.workload_problems(workload, &targets, &mut problems_found);
        } else if has_view(&workload_state) {
            problems_found.push(problems::missing(&self.kind.to_string(), namespace, name));
        } else if workload_state == ListState::NotServed {
            problems_found.push(problems::missing_resource(self.kind.resource()));
        }
        if self.spec.forbidden {
            self.report_as_forbidden(cluster, &group, &mut report, &mut problems_found);
        }
        let mut replicas = match (&spec.volumes, &self.volumes) {
            (Some(order), Some(volumes)) => volumes.replicas(order),
            _ => spec.replicas,
        };
        let is_scaled_follower = spec.is_follower && !spec.forbidden && spec.scaler() != Scaler::Nobody;
        if is_scaled_follower
            && report.has_volume_claims
            && let Some(workload) = &workload
        {
            problems_found.push(problems::follower_has_volumes(&workload.scalable));
            replicas = None;
        }
        if let Some(workload) = workload.filter(|workload| workload.mounts.deleted_on_scale_down) {
            // Scaling this workload down would delete its claims, so it is never scaled. That is a problem only if the
            // agent would otherwise have something to do.
            let current_replicas = workload.scalable.value;
            let nothing_to_scale =
                self.spec.scaler() == Scaler::Nobody || (self.spec.forbidden && current_replicas == 0);
            if !nothing_to_scale {
                problems_found.push(problems::deletes_claims(&workload.scalable));
            }
            replicas = None;
        }
        problems::sort(&mut problems_found);
        report.namespace.clone_from(&spec.namespace);
        report.deployment.clone_from(&spec.deployment);
        report.problems = problems_found;
        Some(Observation { report, addresses, targets, replicas })
    }

    /// The workload must not run in this cluster, so the only problem that matters is a missing permission to see or
    /// remove its pods. Such a cluster usually lacks the namespace, and so the Role: once it is known to have no pods,
    /// that is not reported either.
    fn report_as_forbidden(
        &self,
        cluster: &Cluster,
        group: &str,
        report: &mut WorkloadReport,
        problems_found: &mut Vec<WorkloadProblem>,
    ) {
        let has_no_pods = self.has_no_pods();
        problems_found.retain(|problem| problem.kind() == ProblemKind::Permission && !has_no_pods);
        if has_no_pods && let Some(volumes) = &mut report.volumes {
            volumes.problem = Default::default();
            volumes.backup_problem = Default::default();
        }
        let widest = if has_view(&cluster.pods.state()) { &cluster.pods } else { &self.pods };
        report.other_pod_owners = pods::other_owners(widest, &self.spec.namespace, group);
    }

    /// Chooses the watch that has the workload's pods in `group`.
    ///
    /// For a built-in kind that is the cluster-wide watch once it has a view; until then, or if it is denied, the
    /// namespace's. A declared kind needs a watch of its own, with the object's selector.
    fn update_pod_watch(&mut self, cluster: &Cluster, group: &str) {
        let workload = self.workloads.get(object_name(&self.spec));
        if let Some(selector) = workload.and_then(|workload| workload.pod_selector.clone()) {
            self.pod_selector = Some(selector);
        }
        let namespace = self.spec.namespace.as_str();
        self.pods = match &self.pod_selector {
            Some(selector) => cluster.watch_selected_pods(namespace, selector, group),
            None if self.hides_its_pods() => cluster.watch(namespace),
            None => pod_watch(cluster, namespace),
        };
    }

    /// Whether any pod of the namespace could be the workload's, because the agent may not read its selector.
    fn hides_its_pods(&self) -> bool {
        let is_denied = matches!(self.workloads.state(), ListState::Denied(_));
        self.kind.declared().is_some() && self.pod_selector.is_none() && is_denied
    }

    fn observe_spot(&mut self, cluster: &Cluster, workload: &Workload, group: &str) -> Option<SpotReport> {
        let template = &workload.template.scheduling;
        let spot = &mut self.spot;
        self.pods.read(group, |pods| {
            cluster.nodes.read_ungrouped(|nodes| spot.observe(pods, nodes, template, Instant::now()))
        })
    }

    fn has_no_pods(&self) -> bool {
        let is_listed = has_view(&self.pods.state());
        is_listed && if self.hides_its_pods() { self.pods.is_empty() } else { self.counts.total == 0 }
    }

    /// `None` while a first list is outstanding. A denial is not reported: only a volume order needs the permissions.
    fn claims(&mut self, cluster: &Cluster, workload: Option<&Workload>) -> Option<Vec<VolumeClaim>> {
        let Some(mounts) = workload.map(|workload| &workload.mounts).filter(|mounts| !mounts.is_empty()) else {
            self.storage = None;
            return Some(Vec::new());
        };
        let storage = self.storage.get_or_insert_with(|| Storage::watch(cluster, &self.spec.namespace));
        let listed = storage.states().iter().all(|(_, state)| *state != ListState::Pending);
        listed.then(|| storage.claims(mounts).iter().map(|claim| storage.report(claim, mounts)).collect())
    }

    /// `None` while a first list is outstanding.
    fn list_problems(&self, cluster: &Cluster, checks_nodes: bool) -> Option<Vec<WorkloadProblem>> {
        fn state<T: Projection>(watch: &Arc<Watch<T>>) -> (Kind, Option<&str>, ListState) {
            (T::KIND, watch.namespace.as_deref(), watch.state())
        }
        // `self.pods` watches only the namespace until the cluster-wide watch has a view. If the former is denied, the
        // latter may still succeed, so wait for it before reporting the denial.
        if cluster.pods.state() == ListState::Pending && !has_view(&self.pods.state()) {
            return None;
        }
        // Pods that are listed before their nodes are known could be in a forbidden country.
        let lacks_nodes = checks_nodes && cluster.nodes.state() == ListState::Pending;
        if lacks_nodes && cluster.started.elapsed() < NODES_WAIT {
            return None;
        }
        let workloads = (self.kind.resource(), None, self.workloads.state());
        let always = [workloads, state(&self.pods), state(&self.quotas), state(&self.budgets)];
        let optional = [
            self.hpas.as_ref().map(state),
            self.scaled_objects.as_ref().map(state),
            self.services.as_ref().map(state),
            self.slices.as_ref().map(state),
            self.gateways.as_ref().map(state),
        ];
        let mut problems_found = Vec::from_iter(lacks_nodes.then(nodes_unlisted));
        for (kind, namespace, state) in always.into_iter().chain(optional.into_iter().flatten()) {
            let namespace = namespace.unwrap_or(&self.spec.namespace);
            match state {
                ListState::Pending => return None,
                ListState::Denied(verb) => problems_found.push(problems::denied(verb, kind, namespace)),
                ListState::Failing => problems_found.push(problems::outdated(kind, namespace)),
                ListState::Current | ListState::Stale | ListState::NotServed => {}
            }
        }
        for (kind, state) in [(Node::KIND, cluster.nodes.state()), (Pod::KIND, cluster.pods.state())] {
            if let ListState::Denied(verb) = state {
                problems_found.push(problems::headroom_unknown(verb, kind));
            }
        }
        Some(problems_found)
    }

    /// Updates the ready pods and their screening. If proxies dial the pods and none is usable, returns the addresses
    /// that they still hold, unless a list is missing and so proves nothing.
    fn update_ready(
        &mut self,
        cluster: &Cluster,
        spec: &DesiredWorkload,
        group: &str,
        problems_found: &mut Vec<WorkloadProblem>,
    ) -> Option<HeldAddresses> {
        let DesiredWorkload { namespace, service, port, .. } = self.spec.clone();
        let at = ServicePort { namespace, name: service, port };
        let found = self.services.as_ref().and_then(|services| find_port(services, &at, problems_found));
        let dials_pods = self.slices.is_some() && self.gateways.is_none();
        let is_listed = self.slices.as_ref().is_some_and(|slices| has_view(&slices.state()));
        let can_tell = dials_pods && is_listed && has_view(&self.pods.state());
        let holders = dials_pods.then(|| cluster.holders.get(&cluster.pods));
        // One reading of the slices serves both steps. Otherwise a new pod could be listed before it is screened.
        let mut update = |slices: &Group<Slice>| {
            match &found {
                Some((_, port)) => self.ready.update(&port.name, slices),
                None => self.ready = ReadyPods::default(),
            }
            self.pods.read(group, |pods| {
                cluster.nodes.read_ungrouped(|nodes| {
                    let regions = spec.node_regions.as_ref();
                    let objects = Objects { slices, pods, nodes, holders: holders.as_deref(), regions };
                    self.screening.update(objects);
                    let is_none_usable = self.ready.count(&self.screening.excluded) == 0;
                    (can_tell && is_none_usable).then(|| self.screening.held(objects))
                })
            })
        };
        let held = match &self.slices {
            Some(slices) => slices.read(&at.name, update),
            None => update(&Group::default()),
        };
        problems_found.extend(self.screening.nodes.problems(spec));
        held
    }

    /// The addresses that the gateway's Service holds while the configured port has none. `None` if that is unknown.
    fn held_by_gateway(&self) -> Option<HeldAddresses> {
        let watch = self.gateways.as_ref()?;
        // Servers keep the last addresses for as long as those are held.
        if self.screening.serves_from_forbidden_node {
            return Some(HeldAddresses::default());
        }
        if !has_view(&watch.state()) {
            return None;
        }
        let Some(service) = watch.first(&self.spec.gateway.as_ref()?.name) else {
            return Some(HeldAddresses::default());
        };
        let mut ips = service.ips.clone();
        for resolver in &self.resolvers {
            ips.extend(resolver.answer()?.iter());
        }
        // A name that does not resolve may still be the one behind the earlier addresses. But a resolver keeps its last
        // answer, so if this tracker has seen addresses, the name is a new one.
        if ips.is_empty() && !service.hostnames.is_empty() && !self.had_gateway_address {
            return None;
        }
        // A port that was only renamed is still the Service's. One that it dropped may go to another Service.
        let on_each_port = |ip| service.ports.iter().map(move |port| SocketAddr::new(ip, port.port));
        Some(screening::held(ips.into_iter().flat_map(on_each_port)))
    }

    /// `None` during the first lookup of a gateway's hostname.
    fn addresses(&mut self, cluster: &Cluster, problems_found: &mut Vec<WorkloadProblem>) -> Option<AddressSet> {
        let (Some(watch), Some(at)) = (&self.gateways, &self.spec.gateway) else {
            return Some(self.ready.addresses(&self.screening.excluded));
        };
        // Addresses reach proxies without a plan. So no pause delays this, and no retry or fallback finds the gateway.
        if self.screening.serves_from_forbidden_node {
            return Some(AddressSet::default());
        }
        let hostnames = watch.first(&at.name).map(|service| service.hostnames.clone()).unwrap_or_default();
        self.resolvers = hostnames.iter().map(|hostname| cluster.resolver(hostname)).collect();
        let Some((service, port)) = find_port(watch, at, problems_found) else { return Some(AddressSet::default()) };
        let mut ips = service.ips.clone();
        for resolver in &self.resolvers {
            ips.extend(resolver.answer()?.iter());
        }
        self.had_gateway_address |= !ips.is_empty();
        if ips.is_empty() {
            problems_found.push(match service.hostnames.first() {
                Some(hostname) => problems::unresolved(&at.namespace, &at.name, hostname),
                None => problems::missing_address(&at.namespace, &at.name),
            });
        }
        Some(ips.into_iter().map(|ip| SocketAddr::new(ip, port.port)).collect())
    }

    /// Reports the objects that scaling would write and the agent may not patch. `None` until the API has been asked
    /// about each of them once.
    fn check_access(
        &mut self,
        cluster: &Cluster,
        targets: &Targets,
        problems_found: &mut Vec<WorkloadProblem>,
    ) -> Option<()> {
        let scaler = if self.spec.forbidden || self.spec.read_only { Scaler::Nobody } else { self.spec.scaler() };
        let written = match scaler {
            Scaler::Nobody => [None, None],
            Scaler::Tidegate => [targets.deployment.as_ref(), None],
            Scaler::Hpa => [targets.deployment.as_ref(), targets.autoscaler.as_ref()],
            Scaler::Keda => [None, targets.autoscaler.as_ref()],
        };
        let objects = written.into_iter().flatten();
        self.access = objects.clone().map(|object| cluster.patch_access(object)).collect();
        for (object, access) in objects.zip(&self.access) {
            if access.is_denied()? {
                problems_found.push(problems::write_denied(object));
            }
        }
        Some(())
    }

    fn autoscaler_state(&self) -> Option<ListState> {
        self.hpas.as_ref().map(|watch| watch.state()).or(self.scaled_objects.as_ref().map(|watch| watch.state()))
    }

    fn targets(&mut self, workload: Option<&Workload>) -> Targets {
        let name = &format!("{}/{}", self.kind, object_name(&self.spec));
        let hpa = self.hpas.as_ref().and_then(|watch| watch.first(name));
        let scaled_object = self.scaled_objects.as_ref().and_then(|watch| watch.first(name));
        let autoscaler = match (hpa.as_deref(), scaled_object.as_deref()) {
            (Some(Hpa(autoscaler)), _) | (None, Some(ScaledObject(autoscaler))) => Some(autoscaler.clone()),
            (None, None) => None,
        };
        let autoscaler_known = match self.autoscaler_state() {
            // Tidegate's own scaling needs no autoscaler, and notices an unseen one when its writes are undone.
            Some(ListState::Denied(_)) => self.spec.scaler() == Scaler::Tidegate,
            state => matches!(state, None | Some(ListState::Current | ListState::NotServed)),
        };
        let retargeted = self.autoscaler_history.retargeted(
            autoscaler.as_ref(),
            self.hpas.as_deref(),
            self.scaled_objects.as_deref(),
        );
        Targets {
            retargeted,
            deployment: workload.map(|workload| workload.scalable.clone()),
            autoscaler,
            current: autoscaler_known && self.workloads.state() == ListState::Current,
        }
    }

    fn add_limits(&mut self, cluster: &Cluster, workload: &Workload, targets: &Targets, report: &mut WorkloadReport) {
        let template = &workload.template;
        self.headroom = cluster.capacity.load_full().map(|capacity| match self.headroom.take() {
            Some(cached) if Arc::ptr_eq(&cached.capacity, &capacity) && cached.scheduling == template.scheduling => {
                cached
            }
            Some(_) | None => {
                let pods = capacity.headroom(&template.scheduling);
                CachedHeadroom { capacity, scheduling: template.scheduling.clone(), pods }
            }
        });
        let autoscaler = if self.spec.scaler() == Scaler::Tidegate { None } else { targets.autoscaler.as_ref() };
        let quota_max = self.quotas.read_ungrouped(|all| {
            all.items.values().filter_map(|quota| quota.replicas_max(template, self.counts.total)).min()
        });
        let mut prerequisites = self.quotas.read_ungrouped(|all| prerequisites::of(workload, autoscaler, all));
        prerequisites.newest_ready_pod = self.counts.newest_ready;
        report.prerequisites = Some(prerequisites);
        report.replicas = workload.scalable.value;
        if workload.has_template {
            report.node_headroom = self.headroom.as_ref().map(|headroom| headroom.pods);
        }
        let autoscaler_max = autoscaler.and_then(|autoscaler| autoscaler.max);
        // A pause starts no pods, so no plan may count on more. A volume order overrides it.
        let obeys_pause = self.spec.scaler() != Scaler::Nobody && self.volumes.is_none();
        let paused_max = (obeys_pause && workload.scalable.is_scaling_paused).then_some(report.replicas);
        report.replicas_max = [quota_max, autoscaler_max, paused_max].into_iter().flatten().min();
        report.autoscaler_min = autoscaler.map(|autoscaler| autoscaler.value);
        report.has_volume_claims = template.has_volume_claims || !workload.mounts.is_empty();
        report.disruptions_allowed = match self.budgets.state() {
            // An unreadable or outdated budget may forbid every disruption.
            ListState::Denied(_) | ListState::Stale | ListState::Failing => Some(0),
            _ => self.budgets.read_ungrouped(|all| {
                all.items.values().filter_map(|budget| budget.disruptions_allowed(template)).min()
            }),
        };
    }

    fn workload_problems(&self, workload: &Workload, targets: &Targets, problems_found: &mut Vec<WorkloadProblem>) {
        let object = &workload.scalable;
        if let Some(message) = &workload.replica_failure {
            problems_found.push(problems::pods_refused(object, message));
        }
        if self.counts.unschedulable > 0 {
            problems_found.push(problems::unschedulable(object));
        }
        if let Some(failure) = &self.counts.failure {
            problems_found.push(problems::not_starting(object, failure));
        }
        if workload.pod_selector.is_none()
            && let Some(declared) = self.kind.declared()
        {
            problems_found.push(problems::missing_selector(object, &declared.selector_path));
        }
        if !workload.has_template {
            problems_found.push(problems::missing_template(object));
        } else if self.services.is_some() && !workload.template.has_pre_stop {
            problems_found.push(problems::no_pre_stop(object));
        }
        // After a blue-green switch, the Service lists another Deployment's pods.
        if object.kind == ScalableKind::Deployment
            && self.spec.scaler() != Scaler::Nobody
            && let Some(service) = self.services.as_ref().and_then(|services| services.first(&self.spec.service))
            && !service.may_select(&workload.template.labels)
        {
            problems_found.push(problems::not_selected(object, &self.spec.service));
        }
        let expected = match self.spec.scaler() {
            Scaler::Hpa => ScalableKind::HorizontalPodAutoscaler,
            Scaler::Keda => ScalableKind::ScaledObject,
            Scaler::Nobody | Scaler::Tidegate => return,
        };
        if targets.autoscaler.is_some() {
            return;
        }
        match self.autoscaler_state() {
            Some(ListState::NotServed) => problems_found.push(problems::missing_keda(object)),
            Some(state) if has_view(&state) => problems_found.push(problems::missing_autoscaler(&expected, object)),
            _ => {}
        }
    }
}
