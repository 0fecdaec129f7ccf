//! Counts the requests that ended in one locality, as their clients saw them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidegate_balance::Aspect;
use tidegate_proto::v1::RequestRow;

/// The responses that are no failures, but that a wrong configuration can cause all the same.
#[derive(Debug, Default)]
pub(crate) struct StatusCounts {
    redirects: AtomicU64,
    client_errors: AtomicU64,
}

impl StatusCounts {
    pub(crate) fn add(&self, status: u16) {
        let counter = match status {
            300..400 => &self.redirects,
            400..500 => &self.client_errors,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the counts, as a row that has nothing else.
    pub(crate) fn take(&self) -> RequestRow {
        RequestRow {
            redirects: self.redirects.swap(0, Ordering::Relaxed),
            client_errors: self.client_errors.swap(0, Ordering::Relaxed),
            ..RequestRow::default()
        }
    }
}

/// The requests of one cluster whose last try went to one locality.
#[derive(Debug, Default)]
pub(crate) struct FinishedRequests {
    pub(crate) statuses: StatusCounts,
    succeeded: AtomicU64,
    failed: AtomicU64,
    timed: AtomicU64,
    took_us: AtomicU64,
    /// The requests that came here outside the plan, by [`Aspect`].
    detours: [AtomicU64; 3],
}

impl FinishedRequests {
    pub(crate) fn add(&self, is_failed: bool, took: Option<Duration>) {
        if let Some(took) = took {
            self.took_us.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
            self.timed.fetch_add(1, Ordering::Relaxed);
        }
        let counter = if is_failed { &self.failed } else { &self.succeeded };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add_detour(&self, verdict: Aspect) {
        self.detours[verdict as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the counts. `None` if there are none.
    pub(crate) fn take(&self, class: &str, region: &str) -> Option<RequestRow> {
        if self.succeeded.load(Ordering::Relaxed) == 0 && self.failed.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let failed = self.failed.swap(0, Ordering::Relaxed);
        // The part of a millisecond that is left over goes into the next report.
        let took_ms = self.took_us.load(Ordering::Relaxed) / 1_000;
        self.took_us.fetch_sub(took_ms * 1_000, Ordering::Relaxed);
        let detours = |verdict: Aspect| self.detours[verdict as usize].swap(0, Ordering::Relaxed);
        Some(RequestRow {
            class: class.to_owned(),
            region: region.to_owned(),
            requests: self.succeeded.swap(0, Ordering::Relaxed) + failed,
            failed,
            tries: 0,
            timed: self.timed.swap(0, Ordering::Relaxed),
            took_ms,
            detours_for_connections: detours(Aspect::Connections),
            detours_for_reads: detours(Aspect::Reads),
            detours_for_writes: detours(Aspect::Writes),
            ..self.statuses.take()
        })
    }
}
