//! Regions whose health check passes while the user path fails. They are drained in steps, never go Down, and the
//! reason names the user path.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;

const AWS: &str = "aws/eu-central-1";

/// Runs one cycle in which every prober sees the user path of these endpoints fail while their health checks pass.
fn tick(w: &mut World, ms: u64, gray: impl Fn(&Endpoint) -> bool) -> CycleOutput {
    w.tick_seeing(ms, |_, e| if gray(e) { TargetState::UserPath } else { TargetState::Ok }).clone()
}

fn is_down(w: &World) -> bool {
    let locations = w.state.regions.iter().chain(&w.state.providers).any(|h| h.0 == Health::Down);
    locations || w.state.endpoints.iter().any(|e| e.health == Health::Down)
}

#[test]
fn failing_user_path_drains_the_region_in_steps_with_a_reason() {
    let mut w = World::steady(payroll());
    let location = region(&w.fleet, AWS);
    let reason = "the health check passes but the user path fails or is slow at 7 of 7 vantages";
    w.assert_leaves_in_steps(AWS, reason, |w| {
        tick(w, 500, |e| e.region == location);
        assert!(!is_down(w));
    });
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
    assert_eq!(reasons(ServiceIx(0))[0], Reason::UserPath { affected: 4, eligible: 4 });
    assert_eq!(reasons(ServiceIx(1)), [Reason::Chosen]);
}

/// A mistyped path, or a page that is broken everywhere, moves nothing, because no region is better.
#[test]
fn user_path_failing_everywhere_moves_nothing() {
    let mut w = World::steady(payroll());
    let before = w.plan().splits.clone();
    for _ in 0..240 {
        tick(&mut w, 500, |_| true);
        assert!(!is_down(&w));
        for (now, then) in w.plan().splits.iter().zip(&before) {
            assert_eq!((&now.weights, now.serving), (&then.weights, then.serving), "at {} ms", w.clock);
        }
    }
}
