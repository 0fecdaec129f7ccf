//! A standby becomes a primary.

use super::folder::Folder;
use super::sql::{Sql, Trouble};
use std::time::Duration;
use tidegate_domain::Epoch;
use tokio::time::sleep;

/// Between two looks.
const SOON: Duration = Duration::from_millis(20);
/// After a failure.
const AGAIN: Duration = Duration::from_millis(250);

/// Tries until it takes writes. Everything that was received is replayed first.
pub(super) async fn promote(sql: Sql, folder: Folder, epoch: Epoch) {
    let mut last = None;
    while let Err(why) = once(&sql, &folder, epoch).await {
        if last.as_ref() != Some(&why) {
            tracing::error!(why, "the promotion is tried again");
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
        tracing::info!(%epoch, from = replica.timeline, "promoted: it replays what it has received");
        line.ask("select pg_promote(false)").await?;
        while line.replica().await?.is_some() {
            sleep(SOON).await;
        }
    }
    // Until this is done `pg_rewind` takes the old primary for one that never left. It may take longer than any answer.
    line.tell("checkpoint").await
}
