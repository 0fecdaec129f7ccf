//! Sends one second's requests to a region through the judge that `edge-proxy` runs.

use crate::units::Share;
use rand::{Rng, RngExt};
use std::time::Duration;
use tidegate_balance::{Access, Attempt, Client, Failure, Judge, Kind, Place, Request, Rules};
use tidegate_controller::{EndpointLoad, Judgement};
use tidegate_domain::EndpointIx;

/// The defaults of `ejection`.
const RULES: Rules = Rules { failures: 3, wait_min: Duration::from_secs(5), wait_max: Duration::from_secs(10) };
const PAGES: [&str; 4] = ["/", "/cart", "/orders/1", "/help"];
const USERS: u32 = 1_000;

/// An endpoint in the plan, and the share of requests that fail there, in millionths.
pub(crate) type Target = (EndpointIx, u32);

/// Sends up to `requests` round-robin. Those that find a verdict on every endpoint are left for another region.
pub(crate) fn send(
    judge: &mut Judge,
    region: &str,
    targets: &[Target],
    requests: u64,
    now: Duration,
    rng: &mut impl Rng,
) -> (Vec<EndpointLoad>, Judgement) {
    let place = |endpoint: EndpointIx| Place::new(region, endpoint);
    let idle = |(endpoint, _): &Target| EndpointLoad { endpoint: *endpoint, issued: 0, errors: 0, is_failing: false };
    let mut rows: Vec<EndpointLoad> = targets.iter().map(idle).collect();
    judge.expire(now);
    let mut next = rng.random_range(0..targets.len().max(1));
    for _ in 0..requests {
        let kind = Kind::of("GET", PAGES[rng.random_range(0..PAGES.len())]);
        let request = Request { kind, client: Client::of(rng.random_range(0..USERS)), access: Access::Read };
        let takes_it = |at: &usize| {
            let place = place(rows[*at].endpoint);
            judge.verdict(place, Access::Read).is_none() || judge.begin_trial(&request, place, &RULES, now)
        };
        let Some(at) = (1..=targets.len()).map(|step| (next + step) % targets.len()).find(takes_it) else { continue };
        next = at;
        let (endpoint, error_ppm) = targets[at];
        let attempt = Attempt { request, place: place(endpoint), sent: now, is_last_resort: false };
        rows[at].issued += 1;
        if rng.random_range(0..Share::ALL) < error_ppm {
            rows[at].errors += 1;
            judge.failed(&attempt, Failure::Broken, &RULES, now);
        } else {
            judge.answered(&attempt, Duration::ZERO, now);
        }
    }
    for row in &mut rows {
        row.is_failing = judge.verdict(place(row.endpoint), Access::Read).is_some();
    }
    let judgement = Judgement {
        endpoints: rows.len() as u64,
        failing: rows.iter().filter(|row| row.is_failing).count() as u64,
        are_errors_isolated: judge.are_failures_isolated(now),
    };
    rows.retain(|row| row.issued > 0);
    (rows, judgement)
}
