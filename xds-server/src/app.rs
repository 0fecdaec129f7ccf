//! Constructs the subsystems, and holds them for the main loop and the operator API. No subsystem imports this module.

use crate::alerting::Paging;
use crate::cells::{CellDependencies, Cells};
use crate::cluster::{Events, HostResolver, Peers, ServerContext, refusal};
use crate::control_plane::ControlPlaneMonitor;
use crate::cost::Market;
use crate::databases::{DatabaseDependencies, Databases};
use crate::dependants::Dependants;
use crate::discovery::Discovery;
use crate::dns::{DnsDependencies, DnsServers};
use crate::drills::Drills;
use crate::evacuations::Evacuations;
use crate::evidence;
use crate::flags::Serve;
use crate::global::GlobalStoreHealth;
use crate::health_query::HealthQueryStatus;
use crate::impact::ImpactTracker;
use crate::incidents::IncidentJournal;
use crate::metrics::Metrics;
use crate::opa::{Opa, OpaDependencies};
use crate::ownership::Claimant;
use crate::preflight::Preflight;
use crate::problems::CurrentProblems;
use crate::publication::Publication;
use crate::readiness::{self, Assessor, EvidenceSource};
use crate::restarts::ProxyRestarts;
use crate::retention::{Retention, RetentionGauges, RetentionTask};
use crate::runs::{RunDependencies, Runs};
use crate::runtime::own_secrets::OwnSecrets;
use crate::runtime::server_client::ServerDialer;
use crate::runtime::{EvacuationWatch, InputSender, ModelWatch, clock, lock};
use crate::service_history::ServiceHistory;
use crate::sign_in::{Sessions, SignIn};
use crate::signed_reports::SignedReports;
use crate::stale_files::ReloadSources;
use crate::start;
use crate::stored_tokens::StoredTokens;
use crate::sweeps::SweepStreams;
use crate::token_keys::{IssuerKeys, IssuerKeysDependencies};
use crate::volumes::{VolumeDependencies, Volumes};
use anyhow::bail;
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::tokens::Tokens;
use tidegate_api::{ApiError, Code, LossReadiness, Readiness};
use tidegate_controller::{Candidate, CommandReply, Denial, Input, Model, Now, OperatorCommand, Ticket};
use tidegate_detector::gossip::join::JoinTokens;
use tidegate_domain::{Fleet, Mono, RegionIx};
use tidegate_global::GlobalStore;
use tidegate_identity::Identity;
use tidegate_readiness::control_plane::broken_store_members;
use tidegate_readiness::{Evidence, Loss};
use tidegate_store::Store;
use tidegate_store::record::Entry;
use tidegate_translate::names::EndpointAddressIndex;
use tidegate_xds::server::Engine;
use tokio::sync::{oneshot, watch};

type Waiter = oneshot::Sender<Result<CommandReply, Denial>>;

/// The stores that a server uses.
pub(crate) struct Stores {
    pub(crate) own: Arc<dyn Store>,
    /// The store that `--global-store` names, if it is given.
    pub(crate) global: Option<Arc<dyn GlobalStore>>,
}

