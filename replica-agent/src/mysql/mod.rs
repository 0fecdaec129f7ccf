//! The MySQL engine: reports the local server's view of its group, and runs the coordinator's commands.
//!
//! The group elects its primary and a minority cannot commit, so there is no gate, watchdog or lease. The owner runs
//! `mysqld`. Without the agent, a member keeps its role, but is neither opened for writes nor joined again.
//!
//! A new member with a binary log filter, or with a table that is not InnoDB, is refused. A failover to a member ends
//! the session of a backup that holds a global read lock. The agent rereads `--mysql-password-file` for every
//! connection. The tests use 9.6, and upgrade to it from 8.4 in place under write load.

mod data;
mod login;
mod operations;
mod option_files;
mod scan;
mod server;
mod sessions;
mod settings;
mod upkeep;

use crate::args::{BootstrapArgs, RunArgs};
use crate::engine::{Engine, Role};
use crate::member::MemberIdentity;
use crate::stamp_file::StampFile;
use anyhow::{Context, Result, anyhow, ensure};
use login::GroupLogin;
use mysql_async::Conn;
use operations::{Operation, WriteRole};
use scan::Scans;
use server::{Server, describe};
use settings::Variables;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use tidegate_domain::{Epoch, EpochStamp, FailoverPhase};
use tidegate_failover::core::agent::AgentReport;
use tidegate_failover::core::group::{DataCommand, DataReport, GroupState, GroupStatus, WriteBlock};
use tidegate_failover::wire::{AgentCommand, AgentResponse, MemberAudit};
use tidegate_identity::Identity;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tonic::Status;

/// Time for the queries of one command. It is below the coordinator's timeout.
const QUERY_TIMEOUT: Duration = Duration::from_millis(1200);
/// Pause after an operation on the membership fails.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A primary whose last heartbeat is older than this reports none, so that the lag is unknown.
const HEARTBEAT_TTL: Duration = Duration::from_secs(2);
/// A heartbeat that waits for this long shows that no commit succeeds. A large transaction can hold it back for seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The same, if MySQL has logged that a disk is full.
const FULL_DISK_TIMEOUT: Duration = Duration::from_secs(3);
/// MySQL repeats its message this often, for as long as a write waits for space.
const FULL_DISK_LOG_INTERVAL: Duration = Duration::from_secs(610);
const FULL_DISK_WARNING: &str =
    "it gave up being primary because the binary log's disk is full: free space, and start MySQL";
/// How long a failed election is reported as a warning.
const ELECTION_WARNING_TTL: Duration = Duration::from_secs(60);
/// MySQL's limit for a replication password, in bytes.
const PASSWORD_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Mysql {
    me: Arc<MemberIdentity>,
    server: Server,
    login: GroupLogin,
    stamp_file: StampFile,
    /// Holding the lock keeps commands in order.
    session: tokio::sync::Mutex<CommandSession>,
    state: Mutex<State>,
    scan_wanted: Notify,
}

#[derive(Debug, Default)]
struct CommandSession {
    /// `None` after a command that failed or took too long.
    idle: Option<Conn>,
    /// When the MySQL that gave the last report was started. `None` after an error.
    server_started_at: Option<SystemTime>,
}

#[derive(Debug, Default)]
struct State {
    seen: EpochStamp,
    role: Role,
    /// It was primary at the last command.
    was_primary: bool,
    running: Option<Operation>,
    /// The last operation, if it failed.
    failure: Option<Failure>,
    last_heartbeat: Option<Instant>,
    /// When the heartbeat that is being written was sent.
    heartbeat_since: Option<Instant>,
    /// It has been a standby or stopped since it last accepted writes. Otherwise an administrator closed a read-only
    /// primary.
    needs_opening: bool,
    /// It was made to leave for a full disk, and has not been online since.
    has_abandoned: bool,
    /// It is read-only, and waits for disk space to apply the group's transactions.
    is_applier_disk_full: bool,
    has_unshared_rows: bool,
    /// Why the last attempt to open it failed.
    open_error: Option<String>,
    scans: Scans,
    audit: MemberAudit,
}

#[derive(Debug)]
struct Failure {
    operation: Operation,
    epoch: Epoch,
    at: Instant,
    why: String,
}

