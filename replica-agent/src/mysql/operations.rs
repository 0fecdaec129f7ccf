//! The statements that change a MySQL server's part in its group.

use super::server::{self, Server, password};
use super::settings::{Variables, literal};
use crate::clock;
use anyhow::{Context, Result, anyhow, bail};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use std::path::PathBuf;
use std::time::Duration;
use tidegate_config::{Database, DatabaseMember};
use tidegate_domain::Epoch;
use tidegate_failover::core::group::GroupState;
use tokio::time::{sleep, timeout};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Without this action, an elected primary stays read-only until the agent opens it. The setting belongs to the group.
const AUTO_OPEN: &str = "'mysql_disable_super_read_only_if_primary'";
/// True once the election is over and everything that the old primary committed is applied.
const IS_READY: &str = "select gtid_subset(received_transaction_set, @@global.gtid_executed) and not exists \
    (select 1 from performance_schema.threads where name = 'thread/group_rpl/THD_primary_election_primary_process') \
    from performance_schema.replication_connection_status where channel_name = 'group_replication_applier'";
/// Finds the error that a member gets when it asks another for purged binary logs.
const IS_PURGED: &str = "select 1 from performance_schema.replication_connection_status \
    where channel_name = 'group_replication_recovery' and last_error_number in (1236, 13114) \
    and last_error_timestamp > now(6) - interval 2 second";

/// An operation that takes seconds or more, and runs in the background.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Join,
    Bootstrap,
    Leave,
    TakeOver,
}

/// The account with which members connect to each other.
#[derive(Debug, Clone)]
pub(super) struct GroupLogin {
    pub(super) user: String,
    /// Without it, MySQL uses the credentials stored for its recovery channel.
    pub(super) password_file: Option<PathBuf>,
}

impl Operation {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Join => "join the group",
            Self::Bootstrap => "start the group",
            Self::Leave => "leave the group",
            Self::TakeOver => "become primary",
        }
    }

    pub(super) async fn run(
        self,
        server: &Server,
        login: &GroupLogin,
        database: &Database,
        me: Option<&DatabaseMember>,
    ) -> Result<()> {
        let mut conn = server.connect().await?;
        if self == Self::TakeOver {
            return take_over(server, conn).await;
        }
        let variables = Variables::read(&mut conn).await?;
        // An expelled member must also stop first.
        conn.query_drop("stop group_replication").await?;
        if self == Self::Leave {
            return Ok(());
        }
        let me = me.context("this member is not in the database's file")?;
        variables.prepare_to_join(&mut conn, database, me).await?;
        let credentials = match &login.password_file {
            Some(file) => format!("user = {}, password = {}", literal(&login.user), literal(&password(file)?)),
            None => String::new(),
        };
        if self == Self::Bootstrap {
            // `disable_auto_open` needs `super_read_only` off. `read_only` keeps out all but administrators meanwhile.
            conn.query_drop("set global read_only = ON, global super_read_only = OFF").await?;
            let disabled = disable_auto_open(&mut conn).await;
            conn.query_drop("set global super_read_only = ON").await?;
            disabled?;
            conn.query_drop("set global group_replication_bootstrap_group = ON").await?;
        }
        let began: String = conn.query_first("select cast(now(6) as char)").await?.unwrap_or_default();
        let started = conn.query_drop(format!("start group_replication {credentials}")).await;
        conn.query_drop("set global group_replication_bootstrap_group = OFF").await?;
        let joined = match started {
            Ok(()) => recover(&mut conn).await,
            Err(error) => Err(error.into()),
        };
        let Err(error) = joined else { return Ok(()) };
        // The statement's own error only refers to the log.
        let cause =
            "select data from performance_schema.error_log where prio = 'Error' and logged >= ? order by logged";
        let cause: Option<String> = conn.exec_first(cause, (began,)).await.ok().flatten();
        Err(match cause {
            Some(cause) if cause.contains("client connection") => {
                anyhow!("it cannot log in to another member; check --standby-password-file and the network: {cause}")
            }
            cause => cause.map_or(error, |cause| anyhow!(cause)),
        })
    }
}