/// The server's subsystems, and the handles that they share.
pub(crate) struct App {
    pub(crate) flags: Serve,
    /// This server's certificates; `None` for plaintext.
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) model: ModelWatch,
    model_out: watch::Sender<Option<Arc<Model>>>,
    pub(crate) gossip: Arc<ArcSwap<tidegate_detector::gossip::task::Snapshot>>,
    pub(crate) engine: Engine,
    pub(crate) store: Arc<dyn Store>,
    /// Holds database records and locks. Without `--global-store`, it is `store`.
    pub(crate) global: Arc<dyn GlobalStore>,
    pub(crate) global_health: Arc<GlobalStoreHealth>,
    pub(crate) control_plane: Arc<ControlPlaneMonitor>,
    pub(crate) cells: Arc<Cells>,
    pub(crate) retention: Arc<Retention>,
    /// The servers that share the store, and their edges.
    pub(crate) peers: Arc<Peers>,
    /// Resolved host names, including those not published yet.
    pub(crate) names: Arc<HostResolver>,
    pub(crate) inputs: InputSender,
    /// Current contents of the token file.
    pub(crate) tokens: ArcSwap<Tokens>,
    /// The tokens of `tidegate token create`.
    pub(crate) stored_tokens: Arc<StoredTokens>,
    /// The incidents and chart markers in the journal.
    pub(crate) incidents: Arc<IncidentJournal>,
    pub(crate) events: Events,
    pub(crate) service_history: Arc<ServiceHistory>,
    /// The requests of clients, now and over time.
    pub(crate) impact: Arc<ImpactTracker>,
    pub(crate) metrics: Metrics,
    pub(crate) publication: Publication,
    /// Messages about locations that have no address.
    pub(crate) unresolved: ArcSwap<Vec<String>>,
    /// Alarms for endpoint addresses that are refused because they may be in another country.
    pub(crate) misplaced: ArcSwap<Vec<String>>,
    /// Maps addresses in load reports to endpoints.
    pub(crate) addresses: Arc<ArcSwap<EndpointAddressIndex>>,
    pub(crate) health_query: Arc<HealthQueryStatus>,
    /// Sends active alerts to Alertmanagers.
    pub(crate) paging: Arc<Paging>,
    /// The state of the policy bundle and the decision log.
    pub(crate) opa: Arc<Opa>,
    /// The fetched keys with which proxies verify the tokens of requests.
    pub(crate) issuer_keys: Arc<IssuerKeys>,
    /// Admits users by their ID tokens.
    pub(crate) sign_in: SignIn,
    /// Issues and admits sessions, if `--sign-in` is given.
    pub(crate) sessions: Arc<Sessions>,
    /// Databases whose failover this server currently coordinates.
    pub(crate) databases: Arc<Databases>,
    pub(crate) volumes: Arc<Volumes>,
    pub(crate) runs: Arc<Runs>,
    pub(crate) drills: Arc<Drills>,
    pub(crate) evacuations: Arc<Evacuations>,
    pub(crate) market: Arc<Market>,
    /// Whether the failover after each loss would work.
    pub(crate) assessor: Arc<Assessor>,
    /// Everything that is wrong, grouped by its cause.
    pub(crate) problems: Arc<CurrentProblems>,
    /// The reports of cluster agents.
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) dependants: Arc<Dependants>,
    pub(crate) restarts: Arc<ProxyRestarts>,
    /// The feed of `dns-server`.
    pub(crate) dns: Arc<DnsServers>,
    /// The probers that try new targets before a configuration is committed.
    pub(crate) preflight: Arc<Preflight>,
    /// The streams on which probers get suspects.
    pub(crate) sweeps: Arc<SweepStreams>,
    /// The files of earlier reloads.
    pub(crate) reload_sources: Arc<ReloadSources>,
    /// Unredeemed join tokens issued by this server.
    pub(crate) join_tokens: Arc<Mutex<JoinTokens>>,
    tickets: Mutex<BTreeMap<Ticket, Waiter>>,
    next_ticket: AtomicU64,
}

