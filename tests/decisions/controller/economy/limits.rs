//! Tests what restricts or proposes economic moves: the payback window, the economics policy and the carbon ceiling.

use crate::economy::fixture::*;
use crate::economy::support::with_worker;
use crate::economy::{CALM, SPIKE, after};
use tidegate_controller::policy::{Bundle, PolicyError};
use tidegate_domain::*;
use tidegate_planner::cost::CostModel;
use tidegate_planner::why::reason_message;

const DENY: &str = r#"decision := {"allow": false, "reason": "never"}"#;

fn with_window(hours: u64) -> Fleet {
    let mut fleet = fleet(1);
    economics_mut(&mut fleet).pools.iter_mut().for_each(|pool| pool.spot_share = Bps::ZERO);
    economics_mut(&mut fleet).pools[AZURE.at()].list_price = cents(260);
    economics_mut(&mut fleet).payback_window = Some(Millis(hours * Millis::HOUR.0));
    fleet
}

/// `grams` is per kWh, by region. The ceiling is 200.
fn with_ceiling(grams: [u64; 4]) -> Fleet {
    let mut fleet = fleet(1);
    let economics = economics_mut(&mut fleet);
    economics.pools.iter_mut().zip(grams).for_each(|(pool, grams)| pool.carbon = Some(grams * 1_000));
    (economics.workloads[0].carbon_ceiling, economics.payback_window) = (Some(200_000), Some(Millis::HOUR));
    fleet
}

fn under_policy(fleet: Fleet, spot: [u64; 4], rules: &str, minutes: u64) -> EconomyFixture {
    let mut fixture = EconomyFixture::with_policy(fleet, spot, Some(rules));
    fixture.minutes(minutes);
    fixture
}

#[test]
fn move_must_save_its_cost_within_the_payback_window() {
    // The move costs $2 and saves 40 cents an hour.
    let blocked = after(with_window(4), [0; 4], 480);
    blocked.waits_for("the move would not pay for itself within the payback window of 4 h");
    assert!(blocked.moves().is_empty() && blocked.totals().paid <= blocked.totals().bound());
    let allowed = after(with_window(6), [0; 4], 480);
    assert!(allowed.moves()[0] > 240, "the window does not replace the evidence: {:?}", allowed.moves());
    let why = reason_message(&allowed.steps[0].made.cause, &allowed.fleet);
    let figures = "costs $2.00 and is forecast to save $0.40 an hour ($2.40 in 6 h), so it pays for itself after 5 h";
    assert!(why.contains(figures), "{why}");
}

#[test]
fn cheapest_region_that_does_not_pay_back_does_not_hide_one_that_does() {
    let mut fleet = with_window(4);
    let mut tariffs = crate::economy::cost::stateful_fleet().economics.unwrap().tariffs;
    tariffs.iter_mut().for_each(|tariff| tariff.to_regions = vec![(AZURE, cents(100)), (GCP, cents(0))]);
    let economics = economics_mut(&mut fleet);
    (economics.tariffs, economics.workloads[0].volume) = (tariffs, 8 * GB);
    (economics.pools[AZURE.at()].list_price, economics.pools[GCP.at()].list_price) = (cents(100), cents(290));
    let mut fixture = after(fleet, [0; 4], 600);
    fixture.waits_for("azure/westeurope is $");
    fixture.waits_for("an hour cheaper, but the move would not pay for itself");
    for _ in 0..300 {
        fixture.quote(GCP, FeedValue::OnDemand(cents(200)));
        fixture.minutes(1);
    }
    let Reason::Cost(decision) = &fixture.steps[0].made.cause else { panic!("{:?}", fixture.steps) };
    assert_eq!(decision.goal[0].region, GCP);
    assert_eq!(fixture.input.unwrap().fleet, fixture.fleet);
}

#[test]
fn policy_sees_live_facts_and_a_veto_lets_the_next_best_move_go() {
    let rules = r#"
        default decision := {"allow": true, "reason": ""}
        decision := {"allow": false, "reason": "not Azure before four"} if {
            input.hour < 4
            input.to[_].provider == "azure"
        }"#;
    let mut fixture = under_policy(fleet(1), [300, 100, 300, 10], rules, 180);
    fixture.waits_for("the economics policy vetoes it: not Azure before four");
    let input: serde_json::Value = serde_json::from_str(&fixture.model().economy.policy_answers[0].input).unwrap();
    let facts = ["/hour", "/weekday", "/move_cost", "/volume_gb", "/from/0/instance_price", "/to/0/carbon", "/cause"];
    let facts = facts.map(|path| input.pointer(path).unwrap().to_string());
    assert_eq!(facts, ["3", "\"Tuesday\"", "2.0", "0.0", "3.0", "0.0", "\"saving\""]);
    fixture.minutes(70);
    assert_eq!((fixture.moves(), fixture.shares(0)), (vec![240], [0, 100, 0, 0]));
    assert_eq!(under_policy(fleet(1), SPIKE, &rules.replace("< 4", "< 24"), 360).shares(0), [0, 0, 100, 0]);
}

