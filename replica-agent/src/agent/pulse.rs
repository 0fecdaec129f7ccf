//! Commits a heartbeat twice a second while PostgreSQL accepts writes. The state machine renews its lease on each one.
//!
//! A PostgreSQL that accepts connections but cannot commit produces no heartbeat, so its lease expires.

use super::Input;
use super::sql::{Line, Reading, Sql, Trouble};
use crate::clock;
use std::time::Duration;
use tidegate_failover::core::agent::{Event, HeartbeatClock, Senses};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Interval between heartbeats.
const BEAT: Duration = Duration::from_millis(500);
/// Shorter interval, used while no write can be acknowledged until the next heartbeat.
const SOON: Duration = Duration::from_millis(25);

/// Connection and state from the previous heartbeat.
#[derive(Default)]
struct Heart {
    line: Option<Line>,
    /// The previous reading. Present only while PostgreSQL accepts writes.
    before: Option<Reading>,
    clock: HeartbeatClock,
}

/// Sends heartbeats until the event loop stops, faster while one is `awaited`.
pub(super) async fn pulse(sql: Sql, mut awaited: watch::Receiver<bool>, inputs: mpsc::Sender<Input>) {
    let (mut heart, mut trouble) = (Heart::default(), None);
    loop {
        let begun = Instant::now();
        let beat = heart.beat(&sql).await;
        let pause = if *awaited.borrow_and_update() { SOON } else { BEAT };
        match beat {
            Ok(Some(senses)) if inputs.send(Input::Event(Event::Beat(senses))).await.is_err() => return,
            Ok(_) => trouble = None,
            Err(why) => {
                heart = Heart { clock: heart.clock, ..Heart::default() };
                if trouble.as_ref() != Some(&why) {
                    tracing::info!(why, "no heartbeat");
                }
                trouble = Some(why);
            }
        }
        tokio::select! {
            () = sleep_until(begun + pause) => {}
            changed = awaited.changed() => if changed.is_err() { return },
        }
    }
}

impl Heart {
    /// Returns `None` on a standby, or on a primary that is not ready.
    async fn beat(&mut self, sql: &Sql) -> Result<Option<Senses>, Trouble> {
        let line = match &mut self.line {
            Some(line) => line,
            None => self.line.insert(sql.connect().await?),
        };
        if self.before.is_none() && !line.prepare().await? {
            self.clock = HeartbeatClock::default();
            return Ok(None);
        }
        let Some(now) = sql.beat(line, self.clock.read(clock::wall(), clock::now())).await? else { return Ok(None) };
        let senses = self.before.as_ref().map_or_else(|| now.alone(), |before| now.since(before));
        self.before = Some(now);
        Ok(Some(senses))
    }
}
