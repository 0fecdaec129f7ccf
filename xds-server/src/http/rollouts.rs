//! Endpoints for canary rollouts, their history and the active configuration.

use super::auth::Caller;
use super::extract::{Named, Wish};
use super::history::read;
use super::writes::{Act, done, prepare};
use super::{Answered, Refused};
use crate::app::App;
use axum::Json;
use axum::extract::State;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Ask, First, Model, persist};
use tidegate_domain::Revision;
use tidegate_store::record::Rollout;

fn line(of: &Rollout, stands: Option<u64>) -> api::RolloutLine {
    let Rollout { id, at, by, reason, from, to, documents, changes, edge, stage, why, ended, .. } = of.clone();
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
        stage: stage.word().to_owned(),
        why,
        ended_ms: ended.map(|e| e.0),
        stands: stands == Some(id),
    }
}

/// Returns the stored rollouts and the ID of the active one. On the leader, the latest rollout comes from the
/// controller instead of the store.
async fn rows(app: &Arc<App>, model: &Model) -> Result<(Vec<Rollout>, Option<u64>), Refused> {
    let mut rows = read(app, |store| Ok(persist::rollouts(store)?)).await?;
    if let Some(newest) = model.rollout.as_ref().filter(|_| model.drives) {
        rows.retain(|r| r.id != newest.id);
        rows.push(newest.clone());
    }
    let taken = |r: &&Rollout| r.to == model.fleet.revision && r.stage == tidegate_domain::RolloutStage::Taken;
    let stands = rows.iter().rfind(taken).map(|r| r.id);
    Ok((rows, stands))
}

fn documents(of: Vec<(String, Vec<u8>)>) -> Vec<api::Document> {
    let text =
        |(name, text): (String, Vec<u8>)| api::Document { name, text: String::from_utf8_lossy(&text).into_owned() };
    of.into_iter().map(text).collect()
}

fn none_such(id: u64) -> Refused {
    ApiError::new(Code::NotFound, format!("there is no rollout {id}"), "`tidegate config history` lists them").into()
}

#[utoipa::path(get, path = "/v1/config", responses((status = 200, body = api::Configuration)))]
pub(super) async fn standing(_: Caller, State(app): State<Arc<App>>) -> Answered<api::Configuration> {
    let revision = app.model()?.fleet.revision.to_string();
    let found = read(&app, |store| Ok(persist::documents(store)?)).await?.unwrap_or_default();
    Ok(Json(api::Configuration { api_version: api::VERSION.to_owned(), revision, documents: documents(found) }))
}

#[utoipa::path(get, path = "/v1/config/rollouts/{id}/documents", params(("id" = u64, Path)), responses((status = 200, body = api::Configuration)))]
pub(super) async fn sent(
    _: Caller,
    State(app): State<Arc<App>>,
    Named(id): Named<u64>,
) -> Answered<api::Configuration> {
    let (rows, _) = rows(&app, &*app.model()?).await?;
    let Rollout { to, documents: root, .. } = rows.into_iter().find(|r| r.id == id).ok_or_else(|| none_such(id))?;
    let found = read(&app, move |store| Ok(persist::documents_of(store, root)?)).await?;
    let (api_version, revision) = (api::VERSION.to_owned(), to.to_string());
    Ok(Json(api::Configuration { api_version, revision, documents: documents(found) }))
}

#[utoipa::path(get, path = "/v1/config/rollouts", responses((status = 200, body = api::Rollouts)))]
pub(super) async fn all(_: Caller, State(app): State<Arc<App>>) -> Answered<api::Rollouts> {
    let (rows, stands) = rows(&app, &*app.model()?).await?;
    let rollouts = rows.iter().map(|r| line(r, stands)).collect();
    Ok(Json(api::Rollouts { api_version: api::VERSION.to_owned(), rollouts }))
}

#[utoipa::path(get, path = "/v1/config/rollouts/{id}", params(("id" = u64, Path)), responses((status = 200, body = api::RolloutLine)))]
pub(super) async fn one(_: Caller, State(app): State<Arc<App>>, Named(id): Named<u64>) -> Answered<api::RolloutLine> {
    let (rows, stands) = rows(&app, &*app.model()?).await?;
    let row = rows.iter().find(|r| r.id == id).ok_or_else(|| none_such(id))?;
    Ok(Json(line(row, stands)))
}

#[utoipa::path(post, path = "/v1/config/rollouts", request_body = api::RolloutRequest, responses((status = 200, body = api::RolloutBegun)))]
pub(super) async fn begin(
    caller: Caller,
    State(app): State<Arc<App>>,
    Wish(wish): Wish<api::RolloutRequest>,
) -> Answered<api::RolloutBegun> {
    let api::RolloutRequest { documents, from, edge, at_once, yes_remove, accept_gap, dry_run, reason } = wish;
    let asked = if dry_run { "a preview of a configuration" } else { "a configuration" };
    let act = Act::new(&app, &caller, Role::Admin, asked.to_owned(), &reason).await?;
    let model = app.model()?;
    let stands = model.fleet.revision.to_string();
    if let Some(from) = from.filter(|from| *from != stands) {
        let why = format!("revision {stands} was applied concurrently; this configuration was compared with {from}");
        let error = ApiError::new(Code::ReloadRaced, why, "review the active configuration, then try again").retryable();
        return Err(act.refused(error).await);
    }
    if documents.is_empty() {
        let error = ApiError::new(Code::BadRequest, "no document was sent", "send the configuration files");
        return Err(act.refused(error).await);
    }
    let first = if at_once { First::All } else { First::Edge { named: edge, edges: app.peers.able() } };
    let (ask, notes) = match prepare(&app, documents, &model, (yes_remove, accept_gap, dry_run), first).await {
        Ok(ready) => ready,
        Err(error) => return Err(act.refused(*error).await),
    };
    let answer = act.ask(ask).await?;
    let (id, changed) = (answer.id, answer.changed);
    let sentences = answer.sentences.into_iter().chain(notes).collect();
    Ok(Json(api::RolloutBegun { api_version: api::VERSION.to_owned(), id, changed, sentences }))
}

#[utoipa::path(post, path = "/v1/config/withdraw", request_body = api::WithdrawRequest, responses((status = 200, body = api::Done)))]
pub(super) async fn withdraw(
    caller: Caller,
    State(app): State<Arc<App>>,
    Wish(wish): Wish<api::WithdrawRequest>,
) -> Answered<api::Done> {
    let api::WithdrawRequest { id, reason } = wish;
    let ask = Ask::Withdraw { id };
    done(&Act::new(&app, &caller, Role::Operator, ask.noun(), &reason).await?.ask(ask).await?)
}
