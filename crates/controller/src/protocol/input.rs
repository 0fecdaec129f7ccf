//! The controller's inputs, as one closed enum. The I/O task supplies the timestamps.

use super::entry::{EdgeRates, EntryReport};
use crate::policy::Bundle;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_cells::global::GlobalError;
use tidegate_cells::workers::Layout;
use tidegate_cells::{Acknowledged, Approval, CellState, Head, Message};
use tidegate_domain::{
    AvailableReading, DeploymentName, EndpointIx, Fleet, Millis, Mono, Name, PoolObservation, ProbeFailure, Revision,
    RttClass, TargetState, VantageHealth, Wall,
};
use tidegate_store::record::{
    BlobHash, ChainLink, CommittedPlan, Decision, LeaderRow, NamedIntents, Rollout, SavedCostState,
};

/// Both clocks, read once per input by the I/O task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// For deadlines.
    pub mono: Mono,
    /// For records, windows and expiry.
    pub wall: Wall,
}

/// Identifies a command so that its reply can be routed back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A vantage report as delivered by gossip: identified by name, for any fleet revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncomingReport {
    /// Gossip has verified that this is the newest report that the vantage signed. It replaces the stored one, whose
    /// incarnation and sequence may have been forged.
    pub is_signed: bool,
    pub vantage: String,
    /// Identifies the prober's process start.
    pub incarnation: u64,
    /// Increases within an incarnation.
    pub sequence: u64,
    /// `Revision::short` of the target list that the indexes refer to.
    pub revision: u64,
    /// The prober's own health.
    pub local_health: VantageHealth,
    /// By position in the prober's target list, which leaves out swept endpoints.
    pub targets: Vec<TargetState>,
    /// Indexed like `targets`.
    pub rtt: Vec<RttClass>,
    /// Known causes of unhealthy targets, in ascending target index.
    pub causes: Vec<(u32, ProbeFailure)>,
}

/// One message of a prober's sweep stream. A message without results shows that the earlier ones still hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncomingSweep {
    pub vantage: String,
    /// Stream number, increasing with each new stream.
    pub stream: u64,
    /// The fleet revision that the indexes refer to.
    pub revision: Revision,
    /// Whether the results replace all earlier ones. Otherwise they are changes to those of the same stream.
    pub is_complete: bool,
    /// The index of an endpoint, its state, and the cause of its failure.
    pub results: Vec<(u32, TargetState, Option<ProbeFailure>)>,
}

/// An event on an edge's load report stream, using fleet names instead of wire names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadEvent {
    /// A report stream was accepted. Nothing has been reported yet.
    Opened {
        edge: String,
        /// Stream number, increasing with each new stream.
        stream: u64,
    },
    Reported {
        edge: String,
        /// The edge's client group.
        group: String,
        stream: u64,
        /// Classes with a non-zero count.
        classes: Vec<ClassLoad>,
        /// The same counts by endpoint.
        endpoints: EndpointLoads,
    },
    /// The stream ended.
    Gone { edge: String, stream: u64 },
}

/// A region that the health query reports as failing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueriedFailure {
    /// `aws/us-east-1`.
    pub region: String,
    /// The failing service, or `None` for all of them.
    pub service: Option<String>,
}

/// The 3xx and 4xx responses of one proxy. Load reports count both as successes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProxyStatuses {
    pub proxy: String,
    /// `payroll/eu`, or empty for the responses that the proxy gave by itself.
    pub class: String,
    pub redirects: u64,
    pub client_errors: u64,
}

/// One class of a load report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassLoad {
    /// `payroll/eu`.
    pub class: String,
    /// The interval that the counts cover.
    pub interval: Millis,
    /// Requests that the edge shed.
    pub dropped: u64,
    pub regions: Vec<RegionLoad>,
}

/// Per-endpoint counts in a load report, if the edge provides them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointLoads {
    /// The fleet revision that the indexes refer to.
    pub revision: Revision,
    /// An endpoint may have several rows: one per class.
    pub rows: Vec<EndpointLoad>,
}

/// One endpoint in a load report. Its requests are also counted in [`RegionLoad`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndpointLoad {
    pub endpoint: EndpointIx,
    /// Requests sent.
    pub issued: u64,
    /// Requests that failed.
    pub errors: u64,
    /// The edge has a verdict on it.
    pub is_failing: bool,
}