impl App {
    pub(crate) fn new(
        flags: Serve,
        identity: Option<Arc<Identity>>,
        engine: Engine,
        stores: Stores,
        inputs: InputSender,
        tokens: Tokens,
        metrics: Metrics,
    ) -> Self {
        let store = stores.own;
        let global = stores.global.unwrap_or_else(|| tidegate_global::over(Arc::clone(&store)));
        let model_out = watch::Sender::new(None);
        let model = ModelWatch::new(&model_out);
        let discovery = Arc::new(Discovery::default());
        let evacuations = Arc::new(Evacuations::new(model.clone()));
        let cells = new_cells(&flags, identity.clone(), &store, &global, &model, &inputs, evacuations.watch());
        let volumes = Volumes::new(VolumeDependencies {
            global: Arc::clone(&global),
            server_name: flags.name.clone(),
            model: model.clone(),
            inputs: inputs.clone(),
            reports: Arc::clone(&discovery) as _,
            gates: Arc::default(),
        });
        let runs = Runs::new(RunDependencies {
            nodes: Arc::clone(&discovery) as _,
            global: Arc::clone(&global),
            own: flags.global.is_given().then(|| tidegate_global::over(Arc::clone(&store))),
            server_name: flags.name.clone(),
            model: model.clone(),
            inputs: inputs.clone(),
        });
        let opa = Opa::new(OpaDependencies {
            server_name: flags.name.clone(),
            cell: flags.cell.clone(),
            store: Arc::clone(&store),
            model: model.clone(),
        });
        let issuer_keys = Arc::new(IssuerKeys::new(IssuerKeysDependencies {
            store: Arc::clone(&store),
            model: model.clone(),
            inputs: inputs.clone(),
            engine: engine.clone(),
        }));
        let me = flags.me(identity.clone());
        let peers = Arc::new(Peers::new(me, Arc::clone(&store), engine.clone(), clock::system_now));
        let dns = DnsServers::new(DnsDependencies { model: model.clone(), peers: Arc::clone(&peers) as _ });
        Self {
            peers,
            dns: Arc::new(dns),
            dependants: Arc::new(Dependants::new(clock::mono())),
            restarts: Arc::default(),
            drills: Arc::new(Drills::new(Arc::clone(&store), model.clone(), evacuations.watch())),
            evacuations,
            paging: Arc::new(Paging::new(&flags.name, &flags.paging, clock::now)),
            names: Arc::new(HostResolver::new(Arc::clone(&store), clock::now)),
            retention: Arc::new(Retention::new(flags.archive_dir())),
            market: Arc::new(Market::new(inputs.clone(), clock::now)),
            global_health: Arc::new(GlobalStoreHealth::new(metrics.global_store_unreachable.clone())),
            cells: Arc::new(cells),
            volumes: Arc::new(volumes),
            runs: Arc::new(runs),
            opa: Arc::new(opa),
            sign_in: SignIn::new(Arc::clone(&issuer_keys) as _),
            issuer_keys,
            stored_tokens: Arc::new(StoredTokens::new(&flags, identity.clone(), Arc::clone(&global))),
            tokens: ArcSwap::from_pointee(tokens),
            flags,
            identity,
            model,
            model_out,
            engine,
            store,
            global,
            inputs,
            metrics,
            discovery,
            gossip: Arc::default(),
            control_plane: Arc::default(),
            incidents: Arc::default(),
            events: Events::default(),
            service_history: Arc::default(),
            impact: Arc::new(ImpactTracker::new(clock::now())),
            publication: Publication::default(),
            unresolved: ArcSwap::default(),
            misplaced: ArcSwap::default(),
            addresses: Arc::default(),
            health_query: Arc::default(),
            databases: Arc::default(),
            assessor: Arc::default(),
            problems: Arc::default(),
            preflight: Arc::default(),
            sweeps: Arc::default(),
            reload_sources: Arc::default(),
            join_tokens: Arc::default(),
            sessions: Arc::default(),
            tickets: Mutex::default(),
            next_ticket: AtomicU64::new(1),
        }
    }

    pub(crate) fn database_dependencies(&self, own_secrets: Arc<OwnSecrets>) -> DatabaseDependencies {
        DatabaseDependencies {
            own_secrets,
            store: Arc::clone(&self.store),
            global: Arc::clone(&self.global),
            is_global_separate: self.flags.global.is_given(),
            server_name: self.flags.name.clone(),
            identity: self.identity.clone(),
            insecure_plaintext: self.flags.insecure_plaintext,
            inputs: self.inputs.clone(),
            model: self.model.clone(),
            engine: self.engine.clone(),
            peers: Arc::clone(&self.peers) as _,
        }
    }

    pub(crate) fn impact_task(&self) -> crate::impact::ImpactTask {
        crate::impact::ImpactTask {
            tracker: Arc::clone(&self.impact),
            shares: Arc::clone(&self.service_history),
            inputs: self.inputs.clone(),
            issuer_keys: Arc::clone(&self.issuer_keys),
            peers: Arc::clone(&self.peers),
            model: self.model.clone(),
            charts_dir: self.flags.charts_dir(),
            server_name: self.flags.name.clone(),
        }
    }

    pub(crate) fn retention_task(&self) -> RetentionTask {
        RetentionTask {
            retention: Arc::clone(&self.retention),
            server_name: self.flags.name.clone(),
            flags: self.flags.history.clone(),
            store: Arc::clone(&self.store),
            model: self.model.clone(),
            gauges: RetentionGauges {
                failing: self.metrics.retention_failing.clone(),
                limit_bytes: self.metrics.retention_limit.clone(),
                sealed_bytes: self.metrics.retention_sealed.clone(),
            },
        }
    }

    /// The latest snapshot, or a not-ready error.
    pub(crate) fn model(&self) -> Result<Arc<Model>, Box<ApiError>> {
        self.model.require()
    }

