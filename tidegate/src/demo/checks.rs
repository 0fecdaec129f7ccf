//! Judges the records of the demo's clients and backends. Does no I/O.

use super::load::{Outcome, Request, RequestKind};
use std::collections::{BTreeMap, BTreeSet};

/// The numbers of the requests that each region's backend logged.
pub(super) type BackendLogs = BTreeMap<String, BTreeSet<usize>>;

/// One line of the demo's results.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) passed: bool,
    /// The figures, in words that are true whether or not the check passed.
    pub(super) found: String,
}

pub(super) fn none_failed(requests: &[Request]) -> Check {
    let mut errors = Vec::new();
    for request in requests {
        if let Outcome::Failed(error) = &request.outcome {
            errors.push(error);
        }
    }
    let slowest = requests.iter().map(|request| request.finished - request.sent).max().unwrap_or_default();
    let detail = match errors.first() {
        Some(error) => format!("the first with: {error}"),
        None => format!("and the slowest took {} ms", slowest.as_millis()),
    };
    let found = format!("{} of {} requests failed, {detail}", errors.len(), requests.len());
    Check { passed: errors.is_empty() && !requests.is_empty(), found }
}

pub(super) fn all_orders_served_by(region: &str, requests: &[Request]) -> Check {
    let orders: Vec<&Request> = requests.iter().filter(|request| request.is_order()).collect();
    let served = orders.iter().filter(|order| order.is_served_by(region)).count();
    Check {
        passed: served > 0 && served == orders.len(),
        found: format!("{region} served {served} of {} orders", orders.len()),
    }
}

pub(super) fn none_reached(region: &str, requests: &[Request], logs: &BackendLogs) -> Check {
    let reached = requests.iter().filter(|request| is_logged(logs, region, request)).count();
    let found = format!("the backend in {region} got {reached} of the next {} requests", requests.len());
    Check { passed: reached == 0 && !requests.is_empty(), found }
}

/// Public requests must have arrived, because a backend that nothing can reach would prove nothing.
pub(super) fn only_public_reached(region: &str, logs: &BackendLogs) -> Check {
    let kinds: Vec<RequestKind> =
        logs.get(region).into_iter().flatten().map(|number| RequestKind::of(*number)).collect();
    let orders = kinds.iter().filter(|kind| **kind == RequestKind::Order).count();
    let public = kinds.len() - orders;
    let found = format!("the backend in {region} got {public} public requests, and {orders} of the orders");
    Check { passed: orders == 0 && public > 0, found }
}

/// Shows that the logs are complete, on which the other checks of them rely.
pub(super) fn logs_confirm_answers(requests: &[Request], logs: &BackendLogs) -> Check {
    let is_confirmed = |request: &&Request| match &request.outcome {
        Outcome::ServedBy(region) => is_logged(logs, region, request),
        Outcome::Failed(_) => false,
    };
    let confirmed = requests.iter().filter(is_confirmed).count();
    let found = format!("the backends' logs confirm the answers to {confirmed} of all {} requests", requests.len());
    Check { passed: confirmed == requests.len(), found }
}

fn is_logged(logs: &BackendLogs, region: &str, request: &Request) -> bool {
    logs.get(region).is_some_and(|numbers| numbers.contains(&request.number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    const ORDER: usize = 0;
    const PUBLIC: usize = 1;

    fn served(number: usize, region: &str) -> Request {
        Request { number, sent: Instant::now(), finished: Instant::now(), outcome: Outcome::ServedBy(region.into()) }
    }

    fn log(region: &str, numbers: &[usize]) -> BackendLogs {
        BackendLogs::from([(region.to_owned(), numbers.iter().copied().collect())])
    }

    #[test]
    fn one_failed_or_misrouted_request_fails_its_check() {
        let good = [served(ORDER, "eu"), served(PUBLIC, "us")];
        assert!(none_failed(&good).passed && all_orders_served_by("eu", &good).passed);
        let failed = Request { outcome: Outcome::Failed("HTTP 503".into()), ..served(2, "eu") };
        assert!(!none_failed(&[served(ORDER, "eu"), failed]).passed);
        assert!(!all_orders_served_by("eu", &[served(ORDER, "eu"), served(2, "us")]).passed);
    }

    #[test]
    fn backend_log_outweighs_the_answer() {
        let requests = [served(ORDER, "eu")];
        assert!(only_public_reached("us", &log("us", &[PUBLIC])).passed);
        assert!(!only_public_reached("us", &log("us", &[PUBLIC, ORDER])).passed);
        assert!(none_reached("us", &requests, &log("us", &[PUBLIC])).passed);
        assert!(!none_reached("us", &requests, &log("us", &[ORDER])).passed);
        assert!(logs_confirm_answers(&requests, &log("eu", &[ORDER])).passed);
        assert!(!logs_confirm_answers(&requests, &log("us", &[ORDER])).passed);
    }

    #[test]
    fn absent_traffic_proves_nothing() {
        assert!(!none_failed(&[]).passed);
        assert!(!all_orders_served_by("eu", &[]).passed);
        assert!(!only_public_reached("us", &log("us", &[])).passed);
    }
}