/// One region of a class in a load report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegionLoad {
    /// `aws/us-east-1`.
    pub region: String,
    /// Requests sent, including retries.
    pub issued: u64,
    /// Requests that failed.
    pub errors: u64,
    /// Requests in flight.
    pub open: u64,
    /// Successful responses that the edge timed.
    pub timed: u64,
    /// Total time to response headers of the timed responses.
    pub took: Millis,
    /// Requests that succeeded. One that its client abandons does not, and fails only if it was overdue. `None` if a
    /// server of an older release relayed the report.
    pub successful: Option<u64>,
    /// `None` if the edge does not judge places.
    pub judgement: Option<Judgement>,
}

/// What an edge that judges places says about one region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Judgement {
    pub endpoints: u64,
    /// The endpoints on which it has a verdict.
    pub failing: u64,
    /// The service's latest errors are those of one client or one kind of request.
    pub are_errors_isolated: bool,
}

/// A configuration ready to apply: validated by `config`, with its policy compiled by `policy`.
#[derive(Debug, Clone, Default)]
pub struct Candidate {
    pub fleet: Arc<Fleet>,
    pub bundle: Arc<Bundle>,
    /// Names and contents of the source documents, for the record.
    pub sources: Vec<(String, Vec<u8>)>,
}

/// How a new configuration is rolled out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum RolloutMode {
    /// All edges, at once.
    #[default]
    All,
    /// One canary edge first.
    Canary {
        /// The edge to use. `None` picks the one with the least at risk.
        named: Option<String>,
        /// Eligible edges: connected and fully on the current generation.
        edges: Vec<ConnectedEdge>,
    },
}

/// A connected edge.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConnectedEdge {
    pub name: String,
    /// The edge's client group.
    pub group: String,
    /// `sidecar/NAME` or `grpc`. Empty for a proxy that serves every listener.
    pub profile: String,
    /// It subscribes to no listeners, as an Envoy with routes of its own does. It cannot try a change of routes.
    pub has_own_routes: bool,
    /// Whether it is connected to another server, which learns that a canary has ended only through the store.
    pub remote: bool,
}

/// The state of a canary edge, as seen by the I/O task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CanaryEdgeState {
    /// The edge has acknowledged the whole configuration.
    Acked,
    /// The configuration was not sent because it cannot be translated for an edge.
    Untranslatable { message: String },
    /// The edge has disconnected.
    Disconnected,
}

/// An operator command. Names are resolved against the fleet that is current when it is handled.
#[derive(Debug, Clone)]
pub enum OperatorCommand {
    /// Move traffic off a location.
    Drain(DrainCommand),
    /// Let a location receive traffic again.
    Restore(RestoreCommand),
    /// Evacuate a location for a while, to rehearse its loss.
    Drill(DrillCommand),
    /// End the running drill.
    StopDrill,
    /// Pause or resume automation.
    Automation {
        /// `false` resumes.
        pause: bool,
        /// Applies to safety moves.
        safety: bool,
        /// Applies to economic moves.
        economic: bool,
        /// Expire after this duration.
        duration: Option<Millis>,
    },
    /// Pause, resume or abort ramps.
    Ramp(RampCommand),
    /// Change a database's primary. The controller replies once the command is journalled, and the I/O task forwards
    /// it.
    Database {
        database: String,
        /// The command as a noun phrase.
        command: String,
    },
    /// Move a workload's volumes. It is handled like [`Self::Database`].
    Volumes { workload: String, command: String },
    /// Attest items of an evacuation. It is handled like [`Self::Database`].
    Attest { evacuation: String, statements: Vec<String> },
    /// Issue a join token for a new prober. The controller validates and records it, and the I/O task creates it.
    Invite {
        /// The vantage that the prober joins as.
        vantage: String,
        /// The token's lifetime.
        ttl: Millis,
    },
    /// Override the probed health of a provider's API, or clear the override.
    ProviderApi {
        /// `aws`.
        provider: String,
        /// `true` for impaired, `false` for healthy, `None` to clear the override.
        impaired: Option<bool>,
        /// The override's lifetime.
        duration: Millis,
    },
    /// Apply a new configuration atomically.
    Reload(Box<ReloadCommand>),
    /// Withdraw a canary configuration.
    Withdraw {
        /// Rollout id. `None` means the running canary.
        id: Option<u64>,
    },
    /// Forbid a country in every cell, at once.
    Deny {
        country: String,
        /// A service or a class. `None` covers every class.
        scope: Option<String>,
        dry_run: bool,
    },
    /// End a deny.
    Lift { deny: String, approval: Option<GivenApproval> },
    /// Stop waiting for a cell, and free its quota.
    Evict { cell: String },
}

