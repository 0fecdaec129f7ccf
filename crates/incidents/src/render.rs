//! Converts incident records and journal entries to the API's types.

use crate::lines::incident_in;
use crate::selection::Selected;
use crate::subjects::to_reference;
use std::cmp::Reverse;
use tidegate_api::incidents::{IncidentImpact, IncidentLine, IncidentService, TimelineEntry, TimelineKind};
use tidegate_api::problems::ProblemSeverity;
use tidegate_api::render::{counted, short_summary};
use tidegate_api::tokens::RESERVED_SUBJECTS;
use tidegate_domain::Bps;
use tidegate_store::record::{Entry, EntryBody, IncidentRecord, ServiceFailures};

pub(crate) fn incident_line(record: &IncidentRecord) -> IncidentLine {
    let is_open = record.is_open();
    IncidentLine {
        id: record.id.clone(),
        title: record.title.clone(),
        cause: record.cause.clone(),
        severity: if record.is_critical { ProblemSeverity::Critical } else { ProblemSeverity::Major },
        started_ms: record.started_ms,
        detected_ms: record.detected_ms,
        ended_ms: if is_open { None } else { Some(record.at_ms) },
        updated_ms: record.at_ms,
        impact: impact(record),
        problems: if is_open { record.problems.clone() } else { Vec::new() },
        references: record.subjects.iter().filter_map(to_reference).collect(),
    }
}

fn impact(record: &IncidentRecord) -> IncidentImpact {
    let convert = |failures: &ServiceFailures| IncidentService {
        service: failures.service.clone(),
        peak_error_bps: failures.peak_error_bps,
        failed_requests: failures.milli_failed.div_ceil(1_000),
    };
    let mut services: Vec<IncidentService> = record.failures.iter().map(convert).collect();
    services.sort_by_key(|service| Reverse(service.failed_requests));
    let Some(worst) = services.first() else {
        // The problem's text is in the present tense.
        let prefix = if record.is_open() { "" } else { "At the time: " };
        return IncidentImpact { summary: format!("{prefix}{}", record.effect), services };
    };
    let failed = services.iter().map(|service| service.failed_requests).fold(0, u64::saturating_add);
    let requests = counted(usize::try_from(failed).unwrap_or(usize::MAX), "request");
    let whose = if services.len() == 1 { worst.service.clone() } else { counted(services.len(), "service") };
    let retries = if record.counts_retries { ", counting retries" } else { "" };
    let peak = Bps::clamped(u64::from(worst.peak_error_bps));
    let summary = format!(
        "About {requests} to {whose} failed{retries}. At the peak, {peak} of the requests to {} failed.",
        worst.service
    );
    IncidentImpact { summary, services }
}

pub(crate) fn first_symptom(record: &IncidentRecord) -> TimelineEntry {
    let text = format!("{}.", record.first_symptom);
    TimelineEntry {
        at_ms: record.started_ms,
        kind: TimelineKind::Symptom,
        text,
        by: None,
        sequence: None,
        decision: None,
    }
}

pub fn timeline_entry(selected: Selected, entry: &Entry) -> TimelineEntry {
    let Selected { sequence, at_ms, kind } = selected;
    let mut shown =
        TimelineEntry { at_ms, kind, text: String::new(), by: None, sequence: Some(sequence), decision: None };
    match &entry.body {
        EntryBody::Decision(decision) => {
            shown.text = format!("Decision {}: {}.", decision.id, short_summary(decision.id, &decision.summary));
            shown.decision = Some(decision.id);
        }
        EntryBody::Event(event) => {
            shown.text = match incident_in(entry) {
                Some(record) if record.is_open() => format!("{}. {}", record.title, record.cause),
                Some(_) => "Tidegate no longer sees the problem.".to_owned(),
                None => event.sentence(),
            };
            if !RESERVED_SUBJECTS.contains(&event.subject.0.as_str()) && kind != TimelineKind::Server {
                shown.by = Some(event.subject.0.clone());
            }
            if kind == TimelineKind::Acknowledgement {
                shown.decision = event.decision;
            }
        }
    }
    shown
}