/// Waits until a member that has joined has caught up.
async fn recover(conn: &mut Conn) -> Result<()> {
    loop {
        match server::status(conn).await?.state {
            GroupState::Online => return Ok(()),
            // MySQL would retry for minutes. A new attempt can clone instead, if that was only busy.
            GroupState::Joining if conn.query_first::<u8, _>(IS_PURGED).await?.is_some() => {
                conn.query_drop("stop group_replication").await?;
                bail!("the others have purged binary logs that it needs; load mysql_clone.so on every member");
            }
            GroupState::Joining => sleep(POLL_INTERVAL).await,
            GroupState::Stopped | GroupState::Offline => bail!("it could not catch up; see MySQL's log"),
        }
    }
}

/// A pending election holds back new transactions, so one that takes too long is cancelled.
async fn take_over(server: &Server, mut conn: Conn) -> Result<()> {
    let kill = format!("kill query {}", conn.id());
    // With a timeout of 0, running transactions are rolled back and do not delay the election.
    let elect = conn.query_drop("select group_replication_set_as_primary(@@server_uuid, 0)");
    let Ok(elected) = timeout(ELECTION_TIMEOUT, elect).await else {
        server.connect().await?.query_drop(kill).await?;
        bail!("the election took more than {ELECTION_TIMEOUT:?}");
    };
    Ok(elected?)
}

/// Disables the member action [`AUTO_OPEN`], if it is enabled. Needs a writable server.
pub(super) async fn disable_auto_open(conn: &mut Conn) -> Result<()> {
    let enabled =
        format!("select enabled from performance_schema.replication_group_member_actions where name = {AUTO_OPEN}");
    if conn.query_first(enabled).await? == Some(true) {
        let disable = format!("select group_replication_disable_member_action({AUTO_OPEN}, 'AFTER_PRIMARY_ELECTION')");
        conn.query_drop(disable).await?;
    }
    Ok(())
}

/// Makes the elected primary writable, if it is ready.
pub(super) async fn open(conn: &mut Conn, epoch: Epoch) -> Result<()> {
    if conn.query_first(IS_READY).await? == Some(true) && server::status(conn).await?.is_primary() {
        // The earliest possible time, so that an audit can check that no write was acknowledged before it.
        let boottime_ns = clock::now().0;
        conn.query_drop("set global read_only = OFF").await?;
        tracing::info!(%epoch, boottime_ns, "the primary accepts writes");
        close_unless_primary(conn).await?;
    }
    Ok(())
}

/// Ends the sessions that a former primary still has. They could only get errors, for as long as a proxy drains them. The
/// delay lets the routes move first, so that their clients reconnect to the new primary.
pub(super) async fn end_sessions(server: Server) {
    const CLIENTS: &str = "select id from performance_schema.processlist \
        where host like '%:%' and command in ('Sleep', 'Query', 'Execute')";
    sleep(Duration::from_millis(400)).await;
    let ended = async {
        let mut conn = server.connect().await?;
        if !server::status(&mut conn).await?.is_primary() {
            for id in conn.query::<u64, _>(CLIENTS).await? {
                // It may have ended by itself.
                let _ = conn.query_drop(format!("kill {id}")).await;
            }
        }
        anyhow::Ok(())
    };
    if let Err(error) = ended.await {
        tracing::warn!("cannot end the sessions of this former primary: {}", server::describe(&error));
    }
}

/// Makes the server read-only unless it is the group's primary: a write on any other would be errant (missing from the
/// group), or come from a second writer. Returns whether this is the primary and accepts writes.
pub(super) async fn close_unless_primary(conn: &mut Conn) -> Result<bool> {
    let role = "select @@global.super_read_only, @@global.read_only, exists (select 1 from \
        performance_schema.replication_group_members where member_id = @@server_uuid and member_role = 'PRIMARY')";
    let (is_closed, is_read_only, is_primary): (bool, bool, bool) = conn.query_first(role).await?.unwrap_or_default();
    if !is_primary && !is_closed {
        tracing::warn!("setting super_read_only = ON: this server is not the group's primary");
        conn.query_drop("set global super_read_only = ON").await?;
    }
    Ok(is_primary && !is_read_only)
}
