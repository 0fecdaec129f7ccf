//! Observes the servers, the stores, the probers and the other cells for the readiness model, and tells the controller
//! and the other servers whether this server is fit to lead.

use crate::cluster::Peers;
use crate::flags::Serve;
use crate::global::GlobalStoreHealth;
use crate::runtime::{InputSender, ModelWatch, clock, lock};
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::{Input, Model, StoreState};
use tidegate_detector::gossip::task::Snapshot;
use tidegate_domain::{Millis, Mono};
use tidegate_global::GlobalStore;
use tidegate_identity::Identity;
use tidegate_proto::v1::ServerHealth;
use tidegate_readiness::control_plane::broken_store_members;
use tidegate_readiness::control_plane::{
    ComponentHealth, ControlPlaneEvidence, DuplicateName, FaultHistory, Member, StoreEvidence, checks,
};
use tidegate_store::{HealthMode, MemberState, Store, StoreError, StoreSurvey, UnavailableReason};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const OBSERVE_INTERVAL: Duration = Duration::from_millis(500);
/// Looking for duplicate names reads the stream of every proxy, so it is done less often.
const NAME_CHECK_INTERVAL: Millis = Millis(4_000);
/// The pause between two surveys of a store's members.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum clients with an expired certificate that a server names to the others.
const EXPIRED_CLIENTS_MAX: usize = 10;

/// The handles that [`ControlPlaneMonitor::run`] reads.
pub(crate) struct MonitorDependencies {
    pub(crate) flags: Serve,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) model: ModelWatch,
    pub(crate) inputs: InputSender,
    pub(crate) peers: Arc<Peers>,
    pub(crate) gossip: Arc<ArcSwap<Snapshot>>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) global: Arc<dyn GlobalStore>,
    pub(crate) global_health: Arc<GlobalStoreHealth>,
}

struct Surveyed {
    at: Mono,
    result: Result<StoreSurvey, StoreError>,
}

/// The latest observations. Followers keep them too, so that a new leader knows how long each fault has lasted.
#[derive(Default)]
pub(crate) struct ControlPlaneMonitor {
    evidence: Mutex<ControlPlaneEvidence>,
    store: Mutex<Option<Surveyed>>,
    global_store: Mutex<Option<Surveyed>>,
}

impl ControlPlaneMonitor {
    pub(crate) fn evidence(&self) -> ControlPlaneEvidence {
        lock(&self.evidence).clone()
    }

    #[cfg(test)]
    pub(crate) fn set_evidence(&self, evidence: ControlPlaneEvidence) {
        *lock(&self.evidence) = evidence;
    }

