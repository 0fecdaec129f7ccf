//! Promotes a standby to primary.

use super::folder::Folder;
use super::sql::{Sql, Trouble};
use std::time::Duration;
use tidegate_domain::Epoch;
use tokio::time::sleep;

/// Polling interval.
const SOON: Duration = Duration::from_millis(20);
/// Delay after a failure.
const AGAIN: Duration = Duration::from_millis(250);

/// Retries until PostgreSQL accepts writes. All received WAL is replayed first.
pub(super) async fn promote(sql: Sql, folder: Folder, epoch: Epoch) {
    let mut last = None;
    while let Err(why) = once(&sql, &folder, epoch).await {
        if last.as_ref() != Some(&why) {
            tracing::error!(why, "promotion failed; retrying");
        }
        last = Some(why);
        sleep(AGAIN).await;
    }
}

async fn once(sql: &Sql, folder: &Folder, epoch: Epoch) -> Result<(), Trouble> {
    let line = sql.line().await?;
    if let Some(replica) = line.replica().await? {
        let reserved = folder.reserve_timelines(replica.timeline, epoch).and_then(|()| folder.lead());
        reserved.map_err(|error| error.to_string())?;
        tracing::info!(%epoch, from = replica.timeline, "promoting: replaying received WAL");
        line.ask("select pg_promote(false)").await?;
        while line.replica().await?.is_some() {
            sleep(SOON).await;
        }
    }
    // Until this checkpoint completes, `pg_rewind` sees no divergence on the old primary. It may take longer than the
    // normal query timeout.
    line.tell("checkpoint").await
}