#[test]
fn policy_error_vetoes_and_no_veto_stops_a_failover() {
    let failing = [
        "decision := 1 / 0",
        "decision := true",
        "decision := 1 if input.missing",
        "decision := numbers.range(0, 9000000000000000000)",
    ];
    for rules in failing.into_iter().chain([DENY]) {
        let mut fixture = under_policy(fleet(1), SPIKE, rules, 180);
        fixture.waits_for(if rules == DENY { "vetoes it: never" } else { "vetoes it: its evaluation failed" });
        fixture.dead = vec![AWS];
        fixture.minutes(2);
        assert_eq!((fixture.moves(), fixture.shares(0)[0]), (vec![], 0), "{rules}");
        assert!(fixture.recorded_stays.iter().any(|stay| matches!(stay, StayReason::Vetoed(_))), "{rules}");
    }
}

#[test]
fn economics_rules_that_would_never_run_are_rejected() {
    for text in ["package tidegate.economics\nallow := false", "package tidegate\neconomics := false"] {
        let files = [("residency.rego", tidegate_config::DEFAULT_POLICY), ("economics.rego", text)];
        let result = Bundle::compile(files.map(|(name, text)| (name.to_owned(), text.to_owned())).into());
        assert_eq!(result.unwrap_err(), PolicyError::NoEconomicsDecision);
    }
}

#[test]
fn breach_of_the_ceiling_moves_to_a_permitted_clean_region_at_any_price() {
    let mut fixture = after(with_ceiling([100, 300, 150, 10]), CALM, 60);
    assert_eq!(fixture.shares(0), [100, 0, 0, 0]);
    for _ in 0..10 {
        fixture.quote(AWS, FeedValue::Carbon(250_000, CarbonMethod::default()));
        fixture.minutes(1);
    }
    assert_eq!(fixture.shares(0), [0, 0, 100, 0]);
    assert!(reason_message(&fixture.steps[0].made.cause, &fixture.fleet).contains("above the carbon ceiling"));
    fixture.minutes(300);
    let lines = fixture.model().cost_breakdowns(None, fixture.now()).remove(0).lines;
    assert!(lines[0].barred.as_ref().is_some_and(|why| why.contains("stale or missing")), "{lines:?}");
    assert_eq!(lines[1].barred.as_deref(), Some("its grid emits 300 g/kWh, above the carbon ceiling of 200 g/kWh"));
    fixture.dead = vec![GCP, AWS];
    fixture.minutes(2);
    assert_eq!((fixture.moves().len(), fixture.shares(0)), (1, [0, 100, 0, 0]));
    assert_eq!(fixture.input.unwrap().fleet, fixture.fleet);
}

/// The shares after AWS fails, which no economic move has brought about.
fn after_losing_aws(mut fixture: EconomyFixture) -> [u16; 4] {
    fixture.dead = vec![AWS];
    fixture.minutes(2);
    assert!(fixture.moves().is_empty(), "{:?}", fixture.steps);
    fixture.shares(0)
}

#[test]
fn failover_and_its_preview_prefer_the_ceiling_and_then_the_price() {
    let fixture = after(with_ceiling([100, 700, 50, 10]), CALM, 5);
    let preview = fixture.model().what_if(&["aws".to_owned()], fixture.now()).unwrap();
    assert_eq!(preview.after.unwrap().splits[0].share(GCP), Bps::FULL);
    assert_eq!(after_losing_aws(fixture), [0, 0, 100, 0]);
    let both_within = after(with_ceiling([100, 50, 200, 10]), [90, 150, 100, 10], 5);
    assert_eq!(after_losing_aws(both_within), [0, 0, 100, 0]);
}

#[test]
fn failover_follows_a_price_that_arrived_since_the_last_tick() {
    let mut fixture = after(with_ceiling([100, 50, 50, 10]), [90, 100, 150, 10], 5);
    let evaluations = fixture.controller.economy().evaluations;
    fixture.spot = [90, 150, 100, 10];
    fixture.advance(1);
    fixture.dead = vec![AWS];
    (0..20).for_each(|_| fixture.advance(1));
    assert_eq!(fixture.controller.economy().evaluations, evaluations);
    assert_eq!(fixture.shares(0), [0, 0, 100, 0]);
}

