//! The journal: a hash chain of decisions and events.

use crate::record::blob::{BlobHash, sha256};
use crate::record::codec::{RecordError, Wire, from_wire_all, hash, missing, narrow, record, required, to_wire_all};
use crate::record::named::{Location, parse_location};
use crate::record::scalars::{bps, bps_out, health, health_out, kind, kind_out, name, revision, stage, stage_out};
use tidegate_domain::{
    Bps, ClassIx, DisplacedShare, GroupIx, Health, MoveKind, Name, Plan, Principal, RegionIx, Revision, RolloutStage,
    Wall,
};
use tidegate_proto::record as w;

/// A recorded decision, with enough data to replay it and compare the output bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Unique and increasing.
    pub id: u64,
    /// When it was made.
    pub at: Wall,
    /// Generation of the resulting plan.
    pub generation: u64,
    /// The controller's term.
    pub term: u64,
    /// The generation that it was based on.
    pub parent_generation: u64,
    /// The encoded cycle input.
    pub input: BlobHash,
    /// First and last journal sequence of the events since the previous decision.
    pub input_range: (u64, u64),
    /// The configuration revision.
    pub fleet: Revision,
    /// SHA-256 of the policy bundle.
    pub policy: [u8; 32],
    /// Version of the planner that made it.
    pub planner_version: String,
    /// Seed handed to the cycle; 0 where it takes none.
    pub seed: u64,
    /// SHA-256 of the encoded cycle output.
    pub output_hash: [u8; 32],
    /// The moves, by name.
    pub moves: Vec<MoveSummary>,
    /// One-line summary, as sent to subscribers.
    pub summary: String,
}

/// One move of a decision, readable without the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveSummary {
    /// `payroll/eu`.
    pub class: String,
    /// Client group.
    pub group: Name,
    pub kind: MoveKind,
    /// Share of the demand that moves.
    pub share: Bps,
    /// Human-readable cause.
    pub why: String,
}

/// The committed plan, which servers publish after a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedPlan {
    /// Increases with every commit.
    pub generation: u64,
    /// The term under which it was committed.
    pub term: u64,
    /// The revision that the plan's indexes refer to.
    pub fleet: Revision,
    /// The decision that produced it.
    pub decision: u64,
    pub plan: Plan,
    /// Root hash of the encoded fleet.
    pub fleet_blob: BlobHash,
    /// As [`tidegate_domain::PlannerState::returning`]: the regions still to refill when the plan was committed.
    pub returning: Vec<RegionIx>,
    /// As [`tidegate_domain::PlannerState::displaced`].
    pub displaced: Vec<DisplacedShare>,
    /// Ramps in progress. Times are omitted because another process's clock is meaningless, so every wait restarts.
    pub ramps: Vec<CommittedRamp>,
}

/// A ramp in progress, without its times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommittedRamp {
    pub class: ClassIx,
    pub group: GroupIx,
    pub kind: MoveKind,
}

/// One entry of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// From 1, without gaps.
    pub sequence: u64,
    /// When it was written.
    pub at: Wall,
    /// Hash of the previous encoded entry. Zeros in the first entry.
    pub previous_hash: [u8; 32],
    pub body: EntryBody,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryBody {
    Decision(Decision),
    Event(Event),
}

