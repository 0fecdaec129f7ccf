//! Makes a member follow the primary: as it is, after `pg_rewind`, or from a new `pg_basebackup`.
//!
//! Data is never deleted. Writes discarded by a rewind are reported and saved, and a replaced data directory is moved
//! aside.

use super::control::{ClusterState, ControlData};
use super::data_dir::{DataDir, STANDBY, Upstream, WAS_PRIMARY, remove};
use super::old_copy::ExpectedData;
use super::volumes::Volumes;
use super::{diverged, slots};
use crate::sql::{Recovery, Sql, lsn};
use crate::watchdog::{LOCK, raised_limits, remove_stale_lock};
use std::io::{self, Error};
use tidegate_domain::WalPosition;
use tidegate_process::file::{Mode, replace_file};
use tokio::process::Command;

/// Marker in the state directory while the data is unusable: half rewound, half copied, or older than the primary's
/// retained WAL.
const INCOMPLETE_MARKER: &str = "unfit";

/// Queries the primary's system identifier, newest and oldest WAL segment, segment size, and timeline history.
const HISTORY: &str = "select system_identifier, newest, (select min(substr(name, 9)) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'), \
    bytes_per_wal_segment, pg_read_file('pg_wal/' || left(newest, 8) || '.history', 0, 1048576, true) \
    from pg_control_system(), pg_control_init(), pg_walfile_name(pg_current_wal_lsn()) newest";

const TABLESPACES: &str =
    "select location from pg_tablespace, pg_tablespace_location(oid) location where location like '/%'";

/// The most WAL that a shutdown checkpoint takes, with a page header in the middle of it.
const CHECKPOINT_BYTES_MAX: u64 = 192;

const CANDIDATE_WAITS: &str = "it stopped during its promotion and cannot show the WAL that the primary had recorded, \
    so it starts once the failover has given that promotion up";

/// The action needed for a standby to follow the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RejoinAction {
    /// It is already streaming.
    Streaming,
    /// Nothing can be done locally.
    Wait,
    /// Whether its slot at the primary can be used has changed.
    UseSlot(bool),
    /// Replay has paused, because the primary has a higher limit such as `max_connections`.
    Restart,
    /// It has WAL that the primary lacks.
    Rewind,
    /// The primary no longer has the WAL that it needs.
    Copy,
}

/// Chooses the action from the primary's response to [`HISTORY`]. Each history line names a timeline and where it ended
/// (PostgreSQL manual, section 26.3.5).
fn choose_action(response: &str, system: u64, position: WalPosition) -> Option<RejoinAction> {
    let [primary_system, newest, oldest, size, history] = response.splitn(5, '|').collect::<Vec<_>>()[..] else {
        return None;
    };
    if primary_system.parse() != Ok(system) {
        // The wrong volume was mounted, which an operator must fix.
        return Some(RejoinAction::Wait);
    }
    let timeline_end = history.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        let timeline = fields.next()?;
        let end = fields.next()?;
        if timeline.parse() == Ok(position.timeline) { lsn(end) } else { None }
    });
    // The first eight digits of a segment's name are its timeline.
    let primary_timeline = u32::from_str_radix(newest.get(..8)?, 16).ok()?;
    let is_in_primary_history =
        primary_timeline == position.timeline || timeline_end.is_some_and(|end| position.lsn <= end);
    if !is_in_primary_history {
        return Some(RejoinAction::Rewind);
    }
    let segment_size = size.parse().ok()?;
    let needed_segment = diverged::segment(position.lsn, segment_size)?;
    Some(if needed_segment.as_str() < oldest { RejoinAction::Copy } else { RejoinAction::Wait })
}

