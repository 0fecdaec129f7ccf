//! Keeps a lease alive in the background and tracks when it must be considered lost.
//!
//! The store counts the TTL from when it receives a keep-alive. The holder cannot know that moment, so it counts from
//! when it sent the last answered keep-alive, which is always earlier.

use crate::Clock;
use crate::api::{LeaseId, Store};
use crate::error::StoreError;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tidegate_domain::{Millis, Mono};

/// Keep-alives per TTL, so that two may be lost.
const KEEP_ALIVES_PER_TTL: u64 = 3;
/// An unanswered keep-alive is retried after the TTL divided by this.
const RETRY_DIVISOR: u64 = 12;
/// Maximum sleep between clock reads, because an injected clock may be advanced manually.
const TICK: Duration = Duration::from_millis(100);

/// Tracks when the next keep-alive is due and until when the lease is certainly held. A state machine without I/O, run
/// by the thread of [`HeldLease`] or by a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseRenewal {
    lease: LeaseId,
    ttl: Millis,
    until: Mono,
    next: Mono,
}
impl LeaseRenewal {
    /// Starts tracking a granted lease that was requested at `sent`.
    #[must_use]
    pub fn new(lease: LeaseId, ttl: Millis, sent: Mono) -> Self {
        Self { lease, ttl, until: sent + ttl, next: sent + Millis(ttl.0 / KEEP_ALIVES_PER_TTL) }
    }
    #[must_use]
    pub fn lease(&self) -> LeaseId {
        self.lease
    }
    /// The time from which the lease must be considered lost.
    #[must_use]
    pub fn until(&self) -> Mono {
        self.until
    }
    /// When [`Store::keep_alive`] is due; none when the lease is over.
    #[must_use]
    pub fn next_deadline(&self, now: Mono) -> Option<Mono> {
        (now < self.until).then_some(self.next)
    }
    /// Handles the response at `now` to the keep-alive sent at `sent`. An expired lease is never revived, because its
    /// holder has stopped and another may have started.
    pub fn on_response(&mut self, sent: Mono, now: Mono, answer: &Result<Millis, StoreError>) {
        if now >= self.until {
            return;
        }
        match answer {
            Ok(ttl) => {
                self.until = self.until.max(sent + self.ttl.min(*ttl));
                self.next = sent + Millis(self.ttl.0 / KEEP_ALIVES_PER_TTL);
            }
            Err(StoreError::NoLease { .. }) => self.until = now,
            Err(_) => self.next = now + Millis(self.ttl.0 / RETRY_DIVISOR),
        }
    }
}

#[derive(Debug)]
struct Shared {
    until: AtomicU64,
    stopped: Mutex<bool>,
    wake: Condvar,
}
impl Shared {
    /// Waits, and returns whether a stop was requested.
    fn wait(&self, time: Duration) -> bool {
        let stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.wake.wait_timeout_while(stopped, time, |stopped| !*stopped);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
    fn stop(&self) {
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.wake.notify_all();
    }
}

/// A lease kept alive by a dedicated thread. It survives while the holder is busy, and expires if the process stops.
///
/// Dropping it stops the keep-alives and lets the lease expire. [`HeldLease::release`] ends it immediately. Both wait
/// for a keep-alive in flight.
///
/// A lease alone does not guarantee exclusion: attach a key to it, and compare that key in every write.
pub struct HeldLease {
    lease: LeaseId,
    store: Arc<dyn Store>,
    clock: Clock,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}
impl fmt::Debug for HeldLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldLease").field("lease", &self.lease).field("until", &self.until()).finish_non_exhaustive()
    }
}

