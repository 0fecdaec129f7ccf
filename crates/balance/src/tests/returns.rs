//! How a verdict ends.

use super::*;

/// The whole seconds until a trial may begin.
fn wait_for_trial(proxy: &mut Proxy, place: Place) -> u32 {
    for seconds in 0..60 {
        if proxy.begins_trial(page_of(0), place) {
            return seconds;
        }
        proxy.now += SECOND;
    }
    panic!("no trial began");
}

#[test]
fn one_trial_ends_a_hang_and_three_end_errors() {
    for (failure, trials) in [(Failure::Overdue, 1), (Failure::Refused, 1), (Failure::Broken, 3)] {
        let mut proxy = Proxy::warm();
        proxy.convict(home(0), failure);
        proxy.now += RULES.wait_min;
        for user in 0..trials {
            assert!(proxy.begins_trial(page_of(user), home(0)), "{failure:?}");
            assert!(!proxy.begins_trial(page_of(user), home(0)), "one trial at a time");
            proxy.answer(page_of(user), home(0));
        }
        assert!(!proxy.judge.has_verdicts(), "{failure:?}");
    }
}

#[test]
fn wait_grows_with_the_fault_and_a_relapse_keeps_it() {
    let mut proxy = Proxy::warm();
    proxy.convict(home(0), Failure::Refused);
    for expected in [5, 6, 10, 10] {
        assert_eq!(wait_for_trial(&mut proxy, home(0)), expected);
        proxy.fail(page_of(0), home(0), Failure::Refused);
    }
    for (healthy_for, expected) in [(10 * SECOND, 10), (40 * SECOND, 5)] {
        proxy.answer(page_of(0), home(0));
        proxy.now += healthy_for;
        proxy.convict(home(0), Failure::Refused);
        assert_eq!(wait_for_trial(&mut proxy, home(0)), expected);
    }
}

#[test]
fn requests_from_before_the_verdict_do_not_postpone_its_trial() {
    let mut proxy = Proxy::warm();
    let old = proxy.send(page_of(9), home(0));
    proxy.convict(home(0), Failure::Broken);
    proxy.now += 4 * SECOND;
    proxy.judge.failed(&old, Failure::Broken, &RULES, proxy.now);
    assert_eq!(wait_for_trial(&mut proxy, home(0)), 1);
}

#[test]
fn trial_is_a_quick_request_that_tests_what_failed() {
    let mut proxy = Proxy::warm();
    proxy.convict(home(0), Failure::Broken);
    proxy.now += RULES.wait_min;
    assert!(!proxy.begins_trial(form_of(0), home(0)));
    assert!(!proxy.begins_trial(get("/export", 0), home(0)));
    assert!(!proxy.begins_trial(page_of(0), home(1)), "it has no verdict");
    assert!(proxy.begins_trial(page_of(0), home(0)));
}

#[test]
fn endpoints_of_a_region_return_together() {
    let mut proxy = Proxy::warm();
    for endpoint in 1..=3 {
        proxy.fail(page_of(endpoint.into()), home(endpoint), Failure::Broken);
    }
    assert_eq!(wait_for_trial(&mut proxy, home(4)), 5);
    proxy.answer(page_of(0), home(4));
    assert!(!proxy.judge.has_verdicts());
}

#[test]
fn overloaded_place_differs_from_a_broken_one() {
    let mut proxy = Proxy::warm();
    proxy.convict(home(0), Failure::Broken);
    let queued = proxy.send(page_of(9), standby());
    proxy.convict(standby(), Failure::Broken);
    proxy.judge.answered(&queued, QUICK, proxy.now);
    let has_answered = |place| proxy.judge.verdict(place, Access::Read).unwrap().has_answered;
    assert!(has_answered(standby()));
    assert!(!has_answered(home(0)));
}

#[test]
fn verdict_lapses_without_trials() {
    let mut proxy = Proxy::warm();
    proxy.convict(home(0), Failure::Broken);
    let version = proxy.judge.version();
    proxy.judge.expire(proxy.now + 34 * SECOND);
    assert_eq!(proxy.judge.version(), version);
    proxy.judge.expire(proxy.now + 35 * SECOND);
    assert!(!proxy.judge.has_verdicts());
    assert_ne!(proxy.judge.version(), version);
}

#[test]
fn place_that_leaves_the_plan_is_forgotten() {
    let mut proxy = Proxy::warm();
    proxy.convict(home(0), Failure::Refused);
    proxy.convict(standby(), Failure::Refused);
    proxy.judge.forget(&[home(0)], [standby()]);
    assert_eq!(proxy.verdict(home(0), Access::Read), None);
    assert!(proxy.verdict(standby(), Access::Read).is_some());
}
