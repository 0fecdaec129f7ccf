//! Endpoints for the policy bundle and the decision log. A bundle takes the same steps as any configuration change.

use super::auth::Caller;
use super::extract::{JsonBody, QueryParams};
use super::history::read;
use super::rollouts::{self, ApplyOptions};
use super::writes::AuditedWrite;
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::opa::{ActivePolicy, BundleApplier, DecisionEvent, VerifiedBundle, needs_approval, revision_in};
use crate::runtime::{lock, outbound};
use axum::Json;
use serde::Deserialize;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::tokens::{Role, hex};
use tidegate_api::{ApiError, Code};
use tidegate_config::BUNDLE_PREFIX;
use tidegate_controller::{CommandReply, Model, ReloadCommand, RolloutMode, history, persist};
use tidegate_domain::RolloutStage;
use tidegate_store::record::journal_text;

/// The audit log's name for the poller. No token can have it, because of the colon.
const POLLER: &str = "opa:bundle";
/// Minimum digits of a bundle's ID.
const ID_MIN: usize = 12;

/// The start of the reason of a bundle's rollout, by which the history shows that the bundle was active.
fn label(id: &str) -> String {
    format!("bundle {id:.ID_MIN$}: ")
}

fn documents(files: &[(String, String)]) -> impl Iterator<Item = api::Document> {
    files.iter().cloned().map(|(name, text)| api::Document { name, text })
}

/// Applies the active configuration with `bundle` as its policy.
async fn apply(
    app: &Arc<App>,
    write: &AuditedWrite<'_>,
    model: &Arc<Model>,
    bundle: &VerifiedBundle,
    command: ReloadCommand,
) -> Result<CommandReply, HttpError> {
    let stored = rollouts::stored_documents(app).await?;
    let own = stored.into_iter().filter(|(name, _)| !name.starts_with(BUNDLE_PREFIX));
    let own = own.map(|(name, text)| api::Document { name, text: String::from_utf8_lossy(&text).into() });
    let all = own.chain(documents(&bundle.documents)).collect();
    // A policy changes no endpoint, so there is nothing to probe.
    let options = ApplyOptions { skip_probes: true, drop_bundle: false, is_rollback: false };
    let (reply, _) = rollouts::apply(app, write, model, all, command, options).await?;
    Ok(reply)
}

/// Applies the poller's bundles with the checks and the audit of an operator's change.
pub(crate) struct BundleRollout(pub(crate) Arc<App>);

#[tonic::async_trait]
impl BundleApplier for BundleRollout {
    async fn apply_unattended(&self, model: &Arc<Model>, bundle: &VerifiedBundle) -> Result<(), Box<ApiError>> {
        apply_bundle_unattended(&self.0, model, bundle).await
    }
}

/// Applies a bundle, unless it needs an admin. There is no canary, because such a bundle either narrows residency,
/// which all edges get at once, or changes nothing that they are served.
async fn apply_bundle_unattended(
    app: &Arc<App>,
    model: &Arc<Model>,
    bundle: &VerifiedBundle,
) -> Result<(), Box<ApiError>> {
    let caller = Caller::internal(POLLER);
    let label = label(&bundle.id());
    let reason = format!("{label}revision `{:.150}`", bundle.revision);
    let attempt = async {
        let write = AuditedWrite::new(app, &caller, Role::Admin, "a policy bundle".to_owned(), &reason).await?;
        // A bundle that was active before needs an admin, and gets only a dry run here. Otherwise the next poll would
        // undo a rollback, and an old signed bundle could be replayed.
        let history = read(app, |store| Ok(persist::rollouts(store)?)).await?;
        let short_id = format!("{:.ID_MIN$}", bundle.id());
        let mut completed = history.iter().filter(|rollout| rollout.stage == RolloutStage::Complete);
        let earlier =
            completed.rfind(|rollout| journal_text::rollout_bundle(&rollout.reason) == Some(short_id.as_str()));
        let accept_gap = !model.gaps.is_empty();
        let dry_run = earlier.is_some();
        let command = ReloadCommand { unattended: true, accept_gap, dry_run, ..ReloadCommand::default() };
        let result = apply(app, &write, model, bundle, command).await;
        let Some(earlier) = earlier else { return result };
        let why = format!("it was active before, as rollout {}, and was replaced", earlier.id);
        Err(match result {
            Ok(_) => write.refused(ApiError::new(Code::GapRefused, why, "an admin must approve it")).await,
            Err(HttpError(mut error)) => {
                error.details.push(why);
                HttpError(error)
            }
        })
    };
    attempt.await.map(drop).map_err(|HttpError(error)| error)
}