/// News for a server that belongs to a cell.
#[derive(Debug)]
pub enum CellInput {
    /// An exchange with a server of another cell.
    Gossip {
        /// `None` if that server has sent the same before.
        message: Option<Box<Message>>,
        /// The time since it heard each cell, its own included.
        ages: Vec<(String, Millis)>,
    },
    /// A head that is newer than the adopted one, with its configuration if this cell runs another.
    Head(Box<Head>, Option<Candidate>),
    GlobalStore {
        answers: bool,
    },
    /// The generation that all edges and DNS servers of this cell have acknowledged, if they have.
    Acknowledged(Option<(u64, Acknowledged)>),
    Layouts {
        /// By worker. `None` if they cannot be read.
        layouts: Option<BTreeMap<String, Layout>>,
        holds_lock: bool,
    },
}

/// A request to drain a location. Once accepted, it is stored as a [`tidegate_domain::Drain`].
#[derive(Debug, Clone, Default)]
pub struct DrainCommand {
    /// `aws`, `aws/us-east-1`, an endpoint, or `group:` and a client group.
    pub location: String,
    /// Drain only this service.
    pub service: Option<String>,
    /// `None` lasts until the location is restored.
    pub duration: Option<Millis>,
    /// Grace period for open streams.
    pub grace: Millis,
    /// See [`tidegate_domain::Drain::break_glass`].
    pub break_glass: bool,
    /// Leave the primaries where they are. Only a drain of a provider or region for all services would move them.
    pub keep_databases: bool,
    /// The caller's role is limited to services, so the drain must leave the other services alone.
    pub limited: bool,
    pub dry_run: bool,
}

/// A request to start a drill. Once accepted, it is stored as a [`tidegate_domain::Drain`] with a mark.
#[derive(Debug, Clone, Default)]
pub struct DrillCommand {
    /// `aws` or `aws/us-east-1`.
    pub location: String,
    /// Drill only this service.
    pub service: Option<String>,
    /// The time from the start until the traffic begins to return.
    pub duration: Millis,
    pub dry_run: bool,
}

/// A request to end drains of a location.
#[derive(Debug, Clone, Default)]
pub struct RestoreCommand {
    /// `aws`, `aws/us-east-1`, an endpoint, or `group:` and a client group.
    pub location: String,
    /// Restore only this service.
    pub service: Option<String>,
    pub owner: DrainOwner,
    pub dry_run: bool,
}

/// Selects the operators whose drains a restore ends.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum DrainOwner {
    #[default]
    Caller,
    Named(String),
    Anyone,
}

/// A request to apply a new configuration.
#[derive(Debug, Clone, Default)]
pub struct ReloadCommand {
    /// The change is meant to refuse or redirect requests, so the canary may.
    pub accept_refusals: bool,
    pub candidate: Candidate,
    /// The revision that the candidate was compared with, which may no longer be current.
    pub from: Revision,
    /// The hash of the policy that it was compared with. A change of policy alone leaves the revision as it is.
    pub from_policy: Option<[u8; 32]>,
    /// No operator has reviewed the change. It is refused if it lifts a denial, opens a new gap or strands a class.
    pub unattended: bool,
    /// Removals that the comparison found too large. They are refused unless `yes_remove` is set.
    pub removals: Vec<String>,
    pub yes_remove: bool,
    /// The databases whose writes the change would stop, each with the reason. They need `accept_gap`.
    pub stopped_writes: Vec<String>,
    /// What would have to leave a country. A refusal that a flag overrides lists it too.
    pub evacuated: Vec<String>,
    /// Apply even if some failure has no authorised plan, or writes would stop.
    pub accept_gap: bool,
    /// Human-readable list of changes.
    pub changes: Vec<String>,
    /// The changes that let data go somewhere new, for the journal.
    pub widenings: Vec<String>,
    /// Whether some requests lose a country.
    pub is_narrowing: bool,
    pub mode: RolloutMode,
    pub dry_run: bool,
    pub approval: Option<GivenApproval>,
}