/// Whether data that `pg_rewind` sees no need to rewind is really part of the primary's history.
///
/// `pg_rewind` compares only timelines and positions. An old copy of a primary ends with a checkpoint of its own, at a
/// position where the database has other records, and a standby can never replay past that. Only a former primary that
/// stopped at the `fork`, as in a switchover, has passed its last checkpoint on.
fn shares_history(control: &ControlData, fork: Option<WalPosition>) -> bool {
    let ends_at = |fork: WalPosition| fork.lsn.bytes_since(control.checkpoint.lsn) <= CHECKPOINT_BYTES_MAX;
    control.state == ClusterState::ShutDownInRecovery || fork.is_some_and(ends_at)
}

impl DataDir {
    /// Compares the local standby with `upstream`. A rewind or copy is chosen only on the primary's own response.
    pub(super) async fn compare(&self, sql: &Sql, upstream: Option<&Upstream>, has_slot: bool) -> Option<RejoinAction> {
        // After a rewind it must receive WAL before it accepts connections.
        let Ok(conn) = sql.connect().await else { return self.check_slot(upstream?, has_slot, false).await };
        if conn.is_paused().await.ok()? && self.has_low_limit(&conn).await? {
            return Some(RejoinAction::Restart);
        }
        let upstream = upstream?;
        let recovery = conn.recovery().await.ok()?;
        let action = match recovery {
            Recovery::Streaming if has_slot || self.was_primary() => return Some(RejoinAction::Streaming),
            Recovery::Streaming | Recovery::Replaying => RejoinAction::Wait,
            Recovery::Starved | Recovery::Restoring | Recovery::Refetching => {
                let replica = conn.replica().await.ok()??;
                let position = WalPosition { timeline: replica.timeline, lsn: replica.replayed? };
                let history = self.query_primary(upstream, &[HISTORY]).await.ok()?;
                choose_action(&history, replica.system_id, position)?
            }
        };
        match action {
            // The archive or the open stream may have what the primary has removed.
            RejoinAction::Copy if recovery != Recovery::Starved => None,
            RejoinAction::Wait => {
                let is_starved = has_slot && matches!(recovery, Recovery::Starved | Recovery::Restoring);
                self.check_slot(upstream, has_slot, is_starved).await
            }
            action => Some(action),
        }
    }

    /// A standby that is configured with a missing or occupied slot cannot replicate at all. So this asks the primary
    /// whether the slot is usable, and returns an action if that differs from `has_slot`.
    async fn check_slot(&self, upstream: &Upstream, has_slot: bool, is_starved: bool) -> Option<RejoinAction> {
        let query = slots::is_usable(&self.slot, is_starved);
        let response = self.query_primary(upstream, &[&query]).await.ok()?;
        let is_usable = response.trim() == "t";
        (is_usable != has_slot).then_some(RejoinAction::UseSlot(is_usable))
    }

    /// Persists the action for the next start as a standby.
    pub(super) fn mark(&self, action: RejoinAction) -> io::Result<()> {
        match action {
            RejoinAction::Streaming => remove(&self.data.join(WAS_PRIMARY)),
            RejoinAction::Wait | RejoinAction::UseSlot(_) | RejoinAction::Restart => Ok(()),
            RejoinAction::Rewind => self.mark_was_primary(),
            RejoinAction::Copy => replace_file(&self.state.join(INCOMPLETE_MARKER), "", Mode::DEFAULT),
        }
    }

    pub(super) fn ensure_complete(&self) -> io::Result<()> {
        if self.exists() && !self.state.join(INCOMPLETE_MARKER).exists() {
            return Ok(());
        }
        Err(Error::other("the local data is incomplete, and there is no primary yet to copy it from"))
    }

