//! Write endpoints. Every write needs a reason and at least the `operator` role.

use super::auth::Caller;
use super::extract::{JsonBody, PathParams, bad_request};
use super::permission::Scope;
use super::rollouts::ApplyOptions;
use super::{HttpError, JsonResult, Shared, only_server, render, task_failed};
use crate::app::App;
use crate::runtime::clock;
use crate::{start, targets};
use axum::Json;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::render as api_render;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_config::Loaded;
use tidegate_controller::{
    CommandReply, DrainCommand, DrainOwner, Input, Model, OperatorCommand, RampCommand, ReloadCommand, RestoreCommand,
    takes_whole_location,
};
use tidegate_domain::{Drain, Fleet, Millis, Name, Principal, RestoreLimits};
use tidegate_store::record::Location;
use tidegate_translate::hosts;

/// Default grace period for open streams.
const GRACE: Millis = Millis(300_000);

/// Default duration of a provider API override.
const API_OVERRIDE_TTL: Millis = Millis(4 * 3_600_000);

/// A write request with its caller and reason. Every denial is journaled, either here or by the controller.
pub(super) struct AuditedWrite<'a> {
    app: &'a App,
    caller: &'a Caller,
    /// Description for the audit log, such as `the drain of aws`.
    description: String,
    reason: &'a str,
}

impl<'a> AuditedWrite<'a> {
    /// Validates the reason, and that the caller has `role` for the whole fleet.
    pub(super) async fn new(
        app: &'a App,
        caller: &'a Caller,
        role: Role,
        description: String,
        reason: &'a str,
    ) -> Result<Self, HttpError> {
        Self::scoped(app, caller, role, &Scope::Fleet, description, reason).await
    }

    /// Like [`Self::new`], for a write that affects only `scope`. A role that is limited to those services suffices.
    pub(super) async fn scoped(
        app: &'a App,
        caller: &'a Caller,
        role: Role,
        scope: &Scope,
        description: String,
        reason: &'a str,
    ) -> Result<Self, HttpError> {
        let write = Self { app, caller, description, reason: reason.trim() };
        write.check(caller.needs_for(role, scope, &write.description)).await?;
        if write.reason.is_empty() {
            let remedy = "give a short reason; it is recorded in the audit log";
            return Err(write.bad_request("the reason is empty", remedy).await);
        }
        if write.reason.len() > api::REASON_MAX_BYTES {
            let why =
                format!("the reason has {} bytes, and the limit is {}", write.reason.len(), api::REASON_MAX_BYTES);
            return Err(write.bad_request(why, "shorten it, or link to a ticket").await);
        }
        Ok(write)
    }

    pub(super) fn requester(&self) -> &api::access::Principal {
        &self.caller.0
    }

    pub(super) fn given_reason(&self) -> &str {
        self.reason
    }

    /// Passes a result on, and journals it as a denial if it is an error.
    pub(super) async fn check<T>(&self, result: Result<T, Box<ApiError>>) -> Result<T, HttpError> {
        match result {
            Ok(value) => Ok(value),
            Err(error) => Err(self.refused(*error).await),
        }
    }

    pub(super) async fn bad_request(&self, message: impl Into<String>, remedy: &str) -> HttpError {
        self.refused(bad_request(message, remedy)).await
    }

    /// Journals a denial. The request is denied even if journaling fails.
    pub(super) async fn refused(&self, error: ApiError) -> HttpError {
        let details = if error.details.is_empty() { String::new() } else { format!(": {}", error.details.join("; ")) };
        let by = self.caller.subject.clone();
        let reason = self.reason.to_owned();
        let description = self.description.clone();
        let why = format!("{}{details}", error.message);
        let _ = self.app.inputs.send(Input::Refused { by, reason, request: description, why }).await;
        HttpError::from(error)
    }

    pub(super) async fn submit(&self, command: OperatorCommand) -> Result<CommandReply, HttpError> {
        Ok(self.app.submit(&self.caller.subject, self.reason, command).await?)
    }
}

