//! Limits a log line that every probe could cause.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Admits one line in each minute of the clock, from any thread.
#[derive(Debug)]
pub(crate) struct OncePerMinute {
    last_minute: AtomicU64,
}

impl OncePerMinute {
    pub(crate) const fn new() -> Self {
        Self { last_minute: AtomicU64::new(u64::MAX) }
    }

    pub(crate) fn admits(&self, now: SystemTime) -> bool {
        let minute = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() / 60);
        self.last_minute.swap(minute, Ordering::Relaxed) != minute
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn first_line_of_each_minute_is_admitted() {
        let limit = OncePerMinute::new();
        let admitted = [0, 59, 60, 61].map(|second| limit.admits(UNIX_EPOCH + Duration::from_secs(second)));
        assert_eq!(admitted, [true, false, true, false]);
    }
}
