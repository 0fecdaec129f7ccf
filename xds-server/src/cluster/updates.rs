//! A bounded, numbered log of this server's edge state and load reports, which other servers poll.
//!
//! It keeps no per-reader state, so a slow or absent reader costs nothing and gets whatever is left when it returns.

use crate::cluster::wire::{self, FORMAT, NameTable};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_controller::{LoadEvent, Now};
use tidegate_domain::{Millis, Mono, Revision};
use tidegate_proto::v1::{
    PeerCertificate, PeerDnsServer, PeerEdge, PeerRequests, PeerRoute, PeerSaveError, RequestRow, UpdatesReply,
    UpdatesRequest,
};
use tidegate_xds::server::NodeStatus;

/// Retention of load reports: the longest window in which they are counted.
const RETENTION: Millis = Millis(12_000);
/// Maximum number of entries. The oldest are dropped first.
const ENTRIES_MAX: usize = 65_536;
/// Maximum number of proxies that a response names for not saving their state.
const SAVE_ERRORS_MAX: usize = 100;
/// Maximum number of certificates in a response. Those that expire later are left out.
const CERTIFICATES_MAX: usize = 64;
/// Approximate limit on load report bytes per response. The rest follows in the next.
const LOADS_BYTES: usize = 1 << 20;

#[derive(Debug)]
enum LogEntry {
    /// An xDS stream closed.
    Gone(u64),
    Load(LoadEvent),
    /// The requests that this server's proxies reported in one second.
    Requests(Vec<RequestRow>),
}

#[derive(Debug)]
struct NumberedEntry {
    number: u64,
    at: Mono,
    entry: LogEntry,
}

/// The update log of one process.
#[derive(Debug, Default)]
pub(crate) struct UpdateLog {
    name: String,
    process: u64,
    /// The highest number given out. Entries and changes of streams share one sequence, which starts at 1.
    last: u64,
    /// The state of each open stream and when it last changed, keyed by the number of that change. Only the latest
    /// state is kept, so a reader that is behind skips the earlier ones.
    edges: BTreeMap<u64, (Mono, PeerEdge)>,
    /// The key in `edges` of each open stream, by stream ID.
    numbers: BTreeMap<u64, u64>,
    /// Numbered entries, oldest first.
    entries: VecDeque<NumberedEntry>,
    /// The highest number that has been dropped.
    forgotten: u64,
    /// The database routes served here.
    pub(crate) routes: Vec<PeerRoute>,
    /// The DNS servers connected here.
    pub(crate) dns_servers: Vec<PeerDnsServer>,
    /// The expiry that each load report stream has last reported, by its number.
    pub(crate) certificates: BTreeMap<u64, PeerCertificate>,
    /// The same for the proxies that cannot save their state.
    pub(crate) save_errors: BTreeMap<u64, PeerSaveError>,
}

impl UpdateLog {
    pub(crate) fn new(name: String, process: u64) -> Self {
        Self { name, process, ..Self::default() }
    }

    fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn append(&mut self, entry: LogEntry, now: Mono) {
        let number = self.next_number();
        self.entries.push_back(NumberedEntry { number, at: now, entry });
        self.forget(now);
    }

    fn forget(&mut self, now: Mono) {
        let expired = |entry: &NumberedEntry| now.since(entry.at) > RETENTION;
        while self.entries.len() > ENTRIES_MAX || self.entries.front().is_some_and(expired) {
            if let Some(oldest) = self.entries.pop_front() {
                self.forgotten = oldest.number;
            }
        }
    }

    pub(crate) fn load(&mut self, load: LoadEvent, now: Mono) {
        self.append(LogEntry::Load(load), now);
    }

    pub(crate) fn requests(&mut self, rows: Vec<RequestRow>, now: Mono) {
        self.append(LogEntry::Requests(rows), now);
    }

