//! The scenario `volume-move`, and the checks of every planned move.

use super::app::Client;
use super::testbed::VolumeTestbed;
use crate::schema::VolumeMeasures;
use crate::timeline::Icon;
use anyhow::{Context, Result};
use std::path::PathBuf;

/// The most that Tidegate may add to the time that the backup, its sync and the restore take.
const ADDED_MAX_MS: i64 = 5_000;

impl VolumeTestbed<'_> {
    pub(super) async fn planned_move(&self, untimed: bool) -> Result<VolumeMeasures> {
        let ((from, to), client) = (self.holder_and_other().await?, self.client("move")?);
        self.await_writes(&client, from).await?;
        self.show(&["volumes"]).await?;
        self.migrate(to, &["--dry-run"]).await?;
        let measures = self.move_to(&client, to).await?;
        let is_met = measures.pause.as_ref().is_some_and(|pause| pause.added_ms <= ADDED_MAX_MS);
        if is_met || !untimed {
            self.check(&format!("Tidegate added at most {ADDED_MAX_MS} ms"), is_met);
        }
        Ok(measures)
    }

    /// Moves the volumes to cluster `to`, and checks the result.
    pub(super) async fn move_to(&self, client: &Client, to: usize) -> Result<VolumeMeasures> {
        let old = self.clusters[1 - to].volumes().await?;
        self.await_movable(to, true).await?;
        self.migrate(to, &["--wait"]).await?;
        self.check_moved(client, &old, to).await
    }

    /// Checks a move of the volumes `old` to cluster `to` that has just ended, and prints its write pause.
    pub(super) async fn check_moved(&self, client: &Client, old: &[PathBuf], to: usize) -> Result<VolumeMeasures> {
        let from = 1 - to;
        let source = self.setup.clusters[from].name;
        let measures = self.check_nothing_lost(client, to).await?;
        self.check_checksums(old, to).await?;
        self.check_kept(from, old).await?;
        self.check(&format!("{source} runs no pod"), self.clusters[from].pods().await?.is_empty());

        let records = client.acknowledged();
        let last = records.iter().rposition(|record| record.cluster == source).context("no write before")?;
        let first = records.get(last + 1).context("no write after")?;
        let pause = self.log.write_pause(records[last].acknowledged_ns, first.acknowledged_ns)?;
        self.timeline.log(Icon::Moved, &pause.to_string());
        Ok(VolumeMeasures { pause: Some(pause), ..measures })
    }
}
