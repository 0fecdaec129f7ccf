//! The main loop, which feeds inputs to the controller and runs its effects, plus startup, listeners and shutdown.

use crate::adapters::HeadLoader;
use crate::admission::Groups;
use crate::app::{App, Stores};
use crate::connect_timeouts;
use crate::control_plane::MonitorDependencies;
use crate::entries::EntryService;
use crate::flags::Serve;
use crate::metrics::Metrics;
use crate::observations::LoadForwarder;
use crate::preflight::PreflightService;
use crate::probed_fleet::ProbedFleet;
use crate::prober_reports::ReportService;
use crate::publication::PublicationOutcome;
use crate::runtime::{clock, progress_interval};
use crate::stale_files::NarrowingRecorder;
use crate::sweeps::SweepService;
use crate::{
    cells, cluster, databases, discovery, http, observations, ownership, retention, service_history, start, targets,
};
use anyhow::{Context, Result, bail};
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{
    CanaryEdgeState, CanaryPlan, Controller, DetectionLatency, Effect, HeadRead, Input, Model, persist,
};
use tidegate_detector::gossip::{KeyFile, task::RunningGossip};
use tidegate_domain::{Fleet, Mono, Name, Plan};
use tidegate_identity::{Identity, Listener, PortProtocol};
use tidegate_proto::v1::cluster_agents_server::ClusterAgentsServer;
use tidegate_proto::v1::prober_entries_server::ProberEntriesServer;
use tidegate_proto::v1::prober_feed_server::ProberFeedServer;
use tidegate_proto::v1::prober_preflight_server::ProberPreflightServer;
use tidegate_store::Store;
use tidegate_translate::addresses::{misplaced_pools, without_misplaced};
use tidegate_translate::hosts::{hosts, known, unresolved_locations};
use tidegate_translate::names::EndpointAddressIndex;
use tidegate_translate::{CanaryPlan as CanaryOverride, ConnectTimeouts, DownEndpoints, Publisher, ResolvedHosts};
use tidegate_xds::server::lrs::{self, LoadConfig};
use tidegate_xds::server::{ChannelObserver, Engine, EngineConfig, Limits, PeerInfo, TokioClock};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Capacity of the input queue. Senders wait when it is full.
const INPUTS: usize = 1_024;
/// Capacity of the xDS client event queue.
const SUBSCRIBER_EVENTS: usize = 65_536;
/// Capacity of the load report queue. Excess reports are dropped; the next arrive within a second.
const LOADS: usize = 32_768;
/// Maximum inputs handled before one step.
const BATCH: usize = 256;
/// Polling interval while some edges have not acknowledged.
const ACK_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum interval between publications of discovered addresses, which batches changes.
const REDISCOVER: Duration = Duration::from_millis(20);
/// Interval between comparisons of the servers' clocks.
const COMPARE_CLOCKS: Duration = Duration::from_millis(250);
/// Interval between host name lookups.
const RESOLVE: Duration = Duration::from_secs(5);

