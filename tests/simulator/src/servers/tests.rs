//! Several servers in virtual time: their guarantees hold, and each checker trips when it should.

use crate::fixtures::{self, unmet, world_at};
use crate::run::{self, Outcome};
use crate::scenario::Scenario;
use crate::units::SECOND;
use crate::world::World;
use std::path::Path;
use std::sync::Arc;

const TEXT: &str = "apiVersion: tidegate/v1
kind: Scenario
name: several
spec:
  about: for tests
  lasts: 65s
  servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]
  network: { delay: 1ms..4ms, jitter: 1ms, loss: 0.1 % }
  faults: [ FAULTS ]
  expect: { falseVerdicts: 0, falseFindings: 0, needlessMoves: 0, drivenWithin: 3s, movedWithin: 8s }
";

const SERVERS: &str = "servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]";

/// The scenario with these faults, after replacing the text `from` by `to`.
fn edited(faults: &str, from: &str, to: &str) -> anyhow::Result<Scenario> {
    Scenario::parse(&TEXT.replace("FAULTS", faults).replace(from, to), Path::new("several.yaml"))
}

fn scenario(faults: &str) -> Scenario {
    Scenario::parse(&TEXT.replace("FAULTS", faults), Path::new("several.yaml")).unwrap()
}

fn play(faults: &str, seed: u64) -> Outcome {
    fixtures::play(&scenario(faults), seed)
}

/// Runs a scenario, applying `change` to the world before the first fault. Returns the world and its violations.
fn run_with_change(faults: &str, seed: u64, change: fn(&mut World)) -> (World, String) {
    let scenario = scenario(faults);
    let mut world = world_at(&scenario, seed, 30 * SECOND);
    change(&mut world);
    world.run_until(scenario.spec.lasts.0).unwrap();
    let output = world.monitor.violations.join("; ");
    (world, output)
}

#[test]
fn crashed_leader_is_replaced_without_moving_traffic() {
    let crash = "{ at: 35s, lasts: 10s, what: crash, of: driver }";
    for seed in 0..3 {
        let outcome = play(crash, seed);
        assert_eq!((outcome.broken, outcome.moves), (vec![], 0), "seed {seed}");
        let waited = outcome.leader_changes[0];
        assert_eq!(outcome.leader_changes.len(), 1, "seed {seed}");
        assert!(waited > SECOND, "the election must wait for a heartbeat timeout: {waited} ns");
    }
    assert_eq!(play(crash, 7).hash, play(crash, 7).hash, "one seed gives one trace");
}

#[test]
fn edges_leave_the_leaders_failed_provider_in_time() {
    for (seed, how) in ["refuse", "hang", "black-hole"].into_iter().enumerate() {
        let outcome =
            play(&format!("{{ at: 35s, lasts: 25s, what: down, of: driver-provider, how: {how} }}"), seed as u64);
        assert_eq!((outcome.broken, outcome.losses.len(), outcome.leader_changes.len()), (vec![], 1, 1), "{how}");
        assert!(outcome.losses[0].found.is_some(), "{how}: the outage must get a verdict");
    }
}

/// A store request takes up to 200 ms here: to the store's leader, then to a majority.
#[test]
fn distant_servers_fail_over_in_time_and_keep_their_edges() {
    let far = |faults: &str| edited(faults, "delay: 1ms..4ms", "delay: 40ms..50ms").unwrap();
    for seed in 0..3 {
        let scenario = far("{ at: 35s, lasts: 20s, what: down, of: driver-provider, how: hang }");
        let outcome = fixtures::play(&scenario, seed);
        assert_eq!((outcome.broken, outcome.leader_changes.len()), (vec![], 1), "seed {seed}");
    }
    // All servers stay up while new plans are published.
    let scenario = far("{ at: 35s, lasts: 15s, what: down, of: gcp/us-east4, how: refuse }");
    let mut world = world_at(&scenario, 1, 30 * SECOND);
    let generation = |world: &World| world.servers[0].controller.model().map_or(0, |model| model.generation);
    let before = generation(&world);
    for tenth in 300..650 {
        world.run_until(tenth * SECOND / 10).unwrap();
        let behind = world.servers.iter().position(|server| server.io.elsewhere.lag_persists);
        assert_eq!(behind, None, "after {} ms", tenth * 100);
    }
    assert!(generation(&world) > before, "no new plan was published, so follower lag was not tested");
}

#[test]
fn a_store_that_stalls_for_two_seconds_moves_nothing() {
    let outcome = play("{ at: 35s, lasts: 2s, what: store-stall, of: server }", 1);
    assert_eq!((outcome.broken, outcome.moves), (vec![], 0));
    let full = play("{ at: 35s, lasts: 20s, what: store-full, of: server }", 1);
    assert_eq!((full.broken, full.moves), (vec![], 0), "the current plan stays in use");
}

/// A paused leader writes after it is replaced. The I2 checker must fail if the store ignores compare-and-set.
#[test]
fn i2_store_accepting_late_writes_trips() {
    let pause = "{ at: 35s, lasts: 8s, what: pause, of: driver }";
    for seed in 0..6 {
        let (world, output) = run_with_change(pause, seed, |_| {});
        assert_eq!(output, "", "seed {seed}");
        // The seed picks the store call at which the leader pauses. If none came, it never paused.
        if world.monitor.terms.late == 0 {
            continue;
        }
        assert!(world.monitor.terms.newest >= 2, "seed {seed}: another took over");
        let (_, output) = run_with_change(pause, seed, |world| world.store.ignore_compares = true);
        return assert!(output.contains("I2: term 1 had a write accepted"), "seed {seed}: {output}");
    }
    panic!("no leader resumed with a pending write");
}