/// A second admin's approval of the command that carries it. The I/O task has checked both identities.
#[derive(Debug, Clone)]
pub struct GivenApproval {
    pub record: Approval,
    /// The ID of the newest rollout when the change was requested, or 0. The approval is void after any later one.
    pub rollout: u64,
}

impl OperatorCommand {
    /// Describes the command as a noun phrase, for recording a rejection.
    #[must_use]
    pub fn description(&self) -> String {
        let target = |location: &str, service: &Option<String>| match service {
            None => location.to_owned(),
            Some(service) => format!("{location} for {service}"),
        };
        let preview = |dry_run: bool, noun: String| if dry_run { format!("a preview of {noun}") } else { noun };
        match self {
            Self::Drain(DrainCommand { location, service, break_glass, dry_run, .. }) => {
                let kind = if *break_glass { "break-glass drain" } else { "drain" };
                preview(*dry_run, format!("the {kind} of {}", target(location, service)))
            }
            Self::Restore(RestoreCommand { location, service, dry_run, .. }) => {
                preview(*dry_run, format!("the restore of {}", target(location, service)))
            }
            Self::Drill(drill) => {
                preview(drill.dry_run, format!("the drill of {}", target(&drill.location, &drill.service)))
            }
            Self::StopDrill => "the end of the running drill".to_owned(),
            Self::Automation { pause, safety, economic, .. } => {
                let what = if *pause { "a pause" } else { "a resumption" };
                let kinds = match (safety, economic) {
                    (true, true) => "all moves",
                    (true, false) => "safety moves",
                    (false, true) => "economic moves",
                    (false, false) => "no moves",
                };
                format!("{what} of automation for {kinds}")
            }
            Self::Database { command, .. } | Self::Volumes { command, .. } => command.clone(),
            Self::Attest { evacuation, .. } => format!("an attestation for the evacuation {evacuation}"),
            Self::Invite { vantage, .. } => format!("a join token for vantage {vantage}"),
            Self::ProviderApi { provider, impaired, .. } => {
                let state = match impaired {
                    Some(true) => "trouble",
                    Some(false) => "health",
                    None => "cleared",
                };
                format!("an override ({state}) for the API of {provider}")
            }
            Self::Deny { country, scope, dry_run } => {
                preview(*dry_run, format!("the deny of {}", target(country, scope)))
            }
            Self::Lift { deny, .. } => format!("the lift of deny {deny}"),
            Self::Evict { cell } => format!("the eviction of cell {cell}"),
            Self::Withdraw { .. } => "the withdrawal of a canary".to_owned(),
            Self::Ramp(RampCommand::Pause) => "a pause of the ramps".to_owned(),
            Self::Ramp(RampCommand::Resume) => "a resumption of the ramps".to_owned(),
            Self::Ramp(RampCommand::Abort) => "an abort of the ramps".to_owned(),
            Self::Reload(reload) => {
                let remove = if reload.yes_remove { " with --yes-remove" } else { "" };
                let gap = if reload.accept_gap { " with --accept-gap" } else { "" };
                preview(reload.dry_run, format!("the configuration {}{remove}{gap}", reload.candidate.fleet.revision))
            }
        }
    }
}

/// A command for ramps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RampCommand {
    /// Hold ramps at their current weights.
    Pause,
    /// Continue paused ramps.
    Resume,
    /// Stop at the current weights, and block voluntary and economic moves for an hour.
    Abort,
}

/// The result of an [`crate::Effect::Persist`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteResult {
    /// The write is durable.
    Done {
        /// The store's revision after the write.
        revision: u64,
    },
    /// Another server wrote, so the journal end did not match. This server must stop and reload.
    Conflict,
    /// The disk is full and nothing was written.
    Full { message: String },
    /// A timeout or error with unknown outcome. The journal end is read before any further write.
    Unavailable { message: String },
}