/// An event, with its actor and reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// A token's subject, or the Tidegate component that acted.
    pub subject: Principal,
    /// The reason given, or empty.
    pub reason: String,
    pub kind: EventKind,
    /// The related decision. For a verdict, the first one made with it known. For an ACK or NACK, the one answered.
    pub decision: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    DrainRequested {
        id: u64,
        location: Location,
        /// The service, or `None` for all.
        service: Option<Name>,
        /// Expiry time.
        until: Option<Wall>,
    },
    /// A location may receive traffic again.
    Restored {
        location: Location,
        /// The service, or `None` for all.
        service: Option<Name>,
    },
    DrainExpired {
        id: u64,
        location: Location,
        /// The service, or `None` for all.
        service: Option<Name>,
    },
    AutomationPaused {
        /// For this kind of move.
        kind: MoveKind,
        /// Expiry time.
        until: Option<Wall>,
    },
    AutomationResumed {
        /// For this kind of move.
        kind: MoveKind,
    },
    /// A new configuration was applied.
    ConfigReloaded {
        /// Previous revision.
        from: Revision,
        /// New revision.
        to: Revision,
        /// Whether `--yes-remove` allowed large removals.
        yes_remove: bool,
        /// Whether `--accept-gap` allowed failures that have no plan.
        accept_gap: bool,
        /// Those failures.
        gaps: Vec<String>,
    },
    /// A canary rollout reached another stage.
    RolloutMoved {
        id: u64,
        /// Its configuration.
        to: Revision,
        /// The canary edge.
        edge: String,
        /// The new stage.
        stage: RolloutStage,
        /// Human-readable reason.
        message: String,
    },
    Refused {
        /// The request as a noun phrase, such as `the drain of aws`.
        request: String,
        /// The reason and the remedy.
        why: String,
    },
    /// A subscriber acknowledged a version.
    Acked {
        /// xDS node id.
        node: String,
        /// `CDS`, `EDS`.
        resource_type: String,
        version: String,
        /// The plan's generation that it carries.
        generation: u64,
    },
    /// A subscriber rejected a version and keeps its last good one.
    Nacked {
        /// xDS node id.
        node: String,
        /// `CDS`, `EDS`.
        resource_type: String,
        version: String,
        /// The subscriber's error message.
        message: String,
    },
    /// An alarm began.
    AlarmRaised {
        alarm: String,
    },
    /// An alarm ended.
    AlarmCleared {
        alarm: String,
    },
    VerdictChanged {
        /// `aws`, `aws/us-east-1` or an endpoint.
        subject: String,
        /// Previous health.
        from: Health,
        /// New health.
        to: Health,
        /// Human-readable summary of the votes.
        evidence: String,
    },
    RampsPaused,
    RampsResumed,
    /// A finding other than a verdict began or ended, such as a prober being cut off.
    FindingChanged {
        /// `prober aws-1`.
        about: String,
        /// `cut off`.
        finding: String,
        /// Whether the finding is now active.
        active: bool,
        /// Human-readable evidence.
        evidence: String,
    },
    /// An operator requested a new primary. Written before the command runs, so a rejection may still follow.
    DatabaseCommand {
        database: String,
        /// The command as a noun phrase, such as `a switchover of payroll to pg-b`.
        command: String,
    },
    /// A join token was given to a new prober.
    ProberInvited {
        /// For this vantage.
        vantage: Name,
        /// Expiry time.
        until: Wall,
    },
    /// A prober exchanged its token for the gossip keyring.
    ProberJoined {
        /// As this vantage.
        vantage: Name,
    },
    /// Running ramps were aborted at their current weights.
    RampsAborted,
    /// An operator overrode the probed health of a provider's API.
    ApiOverrideSet {
        provider: Name,
        /// `true` for impaired, `false` for healthy.
        impaired: bool,
        /// Expiry time.
        until: Wall,
    },
    /// An API override was cleared or expired.
    ApiOverrideEnded {
        provider: Name,
    },
    /// A server became leader in a new term.
    TermTaken {
        term: u64,
    },
    /// A server started.
    Started {
        /// Its version.
        version: String,
    },
}

record! {
    encode_decision, decode_decision, Decision, Decision, "decision";
    encode_committed_plan, decode_committed_plan, CommittedPlan, CommittedPlan, "committed plan";
    encode_entry, decode_entry, Entry, Entry, "journal entry";
}

/// The end of the chain, which the next entry must refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ChainLink {
    /// Sequence of the last entry; 0 before the first.
    pub sequence: u64,
    /// Its hash; zeros before the first.
    pub hash: [u8; 32],
}

