//! Measures the harness's own scheduling delay. On a machine that cannot run its processes in time, failed requests and
//! missed deadlines say nothing about Tidegate.
//!
//! Starvation never excuses a residency violation, a repeated POST, a crash or a decision that does not replay, and is
//! not measured in the database scenarios.

use crate::clock::now_ns;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long the measuring thread sleeps each time.
const SLEEP_NS: u64 = 5_000_000;
/// Delays are summed over windows of this length.
const WINDOW_NS: u64 = 1_000_000_000;
/// The machine is starved if the thread waits this long for a CPU within one window. It is the demo's per-try timeout.
const STARVED_NS: u64 = 250_000_000;

/// Sums the time by which sleeps overran.
#[derive(Debug, Default)]
struct Window {
    elapsed_ns: u64,
    delay_ns: u64,
}

impl Window {
    /// Adds a sleep that took `took_ns`. Returns the window's delay if it is now complete and starved, otherwise zero.
    fn add(&mut self, took_ns: u64) -> u64 {
        self.elapsed_ns += took_ns;
        self.delay_ns += took_ns.saturating_sub(SLEEP_NS);
        if self.elapsed_ns < WINDOW_NS {
            return 0;
        }
        let Self { delay_ns, .. } = std::mem::take(self);
        if delay_ns >= STARVED_NS { delay_ns } else { 0 }
    }
}

/// A thread that only sleeps, so that every delay is the machine's. It ends after this is dropped.
#[derive(Debug)]
pub(crate) struct StarvationMonitor {
    delay_ns: Arc<AtomicU64>,
}

impl StarvationMonitor {
    #[expect(clippy::disallowed_methods, reason = "the length of the sleep is what is measured")]
    pub(crate) fn start() -> std::io::Result<Self> {
        let delay_ns = Arc::new(AtomicU64::new(0));
        let shared = Arc::downgrade(&delay_ns);
        std::thread::Builder::new().name("starvation".to_owned()).spawn(move || {
            let (mut window, mut last) = (Window::default(), now_ns());
            while let Some(total) = shared.upgrade() {
                std::thread::sleep(Duration::from_nanos(SLEEP_NS));
                let now = now_ns();
                total.fetch_add(window.add(now - std::mem::replace(&mut last, now)), Ordering::Relaxed);
            }
        })?;
        Ok(Self { delay_ns })
    }

    /// The total delay in starved windows since the last call, or `None` if there were none.
    pub(crate) fn take_ms(&self) -> Option<u64> {
        Some(self.delay_ns.swap(0, Ordering::Relaxed) / 1_000_000).filter(|ms| *ms > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_delay_or_many_short_ones_count_as_starved_but_jitter_does_not() {
        let starved_ms = |sleeps_us: &[u64]| {
            let mut window = Window::default();
            sleeps_us.iter().map(|us| window.add(us * 1_000)).sum::<u64>() / 1_000_000
        };
        assert_eq!(starved_ms(&[5_500; 2_000]), 0);
        assert_eq!(starved_ms(&[20_000; 100]), 1_500);
        assert_eq!(starved_ms(&[5_000, 3_005_000, 5_000]), 3_000);
    }
}
