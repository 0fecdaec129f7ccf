//! Tests economic moves from feed reading to published plan: traffic moves when that pays, and otherwise the reason is
//! reported.

mod cost;
mod fixture;
mod invariants;
mod limits;
mod savings;
#[path = "../../planner/support/mod.rs"]
mod support;

use crate::world::{drain, restore};
use fixture::*;
use std::sync::Arc;
use support::*;
use tidegate_controller::{Input, OperatorCommand, PriceChange, RampCommand};
use tidegate_domain::*;
use tidegate_planner::why::reason_message;
use tidegate_store::record::{SavedCostState, decode_cost_state, encode_cost_state};

/// AWS costs $2 an hour more than Azure; Belgium next to nothing.
const SPIKE: [u64; 4] = [300, 100, 150, 10];
const CALM: [u64; 4] = [90, 100, 150, 10];

fn after(fleet: Fleet, spot: [u64; 4], minutes: u64) -> EconomyFixture {
    let mut fixture = EconomyFixture::new(fleet, spot);
    fixture.minutes(minutes);
    fixture
}

#[test]
fn lasting_spike_moves_traffic_once_and_brief_spike_does_not() {
    let mut fixture = after(fleet(1), SPIKE, 60);
    fixture.waits_for("azure/westeurope is $");
    fixture.waits_for("an hour cheaper. Waiting to see whether that lasts (");
    assert_eq!(fixture.model().waits_of(tidegate_domain::ServiceIx(0)), fixture.model().waits());
    assert!(fixture.model().waits_of(tidegate_domain::ServiceIx(1)).is_empty(), "they concern only one service");
    fixture.spot = [50, 200, 250, 10];
    fixture.minutes(120);
    assert_eq!((fixture.moves(), fixture.model().waits()), (vec![], vec![]));
    fixture.spot = SPIKE;
    fixture.minutes(240);
    assert_eq!((fixture.moves().len(), fixture.steps.len(), fixture.shares(0)), (1, 3, [0, 100, 0, 0]));
    let why = reason_message(&fixture.steps[0].made.cause, &fixture.fleet);
    assert!(why.contains("the move costs $2.00 and is forecast to save $"), "{why}");
    let totals = fixture.totals();
    assert_eq!((totals.moves, totals.moving), (1, cents(200)));
    assert!(totals.floor < totals.best && totals.best < totals.paid && totals.paid < totals.bound(), "{totals:?}");
}

#[test]
fn dwell_time_and_return_budget_block_moves_and_report_numbers() {
    let mut cheap = fleet(1);
    cheap.classes[0].migration_cost = cents(5);
    let mut fixture = after(cheap.clone(), SPIKE, 10);
    fixture.spot = [300, 300, 100, 10];
    fixture.minutes(fixture.steps[2].second / 60 + 2);
    fixture.waits_for("the last move was 12 min ago, and the dwell time is 30 min");
    fixture.minutes(22);
    assert_eq!(fixture.shares(0), [0, 0, 100, 0]);
    assert!(fixture.totals().forgone > cents(60), "{:?}", fixture.totals());

    // The hindsight optimum left AWS four hours ago and may return. The class left later, after the freeze, and must
    // wait.
    let reason = "holidays".to_owned();
    cheap.rules.freeze.push(FreezeWindow { from: START, until: START + Millis(14_400_000), reason });
    let mut fixture = after(cheap, SPIKE, 230);
    fixture.waits_for("a freeze window is open: holidays");
    fixture.minutes(60);
    fixture.spot = [50, 200, 250, 10];
    fixture.minutes(30);
    fixture.waits_for("traffic left there recently and may return in 162 min");
    fixture.minutes(170);
    assert_eq!(fixture.moves(), [240, 482]);
}

#[test]
fn i13_stale_or_implausible_readings_move_nothing() {
    let mut fixture = after(fleet(1), SPIKE, 30);
    fixture.spot[0] = 0;
    fixture.minutes(180);
    fixture.waits_for("feed data for aws/eu-central-1 is stale");
    fixture.spot = [300, 0, 300, 10];
    for _ in 0..180 {
        fixture.quote(AZURE, FeedValue::Spot(PicoDollars::ZERO));
        fixture.minutes(1);
    }
    fixture.quote(AZURE, FeedValue::Carbon(1, CarbonMethod::Marginal));
    assert_eq!(fixture.moves().first(), None);
    let rejected = [(ReadingRejection::Implausible, 180), (ReadingRejection::OtherMethod, 1)];
    assert_eq!(fixture.controller.economy().rejected, rejected.into());
}

