//! Notices that a locality has stopped responding, so that ejected endpoints elsewhere can return early.
//!
//! This never takes a request away from a locality. A few slow pages look just like a hang, and a trip to another region
//! can cost a user's session.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// Minimum number of requests waiting for a response.
const WAITING_MIN: u32 = 3;
/// Silence threshold, as a multiple of the baseline response time.
const BASELINE_MULTIPLE: u64 = 8;
const HUNG_MS_MIN: u64 = 500;

#[derive(Debug, Default)]
pub(crate) struct HangDetector {
    waiting: AtomicU32,
    /// When the silence began: at the last response, or when a request found no other one waiting.
    progress_ms: AtomicU64,
    /// Moving average of the response time.
    baseline_us: AtomicU64,
}

impl HangDetector {
    pub(crate) fn begin(&self, now_ms: u64) {
        if self.waiting.fetch_add(1, Ordering::Relaxed) == 0 {
            self.progress_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    /// Records that response headers arrived. [`HangDetector::end`] must follow.
    pub(crate) fn answered(&self, began_ms: u64, now_ms: u64) {
        self.progress_ms.store(now_ms, Ordering::Relaxed);
        let took = now_ms.saturating_sub(began_ms).saturating_mul(1_000);
        let baseline = self.baseline_us.load(Ordering::Relaxed);
        // Each sample has a weight of 1/16. Two threads may overwrite each other's update, which loses only a sample.
        self.baseline_us.store(baseline - baseline / 16 + took / 16, Ordering::Relaxed);
    }

    /// Records that a request stopped waiting, for any reason.
    pub(crate) fn end(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether several requests are waiting, and none has had a response for much longer than the baseline.
    pub(crate) fn has_hung(&self, now_ms: u64) -> bool {
        if self.waiting.load(Ordering::Relaxed) < WAITING_MIN {
            return false;
        }
        let baseline_ms = self.baseline_us.load(Ordering::Relaxed) / 1_000;
        let limit = (baseline_ms * BASELINE_MULTIPLE).max(HUNG_MS_MIN);
        now_ms.saturating_sub(self.progress_ms.load(Ordering::Relaxed)) > limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hang_needs_several_waiting_requests_and_ends_on_a_response() {
        let detector = HangDetector::default();
        detector.begin(1_000);
        detector.begin(1_010);
        assert!(!detector.has_hung(9_000), "two are too few");
        detector.begin(1_020);
        assert!(!detector.has_hung(1_500));
        assert!(detector.has_hung(1_501));
        detector.answered(1_000, 1_600);
        detector.end();
        detector.begin(1_600);
        assert!(!detector.has_hung(2_100));
        assert!(detector.has_hung(2_101));
        (0..3).for_each(|_| detector.end());
        assert!(!detector.has_hung(90_000), "no request is waiting");
    }

    #[test]
    fn slow_baseline_raises_the_silence_threshold() {
        let detector = HangDetector::default();
        for _ in 0..200 {
            detector.answered(0, 80);
        }
        (0..5).for_each(|_| detector.begin(10_000));
        assert!(!detector.has_hung(10_550));
        assert!(detector.has_hung(10_650));
    }
}