    /// Replaces the snapshot that every [`ModelWatch`] returns.
    pub(crate) fn publish_model(&self, model: Option<Arc<Model>>) {
        self.model_out.send_replace(model);
    }

    /// The conditions of the controller and of every subsystem.
    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let now = clock::now();
        let mut all = tidegate_conditions::controller::conditions(model, now);
        all.extend(self.publication.condition());
        all.extend(self.unresolved.load().iter().map(|why| Condition::failed(Kind::HostsUnresolved, why)));
        all.extend(self.misplaced.load().iter().map(|why| Condition::failed(Kind::AddressRefused, why)));
        for proxy in self.peers.save_errors() {
            let evidence = format!("proxy {} cannot write to its --state-dir, and {}", proxy.node, proxy.error);
            all.push(Condition::failed(Kind::ProxyStateNotSaved, evidence));
        }
        all.extend(crate::faults::conditions(model));
        all.extend(crate::entries::conditions(model));
        all.extend(self.global_health.problem());
        all.extend(clock::dispute());
        all.extend(self.control_plane.conditions(model));
        all.extend(self.databases.conditions(model));
        all.extend(self.evacuations.conditions(model, now.wall));
        all.extend(self.tls_conditions(model, now));
        all.extend(self.issuer_keys.conditions());
        all.extend(self.opa.conditions(model));
        all.extend(self.volumes.conditions(model));
        all.extend(self.runs.conditions(model));
        all.extend(self.cells.conditions(model));
        all.extend(self.market.conditions(model));
        all.extend(self.health_query.check(&self.flags.health_query));
        all.extend(self.retention.warning());
        all.extend(self.impact.check());
        all.extend(self.impact.failing_services(now.mono).iter().map(crate::entries::failing_service));
        all.extend(crate::sweeps::MissingSweeps::of(model, &self.sweeps, now.mono).check());
        if model.fleet.is_observing() {
            all.extend(self.dependants.abandoned(now.mono));
        } else {
            // Only the failovers of a fleet that acts are relied on.
            all.extend(readiness::loss_problems(&self.assessor.latest(), model.is_leader));
        }
        all
    }

    fn tls_conditions(&self, model: &Model, now: Now) -> Vec<Condition> {
        let reports = self.signed_reports(model);
        let listeners = readiness::certificate_problems(&self.peers.listener_certificates(), now.wall);
        let expiring = [reports.warning(now.wall), reports.alarm(now.wall), listeners.warning, listeners.alarm];
        let mut all: Vec<Condition> = expiring.into_iter().flatten().collect();
        if self.identity.is_some() {
            all.push(reports.signature_check());
        }
        if !self.flags.exposed().is_empty() {
            let evidence = "It listens beyond loopback without TLS, so anyone who reaches it can claim to be a proxy.";
            all.push(Condition::warning(Kind::Plaintext, evidence));
        }
        all
    }

    /// The readiness of the latest snapshot. Takes at most two seconds.
    pub(crate) async fn readiness(&self) -> Arc<Readiness> {
        self.assessor.current(self).await
    }

    /// The readiness for losing all of `lose` at the same time. Blocks for a planning cycle.
    pub(crate) fn readiness_for(&self, model: &Model, lose: &[String]) -> Result<LossReadiness, Denial> {
        self.assessor.assess_loss(self, model, lose)
    }

    /// One message for each member of a store that is dead or cannot be used.
    pub(crate) fn broken_store_members(&self) -> Vec<String> {
        broken_store_members(&self.control_plane.evidence(), clock::mono())
    }

    pub(crate) fn signed_reports(&self, model: &Model) -> SignedReports {
        let vantages = model.fleet.vantages.iter().map(|vantage| &vantage.name);
        SignedReports::of(vantages, &self.gossip.load_full())
    }

    /// Replaces the accepted tokens with those in `lines`. On error, nothing changes.
    pub(crate) fn replace_tokens(&self, lines: &str) -> anyhow::Result<()> {
        let tokens = Tokens::parse(lines)?;
        if tokens.count() == 0 && self.tokens.load().count() > 0 {
            bail!("the file has no tokens, which would lock everyone out; add at least one line");
        }
        tracing::info!(tokens = tokens.count(), "token file read");
        self.tokens.store(Arc::new(tokens));
        Ok(())
    }

    /// Sends a command to the main loop and waits for the result.
    pub(crate) async fn submit(
        &self,
        by: &str,
        reason: &str,
        command: OperatorCommand,
    ) -> Result<CommandReply, Box<ApiError>> {
        let ticket = Ticket(self.next_ticket.fetch_add(1, Ordering::Relaxed));
        let (reply, wait) = oneshot::channel();
        lock(&self.tickets).insert(ticket, reply);
        let input = Input::Command { ticket, by: by.to_owned(), reason: reason.to_owned(), command };
        let gone = || Box::new(ApiError::new(Code::Internal, "the server is shutting down", "try another server"));
        self.inputs.send(input).await.map_err(|_| gone())?;
        wait.await.map_err(|_| gone())?.map_err(|denial| Box::new(refusal(denial)))
    }

    /// Delivers a result to the waiting request.
    pub(crate) fn reply(&self, ticket: Ticket, reply: Result<CommandReply, Denial>) {
        if let Some(waiter) = lock(&self.tickets).remove(&ticket) {
            // The client may have gone. The decision still applies and is in the journal.
            let _ = waiter.send(reply);
        }
    }
}

