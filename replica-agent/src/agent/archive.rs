//! Gets the history files of skipped timelines into the WAL archive.
//!
//! A restore finds the latest timeline by asking the archive for one history file after another. At a gap it stops, and
//! succeeds without the later timelines' writes. PostgreSQL archives only the history files that it writes itself.
//!
//! A promotion skips timeline numbers so that its timeline equals its epoch, and writes a placeholder history file for
//! each number that it skips ([`DataDir::reserve_timelines`]).
//!
//! A gap remains if the primary is lost before it has archived the placeholders, and in archives written by version
//! 0.1.0.

use super::data_dir::{DataDir, remove};
use crate::sql::{Sql, SqlConnection};
use anyhow::{Context, Result, anyhow};
use std::fs::File;
use std::time::Duration;
use tokio::time::sleep;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between scans while archiving is off, or after an error.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A file that an otherwise working archive refuses this often is taken to be there already.
const ATTEMPTS: usize = 3;
const ARCHIVER: &str = "select current_setting('archive_mode') <> 'off' and not pg_is_in_recovery(), \
    archived_count, failed_count, last_failed_wal from pg_stat_archiver";

/// One reading of `pg_stat_archiver`.
struct Archiver {
    is_on: bool,
    /// The counters stay as text, because they are only compared for equality.
    archived_count: String,
    failed_count: String,
    last_failed_file: String,
}

impl Archiver {
    async fn read(connection: &SqlConnection) -> Result<Self> {
        let row = connection.query(ARCHIVER).await.map_err(|why| anyhow!(why))?.context("no archiver statistics")?;
        let column = |index: usize| row.get(index).unwrap_or_default().to_owned();
        Ok(Self {
            is_on: column(0) == "t",
            archived_count: column(1),
            failed_count: column(2),
            last_failed_file: column(3),
        })
    }

    /// Whether archiving this timeline's history file has failed since the reading `before`.
    fn has_refused(&self, timeline: u32, before: &Self) -> bool {
        self.failed_count != before.failed_count && self.last_failed_file == format!("{timeline:08X}.history")
    }
}

/// Runs for ever.
pub(super) async fn fill_gaps(sql: Sql, data_dir: DataDir) {
    loop {
        let pause = fill_one(&sql, &data_dir).await.unwrap_or_else(|error| {
            tracing::debug!("cannot check the WAL archive for missing timelines: {error}");
            IDLE_INTERVAL
        });
        sleep(pause).await;
    }
}

/// Archives one history file that is not marked `done`, and returns the time until the next scan.
async fn fill_one(sql: &Sql, data_dir: &DataDir) -> Result<Duration> {
    if !data_dir.exists() || data_dir.is_standby() {
        return Ok(SCAN_INTERVAL);
    }
    let is_archived = |timeline: u32| data_dir.archive_status(timeline, "done").exists();
    // Filling a gap from below would let a restore end at a placeholder, which has no WAL. So the highest goes first,
    // and the gap closes only when every later file is in the archive.
    let timelines = data_dir.timelines()?;
    let Some(timeline) = timelines.iter().rev().copied().find(|timeline| !is_archived(*timeline)) else {
        return Ok(SCAN_INTERVAL);
    };
    // The newest timeline is this primary's own. PostgreSQL archives its file, and the others wait for that.
    if timelines.last() == Some(&timeline) {
        return Ok(SCAN_INTERVAL);
    }
    let connection = sql.connect().await.map_err(|why| anyhow!(why))?;
    if !Archiver::read(&connection).await?.is_on {
        return Ok(IDLE_INTERVAL);
    }
    for _ in 0..ATTEMPTS {
        if submit(&connection, data_dir, timeline).await? {
            return Ok(Duration::ZERO);
        }
    }
    tracing::warn!(timeline, "the WAL archive refuses this timeline's history file: check that it already has one");
    File::create(data_dir.archive_status(timeline, "done"))?;
    Ok(Duration::ZERO)
}

/// Hands the file to PostgreSQL's archiver, and returns whether it was archived. After a failure, returns only once
/// another file has been archived, so that an outage of the archive counts as one attempt.
async fn submit(connection: &SqlConnection, data_dir: &DataDir, timeline: u32) -> Result<bool> {
    let before = Archiver::read(connection).await?;
    let ready = data_dir.archive_status(timeline, "ready");
    File::create(&ready)?;
    let wake_archiver = async || connection.query("select pg_reload_conf()").await.map_err(|why| anyhow!(why));
    wake_archiver().await?;
    // Set once the archive has refused this file. From then on, the loop waits for the count to change.
    let mut count_at_refusal = None;
    while !data_dir.archive_status(timeline, "done").exists() {
        sleep(POLL_INTERVAL).await;
        let current = Archiver::read(connection).await?;
        match &count_at_refusal {
            None if current.has_refused(timeline, &before) => {
                // The archiver would retry it for ever, and archive no WAL meanwhile.
                remove(&ready)?;
                wake_archiver().await?;
                count_at_refusal = Some(current.archived_count);
            }
            Some(count) if *count != current.archived_count => return Ok(false),
            None | Some(_) => {}
        }
    }
    Ok(true)
}
