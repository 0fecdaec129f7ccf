//! Scenarios for the judge: what must leave a place alone, what must convict it, and how it returns.

mod faults;
mod healthy;
mod pods;
mod returns;

use crate::{Access, Aspect, Attempt, Client, Failure, Judge, Kind, Place, Request, Rules};
use std::time::Duration;

const RULES: Rules = Rules { failures: 3, wait_min: Duration::from_secs(5), wait_max: Duration::from_secs(10) };
const QUICK: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);
const PAGES: [&str; 4] = ["/", "/cart", "/orders/1", "/help"];

fn home(endpoint: u8) -> Place {
    Place::new("aws/a", endpoint)
}

fn standby() -> Place {
    Place::new("gcp/b", 0_u8)
}

fn get(path: &str, user: usize) -> Request {
    Request { kind: Kind::of("GET", path), client: Client::of(user), access: Access::Read }
}

fn post(path: &str, user: usize) -> Request {
    Request { kind: Kind::of("POST", path), client: Client::of(user), access: Access::Write }
}

/// An ordinary read. Users with neighbouring numbers open different pages.
fn page_of(user: usize) -> Request {
    get(PAGES[user % PAGES.len()], user)
}

fn form_of(user: usize) -> Request {
    post(PAGES[user % PAGES.len()], user)
}

/// A judge and its clock.
#[derive(Default)]
struct Proxy {
    judge: Judge,
    now: Duration,
}

impl Proxy {
    /// One that has seen many users read and write every page quickly.
    fn warm() -> Self {
        let mut proxy = Self::default();
        for user in 0..400 {
            proxy.answer(page_of(user), home(0));
            proxy.answer(form_of(user), home(0));
        }
        proxy
    }

    fn send(&mut self, request: Request, place: Place) -> Attempt {
        self.now += QUICK;
        Attempt { request, place, sent: self.now, is_last_resort: false }
    }

    fn answer(&mut self, request: Request, place: Place) {
        let attempt = self.send(request, place);
        self.judge.answered(&attempt, QUICK, self.now);
    }

    fn fail(&mut self, request: Request, place: Place, failure: Failure) {
        let attempt = self.send(request, place);
        self.judge.failed(&attempt, failure, &RULES, self.now);
    }

    /// Sends the requests together, and lets each become overdue.
    fn hang(&mut self, requests: impl IntoIterator<Item = Request>, place: Place) -> Vec<Attempt> {
        let attempts: Vec<Attempt> = requests.into_iter().map(|request| self.send(request, place)).collect();
        self.now += SECOND;
        for attempt in &attempts {
            self.judge.failed(attempt, Failure::Overdue, &RULES, self.now);
        }
        attempts
    }

    fn convict(&mut self, place: Place, failure: Failure) {
        for user in 0..3 {
            self.fail(page_of(user), place, failure);
        }
        assert!(self.verdict(place, Access::Read).is_some());
    }

    fn verdict(&self, place: Place, access: Access) -> Option<Aspect> {
        self.judge.verdict(place, access).map(|verdict| verdict.aspect)
    }

    fn begins_trial(&mut self, request: Request, place: Place) -> bool {
        self.judge.has_due_trial(self.now) && self.judge.begin_trial(&request, place, &RULES, self.now)
    }
}