/// The result of an [`crate::Effect::Campaign`].
#[derive(Debug)]
pub enum CampaignResult {
    /// This server is now the leader.
    Won {
        term: u64,
        /// Persisted state, read after taking the term.
        loaded: Box<LoadedState>,
    },
    /// The leader row had changed, so nothing was written.
    Lost,
    /// A timeout or error. It is unknown whether the term was taken.
    Unavailable { message: String },
}

/// The result of reading the journal end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeadRead {
    Found {
        end: ChainLink,
        /// The revision that wrote it, or 0 if there is none.
        revision: u64,
    },
    Unreadable,
}

/// An event for the controller.
#[derive(Debug)]
pub enum Input {
    /// The store was read at startup. Always the first input.
    Loaded(Box<LoadedState>),
    /// A vantage report arrived.
    Report(IncomingReport),
    /// A prober sent results for endpoints outside the sample.
    Sweep(IncomingSweep),
    Entries(EntryReport),
    /// The rates at another cell's edges.
    EdgeRates(EdgeRates),
    /// A cluster agent reported. It starts no cycle: the next one, within a second, reads it.
    Cluster(ClusterUpdate),
    /// The holders of all managed volumes.
    Volumes(BTreeMap<DeploymentName, VolumeHolder>),
    /// Feed readings. Prices apply from the next cost evaluation, and eviction notices immediately.
    Readings(Vec<AvailableReading>),
    /// The writers of the external databases whose traffic is priced. It replaces the last list.
    DatabaseWriters(Vec<tidegate_domain::DatabaseWriter>),
    /// A database of this class has begun to change its primary.
    PrimaryMoved {
        /// `shop/eu`.
        class: String,
    },
    /// Cost state saved before this server restarted. Sent after [`Self::Loaded`].
    CostState(SavedCostState),
    /// A result of the health query. It replaces the last, and expires after five seconds.
    HealthQuery(Vec<QueriedFailure>),
    Load(LoadEvent),
    /// The load of an edge that is connected to another server.
    RemoteLoad {
        /// Identifies that server's process, because each numbers its streams independently.
        server: Arc<str>,
        /// When it was reported, by this process's clock. Updates from other servers may arrive late.
        at: Mono,
        load: LoadEvent,
    },
    Command {
        ticket: Ticket,
        /// Subject of the token.
        by: String,
        reason: String,
        command: OperatorCommand,
    },
    /// A request was rejected before reaching the controller (by a role or guard check), and must be audited.
    Refused {
        /// Subject of the token.
        by: String,
        reason: String,
        /// The request, such as `the drain of aws`.
        request: String,
        why: String,
    },
    /// Journals that an eviction notice was given or withdrawn. The notice itself arrives as a reading.
    EvictionNotice {
        /// The source of the notice.
        by: String,
        reason: String,
        /// An endpoint, or a host.
        endpoint: String,
        /// The notice's duration. Zero withdraws it.
        duration: Millis,
    },
    /// Journals a finding made outside this loop, such as a database failover.
    Finding {
        /// `database payroll`.
        about: String,
        /// The new state, such as `fencing`.
        finding: String,
        evidence: String,
    },
    /// Journals that a server has taken over another fleet's store.
    StoreAdopted {
        by: String,
        /// `the store` or `the global store`.
        store: String,
        evidence: String,
    },
    /// Journals evidence for auditors. A follower drops it.
    Audit {
        by: String,
        record: tidegate_store::record::AuditRecord,
    },
    /// The result of the [`crate::Effect::Persist`] with this number.
    Stored {
        number: u64,
        answer: WriteResult,
    },
    /// The result of the [`crate::Effect::ReadHead`] with this number.
    Head {
        number: u64,
        head: HeadRead,
    },
    /// A subscriber rejected a resource.
    Nacked {
        node: String,
        /// `CDS`, `EDS`, `LDS`, `RDS`.
        resource_type: String,
        /// The rejected generation.
        generation: u64,
        /// The subscriber's error message.
        message: String,
    },
    /// This server's current gossip members, up or suspect. Sent on every change.
    Members(Vec<String>),
    /// Redirects and client errors that the proxies of any server have reported since the last such input.
    Statuses(Vec<ProxyStatuses>),
    /// Whether a certificate of this server has expired. Sent when that changes.
    CertificateExpired(bool),
    /// Acknowledgement progress of a generation. Sent whenever acknowledgements arrive.
    Progress {
        generation: u64,
        /// Subscribers that have acknowledged all of it.
        acked: u32,
        /// Names of the subscribers that have not.
        outstanding: Vec<String>,
    },
    /// The state of the canary edge changed.
    Canary {
        /// [`crate::CanaryPlan::id`].
        id: u64,
        state: CanaryEdgeState,
    },
    /// A prober exchanged its join token for the gossip keyring.
    Joined {
        /// The vantage that it joined as.
        vantage: Name,
    },
    /// The persisted state after another server wrote a plan, an intent or a configuration.
    Followed(Box<LoadedState>),
    /// The leader row. Sent at startup and on every change.
    Leader {
        /// The revision that wrote the row, or 0 if there is none.
        revision: u64,
        leader: Option<LeaderRow>,
    },
    /// The store answered an [`crate::Effect::Campaign`].
    CampaignResult(CampaignResult),
    /// Store health as seen by a follower. Sent on every change.
    StoreHealth(StoreState),
    /// The result of the [`crate::Effect::Heartbeat`] with this number. `WriteResult::Conflict` means that the term has
    /// ended.
    HeartbeatResult {
        number: u64,
        answer: WriteResult,
    },
    Cell(CellInput),
    /// The result of the [`crate::Effect::CommitHead`] with this number.
    HeadCommitted {
        number: u64,
        result: Result<Box<Head>, GlobalError>,
    },
    /// The requested deadline or a regular tick has passed.
    Tick,
}

