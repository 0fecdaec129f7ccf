//! Regions whose health check passes while the user path fails. They are drained in steps, never go Down, and the
//! reason names the user path.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::{cycle, lint, why};

const AWS: &str = "aws/eu-central-1";

/// Runs one cycle in which every prober sees the user path of these endpoints fail while their health checks pass.
fn tick(w: &mut World, ms: u64, gray: impl Fn(&Endpoint) -> bool) -> CycleOutput {
    w.clock += ms;
    let mut input = w.input();
    let seen = view_of(&w.fleet, input.now, |_, e| match gray(&w.fleet.endpoints[e.at()]) {
        true => TargetState::UserPath,
        false => TargetState::Ok,
    });
    input.view.reports = seen.reports;
    let output = cycle(&input);
    let violations = lint::check(&input, &output);
    assert!(violations.is_empty(), "{violations:#?}");
    w.state = output.state.clone();
    output
}

fn is_down(w: &World) -> bool {
    let locations = w.state.regions.iter().chain(&w.state.providers).any(|h| h.0 == Health::Down);
    locations || w.state.endpoints.iter().any(|e| e.health == Health::Down)
}

#[test]
fn failing_user_path_drains_the_region_in_steps_with_a_reason() {
    let mut w = World::settled(payroll());
    w.run(30_000);
    let (location, cap) = (region(&w.fleet, AWS), w.fleet.rules.share_cap.get());
    let (mut was, start) = (w.share("payroll/eu", "edge-de", AWS), w.clock);
    assert!(was > cap, "more than a step");
    while was > 0 {
        let out = tick(&mut w, 500, |e| e.region == location);
        let is = w.share("payroll/eu", "edge-de", AWS);
        assert!(is <= was && was - is <= cap && !is_down(&w), "{was} to {is}");
        if is < was {
            let m = out.report.moves.iter().find(|m| w.fleet.class_name(m.class) == "payroll/eu").unwrap();
            assert_eq!(m.kind, MoveKind::Voluntary);
            let expected = "the health check passes but the user path fails or is slow at 7 of 7 vantages";
            assert_eq!(why::reason_message(&m.cause, &w.fleet), expected);
        }
        was = is;
        assert!(w.clock - start <= 12_000, "{was} left");
    }
}

/// If the region as a whole is healthy, the reason comes from the affected service's endpoints.
#[test]
fn user_path_reason_applies_only_to_the_affected_service() {
    let mut w = World::settled(two_services());
    let location = region(&w.fleet, AWS);
    let out = tick(&mut w, 500, |e| e.region == location && e.service == ServiceIx(0));
    assert_eq!(w.state.regions[location.at()].0, Health::Healthy);
    let reasons = |service: ServiceIx| {
        let split = out.report.splits.iter().find(|s| w.fleet.classes[s.class.at()].service == service).unwrap();
        split.regions.iter().find(|r| r.region == location).unwrap().reasons.to_vec()
    };
    assert!(
        matches!(reasons(ServiceIx(0))[0], Reason::UserPath { affected: 4, eligible: 4 }),
        "{:?}",
        reasons(ServiceIx(0))
    );
    assert_eq!(reasons(ServiceIx(1)), [Reason::Chosen]);
}

/// A mistyped path, or a page that is broken everywhere, moves nothing, because no region is better.
#[test]
fn user_path_failing_everywhere_moves_nothing() {
    let mut w = World::settled(payroll());
    w.run(30_000);
    let before = w.plan().splits.clone();
    for _ in 0..240 {
        tick(&mut w, 500, |_| true);
        assert!(!is_down(&w));
        for (now, then) in w.plan().splits.iter().zip(&before) {
            assert_eq!((&now.weights, now.serving), (&then.weights, then.serving), "at {} ms", w.clock);
        }
    }
}
