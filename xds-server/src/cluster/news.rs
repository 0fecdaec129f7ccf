//! What this server's own edges say, kept for the other servers while it is news.
//!
//! Owns the numbers, and what is forgotten first. Knows nothing of who asks: one that is away or slow costs nothing, and finds
//! what is left when it comes.

use crate::cluster::wire::{self, FORMAT, Names};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_controller::{LoadIn, Now};
use tidegate_domain::{Millis, Mono, Revision};
use tidegate_proto::v1::{NewsAsked, NewsTold, ToldEdge, ToldRoute};
use tidegate_xds::server::NodeStatus;

/// What edges said of their load is told for so long: the longest window in which it is counted.
const KEPT: Millis = Millis(12_000);
/// So much of it is kept at the most; then the oldest goes first.
const KEPT_MAX: usize = 65_536;
/// An answer brings about so many bytes of load at the most; the rest comes with the next one.
const LOADS_BYTES: usize = 1 << 20;

#[derive(Debug)]
enum Word {
    /// A stream of resources ended.
    Gone(u64),
    Load(LoadIn),
}

/// The news of one process.
#[derive(Debug)]
pub(crate) struct News {
    name: String,
    process: u64,
    last: u64,
    /// How streams stand, by the number of their last change, and when that was.
    edges: BTreeMap<u64, (Mono, ToldEdge)>,
    /// The number of each stream.
    numbers: BTreeMap<u64, u64>,
    /// What was said, by number, the oldest first.
    words: VecDeque<(u64, Mono, Word)>,
    /// The newest number among what is forgotten.
    forgotten: u64,
    /// The routes of databases that are served here.
    pub(crate) routes: Vec<ToldRoute>,
}

impl News {
    pub(crate) fn new(name: String, process: u64) -> Self {
        let (edges, numbers, words) = (BTreeMap::new(), BTreeMap::new(), VecDeque::new());
        Self { name, process, last: 0, edges, numbers, words, forgotten: 0, routes: Vec::new() }
    }

    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn say(&mut self, word: Word, now: Mono) {
        let number = self.number();
        self.words.push_back((number, now, word));
        self.forget(now);
    }

    fn forget(&mut self, now: Mono) {
        while self.words.len() > KEPT_MAX || self.words.front().is_some_and(|(_, at, _)| now.since(*at) > KEPT) {
            self.forgotten = self.words.pop_front().map_or(self.forgotten, |(number, ..)| number);
        }
    }

    /// An edge spoke of its load.
    pub(crate) fn load(&mut self, load: LoadIn, now: Mono) {
        self.say(Word::Load(load), now);
    }

    /// How all streams stand: what changed is news.
    pub(crate) fn edges(&mut self, nodes: &[NodeStatus], now: Mono) {
        let mut gone: BTreeSet<u64> = self.numbers.keys().copied().collect();
        for node in nodes.iter().filter(|n| n.connected) {
            gone.remove(&node.stream);
            let (edge, before) = (wire::edge(node), self.numbers.get(&node.stream).copied().unwrap_or(0));
            if self.edges.get(&before).is_some_and(|(_, held)| wire::same(held, &edge)) {
                continue;
            }
            self.edges.remove(&before);
            let number = self.number();
            self.numbers.insert(node.stream, number);
            self.edges.insert(number, (now, edge));
        }
        for stream in gone {
            self.edges.remove(&self.numbers.remove(&stream).unwrap_or(0));
            self.say(Word::Gone(stream), now);
        }
    }

    /// What is new since the last answer to who asks; `generation` is what edges are served.
    pub(crate) fn tell(&mut self, asked: &NewsAsked, generation: u64, now: Now) -> NewsTold {
        self.forget(now.mono);
        let whole = asked.process != self.process || asked.after < self.forgotten || asked.after > self.last;
        let after = if whole { 0 } else { asked.after };
        let edges = self.edges.range(after + 1..).map(|(_, (at, edge))| wire::later(edge, now.mono.since(*at)));
        let mut told = NewsTold {
            format: FORMAT,
            name: self.name.clone(),
            process: self.process,
            last: self.last,
            whole,
            wall_ms: now.wall.0,
            generation,
            edges: edges.collect(),
            routes: self.routes.clone(),
            ..NewsTold::default()
        };
        let first = self.words.partition_point(|(number, ..)| *number <= after);
        let (mut names, mut bytes) = (Names::default(), 0);
        let revision = self.revision();
        for (number, at, word) in self.words.range(first..) {
            if bytes >= LOADS_BYTES {
                told.more = true;
                break;
            }
            match word {
                Word::Gone(stream) => told.gone.push(*stream),
                Word::Load(load) => {
                    let load = wire::load(&mut names, load, now.mono.since(*at), revision);
                    bytes += load.encoded_len();
                    told.loads.push(load);
                }
            }
            told.last = *number;
        }
        if !told.more {
            told.last = self.last;
        }
        (told.names, told.revision) = (names.all, revision.0.to_vec());
        told
    }

    /// The revision that the newest report names endpoints by.
    fn revision(&self) -> Revision {
        let newest = self.words.iter().rev().find_map(|(_, _, word)| match word {
            Word::Load(LoadIn::Reported { endpoints, .. }) => Some(endpoints.revision),
            Word::Load(_) | Word::Gone(_) => None,
        });
        newest.unwrap_or_default()
    }
}
