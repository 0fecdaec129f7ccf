//! Queries the local PostgreSQL's state over its Unix socket.

use crate::member::{MemberIdentity, slot_name};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_config::Database;
use tidegate_domain::{Departures, Lsn, MemberId, MemberSet, PrimarySample, WalPosition, Wall};
use tidegate_failover::core::ReplicaStatus;
use tidegate_failover::core::agent::PrimaryStatus;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, NoTls, Row, SimpleQueryMessage, SimpleQueryRow};

/// Query timeout. It is close to the length of a lease, which is how long a PostgreSQL with a stalled disk is given.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between readings of a standby's position.
const READING_INTERVAL: Duration = Duration::from_millis(20);
/// This many equal readings show that the WAL receiver has drained its socket.
const SETTLED_READINGS: usize = 5;
/// Maximum number of readings before a position is accepted although it is still advancing.
const READINGS_MAX: usize = 20;

/// Overrides the defaults that the database's owner may have set for the server, a database or a role, and that would
/// break the sessions of the agent and its tools.
pub(crate) const SESSION_SETTINGS: &str = "-c default_transaction_isolation=read\\ committed \
    -c default_transaction_read_only=off -c statement_timeout=0 -c idle_session_timeout=0 \
    -c idle_in_transaction_session_timeout=0 -c client_min_messages=warning -c role=none -c lock_timeout=0";
/// The owner may lock the heartbeat table for long, for example by restoring a dump in one transaction.
const LOCK_TIMEOUT: &str = "-c lock_timeout=100ms";
/// Proves that PostgreSQL can flush a commit, and needs no lock.
const LOCK_FREE_HEARTBEAT: &str = "select pg_logical_emit_message(true, 'tidegate', '')";

const PREPARE: &str = "create schema if not exists tidegate; \
    create table if not exists tidegate.heartbeat (one bool primary key default true check (one), at int8 not null)";
const STANDBYS: &str = "select pg_is_in_recovery()::text, pg_current_wal_flush_lsn()::text, \
    pg_walfile_name(pg_current_wal_flush_lsn()), (select system_identifier::text from pg_control_system()), \
    current_setting('synchronous_standby_names'), \
    (select string_agg(format('%s %s %s', application_name, flush_lsn, sync_priority), ',') \
        from pg_stat_replication where state = 'streaming' and flush_lsn is not null), \
    (select reset_val in ('on', 'remote_apply') from pg_settings where name = 'synchronous_commit'), \
    (select string_agg(format('%s %s %s', slot_name, active, restart_lsn), ',') from pg_replication_slots), \
    (select string_agg(application_name, ',') from pg_stat_replication)";
const REPLICA: &str = "select pg_last_wal_receive_lsn()::text, pg_last_wal_replay_lsn()::text, \
    (select system_identifier::text from pg_control_system()), \
    (select max(left(name, 8)) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$') where pg_is_in_recovery()";
/// The wait events are documented in section 28.2.3 of the PostgreSQL manual.
const RECOVERY: &str = "select exists (select from pg_stat_wal_receiver where status = 'streaming'), \
    exists (select from pg_stat_activity where backend_type = 'startup' \
        and wait_event in ('RecoveryRetrieveRetryInterval', 'RecoveryWalStream')), \
    exists (select from pg_stat_activity where backend_type = 'startup' and wait_event = 'RestoreCommand'), \
    exists (select from pg_stat_wal_receiver where written_lsn < pg_last_wal_replay_lsn())";

/// A standby's recovery state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// Receiving WAL from a primary.
    Streaming,
    /// Receiving only WAL from before its own position. After a start that is brief, but a standby that has passed the
    /// primary's fork does it for ever.
    Refetching,
    /// Replaying WAL that it already has.
    Replaying,
    /// Waiting for `restore_command`, which may or may not find more WAL.
    Restoring,
    /// Has replayed everything and is receiving nothing.
    Starved,
}

/// An error message for the operator.
pub(crate) type SqlError = String;

