//! Decides whether a failed attempt may be retried.
//!
//! Only GET, HEAD and OPTIONS are ever sent twice. Other methods are retried only if no connection was made, so no byte
//! left this process. A route's policy can only narrow this.
//!
//! An error response may be the page's own, and a trip to another region can cost a user's session. So unless the route
//! names the status, a request goes there only on a verdict, or as a last resort for a page that otherwise never fails.

use crate::model::RetryOn;
use http::Method;

/// How an attempt failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection: refused, unreachable, or not in time.
    Connect,
    /// The connection closed before the response headers.
    Reset,
    /// The response headers did not arrive in time.
    PerTryTimeout,
    /// A status of 500 or above.
    Status(u16),
}

/// What the judge knows about the place that gave an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspicion {
    /// Verdicts are turned off.
    Unjudged,
    /// It has no verdict, and this kind of request fails now and then.
    Unproven,
    /// It has no verdict yet, but this kind of request hardly ever fails.
    Likely,
    /// It has a verdict, and a sibling's latest request succeeded.
    FailingAlone,
    /// It has a verdict, and another endpoint has none.
    Failing,
    /// Every endpoint is failing, or this kind of request usually fails.
    NoBetterPlace,
}

/// Where the next attempt may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Region,
    /// Another region only with the last retry, or if no sibling is left.
    RegionFirst,
    Anywhere,
}

/// Where a request may be sent again after an error response, if at all.
pub(crate) fn after_status(method: &Method, on: RetryOn, status: u16, suspicion: Suspicion) -> Option<Reach> {
    let is_by_policy = may_retry(method, on, Failure::Status(status));
    let is_named = may_retry(method, RetryOn { gateway_error: false, ..on }, Failure::Status(status));
    let is_by_verdict = may_retry(method, RetryOn { any_5xx: on.gateway_error, ..on }, Failure::Status(status));
    match suspicion {
        _ if is_named => Some(Reach::Anywhere),
        Suspicion::Unjudged => is_by_policy.then_some(Reach::Anywhere),
        Suspicion::Unproven => is_by_policy.then_some(Reach::Region),
        Suspicion::Likely => is_by_policy.then_some(Reach::RegionFirst),
        Suspicion::FailingAlone => is_by_verdict.then_some(Reach::RegionFirst),
        Suspicion::Failing => is_by_verdict.then_some(Reach::Anywhere),
        Suspicion::NoBetterPlace => None,
    }
}

pub(crate) fn is_safe(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

pub(crate) fn may_retry(method: &Method, on: RetryOn, failure: Failure) -> bool {
    match failure {
        Failure::Connect => on.connect_failure || (is_safe(method) && (on.gateway_error || on.any_5xx)),
        _ if !is_safe(method) => false,
        // Envoy answers these 503 and 504 itself, which `gateway-error` covers.
        Failure::Reset | Failure::PerTryTimeout => on.reset || on.gateway_error || on.any_5xx,
        Failure::Status(status @ 500..600) if on.statuses & (1 << (status - 500)) != 0 => true,
        // Each pass of a forwarding loop would multiply the requests.
        Failure::Status(508) => false,
        Failure::Status(502..=504) => on.gateway_error || on.any_5xx,
        Failure::Status(status) => on.any_5xx && status >= 500,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: RetryOn =
        RetryOn { connect_failure: true, reset: true, gateway_error: true, any_5xx: true, statuses: 0 };
    const FAILURES: [Failure; 6] = [
        Failure::Connect,
        Failure::Reset,
        Failure::PerTryTimeout,
        Failure::Status(500),
        Failure::Status(503),
        Failure::Status(504),
    ];

    #[test]
    fn unsafe_methods_are_never_retried_once_connected() {
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::CONNECT, Method::TRACE] {
            for failure in FAILURES {
                let may = may_retry(&method, ALL, failure);
                assert_eq!(may, failure == Failure::Connect, "{method} after {failure:?}");
            }
        }
    }

    #[test]
    fn error_response_leaves_its_region_only_with_evidence_or_a_named_status() {
        let typical = RetryOn { any_5xx: false, ..ALL };
        let reach = |on, suspicion| [500, 503].map(|status| after_status(&Method::GET, on, status, suspicion));
        assert_eq!(reach(typical, Suspicion::Unproven), [None, Some(Reach::Region)]);
        assert_eq!(reach(typical, Suspicion::Likely), [None, Some(Reach::RegionFirst)]);
        assert_eq!(reach(typical, Suspicion::FailingAlone), [Some(Reach::RegionFirst); 2]);
        assert_eq!(reach(typical, Suspicion::Failing), [Some(Reach::Anywhere); 2]);
        assert_eq!(reach(typical, Suspicion::NoBetterPlace), [None; 2]);
        assert_eq!(reach(typical, Suspicion::Unjudged), [None, Some(Reach::Anywhere)]);
        let only_500 = RetryOn { gateway_error: false, statuses: 1, ..typical };
        for suspicion in [Suspicion::Unproven, Suspicion::Failing] {
            assert_eq!(reach(only_500, suspicion), [Some(Reach::Anywhere), None]);
        }
        assert_eq!(after_status(&Method::POST, typical, 503, Suspicion::Failing), None);
    }

    #[test]
    fn forwarding_loop_is_not_retried() {
        assert!(!may_retry(&Method::GET, ALL, Failure::Status(508)));
    }

    #[test]
    fn safe_methods_follow_the_policy() {
        let typical = RetryOn { any_5xx: false, ..ALL };
        for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
            let may: Vec<bool> = FAILURES.iter().map(|f| may_retry(&method, typical, *f)).collect();
            assert_eq!(may, [true, true, true, false, true, true]);
            assert!(FAILURES.iter().all(|f| !may_retry(&method, RetryOn::default(), *f)));
            let connect = RetryOn { connect_failure: true, ..RetryOn::default() };
            let may: Vec<bool> = FAILURES.iter().map(|f| may_retry(&method, connect, *f)).collect();
            assert_eq!(may, [true, false, false, false, false, false]);
        }
    }
}
