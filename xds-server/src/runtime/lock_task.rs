//! The task that contends for one lock in the global store, for a database, a workload's volumes or a fleet's workers.
//!
//! The task owns the lock and calls a [`LockUser`] in a loop, on a blocking thread. In each step, the user decides
//! whether it wants the lock, does its work under it, and chooses the pause before the next step. Heartbeats are sent
//! only from these steps, so a server whose work hangs loses the lock to another.
//!
//! Safety does not depend on this timing. A server may learn late that it has lost a lock, so every write must carry
//! the [`Guard`], which the store checks.

use super::clock::boot_time;
use super::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tidegate_global::GlobalStore;
use tidegate_global::lock::{Guard, HEARTBEAT_INTERVAL, Lock, LockState};
use tidegate_store::StoreError;
use tokio::task::JoinError;

/// The outcome of an attempt to take or keep a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LockAttempt {
    Held(Guard),
    /// This server does not hold the lock. `owner` is `None` if no server does.
    NotHeld {
        owner: Option<String>,
    },
}

/// This server's side of one lock. Every call blocks on the global store.
#[derive(Debug)]
pub(crate) struct Contender {
    lock: Lock,
    /// Set while the last attempt has succeeded.
    last_heartbeat: Option<Heartbeat>,
}

#[derive(Debug)]
struct Heartbeat {
    guard: Guard,
    answered_at: Instant,
}

impl Contender {
    /// Contends for the lock `name`. `server` is shown as its owner.
    pub(crate) fn new(store: Arc<dyn GlobalStore>, name: &str, server: &str) -> Self {
        Lock::new(store, name, server, Arc::new(boot_time)).into()
    }

    /// Sends a heartbeat if the lock is held, and otherwise takes it if it is free or its owner has gone silent.
    pub(crate) fn acquire(&mut self) -> Result<LockAttempt, StoreError> {
        self.last_heartbeat = None;
        match self.lock.acquire()? {
            LockState::Held(guard, _) => {
                self.last_heartbeat = Some(Heartbeat { guard: guard.clone(), answered_at: Instant::now() });
                Ok(LockAttempt::Held(guard))
            }
            LockState::Taken(record) => Ok(LockAttempt::NotHeld { owner: record.owner }),
        }
    }

    /// Like [`Self::acquire`], for a user that steps more often than heartbeats are due. Between two heartbeats, it
    /// returns the last guard without asking the store.
    pub(crate) fn acquire_if_due(&mut self) -> Result<LockAttempt, StoreError> {
        match &self.last_heartbeat {
            Some(last) if last.answered_at.elapsed() < HEARTBEAT_INTERVAL => Ok(LockAttempt::Held(last.guard.clone())),
            _ => self.acquire(),
        }
    }

    /// The pause until the next call of [`Self::acquire`], after one that succeeded.
    pub(crate) fn pause(&self) -> Duration {
        self.lock.pause()
    }

    /// Frees the lock if this server holds it.
    pub(crate) fn release(&mut self) -> Result<(), StoreError> {
        self.last_heartbeat = None;
        self.lock.release()
    }

    /// Frees the lock if this server holds it, and returns its owner.
    ///
    /// A lock can be taken from a dead owner only after its record has been seen unchanged for a timeout. A follower
    /// that keeps reading it serves that timeout during the election, and not after it.
    pub(crate) fn stand_by(&mut self) -> Result<Option<String>, StoreError> {
        self.release()?;
        Ok(self.lock.observe()?.owner)
    }

    /// The lock itself, for writing its record, and for steps that the simulator also runs. A user that takes or frees
    /// the lock through this must not call [`Self::acquire_if_due`], which would not know of it.
    pub(crate) fn inner(&mut self) -> &mut Lock {
        &mut self.lock
    }
}

impl From<Lock> for Contender {
    fn from(lock: Lock) -> Self {
        Self { lock, last_heartbeat: None }
    }
}

/// A state machine that works under a lock.
pub(crate) trait LockUser: Send + 'static {
    /// Takes one step, and returns the pause before the next. May block.
    fn step(&mut self, lock: &mut Contender) -> Duration;
}

/// A lock and its user. Clones refer to the same pair.
#[derive(Debug)]
pub(crate) struct LockTask<U>(Arc<Mutex<Contention<U>>>);

#[derive(Debug)]
struct Contention<U> {
    user: U,
    contender: Contender,
}

impl<U> Clone for LockTask<U> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<U: LockUser> LockTask<U> {
    pub(crate) fn new(contender: Contender, user: U) -> Self {
        Self(Arc::new(Mutex::new(Contention { user, contender })))
    }

    /// Steps the user, starting at once. Returns only if a step panics or the runtime shuts down. Dropping this future
    /// does not free the lock, which other servers then take after its timeout.
    pub(crate) async fn run(self) -> JoinError {
        loop {
            match self.call(U::step).await {
                Ok(pause) => tokio::time::sleep(pause).await,
                Err(error) => return error,
            }
        }
    }

    /// Runs `work` on a blocking thread, while no step runs.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut U, &mut Contender) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let shared = Arc::clone(&self.0);
        tokio::task::spawn_blocking(move || {
            let mut contention = lock(&shared);
            let Contention { user, contender } = &mut *contention;
            work(user, contender)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Mono;
    use tidegate_store::{Clock, Memory};

    fn contenders() -> [Contender; 2] {
        let clock: Clock = Arc::new(|| Mono(0));
        let store = tidegate_global::over(Arc::new(Memory::new(8)));
        ["a", "b"].map(|server| Lock::new(Arc::clone(&store), "lock", server, Arc::clone(&clock)).into())
    }

    #[test]
    fn released_lock_is_not_reported_as_held_between_heartbeats() {
        let [mut a, mut b] = contenders();
        assert!(matches!(a.acquire_if_due().unwrap(), LockAttempt::Held(_)));
        a.release().unwrap();
        assert!(matches!(b.acquire().unwrap(), LockAttempt::Held(_)));
        assert_eq!(a.acquire_if_due().unwrap(), LockAttempt::NotHeld { owner: Some("b".to_owned()) });
    }

    #[tokio::test]
    async fn task_ends_when_a_step_panics() {
        struct Failing;
        impl LockUser for Failing {
            fn step(&mut self, _: &mut Contender) -> Duration {
                panic!("the step fails");
            }
        }
        let [contender, _] = contenders();
        assert!(LockTask::new(contender, Failing).run().await.is_panic());
    }
}
