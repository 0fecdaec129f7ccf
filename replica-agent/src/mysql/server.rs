//! Sessions on the local MySQL, and reading its state.

use super::settings::{Variables, check_engines};
use crate::args::MysqlArgs;
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, IoError, OptsBuilder, Row};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tidegate_domain::Wall;
use tidegate_failover::core::group::{GroupState, GroupStatus, GtidSet};
use tidegate_process::secret;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

/// Overrides the server's defaults that would break the agent's statements. With `EVENTUAL`, they are not held back
/// during an election.
const SESSION_SETTINGS: &str = "set session group_replication_consistency = 'EVENTUAL', autocommit = 1, sql_mode = '', \
    transaction_read_only = 0, transaction_isolation = 'READ-COMMITTED', max_execution_time = 0, \
    sql_select_limit = 10000, lock_wait_timeout = 60";
const OWN_STATE: &str = "select @@server_uuid, @@global.read_only, @@global.gtid_executed, @@global.gtid_purged, \
    (select received_transaction_set from performance_schema.replication_connection_status \
        where channel_name = 'group_replication_applier')";
const MEMBERS: &str = "select member_id, member_state, member_role from performance_schema.replication_group_members";
/// A session that holds `FLUSH TABLES WITH READ LOCK`, as backups do.
const READ_LOCK: &str = "select processlist_id from performance_schema.metadata_locks \
    join performance_schema.threads on thread_id = owner_thread_id \
    where object_type = 'GLOBAL' and lock_type = 'SHARED' and lock_status = 'GRANTED' and processlist_id is not null";
/// A client's session that runs DDL, all of which takes this lock.
const DDL: &str = "select processlist_id from performance_schema.metadata_locks \
    join performance_schema.threads on thread_id = owner_thread_id \
    where object_type = 'BACKUP LOCK' and lock_type = 'INTENTION_EXCLUSIVE' and processlist_command <> 'Sleep' \
    and name = 'thread/sql/one_connection'";
/// Finds the message that a write waits for space, among those of the last seconds.
const DISK_FULL: &str = "select 1 from performance_schema.error_log \
    where logged > now() - interval ? second and error_code = 'MY-000035' limit 1";
/// MySQL's codes for an unknown database and an unknown table.
const MISSING: [u16; 2] = [1049, 1146];
pub(super) const LOG_FILTER: &str = "its binary log leaves out schemas, so a failover would lose its writes to them: \
    remove binlog-do-db and binlog-ignore-db from my.cnf, and restart MySQL";
/// The binary log's status is locked while a write waits for disk space.
const LOG_STATUS_TIMEOUT: Duration = Duration::from_secs(5);
const ACCESS_DENIED: u16 = 1045;
const HEARTBEAT: &str = "select /*+ MAX_EXECUTION_TIME(200) */ at from tidegate.heartbeat";

/// The local MySQL.
#[derive(Debug, Clone)]
pub(super) struct Server {
    socket: PathBuf,
    user: String,
    password_file: Option<PathBuf>,
    /// Held while a task may change `super_read_only` on a server that is not the primary.
    read_only_lock: Arc<Mutex<()>>,
}

/// A period in which administrators, and so the agent, can write to a read-only server. Clients still cannot.
#[must_use]
pub(super) struct AdministratorAccess<'a> {
    was_closed: bool,
    _lock: MutexGuard<'a, ()>,
}

impl AdministratorAccess<'_> {
    pub(super) async fn end(self, conn: &mut Conn) -> Result<()> {
        if self.was_closed {
            conn.query_drop("set global super_read_only = ON").await?;
        }
        Ok(())
    }
}

/// Reads a password. The file is read at every use, so that it can be rotated.
pub(super) fn password(file: &Path) -> Result<String> {
    Ok(secret::read(file)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// Whether an error from [`Server::connect`] shows that MySQL is not running.
pub(super) fn is_stopped(error: &anyhow::Error) -> bool {
    let is_refusal = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::ConnectionRefused);
    matches!(error.downcast_ref(), Some(Error::Io(IoError::Io(error))) if is_refusal(error.kind()))
}

/// Whether a statement failed because its table does not exist.
pub(super) fn is_missing(error: &Error) -> bool {
    matches!(error, Error::Server(error) if MISSING.contains(&error.code))
}

/// The innermost cause. The client library's errors repeat their causes.
pub(super) fn describe(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(Error::Server(error)) => format!("{} (error {})", error.message, error.code),
        Some(Error::Io(IoError::Io(error))) => error.to_string(),
        Some(_) | None => error.to_string(),
    }
}

impl Server {
    pub(super) fn new(args: &MysqlArgs) -> Result<Self> {
        let socket = args.mysql_socket.clone().context("`engine: mysql` needs --mysql-socket")?;
        args.mysql_password_file.as_deref().map(password).transpose()?;
        let password_file = args.mysql_password_file.clone();
        Ok(Self { socket, user: args.mysql_user.clone(), password_file, read_only_lock: Arc::default() })
    }