fn describe_error(error: &tokio_postgres::Error) -> SqlError {
    // A database error displays only as `db error`, so format its code and message.
    error
        .as_db_error()
        .map_or_else(|| error.to_string(), |error| format!("{}: {}", error.code().code(), error.message()))
}

/// Direct connection settings for PostgreSQL, bypassing the gate.
#[derive(Debug, Clone)]
pub(crate) struct Sql {
    /// Socket directory.
    pub(crate) run: PathBuf,
    /// The agent's own role.
    role: String,
    /// The idle connection left by the last query.
    cached: CachedConnection,
}

/// A cached connection. Reconnecting forks a process with cold caches, and during a failover writers wait for several
/// queries in a row.
#[derive(Debug, Clone, Default)]
struct CachedConnection(Arc<Mutex<Option<SqlConnection>>>);

impl CachedConnection {
    fn swap(&self, conn: Option<SqlConnection>) -> Option<SqlConnection> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), conn)
    }
}

/// A connection, closed on drop.
#[derive(Debug)]
pub(crate) struct SqlConnection {
    client: Client,
    /// A query timed out, so the next one would queue behind it.
    timed_out: AtomicBool,
    _connection: JoinSet<()>,
}

/// One reading of a primary's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PrimaryReading {
    sample: PrimarySample,
    /// Standbys that writes may wait for, under the current configuration or one that some backends still have.
    waits_for: MemberSet,
    /// Flush positions of the streaming standbys, indexed by member id.
    standbys: [Option<Lsn>; 64],
    /// The members that are connected, whether or not they have caught up.
    connected: MemberSet,
    /// The members that stream through their slot.
    in_slot: MemberSet,
    /// The members whose slot has every position that they have acknowledged. A slot shows less after PostgreSQL has
    /// crashed, or if its standby streams without it, so it is trusted only once the standby has caught up in it.
    tracked: MemberSet,
    /// The positions of the slots that are not in use, indexed by member id.
    idle_slots: [Option<Lsn>; 64],
    /// The synchronous settings are not in effect: `ALTER SYSTEM` overrides the agent's file, or an operator has
    /// lowered `synchronous_commit`.
    overridden: bool,
}

impl PrimaryReading {
    /// Reads entries of the form `NAME ACTIVE POSITION`. A slot's position is the last that its standby reported flushed.
    fn add_slots(&mut self, database: &Database, entries: &str) {
        for entry in entries.split(',') {
            let [name, active, position] = entry.split(' ').collect::<Vec<_>>()[..] else { continue };
            let Some(member) = database.members.iter().find(|member| slot_name(member.id) == name) else { continue };
            let index = usize::from(member.id.0);
            if active != "t" {
                self.idle_slots[index] = lsn(position);
            } else if self.standbys[index].is_some() {
                self.in_slot = self.in_slot.union(MemberSet::only(member.id));
            }
        }
    }

    /// Observations from a first reading: the position, but nothing about standbys.
    pub(crate) fn first(&self) -> PrimaryStatus {
        PrimaryStatus { sample: Some(self.sample), overridden: self.overridden, ..PrimaryStatus::default() }
    }

    /// Observations from this reading and the previous one. A standby has caught up if it now has everything written at
    /// `before`, and so every write acknowledged under the settings of that time.
    pub(crate) fn since(&mut self, before: &Self) -> PrimaryStatus {
        let written = before.sample.position.lsn;
        let has_caught_up = |member: &u8| self.standbys[usize::from(*member)].is_some_and(|lsn| lsn >= written);
        let caught_up: MemberSet = (0..64).filter(has_caught_up).map(MemberId).collect();
        let departed = before.tracked.difference(self.connected);
        let proven = caught_up.union(before.tracked.intersection(before.connected));
        self.tracked = self.in_slot.intersection(proven).union(departed);
        for index in departed.iter().map(|member| usize::from(member.0)) {
            // A slot goes back if its standby connects with an old copy.
            let reported = before.standbys[index].max(before.idle_slots[index]).unwrap_or_default();
            self.idle_slots[index] = self.idle_slots[index].map(|position| position.max(reported));
        }
        PrimaryStatus {
            sample: Some(self.sample),
            overridden: before.overridden || self.overridden,
            waits_for: before.waits_for.union(self.waits_for),
            caught_up,
            departures: Departures::among(departed, |member| self.idle_slots[usize::from(member.0)]),
        }
    }
}

