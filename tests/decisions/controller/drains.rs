//! Drains by several operators, endpoint drains, break-glass, and what the live state says about a loss.

use crate::world::*;
use std::sync::Arc;
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_planner::GapKind;

/// Open for the whole of every test.
const FREEZE: (&str, &str) =
    ("  # freeze:", "  freeze: [{ from: 2020-01-01T00:00:00Z, until: 2040-01-01T00:00:00Z, reason: payday }]\n  #");
const HOST: &str = "payroll-aws-eu-central-1-0";

fn by(w: &mut World, operator: &str, command: OperatorCommand) -> Result<CommandReply, Denial> {
    let ticket = 1_000 + w.answers.len() as u64;
    w.feed(vec![Input::Command {
        ticket: Ticket(ticket),
        by: operator.to_owned(),
        reason: "work".to_owned(),
        command,
    }]);
    w.until(2_000, "answered", |w| w.answers.contains_key(&ticket));
    w.answers[&ticket].clone()
}

fn break_glass(location: &str) -> OperatorCommand {
    OperatorCommand::Drain(DrainCommand { location: location.to_owned(), break_glass: true, ..Default::default() })
}

fn owners(w: &World) -> Vec<String> {
    w.model().intents.drains.iter().map(|d| d.by.0.clone()).collect()
}

fn last_event(w: &World, kind: &str) -> String {
    w.notifications_of(kind).last().unwrap().text.clone()
}

/// Two clouds with two probers each, no site outside them, and every rule that could refuse a drain.
fn two_clouds() -> Candidate {
    let doc = |kind: &str, name: &str, spec: &str| {
        format!("---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {spec}\n")
    };
    let class = |name: &str, permitted: &str| {
        format!(
            "{{ name: {name}, permitted: {permitted}, match: {{ header: {{ name: x-class, value: {name} }} }}, \
             clientCanSet: false, priority: 0, demand: {{ edge: 10 rps }}, providerShareMax: 60 %, migrationCost: $0 }}"
        )
    };
    let mut text =
        doc("Area", "eu", "{ rings: [[eu]] }") + &doc("ClientGroup", "edge", "{ area: eu, jurisdiction: DE }");
    for (i, (cloud, country)) in [("one", "DE"), ("two", "NL")].into_iter().enumerate() {
        let region =
            format!("{{ jurisdiction: {country}, area: eu, capacity: 100 rps, costPerMillion: $0.{} }}", i + 1);
        text += &(doc("Provider", cloud, "{}") + &doc("Region", &format!("{cloud}/a"), &region));
        for n in 0..2 {
            let vantage = format!("{{ region: {cloud}/a, gossip: \"127.0.0.1:70{i}{n}\" }}");
            text += &doc("Vantage", &format!("{cloud}-{n}"), &vantage);
            let reference = format!("{{ address: \"127.0.0.2:71{i}{n}\", network: net-{i}{n} }}");
            text += &doc("Reference", &format!("ref-{i}{n}"), &reference);
        }
    }
    let freeze = "[{ from: 2020-01-01T00:00:00Z, until: 2040-01-01T00:00:00Z, reason: payday }]";
    text += &doc("Rules", "rules", &format!("{{ minRegionsOn: 2, freeze: {freeze} }}"));
    let service = format!(
        "{{ listener: {{ name: public, address: 127.0.0.1, port: 7200 }}, domains: [web.test], \
         routes: [{{ prefix: /, timeout: 2s, perTryTimeout: 500ms, retries: 1 }}], \
         healthCheck: {{ http: {{ path: / }}, interval: 500ms, timeout: 400ms, unhealthyAfter: 2, healthyAfter: 3 }}, \
         classes: [{}, {}], \
         endpoints: [{{ region: one/a, host: 127.0.0.1, port: 7301 }}, {{ region: two/a, host: 127.0.0.1, port: 7302 }}] }}",
        class("eu", "[DE, NL]"),
        class("de", "[DE]")
    );
    text += &doc("Service", "web", &service);
    let loaded =
        tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)]).unwrap_or_else(|e| panic!("{e}"));
    let bundle = policy::Bundle::compile(loaded.policy).unwrap();
    Candidate { fleet: Arc::new(loaded.fleet), bundle: Arc::new(bundle), sources: loaded.sources }
}

