//! Makes a member follow the primary: as it is, after `pg_rewind`, or from a new `pg_basebackup`.
//!
//! Data is never deleted. Writes discarded by a rewind are reported and saved, and a replaced data directory is moved
//! aside.

use super::diverged;
use super::folder::{Folder, LED, Leader, STANDBY, remove};
use super::seals::write;
use super::sql::{Recovery, Sql, lsn};
use crate::clock;
use crate::guard::{LOCK, free_dead_lock};
use std::io::{self, Error};
use tidegate_domain::Position;
use tokio::process::Command;

/// Marker in the state directory while the data is unusable: half rewound, half copied, or older than the primary's
/// retained WAL.
const UNFIT: &str = "unfit";

/// Queries the primary's system identifier, newest and oldest WAL segment, segment size, and timeline history.
const HISTORY: &str = "select system_identifier, newest, (select min(substr(name, 9)) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'), \
    bytes_per_wal_segment, pg_read_file('pg_wal/' || left(newest, 8) || '.history', 0, 1048576, true) \
    from pg_control_system(), pg_control_init(), pg_walfile_name(pg_current_wal_lsn()) newest";

/// The action needed for a standby to follow the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It is already streaming.
    Follows,
    /// Nothing can be done locally.
    Waits,
    /// It has WAL that the primary lacks.
    Rewind,
    /// The primary no longer has the WAL that it needs.
    Copy,
}

/// Chooses the action from the primary's response to [`HISTORY`]. Each history line names a timeline and where it ended
/// (PostgreSQL manual, section 26.3.5).
fn fate(answer: &str, system: u64, has: Position) -> Option<Fate> {
    let [theirs, newest, oldest, size, history] = answer.splitn(5, '|').collect::<Vec<_>>()[..] else { return None };
    if theirs.parse() != Ok(system) {
        // The wrong volume was mounted, which an operator must fix.
        return Some(Fate::Waits);
    }
    let ended = history.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()?.parse() == Ok(has.timeline)).then(|| lsn(words.next()?))?
    });
    let current = u32::from_str_radix(newest.get(..8)?, 16).ok()? == has.timeline;
    Some(match ended {
        _ if !current && ended.is_none_or(|ended| ended < has.lsn) => Fate::Rewind,
        _ if diverged::segment(has.lsn, size.parse().ok()?)?.as_str() < oldest => Fate::Copy,
        _ => Fate::Waits,
    })
}

impl Folder {
    /// Compares the local standby with `leader`. A rewind or copy is chosen only on the primary's own response.
    pub(super) async fn compare(&self, sql: &Sql, leader: &Leader) -> Option<Fate> {
        let line = sql.connect().await.ok()?;
        match line.recovery().await.ok()? {
            Recovery::Streams => Some(Fate::Follows),
            Recovery::Replays => None,
            Recovery::Starves => {
                let replica = line.replica().await.ok()??;
                let has = Position { timeline: replica.timeline, lsn: replica.replayed? };
                fate(&self.ask(leader, &[HISTORY]).await.ok()?, replica.system, has)
            }
        }
    }

    /// Persists the action for the next start as a standby.
    pub(super) fn mark(&self, fate: Fate) -> io::Result<()> {
        match fate {
            Fate::Follows => remove(&self.data.join(LED)),
            Fate::Waits => Ok(()),
            Fate::Rewind => self.lead(),
            Fate::Copy => write(&self.state.join(UNFIT), ""),
        }
    }

    pub(super) fn is_whole(&self) -> io::Result<()> {
        if self.exists() && !self.state.join(UNFIT).exists() {
            return Ok(());
        }
        Err(Error::other("the local data is incomplete, and there is no primary yet to copy it from"))
    }

    /// Prepares the directory to start as a standby of `leader`, if one is known. This may require copying the whole
    /// database.
    ///
    /// # Errors
    /// Returns a message for the operator. The call may be retried.
    pub async fn to_standby(&self, leader: Option<&Leader>) -> io::Result<()> {
        match leader {
            Some(leader) if self.is_whole().is_err() => self.copy(leader).await?,
            Some(leader) if self.has_led() => self.rewind(leader).await?,
            Some(_) | None => self.is_whole()?,
        }
        self.release_timelines()?;
        write(&self.data.join(STANDBY), "")
    }

    async fn copy(&self, leader: &Leader) -> io::Result<()> {
        self.mark(Fate::Copy)?;
        if std::fs::read_dir(&self.data).is_ok_and(|mut files| files.next().is_some()) {
            let aside = self.data.with_extension(format!("before-{}", clock::wall().0));
            std::fs::rename(&self.data, &aside).map_err(|error| {
                Error::other(format!(
                    "{} needs a new base backup but cannot be moved aside ({error}): empty it",
                    self.data.display()
                ))
            })?;
            tracing::warn!(kept = %aside.display(), "the data cannot follow the primary and was moved aside: delete it when it is no longer needed");
        }
        tracing::info!(from = leader.replication, "copying the database from the primary");
        let mut command = self.program("pg_basebackup");
        command.arg("-D").arg(&self.data).args(["--wal-method=stream", "--checkpoint=fast", "--no-password", "-d"]);
        run(command.arg(self.conninfo(&leader.replication, None))).await?;
        self.made()
    }