impl Entry {
    /// The entry that follows `after`.
    #[must_use]
    pub fn following(after: &ChainLink, at: Wall, body: EntryBody) -> Self {
        Self { sequence: after.sequence + 1, at, previous_hash: after.hash, body }
    }
    /// This entry as the end of the chain.
    #[must_use]
    pub fn link(&self) -> ChainLink {
        ChainLink { sequence: self.sequence, hash: sha256(&encode_entry(self)) }
    }
}

/// A break in the hash chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the journal breaks at entry {sequence}: {kind}")]
pub struct BrokenChainError {
    /// The first entry that does not follow its predecessor.
    pub sequence: u64,
    pub kind: ChainBreak,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainBreak {
    /// The sequence number is not the next one.
    Gap { expected: u64 },
    /// The entry's `previous_hash` does not match the previous entry.
    Hash,
}
impl std::fmt::Display for ChainBreak {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Gap { expected } => write!(f, "entry {expected} is missing"),
            Self::Hash => f.write_str("the entry before it was changed"),
        }
    }
}

/// Verifies a whole journal, from its first entry.
pub fn verify_chain<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Result<(), BrokenChainError> {
    verify_chain_from(ChainLink::default(), entries).map(|_| ())
}

/// Verifies the entries that follow `after` and returns their end. Compare it with the stored end to detect truncation
/// or a changed last entry.
pub fn verify_chain_from<'a>(
    after: ChainLink,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Result<ChainLink, BrokenChainError> {
    let mut last = after;
    for entry in entries {
        let expected = last.sequence + 1;
        if entry.sequence != expected {
            return Err(BrokenChainError { sequence: entry.sequence, kind: ChainBreak::Gap { expected } });
        }
        if entry.previous_hash != last.hash {
            return Err(BrokenChainError { sequence: entry.sequence, kind: ChainBreak::Hash });
        }
        last = entry.link();
    }
    Ok(last)
}

impl Wire for MoveSummary {
    type Msg = w::MoveSummary;
    fn to_wire(&self) -> w::MoveSummary {
        let Self { class, group, kind, share, why } = self;
        w::MoveSummary {
            class: class.clone(),
            group: group.to_string(),
            kind: kind_out(*kind),
            share_bps: bps_out(*share),
            why: why.clone(),
        }
    }
    fn from_wire(
        w::MoveSummary { class, group, kind: of, share_bps, why }: w::MoveSummary,
    ) -> Result<Self, RecordError> {
        Ok(Self {
            class,
            group: name("move.group", &group)?,
            kind: kind("move.kind", of)?,
            share: bps("move.share", share_bps)?,
            why,
        })
    }
}

impl Wire for Decision {
    type Msg = w::Decision;
    fn to_wire(&self) -> w::Decision {
        let Self {
            id,
            at,
            generation,
            term,
            parent_generation,
            input,
            input_range,
            fleet,
            policy,
            planner_version,
            seed,
            output_hash,
            moves,
            summary,
        } = self;
        w::Decision {
            id: *id,
            at: at.0,
            generation: *generation,
            term: *term,
            parent_generation: *parent_generation,
            input: input.0.to_vec(),
            input_first: input_range.0,
            input_last: input_range.1,
            fleet: fleet.0.to_vec(),
            policy: policy.to_vec(),
            planner_version: planner_version.clone(),
            seed: *seed,
            output_hash: output_hash.to_vec(),
            moves: to_wire_all(moves),
            summary: summary.clone(),
        }
    }
    fn from_wire(msg: w::Decision) -> Result<Self, RecordError> {
        let w::Decision {
            id,
            at,
            generation,
            term,
            parent_generation,
            input,
            input_first,
            input_last,
            fleet,
            policy,
            planner_version,
            seed,
            output_hash,
            moves,
            summary,
        } = msg;
        Ok(Self {
            id,
            at: Wall(at),
            generation,
            term,
            parent_generation,
            input: BlobHash(hash("decision.input", &input)?),
            input_range: (input_first, input_last),
            fleet: revision("decision.fleet", &fleet)?,
            policy: hash("decision.policy", &policy)?,
            planner_version,
            seed,
            output_hash: hash("decision.output_hash", &output_hash)?,
            moves: from_wire_all(moves)?,
            summary,
        })
    }
}

