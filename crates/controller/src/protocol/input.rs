//! Everything that can happen to the controller: one closed enum. Stamped by the shell, never here.

use crate::policy::Bundle;
use std::hash::Hash;
use std::sync::Arc;
use tidegate_domain::{
    Arrived, Cause, DeploymentName, EndpointIx, Fleet, Millis, Mono, Name, PoolObservation, Revision, RttClass,
    TargetState, VantageSelf, Wall,
};
use tidegate_store::record::{BlobHash, CommittedPlan, Decision, Driver, KeptBooks, Link, NamedIntents, Rollout};

/// Both clocks, read once per input by the shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// For deadlines.
    pub mono: Mono,
    /// For records, windows and expiry.
    pub wall: Wall,
}

/// Names one question, so that its answer finds the way back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A vantage report as gossip delivered it: by names, of whatever revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportIn {
    /// Vantage's name.
    pub vantage: String,
    /// Start of its process.
    pub incarnation: u64,
    /// Rises within an incarnation.
    pub sequence: u64,
    /// `Revision::short` of the list that its indexes mean.
    pub revision: u64,
    /// Of itself.
    pub own: VantageSelf,
    /// By target index.
    pub targets: Vec<TargetState>,
    /// By target index.
    pub rtt: Vec<RttClass>,
    /// Why targets are not well, by rising target index, where it is known.
    pub causes: Vec<(u32, Cause)>,
}

/// What an edge says of its load; by our names, whatever the wire calls them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadIn {
    /// A stream of reports was admitted; nothing is reported yet.
    Opened {
        /// The edge's name.
        edge: String,
        /// Number of the stream: rises with every one.
        stream: u64,
    },
    /// One report.
    Reported {
        /// The edge's name.
        edge: String,
        /// Its client group.
        group: String,
        /// Number of the stream.
        stream: u64,
        /// Classes with any count.
        classes: Vec<ClassLoad>,
        /// The same by endpoint.
        endpoints: EndpointLoads,
    },
    /// The stream ended.
    Gone {
        /// The edge's name.
        edge: String,
        /// Number of the stream.
        stream: u64,
    },
}

/// One class of a load report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassLoad {
    /// `payroll/eu`.
    pub class: String,
    /// What the counts cover.
    pub interval: Millis,
    /// Requests that the edge shed.
    pub dropped: u64,
    /// By place.
    pub places: Vec<PlaceLoad>,
}

/// What a load report says of single endpoints, where the edge tells them apart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointLoads {
    /// The fleet revision that gives the indexes their meaning.
    pub revision: Revision,
    /// An endpoint may have several rows: one per class.
    pub rows: Vec<EndpointLoad>,
}

/// One endpoint of a load report; each count is as in [`PlaceLoad`], where it is counted too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndpointLoad {
    /// Which.
    pub endpoint: EndpointIx,
    /// Requests sent there.
    pub issued: u64,
    /// Those that failed there.
    pub errors: u64,
    /// Good answers that the edge timed.
    pub timed: u64,
    /// What these took together.
    pub took: Millis,
}

/// One place of a class in a load report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlaceLoad {
    /// `aws/us-east-1`.
    pub region: String,
    /// Requests sent there, those included that are a second try.
    pub issued: u64,
    /// Of all, those that failed there.
    pub errors: u64,
    /// Unfinished.
    pub open: u64,
    /// Good answers that the edge timed.
    pub timed: u64,
    /// What these took together, each to its head.
    pub took: Millis,
}

/// A fleet, ready to be taken: validated by `config`, its policy compiled by `policy`.
#[derive(Debug, Clone)]
pub struct Candidate {
    /// The fleet.
    pub fleet: Arc<Fleet>,
    /// Its policy.
    pub bundle: Arc<Bundle>,
    /// The documents it came from, for the record: names and texts.
    pub sources: Vec<(String, Vec<u8>)>,
}

/// Who is given a new configuration first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum First {
    /// All edges, at once.
    All,
    /// One edge, which tries it.
    Edge {
        /// This one; none: the one whose trial costs least.
        named: Option<String>,
        /// Those that could: they are connected and hold all of the standing generation.
        edges: Vec<EdgeHere>,
    },
}

