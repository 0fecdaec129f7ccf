//! Unit tests of the transitions and aggregates. The planner's tests cover whole evaluations.

use crate::aggregate::{RegionCounts, provider_health};
use crate::transition::{PRESUMED_HEALTHY, step};
use crate::votes::tally::VoteOutcome;
use tidegate_domain::{EndpointHealth, Health, Millis, Mono, ServiceIx};

const DOWN: VoteOutcome = VoteOutcome::Down { strong: false };
const UP_AFTER: Millis = Millis(4_500);

fn at(ms: u64) -> Mono {
    Mono(1_000_000_000_000) + Millis(ms)
}
fn was(health: Health, since: u64, healthy_since: Option<Mono>) -> EndpointHealth {
    EndpointHealth { health, since: at(since), healthy_since, recoveries: 0 }
}

#[test]
fn first_verdict_has_no_delay() {
    for (outcome, health) in [
        (VoteOutcome::Healthy, Health::Healthy),
        (VoteOutcome::Slow, Health::Degraded),
        (DOWN, Health::Down),
        (VoteOutcome::NoQuorum, Health::Unknown),
    ] {
        assert_eq!(step(&EndpointHealth::default(), outcome, at(0), UP_AFTER).health, health);
    }
}

#[test]
fn unknown_after_down_keeps_the_recovery_delay() {
    let unknown = step(&was(Health::Down, 0, None), VoteOutcome::NoQuorum, at(1), UP_AFTER);
    assert_eq!((unknown.health, unknown.healthy_since), (Health::Unknown, None));
    let back = step(&was(Health::Unknown, 1, None), VoteOutcome::Healthy, at(2), UP_AFTER);
    assert_eq!((back.health, back.healthy_since, back.wake), (Health::Unknown, Some(at(2)), Some(at(4_502))));
    let recovered = step(&was(Health::Unknown, 1, Some(at(2))), VoteOutcome::Healthy, at(4_502), UP_AFTER);
    assert_eq!(recovered.health, Health::Healthy);
}

#[test]
fn unknown_after_healthy_recovers_immediately() {
    let unknown = step(&was(Health::Healthy, 0, None), VoteOutcome::NoQuorum, at(1), UP_AFTER);
    assert_eq!((unknown.health, unknown.healthy_since), (Health::Unknown, Some(PRESUMED_HEALTHY)));
    let back = step(&was(Health::Unknown, 1, Some(PRESUMED_HEALTHY)), VoteOutcome::Healthy, at(2), UP_AFTER);
    assert_eq!(back.health, Health::Healthy);
}

#[test]
fn unconfirmed_failure_keeps_down_but_makes_nothing_down() {
    let after = |health| step(&was(health, 0, None), VoteOutcome::Unconfirmed, at(1), UP_AFTER).health;
    assert_eq!([Health::Down, Health::Healthy].map(after), [Health::Down, Health::Unknown]);
}

#[test]
fn interruption_restarts_the_recovery_delay() {
    let down = was(Health::Down, 0, Some(at(100)));
    assert_eq!(step(&down, DOWN, at(200), UP_AFTER).healthy_since, None);
    assert_eq!(step(&down, VoteOutcome::Slow, at(200), UP_AFTER).healthy_since, None);
    assert_eq!(step(&down, VoteOutcome::Slow, at(4_500), UP_AFTER).health, Health::Degraded);
}

#[test]
fn shared_region_is_down_only_if_two_services_are() {
    let region_health = |healths: &[(u32, Health)]| {
        let mut c = RegionCounts::default();
        for (s, h) in healths {
            c.add(ServiceIx(*s), *h, 1);
        }
        c.health()
    };
    use Health::{Degraded, Down, Healthy, Unknown};
    for (healths, expected) in [
        (vec![], Healthy),
        (vec![(0, Down), (0, Down)], Down),
        (vec![(0, Down), (0, Healthy)], Healthy),
        (vec![(0, Down), (0, Unknown)], Unknown),
        (vec![(0, Down), (0, Degraded)], Degraded),
        (vec![(0, Down), (0, Down), (0, Down), (0, Healthy), (0, Healthy)], Down),
        // Service 0 is broken there, but the region is not, because service 1 is healthy.
        (vec![(0, Down), (0, Down), (0, Down), (1, Healthy), (1, Healthy)], Healthy),
        (vec![(0, Down), (0, Down), (0, Down), (1, Down), (1, Healthy)], Down),
        (vec![(0, Unknown), (0, Unknown), (0, Healthy)], Unknown),
    ] {
        assert_eq!(region_health(&healths), expected, "{healths:?}");
    }
}

#[test]
fn provider_is_down_when_two_or_all_regions_are() {
    use Health::{Degraded, Down, Healthy, Unknown};
    for (regions, expected) in [
        (vec![], Healthy),
        (vec![Down], Down),
        (vec![Down, Healthy], Healthy),
        (vec![Down, Down, Healthy, Healthy], Down),
        (vec![Down, Unknown], Unknown),
        (vec![Unknown, Healthy, Healthy], Healthy),
        (vec![Degraded, Down], Degraded),
    ] {
        assert_eq!(provider_health(regions.iter().copied(), false), expected, "{regions:?}");
    }
}

#[test]
fn documented_actions_are_those_of_the_table() {
    use crate::actions::{Action, LocationStatus};
    let page = include_str!("../../../docs/concepts/detection.md");
    let wording = |action: &Action| match action {
        Action::LeaveAtOnce => "leave at once",
        Action::LeaveInSteps => "leave in steps",
        Action::Receive => "receive traffic",
        Action::ReceiveOverflow => "receive overflow",
        Action::RemoveEndpoints => "remove endpoints",
    };
    use LocationStatus::{Degraded, Down, Healthy, Held, Unknown, Unreachable};
    for status in [Healthy, Degraded, Unknown, Unreachable, Held, Down] {
        let row = page.lines().find(|line| line.starts_with(&format!("| {status:?} |"))).unwrap();
        let actions: Vec<&str> = status.actions().iter().map(wording).collect();
        let expected = if actions.is_empty() { "none".to_owned() } else { actions.join(", ") };
        assert!(row.ends_with(&format!("| {expected} |")), "{row}");
    }
}