#[test]
fn intensities_are_known_before_the_first_evaluation() {
    let mut fixture = EconomyFixture::new(with_ceiling([100, 700, 50, 10]), CALM);
    assert_eq!(fixture.controller.economy().evaluation.intensities[AZURE.at()].milligrams, 700_000);
    fixture.quote(AZURE, FeedValue::Carbon(30_000, CarbonMethod::default()));
    assert_eq!(fixture.controller.economy().evaluation.intensities[AZURE.at()].milligrams, 30_000);
    assert_eq!(fixture.controller.economy().evaluations, 0);
}

#[test]
fn reload_keeps_the_price_order_and_the_intensities() {
    let mut fixture = after(with_ceiling([100, 50, 50, 10]), [90, 150, 100, 10], 5);
    fixture.quote(AZURE, FeedValue::Carbon(700_000, CarbonMethod::default()));
    let before = fixture.controller.economy().evaluation.cheapest.clone();
    assert_eq!(before.len(), fixture.fleet.regions.len());
    fixture.reload();
    let recorded = fixture.input.unwrap().view.cost;
    assert_eq!(recorded.cheapest, before);
    assert_eq!(recorded.intensities[AZURE.at()].milligrams, 700_000);
}

#[test]
fn worker_waits_after_a_reload_until_the_economics_policy_has_been_asked() {
    for (policy, waiting) in [(Some(DENY), 1), (None, 0)] {
        let mut fixture = after(with_worker(fleet(1)), CALM, 5);
        fixture.reload_with_policy(policy);
        assert_eq!(fixture.input.unwrap().view.cost.workers.len(), waiting);
    }
}

#[test]
fn restart_recalls_the_last_decision_without_making_its_readings_fresh() {
    let mut first = after(with_ceiling([100, 50, 50, 10]), CALM, 5);
    first.quote(AZURE, FeedValue::Carbon(700_000, CarbonMethod::default()));
    first.reload();
    let input = first.input.unwrap();
    let mut fixture = EconomyFixture::new(with_ceiling([100, 50, 50, 10]), CALM);
    fixture.controller = tidegate_controller::Controller::default();
    fixture.send(tidegate_controller::Input::Loaded(fixture.loaded_with(input.clone())));
    assert_eq!(fixture.controller.economy().evaluation.cheapest, input.view.cost.cheapest);
    fixture.minutes(5);
    fixture.reload();
    assert!(fixture.controller.economy().quotes.iter().all(|quote| quote.carbon.is_none()));
    let at = fixture.now().wall;
    let declared = FeedValue::Carbon(50_000, CarbonMethod::default());
    let fact = FeedFact::Region(fixture.fleet.regions[AZURE.at()].name.clone(), declared);
    let unread = FeedReading { fact, at, available_at: at, fresh_until: at };
    fixture.send(tidegate_controller::Input::Readings(vec![unread.arrive(at).unwrap()]));
    assert_eq!(after_losing_aws(fixture), [0, 0, 100, 0]);
}

#[test]
fn recalled_figures_outlast_silent_feeds_for_a_day() {
    let mut first = after(with_ceiling([100, 50, 50, 10]), [90, 150, 100, 10], 5);
    first.quote(AZURE, FeedValue::Carbon(700_000, CarbonMethod::default()));
    first.reload();
    let input = first.input.unwrap();
    let mut fixture = EconomyFixture::new(with_ceiling([100, 50, 50, 10]), [0; 4]);
    fixture.controller = tidegate_controller::Controller::default();
    fixture.send(tidegate_controller::Input::Loaded(fixture.loaded_with(input.clone())));
    fixture.minutes(60);
    let evaluation = &fixture.controller.economy().evaluation;
    assert_eq!(evaluation.cheapest, input.view.cost.cheapest);
    assert_eq!(evaluation.intensities[AZURE.at()].milligrams, 700_000);
    fixture.minutes(24 * 60);
    let evaluation = &fixture.controller.economy().evaluation;
    assert_ne!(evaluation.cheapest, input.view.cost.cheapest);
    assert_eq!(evaluation.intensities[AZURE.at()].milligrams, 50_000);
}

#[test]
fn failover_uses_a_stale_carbon_reading() {
    let mut fixture = after(with_ceiling([100, 50, 50, 10]), CALM, 5);
    fixture.quote(AZURE, FeedValue::Carbon(700_000, CarbonMethod::default()));
    fixture.minutes(20);
    assert_eq!(after_losing_aws(fixture), [0, 0, 100, 0]);
}