impl Wire for CommittedPlan {
    type Msg = w::CommittedPlan;
    fn to_wire(&self) -> w::CommittedPlan {
        let Self { generation, term, fleet, decision, plan, fleet_blob, returning, displaced, ramps } = self;
        w::CommittedPlan {
            generation: *generation,
            term: *term,
            fleet: fleet.0.to_vec(),
            decision: *decision,
            plan: Some(plan.to_wire()),
            fleet_blob: fleet_blob.0.to_vec(),
            returning: returning.iter().map(|r| u32::from(r.0)).collect(),
            displaced: to_wire_all(displaced),
            ramps: to_wire_all(ramps),
        }
    }
    fn from_wire(msg: w::CommittedPlan) -> Result<Self, RecordError> {
        let w::CommittedPlan { generation, term, fleet, decision, plan, fleet_blob, returning, displaced, ramps } = msg;
        let region = |r| Ok::<_, RecordError>(RegionIx(narrow("committed.returning", r)?));
        Ok(Self {
            generation,
            term,
            fleet: revision("committed.fleet", &fleet)?,
            decision,
            plan: required("committed.plan", plan)?,
            fleet_blob: BlobHash(hash("committed.fleet_blob", &fleet_blob)?),
            returning: returning.into_iter().map(region).collect::<Result<_, _>>()?,
            displaced: from_wire_all(displaced)?,
            ramps: from_wire_all(ramps)?,
        })
    }
}

impl Wire for CommittedRamp {
    type Msg = w::CommittedRamp;
    fn to_wire(&self) -> w::CommittedRamp {
        let Self { class, group, kind } = self;
        w::CommittedRamp { class: class.0, group: u32::from(group.0), kind: kind_out(*kind) }
    }
    fn from_wire(w::CommittedRamp { class, group, kind: of }: w::CommittedRamp) -> Result<Self, RecordError> {
        let group = GroupIx(narrow("ramp.group", group)?);
        Ok(Self { class: ClassIx(class), group, kind: kind("ramp.kind", of)? })
    }
}

impl Wire for Entry {
    type Msg = w::Entry;
    fn to_wire(&self) -> w::Entry {
        let Self { sequence, at, previous_hash, body } = self;
        let body = match body {
            EntryBody::Decision(d) => w::entry::Body::Decision(d.to_wire()),
            EntryBody::Event(e) => w::entry::Body::Event(e.to_wire()),
        };
        w::Entry { sequence: *sequence, at: at.0, previous_hash: previous_hash.to_vec(), body: Some(body) }
    }
    fn from_wire(w::Entry { sequence, at, previous_hash, body }: w::Entry) -> Result<Self, RecordError> {
        let body = match body.ok_or_else(|| missing("entry.body"))? {
            w::entry::Body::Decision(d) => EntryBody::Decision(Decision::from_wire(d)?),
            w::entry::Body::Event(e) => EntryBody::Event(Event::from_wire(e)?),
        };
        Ok(Self { sequence, at: Wall(at), previous_hash: hash("entry.previous_hash", &previous_hash)?, body })
    }
}

fn location_out(location: &Location, service: Option<&Name>) -> w::Location {
    w::Location { location: location.to_string(), service: service.map(ToString::to_string) }
}
fn location_in(msg: Option<w::Location>) -> Result<(Location, Option<Name>), RecordError> {
    let w::Location { location: text, service } = msg.ok_or_else(|| missing("event.place"))?;
    Ok((parse_location("event.place", &text)?, service.map(|s| name("event.service", &s)).transpose()?))
}

