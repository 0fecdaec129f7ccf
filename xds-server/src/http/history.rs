//! Journal endpoints: events, the audit log, decisions and replay.

use super::auth::Caller;
use super::extract::{PathParams, QueryParams};
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::cluster::{decision_head, event_line};
use crate::retention::{self, Retention};
use crate::runtime::clock;
use anyhow::Result;
use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::render;
use tidegate_api::render::dns::EdgeEvidence;
use tidegate_api::tokens::{RESERVED_SUBJECTS, hex};
use tidegate_api::{ApiError, Code, EventLine};
use tidegate_controller::{history, persist, recorded_plan};
use tidegate_domain::CycleInput;
use tidegate_store::Store;
use tidegate_store::archive::ArchiveError;
use tidegate_store::record::{Decision, Entry, EntryBody, encode_cycle_output, read_input};
use tokio_stream::wrappers::BroadcastStream;

/// Default page size for decisions.
const DECISIONS_PAGE_SIZE: usize = 500;
/// Default page size for the audit log.
const AUDIT_PAGE_SIZE: usize = 1_000;

/// Query parameters for events.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct EventQuery {
    /// Return this many of the latest events. Ignored if `from` is set.
    #[serde(default = "default_last")]
    last: u64,
    /// Keep the stream open and send new events.
    #[serde(default)]
    follow: bool,
    /// Return journal events after this sequence number, as far as the store retains them.
    from: Option<u64>,
    /// Maximum number of past events. Does not limit new events when following.
    limit: Option<u64>,
    /// Return only denied operator requests and resources rejected by edges.
    #[serde(default)]
    denied: bool,
}
fn default_last() -> u64 {
    50
}

impl EventQuery {
    fn wants(self, event: &EventLine) -> bool {
        !self.denied || matches!(event.kind.as_str(), "refused" | "nacked")
    }
}

fn bytes(event: &EventLine) -> Bytes {
    let mut text = serde_json::to_string(event).unwrap_or_default();
    text.push('\n');
    Bytes::from(text)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/events", params(EventQuery), responses((status = 200, body = EventLine, content_type = "application/x-ndjson"))))]
pub(super) async fn events(caller: Caller, app: Shared, query: QueryParams<EventQuery>) -> Result<Response, HttpError> {
    let query = query.0;
    // Subscribe first, so that no event is lost between the history and the live stream.
    let (cached, follow) = app.events.all();
    let end = read(&app, |store| Ok(history::end(store)?.sequence)).await;
    // Events that are not journaled have the sequence 0. If memory has no others, this lies beyond every sequence.
    let first_cached = cached.iter().map(|e| e.sequence).find(|s| *s > 0).unwrap_or(u64::MAX);
    let newest = cached.iter().map(|e| e.sequence).chain(end.iter().copied()).max().unwrap_or(0);
    let from = match (query.from, &end) {
        (Some(from), _) => from,
        (None, Ok(_)) => newest.saturating_sub(query.last),
        // While the store is unavailable, a request for the latest events is served from memory.
        (None, Err(_)) => newest.saturating_sub(query.last).max(first_cached - 1),
    };
    // Prefer events in memory, which have their monotonic timestamps. Older ones come from the journal.
    let needs_journal = from.saturating_add(1) < first_cached;
    let until = if needs_journal { end?.min(first_cached - 1) } else { 0 };
    let cached: Vec<EventLine> = cached.into_iter().filter(|e| e.sequence > from).collect();
    let past = past(app.0, from, until).chain(stream::iter(cached).map(Ok));
    let past = past.try_filter(move |e| ready(query.wants(e)));
    let past = past.take(query.limit.map_or(usize::MAX, |l| usize::try_from(l).unwrap_or(usize::MAX)));
    let body = if query.follow {
        // A client that lags too far is disconnected and can resume with `from`.
        let live = BroadcastStream::new(follow).take_while(|e| ready(e.is_ok()));
        let live = live.filter_map(|e| ready(e.ok())).filter(move |e| ready(query.wants(e)));
        // The stream ends when the caller's credential expires.
        let remaining_ms = caller.until.map_or(i64::MAX, |expiry| expiry.0.saturating_sub(clock::wall().0));
        let remaining = std::time::Duration::from_millis(u64::try_from(remaining_ms).unwrap_or(0));
        let live = live.take_until(tokio::time::sleep(remaining));
        Body::from_stream(past.chain(live.map(Ok)).map_ok(|e| bytes(&e)))
    } else {
        Body::from_stream(past.map_ok(|e| bytes(&e)))
    };
    // By default, nginx holds a response back until its buffer is full.
    let unbuffered = (header::HeaderName::from_static("x-accel-buffering"), "no");
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson"), unbuffered], body).into_response())
}

/// The first slice of the entries after `from` up to `until` that are not pruned.
fn retained(store: &dyn Store, from: u64, until: u64) -> Result<Vec<Entry>> {
    let last_pruned = retention::cut(store)?.link.sequence;
    Ok(history::entries(store, from.max(last_pruned), until, history::SLICE_MAX)?)
}

/// Streams journal entries after `from` up to `until`. A read error aborts the stream, so that a gap cannot be mistaken
/// for the end.
fn past(app: Arc<App>, from: u64, until: u64) -> impl Stream<Item = Result<EventLine, std::io::Error>> {
    let slices = stream::try_unfold((app, from), move |(app, from)| async move {
        if from >= until {
            return Ok::<_, std::io::Error>(None);
        }
        let slice = read(&app, move |store| retained(store, from, until)).await;
        let slice = slice.map_err(|refused| std::io::Error::other(refused.0.message))?;
        let Some(last) = slice.last().map(|e| e.sequence) else { return Ok(None) };
        Ok(Some((stream::iter(slice).map(|e| Ok(event_line(&e))), (app, last))))
    });
    slices.try_flatten()
}

/// The latest events from memory, preceded by a slice of the journal if there are few and the store is available.
pub(super) async fn newest(app: &Arc<App>) -> Vec<EventLine> {
    let (cached, _) = app.events.all();
    if cached.len() >= history::SLICE_MAX {
        return cached;
    }
    let first = cached.iter().map(|e| e.sequence).find(|s| *s > 0);
    let before = read(app, move |store| {
        let until = match first {
            Some(first) => first - 1,
            None => history::end(store)?.sequence,
        };
        retained(store, until.saturating_sub(history::SLICE_MAX as u64), until)
    });
    before.await.unwrap_or_default().iter().map(event_line).chain(cached).collect()
}

fn store_unavailable(error: impl std::fmt::Display) -> HttpError {
    HttpError::from(ApiError::new(Code::StoreUnavailable, error.to_string(), "check the server log").retryable())
}

/// Reads from the store on a blocking thread.
pub(super) async fn read<T: Send + 'static>(
    app: &Arc<App>,
    f: impl FnOnce(&dyn Store) -> Result<T> + Send + 'static,
) -> Result<T, HttpError> {
    let store = Arc::clone(&app.store);
    let result = tokio::task::spawn_blocking(move || f(&*store)).await.map_err(store_unavailable)?;
    result.map_err(|error| read_error(&error))
}