/// Runs until SIGTERM or SIGINT.
pub(crate) async fn serve(mut flags: Serve, assets: &'static http::Assets) -> Result<()> {
    let identity = start::identity(&flags)?;
    let config_dir = flags.config.clone().context("--config DIR is required: the fleet's configuration directory")?;
    let token_file =
        flags.tokens.clone().context("--tokens FILE is required; generate its lines with `xds-server token`")?;
    let tokens = start::tokens(&token_file)?;
    let keyring =
        flags.keyring.as_deref().context("--keyring FILE is required; generate its lines with `xds-server key`")?;
    let keys = KeyFile::open(keyring)?;
    let api_listener = http::ApiListener::new(assets);
    let ending = CancellationToken::new();
    let mut tasks: JoinSet<Result<()>> = JoinSet::new();
    tasks.spawn(api_listener.clone().serve(flags.api, flags.tls_optional, identity.clone(), ending.clone()));
    flags.resolve_advertise().await;
    let global = flags.global.open(flags.insecure_plaintext)?;
    let store = start::store(&flags).await?;
    let keeper = ownership::admit(&flags, &store).await?;
    retention::initialise(&*store)?;
    let metrics = Metrics::new()?;
    let committed = start::committed_documents(&*store, &config_dir)?;
    let named = flags.take_revision.as_deref();
    let candidate = start::initial_candidate(&config_dir, committed, named, &metrics.widenings_refused)?;
    let (inputs, input_in) = mpsc::channel(INPUTS);
    let (load_out, load_in) = mpsc::channel(LOADS);
    let groups = Arc::new(Groups::default());
    let (observer, subscriber_events) = ChannelObserver::new(SUBSCRIBER_EVENTS);
    let engine = Engine::new(EngineConfig {
        identifier: flags.name.clone(),
        limits: Limits::default(),
        clock: Arc::new(TokioClock::default()),
        admission: Arc::clone(&groups) as _,
        observer,
    });
    let stores = Stores { own: Arc::clone(&store), global };
    let app = Arc::new(App::new(flags, identity, engine, stores, inputs, tokens, metrics));
    app.cells.recall_global_store()?;
    cluster::emit_journal(&*app)?;
    app.peers.cache_candidate(persist::root_of(&candidate.sources), candidate.clone());
    let seeds: Vec<_> = candidate.fleet.vantages.iter().filter_map(|v| v.gossip.parse().ok()).collect();
    let signing = start::signing(&app.flags, app.identity.clone());
    let joining = observations::join(&app.flags, Arc::clone(&store), keys, signing, &seeds);
    let (incarnation, running_gossip) = joining.await?;
    let RunningGossip { handle: gossip, outputs, task: gossip_task, .. } = running_gossip;
    app.peers.report_relay.attach(gossip.envelope_port());
    let (fleet_out, fleet_in) = watch::channel(None);
    api_listener.open(&app);
    let forwarder = load_forwarder(&app, load_out.clone());
    tasks.spawn(grpc(Arc::clone(&app), Arc::clone(&groups), forwarder, fleet_in, ending.clone()));
    tasks.spawn(observations::listen(app.inputs.clone(), Arc::clone(&app.gossip), outputs, gossip.snapshot()).map(Ok));
    let subscribers = observations::subscribers(
        subscriber_events,
        Arc::clone(&app.peers),
        app.model.clone(),
        app.inputs.clone(),
        app.metrics.nacks.clone(),
        Arc::clone(&app.restarts),
    );
    tasks.spawn(subscribers.map(Ok));
    tasks.spawn(Arc::clone(&app.dependants).watch(Arc::clone(&app.peers), Arc::clone(&groups)).map(Ok));
    tasks.spawn(Arc::clone(&app.restarts).watch(Arc::clone(&app.peers)).map(Ok));
    spawn_peer_tasks(&app, incarnation, load_out, &mut tasks);
    tasks.spawn(keeper.run(app.model.clone(), app.inputs.clone()));
    tasks.spawn(Identity::watch(app.identity.clone()).map(Ok));
    let for_tokens = Arc::clone(&app);
    tasks.spawn(tidegate_identity::follow(token_file, move |lines| for_tokens.replace_tokens(lines)).map(Ok));
    let cost_state = spawn_subsystems(&app, &mut tasks)?;
    let loaded = persist::load(&*store, candidate, env!("CARGO_PKG_VERSION"))?;
    cells::check_start(app.flags.cell.as_ref().map(Name::as_str), &loaded)?;
    app.databases.check_mode(&loaded.candidate.fleet)?;
    let loaded = start::prepare_store(&app.flags, Arc::clone(&store), Arc::clone(&app.global), loaded).await?;
    let newest_rollout = loaded.rollout.as_ref().map_or(0, |rollout| rollout.id);
    app.reload_sources.read_directory(&config_dir, &loaded.candidate, newest_rollout);
    app.names.start(hosts(&loaded.candidate.fleet)).await;
    app.issuer_keys.prepare(&loaded.candidate.fleet).await;
    let pools = discovery::restore(&app.discovery, &*store)?;
    let (timeouts, update_timeouts) = connect_timeouts::start(Arc::clone(&store), app.model.clone())?;
    tasks.spawn(update_timeouts);
    let mut main_loop = Loop::new(Arc::clone(&app), timeouts, groups, fleet_out);
    let unread_figures = app.market.unread_figures(&loaded.candidate.fleet, &[]);
    main_loop.process(
        [Input::Loaded(Box::new(loaded)), unread_figures].into_iter().chain(cost_state).chain(pools).collect(),
    );
    let ended = tokio::select! {
        ended = main_loop.run(input_in, load_in) => ended,
        never = tidegate_detector::gossip::follow_seeds(&gossip, &seeds) => match never {},
        Some(exited) = tasks.join_next() => Err(task_failure(exited)),
        () = tidegate_process::shutdown_signal()? => Ok(()),
    };
    let spread = begin_shutdown(&app).await;
    gossip.leave().await;
    wait_for_disconnects(&app.engine, spread + Duration::from_secs(1)).await;
    ending.cancel();
    Arc::clone(&app.stored_tokens).leave().await;
    let _ = gossip_task.await;
    tasks.shutdown().await;
    app.market.close(app.model.latest()).await;
    ended
}