#[test]
fn failover_neither_sheds_nor_goes_farther_for_the_ceiling() {
    let mut small = with_ceiling([100, 700, 50, 10]);
    small.regions[GCP.at()].capacity = MilliRps(50_000);
    assert_eq!(after_losing_aws(after(small, CALM, 5)), [0, 60, 40, 0]);
    let mut far = with_ceiling([100, 700, 50, 10]);
    far.regions[GCP.at()].area = far.areas[far.regions[AWS.at()].area.at()].rings[1][0];
    assert_eq!(after_losing_aws(after(far, CALM, 5)), [0, 100, 0, 0]);
}

#[test]
fn breach_is_reported_when_only_a_forbidden_region_is_clean() {
    let fixture = after(with_ceiling([300, 300, 300, 10]), CALM, 60);
    fixture.waits_for("aws/eu-central-1 is above the carbon ceiling, but no region below it can take the load");
    assert_eq!(fixture.shares(0), [100, 0, 0, 0]);
    under_policy(with_ceiling([300, 100, 300, 10]), CALM, DENY, 60).waits_for("vetoes it: never");
}

#[test]
fn region_that_hovers_around_the_ceiling_is_left_once() {
    let mut fleet = with_ceiling([100, 100, 300, 10]);
    fleet.regions[AZURE.at()].area = fleet.areas[fleet.regions[AWS.at()].area.at()].rings[1][0];
    let mut fixture = after(fleet, CALM, 40);
    for minute in 0..360 {
        fixture.quote(AWS, FeedValue::Carbon([201_000, 199_000][minute / 60 % 2], CarbonMethod::default()));
        fixture.minutes(1);
    }
    assert_eq!((fixture.moves().len(), fixture.shares(0)), (1, [0, 100, 0, 0]));
}

#[test]
fn breach_waits_one_tick_and_its_move_ends_when_the_target_is_dirty_too() {
    let mut fixture = after(with_ceiling([100, 300, 150, 10]), CALM, 40);
    let dirty = FeedValue::Carbon(250_000, CarbonMethod::default());
    fixture.quote(AWS, dirty);
    fixture.minutes(1);
    fixture.waits_for("the cheapest layout below the carbon ceiling is being computed");
    fixture.minutes(1);
    assert_eq!(fixture.steps.len(), 1);
    fixture.quote(GCP, dirty);
    fixture.minutes(2);
    assert!(fixture.shares(0)[GCP.at()] < 100, "{:?}", fixture.steps);
}

#[test]
fn ceiling_has_no_effect_without_carbon_figures() {
    let mut fleet = with_ceiling([0; 4]);
    economics_mut(&mut fleet).pools.iter_mut().for_each(|pool| pool.carbon = None);
    economics_mut(&mut fleet).payback_window = None;
    let (with, without) = (after(fleet, SPIKE, 240).moves(), after(self::fleet(1), SPIKE, 240).moves());
    assert_eq!((with.len(), with), (1, without));
}

#[test]
fn ceiling_never_forces_load_into_a_slow_region() {
    let mut fleet = with_ceiling([300, 300, 100, 10]);
    let economics = economics_mut(&mut fleet);
    (economics.workloads[0].rtt_mean_max, economics.payback_window) = (Some(Millis(20)), None);
    let mut fixture = EconomyFixture::new(fleet, SPIKE);
    fixture.rtt[GCP.at()] = 8;
    fixture.minutes(240);
    assert_eq!(fixture.shares(0), [0, 100, 0, 0]);
}

#[test]
fn regional_tariff_prices_zones_and_single_destinations() {
    let mut fleet = crate::economy::cost::stateful_fleet();
    let economics = economics_mut(&mut fleet);
    let (to_regions, between_zones) = (vec![(AZURE, cents(1))], Some(cents(2)));
    economics.tariffs.push(Tariff { region: Some(AWS), to_regions, between_zones, ..economics.tariffs[0].clone() });
    let compute_only = Workload::compute_only(ClassIx(0), MilliRps(1_000));
    let (zone_bytes, replication_bytes) = (GB / 1_024, 5 * GB);
    let workload = &Workload { zone_bytes, replication_bytes, replicas: vec![AWS], volume: 100 * GB, ..compute_only };
    let (economics, demand) = (fleet.economics.as_ref().unwrap(), MilliRps(1_024_000));
    let model = CostModel { fleet: &fleet, economics, workload, demand, class_demand: demand };
    let price = tidegate_planner::cost::InstancePrice::of(economics, &economics.pools[0], &Quote::default());
    let hourly = model.hourly(AWS, Some(&price), None, &[]);
    assert_eq!((hourly[CostTerm::Egress], hourly[CostTerm::Replication]), (cents(7_200), cents(10)));
    assert_eq!([AZURE, GCP].map(|to| model.moving(AWS, to)[CostTerm::Egress]), [cents(100), cents(900)]);
}