/// An edge that is connected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EdgeHere {
    /// Its name.
    pub name: String,
    /// Its client group.
    pub group: String,
    /// It is connected to another server, which hears of the end of a trial by the store alone.
    pub elsewhere: bool,
}

/// What the shell sees of an edge that tries a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tried {
    /// It holds all of it.
    Taken,
    /// It was not sent: there is no way to say it to an edge.
    Untold {
        /// Why.
        words: String,
    },
    /// It is no longer connected.
    Gone,
}

/// What a person asks. Names are resolved here, against the fleet that stands when the question is handled.
#[derive(Debug, Clone)]
pub enum Ask {
    /// Take traffic off a place.
    Drain {
        /// `aws` or `aws/us-east-1`.
        place: String,
        /// Only this service.
        service: Option<String>,
        /// Ends by itself.
        lasting: Option<Millis>,
        /// For open streams.
        grace: Millis,
        /// Only say what would happen.
        dry_run: bool,
    },
    /// Let a place fill again.
    Restore {
        /// `aws` or `aws/us-east-1`.
        place: String,
        /// Only this service.
        service: Option<String>,
        /// Only say what would happen.
        dry_run: bool,
    },
    /// Switch automation.
    Automation {
        /// Pause, or resume.
        pause: bool,
        /// The safety half.
        safety: bool,
        /// The economic half.
        economic: bool,
        /// Ends by itself.
        lasting: Option<Millis>,
    },
    /// Hold, release or abandon ramps.
    Ramp(RampAsk),
    /// Another primary for a database: the loop answers once the order is in the journal, and the shell hands it on.
    Database {
        /// Which.
        database: String,
        /// As a noun.
        order: String,
    },
    /// A join token for a new prober: the loop judges and records, the shell makes it.
    Invite {
        /// As which vantage.
        vantage: String,
        /// How long it is open.
        lasting: Millis,
    },
    /// Say of a provider's own API how it is, whatever the probes see; or take that back.
    ProviderApi {
        /// `aws`.
        provider: String,
        /// In trouble, else well; none: what was said before no longer counts.
        trouble: Option<bool>,
        /// For how long the word counts.
        lasting: Millis,
    },
    /// Take a new fleet, whole or not at all.
    Reload {
        /// The new fleet and policy.
        candidate: Box<Candidate>,
        /// The fleet that it was compared with: another one may stand by now.
        from: Revision,
        /// What the comparison calls too much to remove.
        removals: Vec<String>,
        /// Leave for that.
        yes_remove: bool,
        /// Also when a loss has no authorised plan.
        accept_gap: bool,
        /// What it changes, in lines for people.
        changes: Vec<String>,
        /// Who has it first.
        first: First,
        /// Only say what would happen.
        dry_run: bool,
    },
    /// Take back a configuration that one edge tries.
    Withdraw {
        /// Which; none: whichever it is.
        id: Option<u64>,
    },
}

impl Ask {
    /// What is asked, as a noun: for the record of a refusal.
    #[must_use]
    pub fn noun(&self) -> String {
        let of = |place: &str, service: &Option<String>| match service {
            None => place.to_owned(),
            Some(service) => format!("{place} for {service}"),
        };
        let preview = |dry_run: bool, noun: String| if dry_run { format!("a preview of {noun}") } else { noun };
        match self {
            Self::Drain { place, service, dry_run, .. } => {
                preview(*dry_run, format!("the drain of {}", of(place, service)))
            }
            Self::Restore { place, service, dry_run } => {
                preview(*dry_run, format!("the restore of {}", of(place, service)))
            }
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
            Self::Database { order, .. } => order.clone(),
            Self::Invite { vantage, .. } => format!("a join token for vantage {vantage}"),
            Self::ProviderApi { provider, trouble, .. } => {
                let word = match trouble {
                    Some(true) => "trouble",
                    Some(false) => "health",
                    None => "nothing any more",
                };
                format!("the word of {word} on the API of {provider}")
            }
            Self::Withdraw { .. } => "the end of a trial".to_owned(),
            Self::Ramp(RampAsk::Pause) => "a pause of the ramps".to_owned(),
            Self::Ramp(RampAsk::Resume) => "a resumption of the ramps".to_owned(),
            Self::Ramp(RampAsk::Abort) => "an abort of the ramps".to_owned(),
            Self::Reload { candidate, yes_remove, accept_gap, dry_run, .. } => {
                let leave = if *yes_remove { " with --yes-remove" } else { "" };
                let gap = if *accept_gap { " with --accept-gap" } else { "" };
                preview(*dry_run, format!("the configuration {}{leave}{gap}", candidate.fleet.revision))
            }
        }
    }
}

