//! Tests findings other than verdicts: provider API overrides and probes, and lost gossip members.

use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;

fn settled() -> World {
    World::settled(payroll(&[]))
}
fn api_override(impaired: Option<bool>, duration: u64) -> OperatorCommand {
    OperatorCommand::ProviderApi { provider: "aws".to_owned(), impaired, duration: Millis(duration) }
}
fn findings(w: &World) -> Vec<String> {
    w.model().findings().into_iter().map(|f| format!("{} {} {}", f.kind, f.name, f.status)).collect()
}

/// Reports that all vantages are gossip members, except those whose name starts with one of `lost`.
fn lose_members(w: &mut World, lost: &[&str]) {
    let names = w.candidate.fleet.vantages.iter().map(|v| v.name.to_string());
    let members = names.filter(|name| !lost.iter().any(|prefix| name.starts_with(prefix))).collect();
    w.feed(vec![Input::Members(members)]);
}

#[test]
fn api_override_blocks_drains_and_expires() {
    let mut w = settled();
    w.run(40_000);
    let initial = w.carried("aws");
    assert!(initial > 0 && w.command(api_override(Some(true), 60_000)).unwrap().changed);
    w.run(1_000);
    assert_eq!(findings(&w), ["api aws in trouble"]);
    let denial = w.command(drain("aws")).unwrap_err();
    assert!(denial.kind == DenialKind::Unsafe && denial.why.contains("the API of aws is impaired"), "{denial:?}");
    w.run(56_000);
    let warns = |t: &&EventNotification| t.text.contains("override for the API of aws ends in");
    assert_eq!(w.notifications_of("alarm").into_iter().filter(warns).count(), 1);
    assert_eq!(w.model().override_ends(w.now().wall)["api_word"].map(|e| (e - w.now().wall).0 > 0), Some(true));
    w.run(6_000);
    assert!(findings(&w).is_empty());
    let (api_events, finding_events) = (w.notifications_of("api"), w.notifications_of("finding"));
    let texts: Vec<&str> = api_events.iter().map(|t| t.text.as_str()).collect();
    assert!(texts[0].starts_with("ann marked the API of aws as impaired until"), "{texts:?}");
    assert!(texts[1].starts_with("expiry ended the override for the API of aws"), "{texts:?}");
    assert_eq!(finding_events.len(), 2, "one event at the start, one at the end");
    w.command(drain("aws")).unwrap();
    w.until_empty(60_000, "aws");
    checks::all_invariants(&w).unwrap();
}

#[test]
fn api_override_survives_restart_and_can_be_cleared() {
    let mut w = settled();
    w.command(api_override(Some(true), 3_600_000)).unwrap();
    w.restart();
    w.run(10_000);
    assert_eq!(findings(&w), ["api aws in trouble"]);
    assert!(w.command(api_override(None, 1)).unwrap().changed);
    w.run(1_000);
    assert!(findings(&w).is_empty());
    assert!(!w.command(api_override(None, 1)).unwrap().changed, "no override to clear");
    checks::all_invariants(&w).unwrap();
}

#[test]
fn invalid_api_overrides_are_rejected() {
    let mut w = settled();
    let unknown =
        OperatorCommand::ProviderApi { provider: "awz".to_owned(), impaired: Some(true), duration: Millis(60_000) };
    assert_eq!(w.command(unknown).unwrap_err().kind, DenialKind::NotFound);
    for duration in [0, 8 * 86_400_000] {
        let denial = w.command(api_override(Some(true), duration)).unwrap_err();
        assert!(denial.kind == DenialKind::BadRequest && denial.remedy.contains("1s to 7d"), "{denial:?}");
    }
}

