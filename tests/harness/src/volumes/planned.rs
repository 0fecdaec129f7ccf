//! The scenario `volume-move`.

use super::testbed::VolumeTestbed;
use crate::schema::VolumeMeasures;
use crate::timeline::Icon;
use anyhow::{Context, Result};

/// The most that Tidegate may add to the time that the backup, its sync and the restore take.
const ADDED_MAX_MS: i64 = 5_000;

impl VolumeTestbed<'_> {
    pub(super) async fn planned_move(&self, untimed: bool) -> Result<VolumeMeasures> {
        let ((from, to), client) = (self.holder_and_other().await?, self.client("move")?);
        let (source, target) = (&self.clusters[from], &self.clusters[to]);
        let old = source.volume().await?;
        client.await_writes(source.plan.name).await?;
        self.show(&["volumes"]).await?;
        self.migrate(to, &["--dry-run"]).await?;
        self.migrate(to, &["--wait"]).await?;
        let measures = self.check_nothing_lost(&client, to).await?;
        self.check_checksums(&old, &target.volume().await?)?;
        self.check_kept(from, &old).await?;
        self.check(&format!("{} runs no pod", source.plan.name), source.pods().await?.is_empty());

        let records = client.acknowledged();
        let last = records.iter().rfind(|record| record.cluster == source.plan.name).context("no write before")?;
        let first = records.iter().find(|record| record.cluster == target.plan.name).context("no write after")?;
        let pause = self.log.write_pause(last.acknowledged_ns, first.acknowledged_ns)?;
        self.timeline.log(Icon::Moved, &pause.to_string());
        let (claim, is_met) = (format!("Tidegate added at most {ADDED_MAX_MS} ms"), pause.added_ms <= ADDED_MAX_MS);
        if is_met || !untimed {
            self.check(&claim, is_met);
        }
        Ok(VolumeMeasures { pause: Some(pause), ..measures })
    }
}
