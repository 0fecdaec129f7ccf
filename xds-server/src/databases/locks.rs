//! The lock that a leader must hold to coordinate a database whose record is in a separate global store.

use super::DatabaseDependencies;
use crate::runtime::clock::boot_time;
use std::fmt;
use std::sync::Arc;
use tidegate_global::lock::{Guard, HEARTBEAT_INTERVAL, Lock, LockRecord, LockState};
use tidegate_store::StoreError;
use tokio::sync::watch;

/// A database's lock is named by this prefix and the database's name.
pub(crate) const LOCK_PREFIX: &str = "database/";

/// Why this server does not coordinate a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NotHeld {
    Pending,
    Owner(String),
    Failed(StoreError),
}

impl NotHeld {
    fn of(record: LockRecord) -> Self {
        record.owner.map_or(Self::Pending, Self::Owner)
    }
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

/// Returns the lock's status, and the task that holds the lock while this server leads. A follower watches the lock, so
/// that the wait for a dead leader's lock overlaps the election.
pub(super) fn contend<L: Fn() -> bool + Send + 'static>(
    database: &str,
    deps: &DatabaseDependencies,
    is_leader: L,
) -> (watch::Receiver<LockStatus>, impl Future<Output = ()> + Send + use<L>) {
    let name = format!("{LOCK_PREFIX}{database}");
    let mut lock = Lock::new(Arc::clone(&deps.global), &name, &deps.server_name, Arc::new(boot_time));
    let (status, receiver) = watch::channel(LockStatus { guard: Err(NotHeld::Pending), error: None });
    let task = async move {
        loop {
            let leads = is_leader();
            let step = tokio::task::spawn_blocking(move || (step(&mut lock, leads), lock));
            let Ok((result, returned)) = step.await else { return };
            lock = returned;
            status.send_modify(|status| match result {
                Ok(guard) => *status = LockStatus { guard, error: None },
                // The store checks the guard with every write, so an owner that cannot reach it may keep trying.
                Err(error) if leads && status.guard.is_ok() => status.error = Some(error),
                Err(error) => *status = LockStatus { guard: Err(NotHeld::Failed(error.clone())), error: Some(error) },
            });
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
    };
    (receiver, task)
}

fn step(lock: &mut Lock, is_leader: bool) -> Result<Result<Guard, NotHeld>, StoreError> {
    if !is_leader {
        lock.release()?;
        return Ok(Err(NotHeld::of(lock.observe()?)));
    }
    Ok(match lock.acquire()? {
        LockState::Held(guard, _) => Ok(guard),
        LockState::Taken(record) => Err(NotHeld::of(record)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Mono;
    use tidegate_store::{Clock, Memory};

    #[test]
    fn only_a_leader_takes_the_lock_and_a_former_leader_frees_it() {
        let clock: Clock = Arc::new(|| Mono(0));
        let store = tidegate_global::over(Arc::new(Memory::new(Arc::clone(&clock), 8)));
        let [mut a, mut b] = ["a", "b"].map(|name| Lock::new(Arc::clone(&store), "lock", name, Arc::clone(&clock)));
        let token = |lock: &mut Lock, leads| step(lock, leads).unwrap().map(|guard| guard.token());
        assert_eq!(token(&mut b, false), Err(NotHeld::Pending));
        assert_eq!(token(&mut a, true), Ok(1));
        assert_eq!(token(&mut b, true), Err(NotHeld::Owner("a".to_owned())));
        assert_eq!(token(&mut a, false), Err(NotHeld::Pending));
        assert_eq!(token(&mut b, true), Ok(2));
    }
}