#[test]
fn each_operators_drain_holds_until_it_ends() {
    let mut w = World::settled(payroll(&[]));
    let endless = by(&mut w, "bob", drain("aws")).unwrap();
    let short = by(&mut w, "anna", drain_for("aws", Some(Millis(15_000)))).unwrap();
    assert!(short.id != endless.id && short.messages.last().unwrap().contains("by bob, with no end"), "{short:?}");
    w.restart();
    assert_eq!(owners(&w), ["bob", "anna"]);
    w.until(16_000, "anna's drain expires", |w| owners(w) == ["bob"]);
    w.until_empty(30_000, "aws");

    let refused = by(&mut w, "anna", restore("aws")).unwrap_err();
    assert!(refused.kind == DenialKind::Covered && refused.remedy.contains("aws --owner bob"), "{refused:?}");
    by(&mut w, "anna", drain("aws")).unwrap();
    let messages = by(&mut w, "anna", restore("aws")).unwrap().messages;
    assert!(messages[1].starts_with(&format!("remains: drain #{}", endless.id)), "{messages:?}");
    assert_eq!((messages[2].as_str(), owners(&w)), ("aws stays drained", vec!["bob".to_owned()]));

    let owner = DrainOwner::Named("bob".to_owned());
    let lift = RestoreCommand { location: "aws".to_owned(), owner, ..Default::default() };
    by(&mut w, "anna", OperatorCommand::Restore(lift)).unwrap();
    assert_eq!(last_event(&w, "restore"), format!("anna restored aws, ending drain {} by bob: work.", endless.id));
    w.until(30_000, "aws serves again", |w| w.carried("aws") > 0);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn operators_whose_long_names_start_alike_own_separate_drains() {
    let mut w = World::settled(payroll(&[]));
    let [anna, bob] = ["anna", "bob"].map(|name| format!("oidc:{}.{name}", "x".repeat(80)));
    by(&mut w, &bob, drain("aws")).unwrap();
    assert_eq!(by(&mut w, &anna, restore("aws")).unwrap_err().kind, DenialKind::Covered);

    let command = RestoreCommand { location: "aws".to_owned(), owner: DrainOwner::Named(bob), ..Default::default() };
    by(&mut w, &anna, OperatorCommand::Restore(command)).unwrap();
    assert!(owners(&w).is_empty());
}

#[test]
fn pause_does_not_shorten_another_operators() {
    let mut w = World::settled(payroll(&[]));
    let pause = |duration| OperatorCommand::Automation { pause: true, safety: false, economic: true, duration };
    by(&mut w, "bob", pause(None)).unwrap();
    let reply = by(&mut w, "anna", pause(Some(Millis(1_000)))).unwrap();
    assert!(!reply.changed && reply.messages[0].contains("until resumed, by bob"), "{reply:?}");
    w.run(2_000);
    assert!(!w.model().intents.automation.economic.is_on(w.now().wall));
    for empty in [pause(Some(Millis(0))), drain_for("aws", Some(Millis(0))), drain_for("aws", Some(Millis(u64::MAX)))] {
        assert_eq!(w.command(empty).unwrap_err().kind, DenialKind::BadRequest);
    }
}

#[test]
fn break_glass_drains_in_a_freeze_in_one_step_and_is_audited() {
    let mut w = World::settled(payroll(&[FREEZE]));
    let refused = w.command(drain("aws")).unwrap_err();
    assert!(refused.why.contains("payday") && refused.remedy.contains("--break-glass"), "{refused:?}");
    let generation = w.generation();
    w.command(break_glass("aws")).unwrap();
    assert_eq!((w.carried("aws"), w.generation()), (0, generation + 1));
    assert!(last_event(&w, "drain").contains("with break-glass"));
    w.restart();
    assert!(w.model().intents.drains[0].break_glass);
    let restored = w.command(restore("aws")).unwrap();
    assert!(restored.messages.last().unwrap().contains("after the freeze window ends"), "{restored:?}");
    checks::all_invariants(&w).unwrap();
}

#[test]
fn break_glass_never_leaves_the_permitted_set() {
    let mut w = World::settled(payroll(&[]));
    w.command(break_glass("aws/eu-central-1")).unwrap();
    w.command(break_glass("azure/westeurope")).unwrap();
    // Belgium and America have spare capacity, but the class may not use them.
    for command in [drain("gcp/europe-west4"), break_glass("gcp/europe-west4")] {
        let refused = w.command(command).unwrap_err();
        assert!(refused.why.contains("payroll/eu") && !refused.remedy.contains("--break-glass"), "{refused:?}");
    }
    assert_eq!(w.share("payroll/eu", "edge-de", "gcp/europe-west4"), 10_000);
}

#[test]
fn dead_one_of_two_clouds_is_drained_despite_every_rule() {
    let mut w = World::settled(two_clouds());
    assert!(w.share("web/eu", "edge", "one") > 0);
    w.kill("one");
    w.run(5_000);
    let reply = w.command(drain("one")).unwrap();
    w.run(100);
    assert_eq!([w.share("web/eu", "edge", "two"), w.share("web/de", "edge", "one")], [10_000, 10_000]);
    assert!(reply.messages.iter().any(|m| m.contains("of web/de at edge stays on one")), "{reply:?}");
    assert!(last_event(&w, "drain").contains("with break-glass"));
    checks::all_invariants(&w).unwrap();
}

#[test]
fn drain_without_any_prober_needs_break_glass() {
    let mut w = World::settled(payroll(&[]));
    w.silent.extend(0..8);
    w.run(6_000);
    assert!(w.command(drain("aws")).unwrap_err().remedy.contains("--break-glass"));
    w.command(break_glass("aws")).unwrap();
    assert_eq!(w.carried("aws"), 0);
}

#[test]
fn drained_endpoint_leaves_routing_until_it_is_restored() {
    let mut w = World::settled(payroll(&[("capacity: 240 rps", "capacity: 2400 rps")]));
    let (host, splits) =
        (w.fleet().endpoints.iter().position(|e| e.name.as_str() == HOST).unwrap(), w.plan().splits.clone());
    w.command(drain(HOST)).unwrap();
    assert_eq!((&w.plan().excluded_endpoints, &w.plan().splits), (&vec![host.into()], &splits));
    let last = w.command(drain("payroll-aws-eu-central-1-1")).unwrap_err();
    assert!(last.remedy.contains("aws/eu-central-1 --service payroll"), "{last:?}");
    w.restart();
    let region = w.command(restore("aws")).unwrap();
    assert!(region.messages[1].contains(&format!("of endpoint:{HOST}")), "{region:?}");
    w.run(10_000);
    assert_eq!(w.plan().excluded_endpoints, [host.into()]);
    w.command(restore(&format!("endpoint:{HOST}"))).unwrap();
    assert_eq!(w.plan().excluded_endpoints, []);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn endpoint_drain_that_moves_weights_respects_the_freeze() {
    let mut w = World::settled(payroll(&[FREEZE]));
    let splits = w.plan().splits.clone();
    assert!(w.command(drain(HOST)).unwrap_err().remedy.contains("--break-glass"));
    let reply = w.command(break_glass(HOST)).unwrap();
    assert!(w.plan().splits != splits && w.plan().splits == reply.plans.unwrap().1.splits);
    assert_eq!((w.plan().excluded_endpoints.len(), w.model().alarms), (1, vec![]));
}

#[test]
fn gaps_and_alarms_name_the_drain_of_the_only_fallback() {
    let mut w = World::settled(payroll(&[]));
    let gaps = |w: &World, lost: &str| w.model().what_if(&[lost.to_owned()], w.now()).unwrap().gaps;
    assert_eq!(gaps(&w, "aws"), []);
    by(&mut w, "bob", break_glass("azure/westeurope")).unwrap();
    by(&mut w, "bob", break_glass("aws/eu-central-1")).unwrap();
    let hint = "restore azure/westeurope --owner bob";
    assert_eq!(gaps(&w, "gcp"), w.model().what_if(&["gcp".to_owned()], w.now()).unwrap().gaps);
    assert!(
        gaps(&w, "gcp").iter().any(|gap| gap.kind == GapKind::Drained && gap.message.contains(hint)),
        "{:?}",
        gaps(&w, "gcp")
    );
    w.kill("gcp");
    w.until(10_000, "the alarm", |w| {
        w.model().alarms.iter().any(|a| a.text.starts_with("payroll/eu") && a.text.contains(hint))
    });
}

#[test]
fn drain_lists_a_reason_once_for_the_splits_that_it_has_left() {
    let mut w = World::settled(payroll(&[]));
    w.command(drain("aws")).unwrap();
    let mut model = w.model();
    for split in &mut Arc::make_mut(&mut model.report).splits {
        split.waits = vec![Reason::RampHeld];
    }

    let progress = model.drain_progress(&model.intents.drains[0], &ConnectedEdges::default(), w.now().mono);
    let end = format!(" and {} more: an operator paused or aborted the ramps", progress.left.len() - 1);
    assert!(matches!(&progress.waits[..], [wait] if wait.ends_with(&end)), "{progress:?}");
}

#[test]
fn loss_has_a_gap_while_safety_automation_is_paused() {
    let mut w = World::settled(payroll(&[]));
    w.command(OperatorCommand::Automation { pause: true, safety: true, economic: true, duration: None }).unwrap();
    let gaps = w.model().what_if(&["aws".to_owned()], w.now()).unwrap().gaps;
    assert!(gaps.iter().any(|gap| gap.message.contains("safety automation is paused")), "{gaps:?}");
}

#[test]
fn refused_drain_names_the_failing_region_and_offers_no_break_glass() {
    let mut w = World::settled(two_clouds());
    w.silent.insert(2);
    w.kill("one");
    w.run(6_000);
    let refusal = format!("{:?}", w.command(drain("two")).unwrap_err());
    assert!(refusal.contains("probers see one/a failing") && !refusal.contains("break-glass"), "{refusal}");
}

#[test]
fn narrowing_to_a_dead_region_warns_that_requests_will_fail() {
    let narrowed = payroll(&[("permitted: [DE, NL]", "permitted: [DE]")]);
    let warning = "requests of payroll/eu will fail at once: it may only use aws/eu-central-1,";
    let mut w = World::settled(payroll(&[]));
    let preview = |w: &mut World, accept_gap| {
        let options = ReloadCommand { from: w.fleet().revision, accept_gap, dry_run: true, ..Default::default() };
        format!("{:?}", w.command(reload_with(&narrowed, options)))
    };
    assert!(!preview(&mut w, true).contains("will fail at once"));
    w.kill("aws");
    w.run(5_000);
    for accept_gap in [false, true] {
        let answer = preview(&mut w, accept_gap);
        assert!(answer.contains(warning), "{answer}");
    }
    let options = ReloadCommand { from: w.fleet().revision, accept_gap: true, unattended: true, ..Default::default() };
    let refusal = format!("{:?}", w.command(reload_with(&narrowed, options)).unwrap_err());
    assert!(refusal.contains(warning) && refusal.contains("an admin must approve"), "{refusal}");
}