/// Tasks run for as long as the server does, so any end of one is an error.
fn task_failure(exited: Result<Result<()>, tokio::task::JoinError>) -> anyhow::Error {
    match exited {
        Ok(Ok(())) => anyhow::anyhow!("a server task exited unexpectedly"),
        Ok(Err(error)) => error,
        Err(panicked) => panicked.into(),
    }
}

/// Starts the tasks that follow the other servers, if the store is shared.
fn spawn_peer_tasks(app: &Arc<App>, incarnation: u64, loads: mpsc::Sender<Input>, tasks: &mut JoinSet<Result<()>>) {
    if app.store.is_shared() {
        tasks.spawn(cluster::watch(Arc::clone(app), app.inputs.clone()));
        tasks.spawn(cluster::confirm_freshness(Arc::clone(app)).map(Ok));
        tasks.spawn(Arc::clone(&app.peers).run(incarnation, loads, app.inputs.clone()));
    }
}

/// Resigns leadership and starts to disconnect edges. Returns the time over which the disconnects are spread.
async fn begin_shutdown(app: &Arc<App>) -> Duration {
    tracing::info!("shutting down: disconnecting edges over {} ms", app.flags.shutdown_spread_ms);
    cluster::resign(Arc::clone(app)).await;
    let spread = Duration::from_millis(app.flags.shutdown_spread_ms);
    app.engine.shutdown(spread);
    spread
}

/// Starts the subsystems' tasks. Returns the saved cost state.
fn spawn_subsystems(app: &Arc<App>, tasks: &mut JoinSet<Result<()>>) -> Result<Option<Input>> {
    let App { flags, model, inputs, store, .. } = &**app;

    if let Some(file) = &flags.sign_in {
        tasks.spawn(Arc::clone(&app.sessions).follow(file)?);
    }

    let for_alerts = Arc::clone(app);
    tasks.spawn(Arc::clone(&app.paging).run(model.clone(), move |model| for_alerts.conditions(model)));

    let mut signals = flags.market.settings()?;
    let own_secrets = Arc::new(flags.own_secrets(signals.key_files()));
    signals.guard_keys(Arc::clone(&own_secrets) as _);

    let dir = flags.databases.as_deref();
    let dependencies = app.database_dependencies(own_secrets);
    tasks.spawn(databases::run_coordinators(dir, dependencies, Arc::clone(&app.databases))?.map(Ok));

    if flags.global.is_given() {
        let databases = Arc::clone(&app.databases);
        let lock_error = move || databases.lock_error();
        let health = Arc::clone(&app.global_health);
        tasks.spawn(health.watch(Arc::clone(&app.global), flags.cell.is_some(), lock_error).map(Ok));
    }

    let loader = HeadLoader {
        names: Arc::clone(&app.names),
        issuer_keys: Arc::clone(&app.issuer_keys),
        widenings_refused: app.metrics.widenings_refused.clone(),
    };
    for task in app.cells.tasks(app.engine.clone(), Arc::clone(&app.peers) as _, Arc::new(loader)) {
        tasks.spawn(task);
    }

    tasks.spawn(Arc::clone(&app.volumes).run());
    tasks.spawn(Arc::clone(&app.runs).run());
    let switchovers = Arc::new(http::DatabaseAccess(Arc::clone(app)));
    tasks.spawn(Arc::clone(&app.drills).run(Arc::clone(&switchovers) as _).map(Ok));
    tasks.spawn(Arc::clone(&app.evacuations).move_primaries(switchovers).map(Ok));
    tasks.spawn(discovery::sync_saved(Arc::clone(&app.discovery), Arc::clone(store), model.clone(), inputs.clone()));

    if let Some(query) = flags.health_query.client(flags.insecure_plaintext)? {
        tasks.spawn(Arc::clone(&app.health_query).run(query, model.clone(), inputs.clone()).map(Ok));
    }

    for task in app.opa.tasks(&flags.opa, Arc::new(http::BundleRollout(Arc::clone(app)))) {
        tasks.spawn(task);
    }

    for task in app.issuer_keys.tasks() {
        tasks.spawn(task);
    }

    tasks.spawn(Arc::clone(&app.control_plane).run(MonitorDependencies {
        flags: flags.clone(),
        identity: app.identity.clone(),
        model: model.clone(),
        inputs: inputs.clone(),
        peers: Arc::clone(&app.peers),
        gossip: Arc::clone(&app.gossip),
        store: Arc::clone(store),
        global: Arc::clone(&app.global),
        global_health: Arc::clone(&app.global_health),
    }));

    tasks.spawn(Arc::clone(&app.assessor).run(Arc::clone(app) as _).map(Ok));
    tasks.spawn(crate::http::watch_problems(Arc::clone(app)).map(Ok));
    tasks.spawn(compare_clocks(Arc::clone(app)).map(Ok));
    tasks.spawn(Arc::clone(&app.stored_tokens).run().map(Ok));
    tasks.spawn(app.retention_task().run());
    for task in crate::audit::tasks(app) {
        tasks.spawn(task);
    }
    tasks.spawn(NarrowingRecorder::default().run(Arc::clone(&app.store), app.model.clone()));
    tasks.spawn(service_history::run(Arc::clone(&app.service_history), model.clone()).map(Ok));

    let for_outages = Arc::clone(app);
    tasks.spawn(app.impact_task().run(move |model| http::unhealthy(&for_outages, model)));

    let store_dir = if store.is_shared() { None } else { flags.store.as_deref() };
    let (cost_state, readings) = app.market.open(&flags.market, signals, &flags.name, store_dir)?;
    tasks.spawn(Arc::clone(&app.market).run(readings, model.clone()).map(Ok));
    Ok(cost_state)
}

