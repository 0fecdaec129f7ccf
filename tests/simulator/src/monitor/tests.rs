//! Checks that every checker is wired in: forged decisions are stored and published like a server's own, and the run
//! must report each violation.

use crate::fixtures::{assert_mentions, region, scenario_with, world_at};
use crate::run;
use crate::world::World;
use std::sync::Arc;
use tidegate_controller::{Effect, keys};
use tidegate_domain::{Bps, CycleInput, FreezeWindow, Millis, MoveKind, Plan, Weight};
use tidegate_store::record::{
    CommittedPlan, Entry, EntryBody, MoveSummary, chunk, chunk_input, encode_committed_plan, encode_entry, output_hash,
};
use tidegate_store::{Op, Store, Txn, Urgency};

const ALONE: &str = "server: aws/eu-central-1";
const SEVERAL: &str = "servers: [aws/eu-central-1, azure/westeurope, gcp/europe-west4]";

/// A forged decision.
struct Forged {
    input: CycleInput,
    plan: Plan,
    kind: MoveKind,
    /// Whether its moves are recorded.
    recorded: bool,
}

impl Forged {
    /// Sets the weights of the first class at the first client group, in basis points.
    fn set_weights(&mut self, weights: &[(&str, u64)]) {
        let weight = |(name, share): &(&str, u64)| Weight {
            region: region(&self.input.fleet, name),
            share: Bps::clamped(*share),
        };
        let mut weights: Vec<Weight> = weights.iter().map(weight).collect();
        weights.sort_by_key(|w| w.region);
        self.plan.splits[0].weights = weights;
    }
}

/// Forges a decision `after` the last cycle, stores it as the controller does, and publishes it.
fn decide(world: &mut World, after: Millis, change: impl FnOnce(&mut Forged)) {
    let server = world.leader();
    let model = world.servers[server].controller.model().unwrap();
    let last = world.store.committed().unwrap().unwrap();
    let (mut decision, mut input) = world.store.decided(last.decision).unwrap().unwrap();
    (input.state, input.now) = ((*model.state).clone(), model.cycled + after);
    input.view.reports.clone_from(&model.reports);
    for report in input.view.reports.iter_mut().flatten() {
        report.arrived = input.now;
    }
    let mut forged = Forged { input, plan: last.plan.clone(), kind: MoveKind::Voluntary, recorded: true };
    change(&mut forged);
    let Forged { input, plan, kind, recorded } = forged;
    let moved = plan.splits.iter().filter(|s| recorded && last.plan.split(s.class, s.group) != Some(s));
    let summary = |s: &tidegate_domain::ClassSplit| MoveSummary {
        class: input.fleet.class_name(s.class),
        group: input.fleet.groups[s.group.at()].name.clone(),
        kind,
        share: Bps::ZERO,
        why: String::new(),
    };
    decision.moves = moved.map(summary).collect();
    (decision.id, decision.generation) = (decision.id + 1, last.generation + 1);
    decision.output_hash = output_hash(&tidegate_planner::cycle(&input));
    let parts = chunk_input(&input).unwrap();
    decision.input = parts.root;
    let (id, generation) = (decision.id, decision.generation);
    let committed = CommittedPlan { generation, decision: id, plan, ..last };
    let body = chunk(&encode_committed_plan(&committed)).unwrap();
    for (_, blob) in parts.blobs.into_iter().chain(body.blobs) {
        world.store.memory.put_blob(&blob, Urgency::Ordinary).unwrap();
    }
    let entry = Entry::following(&world.store.end().unwrap(), decision.at, EntryBody::Decision(decision));
    let puts = [
        (keys::journal(entry.sequence), encode_entry(&entry)),
        (keys::decision(id), entry.sequence.to_be_bytes().to_vec()),
        (keys::END.to_owned(), keys::encode_end(&entry.link())),
        (keys::PLAN.to_owned(), body.root.0.to_vec()),
    ];
    let ops = puts.into_iter().map(|(key, value)| Op::put(&key, value)).collect();
    assert!(world.store.transact(Txn::of(ops)).unwrap().succeeded);
    publish(world, committed.plan, generation, id);
}

fn publish(world: &mut World, plan: Plan, generation: u64, decision: u64) {
    let (server, fleet) = (world.leader(), Arc::clone(&world.fleet));
    world.effect(server, Effect::Publish { fleet, plan: Arc::new(plan), generation, decision }).unwrap();
}

/// The violations of a run after it has been tampered with.
fn violations(servers: &str, tamper: impl FnOnce(&mut World)) -> Vec<String> {
    let scenario = scenario_with(&format!("lasts: 40s, {servers}, expect: {{ falseVerdicts: 0 }}"));
    let mut world = world_at(&scenario, 1, scenario.spec.lasts.0);
    tamper(&mut world);
    run::outcome(&scenario, &mut world, 1).broken
}

/// A mutation of a decision.
type Change = fn(&mut Forged);

