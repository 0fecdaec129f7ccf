//! Classifies journal entries for timelines: of what kind each one is, and what it concerns.

use crate::subjects::{DATABASE, EDGE, WORKLOAD, subject};
use std::collections::BTreeSet;
use tidegate_api::incidents::TimelineKind;
use tidegate_domain::Scope;
use tidegate_store::record::journal_text::FindingTopic;
use tidegate_store::record::{
    AuditRecord, Decision, Entry, EntryBody, EventKind, IncidentRecord, IncidentStep, IncidentSubject, Location,
};

/// A decision lists at most this many of its moves, so a full list may lack services.
const LISTED_MOVES_MAX: usize = 128;

/// A journal entry without its text, which stays in the store.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) sequence: u64,
    pub(crate) at_ms: i64,
    /// Verdicts on endpoints are still `Verdict` here, because only the fleet tells their names from providers'.
    pub(crate) kind: TimelineKind,
    pub(crate) topic: Topic,
    /// The decision that the entry is, led to, or acknowledges.
    pub(crate) decision: Option<u64>,
}

#[derive(Debug)]
pub(crate) enum Topic {
    Fleet,
    /// A provider, region or endpoint, for one service or for all.
    Location {
        name: String,
        service: Option<String>,
    },
    Services(Vec<String>),
    /// A database, an edge or a workload.
    Subject(IncidentSubject),
    /// An operator's request that changed nothing, and so cannot have caused a later incident.
    NoChange,
    /// The entry matters only beside another entry of the same decision.
    SameDecision,
    /// The incident with this ID.
    Incident(String),
}

type Classified = (TimelineKind, Topic);

impl Line {
    /// `None` for an entry that no timeline shows.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let ((kind, topic), decision) = match &entry.body {
            EntryBody::Decision(decision) => ((TimelineKind::Move, decision_topic(decision)), Some(decision.id)),
            EntryBody::Event(event) => (classify(&event.kind)?, event.decision),
        };
        let at_ms = incident_in(entry).map_or(entry.at.0, |record| record.at_ms);
        Some(Self { sequence: entry.sequence, at_ms, kind, topic, decision })
    }
}

pub(crate) fn incident_in(entry: &Entry) -> Option<&IncidentRecord> {
    let EntryBody::Event(event) = &entry.body else { return None };
    let EventKind::Audit(AuditRecord::Incident(record)) = &event.kind else { return None };
    Some(record.as_ref())
}

fn decision_topic(decision: &Decision) -> Topic {
    if decision.moves.is_empty() {
        return Topic::SameDecision;
    }
    if decision.moves.len() >= LISTED_MOVES_MAX {
        return Topic::Fleet;
    }
    let services: BTreeSet<&str> = decision.moves.iter().filter_map(|moved| moved.class.split('/').next()).collect();
    Topic::Services(services.into_iter().map(str::to_owned).collect())
}

fn location(name: &str) -> Topic {
    match name.strip_prefix(Scope::GROUP_PREFIX) {
        Some(group) => Topic::Subject(subject(EDGE, group)),
        None => Topic::Location { name: name.to_owned(), service: None },
    }
}

