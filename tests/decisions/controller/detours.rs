//! Tests the return from a short fault, from the probes to the published plan, with the default rules.

use crate::world::*;
use tidegate_controller::Input;

const AWS: &str = "aws/eu-central-1";
/// The first and the second return to a region that keeps failing requests both take less.
const RETURN_MS: u64 = 60_000;

fn share(w: &World) -> u16 {
    w.share("payroll/eu", "edge-de", AWS)
}

fn settled() -> World {
    let mut w = World::settled(payroll(&[]));
    w.edges = true;
    w.run(15_000);
    assert_eq!(share(&w), 6_000);
    w
}

/// The region answers no probe for 3 s, and loses its traffic.
fn block(w: &mut World) {
    w.fail_ms = 400;
    w.dead.insert(w.region(AWS));
    w.run(3_000);
    assert_eq!(share(w), 0);
    w.dead.clear();
}

fn time_to_return(w: &mut World) -> u64 {
    let took = w.until(RETURN_MS, "traffic returns", |w| share(w) > 0);
    assert_eq!(share(w), 6_000);
    took
}

#[test]
fn region_that_is_blocked_for_three_seconds_has_all_traffic_back_within_fifteen() {
    let mut w = settled();
    let before = w.plan();
    for _ in 0..5 {
        block(&mut w);
        let took = 3_000 + time_to_return(&mut w);
        assert!(took <= 15_000, "{took} ms");
        w.run(60_000 - took);
        assert_eq!(w.plan().splits, before.splits);
    }
    checks::all_invariants(&w).unwrap();
}

#[test]
fn relapse_in_which_requests_fail_delays_the_return() {
    let mut w = settled();
    let mut fail = || {
        w.error_rates.insert(w.region(AWS), 1_000);
        block(&mut w);
        w.error_rates.clear();
        time_to_return(&mut w)
    };
    let first = fail();
    let second = fail();
    assert!(first < 15_000 && second >= 18_000, "{first} ms, then {second} ms");
    checks::all_invariants(&w).unwrap();
}

#[test]
fn restart_leaves_the_return_to_the_dwell_time() {
    let mut w = settled();
    block(&mut w);
    w.restart();
    w.run(RETURN_MS);
    assert_eq!(share(&w), 0);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn application_stays_away_once_its_primary_has_moved() {
    let mut w = settled();
    block(&mut w);
    w.feed(vec![Input::PrimaryMoved { class: "payroll/eu".to_owned() }]);
    w.run(RETURN_MS);
    assert_eq!(share(&w), 0);
    checks::all_invariants(&w).unwrap();
}