impl State {
    fn note_role(&mut self, role: WriteRole) {
        self.role = if role == WriteRole::OpenPrimary { Role::Primary } else { Role::Standby };
        match role {
            WriteRole::Standby => self.needs_opening = true,
            WriteRole::OpenPrimary => self.needs_opening = false,
            WriteRole::ClosedPrimary => {}
        }
    }

    fn election_failed(&self) -> bool {
        self.failure.as_ref().is_some_and(|f| f.operation == Operation::TakeOver && f.epoch == self.seen.epoch)
    }
}

impl Mysql {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts an operation, unless one is running or has just failed.
    fn begin(self: &Arc<Self>, operation: Operation) {
        let mut state = self.state();
        let must_wait = match operation {
            Operation::TakeOver => state.election_failed(),
            _ => state.failure.as_ref().is_some_and(|failure| failure.at.elapsed() < RETRY_DELAY),
        };
        if must_wait || state.running.is_some() {
            return;
        }
        state.running = Some(operation);
        state.has_abandoned |= operation == Operation::Abandon;
        let this = Arc::clone(self);
        let epoch = state.seen.epoch;
        tracing::info!(%epoch, "starting to {}", operation.as_str());
        tokio::spawn(async move {
            let error = operation.run(&this.server, &this.login, &this.me.database(), this.me.id).await.err();
            let why = error.map(|error| format!("could not {}: {}", operation.as_str(), describe(&error)));
            if let Some(why) = &why {
                tracing::error!("{why}");
            }
            let mut state = this.state();
            state.running = None;
            state.failure = why.map(|why| Failure { operation, epoch, at: Instant::now(), why });
        });
    }

    /// Persists a newer stamp. Returns false for an older one, whose command is ignored (I2).
    async fn adopt(&self, stamp: EpochStamp) -> Result<bool, Status> {
        let seen = self.state().seen;
        if stamp.epoch >= seen.epoch && stamp != seen {
            let file = self.stamp_file.clone();
            let stored = tokio::task::spawn_blocking(move || file.persist(stamp)).await.map_err(std::io::Error::other);
            stored.flatten().map_err(|error| Status::internal(format!("cannot persist the epoch: {error}")))?;
            self.state().seen = stamp;
        }
        Ok(stamp.epoch >= seen.epoch)
    }

    /// The server's status, with what the agent knows of its data and its commits.
    async fn status(&self, conn: &mut Conn) -> Result<GroupStatus> {
        let mut status = server::status(conn).await?;
        status.data = Some(self.data_report(conn, &status).await?);
        status.has_unshared_rows = self.state().has_unshared_rows;
        if status.is_primary() {
            status.write_block = self.write_block(conn, &status).await?;
        }
        if status.state == GroupState::Online && status.write_block.is_none() && self.state().is_applier_disk_full {
            status.write_block = Some(WriteBlock::DiskFull);
        }
        Ok(status)
    }

    /// The reason why a primary commits nothing, other than that it has yet to be opened.
    async fn write_block(&self, conn: &mut Conn, status: &GroupStatus) -> Result<Option<WriteBlock>> {
        if !status.writable {
            return Ok((!self.state().needs_opening).then_some(WriteBlock::Frozen));
        }
        self.state().needs_opening = false;
        let waited = self.state().heartbeat_since.map_or(Duration::ZERO, |since| since.elapsed());
        // A message from before the last commit is about a disk that has space again.
        let since_commit = self.state().last_heartbeat.map_or(FULL_DISK_LOG_INTERVAL, |at| at.elapsed());
        // A backup's lock explains the wait better than a message that may be about another file.
        if waited >= FULL_DISK_TIMEOUT
            && server::has_logged_full_disk(conn, since_commit).await?
            && server::read_lock_holder(conn).await?.is_none()
        {
            return Ok(Some(WriteBlock::DiskFull));
        }
        Ok((waited >= STALL_TIMEOUT).then_some(WriteBlock::Stalled))
    }

