//! Deduplicates received reports, resolves digests and decides what to relay.
//!
//! Keeps each vantage's last full report and newest digest. Stale reports and reports in our own name are ignored. A
//! digest that cannot be resolved is relayed but not delivered.

use crate::gossip::identity::{Id, Role};
use crate::gossip::report::{Parsed, ReportIn, Unread, decode};
use foca::{BroadcastHandler, Invalidates};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::mpsc::Sender;
use tidegate_domain::Name;

/// Maximum vantages tracked. Far above any fleet; only a misbehaving key holder could exceed it.
const VANTAGES_MAX: usize = 4096;

/// foca never rebroadcasts reports. A prober that receives one first-hand relays it once ([`crate::gossip::pass`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Nothing {}
impl Invalidates for Nothing {
    fn invalidates(&self, _: &Self) -> bool {
        match *self {}
    }
}

/// The result of receiving a broadcast.
#[derive(Debug)]
pub(crate) enum Heard {
    /// A new report to deliver.
    Report(ReportIn),
    /// The bytes of a new first-hand report, to relay.
    Pass(Vec<u8>),
    /// A digest whose full report is not held here.
    Unresolved,
    /// Bytes that could not be decoded.
    Unread(Unread),
}

/// After this many consecutive new reports with a lower incarnation, assume the vantage's host was replaced and the old
/// host's clock was ahead.
const REPLACED_AFTER: u8 = 30;

#[derive(Debug, Clone)]
struct Known {
    incarnation: u64,
    /// Sequence of the newest report with a lower incarnation, and how many arrived since the last one of the current
    /// incarnation.
    earlier: (u64, u8),
    full: Option<Parsed>,
    digest: Option<Parsed>,
}

/// foca's handler of custom broadcasts.
#[derive(Debug)]
pub(crate) struct ReportSpread {
    own: Name,
    /// True for probers. Servers do not relay.
    passes: bool,
    known: BTreeMap<Name, Known>,
    heard: Sender<Heard>,
}

impl ReportSpread {
    pub(crate) fn new(own: Name, role: Role, heard: Sender<Heard>) -> Self {
        Self { own, passes: role == Role::Prober, known: BTreeMap::new(), heard }
    }

    /// Stores `parsed` and returns whether it was new.
    fn learn(&mut self, parsed: &Parsed) -> bool {
        if !self.known.contains_key(&parsed.vantage) && self.known.len() >= VANTAGES_MAX {
            return false;
        }
        let fresh = Known { incarnation: parsed.incarnation, earlier: (0, 0), full: None, digest: None };
        let known = self.known.entry(parsed.vantage.clone()).or_insert_with(|| fresh.clone());
        if parsed.incarnation < known.incarnation {
            let (newest, count) = known.earlier;
            if parsed.sequence <= newest {
                return false;
            }
            known.earlier = (parsed.sequence, count + 1);
            if known.earlier.1 < REPLACED_AFTER {
                return false;
            }
            *known = fresh;
        } else if parsed.incarnation > known.incarnation {
            *known = fresh;
        } else {
            known.earlier = (0, 0);
        }
        let place = if parsed.body.is_some() { &mut known.full } else { &mut known.digest };
        if place.as_ref().is_some_and(|held| held.sequence >= parsed.sequence) {
            return false;
        }
        let overtaken = known.full.as_ref().is_some_and(|full| full.sequence >= parsed.sequence);
        if parsed.body.is_none() && overtaken {
            return false;
        }
        let before = known.full.as_ref().map(|full| full.hash);
        let last = known.digest.as_ref().max_by_sequence(known.full.as_ref()).map_or(0, |held| held.sequence);
        if parsed.body.is_some() {
            known.full = Some(parsed.clone());
        } else {
            known.digest = Some(parsed.clone());
        }
        let newest = known.digest.as_ref().max_by_sequence(known.full.as_ref());
        let outcome = match (&known.full, newest) {
            (Some(full), Some(newest)) if full.hash == newest.hash && full.revision == newest.revision => {
                // A full report that arrives after its digest is new even though its sequence is lower.
                let news = newest.sequence > last || before != Some(full.hash);
                news.then(|| Heard::Report(report_of(full, newest)))
            }
            _ => Some(Heard::Unresolved),
        };
        // The receiver is owned by the same node, so this cannot fail.
        if let Some(heard) = outcome {
            let _ = self.heard.send(heard);
        }
        true
    }
}

trait MaxBySequence<'a> {
    fn max_by_sequence(self, other: Option<&'a Parsed>) -> Option<&'a Parsed>;
}
impl<'a> MaxBySequence<'a> for Option<&'a Parsed> {
    fn max_by_sequence(self, other: Option<&'a Parsed>) -> Option<&'a Parsed> {
        self.into_iter().chain(other).max_by_key(|parsed| parsed.sequence)
    }
}

fn report_of(full: &Parsed, newest: &Parsed) -> ReportIn {
    let (states, rtt, causes) = full.body.clone().unwrap_or_default();
    ReportIn {
        vantage: full.vantage.clone(),
        incarnation: full.incarnation,
        sequence: newest.sequence,
        revision_short: full.revision,
        own: newest.own,
        states,
        rtt,
        causes,
    }
}

impl BroadcastHandler<Id> for ReportSpread {
    type Key = Nothing;
    // A bad report is only counted, so the rest of the datagram is still processed.
    type Error = Infallible;

    fn receive_item(&mut self, data: &[u8], sender: Option<&Id>) -> Result<Option<Nothing>, Infallible> {
        let parsed = match decode(data) {
            Ok(parsed) => parsed,
            Err(unread) => {
                let _ = self.heard.send(Heard::Unread(unread));
                return Ok(None);
            }
        };
        let Some(sender) = sender.filter(|_| parsed.vantage != self.own) else { return Ok(None) };
        let first_hand = *sender.name == *parsed.vantage.as_str();
        if self.learn(&parsed) && first_hand && self.passes {
            // The receiver is owned by the same node, so this cannot fail.
            let _ = self.heard.send(Heard::Pass(data.to_vec()));
        }
        Ok(None)
    }
}
