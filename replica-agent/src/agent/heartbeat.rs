//! Commits a heartbeat twice a second while PostgreSQL accepts writes. The state machine renews its lease on each one.
//!
//! A PostgreSQL that accepts connections but cannot commit produces no heartbeat, so its lease expires. Neither does
//! one that commits but answers no new connection.

use super::AgentInput;
use crate::clock;
use crate::gate::wire::TLS_REQUEST;
use crate::member::MemberIdentity;
use crate::sql::{PrimaryReading, Sql, SqlConnection, SqlError};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tidegate_failover::core::agent::{AgentEvent, HeartbeatClock, PrimaryStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Interval between heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Shorter interval, used while no write can be acknowledged until the next heartbeat.
const URGENT_INTERVAL: Duration = Duration::from_millis(25);
/// How long a new connection may go unanswered. A refusal is an answer.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_INTERVAL: Duration = Duration::from_secs(2);

/// Each heartbeat rewrites the database's record. The coordinator needs time between two of them to read and change it, or
/// it could never add the standbys that the primary is waiting for.
fn urgent_interval(renewal_time: Duration) -> Duration {
    (renewal_time * 4).clamp(URGENT_INTERVAL, HEARTBEAT_INTERVAL)
}

/// Publishes whether the postmaster hangs.
async fn watch_postmaster(socket: PathBuf, hangs: watch::Sender<bool>) {
    loop {
        let mut answer = pin!(async {
            let mut stream = UnixStream::connect(&socket).await?;
            stream.write_all(&TLS_REQUEST).await?;
            stream.read_u8().await
        });
        if timeout(ACCEPT_TIMEOUT, &mut answer).await.is_err() {
            tracing::error!("PostgreSQL has not answered a new connection for {ACCEPT_TIMEOUT:?}");
            hangs.send_replace(true);
            let _ = answer.await;
            hangs.send_replace(false);
        }
        sleep(ACCEPT_INTERVAL).await;
    }
}

/// Connection and state from the previous heartbeat.
#[derive(Default)]
struct HeartbeatState {
    connection: Option<SqlConnection>,
    /// The previous reading. Present only while PostgreSQL accepts writes.
    previous: Option<PrimaryReading>,
    clock: HeartbeatClock,
}

/// Sends heartbeats until the event loop stops, faster while `urgent` is set.
pub(super) async fn run_heartbeat(
    sql: Sql,
    me: Arc<MemberIdentity>,
    mut urgent: watch::Receiver<Option<Duration>>,
    inputs: mpsc::Sender<AgentInput>,
) {
    let mut state = HeartbeatState::default();
    let mut last_error = None;
    let (sender, hangs) = watch::channel(false);
    let mut watcher = JoinSet::new();
    watcher.spawn(watch_postmaster(sql.run.join(".s.PGSQL.5432"), sender));
    loop {
        let begun = Instant::now();
        let is_hung = *hangs.borrow();
        let result = if is_hung { Err("the postmaster hangs".to_owned()) } else { state.tick(&sql, &me).await };
        let pause = urgent.borrow_and_update().map_or(HEARTBEAT_INTERVAL, urgent_interval);
        match result {
            Ok(Some(status)) => {
                let sent = inputs.send(AgentInput::Event(AgentEvent::Heartbeat(status))).await;
                if sent.is_err() {
                    return;
                }
                last_error = None;
            }
            Ok(None) => last_error = None,
            Err(why) => {
                state = HeartbeatState { clock: state.clock, ..HeartbeatState::default() };
                if last_error.as_ref() != Some(&why) {
                    tracing::info!(why, "no heartbeat");
                }
                last_error = Some(why);
            }
        }
        tokio::select! {
            () = sleep_until(begun + pause) => {}
            changed = urgent.changed() => if changed.is_err() { return },
        }
    }
}

impl HeartbeatState {
    /// Returns `None` on a standby, or on a primary that is not ready.
    async fn tick(&mut self, sql: &Sql, me: &MemberIdentity) -> Result<Option<PrimaryStatus>, SqlError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => self.connection.insert(sql.connect().await?),
        };
        if self.previous.is_none() && !connection.prepare().await? {
            self.clock = HeartbeatClock::default();
            return Ok(None);
        }
        let timestamp = self.clock.read(clock::wall(), clock::now());
        let Some(mut reading) = connection.heartbeat(me, timestamp).await? else {
            return Ok(None);
        };
        let status = match &self.previous {
            Some(previous) => reading.since(previous),
            None => reading.first(),
        };
        self.previous = Some(reading);
        Ok(Some(status))
    }
}