    /// Starts or runs a command, if it applies to a server in this state. Returns whether the state has changed.
    async fn obey(self: &Arc<Self>, conn: &mut Conn, command: AgentCommand, status: &GroupStatus) -> Result<bool> {
        let origin = status.data.and_then(|data| data.origin);
        let is_disk_full = status.write_block == Some(WriteBlock::DiskFull);
        match (command, status.state) {
            // The server's data is still being read. The command is repeated if it holds afterwards.
            (_, GroupState::Offline) if status.data == Some(DataReport::PENDING) => {}
            (AgentCommand::Join(_), GroupState::Offline) => self.begin(Operation::Join(origin)),
            (AgentCommand::Bootstrap(_), GroupState::Offline) => self.begin(Operation::Bootstrap(origin)),
            (AgentCommand::Leave(_), GroupState::Online) if is_disk_full => self.begin(Operation::Abandon),
            (AgentCommand::Leave(_), GroupState::Online | GroupState::Joining) => self.begin(Operation::Leave),
            (AgentCommand::HandOver(_), GroupState::Online) if !status.is_primary() => self.begin(Operation::TakeOver),
            (AgentCommand::Data(_, DataCommand::Compare), GroupState::Online) => self.request_scan(),
            (AgentCommand::Data(_, DataCommand::SetOrigin(wanted)), GroupState::Online) if origin != Some(wanted) => {
                self.begin(Operation::SetOrigin(wanted));
            }
            (AgentCommand::Data(_, DataCommand::CloneFrom(donor)), GroupState::Offline) => {
                self.begin(Operation::CloneFrom(donor));
            }
            (AgentCommand::Promote(stamp), GroupState::Online) if !status.writable => {
                let opened = operations::open(&self.server, conn, stamp.epoch).await;
                let describe_failure = |error| format!("could not open it for writes: {}", describe(error));
                self.state().open_error = opened.as_ref().err().map(describe_failure);
                return opened.map(|()| true);
            }
            _ => {}
        }
        Ok(false)
    }

    /// Runs a command on a session, and returns the status after it.
    async fn apply(self: &Arc<Self>, conn: &mut Conn, command: AgentCommand) -> Result<GroupStatus> {
        // An operation that ends during the queries may not show in their results.
        let was_running = self.state().running;
        let mut status = self.status(conn).await?;
        if was_running.is_none() && self.obey(conn, command, &status).await? {
            status = self.status(conn).await?;
        }
        // Only the check before a switchover needs this, so the coordinator's polls are spared the query.
        if command == AgentCommand::Status && status.is_primary() {
            status.ddl_session = server::ddl_session(conn).await?;
        }
        let mut state = self.state();
        let has_stepped_down = state.was_primary && !status.is_primary();
        state.was_primary = status.is_primary();
        if has_stepped_down {
            tokio::spawn(sessions::end_clients(self.server.clone()));
        }
        // An election that was reported as failed has succeeded after all.
        if status.is_primary() && state.failure.as_ref().is_some_and(|failure| failure.operation == Operation::TakeOver)
        {
            state.failure = None;
        }
        if was_running.or(state.running).is_some_and(Operation::changes_membership) {
            status.state = GroupState::Joining;
            status.primary = None;
        }
        if status.state == GroupState::Online && !status.is_primary() {
            state.has_abandoned = false;
            state.open_error = None;
        }
        if status.is_primary() && state.last_heartbeat.is_none_or(|at| at.elapsed() > HEARTBEAT_TTL) {
            status.heartbeat = None;
        }
        Ok(GroupStatus { election_failed: state.election_failed(), ..status })
    }

    /// A connection to the MySQL that gave the last report, unless that has stopped. A slow answer costs the idle
    /// connection, but must not cost the next command and the scans too: a busy server would never join.
    async fn resume(&self, session: &mut CommandSession) -> Option<Conn> {
        if let Some(conn) = session.idle.take() {
            return Some(conn);
        }
        let started_at = session.server_started_at?;
        let conn = self.server.connect().await.ok()?;
        (self.server.started_at() == Some(started_at)).then_some(conn)
    }

