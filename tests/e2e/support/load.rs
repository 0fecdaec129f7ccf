//! Sends a steady stream of requests through one proxy and counts failures.

use crate::testbed::shop_request;
use anyhow::{Result, ensure};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

/// Sends requests at a steady rate until stopped.
#[derive(Debug)]
pub struct Load {
    state: Arc<State>,
    task: tokio::task::JoinHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    stop: AtomicBool,
    sent: AtomicU64,
    failed: AtomicU64,
    /// Describes the first request that failed. Its headers show whether the proxy or the backend answered.
    first_failure: OnceLock<String>,
}

impl Load {
    /// Sends a GET every 10 ms to the proxy at `listener`.
    pub fn start(listener: SocketAddr) -> Result<Self> {
        Ok(Self::repeat(shop_request(listener)?, Duration::from_millis(10)))
    }

    /// Sends `request`, which must have no streaming body, once per `interval`.
    #[must_use]
    pub fn repeat(request: reqwest::RequestBuilder, interval: Duration) -> Self {
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(interval);
            while let Some(request) = request.try_clone().filter(|_| !shared.stop.load(Ordering::Relaxed)) {
                ticks.tick().await;
                let number = shared.sent.fetch_add(1, Ordering::Relaxed) + 1;
                let outcome = request.send().await;
                if !outcome.as_ref().is_ok_and(|response| response.status() == 200) {
                    shared.failed.fetch_add(1, Ordering::Relaxed);
                    // The journal's times have the same form.
                    let at_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
                    shared.first_failure.get_or_init(|| format!("request {number} at {at_ms}: {outcome:?}"));
                }
            }
        });
        Self { state, task }
    }

    /// Requests sent and failed so far.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        (self.state.sent.load(Ordering::Relaxed), self.state.failed.load(Ordering::Relaxed))
    }

    /// Stops the load and returns the numbers sent and failed.
    pub async fn end(mut self) -> Result<(u64, u64)> {
        self.state.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await?;
        Ok(self.counts())
    }

    /// Stops the load, and fails unless it sent requests and all of them succeeded.
    pub async fn expect_no_failure(self) -> Result<()> {
        let state = Arc::clone(&self.state);
        let (sent, failed) = self.end().await?;
        let first_failure = state.first_failure.get().map_or("none", String::as_str);
        ensure!(sent > 0 && failed == 0, "{failed} of {sent} requests failed; the first: {first_failure}");
        Ok(())
    }
}