fn new_cells(
    flags: &Serve,
    identity: Option<Arc<Identity>>,
    store: &Arc<dyn Store>,
    global: &Arc<dyn GlobalStore>,
    model: &ModelWatch,
    inputs: &InputSender,
    evacuations: EvacuationWatch,
) -> Cells {
    Cells::new(CellDependencies {
        api_url: flags.me(None).api,
        claimant: Claimant::new(flags),
        server_name: flags.name.clone(),
        is_in_cell: flags.cell.is_some(),
        config_dir: flags.config.clone(),
        store: Arc::clone(store),
        global: Arc::clone(global),
        model: model.clone(),
        inputs: inputs.clone(),
        evacuations,
        dialer: ServerDialer { identity, insecure_plaintext: flags.insecure_plaintext },
    })
}

impl EvidenceSource for App {
    fn latest_model(&self) -> Option<Arc<Model>> {
        self.model.latest()
    }

    fn database_regions(&self, model: &Model) -> Vec<RegionIx> {
        self.databases.regions(&model.fleet)
    }

    fn evidence(&self, model: &Model, losses: &[Loss<'_>], now: Mono) -> Evidence {
        let mut found = Evidence::from_model(model, now);
        found.control_plane = self.control_plane.evidence();
        found.capacity = self.discovery.capacity_evidence();

        let clocks = Now { mono: now, wall: clock::wall() };
        found.traffic.proxies = evidence::proxies(model, &self.peers, clocks);
        found.ingress.dns_servers = evidence::dns_servers(model, &self.dns.connections(), clocks);

        for loss in losses {
            found.data.databases.insert(loss.location(), self.databases.predictions(model, loss, now));
            found.data.volumes.insert(loss.location(), self.volumes.predictions(model, loss));
            let is_lost = |region: RegionIx| loss.includes(region);
            let runs = crate::run_views::predictions(loss.fleet, &self.runs.snapshot(), &is_lost, now);
            found.data.runs.insert(loss.location(), runs);
        }
        found
    }

    fn last_drilled(&self, location: &str) -> Option<i64> {
        self.drills.history(location).completed_at_ms
    }

    fn failed_drill(&self, location: &str) -> Option<String> {
        self.drills.failure(location)
    }
}

impl ServerContext for App {
    fn peers(&self) -> &Peers {
        &self.peers
    }
    fn names(&self) -> &HostResolver {
        &self.names
    }
    fn term(&self) -> Option<u64> {
        self.model.leader_term()
    }
    fn routes_are_current(&self) -> bool {
        self.databases.routes.are_current(&self.store, self.flags.global.is_given())
    }
    fn token_keys_are_current(&self) -> bool {
        self.issuer_keys.are_current()
    }
    fn load_token_keys(&self, fleet: &Fleet) {
        self.issuer_keys.load(fleet);
    }
    fn candidate(&self, documents: Vec<(String, String)>) -> anyhow::Result<Candidate> {
        start::committed_candidate(documents, &self.metrics.widenings_refused)
    }
    fn on_journal_entries(&self, entries: &[Entry]) {
        self.events.fill(entries);
    }
}
