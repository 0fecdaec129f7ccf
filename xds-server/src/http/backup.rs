//! Streams a backup of the store.

use super::auth::Caller;
use super::{HttpError, Shared};
use crate::runtime::clock;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream;
use std::sync::Arc;
use tidegate_store::record::{AuditRecord, BackupHeader};

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/store/backup", responses((status = 200, content_type = "application/octet-stream", description = "The full contents of the store, for `xds-server --restore`. Incomplete without its last frame."))))]
pub(super) async fn backup(caller: Caller, app: Shared) -> Result<Response, HttpError> {
    tracing::info!(by = caller.subject, "store backup requested");
    let at = clock::wall();
    // A download that breaks off has still given data away, so its record is submitted before the first byte.
    // The backup does not wait until that is stored, because the store may be full.
    let record = AuditRecord::BackupTaken { server: app.flags.name.clone(), at_ms: at.0 };
    crate::audit::submit(&app, caller.subject.clone(), record).await;
    let head = BackupHeader { at, version: env!("CARGO_PKG_VERSION").to_owned() };
    let chunks = crate::backup::stream_chunks(Arc::clone(&app.store), head);
    // Count the backup only after its last piece is read. After a failure, the stream is not polled again.
    let chunks = stream::unfold((chunks, app.0), move |(mut chunks, app)| async move {
        let chunk = chunks.recv().await;
        if chunk.is_none() {
            app.metrics.last_backup.set(at.0 / 1000);
        }
        Some((chunk?, (chunks, app)))
    });
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], Body::from_stream(chunks)).into_response())
}