#[test]
fn budget_holds_until_month_end_and_across_restart() {
    let mut fleet = fleet(1);
    economics_mut(&mut fleet).budgets.push(Budget { service: ServiceIx(0), moves: Some(cents(300)), total: None });
    let first = after(fleet.clone(), SPIKE, 400);
    let cost_state = Arc::clone(&first.controller.economy().cost_state);
    let saved = SavedCostState { fleet: first.fleet, cost_state };
    fleet.regions[AZURE.at()].cost_per_million = PicoDollars(1);
    let mut fixture = EconomyFixture::new(fleet, [300, 300, 50, 10]);
    fixture.send(Input::CostState(decode_cost_state(&encode_cost_state(&saved)).unwrap()));
    fixture.minutes(200);
    fixture.waits_for("the month's budget for moves has $1.00 left");
    fixture.advance(31 * 86_400);
    fixture.minutes(3);
    assert_eq!((fixture.shares(0), fixture.totals().moves), ([0, 0, 100, 0], 2));
}

#[test]
fn carbon_matters_only_with_a_carbon_price() {
    let end = |dollars: u64| {
        let mut fleet = fleet(1);
        economics_mut(&mut fleet).carbon_price = cents(dollars * 100);
        economics_mut(&mut fleet).pools[0].carbon = Some(800_000);
        after(fleet, CALM, 360).shares(0)
    };
    assert_eq!([end(0), end(1_000)], [[100, 0, 0, 0], [0, 100, 0, 0]]);
}

#[test]
fn shares_respect_provider_capacity_and_latency_limits() {
    let end = |change: fn(&mut Fleet)| {
        let mut fleet = fleet(1);
        change(&mut fleet);
        let mut fixture = EconomyFixture::new(fleet, SPIKE);
        fixture.rtt = [4, 6, 4, 4];
        fixture.minutes(300);
        fixture.shares(0)
    };
    assert_eq!(end(|f| f.classes[0].provider_share_max = Bps::clamped(6_000)), [0, 60, 40, 0]);
    assert_eq!(end(|f| f.regions[1].capacity = rps(100)), [0, 80, 20, 0]);
    assert_eq!(end(|f| f.rules.min_serving_regions = 2), [0, 95, 5, 0]);
    assert_eq!(end(|f| f.regions[1].area = AreaIx(1)), [0, 0, 100, 0]);
    // 48 ms against 12.
    assert_eq!(end(|f| economics_mut(f).workloads[0].rtt_mean_max = Some(Millis(21))), [0, 25, 75, 0]);
    assert_eq!(end(|f| economics_mut(f).workloads[0].rtt_max = Some(Millis(21))), [0, 0, 100, 0]);
    let spare =
        |f: &mut Fleet| (f.regions[1].capacity, economics_mut(f).pools[1].spare) = (rps(100), Bps::clamped(2_500));
    assert_eq!(end(spare), [0, 64, 36, 0]);
}

#[test]
fn single_site_workload_moves_only_where_it_fits_whole() {
    let mut fleet = FleetBuilder { fleet: fleet(1) }.group("edge-nl", "NL", "europe").build();
    fleet.classes[0].demand.push(Demand { group: GroupIx(1), load: rps(50) });
    fleet.regions[AZURE.at()].capacity = rps(150);
    economics_mut(&mut fleet).workloads[0].single_site = true;
    let mut fixture = after(fleet, SPIKE, 200);
    assert_eq!([fixture.shares(0), fixture.shares(1)], [[0, 0, 100, 0]; 2]);
    assert_eq!(fixture.totals().moving, cents(200));
    fixture.evict(GCP, 0..5);
    fixture.advance(1);
    assert_eq!([fixture.shares(0), fixture.shares(1)], [[100, 0, 0, 0]; 2]);
}

#[test]
fn two_classes_never_get_the_same_headroom() {
    let mut fleet = fleet(3);
    fleet.regions[AZURE.at()].capacity = rps(125);
    let fixture = after(fleet, SPIKE, 240);
    assert_eq!([0, 1, 2].map(|s| fixture.shares(s)), [[0, 100, 0, 0], [0, 0, 100, 0], [0, 0, 100, 0]]);
    assert_eq!(fixture.moves().len(), 3);
}

