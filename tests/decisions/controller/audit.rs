//! Tests what the journal keeps for auditors, and that a narrowing gets into a full store.

use crate::world::store::StoreFault;
use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::record::*;

fn wider() -> Candidate {
    payroll(&[("permitted: [US]", "permitted: [US, SG]")])
}

/// The events that record widenings.
fn widenings(w: &World) -> Vec<Event> {
    let events = w.sim_store.entries().into_iter().filter_map(|entry| match entry.body {
        EntryBody::Event(event) => Some(event),
        EntryBody::Decision(_) => None,
    });
    events.filter(|event| matches!(event.kind, EventKind::Audit(AuditRecord::Widened { .. }))).collect()
}

#[test]
fn widening_is_journaled_with_its_author_even_if_only_a_canary_gets_it() {
    let name = "edge-de-1".to_owned();
    let edge = ConnectedEdge { name: name.clone(), group: "edge-de".to_owned(), ..ConnectedEdge::default() };
    let canary = RolloutMode::Canary { named: Some(name.clone()), edges: vec![edge] };
    for (mode, canary_edge) in [(RolloutMode::All, None), (canary, Some(name))] {
        let mut w = World::settled(payroll(&[]));
        w.edges = true;
        w.run(6_000);
        let changes = vec!["payroll/us-ca may be served in SG".to_owned()];
        let from = w.model().fleet.revision;
        let options = ReloadCommand { from, mode, widenings: changes.clone(), accept_gap: true, ..Default::default() };
        w.command(reload_with(&wider(), ReloadCommand { dry_run: true, ..options.clone() })).unwrap();
        assert!(widenings(&w).is_empty());

        w.command(reload_with(&wider(), options)).unwrap();
        let [event] = widenings(&w).try_into().unwrap();
        let revision = wider().fleet.revision.to_string();
        assert_eq!(event.kind, EventKind::Audit(AuditRecord::Widened { revision, changes, canary_edge }));
        let rollout = w.sim_store.rollout().unwrap();
        assert_eq!((event.subject, event.reason), (rollout.by, rollout.reason));
    }
}

#[test]
fn narrowing_uses_the_reserve_of_a_full_store_and_a_widening_does_not() {
    let mut w = World::settled(payroll(&[]));
    w.fault(StoreFault::Full);
    let options = ReloadCommand { from: w.model().fleet.revision, accept_gap: true, ..Default::default() };
    assert_eq!(w.command(reload_with(&wider(), options.clone())).unwrap_err().kind, DenialKind::Full);

    let narrower = payroll(&[("permitted: [SG, US, DE, NL]", "permitted: [SG, US, DE]")]);
    w.command(reload_with(&narrower, ReloadCommand { is_narrowing: true, ..options })).unwrap();
    assert_eq!(w.sim_store.committed().unwrap().fleet, narrower.fleet.revision);
}

#[test]
fn recorded_plan_is_checked_against_the_fleet_and_policy_of_its_input() {
    let w = World::settled(payroll(&[]));
    let model = w.model();
    let plan = w.plan();
    let state = PlannerState::default();
    let view = Observations::default();
    let mut input = CycleInput { fleet: model.fleet, mask: model.mask, state, view, now: Mono(0) };
    assert!(recorded_plan::residency_violations(&input, &plan).is_empty());

    let permitting = input.fleet.clone();
    let deny = Deny { country: Jurisdiction::new("DE").unwrap(), scope: Some("payroll/eu".to_owned()) };
    input.fleet = permitting.restricted(&input.mask, &[deny]).into();
    let violations = recorded_plan::residency_violations(&input, &plan);
    assert!(violations.contains(&"payroll/eu was served by the edges of edge-de in DE".to_owned()), "{violations:?}");
    assert!(violations.contains(&"payroll/eu was routed to aws/eu-central-1 in DE".to_owned()), "{violations:?}");

    input.fleet = permitting;
    input.mask = PolicyMask::default().into();
    assert!(!recorded_plan::residency_violations(&input, &plan).is_empty(), "a policy without answers denies all");
}
