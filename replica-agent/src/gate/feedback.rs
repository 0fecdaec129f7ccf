//! Notes when each standby last received WAL. A PostgreSQL that is shutting down answers no query, but its standbys'
//! status updates still pass the gate.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tidegate_domain::{Lsn, Mono};

/// The most standbys that are followed. A database has no more members.
const STANDBYS_MAX: usize = 64;

#[derive(Debug)]
struct Progress {
    received: Lsn,
    at: Mono,
}

/// By the standbys' `application_name`.
#[derive(Debug, Default)]
pub(crate) struct StandbyFeedback(Mutex<BTreeMap<String, Progress>>);

impl StandbyFeedback {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Progress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn clear(&self) {
        self.all().clear();
    }

    /// Takes one read from a standby. An update that does not begin the read is missed, which the next one makes up for.
    pub(super) fn observe(&self, standby: &str, bytes: &[u8], now: Mono) {
        // `CopyData`, its length, and a standby status update, whose first field is the received position.
        let [b'd', _, _, _, _, b'r', update @ ..] = bytes else { return };
        let Some(received) = update.first_chunk().map(|field| Lsn(u64::from_be_bytes(*field))) else { return };
        let mut all = self.all();
        if all.len() < STANDBYS_MAX && all.get(standby).is_none_or(|known| known.received < received) {
            all.insert(standby.to_owned(), Progress { received, at: now });
        }
    }

    /// When this standby, or else any, last reported a later position.
    pub(crate) fn last_progress(&self, standby: Option<&str>) -> Option<Mono> {
        let all = self.all();
        let wanted = all.iter().filter(|(name, _)| standby.is_none_or(|standby| standby == *name));
        wanted.map(|(_, progress)| progress.at).max()
    }
}

/// The value of a parameter in a startup packet.
pub(super) fn parameter<'a>(packet: &'a [u8], wanted: &str) -> Option<&'a str> {
    // Names and values follow the length and the protocol version.
    let mut fields = packet.get(8..)?.split(|byte| *byte == 0);
    loop {
        let name = fields.next()?;
        let value = fields.next()?;
        if name == wanted.as_bytes() {
            return str::from_utf8(value).ok();
        }
    }
}