/// What is asked of ramps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RampAsk {
    /// Stand still.
    Pause,
    /// Go on.
    Resume,
    /// Stay where they are; nothing voluntary or economic moves for an hour.
    Abort,
}

/// What the store said to a [`crate::Effect::Persist`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stored {
    /// Kept, durably.
    Done {
        /// The store's revision after it.
        revision: u64,
    },
    /// The head was not what it was expected to be: another server wrote. This one must stop and load again.
    Lost,
    /// The disk is full; nothing of it was kept.
    Full {
        /// The store's words.
        words: String,
    },
    /// No answer or an error; it is not known whether it was kept. The head will be read before anything goes on.
    Unavailable {
        /// The store's words.
        words: String,
    },
}

/// What the store said to an [`crate::Effect::Lead`].
#[derive(Debug)]
pub enum Led {
    /// This server drives.
    Taken {
        /// Its term.
        term: u64,
        /// What stands, read after the term was taken.
        loaded: Box<Loaded>,
    },
    /// The row was no longer the one that was seen: nothing was written.
    Refused,
    /// No answer or an error; it is not known whether the term was taken.
    Unavailable {
        /// The store's words.
        words: String,
    },
}

/// The end of the journal as the store holds it now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Head {
    /// It stands so.
    Is {
        /// The end.
        end: Link,
        /// Revision that wrote it; 0 where there is none.
        revision: u64,
    },
    /// It cannot be read now.
    Unreadable,
}

/// One thing that happened.
#[derive(Debug)]
pub enum Input {
    /// The store was read at start-up. First of all inputs.
    Loaded(Box<Loaded>),
    /// A vantage report arrived.
    Report(ReportIn),
    /// A cluster agent reported. It starts no cycle: the next one, within a second, reads it.
    Cluster(ClusterUpdate),
    /// What feeds say. Prices count from the next weighing on, a notice of eviction at once.
    Readings(Vec<Arrived>),
    /// The books that this server kept before it was started; after `Loaded`.
    Books(KeptBooks),
    /// An edge's load.
    Load(LoadIn),
    /// The load of an edge that is connected to another server.
    LoadElsewhere {
        /// Names that server's process: each numbers its streams by itself.
        server: Arc<str>,
        /// When it was said, by this process's clock: news from there may come late.
        at: Mono,
        /// What.
        load: LoadIn,
    },
    /// A person asks.
    Ask {
        /// For the answer.
        ticket: Ticket,
        /// Subject of the token.
        by: String,
        /// Why.
        reason: String,
        /// What.
        ask: Ask,
    },
    /// A request was refused before it came here (role, guard): audited.
    Refused {
        /// Subject of the token.
        by: String,
        /// The asker's reason.
        reason: String,
        /// What was asked: `the drain of aws`.
        asked: String,
        /// Why it was refused.
        why: String,
    },
    /// A notice of eviction was given or withdrawn, for the journal. The notice itself is a reading.
    Noticed {
        /// Who said so.
        by: String,
        /// Why.
        reason: String,
        /// An endpoint, or a host.
        endpoint: String,
        /// For how long; zero: it is withdrawn.
        lasting: Millis,
    },
    /// Something was found beside this loop, for the journal: that a database fails over.
    Found {
        /// `database payroll`.
        about: String,
        /// What it is now: `fencing`.
        finding: String,
        /// In words.
        evidence: String,
    },
    /// The store answered the persist of this number.
    Stored {
        /// `Effect::Persist::number`.
        number: u64,
        /// The answer.
        answer: Stored,
    },
    /// The head was read, as [`crate::Effect::ReadHead`] of this number asked.
    Head {
        /// `Effect::ReadHead::number`.
        number: u64,
        /// What stands there.
        head: Head,
    },
    /// A subscriber refused a resource.
    Nacked {
        /// Node id.
        node: String,
        /// `CDS`, `EDS`, `LDS`, `RDS`.
        resource_type: String,
        /// Generation that it refused.
        generation: u64,
        /// Its words.
        words: String,
    },
    /// Who is a member of this server's gossip now, up or suspect; sent whenever that changes.
    Members(Vec<String>),
    /// How far a generation has come: sent whenever acknowledgements came in.
    Progress {
        /// Which.
        generation: u64,
        /// Subscribers that have acknowledged all of it.
        acked: u32,
        /// Those that have not.
        outstanding: Vec<String>,
    },
    /// How the edge does that tries a configuration, when that changes.
    Trial {
        /// [`crate::Trial::id`].
        id: u64,
        /// What is seen.
        seen: Tried,
    },
    /// A prober was handed the gossip's keyring for its join token.
    Joined {
        /// As which vantage.
        vantage: Name,
    },
    /// Another server wrote a plan, a wish or a configuration: what stands now.
    Followed(Box<Loaded>),
    /// Who drives, as the store has it; sent whenever the row changes, and once at the start.
    Driver {
        /// The store's revision that wrote the row; 0: there is none.
        revision: u64,
        /// The row.
        driver: Option<Driver>,
    },
    /// The store answered an [`crate::Effect::Lead`].
    Led(Led),
    /// How the store looks to a server that follows; sent whenever that changes.
    Looked(StoreState),
    /// The store answered the [`crate::Effect::Beat`] of this number; `Stored::Lost`: its term has ended.
    Beaten {
        /// `Effect::Beat::number`.
        number: u64,
        /// The answer.
        answer: Stored,
    },
    /// Time passed: the deadline that was asked for, or a regular beat.
    Tick,
}