fn read_error(error: &anyhow::Error) -> HttpError {
    let Some(error) = error.downcast_ref::<ArchiveError>() else { return store_unavailable(format!("{error:#}")) };
    let code = if matches!(error, ArchiveError::Io { .. }) { Code::ArchiveUnreadable } else { Code::ChainBroken };
    ApiError::new(code, error.to_string(), "try another server, or see `tidegate explain runbook archive`").into()
}

/// Pagination parameters.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct Page {
    /// Return entries after this number. Without it, the decisions endpoint returns the latest.
    after: Option<u64>,
    /// Maximum number of entries, up to 1,000.
    limit: Option<usize>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/audit", params(Page), responses((status = 200, body = api::Audit))))]
pub(super) async fn audit(_: Caller, app: Shared, QueryParams(page): QueryParams<Page>) -> JsonResult<api::Audit> {
    let after = page.after.unwrap_or(0);
    let limit = page.limit.unwrap_or(AUDIT_PAGE_SIZE);
    let retention = Arc::clone(&app.retention);
    let slice = read(&app, move |store| retention.verified_page(store, after, limit)).await?;
    Ok(Json(api::Audit {
        api_version: api::VERSION.to_owned(),
        chain_intact: slice.chain_error.is_none(),
        chain_error: slice.chain_error,
        entries_checked: slice.entries.len() as u64,
        actions: slice.entries.iter().filter(|entry| is_audited(entry)).map(event_line).collect(),
        next: slice.next,
    }))
}

/// Whether the entry is an operator's action, or the expiry of one.
fn is_audited(entry: &Entry) -> bool {
    let EntryBody::Event(event) = &entry.body else { return false };
    event.ends_override() || !RESERVED_SUBJECTS.contains(&event.subject.0.as_str())
}

fn decision_not_found(id: u64) -> HttpError {
    HttpError::not_found(format!("there is no decision {id}"), "`tidegate decisions` lists them")
}

/// `GET /v1/decisions`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub(super) struct Decisions {
    api_version: String,
    decisions: Vec<api::DecisionDetail>,
}

/// Selects the source of a list of decisions.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct Source {
    /// With `after`, include the decisions that were pruned from the store.
    #[serde(default)]
    archived: bool,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/decisions", params(Page, Source), responses((status = 200, body = Decisions))))]
