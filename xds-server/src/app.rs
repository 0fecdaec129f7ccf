//! State shared by the main loop and the API: immutable snapshots, channels and pending operator requests.

use crate::alerting::Paging;
use crate::cells::Cells;
use crate::cluster::{Events, HostResolver, Peers, ServerContext, refusal};
use crate::cost::Market;
use crate::databases::Databases;
use crate::discovery::Discovery;
use crate::flags::Serve;
use crate::metrics::Metrics;
use crate::preflight::Preflight;
use crate::retention::Retention;
use crate::runtime::{clock, lock};
use crate::service_history::ServiceHistory;
use crate::start;
use anyhow::bail;
use arc_swap::{ArcSwap, ArcSwapOption};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tidegate_api::tokens::Tokens;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Candidate, CommandReply, Denial, Input, Model, OperatorCommand, Ticket};
use tidegate_detector::gossip::join::JoinTokens;
use tidegate_global::GlobalStore;
use tidegate_identity::Identity;
use tidegate_store::Store;
use tidegate_store::record::Entry;
use tidegate_translate::names::EndpointAddressIndex;
use tidegate_xds::server::Engine;
use tokio::sync::{mpsc, oneshot};

type Waiter = oneshot::Sender<Result<CommandReply, Denial>>;

/// State shared by all tasks.
pub(crate) struct App {
    pub(crate) flags: Serve,
    /// This server's certificates; `None` for plaintext.
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) model: ArcSwapOption<Model>,
    pub(crate) gossip: ArcSwap<tidegate_detector::gossip::task::Snapshot>,
    pub(crate) engine: Engine,
    pub(crate) store: Arc<dyn Store>,
    /// Holds database records and locks. Without `--global-store`, it is `store`.
    pub(crate) global: Arc<dyn GlobalStore>,
    /// The alarm while a separate global store cannot be used.
    pub(crate) global_problem: Mutex<Option<String>>,
    pub(crate) cells: Cells,
    pub(crate) retention: Arc<Retention>,
    /// The servers that share the store, and their edges.
    pub(crate) peers: Arc<Peers>,
    /// Resolved host names, including those not published yet.
    pub(crate) names: Arc<HostResolver>,
    pub(crate) inputs: mpsc::Sender<Input>,
    /// Current contents of the token file.
    pub(crate) tokens: ArcSwap<Tokens>,
    pub(crate) events: Events,
    pub(crate) service_history: ServiceHistory,
    pub(crate) metrics: Metrics,
    /// Messages about locations that have no address.
    pub(crate) unresolved: ArcSwap<Vec<String>>,
    /// Alarms for endpoint addresses that are refused because they may be in another country.
    pub(crate) misplaced: ArcSwap<Vec<String>>,
    /// Maps addresses in load reports to endpoints.
    pub(crate) addresses: Arc<ArcSwap<EndpointAddressIndex>>,
    /// Why the last run of the health query was of no use.
    pub(crate) health_query_problem: std::sync::Mutex<Option<String>>,
    /// Sends active alerts to Alertmanagers.
    pub(crate) paging: Arc<Paging>,
    /// The state of the policy bundle and the decision log.
    pub(crate) opa: crate::opa::Opa,
    /// Databases whose failover this server currently coordinates.
    pub(crate) databases: Arc<Databases>,
    pub(crate) volumes: crate::volumes::Volumes,
    pub(crate) market: Arc<Market>,
    /// The losses that the live state could not absorb.
    pub(crate) protection: crate::http::Protection,
    /// The reports of cluster agents.
    pub(crate) discovery: Arc<Discovery>,
    /// The probers that try new targets before a configuration is committed.
    pub(crate) preflight: Preflight,
    /// Set when another server has taken over this standalone server's store.
    pub(crate) stopped: AtomicBool,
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
        (store, global): (Arc<dyn Store>, Option<Arc<dyn GlobalStore>>),
        inputs: mpsc::Sender<Input>,
        tokens: Tokens,
        metrics: Metrics,
    ) -> Self {
        let peers = Arc::new(Peers::new(flags.me(identity.clone()), Arc::clone(&store), engine.clone(), clock::now));
        let paging = Arc::new(Paging::new(&flags.name, &flags.paging, clock::now));
        let names = Arc::new(HostResolver::new(Arc::clone(&store), clock::now));
        Self {
            retention: Arc::new(Retention::new(flags.archive_dir())),
            flags,
            identity,
            model: ArcSwapOption::empty(),
            gossip: ArcSwap::default(),
            engine,
            peers,
            names,
            global: global.unwrap_or_else(|| tidegate_global::over(Arc::clone(&store))),
            global_problem: Mutex::default(),
            cells: Cells::default(),
            store,
            market: Arc::new(Market::new(inputs.clone(), clock::now)),
            inputs,
            tokens: ArcSwap::from_pointee(tokens),
            events: Events::default(),
            service_history: ServiceHistory::default(),
            metrics,
            unresolved: ArcSwap::default(),
            misplaced: ArcSwap::default(),
            addresses: Arc::default(),
            health_query_problem: std::sync::Mutex::default(),
            paging,
            opa: crate::opa::Opa::default(),
            databases: Arc::default(),
            volumes: crate::volumes::Volumes::default(),
            protection: crate::http::Protection::default(),
            discovery: Arc::default(),
            preflight: Preflight::default(),
            stopped: AtomicBool::new(false),
            join_tokens: Arc::default(),
            tickets: Mutex::default(),
            next_ticket: AtomicU64::new(1),
        }
    }

    /// The latest snapshot, or a not-ready error.
    pub(crate) fn model(&self) -> Result<Arc<Model>, Box<ApiError>> {
        self.model.load_full().ok_or_else(|| {
            let why = "the store or the configuration is not loaded yet";
            Box::new(ApiError::new(Code::NotReady, why, "try again in a moment").retryable())
        })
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

impl ServerContext for App {
    fn peers(&self) -> &Peers {
        &self.peers
    }
    fn names(&self) -> &HostResolver {
        &self.names
    }
    fn term(&self) -> Option<u64> {
        self.model.load().as_ref().filter(|m| m.is_leader).map(|m| m.term)
    }
    fn routes_are_current(&self) -> bool {
        self.databases.routes.are_current(&self.store, self.flags.global.is_given())
    }
    fn candidate(&self, documents: Vec<(String, String)>) -> anyhow::Result<Candidate> {
        let loaded = tidegate_config::load_documents(documents)
            .map_err(|errors| anyhow::anyhow!("the committed configuration cannot be read: {errors}"))?;
        start::candidate(loaded, &self.metrics.widenings_refused)
            .map_err(|errors| anyhow::anyhow!("the committed policy cannot be used: {}", errors.join("; ")))
    }
    fn on_journal_entries(&self, entries: &[Entry]) {
        self.events.fill(entries);
    }
}
