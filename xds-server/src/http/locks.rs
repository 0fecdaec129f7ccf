//! `GET /v1/locks`. It reads the global store, so any server can answer.

use super::auth::Caller;
use super::{JsonResult, Shared, task_failed};
use crate::app::App;
use crate::databases::LOCK_PREFIX;
use axum::Json;
use std::sync::Arc;
use tidegate_api::{self as api, ApiError, Code};
use tidegate_failover::{DatabaseRecordError, DatabaseRecordStore};
use tidegate_global::lock::{self, LockRecord};
use tidegate_store::StoreError;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/locks", responses((status = 200, body = api::Locks))))]
pub(super) async fn locks(_: Caller, app: Shared) -> JsonResult<api::Locks> {
    let app = Arc::clone(&app);
    let read = move || lock::list(&*app.global)?.into_iter().map(|(name, record)| line(&app, name, record)).collect();
    let locks: Result<_, StoreError> = tokio::task::spawn_blocking(read).await.map_err(|e| task_failed(&e))?;
    let locks = locks.map_err(|error| {
        let remedy = "see `tidegate explain runbook global-store-unreachable`";
        ApiError::new(Code::StoreUnavailable, format!("the locks cannot be read: {error}"), remedy).retryable()
    })?;
    Ok(Json(api::Locks { api_version: api::VERSION.to_owned(), locks }))
}

fn line(app: &App, name: String, record: LockRecord) -> Result<api::LockLine, StoreError> {
    let blocked_by = if let Some(database) = name.strip_prefix(LOCK_PREFIX) {
        blocker(app, database)?
    } else if let Some(workload) = name.strip_prefix(tidegate_volumes::LOCK_PREFIX) {
        app.volumes.blocker(workload)
    } else {
        None
    };
    let LockRecord { owner, token, possible_holders, last_move_ms, .. } = record;
    let possible_holders = possible_holders.map(Vec::from_iter);
    Ok(api::LockLine { name, owner, token, possible_holders, last_move_ms, blocked_by })
}

fn blocker(app: &App, database: &str) -> Result<Option<String>, StoreError> {
    match DatabaseRecordStore::new(Arc::clone(&app.global), database).read() {
        Ok(stored) => Ok(app.databases.blocker(database, &stored.record)),
        Err(DatabaseRecordError::Store(error)) => Err(error),
        Err(error) => Ok(Some(error.to_string())),
    }
}
