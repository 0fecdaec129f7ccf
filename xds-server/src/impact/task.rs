//! The task that advances the tracker, exchanges counts with other servers, and saves the charts.

use super::archive::ChartArchive;
use super::tracker::ImpactTracker;
use crate::cluster::Peers;
use crate::runtime::{InputSender, ModelWatch, clock};
use crate::service_history::ServiceHistory;
use crate::token_keys::IssuerKeys;
use anyhow::Result;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::{ImpactPoint, UnhealthySubject};
use tidegate_controller::Model;
use tidegate_controller::{Input, ProxyStatuses};
use tidegate_proto::v1::RequestRow;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};

const ADVANCE_INTERVAL: Duration = Duration::from_secs(1);
/// A restart loses the changes of this last interval.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// Batches of points that may wait for a slow disk. Later ones reach the file when it is next replaced.
const UNSAVED_BATCHES_MAX: usize = 16;

/// New points, each with its service.
type Points = Vec<(String, ImpactPoint)>;

pub(crate) struct ImpactTask {
    pub(crate) tracker: Arc<ImpactTracker>,
    pub(crate) shares: Arc<ServiceHistory>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) model: ModelWatch,
    pub(crate) inputs: InputSender,
    pub(crate) issuer_keys: Arc<IssuerKeys>,
    pub(crate) charts_dir: PathBuf,
    pub(crate) server_name: String,
}

impl ImpactTask {
    /// Runs until shutdown. `unhealthy` lists the outages of a snapshot, with corrected durations.
    pub(crate) async fn run(self, unhealthy: impl Fn(&Model) -> Vec<UnhealthySubject> + Send + Sync) -> Result<()> {
        let tracker = Arc::clone(&self.tracker);
        let archive = ChartArchive::new(&self.charts_dir, &self.server_name, tracker, Arc::clone(&self.shares));
        let restoring = spawn_blocking(move || {
            archive.restore();
            archive
        });
        let archive = restoring.await?;
        let (points_out, points_in) = mpsc::channel(UNSAVED_BATCHES_MAX);
        // The loops are separate so that a slow disk does not delay the figures.
        tokio::select! {
            ended = self.count(points_out) => ended,
            ended = self.save(archive, points_in, &unhealthy) => ended,
        }
    }

    async fn count(&self, unsaved: mpsc::Sender<Points>) -> Result<()> {
        let mut ticks = interval(ADVANCE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Some(model) = self.model.latest() else { continue };
            let advanced = self.tracker.advance(&model.fleet, self.peers.take_remote_requests(), clock::now());
            self.peers.record_requests(advanced.own_rows);
            self.pass_on_statuses(advanced.by_proxy);
            if !advanced.points.is_empty() {
                let _ = unsaved.try_send(advanced.points);
            }
        }
    }

    fn pass_on_statuses(&self, rows: Vec<RequestRow>) {
        // Proxies do not report why they refused a request. It may have had a token with a key that is still unknown.
        if rows.iter().any(|row| row.class.is_empty() && row.client_errors > 0) {
            self.issuer_keys.request_fetches();
        }
        let mut statuses = Vec::new();
        for RequestRow { proxy, class, redirects, client_errors, .. } in rows {
            statuses.push(ProxyStatuses { proxy, class, redirects, client_errors });
        }
        if !statuses.is_empty() && self.inputs.try_send(Input::Statuses(statuses)).is_err() {
            tracing::debug!("status counts dropped: queue full");
        }
    }

    async fn save(
        &self,
        mut archive: ChartArchive,
        mut unsaved: mpsc::Receiver<Points>,
        unhealthy: &(dyn Fn(&Model) -> Vec<UnhealthySubject> + Send + Sync),
    ) -> Result<()> {
        loop {
            tokio::time::sleep(SAVE_INTERVAL).await;
            let Some(outages) = self.model.latest().map(|model| unhealthy(&model)) else { continue };
            let now = clock::now();
            let points: Points = std::iter::from_fn(|| unsaved.try_recv().ok()).flatten().collect();
            let saving = spawn_blocking(move || {
                archive.save(points, &outages, now);
                archive
            });
            archive = saving.await?;
        }
    }
}