    /// Records the streams that changed since the last call.
    pub(crate) fn edges(&mut self, nodes: &[NodeStatus], now: Mono) {
        let mut gone: BTreeSet<u64> = self.numbers.keys().copied().collect();
        for node in nodes.iter().filter(|n| n.connected) {
            gone.remove(&node.stream);
            let edge = wire::edge(node);
            // No change has the number 0, so a new stream finds no earlier state.
            let before = self.numbers.get(&node.stream).copied().unwrap_or(0);
            if self.edges.get(&before).is_some_and(|(_, logged)| wire::same(logged, &edge)) {
                continue;
            }
            self.edges.remove(&before);
            let number = self.next_number();
            self.numbers.insert(node.stream, number);
            self.edges.insert(number, (now, edge));
        }
        for stream in gone {
            self.edges.remove(&self.numbers.remove(&stream).unwrap_or(0));
            self.append(LogEntry::Gone(stream), now);
        }
    }

    /// The certificates that expire first.
    pub(crate) fn earliest_certificates(&self) -> Vec<PeerCertificate> {
        let mut all: Vec<&PeerCertificate> = self.certificates.values().collect();
        all.sort_by_key(|certificate| certificate.ends);
        all.into_iter().take(CERTIFICATES_MAX).cloned().collect()
    }

    /// Returns the updates after the requester's position. `generation` is the one served to edges.
    pub(crate) fn respond(&mut self, request: &UpdatesRequest, generation: u64, now: Now) -> UpdatesReply {
        self.forget(now.mono);
        // The requester starts over from a snapshot if its position belongs to another process, or is not in the log.
        let is_position_in_log = (self.forgotten..=self.last).contains(&request.after);
        let whole = request.process != self.process || !is_position_in_log;
        let after = if whole { 0 } else { request.after };
        let edges = self.edges.range(after + 1..).map(|(_, (at, edge))| wire::aged(edge, now.mono.since(*at)));
        let mut response = UpdatesReply {
            format: FORMAT,
            name: self.name.clone(),
            process: self.process,
            last: self.last,
            whole,
            wall_ms: now.wall.0,
            generation,
            edges: edges.collect(),
            routes: self.routes.clone(),
            dns_servers: self.dns_servers.clone(),
            certificates: self.earliest_certificates(),
            save_errors: self.save_errors.values().take(SAVE_ERRORS_MAX).cloned().collect(),
            ..UpdatesReply::default()
        };
        let first = self.entries.partition_point(|entry| entry.number <= after);
        let mut names = NameTable::default();
        let mut bytes = 0;
        let revision = self.revision();
        for NumberedEntry { number, at, entry } in self.entries.range(first..) {
            if bytes >= LOADS_BYTES {
                response.more = true;
                break;
            }
            match entry {
                LogEntry::Gone(stream) => response.gone.push(*stream),
                LogEntry::Load(load) => {
                    let load = wire::load(&mut names, load, now.mono.since(*at), revision);
                    bytes += load.encoded_len();
                    response.loads.push(load);
                }
                LogEntry::Requests(rows) => {
                    let requests = PeerRequests { age_ms: now.mono.since(*at).0, rows: rows.clone() };
                    bytes += requests.encoded_len();
                    response.requests.push(requests);
                }
            }
            response.last = *number;
        }
        // The requester continues after `last`. In a response that was cut short, that is the last entry sent, so the
        // next response has the remaining entries, and repeats the states of the streams that changed after it.
        if !response.more {
            response.last = self.last;
        }
        response.names = names.all;
        response.revision = revision.0.to_vec();
        response
    }

    /// The fleet revision that the latest report's endpoint indexes refer to.
    fn revision(&self) -> Revision {
        let newest = self.entries.iter().rev().find_map(|numbered| match &numbered.entry {
            LogEntry::Load(LoadEvent::Reported { endpoints, .. }) => Some(endpoints.revision),
            LogEntry::Load(_) | LogEntry::Gone(_) | LogEntry::Requests(_) => None,
        });
        newest.unwrap_or_default()
    }
}