fn classify(kind: &EventKind) -> Option<Classified> {
    let classified = match kind {
        EventKind::VerdictChanged { subject: name, .. } => (TimelineKind::Verdict, location(name)),
        EventKind::FindingChanged { about, .. } => classify_finding(FindingTopic::parse(about)?),
        EventKind::Acked { .. } => (TimelineKind::Acknowledgement, Topic::SameDecision),
        EventKind::Nacked { .. } => (TimelineKind::Acknowledgement, Topic::Fleet),
        EventKind::ConfigReloaded { .. } | EventKind::RolloutMoved { .. } => (TimelineKind::Rollout, Topic::Fleet),
        EventKind::DrainRequested { location: drained, service, .. }
        | EventKind::Restored { location: drained, service, .. }
        | EventKind::DrainExpired { location: drained, service, .. } => {
            let service = service.as_ref().map(ToString::to_string);
            let topic = match drained {
                Location::Provider(name) | Location::Endpoint(name) => {
                    Topic::Location { name: name.to_string(), service }
                }
                Location::Region(name) => Topic::Location { name: name.to_string(), service },
                Location::Group(_) => service.map_or(Topic::Fleet, |service| Topic::Services(vec![service])),
            };
            (TimelineKind::Drain, topic)
        }
        EventKind::AutomationPaused { .. }
        | EventKind::AutomationResumed { .. }
        | EventKind::RampsPaused
        | EventKind::RampsResumed
        | EventKind::RampsAborted
        | EventKind::CellChanged { .. }
        | EventKind::DatabaseCommand { .. }
        | EventKind::VolumeCommand { .. }
        | EventKind::ProberInvited { .. }
        | EventKind::ApiOverrideSet { .. }
        | EventKind::ApiOverrideEnded { .. } => (TimelineKind::Action, Topic::Fleet),
        EventKind::Refused { .. } => (TimelineKind::Action, Topic::NoChange),
        EventKind::TermTaken { .. } | EventKind::Started { .. } => (TimelineKind::Server, Topic::Fleet),
        EventKind::Audit(record) => classify_record(record)?,
        // A serious alarm is a problem, so the incident's own records describe it.
        EventKind::AlarmRaised { .. } | EventKind::AlarmCleared { .. } | EventKind::ProberJoined { .. } => return None,
    };
    Some(classified)
}

fn classify_finding(topic: FindingTopic<'_>) -> Classified {
    match topic {
        FindingTopic::Database(name) => (TimelineKind::Database, Topic::Subject(subject(DATABASE, name))),
        FindingTopic::Volumes { workload } => (TimelineKind::Move, Topic::Subject(subject(WORKLOAD, workload))),
        FindingTopic::Drill { location: name } => (TimelineKind::Drain, location(name)),
        FindingTopic::Service(name) => (TimelineKind::Verdict, Topic::Services(vec![name.to_owned()])),
        FindingTopic::Region(name)
        | FindingTopic::Endpoint(name)
        | FindingTopic::ProviderApi(name)
        | FindingTopic::Path { to: name } => (TimelineKind::Verdict, location(name)),
        FindingTopic::ServiceInRegion { service, region } => {
            (TimelineKind::Verdict, Topic::Location { name: region.to_owned(), service: Some(service.to_owned()) })
        }
    }
}

fn classify_record(record: &AuditRecord) -> Option<Classified> {
    match record {
        AuditRecord::Incident(incident) => {
            let kind = match incident.step {
                IncidentStep::Opened | IncidentStep::Changed => TimelineKind::Diagnosis,
                IncidentStep::Recovered => TimelineKind::Recovery,
                IncidentStep::Continues | IncidentStep::Merged => return None,
            };
            Some((kind, Topic::Incident(incident.id.clone())))
        }
        AuditRecord::InUse { .. } => None,
        // A first grant is routine.
        AuditRecord::RunGranted(grant) => (grant.attempt > 1).then_some((TimelineKind::Action, Topic::NoChange)),
        AuditRecord::RunAttested { .. } | AuditRecord::EvacuationAttested { .. } => {
            Some((TimelineKind::Action, Topic::NoChange))
        }
        AuditRecord::Leaderless { .. } => Some((TimelineKind::Server, Topic::Fleet)),
        AuditRecord::ApprovalRequested { .. } | AuditRecord::ApprovalRejected { .. } => {
            Some((TimelineKind::Action, Topic::NoChange))
        }
        AuditRecord::Widened { .. }
        | AuditRecord::BackupTaken { .. }
        | AuditRecord::ApprovalGiven { .. }
        | AuditRecord::TokenCreated { .. }
        | AuditRecord::TokenRevoked { .. }
        | AuditRecord::TokenResumed { .. }
        | AuditRecord::TokenServerForgotten { .. } => Some((TimelineKind::Action, Topic::Fleet)),
    }
}
