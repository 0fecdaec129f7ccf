//! Faults that must end in a verdict.

use super::*;

#[test]
fn three_users_of_two_pages_convict_an_endpoint() {
    for failure in [Failure::Broken, Failure::Overdue] {
        let mut proxy = Proxy::warm();
        proxy.fail(get("/", 1), home(0), failure);
        proxy.fail(get("/", 2), home(0), failure);
        assert!(!proxy.judge.has_verdicts());
        proxy.fail(get("/cart", 3), home(0), failure);
        assert_eq!(proxy.verdict(home(0), Access::Read), Some(Aspect::Reads), "{failure:?}");
        assert_eq!(proxy.verdict(home(0), Access::Write), Some(Aspect::Reads), "{failure:?}");
        assert_eq!(proxy.verdict(home(1), Access::Read), None);
    }
}

#[test]
fn refusals_of_any_requests_add_up() {
    let mut proxy = Proxy::warm();
    for request in [get("/", 1), post("/", 1), get("/", 1)] {
        proxy.fail(request, home(0), Failure::Refused);
    }
    assert_eq!(proxy.verdict(home(0), Access::Write), Some(Aspect::Connections));
}

#[test]
fn good_reads_do_not_hide_failing_writes_and_stay_where_they_are() {
    let mut proxy = Proxy::warm();
    for writer in 0..3 {
        for reader in 0..25 {
            proxy.answer(page_of(reader), home(0));
        }
        proxy.fail(form_of(writer), home(0), Failure::Broken);
    }
    assert_eq!(proxy.verdict(home(0), Access::Write), Some(Aspect::Writes));
    assert_eq!(proxy.verdict(home(0), Access::Read), None);
}

#[test]
fn endpoint_that_breaks_every_third_response_is_convicted() {
    let mut proxy = Proxy::warm();
    for user in (0..15).step_by(3) {
        proxy.answer(page_of(user), home(0));
        proxy.answer(page_of(user + 1), home(0));
        proxy.fail(page_of(user + 2), home(0), Failure::Broken);
    }
    assert_eq!(proxy.verdict(home(0), Access::Read), Some(Aspect::Reads));
}

#[test]
fn three_endpoints_convict_a_large_region() {
    let mut proxy = Proxy::warm();
    for endpoint in 1..=3 {
        proxy.fail(page_of(endpoint.into()), home(endpoint), Failure::Refused);
    }
    assert_eq!(proxy.verdict(home(50), Access::Read), Some(Aspect::Connections));
    assert_eq!(proxy.verdict(standby(), Access::Read), None);
}

#[test]
fn only_caller_of_an_only_path_convicts_alone() {
    let mut proxy = Proxy::default();
    for _ in 0..100 {
        proxy.answer(post("/events", 1), home(0));
    }
    for _ in 0..3 {
        proxy.fail(post("/events", 1), home(0), Failure::Broken);
    }
    assert_eq!(proxy.verdict(home(0), Access::Write), Some(Aspect::Writes));
}

#[test]
fn proxy_that_starts_during_a_fault_judges_it() {
    Proxy::default().convict(home(0), Failure::Broken);
}

#[test]
fn faults_do_not_become_the_norm() {
    let mut proxy = Proxy::warm();
    for attempt in proxy.hang((0..200).map(page_of), home(0)) {
        proxy.judge.answered_late(&attempt, 20 * SECOND);
    }
    assert_eq!(proxy.judge.deadline(page_of(0).kind), Some(SECOND));
    for user in 0..200 {
        proxy.fail(page_of(user), home(0), Failure::Broken);
    }
    proxy.convict(standby(), Failure::Broken);
}

#[test]
fn rules_set_the_number_of_failures() {
    for failures in [1, 7] {
        let rules = Rules { failures, ..RULES };
        let mut proxy = Proxy::warm();
        for user in 0..failures {
            assert!(!proxy.judge.has_verdicts());
            let attempt = proxy.send(page_of(user as usize), home(0));
            proxy.judge.failed(&attempt, Failure::Broken, &rules, proxy.now);
        }
        assert!(proxy.verdict(home(0), Access::Read).is_some(), "{failures}");
        assert_eq!(proxy.verdict(home(1), Access::Read), None, "{failures}");
    }
}
