//! Remembers the replication clients that the gate has admitted, so that the servers learn of every copy that passed it.

use crate::clock;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tidegate_domain::{MemberId, Millis, Mono};
use tidegate_failover::wire::LogReceiver;

/// How long a client is reported after its last session, in case no server asks meanwhile.
const REMEMBERED_FOR: Millis = Millis(600_000);
/// The most clients that are remembered without a session. The oldest is forgotten first.
const CLOSED_MAX: usize = 64;
/// PostgreSQL cuts an `application_name` to this length too.
const NAME_CHARS_MAX: usize = 63;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Receiver {
    name: String,
    address: IpAddr,
    member: Option<MemberId>,
}

impl Receiver {
    pub(super) fn new(name: &str, address: IpAddr, member: Option<MemberId>) -> Self {
        Self { name: name.chars().take(NAME_CHARS_MAX).collect(), address, member }
    }
}

#[derive(Debug, Default)]
struct Sessions {
    open: usize,
    last_closed: Mono,
}

#[derive(Debug, Default)]
pub(crate) struct Receivers(Mutex<BTreeMap<Receiver, Sessions>>);

/// Counts as an open session until it is dropped.
#[derive(Debug)]
pub(super) struct OpenSession<'a> {
    receivers: &'a Receivers,
    receiver: &'a Receiver,
}

impl Receivers {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Receiver, Sessions>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call it once the client has logged in.
    pub(super) fn open<'a>(&'a self, receiver: &'a Receiver) -> OpenSession<'a> {
        self.all().entry(receiver.clone()).or_default().open += 1;
        OpenSession { receivers: self, receiver }
    }

    pub(crate) fn recent(&self, now: Mono) -> Vec<LogReceiver> {
        let mut all = self.all();
        all.retain(|_, sessions| sessions.open > 0 || now.since(sessions.last_closed) < REMEMBERED_FOR);
        let describe = |(receiver, sessions): (&Receiver, &Sessions)| LogReceiver {
            name: receiver.name.clone(),
            address: receiver.address.to_string(),
            member: receiver.member,
            is_connected: sessions.open > 0,
        };
        all.iter().map(describe).collect()
    }
}

impl Drop for OpenSession<'_> {
    fn drop(&mut self) {
        let mut all = self.receivers.all();
        if let Some(sessions) = all.get_mut(self.receiver) {
            sessions.open -= 1;
            sessions.last_closed = clock::now();
        }
        let closed = || all.iter().filter(|(_, sessions)| sessions.open == 0);
        if closed().count() > CLOSED_MAX
            && let Some((oldest, _)) = closed().min_by_key(|(_, sessions)| sessions.last_closed)
        {
            let oldest = oldest.clone();
            all.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_reported_for_a_while_after_its_last_session() {
        let receivers = Receivers::default();
        let backup = Receiver::new("pg_basebackup", [10, 0, 0, 9].into(), None);
        let connected = |now| Vec::from_iter(receivers.recent(now).iter().map(|found| found.is_connected));
        let first = receivers.open(&backup);
        let second = receivers.open(&backup);
        drop(first);
        assert_eq!(connected(clock::now() + REMEMBERED_FOR), [true]);
        drop(second);
        assert_eq!(connected(clock::now()), [false]);
        assert!(connected(clock::now() + REMEMBERED_FOR).is_empty());
    }
}
