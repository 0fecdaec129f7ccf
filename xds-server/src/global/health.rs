//! Finds out whether a separate global store can be used, for `status`, alerts and metrics.

use crate::runtime::lock;
use prometheus::IntGauge;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_global::GlobalStore;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The result of the last probe of the global store.
#[derive(Debug)]
pub(crate) struct GlobalStoreHealth {
    alarm: Mutex<Option<String>>,
    /// 1 while there is an alarm.
    unreachable: IntGauge,
}

impl GlobalStoreHealth {
    pub(crate) fn new(unreachable: IntGauge) -> Self {
        Self { alarm: Mutex::default(), unreachable }
    }

    /// The alarm while the store cannot be used.
    pub(crate) fn problem(&self) -> Option<Condition> {
        let message = lock(&self.alarm).clone()?;
        Some(Condition::failed(Kind::GlobalStoreUnreachable, message))
    }

    /// Probes `store`. `lock_error` returns why the last call for a database's lock failed. Never returns.
    pub(crate) async fn watch(
        self: Arc<Self>,
        store: Arc<dyn GlobalStore>,
        is_in_cell: bool,
        lock_error: impl Fn() -> Option<String>,
    ) {
        let effect = if is_in_cell { " and the configuration cannot change" } else { "" };
        loop {
            let store = Arc::clone(&store);
            let read = tokio::task::spawn_blocking(move || tidegate_global::incarnation(&*store)).await;
            let cause = match read {
                Ok(Err(error)) => Some(error.to_string()),
                // A store that answers reads but refuses locks stops failover just the same.
                Ok(Ok(_)) | Err(_) => lock_error(),
            };
            self.set_alarm(
                cause.map(|cause| format!("global store unreachable, so no database can fail over{effect}: {cause}")),
            );
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    fn set_alarm(&self, alarm: Option<String>) {
        self.unreachable.set(i64::from(alarm.is_some()));
        let before = std::mem::replace(&mut *lock(&self.alarm), alarm.clone());
        match (before, alarm) {
            (None, Some(alarm)) => tracing::error!("{alarm}"),
            (Some(_), None) => tracing::info!("the global store is reachable again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}
