//! Renders each journal entry as one sentence, for the log, the CLI and the console.

use crate::record::audit::{AuditRecord, ClassUses};
use crate::record::journal::{Decision, Entry, EntryBody, Event, EventKind, MoveSummary};
use crate::record::named::Location;
use std::collections::BTreeSet;
use tidegate_domain::{Health, Name, Revision, RolloutStage, Wall};
use time::OffsetDateTime;

/// Formats a time as `2026-03-01 08:00:00 UTC`.
fn format_utc(at: Wall) -> String {
    let Ok(utc) = OffsetDateTime::from_unix_timestamp(at.0.div_euclid(1000)) else {
        return format!("{} ms since 1970", at.0);
    };
    format!("{} {:02}:{:02}:{:02} UTC", utc.date(), utc.hour(), utc.minute(), utc.second())
}

fn until(at: Option<Wall>) -> String {
    at.map_or_else(String::new, |at| format!(" until {}", format_utc(at)))
}
fn scope(location: &Location, service: Option<&Name>) -> String {
    service.map_or_else(|| location.to_string(), |service| format!("{location} for {service}"))
}
fn ending(lifted: &[String]) -> String {
    if lifted.is_empty() { String::new() } else { format!(", ending {}", lifted.join(", ")) }
}
fn rollout(who: &str, id: u64, to: &Revision, edge: &str, stage: RolloutStage, message: &str) -> String {
    match stage {
        RolloutStage::CanarySent => format!("{who} sent configuration {to} to canary edge {edge} (rollout {id})"),
        RolloutStage::CanaryRunning => format!("Edge {edge} accepted configuration {to} of rollout {id}: {message}"),
        RolloutStage::Complete => format!("Configuration {to} of rollout {id} was promoted to all edges: {message}"),
        RolloutStage::RolledBack => {
            format!("Configuration {to} of rollout {id} was rolled back at edge {edge}: {message}")
        }
    }
}
fn health_label(health: Health) -> &'static str {
    match health {
        Health::Healthy => "healthy",
        Health::Degraded => "degraded",
        Health::Down => "down",
        Health::Unknown => "unknown",
    }
}

impl Entry {
    /// Describes the entry in one sentence, without its time.
    #[must_use]
    pub fn sentence(&self) -> String {
        match &self.body {
            EntryBody::Decision(decision) => decision.sentence(),
            EntryBody::Event(event) => event.sentence(),
        }
    }
}

impl Decision {
    /// Describes the decision in one sentence.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { id, generation, moves, .. } = self;
        match moves.as_slice() {
            [] => format!("Decision {id} committed generation {generation} without moving anything."),
            [first, rest @ ..] => {
                let more = match rest.len() {
                    0 => String::new(),
                    1 => " and 1 more move".to_owned(),
                    n => format!(" and {n} more moves"),
                };
                let MoveSummary { class, group, share, why, .. } = first;
                let kind = first.kind.as_str();
                format!(
                    "Decision {id} committed generation {generation}: {share} of {class} at {group} moved ({kind}: \
                     {why}){more}."
                )
            }
        }
    }
}

/// The guards that a reload overrode, and the failure scenarios that it left unprotected.
fn overrides(yes_remove: bool, accept_gap: bool, gaps: &[String]) -> String {
    let remove = if yes_remove { ", with --yes-remove" } else { "" };
    let gap = if accept_gap { ", with --accept-gap" } else { "" };
    let unprotected = if gaps.is_empty() { String::new() } else { format!(" (not protected: {})", gaps.join("; ")) };
    format!("{remove}{gap}{unprotected}")
}

fn audit(who: &str, record: &AuditRecord) -> String {
    match record {
        AuditRecord::InUse { classes, .. } if classes.is_empty() => {
            "In use: no managed pods, databases or backups".to_owned()
        }
        AuditRecord::InUse { classes, .. } => {
            let classes: Vec<String> = classes.iter().map(class_uses).collect();
            format!("In use: {}", classes.join("; "))
        }
        AuditRecord::Widened { revision, changes, canary_edge } => {
            let extent = canary_edge.as_ref().map_or_else(String::new, |edge| format!(" at canary edge {edge}"));
            format!("{who} widened residency{extent} with configuration {revision} ({})", changes.join("; "))
        }
        AuditRecord::ApprovalRequested { request, description, reason } => {
            format!("{who} asked a second admin to approve {description} as request {request}: {reason}")
        }
        AuditRecord::ApprovalRejected { request, requested_by, reason } => {
            format!("{who} rejected request {request} of {requested_by}: {reason}")
        }
        AuditRecord::ApprovalGiven { request, requested_by } => {
            format!("{who} approved request {request} of {requested_by}")
        }
        AuditRecord::Incident(incident) => incident.describe(),
        AuditRecord::Leaderless { since_ms } => {
            format!("The previous leader was last seen at {}", format_utc(Wall(*since_ms)))
        }
        AuditRecord::TokenCreated { token, id, grant, until_ms, reason } => {
            let expiry = match until_ms {
                Some(until) => format!("until {}", format_utc(Wall(*until))),
                None => "without expiry".to_owned(),
            };
            format!("{who} created {token} (ID {id}) as {grant} {expiry}: {reason}")
        }
        AuditRecord::TokenRevoked { token, id, reason } => format!("{who} revoked {token} (ID {id}): {reason}"),
        AuditRecord::TokenResumed { token, id, reason } => format!("{who} resumed {token} (ID {id}): {reason}"),
        AuditRecord::TokenServerForgotten { server, reason } => {
            format!("{who} attested that server {server} no longer runs and accepts no token: {reason}")
        }
        AuditRecord::RunGranted(grant) => {
            let verb = if grant.is_observed { "would have gone" } else { "went" };
            let place = format!("cluster {} in {}", grant.cluster, grant.country);
            format!("run {} of {} {verb} to {place}: {}", grant.run, grant.placement, grant.why)
        }
        AuditRecord::RunAttested { placement, run, cluster, reason } => {
            format!("{who} attested that run {run} of {placement} has stopped in cluster {cluster}: {reason}")
        }
        AuditRecord::EvacuationAttested { evacuation, statements } => {
            format!("{who} attested for the evacuation {evacuation} that {}", statements.join("; "))
        }
        AuditRecord::BackupTaken { server, at_ms } => {
            format!("{who} requested a backup of the store from {server} at {}", format_utc(Wall(*at_ms)))
        }
    }
}