    async fn rewind(&self, leader: &Leader) -> io::Result<()> {
        // Until a new primary's first checkpoint, `pg_rewind` believes it is still on the old timeline.
        let heartbeat = self.ask(leader, &["checkpoint", "select pg_relation_filepath('tidegate.heartbeat')"]).await?;
        let rewind = || {
            let mut command = self.program("pg_rewind");
            command
                .arg("-D")
                .arg(&self.data)
                .arg("--source-server")
                .arg(self.conninfo(&leader.writer, Some("postgres")));
            command
        };
        let tried = async {
            self.recover().await?;
            run(rewind().arg("--dry-run")).await
        };
        let words = match tried.await {
            Ok(words) => words.stderr,
            Err(error) => {
                // If the primary still responds, the problem is local.
                self.ask(leader, &["select"]).await?;
                tracing::warn!("this member cannot be rewound: {error}");
                return self.copy(leader).await;
            }
        };
        if !words.contains("no rewind required") {
            if !diverged::report(self, &words, heartbeat.trim()).await? {
                tracing::warn!("cannot determine this member's divergent writes from its WAL: keeping all its data");
                return self.copy(leader).await;
            }
            self.mark(Fate::Copy)?;
            run(&mut rewind()).await?;
        }
        self.made()
    }

    /// Completes crash recovery, which `pg_rewind` requires.
    async fn recover(&self) -> io::Result<()> {
        let control = run(self.program("pg_controldata").arg(&self.data)).await?.stdout;
        if control.lines().any(|line| line.starts_with("Database cluster state:") && line.contains("shut down")) {
            // `pg_rewind` 15 uses the checkpoint's timeline, and so misses one started by an unfinished promotion.
            let timeline = |key| control.lines().find_map(|line| line.strip_prefix(key)?.trim().parse::<u32>().ok());
            if timeline("Min recovery ending loc's timeline:") > timeline("Latest checkpoint's TimeLineID:") {
                return Err(Error::other("its newest timeline has no checkpoint"));
            }
            return Ok(());
        }
        // Single-user mode cannot run as a standby. Anything it writes is rewound with the rest.
        remove(&self.data.join(STANDBY))?;
        free_dead_lock(&self.data.join(LOCK));
        run(self.program("postgres").args(["--single", "-D"]).arg(&self.data).arg("template1")).await.map(drop)
    }

    fn made(&self) -> io::Result<()> {
        // A marker here was copied from the primary.
        remove(&self.data.join(LED))?;
        remove(&self.state.join(UNFIT))
    }

    /// Runs statements on the primary through `psql`, so that the password file and `sslmode` behave as they do for the
    /// standby.
    async fn ask(&self, leader: &Leader, statements: &[&str]) -> io::Result<String> {
        let mut command = self.program("psql");
        command.args(["-XAqtw", "-v", "ON_ERROR_STOP=1", "-d"]).arg(self.conninfo(&leader.writer, Some("postgres")));
        Ok(run(command.args(statements.iter().flat_map(|statement| ["-c", statement]))).await?.stdout)
    }

    /// Builds a command for a PostgreSQL program, in the C locale because its output is parsed.
    pub(super) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.bin.join(name));
        command.env("LC_ALL", "C").stdin(std::process::Stdio::null()).kill_on_drop(true);
        command
    }
}

struct Words {
    stdout: String,
    stderr: String,
}

async fn run(command: &mut Command) -> io::Result<Words> {
    let output = command.output().await?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if output.status.success() {
        return Ok(Words { stdout, stderr });
    }
    Err(Error::other(format!("{}: {}", command.as_std().get_program().display(), stderr.trim().replace('\n', "; "))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Lsn;

    #[test]
    fn the_primary_s_history_says_who_can_follow() {
        let answer =
            "7|000000040000000000000009|0000000000000003|16777216|1\t0/4000100\tno target\n\n3\t0/5000000\tno target\n";
        let of = |system, timeline, at| fate(answer, system, Position { timeline, lsn: Lsn(at) });
        assert_eq!(of(7, 1, 0x400_0100), Some(Fate::Waits), "exactly at the fork");
        assert_eq!(of(7, 1, 0x400_0108), Some(Fate::Rewind));
        assert_eq!(of(7, 2, 0x400_0000), Some(Fate::Rewind), "a timeline that never served");
        assert_eq!(of(7, 4, 0x800_0000), Some(Fate::Waits));
        assert_eq!(of(7, 1, 0x2ff_ffff), Some(Fate::Copy));
        assert_eq!(of(8, 1, 0x900_0000), Some(Fate::Waits), "another database is left alone");
    }
}