    /// Prepares the directory to start as a standby of `upstream`, if one is known. This may require copying the whole
    /// database. Safe to retry after an error.
    pub(super) async fn to_standby(&self, upstream: Option<&Upstream>, expected: ExpectedData) -> io::Result<()> {
        // Only a candidate gets here with a position. It may have been chosen with less, but that is not recorded.
        if let Err(error) = self.ensure_current(expected).await {
            tracing::debug!("{error}");
            return Err(Error::other(CANDIDATE_WAITS));
        }
        self.correct_primary_marker(expected).await?;
        match upstream {
            Some(upstream) if self.ensure_complete().is_err() => self.copy(upstream).await?,
            Some(upstream) if self.was_primary() => self.rewind(upstream, expected).await?,
            Some(_) | None => self.ensure_complete()?,
        }
        self.release_timelines()?;
        self.raise_limits().await?;
        replace_file(&self.data.join(STANDBY), "", Mode::DEFAULT)
    }

    async fn copy(&self, upstream: &Upstream) -> io::Result<()> {
        self.mark(RejoinAction::Copy)?;
        // Nothing is moved until the primary answers.
        let response = self.query_primary(upstream, &[&slots::is_usable(&self.slot, true), TABLESPACES]).await?;
        let mut lines = response.lines();
        // The slot keeps the WAL between the end of the copy and the standby's first connection.
        let slot = (lines.next() == Some("t")).then(|| format!("--slot={}", self.slot));
        let volumes = Volumes::make_room(&self.data, &self.state, lines)?;
        tracing::info!(from = upstream.replication, "copying the database from the primary");
        let mut command = self.program("pg_basebackup");
        command.arg("-D").arg(&self.data).args(volumes.wal.iter().map(|wal| format!("--waldir={}", wal.display())));
        command.args(slot).args(["--wal-method=stream", "--checkpoint=fast", "--no-password", "-d"]);
        run(command.arg(self.conninfo(&upstream.replication, None))).await?;
        Volumes::mark_complete(&self.state)?;
        self.clear_markers()
    }

    async fn rewind(&self, upstream: &Upstream, expected: ExpectedData) -> io::Result<()> {
        // Until a new primary's first checkpoint, `pg_rewind` believes it is still on the old timeline.
        let statements = ["checkpoint", "select pg_relation_filepath('tidegate.heartbeat')"];
        let heartbeat = self.query_primary(upstream, &statements).await?;
        let rewind = || {
            let mut command = self.program("pg_rewind");
            let source = self.conninfo(&upstream.replication, Some("postgres"));
            command.arg("-D").arg(&self.data).arg("--source-server").arg(source);
            command
        };
        let dry_run = async {
            self.recover().await?;
            run(rewind().arg("--dry-run")).await
        };
        let dry_run_log = match dry_run.await {
            Ok(output) => output.stderr,
            Err(error) => {
                // If the primary still responds, the problem is local.
                self.query_primary(upstream, &["select"]).await?;
                tracing::warn!("this member cannot be rewound: {error}");
                return self.copy(upstream).await;
            }
        };
        let fork = diverged::divergence_point(&dry_run_log);
        if !dry_run_log.contains("no rewind required") {
            if !diverged::report(self, &dry_run_log, heartbeat.trim(), expected.is_loss_ruled_out).await? {
                tracing::warn!("cannot determine this member's divergent writes from its WAL: keeping all its data");
                return self.copy(upstream).await;
            }
            // An interrupted rewind leaves the data unusable, and the next start must then take a new copy.
            self.mark(RejoinAction::Copy)?;
            run(&mut rewind()).await?;
            if let Some(file) = self.lost_wal(upstream, fork).await? {
                tracing::warn!(file, "the primary no longer has the WAL that this member needs after its rewind");
                return self.copy(upstream).await;
            }
        } else if !shares_history(&self.control().await?, fork) {
            tracing::warn!(
                "this member's data is an old copy of a primary, and has WAL of its own: keeping all its data"
            );
            return self.copy(upstream).await;
        }
        self.clear_markers()
    }

