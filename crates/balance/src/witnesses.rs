//! Decides whether a failure is new evidence against a place, or only repeats what one client or one page has shown.

use crate::request::{Attempt, Failure, Request};
use crate::rules::Rules;
use crate::usual::POINTS_MAX;
use std::collections::VecDeque;
use std::time::Duration;

const ANSWERED_MAX: usize = 64;
/// A client that sent this many of [`ANSWERED_MAX`] requests is a gateway, or the service's main caller.
const MAIN_CLIENT_MIN: usize = 32;
/// A kind with this many is all that the service does.
const ONLY_KIND_MIN: usize = 60;
/// A client or kind with this many can cause half of some failures by chance.
const FREQUENT_MIN: usize = 16;
const RECENT_FAILURES_MAX: usize = 16;
/// This many failures are compared however old they are. Among fewer, any one is half of them.
const RECENT_FAILURES_MIN: usize = 6;
const RECENT: Duration = Duration::from_secs(5);

/// A failure that counts against a place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Witness {
    pub(crate) attempt: Attempt,
    pub(crate) failure: Failure,
    pub(crate) points: u32,
}

/// The latest reads, or writes, that any place answered in time.
#[derive(Debug, Default)]
pub(crate) struct Answered(VecDeque<Request>);

impl Answered {
    pub(crate) fn push(&mut self, request: Request) {
        if self.0.len() == ANSWERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(request);
    }

    /// Whether `witness` adds to the `earlier` ones. A client counts once, and a kind stays below a verdict. A limit
    /// lapses where no other client or kind could testify.
    pub(crate) fn admits(&self, witness: &Witness, earlier: &[Witness], rules: &Rules) -> bool {
        if witness.failure.is_certain() {
            return true;
        }
        let Request { kind, client, .. } = witness.attempt.request;
        let is_new_client = earlier.iter().all(|other| other.attempt.request.client != client);
        if !is_new_client && !self.has_share(MAIN_CLIENT_MIN, |request| request.client == client) {
            return false;
        }
        let of_kind = earlier.iter().filter(|other| other.attempt.request.kind == kind);
        let points: u32 = of_kind.map(|other| other.points).sum();
        if points == 0 || points + witness.points + POINTS_MAX <= rules.points() {
            return true;
        }
        // Long polls are quick while their chat is busy, and all become overdue together when it falls silent.
        witness.failure != Failure::Overdue && self.has_share(ONLY_KIND_MIN, |request| request.kind == kind)
    }

    /// Whether at least `count` in [`ANSWERED_MAX`] requests match. True while none was answered.
    fn has_share(&self, count: usize, matches: impl Fn(&Request) -> bool) -> bool {
        let matching = self.0.iter().filter(|request| matches(request)).count();
        matching * ANSWERED_MAX >= count * self.0.len()
    }
}

/// The latest failures at any place, whether or not they were usual.
#[derive(Debug, Default)]
pub(crate) struct RecentFailures(VecDeque<(Duration, Request, Failure)>);

impl RecentFailures {
    pub(crate) fn push(&mut self, request: Request, failure: Failure, now: Duration) {
        if self.0.len() == RECENT_FAILURES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, request, failure));
    }

    /// Whether one client or one kind has half of them, although it has few of the `answered` reads or writes.
    pub(crate) fn are_isolated(&self, answered: &[Answered; 2], now: Duration) -> bool {
        let all = self.0.iter().filter(|(at, ..)| now <= *at + RECENT).count().max(RECENT_FAILURES_MIN);
        let recent = self.0.iter().rev().take(all);
        let uncertain = recent.filter(|(.., failure)| !failure.is_certain()).map(|(_, request, _)| request);
        uncertain.clone().any(|suspect| {
            let explains = |matches: &dyn Fn(&Request) -> bool| {
                let has_half = uncertain.clone().filter(|request| matches(request)).count() * 2 >= all;
                has_half && !answered[suspect.access as usize].has_share(FREQUENT_MIN, matches)
            };
            explains(&|request| request.client == suspect.client) || explains(&|request| request.kind == suspect.kind)
        })
    }
}
