//! Answers the API's queries from an [`Index`].
//!
//! The index does not hold the journal's entries. A query that shows entries therefore returns a [`Selection`], which
//! the caller reads from the store.

use crate::index::{INCIDENTS_MAX, Index};
use crate::scope::{Scope, Topology};
use crate::selection::{self, Period, Selection};
use crate::subjects::{SERVICE, subject};
use crate::{markdown, render};
use std::cmp::Reverse;
use tidegate_api::VERSION;
use tidegate_api::incidents::{IncidentDetail, Incidents, TimelineEntry};
use tidegate_store::record::IncidentRecord;

/// Lists the open incidents, then the others, each newest first.
pub fn list(index: &Index, limit: usize) -> Incidents {
    let mut all: Vec<&IncidentRecord> = index.records().filter(|record| record.merged_into.is_none()).collect();
    all.sort_by_key(|record| (!record.is_open(), Reverse(record.started_ms)));
    let limit = limit.clamp(1, INCIDENTS_MAX);
    let omitted = u32::try_from(all.len().saturating_sub(limit)).unwrap_or(u32::MAX);
    let incidents = all.into_iter().take(limit).map(render::incident_line).collect();
    Incidents { api_version: VERSION.to_owned(), incidents, omitted }
}

/// Selects the entries of one incident's timeline.
pub fn timeline(index: &Index, record: &IncidentRecord, topology: Topology<'_>) -> Selection {
    let scope = Scope::new(&record.subjects, topology);
    selection::timeline(index, record, &scope, topology)
}

/// Describes an incident, given the entries that [`timeline`] selected and the number that it omitted.
pub fn detail(record: &IncidentRecord, mut timeline: Vec<TimelineEntry>, omitted: u32) -> IncidentDetail {
    let earlier = timeline.partition_point(|entry| entry.at_ms < record.started_ms);
    timeline.insert(earlier, render::first_symptom(record));

    let incident = render::incident_line(record);
    let markdown = markdown::document(&incident, &timeline, omitted);
    IncidentDetail { api_version: VERSION.to_owned(), incident, timeline, omitted, markdown }
}

/// Selects the markers for the chart of one service, or of the whole fleet.
pub fn markers(index: &Index, period: Period, service: Option<&str>, topology: Topology<'_>) -> Selection {
    let scope = service.map(|service| Scope::new(&[subject(SERVICE, service)], topology));
    selection::markers(index, period, scope.as_ref(), topology)
}