#[test]
fn probed_api_is_found_impaired_by_a_quorum() {
    let probed = "name: aws\nspec: { apiStatus: { url: \"https://api.aws.example/ping\" } }";
    let mut w = World::settled(payroll(&[("name: aws\nspec: {}", probed)]));
    let at = w.fleet().endpoints.len();
    for v in 2..8 {
        let mut report = w.report(v);
        report.sequence += 1_000;
        report.targets.push(TargetState::Failing);
        report.rtt.push(RttClass(15));
        assert_eq!(report.targets.len(), at + 1);
        w.feed(vec![Input::Report(report)]);
    }
    w.run(200);
    assert_eq!(findings(&w), ["api aws in trouble"]);
    let evidence = &w.model().findings()[0].evidence;
    assert!(evidence.starts_with("6 of 6 eligible probers outside it"), "{evidence}");
}

#[test]
fn lost_members_in_healthy_regions_indicate_a_partition() {
    let mut w = settled();
    w.run(20_000);
    let initial = w.plan();
    lose_members(&mut w, &[]);
    lose_members(&mut w, &["gcp-1"]);
    w.run(2_000);
    assert!(findings(&w).is_empty(), "a single lost prober may have died");
    w.run(60_000);
    lose_members(&mut w, &["gcp-1", "azure-2"]);
    w.run(2_000);
    assert!(findings(&w).is_empty(), "two probers lost a minute apart may both have died");
    lose_members(&mut w, &[]);
    w.run(2_000);
    lose_members(&mut w, &["gcp-1", "azure-1"]);
    w.run(2_000);
    assert_eq!(findings(&w), ["gossip of this server cut"]);
    let evidence = w.model().findings()[0].evidence.clone();
    assert_eq!(evidence, "2 of 8 probers are unreachable although their regions are healthy: azure-1, gcp-1");
    assert_eq!(w.plan(), initial, "nothing moves");
    w.run(61_000);
    assert!(w.model().alarms.iter().any(|a| a.alarm == Alarm::Partition), "{:?}", w.model().alarms);
    lose_members(&mut w, &[]);
    w.run(2_000);
    assert!(findings(&w).is_empty());
    checks::all_invariants(&w).unwrap();
}

#[test]
fn outage_is_not_a_partition() {
    let mut w = settled();
    w.run(20_000);
    lose_members(&mut w, &[]);
    w.kill("aws");
    w.run(3_000);
    lose_members(&mut w, &["aws"]);
    let cut = |w: &World| findings(w).iter().any(|f| f.starts_with("gossip"));
    for _ in 0..20 {
        w.run(1_000);
        assert!(!cut(&w), "{:?}", findings(&w));
    }
    // AWS recovers, and its probers rejoin some seconds after it is healthy.
    w.dead.clear();
    for _ in 0..12 {
        w.run(1_000);
        assert!(!cut(&w), "{:?}", findings(&w));
    }
}

/// The old host's clock was ahead, so its replacement has a lower incarnation.
#[test]
fn replaced_vantage_host_is_accepted_after_a_silence() {
    let mut w = settled();
    let ahead = IncomingReport { incarnation: 9, ..w.report(0) };
    w.feed(vec![Input::Report(ahead)]);
    let old = |w: &World| w.model().discarded_reports.get(&DiscardReason::Old).copied().unwrap_or(0);
    let before = old(&w);
    w.run(20_000);
    let refused = old(&w);
    assert!(refused >= before + 15, "a lower incarnation is rejected while it could be a stale report: {refused}");
    w.run(15_000);
    let last = old(&w);
    w.run(20_000);
    assert_eq!(old(&w), last, "nothing is refused any more");
}

#[test]
fn vantages_that_repeat_themselves_cause_no_cycles() {
    let mut w = settled();
    w.run(60_000);
    let before = w.model().cycles;
    w.run(20_000);
    let cycles = w.model().cycles - before;
    assert!((20..=30).contains(&cycles), "one a second, whatever is repeated: {cycles} in 20 s");
    w.kill("aws");
    let took = w.until_empty(5_000, "aws");
    assert!(took < 3_000, "changes are evaluated immediately: {took} ms");
}