/// Submits a drain or a restore. A viewer may preview one.
async fn submit_drain_or_restore(
    app: &App,
    caller: &Caller,
    scope: &Scope,
    reason: &str,
    dry_run: bool,
    command: OperatorCommand,
) -> JsonResult<api::DrainAnswer> {
    let role = match &command {
        _ if dry_run => Role::Viewer,
        OperatorCommand::Drain(DrainCommand { break_glass: true, .. }) => Role::Admin,
        _ => Role::Operator,
    };
    let model = app.model()?;
    let write = AuditedWrite::scoped(app, caller, role, scope, command.description(), reason).await?;
    let is_drain = matches!(command, OperatorCommand::Drain(_));
    let CommandReply { id, messages, plans, changed } = write.submit(command).await?;
    let api_version = api::VERSION.to_owned();
    let mut answer = api::DrainAnswer { api_version, id, steps: messages, changed, ..api::DrainAnswer::default() };
    if let Some((before, after)) = plans {
        answer.splits = api_render::changes(&model.fleet, &before, &after);
        answer.names = api_render::dns::changes(&model.fleet, &before, &after);
        if is_drain {
            answer.warnings.extend(only_server::drain_warning(app, &model.fleet, &before, &after));
        }
    }
    Ok(Json(answer))
}

/// Drains a location. A viewer may preview it with `dry_run`, and `break_glass` needs an admin.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/drains", request_body = api::DrainRequest, responses((status = 200, body = api::DrainAnswer))))]
pub(super) async fn drain(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::DrainRequest>,
) -> JsonResult<api::DrainAnswer> {
    let api::DrainRequest { location, service, for_ms, grace_ms, break_glass, keep_databases, reason, dry_run } =
        request;
    let duration = for_ms.map(Millis);
    let grace = grace_ms.map_or(GRACE, Millis);
    let scope = Scope::of_service(service.as_deref());
    // A preview also sets this, so that it predicts the refusals that the caller's drain would meet.
    let is_operator_of = |service: &str| caller.grants.allows_service(Role::Operator, service);
    let limited = !caller.grants.allows(Role::Operator) && service.as_deref().is_some_and(is_operator_of);
    let drain = DrainCommand { location, service, duration, grace, break_glass, keep_databases, limited, dry_run };
    let command = OperatorCommand::Drain(drain.clone());
    let Json(mut answer) = submit_drain_or_restore(&app, &caller, &scope, &reason, dry_run, command).await?;
    let id = answer.id;
    let mut moves_databases = false;
    let listed = |model: &Model| {
        let found = listed_drain(model, &drain, id, &caller.subject)?;
        moves_databases = found.moves_databases;
        Some(found)
    };
    answer.items = app.evacuations.preview_drain(listed);
    answer.warnings.extend(app.databases.writes_stopped_without(&drain.location, moves_databases));
    Ok(Json(answer))
}

/// The drain that a request has started or changed, or would. `None` for an endpoint that is named without its prefix.
fn listed_drain(model: &Model, command: &DrainCommand, id: u64, by: &str) -> Option<Drain> {
    let fleet = &model.fleet;
    let scope = Location::new(&command.location).ok()?.scope(fleet)?;
    let service = command.service.as_ref().and_then(|name| fleet.service(&Name::new(name).ok()?));
    let is_same =
        |drain: &&Drain| drain.id == id || (drain.scope == scope && drain.service == service && drain.by.0 == by);
    let existing = model.intents.drains.iter().filter(|drain| !drain.drill).find(is_same);
    let may_move = existing.map_or(takes_whole_location(scope, service), |drain| drain.moves_databases);
    Some(Drain {
        id,
        scope,
        service,
        until: None,
        grace: command.grace,
        break_glass: command.break_glass,
        drill: false,
        moves_databases: may_move && !command.keep_databases,
        reason: String::new(),
        by: Principal(by.to_owned()),
        at: clock::wall(),
    })
}

