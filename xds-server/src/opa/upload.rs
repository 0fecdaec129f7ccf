//! Sends the leader's decisions to a decision-log service. It reads snapshots and the journal, so the controller never
//! waits for it.
//!
//! While the service fails, up to 32 MiB of events wait in memory, and then the oldest are dropped. A restart loses
//! them, and with a `tick` under 250 ms some economics answers are not exported. A new leader sends recent events
//! again.

use super::decision_log::{ActivePolicy, DecisionEvent};
use super::{Basis, Opa, backoff};
use crate::runtime::lock;
use crate::runtime::outbound::{self, Service, StatusError};
use anyhow::Result;
use flate2::write::GzEncoder;
use reqwest::StatusCode;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};
use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{Model, history};
use tokio::time::sleep;

/// Maximum bytes of queued events. Beyond it, the oldest are dropped.
pub(super) const QUEUE_MAX: usize = 32 << 20;
/// An upload ends with the event that reaches this many bytes, before compression.
const BATCH_BYTES: usize = 256 << 10;
/// Planner decisions that a new leader sends again, because the previous one may not have uploaded them.
const RESENT: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Serialised events that wait for their upload, oldest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    events: VecDeque<String>,
    bytes: usize,
    pub(super) dropped: u64,
    /// Why the last upload failed.
    pub(super) error: Option<String>,
}

impl Queue {
    pub(super) fn push(&mut self, event: String) {
        self.bytes += event.len();
        self.events.push_back(event);
        while self.bytes > QUEUE_MAX && !self.events.is_empty() {
            self.pop();
            self.dropped += 1;
        }
    }

    fn pop(&mut self) -> Option<String> {
        let event = self.events.pop_front()?;
        self.bytes -= event.len();
        Some(event)
    }

    /// Removes the oldest events, up to the one that reaches [`BATCH_BYTES`].
    pub(super) fn batch(&mut self) -> Vec<String> {
        let bytes_to_leave = self.bytes.saturating_sub(BATCH_BYTES);
        let mut batch = Vec::new();
        while self.bytes > bytes_to_leave {
            let Some(event) = self.pop() else { break };
            batch.push(event);
        }
        batch
    }
}

/// Runs until the program exits.
pub(crate) async fn export(opa: Arc<Opa>, service: Service) {
    tokio::join!(collect(&opa), upload(&opa, &service));
}

/// How far this leader has queued events.
#[derive(Debug, Clone, Default)]
struct Cursor {
    policy: Option<(Basis, ActivePolicy)>,
    decision: Option<u64>,
    evaluations: u64,
}

async fn collect(opa: &Arc<Opa>) {
    let mut cursor = Cursor::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(model) = opa.deps.model.latest().filter(|model| model.is_leader) else {
            cursor = Cursor::default();
            continue;
        };
        let opa = Arc::clone(opa);
        let from = cursor.clone();
        // A store that cannot be read has its own alarm. The next round starts from the same cursor.
        if let Ok(Ok(next)) = tokio::task::spawn_blocking(move || enqueue(&opa, &model, from)).await {
            cursor = next;
        }
    }
}

/// Queues the events after `cursor`, or none if it fails. Blocks.
fn enqueue(opa: &Opa, model: &Model, cursor: Cursor) -> Result<Cursor> {
    let basis = Basis::of(model);
    let (policy, is_new) = match cursor.policy {
        Some((before, policy)) if before == basis => (policy, false),
        _ => (ActivePolicy::read(opa, model)?, true),
    };
    let newest = ActivePolicy::newest_decision(model);
    let after = cursor.decision.unwrap_or(newest.saturating_sub(RESENT));
    let plans = history::decisions(&*opa.deps.store, Some(after), newest, history::SLICE_MAX)?;
    let push = |event: DecisionEvent| serde_json::to_string(&event).map(|text| lock(&opa.log).push(text));
    if is_new {
        policy.residency_events(model).try_for_each(push)?;
    }
    let evaluations = model.economy.evaluations;
    if evaluations != cursor.evaluations {
        policy.economics_events(model).try_for_each(push)?;
    }
    plans.iter().map(|decision| policy.plan_event(decision)).try_for_each(push)?;
    let decision = Some(plans.last().map_or(after, |decision| decision.id));
    Ok(Cursor { policy: Some((basis, policy)), decision, evaluations })
}

async fn upload(opa: &Opa, service: &Service) {
    loop {
        let batch = lock(&opa.log).batch();
        if batch.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        let dropped = deliver(&batch, |array| post_until_answered(opa, service, array)).await;
        lock(&opa.log).dropped += dropped;
    }
}

/// Sends `events` as JSON arrays, which it halves while `fits` finds them too large. Returns how many events were too
/// large even alone.
pub(super) async fn deliver<F: Future<Output = bool>>(mut events: &[String], fits: impl Fn(String) -> F) -> u64 {
    let mut count = events.len();
    let mut dropped = 0;
    while !events.is_empty() {
        let (part, rest) = events.split_at(count.min(events.len()));
        if fits(format!("[{}]", part.join(","))).await {
            events = rest;
        } else if part.len() == 1 {
            events = rest;
            dropped += 1;
        } else {
            count = part.len() / 2;
        }
    }
    dropped
}

/// Retries until the service accepts the array, or refuses it as too large. Returns whether it was accepted.
async fn post_until_answered(opa: &Opa, service: &Service, array: String) -> bool {
    let mut delays = backoff(RETRY_MAX);
    while let Err(error) = post(service, &array).await {
        let is_too_large =
            error.downcast_ref().is_some_and(|e: &StatusError| e.status == StatusCode::PAYLOAD_TOO_LARGE);
        let error = format!("cannot upload decisions to {}: {error:#}", outbound::shown(&service.url));
        let previous_error = lock(&opa.log).error.replace(error.clone());
        if previous_error.as_ref() != Some(&error) {
            tracing::warn!("{error}");
        }
        if is_too_large {
            return false;
        }
        sleep(delays.next().unwrap_or(RETRY_MAX)).await;
    }
    lock(&opa.log).error = None;
    true
}

async fn post(service: &Service, batch: &str) -> Result<()> {
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(batch.as_bytes())?;
    let request = service.client().await?.timeout(REQUEST_TIMEOUT).build()?.post(service.url.clone());
    let request = request.header(CONTENT_TYPE, "application/json").header(CONTENT_ENCODING, "gzip");
    outbound::send(request.body(gzip.finish()?)).await.map(drop)
}
