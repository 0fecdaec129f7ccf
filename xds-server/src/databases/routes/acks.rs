//! How far the writer route has come among the proxies of all servers, and when the wait for them is over.
//!
//! Refuses to prove a fence: it counts connected proxies only, and Envoy acknowledges before it has closed anything.

use super::target::{Target, Turn};
use std::collections::BTreeSet;
use tidegate_domain::{Millis, Mono};
use tidegate_failover::core::Proxies;
use tidegate_proto::v1::ToldRoute;

/// Proxies are waited for so long. The gates keep a late one harmless, and it turns as soon as it listens again.
pub(crate) const PATIENCE: Millis = Millis(5_000);
/// So many late proxies are named.
pub(crate) const NAMED: usize = 8;

/// The wait for one turn of the writer route.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Acks {
    pub(crate) turn: Turn,
    since: Mono,
    all: u32,
    acked: u32,
    late: BTreeSet<String>,
    over: bool,
}

impl Acks {
    pub(crate) fn new(turn: Turn, now: Mono) -> Self {
        Self { turn, since: now, ..Self::default() }
    }

    /// Takes what each server says of its own proxies. True once: when the wait ends.
    pub(crate) fn count<'a>(&mut self, servers: impl Iterator<Item = (&'a str, &'a ToldRoute)>, now: Mono) -> bool {
        (self.all, self.acked, self.late) = (0, 0, BTreeSet::new());
        for (server, told) in servers.filter(|(_, told)| told.proxies > 0) {
            self.all = self.all.saturating_add(told.proxies);
            if Target::heard(told).turn == self.turn {
                self.acked = self.acked.saturating_add(told.acked);
                self.late.extend(told.late.iter().cloned());
            } else {
                self.late.insert(format!("those of {server}"));
            }
        }
        let ends = !self.over && (self.acked >= self.all || now.since(self.since) >= PATIENCE);
        self.over |= ends;
        ends
    }

    /// For the kernel. Never "none at all": that would count for any epoch, also one that is not published yet.
    pub(crate) fn proxies(&self) -> Proxies {
        let all = self.all.max(1);
        let led = if self.over && self.turn.primary.is_some() { all } else { 0 };
        Proxies { all, led, stamp: self.turn.stamp, ..Proxies::default() }
    }

    /// `acknowledged by 1 of 2 proxies, not by edge-2`.
    pub(crate) fn sentence(&self) -> String {
        let late: Vec<&str> = self.late.iter().take(NAMED).map(String::as_str).collect();
        let but = if late.is_empty() { String::new() } else { format!(", not by {}", late.join(", ")) };
        format!("acknowledged by {} of {} proxies{but}", self.acked, self.all)
    }
}