/// Some servers lose the store while the others move traffic. Then the others die and the edges reconnect.
#[test]
fn i2_edges_accepting_older_plans_trip() {
    for second in ["at: 46s, lasts: 10s, what: crash", "at: 32s, lasts: 30s, what: store-away, how: refuse"] {
        let faults = format!(
            "{{ at: 32s, lasts: 30s, what: store-away, of: server-1, how: refuse }}, {{ {second}, of: server-2 }},
    {{ at: 38s, lasts: 25s, what: down, of: gcp/us-east4, how: refuse }}, {{ at: 46s, lasts: 10s, what: crash, of: server-3 }}"
        );
        let (_, output) = run_with_change(&faults, 1, |_| {});
        assert_eq!(output, "", "a server that cannot confirm that its plan is current must not serve it to edges");
        let (_, output) = run_with_change(&faults, 1, |world| world.monitor.terms.trusts_stale_state = true);
        assert!(output.contains("I2: an edge goes from generation"), "{output}");
    }
}

#[test]
fn needless_moves_and_long_leaderless_time_are_reported() {
    let scenario = edited("{ at: 50s, lasts: 5s, what: crash, of: driver }", "3s", "1s").unwrap();
    let mut world = world_at(&scenario, 1, 40 * SECOND);
    let fleet = Arc::clone(&world.fleet);
    assert_eq!(world.monitor.unmet(&fleet, 0), Vec::<String>::new());
    let mut other = (**world.monitor.plan.as_ref().unwrap()).clone();
    other.splits[0].weights.rotate_left(1);
    world.monitor.plan(&fleet, &Arc::new(other), 40 * SECOND);
    assert!(unmet(&world).contains("1 moves before any location had a fault, expected at most 0"), "{}", unmet(&world));
    world.run_until(60 * SECOND).unwrap();
    assert!(unmet(&world).contains("from 50 s there was no leader for"), "{}", unmet(&world));
}

/// A leader cut off from the store is replaced, and becomes a follower when it reconnects.
#[test]
fn leader_cut_off_from_store_is_replaced_and_rejoins_as_follower() {
    for what in ["store-away, how: refuse", "store-away, how: hang", "mute", "deaf"] {
        let fault = format!("{{ at: 35s, lasts: 12s, what: {what}, of: driver }}");
        let (world, output) = run_with_change(&fault, 3, |_| {});
        assert_eq!(output, "", "{what}");
        let leaders = world.servers.iter().filter(|s| s.controller.is_leader()).count();
        assert_eq!((leaders, world.monitor.terms.newest), (1, 2), "{what}");
        assert_eq!(world.monitor.unmet(&world.fleet, 0), Vec::<String>::new(), "{what}");
    }
}

#[test]
fn invalid_multi_server_file_explains_the_fix() {
    let refused = |from: &str, to: &str| {
        let read = edited("{ at: 35s, lasts: 1s, what: crash, of: driver }", from, to);
        let run = read.and_then(|s| run::run(&s, &run::fleet(&s)?, 0, false));
        run.map_or_else(|error| format!("{error:#}"), |_| String::new())
    };
    let crash = "what: crash, of: driver";
    for (from, to, fragment) in [
        ("  servers: [", "  server: aws/eu-central-1\n  servers: [", "write `server` for one, or `servers` for"),
        (SERVERS, "servers: [aws/eu-central-1]", "2 to 9 regions"),
        ("gcp/europe-west4]", "gcp/mars]", "spec.servers: the fleet has no region `gcp/mars`"),
        ("65s", "65s\n  members: [gcp/mars, gcp/us-east4, azure/eastus]", "spec.members: the fleet has no"),
        ("of: driver", "of: server-4", "with `servers`, also server-1 and so on"),
        (crash, "what: errs, share: 9 %, of: driver-provider", "does not fit `of: driver-provider`"),
        (crash, "what: store-stall, of: server-1", "does not fit `of: server-1`: it applies to `server`"),
    ] {
        let output = refused(from, to);
        assert!(output.contains(fragment) && output.contains("several.yaml"), "{to}: {output}");
    }
    let error = edited("", SERVERS, "server: azure/westeurope").unwrap_err();
    assert!(format!("{error:#}").contains("spec.expect.drivenWithin: needs several `servers`"), "{error:#}");
}

#[test]
fn unmoved_weight_is_late_only_if_a_server_could_act() {
    let down = "{ at: 40s, lasts: 12s, what: down, of: gcp/us-east4, how: refuse }";
    let crashes = (1..=3).map(|n| format!(", {{ at: 38s, lasts: 16s, what: crash, of: server-{n} }}"));
    let (world, _) = run_with_change(&(down.to_owned() + &crashes.collect::<String>()), 1, |_| {});
    assert!(!unmet(&world).contains("removed never"), "{}", unmet(&world));
    let (mut world, _) = run_with_change(down, 1, |_| {});
    world.monitor.losses.iter_mut().for_each(|loss| loss.moved = None);
    assert!(unmet(&world).contains("removed never"), "{}", unmet(&world));
}