#[test]
fn failover_picks_cheapest_region_and_returns_only_if_it_pays() {
    let mut fixture = after(fleet(1), [100, 300, 100, 10], 5);
    fixture.dead = vec![AWS];
    (0..3).for_each(|_| fixture.advance(1));
    assert_eq!(fixture.shares(0), [0, 0, 100, 0]);
    fixture.minutes(1);
    fixture.dead.clear();
    fixture.minutes(60);
    assert_eq!(fixture.moves().first(), None);
    fixture.spot = [100, 300, 300, 10];
    fixture.minutes(120);
    assert_eq!(fixture.shares(0), [100, 0, 0, 0]);
}

#[test]
fn provider_share_limit_is_restored_regardless_of_cost() {
    let mut fleet = fleet(1);
    fleet.classes[0].provider_share_max = Bps::clamped(4_000);
    let mut fixture = after(fleet, [200, 100, 100, 10], 5);
    fixture.dead = vec![AWS];
    fixture.minutes(3);
    fixture.dead.clear();
    fixture.minutes(40);
    assert_eq!(fixture.shares(0), [20, 40, 40, 0]);
}

#[test]
fn restore_returns_drained_traffic() {
    let mut fixture = after(fleet(1), SPIKE, 120);
    fixture.command(drain("azure"));
    fixture.minutes(6);
    assert_eq!(fixture.shares(0), [0, 0, 100, 0]);
    fixture.command(restore("azure"));
    fixture.minutes(6);
    assert_eq!((fixture.shares(0), fixture.moves().len()), ([0, 100, 0, 0], 1));
    assert_eq!(fixture.totals().moving, cents(600));
}

/// Runs until the first third of the traffic has left AWS.
fn in_mid_ramp(fleet: Fleet) -> EconomyFixture {
    let mut fixture = after(fleet, SPIKE, 60);
    while fixture.steps.is_empty() && fixture.second < 10_000 {
        fixture.minutes(1);
    }
    assert_eq!(fixture.shares(0), [66, 34, 0, 0]);
    fixture
}

#[test]
fn ramp_survives_reload() {
    let mut fixture = in_mid_ramp(fleet(1));
    fixture.reload();
    fixture.minutes(4);
    assert_eq!((fixture.shares(0), fixture.moves().len(), fixture.totals().moving), ([0, 100, 0, 0], 1, cents(200)));
}

#[test]
fn paused_ramp_does_not_resume_on_stale_evidence() {
    let mut fixture = in_mid_ramp(fleet(1));
    fixture.command(OperatorCommand::Ramp(RampCommand::Pause));
    fixture.advance(1);
    fixture.spot = [100, 300, 300, 10];
    fixture.minutes(40);
    fixture.command(OperatorCommand::Ramp(RampCommand::Resume));
    fixture.minutes(5);
    assert_eq!((fixture.shares(0), fixture.totals().moving), ([66, 34, 0, 0], cents(68)));
}

#[test]
fn brief_feed_gap_delays_move_without_resetting_regret() {
    let mut fixture = after(fleet(1), [300, 100, 300, 10], 70);
    fixture.spot[1] = 0;
    fixture.minutes(8);
    fixture.spot[1] = 100;
    fixture.minutes(60);
    assert_eq!(fixture.moves(), [in_mid_ramp(fleet(1)).moves()[0] + 4]);
}

#[test]
fn eviction_notice_never_moves_traffic_to_down_or_unknown_regions() {
    for (dead, unseen) in [(vec![AWS, GCP], vec![]), (vec![AWS], vec![GCP])] {
        let mut fixture = after(fleet(1), CALM, 5);
        (fixture.dead, fixture.unseen) = (dead, unseen);
        (0..8).for_each(|_| fixture.advance(1));
        fixture.evict(AZURE, 0..5);
        fixture.advance(1);
        let serving = fixture.plans.last().unwrap().splits[0].serving;
        assert_eq!((fixture.shares(0), serving), ([0, 100, 0, 0], Serving::Routed { shed: Bps::ZERO }));
    }
}

#[test]
fn eviction_storm_spreads_traffic_immediately() {
    let mut fleet = fleet(1);
    fleet.regions[AWS.at()].capacity = rps(125);
    let mut fixture = after(fleet, CALM, 5);
    for (notice, left) in [80, 60, 40].into_iter().enumerate() {
        fixture.evict(AWS, notice..notice + 1);
        fixture.advance(0);
        assert_eq!(fixture.shares(0), [left, (100 - left) / 2, (100 - left) / 2, 0]);
        assert_eq!(fixture.plans.last().unwrap().excluded_endpoints.len(), notice + 1);
        fixture.advance(30);
    }
    let last = &fixture.steps.last().unwrap().made;
    assert_eq!((last.kind, &last.cause), (MoveKind::Safety, &Reason::Evicted { endpoints: 3, total: 5 }));
    fixture.minutes(6);
    assert_eq!(fixture.plans.last().unwrap().excluded_endpoints, [], "the instances were not evicted after all");
}