    /// Runs a command on the MySQL that gave the last report. If that fails, only reports: MySQL may have restarted on
    /// another disk since the report on which the command was based.
    async fn query(self: &Arc<Self>, session: &mut CommandSession, command: AgentCommand) -> Result<GroupStatus> {
        if let Some(mut conn) = self.resume(session).await
            && let Ok(status) = self.apply(&mut conn, command).await
        {
            session.idle = Some(conn);
            return Ok(status);
        }
        session.server_started_at = None;
        let server_started_at = self.server.started_at();
        let mut conn = self.server.connect().await?;
        self.state().scans = Scans::default();
        let status = self.apply(&mut conn, AgentCommand::Status).await?;
        *session = CommandSession { idle: Some(conn), server_started_at };
        Ok(status)
    }
}

#[tonic::async_trait]
impl Engine for Mysql {
    /// The coordinator starts the group, or finds the one that is running.
    async fn found(args: &BootstrapArgs) -> Result<(Epoch, FailoverPhase)> {
        let server = Server::new(&args.mysql)?;
        let checked = async {
            let variables = Variables::read(&mut server.connect().await?).await?;
            server.check_newcomer(&variables).await
        };
        checked.await.map_err(|error| anyhow!("MySQL at {}: {}", server.socket().display(), describe(&error)))?;
        Ok((Epoch(1), FailoverPhase::Fencing))
    }

    async fn start(
        run: &RunArgs,
        me: Arc<MemberIdentity>,
        _: Option<Arc<Identity>>,
        tasks: &mut JoinSet<()>,
    ) -> Result<Arc<Self>> {
        let password = run.standby_password_file.as_deref().map(server::password).transpose()?.unwrap_or_default();
        ensure!(password.len() <= PASSWORD_MAX, "--standby-password-file: MySQL allows at most {PASSWORD_MAX} bytes");
        let login = GroupLogin {
            user: run.standby_user.clone(),
            password_file: run.standby_password_file.clone(),
            version_file: run.state_dir.join("joined-with"),
        };
        let server = Server::new(&run.mysql)?;
        let stamp_file = StampFile::new(&run.state_dir);
        let state = Mutex::new(State { seen: stamp_file.read().context("--state-dir")?, ..State::default() });
        let session = tokio::sync::Mutex::default();
        let this = Arc::new(Self { me, server, login, stamp_file, session, state, scan_wanted: Notify::new() });
        tasks.spawn(scan::scan_when_wanted(Arc::clone(&this)));
        tasks.spawn(upkeep::write_heartbeats(Arc::clone(&this)));
        tasks.spawn(upkeep::maintain_settings(Arc::clone(&this)));
        tracing::info!("agent started; waiting for a server's commands");
        Ok(this)
    }

    async fn execute(self: Arc<Self>, command: AgentCommand) -> Result<AgentResponse, Status> {
        let mut session = self.session.lock().await;
        let command = match command.stamp() {
            Some(stamp) if self.adopt(stamp).await? => command,
            Some(_) | None => AgentCommand::Status,
        };
        let late = || Err(anyhow!("no answer within {QUERY_TIMEOUT:?}"));
        let status = timeout(QUERY_TIMEOUT, self.query(&mut session, command)).await.unwrap_or_else(|_| late());
        let state = self.state();
        let mut audit = state.audit.clone();
        if let Some(failure) = &state.failure
            && (failure.operation != Operation::TakeOver || failure.at.elapsed() < ELECTION_WARNING_TTL)
        {
            audit.warnings.push(failure.why.clone());
        }
        audit.warnings.extend(state.open_error.clone());
        audit.warnings.extend(state.scans.error.clone());
        let group = match status {
            Ok(group) => Some(group),
            Err(error) => {
                let socket = self.server.socket().display();
                audit.warnings = vec![format!("the agent cannot query MySQL at {socket}: {}", describe(&error))];
                server::is_stopped(&error).then(GroupStatus::default)
            }
        };
        if state.has_abandoned {
            audit.warnings.push(FULL_DISK_WARNING.to_owned());
        }
        let primary = group.as_ref().is_some_and(|group| group.is_primary() && group.writable);
        let status =
            AgentReport { seen: state.seen, promised: false, leased: false, primary, draining: false, alive: None };
        Ok(AgentResponse { status, replica: None, group, audit })
    }

    fn role(&self) -> (Role, Epoch) {
        let state = self.state();
        (state.role, state.seen.epoch)
    }
}
