//! The lock that a leader must hold to coordinate a database whose record is in a separate global store.

use super::DatabaseDependencies;
use crate::runtime::ModelWatch;
use crate::runtime::lock_task::{Contender, LockAttempt, LockTask, LockUser};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidegate_global::lock::{Guard, HEARTBEAT_INTERVAL};
use tidegate_store::StoreError;
use tokio::sync::{Notify, watch};

/// A database's lock is named by this prefix and the database's name.
pub(crate) const LOCK_PREFIX: &str = "database/";

/// Why this server does not coordinate a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NotHeld {
    Pending,
    Owner(String),
    Failed(StoreError),
}

impl fmt::Display for NotHeld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pending => write!(f, "has no coordinator until a leader takes its lock"),
            Self::Owner(owner) => write!(f, "is coordinated by {owner}, which holds its lock"),
            Self::Failed(error) => write!(f, "is not coordinated here, because its lock cannot be taken: {error}"),
        }
    }
}

/// The lock's guard while this server holds it, and the error of the last call to the store.
#[derive(Debug, Clone)]
pub(super) struct LockStatus {
    pub(super) guard: Result<Guard, NotHeld>,
    pub(super) error: Option<StoreError>,
}

impl From<LockAttempt> for LockStatus {
    fn from(attempt: LockAttempt) -> Self {
        let guard = match attempt {
            LockAttempt::Held(guard) => Ok(guard),
            LockAttempt::NotHeld { owner: Some(owner) } => Err(NotHeld::Owner(owner)),
            LockAttempt::NotHeld { owner: None } => Err(NotHeld::Pending),
        };
        Self { guard, error: None }
    }
}

/// Holds a database's lock while this server leads, and publishes its status.
pub(super) struct DatabaseLock {
    model: ModelWatch,
    status: watch::Sender<LockStatus>,
    /// Notified when the lock is taken or lost.
    guard_changed: Arc<Notify>,
}

/// Returns the lock's status, and the task that keeps it current.
pub(super) fn contend(
    database: &str,
    deps: &DatabaseDependencies,
    guard_changed: Arc<Notify>,
) -> (watch::Receiver<LockStatus>, LockTask<DatabaseLock>) {
    let name = format!("{LOCK_PREFIX}{database}");
    let contender = Contender::new(Arc::clone(&deps.global), &name, &deps.server_name);
    let (status, receiver) = watch::channel(LockStatus { guard: Err(NotHeld::Pending), error: None });
    (receiver, LockTask::new(contender, DatabaseLock { model: deps.model.clone(), status, guard_changed }))
}

impl LockUser for DatabaseLock {
    fn step(&mut self, lock: &mut Contender) -> Duration {
        let is_leader = self.model.may_coordinate();
        let result = attempt(lock, is_leader);
        let pause = if is_leader && result.is_ok() { lock.pause() } else { HEARTBEAT_INTERVAL };
        let token_before = self.token();
        self.status.send_modify(|status| match result {
            Ok(attempt) => *status = attempt.into(),
            // The store checks the guard with every write, so an owner that cannot reach it may keep trying.
            Err(error) if is_leader && status.guard.is_ok() => status.error = Some(error),
            Err(error) => *status = LockStatus { guard: Err(NotHeld::Failed(error.clone())), error: Some(error) },
        });
        if self.token() != token_before {
            self.guard_changed.notify_one();
        }
        pause
    }
}

impl DatabaseLock {
    fn token(&self) -> Option<u64> {
        self.status.borrow().guard.as_ref().ok().map(Guard::token)
    }
}

fn attempt(lock: &mut Contender, is_leader: bool) -> Result<LockAttempt, StoreError> {
    if is_leader { lock.acquire() } else { Ok(LockAttempt::NotHeld { owner: lock.stand_by()? }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Mono;
    use tidegate_global::lock::Lock;
    use tidegate_store::{Clock, Memory};

    #[test]
    fn only_a_leader_takes_the_lock_and_a_former_leader_frees_it() {
        let clock: Clock = Arc::new(|| Mono(0));
        let store = tidegate_global::over(Arc::new(Memory::new(8)));
        let contender = |name| Contender::from(Lock::new(Arc::clone(&store), "lock", name, Arc::clone(&clock)));
        let mut a = contender("a");
        let mut b = contender("b");
        let token = |lock: &mut Contender, leads| {
            LockStatus::from(attempt(lock, leads).unwrap()).guard.map(|guard| guard.token())
        };
        assert_eq!(token(&mut b, false), Err(NotHeld::Pending));
        assert_eq!(token(&mut a, true), Ok(1));
        assert_eq!(token(&mut b, true), Err(NotHeld::Owner("a".to_owned())));
        assert_eq!(token(&mut a, false), Err(NotHeld::Pending));
        assert_eq!(token(&mut b, true), Ok(2));
    }
}
