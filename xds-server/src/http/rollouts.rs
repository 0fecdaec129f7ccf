//! Endpoints for canary rollouts, their history and the active configuration, and the order of a change's steps:
//! narrow residency, wait for a second admin, probe new targets, then commit the rest or start its canary.

use super::approval_requests;
use super::auth::Caller;
use super::extract::{JsonBody, PathParams, QueryParams};
use super::history::read;
use super::writes::{AuditedWrite, done, prepare};
use super::{HttpError, JsonResult, Shared, task_failed};
use crate::app::App;
use crate::approvals::{Action, Basis, RequestedRollout};
use crate::preflight::{ChangedTarget, changed_targets};
use crate::publication::PublicationOutcome;
use axum::Json;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api as api;
use tidegate_api::render::counted;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_config::Narrowing;
use tidegate_controller::policy::lifted_denials;
use tidegate_controller::{CommandReply, Model, OperatorCommand, ReloadCommand, RolloutMode, persist};
use tidegate_domain::{Revision, RolloutStage, TrafficStats};
use tidegate_store::record::Rollout;
use tidegate_store::record::journal_text;

pub(super) fn line(rollout: &Rollout, active: Option<u64>) -> api::RolloutLine {
    let Rollout { id, at, by, reason, from, to, documents, changes, edge, stage, why, ended, .. } = rollout.clone();
    api::RolloutLine {
        id,
        at_ms: at.0,
        by: by.0,
        reason,
        from: if from == Revision::default() { String::new() } else { from.to_string() },
        to: to.to_string(),
        documents: documents.to_string().chars().take(12).collect(),
        changes,
        edge,
        stage: stage.as_str().to_owned(),
        why,
        ended_ms: ended.map(|e| e.0),
        active: active == Some(id),
    }
}

/// Returns the stored rollouts and the ID of the active one. On the leader, the latest rollout comes from the
/// controller instead of the store.
pub(super) async fn rows(app: &Arc<App>, model: &Model) -> Result<(Vec<Rollout>, Option<u64>), HttpError> {
    let mut rows = read(app, |store| Ok(persist::rollouts(store)?)).await?;
    if model.is_leader
        && let Some(newest) = &model.rollout
    {
        rows.retain(|r| r.id != newest.id);
        rows.push(newest.clone());
    }
    let applied = |r: &&Rollout| r.to == model.fleet.revision && r.stage == RolloutStage::Complete;
    let active = rows.iter().rfind(applied).map(|r| r.id);
    Ok((rows, active))
}

pub(super) fn configuration(revision: impl Display, files: Vec<(String, Vec<u8>)>) -> Json<api::Configuration> {
    let document = |(name, text): (_, Vec<u8>)| api::Document { name, text: String::from_utf8_lossy(&text).into() };
    let documents = files.into_iter().map(document).collect();
    Json(api::Configuration { api_version: api::VERSION.to_owned(), revision: revision.to_string(), documents })
}