    /// The lines for `tidegate check`.
    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let mut all = Vec::from_iter(self.problem(model));
        let evidence = lock(&self.evidence);
        let now = clock::mono();
        all.extend(checks(&model.fleet, &evidence, now));
        let members = broken_store_members(&evidence, now).into_iter();
        all.extend(members.map(|message| Condition::failed(Kind::StoreMemberDown, message)));
        all
    }

    /// The controller's view of the store, corrected by the store's own alarm.
    pub(crate) fn store_state(&self, model: &Model) -> StoreState {
        self.problem(model)
            .map_or_else(|| model.store.clone(), |problem| StoreState::Full { message: problem.evidence })
    }

    /// The alarm with which the store refuses writes. The controller notices one only when it next has to write.
    fn store_alarm(&self) -> Option<String> {
        lock(&self.store).as_ref()?.result.as_ref().ok()?.alarm.clone()
    }

    /// The alert for the store's alarm, unless the controller's own state raises it.
    pub(crate) fn problem(&self, model: &Model) -> Option<Condition> {
        if model.store != StoreState::Healthy {
            return None;
        }
        let message = self.store_alarm()?;
        Some(Condition::failed(Kind::StoreNotWell, message))
    }

    /// Returns only when the server shuts down.
    pub(crate) async fn run(self: Arc<Self>, deps: MonitorDependencies) -> anyhow::Result<()> {
        let store = Arc::clone(&deps.store);
        let global = Arc::clone(&deps.global);
        // A store that does not answer takes seconds to fail, and must not delay the other observations.
        tokio::select! {
            ended = self.keep_observing(&deps) => ended,
            ended = keep_surveying(&self.store, move || store.survey()) => ended,
            ended = keep_surveying(&self.global_store, move || global.survey()), if deps.flags.global.is_given() => ended,
        }
    }

    async fn keep_observing(&self, deps: &MonitorDependencies) -> anyhow::Result<()> {
        let mut history = FaultHistory::default();
        let mut was_expired = false;
        let mut duplicate_names = Vec::new();
        let mut next_name_check = Mono(0);
        loop {
            let identity = deps.identity.clone();
            // The store's client certificate is read from its file.
            let certificate_days = spawn_blocking(move || identity?.days_left()).await?;
            let is_expired = certificate_days.is_some_and(|days| days < 0);
            if is_expired != was_expired {
                deps.inputs.send(Input::CertificateExpired(is_expired)).await.ok();
                was_expired = is_expired;
            }
            if let Some(model) = deps.model.latest() {
                let now = clock::mono();
                deps.peers.set_health(self.own_health(deps, &model, certificate_days, now));
                let mut evidence = self.observe(deps, &model, now);
                if now >= next_name_check {
                    duplicate_names = duplicates(deps, now);
                    next_name_check = now + NAME_CHECK_INTERVAL;
                }
                evidence.duplicates.clone_from(&duplicate_names);
                history.apply(&mut evidence, now);
                *lock(&self.evidence) = evidence;
            }
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    fn own_health(&self, deps: &MonitorDependencies, model: &Model, days: Option<i64>, now: Mono) -> ServerHealth {
        let max_age = model.fleet.rules.report_max_age;
        let heard = model.reports.iter().flatten().filter(|report| now.since(report.arrived) <= max_age).count();
        let mut expired_clients = deps.identity.as_ref().map(|own| own.expired_clients()).unwrap_or_default();
        expired_clients.truncate(EXPIRED_CLIENTS_MAX);
        let mut unlisted_store_members = Vec::new();
        let mut unreachable_store_members = Vec::new();
        if let Some(Surveyed { result: Ok(survey), .. }) = &*lock(&self.store) {
            for member in &survey.members {
                match member.state {
                    MemberState::Unlisted(_) => unlisted_store_members.push(member.name.clone()),
                    MemberState::Down(_) => unreachable_store_members.push(member.name.clone()),
                    MemberState::Up | MemberState::Unknown(_) => {}
                }
            }
        }
        let is_behind = *deps.peers.is_behind().borrow();
        ServerHealth {
            certificate_days: days,
            expired_clients,
            probers_heard: u32::try_from(heard).unwrap_or(u32::MAX),
            is_behind,
            has_databases: deps.flags.databases.is_some(),
            unlisted_store_members,
            unreachable_store_members,
        }
    }

    fn observe(&self, deps: &MonitorDependencies, model: &Model, now: Mono) -> ControlPlaneEvidence {
        let mut evidence = ControlPlaneEvidence::from_model(model, now);
        evidence.servers = deps.peers.servers(now);
        evidence.is_outside_fleet = deps.flags.outside_fleet && !deps.store.is_shared();

        evidence.store = lock(&self.store).as_ref().map(store_evidence);
        if let Some(store) = &mut evidence.store
            && store.condition == ComponentHealth::Working
        {
            store.condition = write_condition(model, &*deps.store, now);
        }

        if deps.flags.global.is_given() {
            let surveyed = lock(&self.global_store).as_ref().map(store_evidence);
            let mut global = surveyed.unwrap_or_else(|| StoreEvidence {
                observed: now,
                condition: ComponentHealth::Unknown("its members have not been read yet".to_owned()),
                ..StoreEvidence::default()
            });
            if let Some(problem) = deps.global_health.problem() {
                global.condition = ComponentHealth::broken(problem.evidence, now);
            }
            evidence.global_store = Some(global);
        }
        evidence
    }
}

/// Keeps `latest` current. `survey` blocks.
async fn keep_surveying(
    latest: &Mutex<Option<Surveyed>>,
    survey: impl Fn() -> Result<StoreSurvey, StoreError> + Clone + Send + 'static,
) -> anyhow::Result<()> {
    loop {
        let result = spawn_blocking(survey.clone()).await?;
        *lock(latest) = Some(Surveyed { at: clock::mono(), result });
        sleep(SURVEY_INTERVAL).await;
    }
}

fn store_evidence(surveyed: &Surveyed) -> StoreEvidence {
    let observed = surveyed.at;
    let mut store = StoreEvidence { observed, ..StoreEvidence::default() };
    let survey = match &surveyed.result {
        Ok(survey) => survey,
        // Credentials that may not list the members may still read and write.
        Err(StoreError::Unavailable { reason: UnavailableReason::Denied, why, .. }) => {
            store.condition = ComponentHealth::Unknown(format!("its members cannot be read: {why}"));
            return store;
        }
        Err(error) => {
            store.condition = ComponentHealth::broken(error.to_string(), observed);
            return store;
        }
    };
    if let Some(alarm) = &survey.alarm {
        store.condition = ComponentHealth::broken(alarm.clone(), observed);
    }
    store.outdated.clone_from(&survey.outdated);
    for member in &survey.members {
        let condition = match &member.state {
            MemberState::Up => ComponentHealth::Working,
            MemberState::Down(why) => ComponentHealth::broken(why.clone(), observed),
            MemberState::Unknown(why) | MemberState::Unlisted(why) => ComponentHealth::Unknown(why.clone()),
        };
        store.members.push(Member { name: member.name.clone(), address: member.address.clone(), condition });
    }
    store
}

/// The state of this server's own store, as its reads and writes have found it.
fn write_condition(model: &Model, store: &dyn Store, now: Mono) -> ComponentHealth {
    match &model.store {
        StoreState::Unavailable { message } | StoreState::RolledBack { message } => {
            ComponentHealth::broken(message.clone(), now)
        }
        StoreState::Full { .. } | StoreState::Healthy => match store.health().mode {
            HealthMode::Good => ComponentHealth::Working,
            HealthMode::Full => {
                ComponentHealth::Unknown("the store is full, and only its reserve takes writes".to_owned())
            }
            HealthMode::Down => ComponentHealth::broken("the store does not answer", now),
        },
    }
}

struct ProxyAddress {
    node: String,
    address: SocketAddr,
}

/// Where each stream of a proxy comes from, sorted by the proxy's name.
fn proxy_addresses(peers: &Peers) -> Vec<ProxyAddress> {
    let mut proxies = Vec::new();
    peers.for_each_stream(|stream| {
        // A gRPC client opens a stream for each of its targets.
        if let Some(address) = stream.address
            && !stream.user_agent.starts_with("gRPC")
        {
            proxies.push(ProxyAddress { node: stream.node.to_owned(), address });
        }
    });
    proxies.sort_by(|a, b| a.node.cmp(&b.node));
    proxies
}

/// The names that several gossip members, or several proxies, use. The servers of all cells share the gossip.
fn duplicates(deps: &MonitorDependencies, now: Mono) -> Vec<DuplicateName> {
    let mut addresses: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let own_address = deps.flags.advertised.unwrap_or(deps.flags.gossip);
    addresses.insert(deps.flags.name.clone(), vec![own_address.to_string()]);
    for member in deps.gossip.load().members.iter().filter(|member| !member.suspect) {
        addresses.entry(member.name.to_string()).or_default().push(member.addr.to_string());
    }
    let proxies = proxy_addresses(&deps.peers);
    for streams in proxies.chunk_by(|a, b| a.node == b.node).filter(|streams| streams.len() > 1) {
        let name = format!("proxy {}", streams[0].node);
        addresses.entry(name).or_default().extend(streams.iter().map(|stream| stream.address.to_string()));
    }
    let mut duplicates = Vec::new();
    for (name, mut addresses) in addresses {
        addresses.sort();
        addresses.dedup();
        if addresses.len() > 1 {
            duplicates.push(DuplicateName { name, addresses, since: now });
        }
    }
    duplicates
}
