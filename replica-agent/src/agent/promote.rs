//! Promotes a standby to primary.

use super::data_dir::DataDir;
use crate::sql::{Sql, SqlError};
use std::time::Duration;
use tidegate_domain::Epoch;
use tokio::time::sleep;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A slot sync worker waits for the old primary, and a promotion would wait for it.
const END_SLOT_SYNC: &str =
    "select count(pg_terminate_backend(pid)) from pg_stat_activity where backend_type = 'slotsync worker'";
/// Ends the readers' sessions, if one of them holds up replay.
const END_READERS: &str = "select count(pg_terminate_backend(pid)) from pg_stat_activity \
    where backend_type = 'client backend' and application_name <> 'replica-agent' and exists (select from pg_stat_activity \
    where backend_type = 'startup' and (wait_event like 'RecoveryConflict%' or wait_event_type in ('Lock', 'BufferPin')))";

/// A standby's lag is read from its replayed heartbeat, so a long query would make it seem to lack WAL that it has.
pub(super) async fn unblock_replay(sql: &Sql) -> Result<(), SqlError> {
    let connection = sql.connection().await?;
    connection.query(END_READERS).await?;
    sql.put_back(connection);
    Ok(())
}

/// Retries until PostgreSQL accepts writes. All received WAL is replayed first.
pub(super) async fn promote(sql: Sql, data_dir: DataDir, epoch: Epoch) {
    let mut last_error = None;
    while let Err(why) = try_promote(&sql, &data_dir, epoch).await {
        if last_error.as_ref() != Some(&why) {
            tracing::error!(why, "promotion failed; retrying");
        }
        last_error = Some(why);
        sleep(RETRY_DELAY).await;
    }
}

async fn try_promote(sql: &Sql, data_dir: &DataDir, epoch: Epoch) -> Result<(), SqlError> {
    let connection = sql.connection().await?;
    if let Some(replica) = connection.replica().await? {
        let reserved = data_dir.reserve_timelines(replica.timeline, epoch).and_then(|()| data_dir.mark_was_primary());
        reserved.map_err(|error| error.to_string())?;
        tracing::info!(%epoch, from = replica.timeline, "promoting: replaying received WAL");
        connection.query("select pg_promote(false)").await?;
        while connection.replica().await?.is_some() {
            connection.query(&format!("{END_SLOT_SYNC}; {END_READERS}")).await?;
            sleep(POLL_INTERVAL).await;
        }
    }
    // Until this checkpoint completes, `pg_rewind` sees no divergence on the old primary. It may take longer than the
    // normal query timeout.
    connection.execute("checkpoint").await
}