fn require_leader(model: &Model) -> Result<(), HttpError> {
    if model.is_leader {
        return Ok(());
    }
    if model.leader.is_none() {
        crate::runtime::require_leader(model)?;
    }
    let error = ApiError::new(Code::NotLeader, "only the leader applies bundles", "send the request to the leader");
    Err(error.with_redirect(model.leader.as_ref().map(|leader| leader.api.clone())).retryable().into())
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/bundle", responses((status = 200, body = api::BundleStatus))))]
pub(super) async fn bundle_status(_: Caller, app: Shared) -> JsonResult<api::BundleStatus> {
    let model = app.model()?;
    require_leader(&model)?;
    let revision = revision_in(model.bundle.files());
    let state = lock(&app.opa.bundle);
    let refusal = state.refusal(&model);
    let offered = state.offered.as_ref().filter(|offered| offered.hash != model.mask.bundle);
    let offer_state = match refusal {
        None => "pending",
        Some(why) if needs_approval(why) => "waiting",
        Some(_) => "refused",
    };
    let offered = offered.map(|bundle| api::OfferedBundle {
        id: bundle.id(),
        revision: bundle.revision.clone(),
        state: offer_state.to_owned(),
        reasons: refusal.iter().flat_map(|why| [&why.message].into_iter().chain(&why.details)).cloned().collect(),
        files: documents(&bundle.documents).collect(),
    });
    Ok(Json(api::BundleStatus {
        api_version: api::VERSION.to_owned(),
        url: app.flags.opa.bundle_server().map(|server| outbound::shown(&server.url).to_owned()),
        downloaded_ms: state.downloaded.map(|at| at.0),
        error: state.error.clone(),
        active: revision.map(|revision| api::ActiveBundle { id: hex(&model.mask.bundle), revision }),
        offered,
    }))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/bundle/approve", request_body = api::BundleApproval, responses((status = 200, body = api::RolloutBegun))))]
pub(super) async fn approve_bundle(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::BundleApproval>,
) -> JsonResult<api::RolloutBegun> {
    let api::BundleApproval { id, at_once, accept_gap, dry_run, reason } = request;
    let model = app.model()?;
    require_leader(&model)?;
    // An empty reason gets no label, so that it is still refused as empty.
    let reason = if reason.trim().is_empty() { reason } else { label(&id) + reason.trim() };
    let write = AuditedWrite::new(&app, &caller, Role::Admin, "the approval of a bundle".to_owned(), &reason).await?;
    let remedy = "`tidegate bundle status` shows the bundle that is offered now";
    if id.len() < ID_MIN {
        return Err(write.bad_request(format!("a bundle's ID needs at least {ID_MIN} digits"), remedy).await);
    }
    // The ID ties the approval to the contents that the admin reviewed.
    let offered = lock(&app.opa.bundle).offered.clone().filter(|offered| offered.id().starts_with(&id));
    let missing = || Box::new(ApiError::new(Code::NotFound, format!("bundle {id:.64} is not offered"), remedy));
    let bundle = write.check(offered.ok_or_else(missing)).await?;
    let canary = || RolloutMode::Canary { named: None, edges: app.peers.canary_candidates() };
    let mode = if at_once { RolloutMode::All } else { canary() };
    let command = ReloadCommand { accept_gap, dry_run, mode, ..ReloadCommand::default() };
    let CommandReply { id, changed, messages, .. } = apply(&app, &write, &model, &bundle, command).await?;
    Ok(Json(api::RolloutBegun { api_version: api::VERSION.to_owned(), id, changed, narrowed_to: None, messages }))
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct LogQuery {
    /// Number of the latest planner decisions to include, from 1 to 1,000. Defaults to 100.
    last: Option<usize>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/decision-log", params(LogQuery), responses((status = 200, body = Vec<DecisionEvent>))))]
pub(super) async fn decision_log(
    _: Caller,
    app: Shared,
    QueryParams(query): QueryParams<LogQuery>,
) -> JsonResult<Vec<DecisionEvent>> {
    let opa = Arc::clone(&app.opa);
    let model = app.model()?;
    let events = read(&app, move |store| {
        let policy = ActivePolicy::read(&opa, &model)?;
        let plans = history::decisions(store, None, ActivePolicy::newest_decision(&model), query.last.unwrap_or(100))?;
        let plans = plans.iter().map(|decision| policy.plan_event(decision));
        Ok(policy.residency_events(&model).chain(policy.economics_events(&model)).chain(plans).collect())
    });
    Ok(Json(events.await?))
}
