//! Degrades a region while its health checks keep passing, and records the weight that the server gives it. `summary`
//! derives the timings from those records.

use super::ScenarioRunner;
use super::outage::backend_command;
use crate::clock::now_ns;
use crate::raw::{MarkKind, ServerLine};
use crate::scenarios::FailureMode;
use crate::server_api::Split;
use crate::timeline::Icon;
use std::sync::Arc;
use std::time::Duration;

/// Interval between weight polls, which bounds the measurement error.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ScenarioRunner<'_> {
    /// Injects the fault and records the region's weight until the scenario ends.
    pub(super) async fn degrade(&mut self, fault: FailureMode, region: &str) -> anyhow::Result<()> {
        self.record_weight(region).await?;
        self.read_all_attempts().await;
        self.start_clock(Vec::new());
        self.mark_at(self.zero_ns, MarkKind::Degraded { region: region.to_owned() });
        self.failing.push((fault, region.to_owned()));
        self.deployment.send_command(region, &backend_command(fault, true)).await?;
        let what = match fault {
            FailureMode::Gray => "fails 12 % of its data requests, and is slow",
            _ => "answers 503 to every data request",
        };
        self.log(Icon::Fault, &format!("{region} {what}; its health checks still pass"));
        Ok(())
    }

    /// Records the region's weight now and whenever it changes.
    async fn record_weight(&mut self, region: &str) -> anyhow::Result<()> {
        let (server, event_log, region) =
            (self.deployment.server.clone(), Arc::clone(&self.deployment.event_log), region.to_owned());
        let (_, splits) = server.splits().await?;
        let mut last = weight(&splits, &region);
        anyhow::ensure!(last > 0, "{region} carries no traffic before the fault, so there is nothing to measure");
        event_log.write(&ServerLine::Weight { t_ns: now_ns(), region: region.clone(), bps: last });
        let task = tokio::spawn(async move {
            let mut ticks = crate::clock::ticks(POLL_INTERVAL);
            loop {
                ticks.tick().await;
                let Ok((_, splits)) = server.splits().await else { continue };
                let now = weight(&splits, &region);
                // A server without a plan reports no weights.
                if now != last && !splits.is_empty() {
                    last = now;
                    event_log.write(&ServerLine::Weight { t_ns: now_ns(), region: region.clone(), bps: now });
                }
            }
        });
        self.weight_recorder = Some(task.abort_handle());
        Ok(())
    }

    /// Narrates each weight change until the region's weight is zero.
    pub(super) async fn await_zero_weight(&mut self, region: &str, limit: Duration) -> anyhow::Result<()> {
        let mut last = weight(&self.before, region);
        let end = tokio::time::Instant::now() + limit;
        let mut ticks = crate::clock::ticks(POLL_INTERVAL);
        while tokio::time::timeout_at(end, ticks.tick()).await.is_ok() {
            let Ok((generation, splits)) = self.deployment.server.splits().await else { continue };
            let now = weight(&splits, region);
            if splits.is_empty() || now == last {
                continue;
            }
            self.log(Icon::Moved, &format!("plan {generation}: {region} goes from {last} to {now} basis points"));
            last = now;
            if now == 0 {
                let status = self.deployment.server.status().await?;
                for unhealthy in status.unhealthy.iter().filter(|u| u.what.contains(region)) {
                    self.log(Icon::Seen, &format!("{}: {}", unhealthy.what, unhealthy.evidence));
                }
                return Ok(());
            }
        }
        anyhow::bail!("{region} still carries {last} basis points after {} s", limit.as_secs())
    }
}

/// The region's weight summed over all splits, in basis points.
fn weight(splits: &[Split], region: &str) -> u64 {
    splits.iter().filter_map(|s| s.shares.get(region)).sum()
}