#[test]
fn announced_evictions_do_not_fail_the_region() {
    for (noticed, stays) in [(3, 100), (0, 0)] {
        let mut fixture = after(fleet(1), CALM, 5);
        fixture.evict(AWS, 0..noticed);
        fixture.gone = 3;
        (0..8).for_each(|_| fixture.advance(1));
        assert_eq!(fixture.shares(0)[0], stays);
    }
}

#[test]
fn a_pool_is_priced_on_demand_only_when_most_of_it_has_a_notice() {
    let paid = |noticed| {
        let mut fixture = after(fleet(1), CALM, 5);
        fixture.evict(AWS, 0..noticed);
        fixture.minutes(3);
        fixture.totals().paid
    };
    assert!(paid(0) == paid(1) && paid(1) < paid(3));
}

#[test]
fn notices_for_everything_leave_the_weights_where_they_are() {
    let mut fixture = after(fleet(1), CALM, 5);
    [AWS, AZURE, GCP].into_iter().for_each(|region| fixture.evict(region, 0..5));
    fixture.advance(1);
    assert_eq!((fixture.shares(0), fixture.plans.last().unwrap().excluded_endpoints.len()), ([100, 0, 0, 0], 0));
}

#[test]
fn forecast_matches_actual_moves() {
    let mut fixture = after(fleet(1), [100, 110, 150, 10], 60);
    let triple = |location: &str| [PriceChange { location: location.to_owned(), percent: 300 }];
    let lost = fixture.model().forecast(&["aws".to_owned()], &triple("azure/westeurope"), fixture.now()).unwrap();
    assert_eq!(lost.immediate.after.unwrap().splits[0].share(GCP), Bps::FULL);
    assert_eq!((lost.moves, lost.hourly), (vec![], [100, 150, 150].map(cents)));
    let expensive = fixture.model().forecast(&[], &triple("aws"), fixture.now()).unwrap();
    fixture.spot[0] = 300;
    fixture.minutes(180);
    assert_eq!(expensive.end.splits, fixture.plans.last().unwrap().splits);
    let (forecast, actual) = (expensive.moves, fixture.moves());
    assert!((60 + forecast[0].after.0 / 60_000).abs_diff(actual[0]) <= 5, "{forecast:?} {actual:?}");
    assert!(fixture.model().forecast(&[], &triple("north"), fixture.now()).unwrap_err().why.contains("no pool"));
}

#[test]
fn withdrawal_ends_a_notice_but_an_older_notice_does_not() {
    let mut fixture = after(fleet(1), CALM, 5);
    fixture.evict(AWS, 0..1);
    for (at, out) in [(START, 1), (fixture.now().wall, 0)] {
        let fact = FeedFact::Eviction { endpoint: fixture.fleet.endpoints[0].name.to_string() };
        let reading = FeedReading { fact, at, available_at: at, fresh_until: at + Millis(out) };
        fixture.send(Input::Readings(vec![reading.arrive(at).unwrap()]));
        fixture.advance(1);
        assert_eq!(fixture.plans.last().unwrap().excluded_endpoints.len() as u64, out);
    }
}

#[test]
fn single_site_ramp_without_its_decision_neither_reverses_nor_retargets() {
    for (then, ends) in [([100, 100, 300, 10], [0, 100, 0, 0]), ([300, 290, 10, 10], [66, 34, 0, 0])] {
        let mut fleet = fleet(1);
        economics_mut(&mut fleet).workloads[0].single_site = true;
        let mut fixture = in_mid_ramp(fleet);
        fixture.spot = then;
        fixture.reload();
        fixture.minutes(10);
        assert_eq!(fixture.shares(0), ends, "{then:?}");
    }
}

#[test]
fn budget_reserved_by_a_ramp_is_not_spent_on_another_class() {
    let mut fleet = fleet(1);
    fleet.classes.push(Class { name: name("other"), ..fleet.classes[0].clone() });
    fleet.services[0].classes.push(ClassIx(1));
    economics_mut(&mut fleet).workloads.push(Workload::compute_only(ClassIx(1), rps(100)));
    economics_mut(&mut fleet).budgets.push(Budget { service: ServiceIx(0), moves: Some(cents(300)), total: None });
    assert_eq!(after(fleet, SPIKE, 400).moves().len(), 1, "two moves of $2 do not fit into $3");
}