impl HeldLease {
    /// Grants a lease and keeps it alive. `clock` must keep running while the host is suspended (`CLOCK_BOOTTIME`), as
    /// the store's does. If the store grants the lease but its response is lost, the lease expires by itself.
    pub fn take(store: Arc<dyn Store>, ttl: Millis, clock: Clock) -> Result<Self, StoreError> {
        let sent = clock();
        let lease = store.grant(ttl)?;
        let mut renewal = LeaseRenewal::new(lease, ttl, sent);
        let until = AtomicU64::new(renewal.until().0);
        let shared = Arc::new(Shared { until, stopped: Mutex::default(), wake: Condvar::new() });
        let thread_store = Arc::clone(&store);
        let time = Arc::clone(&clock);
        let thread_shared = Arc::clone(&shared);
        let body = move || {
            while let Some(next) = renewal.next_deadline(time()) {
                let left = Duration::from_nanos(next.0.saturating_sub(time().0));
                if thread_shared.wait(left.min(TICK)) {
                    return;
                }
                if left > TICK {
                    continue;
                }
                let sent = time();
                let answer = thread_store.keep_alive(lease);
                renewal.on_response(sent, time(), &answer);
                thread_shared.until.store(renewal.until().0, Ordering::Release);
            }
        };
        let spawned = std::thread::Builder::new().name("tidegate-lease".to_owned()).spawn(body);
        let thread = spawned.map_err(|e| {
            StoreError::unavailable(crate::UnavailableReason::Closed, e.to_string(), crate::WriteEffect::Perhaps)
        })?;
        Ok(Self { lease, store, clock, shared, thread: Some(thread) })
    }
    /// The lease id. Keys attached to it are deleted when it ends.
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.lease
    }
    /// The time from which the lease must be considered lost, because the store may admit another holder soon after.
    /// Allow for the time that stopping takes. Advances with every answered keep-alive.
    #[must_use]
    pub fn until(&self) -> Mono {
        Mono(self.shared.until.load(Ordering::Acquire))
    }
    /// Whether the lease is certainly held now. Once false, it stays false: take a new lease.
    #[must_use]
    pub fn is_held(&self) -> bool {
        (self.clock)() < self.until()
    }
    /// Revokes the lease so that nobody waits for its expiry. Its keys are gone at the returned revision. After an
    /// error the lease expires by itself.
    pub fn release(mut self) -> Result<u64, StoreError> {
        self.end();
        self.store.revoke(self.lease)
    }
    fn end(&mut self) {
        self.shared.stop();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
impl Drop for HeldLease {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::ManualClock;
    use crate::error::{UnavailableReason, WriteEffect};
    use crate::{Condition, Memory, Op, Txn};

    const TTL: Millis = Millis(3_000);
    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    #[test]
    fn ttl_counts_from_sending_the_answered_keep_alive() {
        let mut renewal = LeaseRenewal::new(LeaseId(1), TTL, at(0));
        assert_eq!((renewal.until(), renewal.next_deadline(at(0))), (at(3_000), Some(at(1_000))));
        renewal.on_response(at(1_000), at(2_500), &Ok(TTL));
        assert_eq!((renewal.until(), renewal.next_deadline(at(2_500))), (at(4_000), Some(at(2_000))));
        renewal.on_response(at(2_500), at(2_600), &Ok(Millis(60_000)));
        assert_eq!(renewal.until(), at(5_500), "a longer TTL from the store is ignored");
        let lost = StoreError::unavailable(UnavailableReason::TimedOut, "late", WriteEffect::Perhaps);
        renewal.on_response(at(3_500), at(4_000), &Err(lost));
        assert_eq!((renewal.until(), renewal.next_deadline(at(4_000))), (at(5_500), Some(at(4_250))));
    }
    #[test]
    fn expired_lease_is_never_revived() {
        let mut late = LeaseRenewal::new(LeaseId(1), TTL, at(0));
        late.on_response(at(2_900), at(3_000), &Ok(TTL));
        assert_eq!((late.until(), late.next_deadline(at(3_000))), (at(3_000), None));
        let mut gone = LeaseRenewal::new(LeaseId(1), TTL, at(0));
        gone.on_response(at(1_000), at(1_010), &Err(StoreError::NoLease { lease: 1 }));
        assert_eq!(gone.next_deadline(at(1_010)), None);
    }

    /// Waits for the keep-alive thread, which polls the clock.
    fn until(what: &str, mut condition: impl FnMut() -> bool) {
        let end = std::time::Instant::now() + Duration::from_secs(10);
        while !condition() {
            assert!(std::time::Instant::now() < end, "{what}: not within 10 s");
            std::thread::yield_now();
        }
    }

    #[test]
    fn lease_is_renewed_in_the_background_until_released() {
        let clock = ManualClock::default();
        let store: Arc<dyn Store> = Arc::new(Memory::new(clock.clock(), 8));
        let held = HeldLease::take(Arc::clone(&store), TTL, clock.clock()).unwrap();
        let op = Op::Put { key: "me".into(), value: vec![], lease: Some(held.id()) };
        assert!(store.txn(Txn::of(vec![op]).when("me", Condition::Absent)).unwrap().succeeded);
        // The holder does nothing for four times its lease.
        for _ in 0..12 {
            let before = held.until();
            clock.advance(Millis(1_000));
            until("a keep-alive", || held.until() > before);
        }
        assert!(held.is_held() && store.get("me").unwrap().is_some());
        held.release().unwrap();
        assert!(store.get("me").unwrap().is_none());
    }
    #[test]
    fn lease_revoked_by_the_store_is_lost_at_the_next_keep_alive() {
        let clock = ManualClock::default();
        let store: Arc<dyn Store> = Arc::new(Memory::new(clock.clock(), 8));
        let held = HeldLease::take(Arc::clone(&store), TTL, clock.clock()).unwrap();
        store.revoke(held.id()).unwrap();
        clock.advance(Millis(1_000));
        until("the loss", || !held.is_held());
        assert!(held.until() <= at(1_000));
    }
}