/// Ends drains. A viewer may preview it with `dry_run`.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/restores", request_body = api::RestoreRequest, responses((status = 200, body = api::DrainAnswer))))]
pub(super) async fn restore(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::RestoreRequest>,
) -> JsonResult<api::DrainAnswer> {
    let api::RestoreRequest { location, service, owner, all, reason, dry_run } = request;
    let owner = match (owner, all) {
        (None, false) => DrainOwner::Caller,
        (None, true) => DrainOwner::Anyone,
        (Some(owner), false) => DrainOwner::Named(owner),
        (Some(_), true) => return Err(bad_request("`owner` and `all` are both set", "set only one").into()),
    };
    let scope = Scope::of_service(service.as_deref());
    let command = OperatorCommand::Restore(RestoreCommand { location, service, owner, dry_run });
    submit_drain_or_restore(&app, &caller, &scope, &reason, dry_run, command).await
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/databases/{name}/orders", params(("name" = String, Path)), request_body = api::DatabaseRequest, responses((status = 200, body = api::DatabaseAnswer))))]
pub(super) async fn database(
    caller: Caller,
    app: Shared,
    PathParams(name): PathParams<String>,
    JsonBody(request): JsonBody<api::DatabaseRequest>,
) -> JsonResult<api::DatabaseAnswer> {
    // A database's class states its residency, not its clients. Any service may use it, so no limited role suffices.
    let write = AuditedWrite::new(&app, &caller, request.role(), request.description(&name), &request.reason).await?;
    let command = OperatorCommand::Database { database: name.clone(), command: request.description(&name) };
    // This future is not awaited here. `execute` does that once the command has passed validation.
    let audit = app.submit(&caller.subject, write.reason, command);
    let model = app.model()?;
    if let api::DatabaseOrder::NameWriter { member } = &request.command
        && let Some(naming) = app.databases.writer_naming(&model, &name)?
    {
        let named = naming.execute(Arc::clone(&app.store), member, request.dry_run, audit).await;
        return Ok(Json(write.check(named).await?));
    }
    let database = app.databases.named(&model, &name)?;
    write.check(database.check_policy(&model, &request.command)).await?;
    Ok(Json(write.check(database.execute(&request, audit).await).await?))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/drains", responses((status = 200, body = api::Drains))))]
pub(super) async fn drains(_: Caller, app: Shared) -> JsonResult<api::Drains> {
    let model = app.model()?;
    let drains = model.intents.drains.iter().map(|d| render::drain(&app, &model, d)).collect();
    Ok(Json(api::Drains { api_version: api::VERSION.to_owned(), drains }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/drains/{id}", params(("id" = u64, Path)), responses((status = 200, body = api::DrainState))))]
pub(super) async fn drain_state(
    _: Caller,
    app: Shared,
    PathParams(id): PathParams<u64>,
) -> JsonResult<api::DrainState> {
    let model = app.model()?;
    let Some(drain) = model.intents.drains.iter().find(|d| d.id == id) else {
        return Err(HttpError::not_found(
            format!("drain #{id} is not active"),
            "`tidegate drains` lists active drains",
        ));
    };
    Ok(Json(render::drain(&app, &model, drain)))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/automation", request_body = api::AutomationRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn automation(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::AutomationRequest>,
) -> JsonResult<api::Done> {
    let api::AutomationRequest { action, kind, for_ms, reason } = request;
    let description = format!("automation {action} of {kind} moves");
    let write = AuditedWrite::new(&app, &caller, Role::Operator, description, &reason).await?;
    let pause = match action.as_str() {
        "pause" => true,
        "resume" => false,
        other => return Err(write.bad_request(format!("unknown action `{other}`"), "use pause or resume").await),
    };
    let (safety, economic) = match kind.as_str() {
        "safety" => (true, false),
        "economic" => (false, true),
        "all" => (true, true),
        other => return Err(write.bad_request(format!("unknown kind `{other}`"), "use safety, economic or all").await),
    };
    done(write.submit(OperatorCommand::Automation { pause, safety, economic, duration: for_ms.map(Millis) }).await?)
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/providers/{name}/api", params(("name" = String, Path)), request_body = api::ProviderApiRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn provider_api(
    caller: Caller,
    app: Shared,
    PathParams(provider): PathParams<String>,
    JsonBody(request): JsonBody<api::ProviderApiRequest>,
) -> JsonResult<api::Done> {
    let api::ProviderApiRequest { state, for_ms, reason } = request;
    let description = format!("the override `{state}` for the API of {provider}");
    let write = AuditedWrite::new(&app, &caller, Role::Operator, description, &reason).await?;
    let impaired = match state.as_str() {
        "trouble" => Some(true),
        "well" => Some(false),
        "forget" => None,
        other => {
            return Err(write.bad_request(format!("unknown override `{other}`"), "use trouble, well or forget").await);
        }
    };
    let duration = for_ms.map_or(API_OVERRIDE_TTL, Millis);
    done(write.submit(OperatorCommand::ProviderApi { provider, impaired, duration }).await?)
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/ramp", request_body = api::RampRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn ramp(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::RampRequest>,
) -> JsonResult<api::Done> {
    let api::RampRequest { action, reason } = request;
    let write = AuditedWrite::new(&app, &caller, Role::Operator, format!("ramp {action}"), &reason).await?;
    let command = match action.as_str() {
        "pause" => RampCommand::Pause,
        "resume" => RampCommand::Resume,
        "abort" => RampCommand::Abort,
        other => {
            return Err(write.bad_request(format!("unknown action `{other}`"), "use pause, resume or abort").await);
        }
    };
    done(write.submit(OperatorCommand::Ramp(command)).await?)
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/joins", request_body = api::JoinTokenRequest, responses((status = 200, body = api::JoinToken))))]
pub(super) async fn join(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::JoinTokenRequest>,
) -> JsonResult<api::JoinToken> {
    let api::JoinTokenRequest { vantage, for_ms, reason } = request;
    let ttl = Millis(for_ms);
    let command = OperatorCommand::Invite { vantage: vantage.clone(), ttl };
    let write = AuditedWrite::new(&app, &caller, Role::Admin, command.description(), &reason).await?;
    let remedy = "change `for_ms`, or wait for unused tokens to expire";
    let token = targets::issue_join_token(&app.join_tokens, &vantage, ttl);
    let token = write.check(token.map_err(|error| Box::new(bad_request(error.to_string(), remedy)))).await?;
    // If journaling fails, the token is never returned and expires unused.
    write.submit(command).await?;
    let until_ms = (clock::wall() + ttl).0;
    Ok(Json(api::JoinToken { api_version: api::VERSION.to_owned(), vantage, token, until_ms }))
}

pub(super) fn done(CommandReply { messages, changed, .. }: CommandReply) -> JsonResult<api::Done> {
    Ok(Json(api::Done { api_version: api::VERSION.to_owned(), changed, messages }))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/config/reload", request_body = api::ReloadRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn reload(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::ReloadRequest>,
) -> JsonResult<api::Done> {
    let description = if request.dry_run { "a preview of a configuration reload" } else { "a configuration reload" };
    let reason = request.reason.clone();
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description.to_owned(), &reason).await?;
    done(super::reload::reload(&app, &write, &caller.subject, request).await?)
}

/// Completes `options` into a reload command from the submitted documents, or from the server's directory if there are
/// none. Returns it with warnings, or all errors at once. Loading, compiling and comparing run on a blocking thread.
pub(super) async fn prepare(
    app: &App,
    documents: Vec<api::Document>,
    model: &Arc<Model>,
    options: ReloadCommand,
    steps: ApplyOptions,
) -> Result<(ReloadCommand, Vec<String>), Box<ApiError>> {
    let dir = app.flags.config.clone();
    let active = Arc::clone(&model.whole_fleet);
    let widenings_refused = app.metrics.widenings_refused.clone();
    let policy = Arc::clone(&model.bundle);
    let read = tokio::task::spawn_blocking(move || {
        let texts: Vec<(String, String)> = documents.into_iter().map(|d| (d.name, d.text)).collect();
        let loaded = match dir {
            Some(dir) if texts.is_empty() => tidegate_config::load_dir(&dir),
            // A stored revision keeps the meaning that it had.
            _ if steps.is_rollback => tidegate_config::load_documents(texts),
            _ => tidegate_config::load_new_documents(texts),
        };
        let loaded = loaded.and_then(|loaded| loaded.succeeding(&active)).and_then(Loaded::with_stated_hops).map_err(
            |errors| {
                let details: Vec<String> = errors.to_string().lines().map(str::to_owned).collect();
                let what = format!("{}; nothing was changed", api_render::counted(errors.errors(), "error"));
                let next = "`tidegate config check DIR` prints the same list";
                Box::new(ApiError::new(Code::ConfigFaults, what, next).with_details(details))
            },
        )?;
        let had_bundle = loaded.has_bundle();
        let loaded = if steps.drop_bundle { loaded } else { loaded.or_bundle_of(policy.files()) };
        let change = tidegate_config::compare(&active, &loaded.fleet);
        let removals = tidegate_config::guard(&change, false).err().unwrap_or_default();
        let removals = removals.iter().map(ToString::to_string).collect();
        let mut changes =
            if change.same { Vec::new() } else { change.to_string().lines().map(str::to_owned).collect() };
        let mut notes: Vec<String> = change.widenings.iter().map(|w| format!("WIDENS {w}")).collect();
        let is_narrowing = tidegate_config::Narrowing::between(&active, &loaded.fleet, false).is_some();
        notes.extend(loaded.warnings.iter().map(ToString::to_string));
        if RestoreLimits::is_unconfirmed(policy.files()) && !RestoreLimits::is_unconfirmed(&loaded.policy) {
            let confirmation =
                "confirms the permitted countries after the restore, and ends the policy's interim limits";
            changes.push(confirmation.to_owned());
            notes.push(confirmation.to_owned());
        }
        if loaded.has_bundle() && !had_bundle {
            notes.push("the active OPA bundle stays, so this configuration's own policy is not used".to_owned());
        }
        let candidate = start::candidate(loaded, &widenings_refused).map_err(|errors| {
            let what = format!("{} in the policy; nothing was changed", api_render::counted(errors.len(), "error"));
            let next = "`tidegate policy check DIR` shows more";
            Box::new(ApiError::new(Code::PolicyFaults, what, next).with_details(errors))
        })?;
        Ok::<_, Box<ApiError>>((
            ReloadCommand {
                candidate,
                from: active.revision,
                from_policy: Some(policy.hash()),
                removals,
                changes,
                widenings: change.widenings,
                is_narrowing,
                ..options
            },
            notes,
        ))
    });
    let (mut reload, mut notes) = read.await.map_err(|e| task_failed(&e))??;
    super::modes::check_change(app, &model.whole_fleet, &reload.candidate.fleet)?;
    reload.removals.extend(app.volumes.interrupted_moves(&model.whole_fleet, &reload.candidate.fleet));
    // `start::candidate` has evaluated the policy, so this reads its cached answers.
    let mask = reload.candidate.bundle.mask(&reload.candidate.fleet, None).mask;
    let restricted = reload.candidate.fleet.restricted(&mask, &[]);
    let stopped_writes = app.databases.writes_stopped_by(&model.fleet, &restricted);
    notes.extend_from_slice(&stopped_writes);
    // Nobody is there to accept the gap of a policy that was polled, and residency wins.
    if !reload.unattended {
        reload.stopped_writes = stopped_writes;
    }
    reload.evacuated = app.evacuations.preview_narrowing(&restricted, &mask);
    notes.extend_from_slice(&reload.evacuated);
    notes.extend(crate::runs::changes::suspension_warnings(&model.whole_fleet, &restricted, &app.runs.snapshot()));
    notes.extend(resolve_hosts(app, &model.fleet, &reload.candidate.fleet).await?);
    notes.extend(app.issuer_keys.prepare(&reload.candidate.fleet).await);
    Ok((reload, notes))
}

/// Resolves a new fleet's host names before edges receive it. Returns a warning if some do not resolve.
async fn resolve_hosts(app: &App, old: &Fleet, new: &Fleet) -> Result<Option<String>, Box<ApiError>> {
    let hosts = hosts::hosts(new);
    if hosts.is_empty() {
        return Ok(None);
    }
    // A follower rejects the request anyway.
    let Some(term) = app.model.leader_term() else { return Ok(None) };
    app.names.look_up(&hosts).await;
    app.names.persist(term).await;
    hosts::validate(old, new, &app.names.known()).map_err(|services| {
        let what =
            format!("{} without any address; nothing was changed", api_render::counted(services.len(), "service"));
        let next = "fix the host names or use IP addresses; if the resolver failed, try again";
        Box::new(ApiError::new(Code::ConfigFaults, what, next).with_details(services).retryable())
    })
}
