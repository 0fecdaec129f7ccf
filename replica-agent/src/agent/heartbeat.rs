//! Commits a heartbeat twice a second while PostgreSQL accepts writes. The state machine renews its lease on each one.
//!
//! A PostgreSQL that accepts connections but cannot commit produces no heartbeat, so its lease expires.

use super::AgentInput;
use super::sql::{PrimaryReading, Sql, SqlConnection, SqlError};
use crate::clock;
use crate::member::MemberIdentity;
use std::sync::Arc;
use std::time::Duration;
use tidegate_failover::core::agent::{AgentEvent, HeartbeatClock, PrimaryStatus};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Interval between heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Shorter interval, used while no write can be acknowledged until the next heartbeat.
const URGENT_INTERVAL: Duration = Duration::from_millis(25);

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
    mut urgent: watch::Receiver<bool>,
    inputs: mpsc::Sender<AgentInput>,
) {
    let (mut state, mut last_error) = (HeartbeatState::default(), None);
    loop {
        let begun = Instant::now();
        let result = state.tick(&sql, &me).await;
        let pause = if *urgent.borrow_and_update() { URGENT_INTERVAL } else { HEARTBEAT_INTERVAL };
        match result {
            Ok(Some(status)) if inputs.send(AgentInput::Event(AgentEvent::Heartbeat(status))).await.is_err() => {
                return;
            }
            Ok(_) => last_error = None,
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
        let Some(reading) = connection.heartbeat(me, self.clock.read(clock::wall(), clock::now())).await? else {
            return Ok(None);
        };
        let status = self.previous.as_ref().map_or_else(|| reading.first(), |previous| reading.since(previous));
        self.previous = Some(reading);
        Ok(Some(status))
    }
}
