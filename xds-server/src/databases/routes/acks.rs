//! Tracks acknowledgements of the writer route across all servers' proxies, and decides when to stop waiting.
//!
//! This is not proof of fencing: only connected proxies are counted, and Envoy acknowledges before it closes
//! connections.

use super::target::{Target, Turn};
use std::collections::BTreeSet;
use tidegate_domain::{Millis, Mono};
use tidegate_failover::core::Proxies;
use tidegate_proto::v1::ToldRoute;

/// Maximum wait for proxies. The gates make a late proxy harmless, and it switches as soon as it reconnects.
pub(crate) const PATIENCE: Millis = Millis(5_000);
/// Maximum number of late proxies listed by name.
pub(crate) const NAMED: usize = 8;

/// The wait for one change of the writer route.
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

    /// Sums each server's report on its proxies. Returns true exactly once, when the wait ends.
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

    /// Proxy counts for the planner. The total is never zero, which would satisfy any epoch, including an unpublished
    /// one.
    pub(crate) fn proxies(&self) -> Proxies {
        let all = self.all.max(1);
        let led = if self.over && self.turn.primary.is_some() { all } else { 0 };
        Proxies { all, led, stamp: self.turn.stamp, ..Proxies::default() }
    }

    /// A summary such as `acknowledged by 1 of 2 proxies, not by edge-2`.
    pub(crate) fn sentence(&self) -> String {
        let late: Vec<&str> = self.late.iter().take(NAMED).map(String::as_str).collect();
        let but = if late.is_empty() { String::new() } else { format!(", not by {}", late.join(", ")) };
        format!("acknowledged by {} of {} proxies{but}", self.acked, self.all)
    }
}