impl Wire for Event {
    type Msg = w::Event;
    fn to_wire(&self) -> w::Event {
        let Self { subject, reason, kind, decision } = self;
        let kind = Some(event_kind_out(kind));
        w::Event { subject: subject.0.clone(), reason: reason.clone(), kind, decision: *decision }
    }
    fn from_wire(w::Event { subject, reason, kind, decision }: w::Event) -> Result<Self, RecordError> {
        let kind = event_kind(kind.ok_or_else(|| missing("event.kind"))?)?;
        Ok(Self { subject: Principal(subject), reason, kind, decision })
    }
}

fn event_kind_out(kind: &EventKind) -> w::event::Kind {
    use w::event::Kind as K;
    match kind {
        EventKind::DrainRequested { id, location, service, until } => K::DrainRequested(w::DrainRequested {
            id: *id,
            location: Some(location_out(location, service.as_ref())),
            until: until.map(|t| t.0),
        }),
        EventKind::Restored { location, service } => K::Restored(location_out(location, service.as_ref())),
        EventKind::DrainExpired { id, location, service } => {
            K::DrainExpired(w::DrainEnded { id: *id, location: Some(location_out(location, service.as_ref())) })
        }
        EventKind::AutomationPaused { kind, until } => {
            K::AutomationPaused(w::AutomationPaused { kind: kind_out(*kind), until: until.map(|t| t.0) })
        }
        EventKind::AutomationResumed { kind } => K::AutomationResumed(kind_out(*kind)),
        EventKind::ConfigReloaded { from, to, yes_remove, accept_gap, gaps } => {
            let (from, to) = (from.0.to_vec(), to.0.to_vec());
            let (yes_remove, accept_gap) = (*yes_remove, *accept_gap);
            K::ConfigReloaded(w::ConfigReloaded { from, to, yes_remove, accept_gap, gaps: gaps.clone() })
        }
        EventKind::Refused { request, why } => K::Refused(w::Refused { request: request.clone(), why: why.clone() }),
        EventKind::Acked { node, resource_type, version, generation } => K::Acked(w::Acked {
            node: node.clone(),
            resource_type: resource_type.clone(),
            version: version.clone(),
            generation: *generation,
        }),
        EventKind::Nacked { node, resource_type, version, message } => K::Nacked(w::Nacked {
            node: node.clone(),
            resource_type: resource_type.clone(),
            version: version.clone(),
            message: message.clone(),
        }),
        EventKind::AlarmRaised { alarm } => K::AlarmRaised(alarm.clone()),
        EventKind::AlarmCleared { alarm } => K::AlarmCleared(alarm.clone()),
        EventKind::FindingChanged { about, finding, active, evidence } => K::FindingChanged(w::FindingChanged {
            about: about.clone(),
            finding: finding.clone(),
            active: *active,
            evidence: evidence.clone(),
        }),
        EventKind::VerdictChanged { subject, from, to, evidence } => {
            let (from, to) = (health_out(*from), health_out(*to));
            K::VerdictChanged(w::VerdictChanged { subject: subject.clone(), from, to, evidence: evidence.clone() })
        }
        EventKind::ProberInvited { vantage, until } => {
            K::ProberInvited(w::ProberInvited { vantage: vantage.to_string(), until: until.0 })
        }
        EventKind::ProberJoined { vantage } => K::ProberJoined(vantage.to_string()),
        EventKind::DatabaseCommand { database, command } => {
            K::DatabaseCommand(w::DatabaseCommand { database: database.clone(), command: command.clone() })
        }
        EventKind::RampsPaused => K::RampsPaused(w::Nothing {}),
        EventKind::RampsResumed => K::RampsResumed(w::Nothing {}),
        EventKind::RampsAborted => K::RampsAborted(w::Nothing {}),
        EventKind::ApiOverrideSet { provider, impaired, until } => {
            K::ApiOverrideSet(w::ApiOverrideSet { provider: provider.to_string(), impaired: *impaired, until: until.0 })
        }
        EventKind::ApiOverrideEnded { provider } => K::ApiOverrideEnded(provider.to_string()),
        EventKind::RolloutMoved { id, to, edge, stage, message } => {
            let (to, edge, message) = (to.0.to_vec(), edge.clone(), message.clone());
            K::RolloutMoved(w::RolloutMoved { id: *id, to, edge, stage: stage_out(*stage), message })
        }
        EventKind::TermTaken { term } => K::TermTaken(*term),
        EventKind::Started { version } => K::Started(version.clone()),
    }
}

