//! Reduces the streams of DNS servers to one state for each name.
//!
//! A name can have several streams for two reasons. Replicas behind one address share a name, and each of them answers
//! queries, so at one server the stream that is furthest behind counts. An instance also has a stream to every server
//! and serves the newest table from any, so among servers the stream that is furthest ahead counts.

use std::collections::BTreeMap;
use tidegate_proto::v1::PeerDnsServer;

/// The most streams that one server admits. Further ones are refused.
pub(super) const STREAMS_MAX: usize = 256;

/// A DNS server that is connected to at least one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DnsConnection {
    pub(crate) name: String,
    /// The servers that it is connected to, sorted.
    pub(crate) servers: Vec<String>,
    pub(crate) version: String,
    /// `None` until it has accepted a table.
    pub(crate) acked_generation: Option<u64>,
    /// Why it refused the last table.
    pub(crate) error: Option<String>,
}

impl DnsConnection {
    /// Whether it answers from the table of `generation`, or from a later one.
    pub(crate) fn is_current(&self, generation: u64) -> bool {
        self.error.is_none() && self.acked_generation.is_some_and(|acked| acked >= generation)
    }
}

/// The streams that are open at this server, by number.
#[derive(Debug, Default)]
pub(super) struct OpenStreams {
    streams: BTreeMap<u64, PeerDnsServer>,
    last_number: u64,
}

impl OpenStreams {
    /// Returns the new stream's number, or `None` if there are too many.
    pub(super) fn open(&mut self, stream: PeerDnsServer) -> Option<u64> {
        if self.streams.len() >= STREAMS_MAX {
            return None;
        }
        self.last_number += 1;
        self.streams.insert(self.last_number, stream);
        Some(self.last_number)
    }

    pub(super) fn update(&mut self, number: u64, stream: PeerDnsServer) {
        self.streams.insert(number, stream);
    }

    pub(super) fn close(&mut self, number: u64) {
        self.streams.remove(&number);
    }

    /// For each name, the stream that is furthest behind.
    pub(super) fn slowest(&self) -> Vec<PeerDnsServer> {
        let mut by_name: BTreeMap<&str, &PeerDnsServer> = BTreeMap::new();
        for stream in self.streams.values() {
            let slowest = by_name.entry(stream.name.as_str()).or_insert(stream);
            if is_ahead(slowest, stream) {
                *slowest = stream;
            }
        }
        by_name.into_values().cloned().collect()
    }
}

/// Of two streams with the same generation, one that has refused a later table is behind.
fn is_ahead(stream: &PeerDnsServer, other: &PeerDnsServer) -> bool {
    if stream.acked != other.acked {
        return stream.acked > other.acked;
    }
    stream.error.is_empty() && !other.error.is_empty()
}

/// Combines the lists of several servers. Each entry has the name of its server.
pub(super) fn merge(mut reported: Vec<(String, PeerDnsServer)>) -> Vec<DnsConnection> {
    reported.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
    let mut connections = Vec::new();
    for same_name in reported.chunk_by(|(_, a), (_, b)| a.name == b.name) {
        let mut servers = Vec::new();
        let mut newest = &same_name[0].1;
        for (server, stream) in same_name {
            servers.push(server.clone());
            // A server that is behind has sent no table to refuse, so its stream must not hide a refusal.
            let shows_refusal = stream.acked == newest.acked && !stream.error.is_empty();
            if stream.acked > newest.acked || shows_refusal {
                newest = stream;
            }
        }
        servers.sort();
        connections.push(DnsConnection {
            name: newest.name.clone(),
            servers,
            version: newest.version.clone(),
            acked_generation: (newest.acked > 0).then_some(newest.acked),
            error: (!newest.error.is_empty()).then(|| newest.error.clone()),
        });
    }
    connections
}
