//! The clock that dates heartbeats. Lag is the difference of two of its readings, so it must not step with the wall clock.

use tidegate_domain::{Mono, Wall};

/// The time of day at a primary's first heartbeat, and from there on the time that has passed.
#[derive(Debug, Clone, Copy, Default)]
pub struct HeartbeatClock {
    first: Option<(Wall, Mono)>,
}

impl HeartbeatClock {
    /// The date of a heartbeat that is written `now`. `wall` counts at the first call alone.
    pub fn read(&mut self, wall: Wall, now: Mono) -> Wall {
        let (wall, then) = *self.first.get_or_insert((wall, now));
        wall + now.since(then)
    }
}