/// Persisted state at startup, and the fleet to run.
#[derive(Debug, Default)]
pub struct LoadedState {
    /// Revision of [`crate::keys::END`]; 0 for an empty store.
    pub end_revision: u64,
    pub end: ChainLink,
    /// The last term used. This server takes the next one.
    pub term: u64,
    /// The last committed plan.
    pub committed: Option<CommittedPlan>,
    /// The fleet that the plan belongs to. It may be left out if the candidate has its revision.
    pub committed_fleet: Option<Fleet>,
    /// Journal sequence of the plan's decision, or 0 if there is none.
    pub decision_sequence: u64,
    pub decision: Option<Decision>,
    /// That decision's input, for its carbon readings and price order. Read only for a fleet with economics.
    pub decision_input: Option<Box<tidegate_domain::CycleInput>>,
    pub intents: Option<NamedIntents>,
    /// The most recent rollout, if any is recorded.
    pub rollout: Option<Rollout>,
    /// The plan and fleet of the running canary, if any.
    pub canary: Option<(CommittedPlan, Fleet)>,
    /// Root of the stored documents.
    pub documents: Option<BlobHash>,
    /// The state of this server's cell, if the store has one.
    pub cell: Option<CellState>,
    /// Rises when the store is restored.
    pub store_incarnation: u64,
    /// The fleet to run: from the directory, or from the store if the directory has errors.
    pub candidate: Candidate,
    /// The server's software version.
    pub version: String,
}

impl LoadedState {
    /// The state of an empty store, for callers that run without one.
    #[must_use]
    pub fn empty(candidate: Candidate, version: &str) -> Self {
        Self { candidate, version: version.to_owned(), ..Self::default() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum StoreState {
    /// Accepts all writes.
    #[default]
    Healthy,
    /// Only safety moves can be written.
    Full { message: String },
    /// Accepts no writes.
    Unavailable { message: String },
    /// The store was rolled back to an older copy under running servers, and none of them will lead on it.
    RolledBack {
        /// Describes the lost state and how to recover.
        message: String,
    },
}

/// The cluster that has a workload's volumes. The other fields are those of [`tidegate_domain::VolumeSite`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeHolder {
    pub cluster: String,
    pub bytes: u64,
    pub stopped: bool,
}

/// One report of a cluster agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterUpdate {
    pub cluster: Name,
    /// Set on a stream's first report, which invalidates the reports of earlier streams.
    pub first: bool,
    /// The time since its API last answered; none if it never has, or if this update was read from the store.
    pub api_age: Option<Millis>,
    /// The reason why its API does not answer.
    pub api_error: String,
    /// The workloads that changed.
    pub pools: Vec<(DeploymentName, PoolObservation)>,
}