pub(super) async fn decisions(
    _: Caller,
    app: Shared,
    QueryParams(page): QueryParams<Page>,
    QueryParams(source): QueryParams<Source>,
) -> JsonResult<Decisions> {
    let model = app.model()?;
    let retention = Arc::clone(&app.retention);
    let current = model.decision.as_ref().map_or(0, |d| d.id);
    // A canary has its own decision, which may be newer than the one that all edges run.
    let newest = current.max(model.rollout.as_ref().map_or(0, |r| r.decision));
    let limit = page.limit.unwrap_or(DECISIONS_PAGE_SIZE);
    let found = read(&app, move |store| {
        if source.archived
            && let Some(after) = page.after
            && let Some(archived) = retention.archived_decisions(store, after, limit)?
        {
            return Ok(archived);
        }
        // The current decision stays in the store however old it is.
        let pruned = retention::cut(store)?.decision.min(current.saturating_sub(1));
        Ok(history::decisions(store, page.after.map(|after| after.max(pruned)), newest, limit)?)
    });
    let found = found.await?;
    let decisions = found.iter().map(decision_head).collect();
    Ok(Json(Decisions { api_version: api::VERSION.to_owned(), decisions }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/decisions/{id}", params(("id" = u64, Path)), responses((status = 200, body = api::DecisionDetail))))]
pub(super) async fn decision(
    _: Caller,
    app: Shared,
    PathParams(id): PathParams<u64>,
) -> JsonResult<api::DecisionDetail> {
    let retention = Arc::clone(&app.retention);
    let found = read(&app, move |store| {
        let Some((decision, get)) = retention.decision(store, id)? else { return Ok(None) };
        let input = read_input(decision.input, get)?;
        Ok(Some((decision, input)))
    });
    let (decision, input) = found.await?.ok_or_else(|| decision_not_found(id))?;
    let output = tidegate_planner::cycle(&input);
    let mut detail = decision_head(&decision);
    detail.same_planner = tidegate_store::record::output_hash(&output) == decision.output_hash;
    detail.locations =
        render::locations(&input.fleet, &output.report, |_, _| true, tidegate_planner::why::reason_message);
    let verdict = |v| render::verdict(&input.fleet, v, &input.view.reports, input.now);
    detail.verdicts = output.verdicts.iter().map(verdict).collect();
    let evidence = EdgeEvidence { verdicts: &output.edge_verdicts, reports: &input.view.reports, now: input.now };
    detail.verdicts.extend(render::dns::unhealthy_verdicts(&input.fleet, evidence));
    let model = app.model()?;
    // The time to acknowledgement is known only for the latest decision.
    let last = model.decision.as_ref().filter(|l| l.id == id);
    detail.acked_after_ms = last.and_then(|last| {
        let decided_at = last.mono?;
        let acked_at = last.acked?;
        Some(acked_at.since(decided_at).0)
    });
    Ok(Json(detail))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/decisions/{id}/replay", params(("id" = u64, Path)), responses((status = 200, body = api::Replay))))]
pub(super) async fn replay(_: Caller, app: Shared, PathParams(id): PathParams<u64>) -> JsonResult<api::Replay> {
    let started = clock::mono();
    let retention = Arc::clone(&app.retention);
    let replayed = read(&app, move |store| {
        let Some((decision, get)) = retention.decision(store, id)? else { return Ok(None) };
        let outcome =
            tidegate_store::record::replay(&decision, &get, tidegate_planner::VERSION, tidegate_planner::cycle)?;
        let mut residency_violations = None;
        if !outcome.same {
            let input = read_input(decision.input, get)?;
            residency_violations = check_recorded_plan(store, &retention, &decision, &input)?;
        }
        Ok(Some(api::Replay {
            api_version: api::VERSION.to_owned(),
            id,
            same: outcome.same,
            expected: hex(&outcome.expected_hash),
            got: hex(&outcome.got_hash),
            bytes: encode_cycle_output(&outcome.output).len() as u64,
            other_planner: outcome.other_planner,
            residency_violations,
        }))
    });
    let replay = replayed.await?.ok_or_else(|| decision_not_found(id))?;
    tracing::info!(decision = id, same = replay.same, took = %clock::mono().since(started), "replayed");
    Ok(Json(replay))
}

/// The violations of residency in the plan that `decision` made. `None` if that plan is not on record.
fn check_recorded_plan(
    store: &dyn Store,
    retention: &Retention,
    decision: &Decision,
    input: &CycleInput,
) -> Result<Option<Vec<String>>> {
    let Some((next, get)) = retention.decision(store, decision.id + 1)? else {
        let committed = persist::committed(store)?.filter(|committed| committed.decision == decision.id);
        return Ok(committed.map(|committed| recorded_plan::residency_violations(input, &committed.plan)));
    };
    let next_input = read_input(next.input, get)?;
    let plan = recorded_plan::from_next(decision, input, &next, &next_input);
    Ok(plan.map(|plan| recorded_plan::residency_violations(input, plan)))
}