/// A step that any kind of move may make: from 60 % aws and 40 % gcp, a tenth goes to azure.
fn good(forged: &mut Forged) {
    forged.set_weights(&[("aws/eu-central-1", 5_000), ("gcp/europe-west4", 4_000), ("azure/westeurope", 1_000)]);
}

#[test]
fn violations_are_reported_with_one_or_several_servers() {
    let bad: [(&str, Change); 8] = [
        ("I6: payroll/eu at gcp/europe-west1 for edge-de", |f| {
            f.set_weights(&[("aws/eu-central-1", 5_000), ("gcp/europe-west4", 4_000), ("gcp/europe-west1", 1_000)]);
        }),
        ("I8: aws/eu-central-1 carries", |f| {
            let whole = Weight { region: region(&f.input.fleet, "aws/eu-central-1"), share: Bps::FULL };
            f.plan.splits.iter_mut().filter(|s| !s.weights.is_empty()).for_each(|s| s.weights = vec![whole]);
        }),
        ("I8: payroll/eu at edge-de: gcp gets 7000 of 10,000", |f| {
            f.set_weights(&[("aws/eu-central-1", 3_000), ("gcp/europe-west4", 7_000)]);
        }),
        ("I9: payroll/eu at edge-de: changes, but the decision records no move", |f| {
            good(f);
            f.recorded = false;
        }),
        ("I9: payroll/eu at edge-de: a safety move that nothing forces", |f| {
            good(f);
            f.kind = MoveKind::Safety;
        }),
        ("I13: payroll/eu at edge-de: an economic move to azure/westeurope", |f| {
            good(f);
            f.kind = MoveKind::Economic;
            f.input.view.reports.fill(None);
        }),
        ("I14: payroll/eu at edge-de has no routes any more", |f| drop(f.plan.splits.remove(0))),
        ("I16: payroll/eu at edge-de: economic move in a freeze window", |f| {
            good(f);
            f.kind = MoveKind::Economic;
            let (from, until) = (f.input.view.wall, f.input.view.wall + Millis(1));
            let window = FreezeWindow { from, until, reason: String::new() };
            Arc::make_mut(&mut f.input.fleet).rules.freeze.push(window);
        }),
    ];
    for servers in [ALONE, SEVERAL] {
        for kind in [MoveKind::Voluntary, MoveKind::Economic] {
            let valid = |f: &mut Forged| {
                good(f);
                f.kind = kind;
            };
            assert_eq!(violations(servers, |world| decide(world, Millis(0), valid)), Vec::<String>::new(), "{servers}");
        }
        for (fragment, change) in bad {
            let found = violations(servers, |world| decide(world, Millis(0), change));
            assert!(found.iter().any(|s| s.contains(fragment)), "{servers}: {fragment}: {found:?}");
        }
    }
}

#[test]
fn i10_economic_move_within_dwell_time_is_reported() {
    for servers in [ALONE, SEVERAL] {
        let found = violations(servers, |world| {
            decide(world, Millis(0), good);
            decide(world, Millis(60_000), |f| {
                f.set_weights(&[("aws/eu-central-1", 4_000), ("gcp/europe-west4", 4_000), ("azure/westeurope", 2_000)]);
                f.kind = MoveKind::Economic;
            });
        });
        let fragment = "I10: payroll/eu at edge-de: an economic move within the dwell time";
        assert!(found.len() == 1 && found[0].contains(fragment), "{servers}: {found:?}");
    }
}

#[test]
fn i19_moves_that_undo_each_other_are_reported() {
    for servers in [ALONE, SEVERAL] {
        let found = violations(servers, |world| {
            for step in 0..6 {
                let back: Change = |f| f.set_weights(&[("aws/eu-central-1", 6_000), ("gcp/europe-west4", 4_000)]);
                decide(world, Millis(step * 10_000), if step % 2 == 0 { good } else { back });
            }
        });
        assert!(found.len() == 1 && found[0].contains("I19: payroll/eu made 5 "), "{servers}: {found:?}");
    }
}

#[test]
fn uncommitted_or_regressing_plans_are_reported() {
    let last = |world: &World| world.store.committed().unwrap().unwrap();
    for servers in [ALONE, SEVERAL] {
        let found = violations(servers, |world| {
            let CommittedPlan { mut plan, generation, decision, .. } = last(world);
            plan.splits[0].weights.pop();
            publish(world, plan, generation, decision);
        });
        assert!(found.iter().any(|s| s.contains("I11: generation 1 was published")), "{servers}: {found:?}");
    }
    let found = violations(ALONE, |world| {
        decide(world, Millis(0), good);
        let CommittedPlan { plan, generation, decision, .. } = last(world);
        publish(world, plan.clone(), generation - 1, decision);
        publish(world, plan, generation + 1, decision + 1);
    });
    for fragment in ["I2: generation 1, decided under term 1, was published", "I12: decision 3 is not stored"] {
        assert_mentions(&found, fragment);
    }
}