pub(super) fn rollout_not_found(id: u64) -> HttpError {
    HttpError::not_found(format!("there is no rollout {id}"), "`tidegate config history` lists them")
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/config", responses((status = 200, body = api::Configuration))))]
pub(super) async fn standing(_: Caller, app: Shared) -> JsonResult<api::Configuration> {
    let revision = app.model()?.fleet.revision;
    Ok(configuration(revision, stored_documents(&app).await?))
}

/// A new store gets its documents with the first plan, which can wait some seconds for the clusters' agents.
pub(super) async fn stored_documents(app: &Arc<App>) -> Result<Vec<(String, Vec<u8>)>, HttpError> {
    let stored = read(app, |store| Ok(persist::documents(store)?)).await?;
    let not_ready = || ApiError::new(Code::NotReady, "no configuration is stored yet", "try again").retryable();
    Ok(stored.ok_or_else(not_ready)?)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/config/rollouts/{id}/documents", params(("id" = u64, Path)), responses((status = 200, body = api::Configuration))))]
pub(super) async fn sent(_: Caller, app: Shared, PathParams(id): PathParams<u64>) -> JsonResult<api::Configuration> {
    let (rows, _) = rows(&app, &*app.model()?).await?;
    let row = rows.into_iter().find(|r| r.id == id).ok_or_else(|| rollout_not_found(id))?;
    Ok(configuration(row.to, read(&app, move |store| Ok(persist::documents_of(store, row.documents)?)).await?))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/config/rollouts", responses((status = 200, body = api::Rollouts))))]
pub(super) async fn all(_: Caller, app: Shared) -> JsonResult<api::Rollouts> {
    let (rows, active) = rows(&app, &*app.model()?).await?;
    let rollouts = rows.iter().map(|r| line(r, active)).collect();
    Ok(Json(api::Rollouts { api_version: api::VERSION.to_owned(), rollouts }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/config/rollouts/{id}", params(("id" = u64, Path)), responses((status = 200, body = api::RolloutLine))))]
pub(super) async fn one(_: Caller, app: Shared, PathParams(id): PathParams<u64>) -> JsonResult<api::RolloutLine> {
    let (rows, active) = rows(&app, &*app.model()?).await?;
    let row = rows.iter().find(|r| r.id == id).ok_or_else(|| rollout_not_found(id))?;
    Ok(Json(line(row, active)))
}

#[derive(Debug, serde::Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct RolloutQuery {
    /// The documents are those of an earlier applied rollout, so the faults that it had do not refuse them.
    rollback: Option<bool>,
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/config/rollouts", params(RolloutQuery), request_body = api::RolloutRequest, responses((status = 200, body = api::RolloutBegun))))]
pub(super) async fn begin(
    caller: Caller,
    app: Shared,
    QueryParams(query): QueryParams<RolloutQuery>,
    JsonBody(request): JsonBody<api::RolloutRequest>,
) -> JsonResult<api::RolloutBegun> {
    let api::RolloutRequest {
        documents,
        from,
        edge,
        at_once,
        yes_remove,
        accept_gap,
        accept_refusals,
        skip_probes,
        drop_bundle,
        dry_run,
        reason,
    } = request;
    let description = if dry_run { "a preview of a configuration" } else { "a configuration" };
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description.to_owned(), &reason).await?;
    let model = app.model()?;
    let active = model.fleet.revision.to_string();
    if let Some(from) = from.filter(|from| *from != active) {
        let why = format!("revision {active} was applied concurrently; this configuration was compared with {from}");
        let error =
            ApiError::new(Code::ReloadRaced, why, "review the active configuration, then try again").retryable();
        return Err(write.refused(error).await);
    }
    if documents.is_empty() {
        return Err(write.bad_request("no document was sent", "send the configuration files").await);
    }
    let canary = || RolloutMode::Canary { named: edge, edges: app.peers.canary_candidates() };
    let mode = if at_once { RolloutMode::All } else { canary() };
    let options = ReloadCommand { yes_remove, accept_gap, accept_refusals, dry_run, mode, ..ReloadCommand::default() };
    let steps = ApplyOptions { skip_probes, drop_bundle, is_rollback: query.rollback == Some(true) };
    let (answer, narrowed_to) = apply(&app, &write, &model, documents, options, steps).await?;
    let CommandReply { id, changed, messages, .. } = answer;
    let narrowed_to = narrowed_to.map(|to| to.to_string());
    Ok(Json(api::RolloutBegun { api_version: api::VERSION.to_owned(), id, changed, narrowed_to, messages }))
}

/// Options of a change that the controller does not see.
#[derive(Debug, Clone, Copy)]
pub(super) struct ApplyOptions {
    pub(super) skip_probes: bool,
    pub(super) drop_bundle: bool,
    pub(super) is_rollback: bool,
}

/// How a change narrows residency.
enum NarrowingStep {
    None,
    /// The change is only a narrowing.
    Whole,
    /// The narrowing needs the rest of the change.
    Inseparable,
    /// This command applies only the narrowing.
    First(Box<ReloadCommand>),
}

impl NarrowingStep {
    /// Tells the operator how the change reaches the edges.
    fn note(&self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Whole => Some("it narrows residency, so all edges get it at once"),
            Self::Inseparable => Some(
                "it narrows residency in a way that needs the other changes, so all edges get all of it at once, without a canary",
            ),
            Self::First(_) => Some("all edges get the narrowing of residency first; it stays if the rest fails"),
        }
    }

    /// Like [`Self::note`], for a change that waits for a second admin.
    fn note_while_waiting(&self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Whole | Self::Inseparable => Some(INSEPARABLE_NARROWING),
            Self::First(_) => Some("all edges get the narrowing of residency at once; only the rest waits"),
        }
    }
}

const INSEPARABLE_NARROWING: &str = "it also narrows residency, in a way that cannot be separated from the rest and so \
    waits with it; to narrow at once, apply a configuration or policy that only narrows, or deny the country in a \
    fleet with cells";

/// The command that gives a configuration to all edges without a canary.
fn at_once(command: &ReloadCommand, dry_run: bool) -> OperatorCommand {
    OperatorCommand::Reload(Box::new(ReloadCommand { mode: RolloutMode::All, dry_run, ..command.clone() }))
}

/// Applies a configuration. A narrowing goes to all edges as a revision of its own before anything else is tried, so
/// nothing can delay it or roll it back. That revision is returned with the reply.
pub(super) async fn apply(
    app: &Arc<App>,
    write: &AuditedWrite<'_>,
    model: &Arc<Model>,
    documents: Vec<api::Document>,
    options: ReloadCommand,
    steps: ApplyOptions,
) -> Result<(CommandReply, Option<Revision>), HttpError> {
    let (command, notes) = write.check(prepare(app, documents, model, options, steps).await).await?;
    apply_prepared(app, write, model, command, notes, steps).await
}

/// Like [`apply`], for the command and the notes that [`prepare`] has returned.
pub(super) async fn apply_prepared(
    app: &Arc<App>,
    write: &AuditedWrite<'_>,
    model: &Arc<Model>,
    mut command: ReloadCommand,
    mut notes: Vec<String>,
    steps: ApplyOptions,
) -> Result<(CommandReply, Option<Revision>), HttpError> {
    let ApplyOptions { skip_probes, is_rollback, .. } = steps;
    let is_restored = is_rollback && was_applied(app, model, &command).await?;
    notes.extend(write.check(admit(model, &command, is_restored).await).await?);
    let discovered = Arc::clone(&app.discovery.samples().borrow());
    let active = Arc::clone(&model.whole_fleet);
    let candidate = Arc::clone(&command.candidate.fleet);
    let needing_approval = approval_requests::review(model, &mut command).await?;
    let must_wait = !needing_approval.is_empty() && command.approval.is_none();
    if must_wait && !command.dry_run {
        let step = narrowing_step(app, model, &command).await?;
        return Err(request_approval(app, write, model, command, step, steps, needing_approval).await);
    }
    let compared = tokio::task::spawn_blocking(move || changed_targets(&active, &candidate, &discovered));
    let mut changed = write.check(compared.await.map_err(|e| Box::new(task_failed(&e)))).await?;
    // A follower only redirects the command.
    if skip_probes || !model.is_leader {
        changed.clear();
    }
    let lacks_keys = app.issuer_keys.lacks_new_keys(&model.whole_fleet, &command.candidate.fleet);
    let needs_keys = lacks_keys && model.is_leader && !skip_probes && !command.dry_run;
    // A change that goes to all edges at once, without probes, cannot delay a narrowing and need not be split.
    let has_steps = model.is_leader && (command.mode != RolloutMode::All || !changed.is_empty() || needs_keys);
    let step = if has_steps || must_wait { narrowing_step(app, model, &command).await? } else { NarrowingStep::None };
    if must_wait {
        notes.extend(needing_approval.iter().map(|change| format!("needs a second admin: {change}")));
        notes.extend(step.note_while_waiting().map(str::to_owned));
    } else {
        notes.extend(step.note().map(str::to_owned));
    }
    if command.dry_run && !changed.is_empty() {
        notes.push(format!("the probers try {}", counted(changed.len(), "new or changed endpoint")));
        changed.clear();
    }
    let is_dry_run = command.dry_run;
    let mut narrowed_to = None;
    let mut answer = match step {
        NarrowingStep::None => probe_and_submit(app, write, command, &changed, needs_keys).await?,
        NarrowingStep::First(first) if !command.dry_run => {
            // A configuration that would be refused as a whole must change nothing, so a dry run of it comes first.
            write.submit(at_once(&command, true)).await?;
            write.submit(at_once(&first, false)).await?;
            require_published(app)?;
            let narrowed = &first.candidate.fleet;
            let applied = format!("the narrowing of residency is in force as revision {}", narrowed.revision);
            narrowed_to = Some(narrowed.revision);
            command.from = narrowed.revision;
            command.from_policy = Some(first.candidate.bundle.hash());
            let rest = tidegate_config::compare(narrowed, &command.candidate.fleet);
            command.changes =
                if rest.same { Vec::new() } else { rest.to_string().lines().map(str::to_owned).collect() };
            command.widenings = rest.widenings;
            command.is_narrowing = false;
            if matches!(&command.mode, RolloutMode::Canary { edges, .. } if !edges.is_empty()) {
                // The canary's baseline must include the requests that the narrowing refuses, or they count as harm.
                // The second window is for Envoy's next export of its statuses.
                tokio::time::sleep(Duration::from_millis(2 * TrafficStats::WINDOW.0)).await;
            }
            let submitted = probe_and_submit(app, write, command, &changed, needs_keys).await;
            let answer = submitted.map_err(|HttpError(error)| {
                let message = format!("{}; {applied}, and only the rest was refused", error.message);
                ApiError { message, state_changed: true, retry: false, redirect: None, ..*error }
            })?;
            notes.push(applied);
            answer
        }
        NarrowingStep::Whole | NarrowingStep::Inseparable | NarrowingStep::First(_) => {
            let answer = write.submit(at_once(&command, command.dry_run)).await?;
            let findings = app.preflight.probe(&changed, model).await;
            notes.extend(findings.failures.iter().map(|failure| format!("applied, but failing: {failure}")));
            notes.extend(findings.warnings);
            answer
        }
    };
    if !is_dry_run {
        require_published(app)?;
    }
    answer.messages.extend(notes);
    Ok((answer, narrowed_to))
}

/// The main loop publishes a change before it replies, so a failure here means that no proxy got the change.
fn require_published(app: &App) -> Result<(), HttpError> {
    let PublicationOutcome::Failed { cause } = app.publication.outcome() else { return Ok(()) };
    let why = format!("the change is stored, but no proxy gets it, because publishing fails: {cause}");
    let remedy = "`tidegate explain runbook publish-failed` says what to do";
    Err(ApiError { state_changed: true, ..ApiError::new(Code::Internal, why, remedy) }.into())
}

/// Applies the narrowing of a change if it can be separated, and stores the rest for a second admin. The answer is
/// always an error, because the change was not made.
async fn request_approval(
    app: &Arc<App>,
    write: &AuditedWrite<'_>,
    model: &Model,
    command: ReloadCommand,
    step: NarrowingStep,
    steps: ApplyOptions,
    needing_approval: Vec<String>,
) -> HttpError {
    // A configuration that would be refused as a whole must change nothing, and nobody is asked to review it.
    if let Err(refusal) = write.submit(at_once(&command, true)).await {
        return refusal;
    }
    let mut basis = Basis::of(model);
    if let NarrowingStep::First(first) = &step {
        match write.submit(at_once(first, false)).await {
            Ok(reply) => basis = Basis::after(&first.candidate, reply.id),
            Err(refusal) => return refusal,
        }
        if let Err(failure) = require_published(app) {
            return failure;
        }
    }
    let narrowed_to = basis.revision.clone();
    let action = Action::Rollout(RequestedRollout::of(&command, steps.skip_probes, steps.is_rollback));
    let change = approval_requests::Change { action, basis, lines: needing_approval };
    let HttpError(mut answer) = approval_requests::file(app, write, change, command.candidate.sources).await;
    // Some narrowings, such as a host that passes to a stricter service, show only in the comparison.
    let lists_narrowing = command.changes.iter().any(|change| journal_text::is_narrowing(change));
    match step {
        NarrowingStep::None if !lists_narrowing => {}
        NarrowingStep::None | NarrowingStep::Whole | NarrowingStep::Inseparable => {
            answer.details.push(INSEPARABLE_NARROWING.to_owned());
        }
        NarrowingStep::First(_) => {
            answer.message.push_str(&format!("; the narrowing of residency is in force as revision {narrowed_to}"));
            answer.state_changed = true;
            answer.retry = false;
            answer.redirect = None;
        }
    }
    HttpError(answer)
}

async fn narrowing_step(
    app: &Arc<App>,
    model: &Arc<Model>,
    command: &ReloadCommand,
) -> Result<NarrowingStep, HttpError> {
    let old = Arc::clone(model);
    let new = command.candidate.clone();
    let is_same_policy = new.bundle.hash() == old.mask.bundle;
    let found = tokio::task::spawn_blocking(move || {
        let denies_more = !is_same_policy && {
            // A denial that a change from the new policy to the old would lift is one that the new policy adds.
            let mask = new.bundle.mask(&new.fleet, None).mask;
            !lifted_denials((&new.fleet, &mask), (&old.whole_fleet, &old.mask)).is_empty()
        };
        Narrowing::between(&old.whole_fleet, &new.fleet, denies_more).map(|narrowing| (narrowing, old, new))
    });
    let Some((narrowing, old, new)) = found.await.map_err(|e| task_failed(&e))? else { return Ok(NarrowingStep::None) };
    let narrowed = read(app, move |store| {
        let sources = persist::documents(store)?.unwrap_or_default();
        Ok(narrowing.apply((&old.whole_fleet, &sources), (&new.fleet, &new.sources)))
    });
    let Some(narrowed) = narrowed.await? else { return Ok(NarrowingStep::Inseparable) };
    let Json(api::Configuration { documents, .. }) = configuration(narrowed.fleet.revision, narrowed.sources);
    // The whole change is checked for gaps. One that exists only until the rest is applied must not stop a narrowing.
    let options = ReloadCommand { yes_remove: command.yes_remove, accept_gap: true, ..ReloadCommand::default() };
    // These documents already have the right policy, so the active bundle must not be added to them.
    let steps = ApplyOptions { skip_probes: true, drop_bundle: true, is_rollback: false };
    let Ok((mut first, _)) = prepare(app, documents, model, options, steps).await else {
        return Ok(NarrowingStep::Inseparable);
    };
    let is_whole = first.candidate.fleet.has_same_configuration(&command.candidate.fleet)
        && first.candidate.bundle.hash() == command.candidate.bundle.hash();
    if is_whole {
        return Ok(NarrowingStep::Whole);
    }
    // The narrowed documents can widen too, as when a class trades all of its countries for others.
    let needs_approval = !approval_requests::review(model, &mut first).await?.is_empty();
    Ok(if needs_approval { NarrowingStep::Inseparable } else { NarrowingStep::First(Box::new(first)) })
}

/// Whether a completed rollout had exactly the command's documents.
async fn was_applied(app: &Arc<App>, model: &Model, command: &ReloadCommand) -> Result<bool, HttpError> {
    let documents = persist::root_of(&command.candidate.sources);
    let (rows, _) = rows(app, model).await?;
    Ok(rows.iter().any(|row| row.stage == RolloutStage::Complete && Some(row.documents) == documents))
}

/// Refuses a configuration with faults, or else returns notes for the operator.
async fn admit(model: &Arc<Model>, command: &ReloadCommand, is_restored: bool) -> Result<Vec<String>, Box<ApiError>> {
    let model = Arc::clone(model);
    let candidate = command.candidate.clone();
    let admitted = tokio::task::spawn_blocking(move || crate::faults::admit(&model, &candidate, is_restored));
    admitted.await.map_err(|e| task_failed(&e))?
}

/// Submits the command, unless a changed target fails its probes, or it `needs_keys` that cannot be fetched.
async fn probe_and_submit(
    app: &App,
    write: &AuditedWrite<'_>,
    mut command: ReloadCommand,
    changed: &[ChangedTarget],
    needs_keys: bool,
) -> Result<CommandReply, HttpError> {
    if needs_keys {
        let active = Arc::clone(&app.model()?.whole_fleet);
        let failures = app.issuer_keys.require_new_keys(&active, &command.candidate.fleet).await;
        if !failures.is_empty() {
            let revision = command.candidate.fleet.revision;
            let why = format!("revision {revision} was not applied, because a new source of token keys gives none");
            let remedy = "correct the setting that leads to this URL, or its `caFile`, or start the issuer; \
                          --skip-probes applies it anyway";
            return Err(write.refused(ApiError::new(Code::ProbesFailed, why, remedy).with_details(failures)).await);
        }
    }
    let findings = app.preflight.probe(changed, &*app.model()?).await;
    if !findings.failures.is_empty() {
        let revision = command.candidate.fleet.revision;
        let why =
            format!("revision {revision} was not applied, because new or changed endpoints fail their health check");
        let remedy = "correct the address or the health check, or start the endpoints; --skip-probes applies it anyway";
        return Err(write
            .refused(ApiError::new(Code::ProbesFailed, why, remedy).with_details(findings.failures))
            .await);
    }
    if let RolloutMode::Canary { edges, .. } = &mut command.mode {
        *edges = app.peers.canary_candidates();
    }
    let mut answer = write.submit(OperatorCommand::Reload(Box::new(command))).await?;
    answer.messages.extend(findings.warnings);
    Ok(answer)
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/config/withdraw", request_body = api::WithdrawRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn withdraw(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::WithdrawRequest>,
) -> JsonResult<api::Done> {
    let api::WithdrawRequest { id, reason } = request;
    let command = OperatorCommand::Withdraw { id };
    let write = AuditedWrite::new(&app, &caller, Role::Operator, command.description(), &reason).await?;
    done(write.submit(command).await?)
}
