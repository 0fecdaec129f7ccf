//! Things that look like a fault, and are none.

use super::*;

#[test]
fn one_user_whose_requests_all_fail_convicts_nothing() {
    let mut proxy = Proxy::warm();
    for path in PAGES.iter().cycle().take(30) {
        proxy.fail(get(path, 7), home(0), Failure::Broken);
    }
    assert!(!proxy.judge.has_verdicts());
}

#[test]
fn one_broken_page_convicts_nothing() {
    let mut proxy = Proxy::warm();
    for user in 0..100 {
        proxy.fail(get("/cart", user), home(0), Failure::Broken);
    }
    assert!(!proxy.judge.has_verdicts());
}

#[test]
fn page_that_stays_broken_stops_counting_against_places() {
    let mut proxy = Proxy::warm();
    for user in 0..1_000 {
        proxy.fail(get("/broken", user), home(0), Failure::Broken);
        proxy.answer(page_of(user), home(0));
    }
    for user in 0..10 {
        proxy.fail(get("/broken", user), home(0), Failure::Broken);
    }
    proxy.fail(page_of(20), home(0), Failure::Broken);
    proxy.fail(page_of(21), home(0), Failure::Broken);
    assert!(!proxy.judge.has_verdicts());
}

#[test]
fn slow_and_unknown_pages_have_time() {
    let mut proxy = Proxy::warm();
    for user in 0..20 {
        let report = proxy.send(get("/report", user), home(0));
        proxy.judge.answered(&report, 20 * SECOND, proxy.now);
    }
    assert_eq!(proxy.judge.deadline(page_of(0).kind), Some(SECOND));
    assert_eq!(proxy.judge.deadline(get("/report", 0).kind), Some(32 * SECOND));
    assert_eq!(proxy.judge.deadline(get("/export", 0).kind), None);
}

#[test]
fn overdue_requests_do_not_count_while_later_ones_are_answered() {
    let mut proxy = Proxy::warm();
    let waiting: Vec<Attempt> = (0..10).map(|user| proxy.send(page_of(user), home(0))).collect();
    proxy.answer(page_of(10), home(0));
    for attempt in &waiting {
        proxy.judge.failed(attempt, Failure::Overdue, &RULES, proxy.now + SECOND);
        assert!(proxy.judge.has_answered_since(attempt));
    }
    assert!(!proxy.judge.has_verdicts());
}

#[test]
fn one_answer_cancels_lateness_refusals_and_declared_failures() {
    for failure in [Failure::Overdue, Failure::Refused, Failure::Declared] {
        let mut proxy = Proxy::warm();
        for user in (0..60).step_by(3) {
            proxy.fail(page_of(user), home(0), failure);
            proxy.fail(page_of(user + 1), home(0), failure);
            assert!(!proxy.judge.has_verdicts(), "{failure:?}");
            proxy.answer(page_of(user + 2), home(0));
        }
    }
}

#[test]
fn long_polls_that_fall_silent_convict_nothing() {
    let mut proxy = Proxy::default();
    for user in 0..200 {
        proxy.answer(get("/socket.io/", user), home(0));
    }
    proxy.hang((0..50).map(|user| get("/socket.io/", user)), home(0));
    assert!(!proxy.judge.has_verdicts());
}

#[test]
fn bad_endpoints_do_not_convict_their_working_siblings() {
    let mut proxy = Proxy::warm();
    for user in 0..10 {
        proxy.fail(page_of(user), home(1), Failure::Refused);
        proxy.fail(page_of(user), home(2), Failure::Refused);
    }
    assert_eq!(proxy.verdict(home(0), Access::Read), None);
    proxy.answer(page_of(0), home(0));
    proxy.convict(home(3), Failure::Refused);
    assert_eq!(proxy.verdict(home(0), Access::Read), None);
}

#[test]
fn slowness_everywhere_becomes_the_norm() {
    let mut proxy = Proxy::warm();
    proxy.hang((0..3).map(page_of), home(0));
    for user in 0..5 {
        let attempt = Attempt { is_last_resort: true, ..proxy.send(get("/cart", user), home(0)) };
        proxy.judge.answered_late(&attempt, 3 * SECOND);
    }
    assert_eq!(proxy.judge.deadline(get("/cart", 0).kind), Some(4 * SECOND));
}

#[test]
fn failures_of_one_page_or_one_client_are_isolated_and_a_gray_failure_is_not() {
    let are_isolated = |request_of: fn(usize) -> Request| {
        let mut proxy = Proxy::warm();
        for user in 0..12 {
            proxy.fail(request_of(user), home(0), Failure::Broken);
        }
        proxy.judge.are_failures_isolated(proxy.now)
    };
    assert!(are_isolated(|user| get("/broken", user)));
    assert!(are_isolated(|page| post(PAGES[page % PAGES.len()], 7)));
    assert!(!are_isolated(page_of));
    assert!(!are_isolated(|user| get(PAGES[0], user)), "a busy page shows a gray failure first");
}

#[test]
fn sparse_failures_of_many_users_are_not_isolated() {
    let mut proxy = Proxy::warm();
    for user in 0..12 {
        proxy.now += 4 * SECOND;
        proxy.fail(page_of(user), home(0), Failure::Broken);
        assert!(!proxy.judge.are_failures_isolated(proxy.now), "{user}");
    }
}
