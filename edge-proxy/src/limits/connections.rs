//! Counts each client's open connections.
//!
//! The table has an entry only while its client has a connection. The limit on all connections therefore bounds it, and
//! no count is ever evicted.
//!
//! `connections` does not count the connections of a trusted hop, or those for which a load balancer names no client. A
//! client at its connection limit may open 8 more connections, for 2 s each. They get a health URL's response or a 429,
//! and are then closed. Further ones are closed at once.
//!
//! `connections` applies separately to a listener's `redirectPort` and `healthPort`. The lists and rates do not apply
//! there, because those ports forward nothing.
//!
//! When you add `connections`, `edge-proxy` closes the listener's HTTP connections after their current requests, and
//! counts the new ones. Streams and TCP connections that were open before do not count.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// The connections beyond its limit that a client may have for a moment, to be answered instead of just closed.
const EXCESS_MAX: u32 = 8;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ClientKey {
    listener: String,
    client: IpAddr,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct OpenConnections {
    regular: u32,
    excess: u32,
}

type Table = Arc<Mutex<HashMap<ClientKey, OpenConnections>>>;

#[derive(Debug, Default)]
pub(crate) struct ConnectionCounts(Table);

/// Keeps a connection counted until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionAdmission {
    table: Table,
    key: ClientKey,
    /// The client is at its limit, so this connection may serve only a health URL.
    is_excess: bool,
}

impl ConnectionCounts {
    /// Returns `None` if the client is at its `limit`, and has no excess connections left either.
    pub(crate) fn admit(&self, listener: &str, client: IpAddr, limit: u32) -> Option<ConnectionAdmission> {
        let key = ClientKey { listener: listener.to_owned(), client };
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let open = table.entry(key.clone()).or_default();
        let is_excess = open.regular >= limit;
        if !is_excess {
            open.regular += 1;
        } else if open.excess < EXCESS_MAX {
            open.excess += 1;
        } else {
            return None;
        }
        Some(ConnectionAdmission { table: Arc::clone(&self.0), key, is_excess })
    }
}

impl ConnectionAdmission {
    pub(crate) fn is_excess(&self) -> bool {
        self.is_excess
    }
}

impl Drop for ConnectionAdmission {
    fn drop(&mut self) {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(open) = table.get_mut(&self.key) else { return };
        if self.is_excess {
            open.excess -= 1;
        } else {
            open.regular -= 1;
        }
        if *open == OpenConnections::default() {
            table.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_count_by_client_and_listener_until_they_close() {
        let counts = ConnectionCounts::default();
        let admit = |listener: &str, host: u8| counts.admit(listener, IpAddr::from([192, 0, 2, host]), 1);
        let first = admit("public", 1).unwrap();
        assert!(!first.is_excess());
        let excess: Vec<_> = (0..100).filter_map(|_| admit("public", 1)).collect();
        assert_eq!(excess.len(), EXCESS_MAX as usize);
        assert!(excess.iter().all(ConnectionAdmission::is_excess));
        assert!(!admit("public", 2).unwrap().is_excess());
        assert!(!admit("internal", 1).unwrap().is_excess());

        drop(first);
        assert!(!admit("public", 1).unwrap().is_excess(), "excess connections do not use up the limit");
        drop(excess);
        assert!(counts.0.lock().unwrap().is_empty());
    }
}