    /// Completes crash recovery, which `pg_rewind` requires.
    async fn recover(&self) -> io::Result<()> {
        let control = self.control().await?;
        if control.state != ClusterState::Crashed {
            // `pg_rewind` 15 uses the checkpoint's timeline, and so misses one started by an unfinished promotion.
            if control.recovery_timeline > control.checkpoint.timeline {
                return Err(Error::other("its newest timeline has no checkpoint"));
            }
            return Ok(());
        }
        // Single-user mode cannot run as a standby. Anything it writes is rewound with the rest.
        remove(&self.data.join(STANDBY))?;
        remove_stale_lock(&self.data.join(LOCK));
        let mut command = self.program("postgres");
        command.args(["--single", "-D"]).arg(&self.data).args(raised_limits(&self.data));
        run(command.arg("template1")).await.map(drop)
    }

    fn clear_markers(&self) -> io::Result<()> {
        // A marker here was copied from the primary.
        remove(&self.data.join(WAS_PRIMARY))?;
        remove(&self.state.join(INCOMPLETE_MARKER))
    }

    /// Runs statements on the primary through `psql`, so that the password file and `sslmode` behave as they do for the
    /// standby.
    pub(super) async fn query_primary(&self, upstream: &Upstream, statements: &[&str]) -> io::Result<String> {
        let mut command = self.program("psql");
        let primary = self.conninfo(&upstream.replication, Some("postgres"));
        command.args(["-XAqtw", "-v", "ON_ERROR_STOP=1", "-d"]).arg(primary);
        for statement in statements {
            command.args(["-c", statement]);
        }
        Ok(run(&mut command).await?.stdout)
    }

    /// Builds a command for a PostgreSQL program, in the C locale because its output is parsed.
    pub(super) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.bin.join(name));
        command.env("LC_ALL", "C").stdin(std::process::Stdio::null()).kill_on_drop(true);
        command
    }
}

pub(super) struct ProgramOutput {
    pub(super) stdout: String,
    stderr: String,
}

pub(super) async fn run(command: &mut Command) -> io::Result<ProgramOutput> {
    let output = command.output().await?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        return Ok(ProgramOutput { stdout, stderr });
    }
    Err(Error::other(format!("{}: {}", command.as_std().get_program().display(), stderr.trim().replace('\n', "; "))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Lsn;

    #[test]
    fn primary_history_determines_rejoin_action() {
        let response =
            "7|000000040000000000000009|0000000000000003|16777216|1\t0/4000100\tno target\n\n3\t0/5000000\tno target\n";
        let action = |system, timeline, at| choose_action(response, system, WalPosition { timeline, lsn: Lsn(at) });
        assert_eq!(action(7, 1, 0x400_0100), Some(RejoinAction::Wait), "exactly at the fork");
        assert_eq!(action(7, 1, 0x400_0108), Some(RejoinAction::Rewind));
        assert_eq!(action(7, 2, 0x400_0000), Some(RejoinAction::Rewind), "a timeline that never served");
        assert_eq!(action(7, 4, 0x800_0000), Some(RejoinAction::Wait));
        assert_eq!(action(7, 1, 0x2ff_ffff), Some(RejoinAction::Copy));
        assert_eq!(action(8, 1, 0x900_0000), Some(RejoinAction::Wait), "another database is left alone");
    }

    #[test]
    fn former_primary_follows_without_a_rewind_only_if_it_stopped_at_the_fork() {
        let at = |lsn| WalPosition { timeline: 1, lsn: Lsn(lsn) };
        let state = ClusterState::ShutDown;
        let primary = ControlData { system_id: 7, checkpoint: at(1000), recovery_timeline: 0, segment_size: 1, state };
        assert!(shares_history(&primary, Some(at(1120))), "a switchover");
        assert!(!shares_history(&primary, Some(at(5000))), "a copy from before the fork");
        assert!(!shares_history(&primary, None), "a copy on the primary's own timeline");
        let standby = ControlData { state: ClusterState::ShutDownInRecovery, ..primary };
        assert!(shares_history(&standby, None));
    }
}