    pub(super) async fn lock_read_only(&self) -> MutexGuard<'_, ()> {
        self.read_only_lock.lock().await
    }

    /// Turns `super_read_only` off, which leaves `read_only` as it is.
    pub(super) async fn admit_administrators(&self, conn: &mut Conn) -> Result<AdministratorAccess<'_>> {
        let lock = self.lock_read_only().await;
        let was_closed = conn.query_first("select @@global.super_read_only").await? == Some(true);
        if was_closed {
            conn.query_drop("set global super_read_only = OFF").await?;
        }
        Ok(AdministratorAccess { was_closed, _lock: lock })
    }

    pub(super) fn socket(&self) -> &Path {
        &self.socket
    }

    /// When MySQL made its socket, which it does at every start.
    pub(super) fn started_at(&self) -> Option<SystemTime> {
        std::fs::metadata(&self.socket).ok()?.modified().ok()
    }

    /// Whether the binary log is known to leave out some schemas. Only a restart changes that.
    pub(super) async fn filters_log(&self) -> bool {
        let Ok(mut conn) = self.connect().await else { return false };
        let status = timeout(LOG_STATUS_TIMEOUT, conn.query_first::<Row, _>("show binary log status")).await;
        let Ok(Ok(Some(row))) = status else { return false };
        let is_set =
            |column: &str| matches!(row.get_opt::<String, _>(column), Some(Ok(schemas)) if !schemas.is_empty());
        is_set("Binlog_Do_DB") || is_set("Binlog_Ignore_DB")
    }

    /// Fails if a server that has never been in the group must not enter it.
    pub(super) async fn check_newcomer(&self, variables: &Variables) -> Result<()> {
        variables.check_version()?;
        ensure!(!self.filters_log().await, LOG_FILTER);
        check_engines(&mut self.connect().await?).await
    }

    /// Whether MySQL denies access to this account on its socket. Any other failure says nothing about the password.
    pub(super) async fn denies(&self, user: &str, password: &str) -> bool {
        let options =
            OptsBuilder::default().socket(Some(self.socket.to_string_lossy())).user(Some(user)).pass(Some(password));
        matches!(Conn::new(options).await, Err(Error::Server(error)) if error.code == ACCESS_DENIED)
    }

    pub(super) async fn connect(&self) -> Result<Conn> {
        let options = OptsBuilder::default()
            .socket(Some(self.socket.to_string_lossy()))
            .user(Some(&self.user))
            .pass(self.password_file.as_deref().map(password).transpose()?)
            // With these, the library runs no query before the session's settings apply.
            .max_allowed_packet(Some(16 << 20))
            .wait_timeout(Some(3600))
            .init(vec![SESSION_SETTINGS]);
        Ok(Conn::new(options).await?)
    }
}

pub(super) async fn read_lock_holder(conn: &mut Conn) -> Result<Option<u64>> {
    Ok(conn.query_first(READ_LOCK).await?)
}

pub(super) async fn ddl_session(conn: &mut Conn) -> Result<Option<u64>> {
    Ok(conn.query_first(DDL).await?)
}

pub(super) async fn has_logged_full_disk(conn: &mut Conn, within: Duration) -> Result<bool> {
    Ok(conn.exec_first::<u8, _, _>(DISK_FULL, (within.as_secs() + 1,)).await?.is_some())
}

/// The number of committed transactions.
pub(super) async fn executed(conn: &mut Conn) -> Result<u64> {
    let executed: String = conn.query_first("select @@global.gtid_executed").await?.unwrap_or_default();
    Ok(executed.parse::<GtidSet>()?.len())
}

pub(super) async fn status(conn: &mut Conn) -> Result<GroupStatus> {
    let members: Vec<(String, String, String)> = conn.query(MEMBERS).await?;
    let own_state: Option<(String, bool, String, String, Option<String>)> = conn.query_first(OWN_STATE).await?;
    let (uuid, is_read_only, executed, purged, received) = own_state.context("MySQL returned no row")?;
    let state = match members.iter().find(|(id, ..)| *id == uuid).map(|(_, state, _)| state.as_str()) {
        Some("ONLINE") => GroupState::Online,
        Some("RECOVERING") => GroupState::Joining,
        Some(_) | None => GroupState::Offline,
    };
    let reachable = members.iter().filter(|(_, state, _)| state != "UNREACHABLE").count();
    let has_quorum = state == GroupState::Online && reachable * 2 > members.len();
    let primary = members.iter().find(|(.., role)| has_quorum && role == "PRIMARY").map(|(id, ..)| id.clone());
    // The table is missing until the first heartbeat, and may be locked.
    let heartbeat = conn.query_first(HEARTBEAT).await.ok().flatten().map(Wall);
    // While a session holds the global read lock, the server applies nothing, so its lag is about to grow by an
    // unknown amount. Reporting no heartbeat makes the lag unknown.
    let heartbeat = if read_lock_holder(conn).await?.is_some() { None } else { heartbeat };
    let view = members.into_iter().map(|(id, state, _)| (id, state == "ONLINE")).collect();
    let transactions = format!("{executed},{}", received.unwrap_or_default()).parse()?;
    let executed = Some(executed.parse::<GtidSet>()?.len());
    let writable = !is_read_only;
    Ok(GroupStatus {
        state,
        uuid,
        primary,
        view,
        writable,
        transactions,
        heartbeat,
        executed,
        purged: Some(purged.parse()?),
        ..GroupStatus::default()
    })
}
