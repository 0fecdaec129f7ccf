//! The clock that timestamps heartbeats. Lag is the difference of two readings, so it must not jump with the wall
//! clock.

use tidegate_domain::{Mono, Wall};

/// The wall-clock time of a primary's first heartbeat, plus the monotonic time since then.
#[derive(Debug, Clone, Copy, Default)]
pub struct HeartbeatClock {
    first: Option<(Wall, Mono)>,
}

impl HeartbeatClock {
    /// The timestamp of a heartbeat written `now`. `wall` is used only on the first call.
    pub fn read(&mut self, wall: Wall, now: Mono) -> Wall {
        let (wall, then) = *self.first.get_or_insert((wall, now));
        wall + now.since(then)
    }
}
