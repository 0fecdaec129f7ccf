//! Events for the operator API: the latest in memory, plus a channel for new ones.
//!
//! The leader emits its controller's events and a follower emits the journal's. No event is emitted twice.

use crate::runtime::lock;
use std::collections::VecDeque;
use std::sync::Mutex;
use tidegate_api::tokens::hex;
use tidegate_api::{self as api, EventLine};
use tidegate_controller::{EventNotification, notification_from_entry};
use tidegate_store::record::{Decision, Entry, MoveSummary};
use tokio::sync::broadcast;

/// Number of events kept in memory. Older ones are in the journal.
const CAPACITY: usize = 4_096;
/// A subscriber that lags by this many events is disconnected.
const MAX_SUBSCRIBER_LAG: usize = 1_024;

#[derive(Debug)]
pub struct Events {
    recent: Mutex<VecDeque<EventLine>>,
    follow: broadcast::Sender<EventLine>,
}

impl Default for Events {
    fn default() -> Self {
        Self { recent: Mutex::default(), follow: broadcast::channel(MAX_SUBSCRIBER_LAG).0 }
    }
}

impl Events {
    /// Logs an event and broadcasts it. On a follower, only journaled events are broadcast.
    pub fn emit(&self, event: EventNotification, is_leader: bool) {
        let line = line(event);
        let decision = line.decision.unwrap_or(0);
        let by = line.by.as_deref().unwrap_or("");
        tracing::info!(target: "tidegate::event", kind = line.kind, decision, by, about = line.about, "{}", line.text);
        let is_journaled = line.sequence > 0;
        if is_journaled || is_leader {
            self.push(&mut lock(&self.recent), line);
        }
    }

    fn push(&self, recent: &mut VecDeque<EventLine>, line: EventLine) {
        if recent.len() >= CAPACITY {
            recent.pop_front();
        }
        recent.push_back(line.clone());
        // There may be no subscribers.
        let _ = self.follow.send(line);
    }

    /// Merges journal entries in order, skipping those already emitted. Drops events that were emitted but never
    /// journaled because another server took over.
    pub fn fill(&self, entries: &[Entry]) {
        let mut recent = lock(&self.recent);
        for line in entries.iter().map(event_line) {
            let cached = recent.iter().rfind(|event| event.sequence == line.sequence);
            let is_emitted = cached.is_some_and(|cached| cached.at_ms == line.at_ms && cached.text == line.text);
            if !is_emitted {
                recent.retain(|event| event.sequence < line.sequence);
                self.push(&mut recent, line);
            }
        }
    }

    /// Returns all events in memory and a receiver for exactly the events after them.
    #[must_use]
    pub fn all(&self) -> (Vec<EventLine>, broadcast::Receiver<EventLine>) {
        let recent = lock(&self.recent);
        (recent.iter().cloned().collect(), self.follow.subscribe())
    }
}

/// Converts a journal entry to the event that was originally emitted.
#[must_use]
pub fn event_line(entry: &Entry) -> EventLine {
    line(notification_from_entry(entry))
}

fn move_message(m: &MoveSummary) -> String {
    let MoveSummary { class, group, kind, share, why } = m;
    format!("{}: {share} of {class} at {group} moves: {why}", kind.as_str())
}

/// The details of a decision that are available without replay.
#[must_use]
pub fn decision_head(decision: &Decision) -> api::DecisionDetail {
    let Decision { id, at, generation, .. } = *decision;
    api::DecisionDetail {
        api_version: api::VERSION.to_owned(),
        line: api::DecisionLine { id, at_ms: at.0, generation, summary: decision.summary.clone() },
        moves: decision.moves.iter().map(move_message).collect(),
        term: decision.term,
        fleet: hex(&decision.fleet.0),
        policy: hex(&decision.policy),
        planner: decision.planner_version.clone(),
        input: decision.input.to_string(),
        output: hex(&decision.output_hash),
        verdicts: Vec::new(),
        locations: Vec::new(),
        acked_after_ms: None,
        same_planner: true,
    }
}

fn line(event: EventNotification) -> EventLine {
    let EventNotification { sequence, at, mono, decision, kind, about, by, text } = event;
    EventLine { sequence, at_ms: at.0, mono_ns: mono.0, kind: kind.to_owned(), decision, about, by, text }
}