impl Sql {
    pub(crate) fn new(run: PathBuf, role: String) -> Self {
        Self { run, role, cached: CachedConnection::default() }
    }

    pub(crate) async fn connect(&self) -> Result<SqlConnection, SqlError> {
        self.connect_to("postgres").await
    }

    /// Takes the cached connection or opens a new one. Callers return it only if all its queries completed.
    pub(crate) async fn connection(&self) -> Result<SqlConnection, SqlError> {
        match self.cached.swap(None).filter(SqlConnection::is_usable) {
            Some(conn) => Ok(conn),
            None => self.connect().await,
        }
    }

    pub(crate) fn put_back(&self, conn: SqlConnection) {
        self.cached.swap(Some(conn));
    }

    /// The local standby's position.
    pub(crate) async fn replica(&self) -> Result<Option<ReplicaStatus>, SqlError> {
        let conn = self.connection().await?;
        let replica = conn.replica().await?;
        self.put_back(conn);
        Ok(replica)
    }

    /// Runs statements in one transaction in `database`.
    pub(crate) async fn run_in(&self, database: &str, statements: &str) -> Result<(), SqlError> {
        self.connect_to(database).await?.execute(statements).await
    }

    async fn connect_to(&self, database: &str) -> Result<SqlConnection, SqlError> {
        let mut config = Config::new();
        config.host_path(&self.run).user(&self.role).dbname(database).application_name("replica-agent");
        config.connect_timeout(QUERY_TIMEOUT).options(format!("{SESSION_SETTINGS} {LOCK_TIMEOUT}"));
        let (client, connection) = config.connect(NoTls).await.map_err(|error| describe_error(&error))?;
        let major = connection.parameter("server_version").and_then(|version| version.get(..2)?.parse::<u8>().ok());
        let has_transaction_timeout = major >= Some(17);
        let mut task = JoinSet::new();
        task.spawn(async move {
            // A pending query reports the error.
            let _ = connection.await;
        });
        let connection = SqlConnection { client, timed_out: AtomicBool::new(false), _connection: task };
        if has_transaction_timeout {
            connection.query("set transaction_timeout = 0").await?;
        }
        Ok(connection)
    }

    /// The local standby's position, once it has stopped advancing.
    pub(crate) async fn settled(&self) -> Result<Option<ReplicaStatus>, SqlError> {
        let conn = self.connection().await?;
        let mut last = None;
        let mut equal_readings = 0;
        for _ in 0..READINGS_MAX {
            let recovery = conn.recovery().await?;
            let next = conn.replica().await?;
            if recovery == Recovery::Starved {
                self.put_back(conn);
                return Ok(next);
            }
            equal_readings = if next == last { equal_readings + 1 } else { 0 };
            last = next;
            if equal_readings == SETTLED_READINGS {
                break;
            }
            sleep(READING_INTERVAL).await;
        }
        self.put_back(conn);
        // A restarted standby knows how much WAL it has only after replaying it. Reporting too little could elect
        // another member.
        Ok(last.filter(|replica| replica.received >= replica.replayed))
    }
}

/// The members that a value of `synchronous_standby_names` lists.
fn members(database: &Database, standby_names: &str) -> MemberSet {
    // The names are quoted, so they are every second piece between quotes.
    let names = standby_names.split('"').skip(1).step_by(2);
    names.filter_map(|name| database.named(name)).map(|member| member.id).collect()
}

/// Parses an LSN such as `0/65B8A90`.
pub(crate) fn lsn(text: &str) -> Option<Lsn> {
    let (high, low) = text.split_once('/')?;
    let part = |digits| u64::from_str_radix(digits, 16).ok();
    Some(Lsn((part(high)? << 32) | part(low)?))
}