/// What the store held at start-up, and the fleet to run.
#[derive(Debug)]
pub struct Loaded {
    /// Revision of [`crate::keys::END`]; 0 for an empty store.
    pub end_revision: u64,
    /// End of the journal.
    pub end: Link,
    /// Term of the last server; this one takes the next.
    pub term: u64,
    /// The plan that stood.
    pub committed: Option<CommittedPlan>,
    /// The fleet that the plan belongs to.
    pub fleet_then: Option<Fleet>,
    /// Journal sequence of the plan's decision; 0 where there is none.
    pub decision_sequence: u64,
    /// That decision.
    pub decision: Option<Decision>,
    /// Standing intents.
    pub intents: Option<NamedIntents>,
    /// The newest configuration that was sent; none: none since this is kept.
    pub rollout: Option<Rollout>,
    /// What its edge tries, and the fleet of that; none: no edge tries anything now.
    pub trial: Option<(CommittedPlan, Fleet)>,
    /// Root of the stored documents.
    pub documents: Option<BlobHash>,
    /// The fleet to run now: from the directory, or from the store where the directory has faults.
    pub candidate: Candidate,
    /// Version of the server's program.
    pub version: String,
}

impl Loaded {
    /// Of a store that nobody has written to, for a shell that keeps none.
    #[must_use]
    pub fn empty(candidate: Candidate, version: &str) -> Self {
        Self {
            end_revision: 0,
            end: Link::default(),
            term: 0,
            committed: None,
            fleet_then: None,
            decision_sequence: 0,
            decision: None,
            intents: None,
            rollout: None,
            trial: None,
            documents: None,
            candidate,
            version: version.to_owned(),
        }
    }
}

/// How the store does.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum StoreState {
    /// Writes are kept.
    #[default]
    Well,
    /// Full: safety moves only.
    Full {
        /// The store's words.
        words: String,
    },
    /// No answer.
    Unavailable {
        /// The store's words.
        words: String,
    },
    /// It was put back from an older copy under running servers, and none of them drives on it.
    Older {
        /// What it has forgotten, and what mends that.
        words: String,
    },
}

/// One report of a cluster agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterUpdate {
    /// The cluster.
    pub cluster: Name,
    /// The first report of a stream: what earlier streams reported is no longer current.
    pub first: bool,
    /// The time since its API last answered; none if it never has, or if this update was read from the store.
    pub api_age: Option<Millis>,
    /// The reason why its API does not answer.
    pub api_error: String,
    /// The workloads that changed.
    pub pools: Vec<(DeploymentName, PoolObservation)>,
}
