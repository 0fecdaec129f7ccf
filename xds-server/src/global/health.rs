//! Finds out whether a separate global store can be used, for `status`, alerts and metrics.

use crate::app::App;
use crate::runtime::lock;
use std::sync::Arc;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps [`App::global_problem`] current. Never returns.
pub(crate) async fn watch(app: Arc<App>) {
    loop {
        let store = Arc::clone(&app.global);
        let read = tokio::task::spawn_blocking(move || tidegate_global::incarnation(&*store)).await;
        // A store that answers reads but refuses locks stops failover just the same.
        let cause = read.ok().and_then(Result::err).map(|error| error.to_string()).or(app.databases.lock_error());
        let effect = if app.flags.cell.is_some() { " and the configuration cannot change" } else { "" };
        let problem =
            cause.map(|cause| format!("global store unreachable, so no database can fail over{effect}: {cause}"));
        app.metrics.global_store_unreachable.set(i64::from(problem.is_some()));
        let before = std::mem::replace(&mut *lock(&app.global_problem), problem.clone());
        match (before, problem) {
            (None, Some(problem)) => tracing::error!("{problem}"),
            (Some(_), None) => tracing::info!("the global store is reachable again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