impl SqlConnection {
    pub(crate) fn is_usable(&self) -> bool {
        !self.client.is_closed() && !self.timed_out.load(Ordering::Relaxed)
    }

    async fn timed<T>(&self, query: impl Future<Output = Result<T, tokio_postgres::Error>>) -> Result<T, SqlError> {
        let response = timeout(QUERY_TIMEOUT, query).await;
        self.timed_out.fetch_or(response.is_err(), Ordering::Relaxed);
        response.map_err(|_| format!("no response within {QUERY_TIMEOUT:?}"))?.map_err(|error| describe_error(&error))
    }

    /// Runs a statement and returns its first row.
    pub(crate) async fn query(&self, statement: &str) -> Result<Option<SimpleQueryRow>, SqlError> {
        let messages = self.timed(self.client.simple_query(statement)).await?;
        Ok(messages.into_iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        }))
    }

    /// Runs a statement whose parameters are all of type `text`.
    pub(crate) async fn rows(&self, statement: &str, parameters: &[&str]) -> Result<Vec<Row>, SqlError> {
        let typed: Vec<_> = parameters.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT)).collect();
        self.timed(self.client.query_typed(statement, &typed)).await
    }

    /// Runs a statement without a timeout.
    pub(crate) async fn execute(&self, statement: &str) -> Result<(), SqlError> {
        self.client.batch_execute(statement).await.map_err(|error| describe_error(&error))
    }

    /// Returns whether PostgreSQL accepts writes, and if so creates the heartbeat table.
    pub(crate) async fn prepare(&self) -> Result<bool, SqlError> {
        let row = self.query("select pg_is_in_recovery()::text").await?;
        if row.is_none_or(|row| row.get(0) != Some("false")) {
            return Ok(false);
        }
        // Heartbeats commit locally, because a primary without standbys must still prove that it is alive.
        self.query("set synchronous_commit = local").await?;
        self.write_unless_locked(PREPARE).await.map(|_| true)
    }

    /// Writes a heartbeat and reads the replication state. Returns `None` if PostgreSQL is in recovery.
    pub(crate) async fn heartbeat(&self, me: &MemberIdentity, now: Wall) -> Result<Option<PrimaryReading>, SqlError> {
        let heartbeat = format!(
            "insert into tidegate.heartbeat (at) values ({}) on conflict (one) do update set at = excluded.at",
            now.0
        );
        // Use separate transactions, or the second would not see the first one flushed.
        if !self.write_unless_locked(&heartbeat).await? {
            self.query(LOCK_FREE_HEARTBEAT).await?;
        }
        let row = self.query(STANDBYS).await?.ok_or("the query returned no row")?;
        if row.get(0) != Some("false") {
            return Ok(None);
        }
        let text = |column: usize| row.get(column).ok_or_else(|| format!("column {column} is empty"));
        let lsn = lsn(text(1)?).ok_or("no position")?;
        let segment_name = text(2)?;
        let timeline =
            segment_name.get(..8).and_then(|digits| u32::from_str_radix(digits, 16).ok()).ok_or("no timeline")?;
        let system_id = text(3)?.parse::<u64>().map_err(|_| "no system identifier")?;
        let database = me.database();
        let standby_names = text(4)?;
        // `synchronous_commit` is `on` or `remote_apply`.
        let commits_wait = || text(6).map(|value| value == "t");
        let overridden =
            me.quorum > 0 && (!standby_names.starts_with(&format!("ANY {} (", me.quorum)) || !commits_wait()?);
        let connected = row.get(8).unwrap_or_default().split(',').filter_map(|name| Some(database.named(name)?.id));
        let mut reading = PrimaryReading {
            sample: PrimarySample { position: WalPosition { timeline, lsn }, system_id, taken_at: now },
            waits_for: members(&database, standby_names),
            standbys: [None; 64],
            connected: connected.collect(),
            in_slot: MemberSet::NONE,
            tracked: MemberSet::NONE,
            idle_slots: [None; 64],
            overridden,
        };
        // Each entry is `NAME FLUSH_LSN SYNC_PRIORITY`. Priority 0 means that no commit waits for that standby.
        for standby in row.get(5).unwrap_or_default().split(',') {
            let mut parts = standby.split(' ');
            let Some(member) = parts.next().and_then(|name| Some(database.named(name)?.id)) else { continue };
            reading.standbys[usize::from(member.0) % 64] = parts.next().and_then(self::lsn);
            if parts.next() != Some("0") {
                reading.waits_for = reading.waits_for.union(MemberSet::only(member));
            }
        }
        reading.add_slots(&database, row.get(7).unwrap_or_default());
        Ok(Some(reading))
    }

    /// Returns false if another session holds a lock that the statement needs.
    async fn write_unless_locked(&self, statement: &str) -> Result<bool, SqlError> {
        match self.query(statement).await {
            Err(why) if why.starts_with(SqlState::LOCK_NOT_AVAILABLE.code()) => Ok(false),
            result => result.map(|_| true),
        }
    }

    pub(crate) async fn is_paused(&self) -> Result<bool, SqlError> {
        let row = self.query("select pg_is_wal_replay_paused() where pg_is_in_recovery()").await?;
        Ok(row.is_some_and(|row| row.get(0) == Some("t")))
    }

    pub(crate) async fn recovery(&self) -> Result<Recovery, SqlError> {
        let row = self.query(RECOVERY).await?.ok_or("the query returned no row")?;
        let is_true = |column: usize| row.get(column) == Some("t");
        Ok(if is_true(0) && is_true(3) {
            Recovery::Refetching
        } else if is_true(0) {
            Recovery::Streaming
        } else if is_true(1) {
            Recovery::Starved
        } else if is_true(2) {
            Recovery::Restoring
        } else {
            Recovery::Replaying
        })
    }

    pub(crate) async fn replica(&self) -> Result<Option<ReplicaStatus>, SqlError> {
        let Some(row) = self.query(REPLICA).await? else { return Ok(None) };
        // A copy taken before the first heartbeat lacks the table.
        let heartbeat_row = self.query("select at::text from tidegate.heartbeat").await.ok().flatten();
        let heartbeat = heartbeat_row.and_then(|row| row.get(0)?.parse().ok()).map(Wall);
        let timeline = row.get(3).and_then(|digits| u32::from_str_radix(digits, 16).ok()).ok_or("no timeline")?;
        let system_id = row.get(2).and_then(|number| number.parse().ok()).ok_or("no system identifier")?;
        let received = row.get(0).and_then(lsn);
        let replayed = row.get(1).and_then(lsn);
        Ok(Some(ReplicaStatus { system_id, timeline, received, replayed, heartbeat, may_be_old_copy: false }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const B: MemberId = MemberId(1);

    fn reading(lsn: u64, waits_for: MemberSet, standby: u64) -> PrimaryReading {
        let position = WalPosition { timeline: 1, lsn: Lsn(lsn) };
        let mut standbys = [None; 64];
        standbys[1] = Some(Lsn(standby));
        PrimaryReading {
            sample: PrimarySample { position, system_id: 7, taken_at: Wall(0) },
            waits_for,
            standbys,
            connected: MemberSet::only(B),
            in_slot: MemberSet::NONE,
            tracked: MemberSet::NONE,
            idle_slots: [None; 64],
            overridden: false,
        }
    }

    #[test]
    fn caught_up_means_having_the_previous_readings_position() {
        let both: MemberSet = [B, MemberId(2)].into_iter().collect();
        let before = reading(100, both, 90);
        let observations = reading(200, MemberSet::only(B), 100).since(&before);
        assert_eq!(
            (observations.caught_up, observations.waits_for),
            (MemberSet::only(B), both),
            "at the earlier reading it still waited for both"
        );
        assert!(reading(200, both, 99).since(&before).caught_up.is_empty());
    }

    #[test]
    fn positions_are_read_as_postgres_writes_them() {
        assert_eq!(lsn("1/65B8A90"), Some(Lsn(0x1_065B_8A90)));
        assert_eq!(lsn("x"), None);
    }
}
