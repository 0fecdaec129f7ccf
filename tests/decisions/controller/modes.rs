//! Tests the modes with listed endpoints. The simulator's `kubernetes::tests::modes` has those with pods.

use crate::world::{World, checks, drain, payroll, provider_weight, reload_with_canary};
use tidegate_controller::{Candidate, DenialKind};
use tidegate_domain::Mode;
use tidegate_store::record::{decode_fleet, encode_fleet};

const EXPENSIVE_BELGIUM: (&str, &str) = ("costPerMillion: $0.18", "costPerMillion: $0.99");

fn in_mode(mode: Mode, edits: &[(&str, &str)]) -> Candidate {
    let rules = format!("mode: {mode}\n  minDwell: 20s");
    let mut all = vec![("minDwell: 30min", rules.as_str())];
    all.extend_from_slice(edits);
    payroll(&all)
}

fn observing() -> World {
    let mut w = World::new(in_mode(Mode::Observe, &[]));
    w.start();
    w.run(15_000);
    w
}

fn planned_at_aws(w: &World) -> u32 {
    provider_weight(&w.fleet(), &w.model().plan.unwrap(), w.provider("aws"))
}

#[test]
fn mode_survives_the_store() {
    for mode in Mode::ALL {
        let bytes = encode_fleet(&in_mode(mode, &[]).fleet);
        assert_eq!(decode_fleet(&bytes).unwrap().rules.mode, mode);
    }
}

#[test]
fn observed_outage_is_journalled_but_not_published_even_after_a_restart() {
    let mut w = observing();
    assert!(planned_at_aws(&w) > 0);
    w.kill("aws");
    w.until(10_000, "the plan leaves aws", |w| planned_at_aws(w) == 0);
    w.run(1_000);
    w.restart();
    w.run(5_000);
    assert!(w.published.is_empty());
    assert!(checks::all_invariants(&w).unwrap() >= 2);
}

#[test]
fn server_that_starts_in_another_mode_discards_the_assumed_plan() {
    let mut w = observing();
    w.kill("aws");
    w.until(10_000, "the plan leaves aws", |w| planned_at_aws(w) == 0);
    w.dead.clear();
    w.run(3_000);
    w.candidate = in_mode(Mode::Failover, &[]);
    w.restart();
    w.run(1_000);
    assert!(provider_weight(&w.fleet(), &w.published[0].plan, w.provider("aws")) > 0);
}

#[test]
fn drains_and_observing_exclude_each_other() {
    let denial = observing().command(drain("azure")).unwrap_err();
    assert!(denial.why.contains("only observes"), "{denial:?}");
    let mut w = World::settled(payroll(&[]));
    w.command(drain("azure")).unwrap();
    assert_eq!(w.reload(&in_mode(Mode::Observe, &[])).unwrap_err().kind, DenialKind::BadRequest);
}

#[test]
fn only_full_mode_leaves_a_region_for_its_price() {
    for mode in [Mode::Failover, Mode::Full] {
        let mut w = World::settled(in_mode(mode, &[]));
        let before = w.carried("gcp");
        w.reload(&in_mode(mode, &[EXPENSIVE_BELGIUM])).unwrap();
        w.run(60_000);
        assert_eq!(w.carried("gcp") == before, mode == Mode::Failover, "{mode}");
        assert_eq!(w.model().refused, 0);
    }
}

#[test]
fn fleet_without_proxies_needs_no_canary_once_they_could_have_reconnected() {
    let mut w = World::settled(payroll(&[]));
    let from = w.fleet().revision;
    let new = payroll(&[EXPENSIVE_BELGIUM]);
    assert_eq!(w.command(reload_with_canary(&new, from, Vec::new())).unwrap_err().kind, DenialKind::NoCanaryEdge);
    w.run(15_000);
    w.command(reload_with_canary(&new, from, Vec::new())).unwrap();
    assert_eq!(w.model().fleet.revision, new.fleet.revision);
}