/// For example `payroll/eu has databases in DE, pods in NL`.
fn class_uses(ClassUses { class, uses }: &ClassUses) -> String {
    let mut parts = BTreeSet::new();
    for used in uses {
        let country = used.country.as_deref().unwrap_or("an unknown country");
        let nodes = if used.is_foreign_node { " on a forbidden node" } else { "" };
        parts.insert(format!("{}{nodes} in {country}", used.kind.plural()));
    }
    if parts.is_empty() {
        return format!("{class} has nothing");
    }
    format!("{class} has {}", Vec::from_iter(parts).join(", "))
}

impl Event {
    /// Describes the event, its actor and its reason in one sentence.
    #[must_use]
    pub fn sentence(&self) -> String {
        let who = &self.subject.0;
        let because = if self.reason.is_empty() { String::new() } else { format!(": {}", self.reason) };
        let what = match &self.kind {
            EventKind::DrainRequested { id, location, service, until: end, break_glass } => {
                let how = if *break_glass { " with break-glass" } else { "" };
                format!("{who} asked to drain {}{}{how} (drain {id})", scope(location, service.as_ref()), until(*end))
            }
            EventKind::Restored { location, service, lifted } => {
                format!("{who} restored {}{}", scope(location, service.as_ref()), ending(lifted))
            }
            EventKind::DrainExpired { id, location, service } => {
                format!("Drain {id} of {} expired", scope(location, service.as_ref()))
            }
            EventKind::AutomationPaused { kind, until: end } => {
                format!("{who} paused {} moves{}", kind.as_str(), until(*end))
            }
            EventKind::AutomationResumed { kind } => format!("{who} resumed {} moves", kind.as_str()),
            EventKind::ConfigReloaded { from, to, yes_remove, accept_gap, gaps } => {
                let overrides = overrides(*yes_remove, *accept_gap, gaps);
                // A revision does not cover the policy.
                if from == to {
                    format!("{who} replaced the policy of configuration {to}{overrides}")
                } else {
                    format!("{who} replaced configuration {from} by {to}{overrides}")
                }
            }
            EventKind::RolloutMoved { id, to, edge, stage, message } => rollout(who, *id, to, edge, *stage, message),
            EventKind::Refused { request, why } => {
                let given = if because.is_empty() { because } else { format!(" (reason given{because})") };
                return format!("{who} was refused {request}{given}: {why}.");
            }
            // In an entry for all edges, `version` holds the delay, such as "23 ms after decision 2".
            EventKind::Acked { node, resource_type, version, generation } if resource_type == "ADS" => {
                format!("{node} accepted generation {generation}, {version}")
            }
            EventKind::Acked { node, resource_type, version, generation } => {
                format!("{node} accepted {resource_type} version {version} of generation {generation}")
            }
            EventKind::Nacked { node, resource_type, version, message } => {
                format!("{node} refused {resource_type} version {version}, saying \"{message}\"")
            }
            EventKind::AlarmRaised { alarm } => format!("Alarm: {alarm}"),
            EventKind::AlarmCleared { alarm } => format!("Alarm over: {alarm}"),
            EventKind::VerdictChanged { subject, from, to, evidence } => match (health_label(*from), health_label(*to))
            {
                (_, health) if from == to => format!("{subject} is {health} ({evidence})"),
                (before, after) => format!("{subject} went from {before} to {after} ({evidence})"),
            },
            EventKind::FindingChanged { about, finding, active: true, evidence } => {
                format!("{about} is {finding} ({evidence})")
            }
            EventKind::FindingChanged { about, finding, .. } => format!("{about} is no longer {finding}"),
            EventKind::ProberInvited { vantage, until: end } => {
                format!("{who} made a join token for vantage {vantage}{}", until(Some(*end)))
            }
            EventKind::ProberJoined { vantage } => format!("vantage {vantage} joined with its join token"),
            EventKind::DatabaseCommand { command, .. } | EventKind::VolumeCommand { command, .. } => {
                format!("{who} requested {command}")
            }
            EventKind::CellChanged { message } => message.clone(),
            EventKind::RampsPaused => format!("{who} paused the ramps"),
            EventKind::RampsResumed => format!("{who} resumed the ramps"),
            EventKind::RampsAborted => format!("{who} aborted the running ramps"),
            EventKind::ApiOverrideSet { provider, impaired, until: end } => {
                let state = if *impaired { "impaired" } else { "healthy" };
                format!("{who} marked the API of {provider} as {state}{}", until(Some(*end)))
            }
            EventKind::ApiOverrideEnded { provider } => {
                format!("{who} ended the override for the API of {provider}; probes determine its health again")
            }
            EventKind::TermTaken { term } => format!("{who} became leader in term {term}"),
            EventKind::Started { version } => format!("{who} started, version {version}"),
            EventKind::Audit(record) => audit(who, record),
        };
        format!("{what}{because}.")
    }
}
