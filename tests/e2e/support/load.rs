//! Sends a steady stream of requests through one proxy and counts failures.

use crate::testbed::client;
use anyhow::Result;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Sends requests at a steady rate until stopped.
#[derive(Debug)]
pub struct Load {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
    failed: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Load {
    /// Sends a GET every 10 ms to the proxy at `listener`.
    pub fn start(listener: SocketAddr) -> Result<Self> {
        let request = client()?.get(format!("http://{listener}/x")).header("host", "shop.test").header("x-class", "eu");
        Ok(Self::repeat(request, Duration::from_millis(10)))
    }

    /// Sends `request`, which must have no streaming body, once per `interval`.
    #[must_use]
    pub fn repeat(request: reqwest::RequestBuilder, interval: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (sent, failed) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let (until, all, bad) = (Arc::clone(&stop), Arc::clone(&sent), Arc::clone(&failed));
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(interval);
            while let Some(request) = request.try_clone().filter(|_| !until.load(Ordering::Relaxed)) {
                ticks.tick().await;
                all.fetch_add(1, Ordering::Relaxed);
                if !request.send().await.is_ok_and(|a| a.status() == 200) {
                    bad.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Self { stop, sent, failed, task }
    }

    /// Requests sent and failed so far.
    #[must_use]
    pub fn counts(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.failed.load(Ordering::Relaxed))
    }

    /// Stops the load and returns the numbers sent and failed.
    pub async fn end(self) -> Result<(u64, u64)> {
        self.stop.store(true, Ordering::Relaxed);
        let counts = (self.sent, self.failed);
        self.task.await?;
        Ok((counts.0.load(Ordering::Relaxed), counts.1.load(Ordering::Relaxed)))
    }
}