fn event_kind(msg: w::event::Kind) -> Result<EventKind, RecordError> {
    use w::event::Kind as K;
    Ok(match msg {
        K::DrainRequested(w::DrainRequested { id, location, until }) => {
            let (location, service) = location_in(location)?;
            EventKind::DrainRequested { id, location, service, until: until.map(Wall) }
        }
        K::Restored(location) => {
            let (location, service) = location_in(Some(location))?;
            EventKind::Restored { location, service }
        }
        K::DrainExpired(w::DrainEnded { id, location }) => {
            let (location, service) = location_in(location)?;
            EventKind::DrainExpired { id, location, service }
        }
        K::AutomationPaused(w::AutomationPaused { kind: of, until }) => {
            EventKind::AutomationPaused { kind: kind("event.kind", of)?, until: until.map(Wall) }
        }
        K::AutomationResumed(of) => EventKind::AutomationResumed { kind: kind("event.kind", of)? },
        K::ConfigReloaded(w::ConfigReloaded { from, to, yes_remove, accept_gap, gaps }) => {
            let (from, to) = (revision("event.from", &from)?, revision("event.to", &to)?);
            EventKind::ConfigReloaded { from, to, yes_remove, accept_gap, gaps }
        }
        K::Refused(w::Refused { request, why }) => EventKind::Refused { request, why },
        K::Acked(w::Acked { node, resource_type, version, generation }) => {
            EventKind::Acked { node, resource_type, version, generation }
        }
        K::Nacked(w::Nacked { node, resource_type, version, message }) => {
            EventKind::Nacked { node, resource_type, version, message }
        }
        K::AlarmRaised(alarm) => EventKind::AlarmRaised { alarm },
        K::AlarmCleared(alarm) => EventKind::AlarmCleared { alarm },
        K::FindingChanged(w::FindingChanged { about, finding, active, evidence }) => {
            EventKind::FindingChanged { about, finding, active, evidence }
        }
        K::VerdictChanged(w::VerdictChanged { subject, from, to, evidence }) => EventKind::VerdictChanged {
            subject,
            from: health("event.from", from)?,
            to: health("event.to", to)?,
            evidence,
        },
        K::ProberInvited(w::ProberInvited { vantage, until }) => {
            EventKind::ProberInvited { vantage: name("event.vantage", &vantage)?, until: Wall(until) }
        }
        K::ProberJoined(vantage) => EventKind::ProberJoined { vantage: name("event.vantage", &vantage)? },
        K::DatabaseCommand(w::DatabaseCommand { database, command }) => {
            EventKind::DatabaseCommand { database, command }
        }
        K::RampsPaused(w::Nothing {}) => EventKind::RampsPaused,
        K::RampsResumed(w::Nothing {}) => EventKind::RampsResumed,
        K::RampsAborted(w::Nothing {}) => EventKind::RampsAborted,
        K::ApiOverrideSet(w::ApiOverrideSet { provider, impaired, until }) => {
            EventKind::ApiOverrideSet { provider: name("event.provider", &provider)?, impaired, until: Wall(until) }
        }
        K::ApiOverrideEnded(provider) => EventKind::ApiOverrideEnded { provider: name("event.provider", &provider)? },
        K::RolloutMoved(w::RolloutMoved { id, to, edge, stage: number, message }) => {
            let (to, stage) = (revision("event.to", &to)?, stage("event.stage", number)?);
            EventKind::RolloutMoved { id, to, edge, stage, message }
        }
        K::TermTaken(term) => EventKind::TermTaken { term },
        K::Started(version) => EventKind::Started { version },
    })
}