/// Compares this server's clock with those of the other servers, in all cells. Never returns.
async fn compare_clocks(app: Arc<App>) {
    loop {
        let mut others = app.peers.clocks();
        others.extend(app.cells.clocks().into_iter().map(Some));
        clock::compare_with(&others);
        tokio::time::sleep(COMPARE_CLOCKS).await;
    }
}

/// Waits up to `limit` for all edges to disconnect.
async fn wait_for_disconnects(engine: &Engine, limit: Duration) {
    let gone = async {
        while engine.connected() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    if tokio::time::timeout(limit, gone).await.is_err() {
        tracing::warn!(left = engine.connected(), "some edges did not disconnect");
    }
}

fn load_forwarder(app: &App, loads: mpsc::Sender<Input>) -> LoadForwarder {
    LoadForwarder {
        loads,
        addresses: Arc::clone(&app.addresses),
        peers: Arc::clone(&app.peers),
        impact: Arc::clone(&app.impact),
        discovery: Arc::clone(&app.discovery),
    }
}

/// Serves every gRPC service on the xDS port until `ending` is cancelled.
async fn grpc(
    app: Arc<App>,
    groups: Arc<Groups>,
    loads: LoadForwarder,
    fleet: watch::Receiver<Option<Arc<Fleet>>>,
    ending: CancellationToken,
) -> Result<()> {
    let servers = vec![app.flags.advertised.unwrap_or(app.flags.gossip).to_string()];
    let at = app.flags.xds;
    let plain_too = app.flags.tls_optional;
    let joins = targets::JoinHandler {
        join_tokens: Arc::clone(&app.join_tokens),
        keyring: app.flags.keyring.clone(),
        inputs: app.inputs.clone(),
    };
    let handshakes = Arc::clone(&app.peers.handshakes);
    let behind = app.peers.is_behind();
    let listener = Listener::bind(at, PortProtocol::Grpc, app.identity.as_ref(), plain_too).await;
    let incoming = listener
        .map_err(|error| anyhow::anyhow!("xDS {error}"))?
        .incoming(|peer| PeerInfo { address: Some(peer.address), identity: peer.component.map(|who| who.to_string()) });
    let agents = discovery::Agents {
        discovery: Arc::clone(&app.discovery),
        inputs: app.inputs.clone(),
        volumes: app.volumes.records(),
        batches: Arc::clone(&app.runs) as _,
    };
    let sweeps = SweepService { streams: Arc::clone(&app.sweeps), fleet: fleet.clone(), inputs: app.inputs.clone() };
    let reports = ReportService { peers: Arc::clone(&app.peers), fleet: fleet.clone() };
    let probers =
        targets::TargetFeed { fleet, discovered: app.discovery.samples(), servers, joins, handshakes, behind };
    let for_token_file = Arc::clone(&app);
    let preflight = PreflightService { preflight: Arc::clone(&app.preflight), model: app.model.clone() };
    app.engine
        .transport()
        .add_service(app.engine.service())
        .add_service(app.engine.status_service())
        .add_service(lrs::service(LoadConfig::new(groups, Arc::new(loads))))
        .add_service(crate::impact::envoy_stats_service(Arc::clone(&app.impact)))
        .add_service(app.peers.service())
        .add_service(app.cells.service())
        .add_service(ClusterAgentsServer::new(agents))
        .add_service(app.stored_tokens.service(move || for_token_file.tokens.load_full()))
        .add_service(app.volumes.service())
        .add_service(app.volumes.gate_service())
        .add_service(app.dns.service())
        .add_service(ProberFeedServer::new(probers))
        .add_service(ProberPreflightServer::new(preflight))
        .add_service(sweeps.into_server())
        .add_service(reports.into_server())
        .add_service(ProberEntriesServer::new(EntryService { model: app.model.clone(), inputs: app.inputs.clone() }))
        .serve_with_incoming_shutdown(incoming, ending.cancelled_owned())
        .await
        .context("the gRPC server ended")
}

/// The current publication, kept for republishing when addresses change.
struct CurrentPublication {
    fleet: Arc<Fleet>,
    plan: Arc<Plan>,
    generation: u64,
    decision: u64,
}

struct RunningCanary {
    plan: CanaryPlan,
    /// Earliest time to check its edge again.
    next_check: Instant,
}

struct Loop {
    app: Arc<App>,
    controller: Controller,
    groups: Arc<Groups>,
    probed: ProbedFleet,
    /// Addresses of the published host names. Some names may have none.
    resolved: ResolvedHosts,
    publisher: Publisher,
    connect_timeouts: watch::Receiver<ConnectTimeouts>,
    current: Option<CurrentPublication>,
    canary: Option<RunningCanary>,
    /// The generation and variant of the last publication.
    logged: Option<(u64, String)>,
    /// Error from sending the canary configuration to its edge.
    canary_error: Option<String>,
    /// Whether some edge had not acknowledged the last decision in the latest snapshot.
    unacked: bool,
    /// Earliest time to check the acknowledgements again.
    progress_at: Instant,
    resolve_at: Instant,
    /// Earliest time to publish changed pod addresses.
    rediscover_at: Instant,
    /// Store operations in flight. Each returns an input.
    writes: JoinSet<Input>,
    lookups: JoinSet<()>,
    /// Writes of resolved addresses in flight.
    address_writes: JoinSet<()>,
    /// Set when another server has taken over this standalone server's store.
    stopped: bool,
}

impl Loop {
    fn new(
        app: Arc<App>,
        connect_timeouts: watch::Receiver<ConnectTimeouts>,
        groups: Arc<Groups>,
        fleet_out: watch::Sender<Option<Arc<Fleet>>>,
    ) -> Self {
        let mut controller = app.peers.controller();
        if let Some(cell) = &app.flags.cell {
            controller = controller.in_cell(cell.as_str(), &app.flags.name);
        }
        Self {
            controller,
            app,
            groups,
            probed: ProbedFleet::new(fleet_out),
            resolved: ResolvedHosts::new(),
            publisher: Publisher::default(),
            connect_timeouts,
            current: None,
            canary: None,
            logged: None,
            canary_error: None,
            unacked: false,
            progress_at: Instant::now(),
            resolve_at: Instant::now() + RESOLVE,
            rediscover_at: Instant::now(),
            writes: JoinSet::new(),
            lookups: JoinSet::new(),
            address_writes: JoinSet::new(),
            stopped: false,
        }
    }

    async fn run(&mut self, mut inputs: mpsc::Receiver<Input>, mut loads: mpsc::Receiver<Input>) -> Result<()> {
        let mut batch = Vec::with_capacity(BATCH);
        let mut reports = Vec::with_capacity(BATCH);
        loop {
            let deadline = self.deadline();
            tokio::select! {
                n = inputs.recv_many(&mut batch, BATCH) => {
                    if n == 0 {
                        return Ok(());
                    }
                }
                _ = loads.recv_many(&mut reports, BATCH), if !loads.is_closed() => {
                    batch.append(&mut reports);
                }
                Some(done) = self.writes.join_next() => {
                    // If a write task panicked, the outcome of the write is unknown.
                    batch.push(done?);
                }
                Some(_) = self.address_writes.join_next() => {}
                Some(_) = self.lookups.join_next() => self.finish_lookups(),
                () = sleep_until(deadline) => batch.push(Input::Tick),
            }
            self.process(std::mem::take(&mut batch));
            if self.stopped {
                bail!("another server has taken over the store; exiting, and edges keep their current configuration");
            }
        }
    }

    /// When the loop must wake even without an input. That is in one second at the latest.
    fn deadline(&self) -> Instant {
        let latest = Instant::now() + Duration::from_secs(1);
        let to_instant = |at: Mono| Instant::now() + Duration::from_nanos(at.0.saturating_sub(clock::mono().0));
        let controller = self.controller.next_deadline().map_or(latest, to_instant);
        let has_subscribers = || self.app.peers.edges() > 0 || !self.app.peers.dns_generations().is_empty();
        let awaits_acks = self.canary.is_some() || (self.unacked && has_subscribers());
        let ack_poll = if awaits_acks { Instant::now() + ACK_POLL_INTERVAL } else { latest };
        let rediscover = if self.app.discovery.is_dirty() { self.rediscover_at } else { latest };
        controller.min(self.resolve_at).min(latest).min(ack_poll).min(rediscover)
    }

    fn process(&mut self, batch: Vec<Input>) {
        let started = Instant::now();
        let mut effects = Vec::new();
        let batch = batch.into_iter().chain(self.progress()).chain(self.canary_status());
        for input in batch {
            effects.extend(self.controller.handle(input, clock::now()));
        }
        effects.extend(self.controller.step(clock::now()));
        // Send responses only after the snapshot is updated, so that clients can read their own writes.
        let (replies, effects): (Vec<_>, Vec<_>) = effects.into_iter().partition(|e| matches!(e, Effect::Reply { .. }));
        // Do this before the effects, so that the first publication includes database routes.
        let model = self.controller.model();
        let rerouted = match &model {
            Some(model) => self.publisher.route(self.app.databases.routes.offer(model)),
            None => false,
        };
        let has_new_timeouts = self.publisher.set_connect_timeouts(&self.connect_timeouts.borrow());
        let publishes = effects.iter().any(|e| matches!(e, Effect::Publish { .. }));
        let rediscovered = match &model {
            Some(model) => self.rediscover(model, publishes),
            None => false,
        };
        let has_new_verdicts = model.as_ref().is_some_and(|model| self.update_down_endpoints(model));
        for effect in effects {
            self.run_effect(effect);
        }
        if model.as_ref().is_some_and(|model| model.fleet.is_observing()) {
            self.withdraw_publication();
        }
        let has_new_keys = self.app.issuer_keys.has_changed();
        if rerouted || has_new_timeouts || has_new_keys || ((rediscovered || has_new_verdicts) && !publishes) {
            self.publish();
        }
        if rediscovered {
            // Waiting twice as long as this step took leaves the pools at most a third of the loop's time, however
            // large they are.
            self.rediscover_at = Instant::now() + REDISCOVER.max(2 * started.elapsed());
        }
        if Instant::now() >= self.resolve_at {
            self.start_lookups();
        }
        if let Some(model) = model {
            self.unacked = model.decision.as_ref().is_some_and(|d| d.acked.is_none());
            self.app.peers.set_lost_groups(model.lost_groups());
            let model = Arc::new(model);
            self.app.publish_model(Some(Arc::clone(&model)));
            self.app.discovery.announce(&model);
            self.app.cells.announce(&model);
        }
        let acknowledged = if self.unacked { None } else { self.current.as_ref().map(|sent| sent.fleet.revision) };
        self.probed.release(acknowledged, clock::mono());
        for answer in replies {
            self.run_effect(answer);
        }
        self.app.metrics.step_seconds.observe(started.elapsed().as_secs_f64());
    }

    /// Passes the endpoints that are down to the publisher. Returns whether they changed.
    fn update_down_endpoints(&mut self, model: &Model) -> bool {
        let is_unchanged = self.app.model.latest().is_some_and(|last| Arc::ptr_eq(&last.state, &model.state));
        !is_unchanged && self.publisher.set_down_endpoints(DownEndpoints::of(&model.fleet, &model.state))
    }

    /// Passes discovered pod addresses to the publisher if they may have changed. Returns whether they did.
    fn rediscover(&mut self, model: &Model, publishes: bool) -> bool {
        // A cycle may have found a pool idle, which withdraws its addresses although no agent reported a change.
        let cycled = self.app.model.latest().is_none_or(|last| last.cycles != model.cycles);
        let due = self.app.discovery.is_dirty() && Instant::now() >= self.rediscover_at;
        (publishes || cycled || due) && self.publisher.discover(&self.app.discovery.addresses(model))
    }

    fn run_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                let pins = Arc::clone(&self.app.retention.pins);
                self.spawn_store_call(move |store| {
                    let _pinned = pins.pin(&blobs);
                    let answer = persist::write(store, end_revision, puts, &blobs, safety, term);
                    Input::Stored { number, answer }
                });
            }
            Effect::ReadHead { number } => {
                self.spawn_store_call(move |store| {
                    let head = persist::head(store).unwrap_or_else(|error| {
                        tracing::warn!("the head of the store cannot be read: {error}");
                        HeadRead::Unreadable
                    });
                    Input::Head { number, head }
                });
            }
            Effect::Publish { fleet, plan, generation, decision } => {
                self.replace_publication(CurrentPublication { fleet, plan, generation, decision });
            }
            // A later publication already ended the canary.
            Effect::Canary(None) if self.canary.is_none() => {}
            Effect::Canary(canary) => {
                self.canary = canary.map(|plan| RunningCanary { plan, next_check: Instant::now() });
                self.refresh_addresses();
                self.resolve_at = Instant::now();
                self.publish();
            }
            Effect::Suspects(request) => self.app.sweeps.send(request),
            Effect::Targets(fleet) => self.probed.set(fleet, clock::mono()),
            Effect::Detected(DetectionLatency { kind, found, by, after }) => {
                self.app.metrics.detection.with_label_values(&[kind, found, by]).observe(after.0 as f64 / 1_000.0);
            }
            Effect::Acked { decision, after } => {
                self.app.metrics.decision_to_ack.observe(after.0 as f64 / 1000.0);
                tracing::info!(decision, %after, "acknowledged by all edges");
            }
            Effect::Campaign { claim, me } => {
                let app = Arc::clone(&self.app);
                self.writes.spawn_blocking(move || Input::CampaignResult(cluster::lead(&*app, claim, &me)));
            }
            Effect::Heartbeat { number, row } => {
                self.spawn_store_call(move |store| Input::HeartbeatResult {
                    number,
                    answer: persist::heartbeat(store, &row),
                });
            }
            Effect::CommitHead(proposal) => {
                let cells = Arc::clone(&self.app.cells);
                self.writes.spawn_blocking(move || cells.commit(*proposal));
            }
            Effect::Follow => {
                tracing::warn!("another server is the leader; now following");
                self.app.peers.request_reload();
            }
            Effect::Notify(event) => self.app.events.emit(event, self.controller.is_leader()),
            Effect::Reply { ticket, answer } => self.app.reply(ticket, answer),
            Effect::Stop { why } => {
                tracing::error!("{why}");
                self.stopped = true;
            }
        }
    }

    /// Runs a blocking store operation. Its result becomes an input of the controller.
    fn spawn_store_call(&mut self, call: impl FnOnce(&dyn Store) -> Input + Send + 'static) {
        let store = Arc::clone(&self.app.store);
        self.writes.spawn_blocking(move || call(&*store));
    }

    /// Publishes a new plan to all edges and DNS servers, which ends any canary.
    fn replace_publication(&mut self, new: CurrentPublication) {
        let new_revision = self.current.as_ref().is_none_or(|s| s.fleet.revision != new.fleet.revision);
        self.groups.set(&new.fleet);
        self.app.dns.publish(&new.fleet, &new.plan, new.generation);
        self.current = Some(new);
        self.canary = None;
        if new_revision {
            self.refresh_addresses();
            // Unresolved names are published as soon as they resolve.
            self.resolve_at = Instant::now();
        }
        self.publish();
    }

    /// Stops offering the last plan of a fleet that now only observes, because no outage or narrowing would update it.
    fn withdraw_publication(&mut self) {
        if self.current.take().is_some() {
            self.groups.clear();
            self.app.dns.withdraw();
            self.app.publication.record(PublicationOutcome::Published);
        }
    }

    fn publish(&mut self) {
        let Some(CurrentPublication { fleet, plan, generation, decision }) = &self.current else { return };
        let (usable, mut misplaced) = without_misplaced(fleet, &self.resolved);
        // The search visits every endpoint, so it is made only if some host name has no address.
        let lost = if usable.values().any(Vec::is_empty) { unresolved_locations(fleet, &usable) } else { Vec::new() };
        misplaced.extend(misplaced_pools(fleet, self.publisher.discovered()));
        for alarm in lost.iter().chain(&misplaced) {
            tracing::error!(decision, generation, "{alarm}");
        }
        self.app.misplaced.store(Arc::new(misplaced));
        self.app.unresolved.store(Arc::new(lost));
        let variant = self.canary.as_ref().map(|canary| canary.plan.variant()).unwrap_or_default();
        let canary = self.canary.as_ref().map(|canary| {
            let CanaryPlan { edge, group, fleet, plan, .. } = &canary.plan;
            CanaryOverride { edge, group, variant: &variant, fleet, plan }
        });
        let mut fleets: Vec<&Fleet> = vec![&**fleet];
        fleets.extend(canary.map(|canary| canary.fleet));
        let token_keys = self.app.issuer_keys.select(&fleets);
        self.publisher.set_token_keys(&token_keys.keys);
        let published = self.publisher.publish(&self.app.engine, fleet, plan, *generation, canary, &self.resolved);
        // After a failure, the same keys would fail again at every step. The next plan carries them.
        self.app.issuer_keys.mark_published(&token_keys);
        match published {
            Err(error) => {
                self.app.metrics.publish_failures.inc();
                self.app.publication.record(PublicationOutcome::Failed { cause: error.to_string() });
                tracing::error!(
                    decision,
                    generation,
                    "publishing failed, the previous configuration stays active: {error:#}"
                );
            }
            Ok(canary_error) => {
                // With pools, every change of pods causes a publication, which is too frequent to log. Only a new
                // generation or variant is logged then.
                let current = Some((*generation, variant.clone()));
                if self.logged != current || fleet.kubernetes.pools.is_empty() {
                    tracing::info!(decision, generation, alone = variant, "published");
                }
                self.logged = current;
                self.canary_error = canary_error;
                self.app.publication.record(match self.publisher.oversized() {
                    Some(resource) => PublicationOutcome::Oversized { resource: resource.to_owned() },
                    None => PublicationOutcome::Published,
                });
                self.app.databases.routes.published(&self.app.engine);
            }
        }
    }

    /// Checks the acknowledgements even without an event: the last lagging edge may have disconnected, or there may be
    /// no edges.
    fn progress(&mut self) -> Option<Input> {
        if !self.unacked || Instant::now() < self.progress_at {
            return None;
        }
        self.progress_at = Instant::now() + progress_interval(&self.app.engine);
        observations::progress(&self.app.peers)
    }

    /// Reports the canary edge's status when a check is due.
    fn canary_status(&mut self) -> Option<Input> {
        let canary = self.canary.as_mut().filter(|canary| canary.next_check <= Instant::now())?;
        canary.next_check = Instant::now() + ACK_POLL_INTERVAL;
        let state = match self.canary_error.take() {
            Some(message) => CanaryEdgeState::Untranslatable { message },
            None => self.app.peers.canary_status(&canary.plan)?,
        };
        Some(Input::Canary { id: canary.plan.id, state })
    }

    /// Resolves all host names in the background, so that decisions never wait for a resolver.
    fn start_lookups(&mut self) {
        self.resolve_at = Instant::now() + RESOLVE;
        let Some(current) = &self.current else { return };
        let names = Arc::clone(&self.app.names);
        if !self.controller.is_leader() {
            // Followers use the leader's results, so that all servers serve byte-identical resources.
            self.lookups.spawn_blocking(move || names.read());
            return;
        }
        let mut wanted = hosts(&current.fleet);
        if let Some(canary) = &self.canary {
            wanted.extend(hosts(&canary.plan.fleet));
        }
        if !wanted.is_empty() && self.lookups.is_empty() {
            self.lookups.spawn(async move { names.look_up(&wanted).await });
        }
    }

    /// Republishes if an address changed. The leader also saves the addresses, retrying until the store has them.
    fn finish_lookups(&mut self) {
        if self.refresh_addresses() {
            self.publish();
        }
        if self.address_writes.is_empty()
            && let Some(term) = self.app.model.leader_term()
        {
            let names = Arc::clone(&self.app.names);
            self.address_writes.spawn(async move { names.persist(term).await });
        }
    }

    /// Updates the addresses of the published host names. Returns whether any changed.
    fn refresh_addresses(&mut self) -> bool {
        // Keep the last known addresses even if the resolver cache dropped them.
        let mut all = self.resolved.clone();
        all.extend(self.app.names.known());
        let canary = self.canary.iter().map(|canary| &canary.plan.fleet);
        let fleets = self.current.iter().map(|current| &current.fleet).chain(canary);
        let resolved: ResolvedHosts = fleets.flat_map(|fleet| known(fleet, &all)).collect();
        let changed = resolved != self.resolved;
        self.resolved = resolved;
        if let Some(CurrentPublication { fleet, .. }) = &self.current
            && (changed || self.app.addresses.load().revision != fleet.revision)
        {
            let (usable, _) = without_misplaced(fleet, &self.resolved);
            self.app.addresses.store(Arc::new(EndpointAddressIndex::of(fleet, &usable)));
        }
        changed
    }
}
