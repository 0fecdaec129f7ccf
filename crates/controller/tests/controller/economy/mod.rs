//! Tests economic moves from feed reading to published plan: traffic moves when that pays, and otherwise the reason is
//! reported.

mod cost;
mod desk;
mod never;
#[path = "../../../../planner/tests/planner/support/mod.rs"]
mod support;

use desk::*;
use std::sync::Arc;
use support::*;
use tidegate_controller::{Ask, Input, RampAsk, Repriced};
use tidegate_domain::*;
use tidegate_planner::why::sentence;
use tidegate_store::record::{KeptBooks, decode_kept_books, encode_kept_books};

/// AWS costs $2 an hour more than Azure; Belgium next to nothing.
const SPIKE: [u64; 4] = [300, 100, 150, 10];
const CALM: [u64; 4] = [90, 100, 150, 10];

fn after(fleet: Fleet, spot: [u64; 4], minutes: u64) -> Desk {
    let mut desk = Desk::new(fleet, spot);
    desk.minutes(minutes);
    desk
}

#[test]
fn a_spike_that_lasts_is_left_once_and_one_that_passes_is_sat_out() {
    let mut desk = after(fleet(1), SPIKE, 60);
    desk.waits_for("not to azure/westeurope: the evidence needs 1.15 M, has 0.");
    desk.spot = [50, 200, 250, 10];
    desk.minutes(120);
    assert_eq!((desk.moves(), desk.model().waits()), (vec![], vec![]));
    desk.spot = SPIKE;
    desk.minutes(240);
    assert_eq!((desk.moves().len(), desk.steps.len(), desk.shares(0)), (1, 3, [0, 100, 0, 0]));
    let why = sentence(&desk.steps[0].made.cause, &desk.fleet);
    assert!(why.contains("the move costs $2.00 and is forecast to save $"), "{why}");
    let totals = desk.totals();
    assert_eq!((totals.moves, totals.moving), (1, cents(200)));
    assert!(totals.floor < totals.best && totals.best < totals.paid && totals.paid < totals.bound(), "{totals:?}");
}

#[test]
fn residency_and_the_return_budget_refuse_with_their_numbers() {
    let mut cheap = fleet(1);
    cheap.classes[0].migration_cost = cents(5);
    let mut desk = after(cheap.clone(), SPIKE, 10);
    desk.spot = [300, 300, 100, 10];
    desk.minutes(desk.steps[2].second / 60 + 2);
    desk.waits_for("residency 12 of 30 min");
    desk.minutes(22);
    assert_eq!(desk.shares(0), [0, 0, 100, 0]);
    assert!(desk.totals().forgone > cents(60), "{:?}", desk.totals());

    // The hindsight optimum left AWS four hours ago and may return without flapping. We were frozen, so we may not.
    cheap.rules.freeze.push(FreezeWindow {
        from: START,
        until: START + Millis(14_400_000),
        reason: "holidays".to_owned(),
    });
    let mut desk = after(cheap, SPIKE, 230);
    desk.waits_for("a freeze window is open: holidays");
    desk.minutes(60);
    desk.spot = [50, 200, 250, 10];
    desk.minutes(30);
    desk.waits_for("return budget 0, for 162 min more");
    desk.minutes(170);
    assert_eq!(desk.moves(), [240, 482]);
}

#[test]
fn i13_what_is_stale_or_absurd_moves_nothing() {
    let mut desk = after(fleet(1), SPIKE, 30);
    desk.spot[0] = 0;
    desk.minutes(180);
    desk.waits_for("feed data for aws/eu-central-1 is stale");
    desk.spot = [300, 0, 300, 10];
    for _ in 0..180 {
        desk.quote(AZURE, Signal::Spot(PicoDollars::ZERO));
        desk.minutes(1);
    }
    desk.quote(AZURE, Signal::Carbon(1, CarbonMethod::Marginal));
    assert_eq!(desk.moves().first(), None);
    assert_eq!(desk.controller.economy().unbelieved, [(Unbelieved::Absurd, 180), (Unbelieved::OtherMethod, 1)].into());
}

#[test]
fn a_budget_holds_until_the_month_turns_and_over_a_restart() {
    let mut fleet = fleet(1);
    money(&mut fleet).budgets.push(Budget { service: ServiceIx(0), moves: Some(cents(300)), total: None });
    let first = after(fleet.clone(), SPIKE, 400);
    let kept = KeptBooks { fleet: Arc::clone(&first.fleet), books: Arc::clone(&first.controller.economy().books) };
    fleet.regions[AZURE.at()].cost_per_million = PicoDollars(1);
    let mut desk = Desk::new(fleet, [300, 300, 50, 10]);
    desk.tell(Input::Books(decode_kept_books(&encode_kept_books(&kept)).unwrap()));
    desk.minutes(200);
    desk.waits_for("the month's budget for moves has $1.00 left");
    desk.leap(31 * 86_400);
    desk.minutes(3);
    assert_eq!((desk.shares(0), desk.totals().moves), ([0, 0, 100, 0], 2));
}

#[test]
fn carbon_decides_only_at_a_price() {
    let end = |dollars: u64| {
        let mut fleet = fleet(1);
        money(&mut fleet).carbon_price = cents(dollars * 100);
        money(&mut fleet).pools[0].carbon = Some(800_000);
        after(fleet, CALM, 360).shares(0)
    };
    assert_eq!([end(0), end(1_000)], [[100, 0, 0, 0], [0, 100, 0, 0]]);
}

#[test]
fn shares_keep_to_providers_room_and_round_trips() {
    let end = |change: fn(&mut Fleet)| {
        let mut fleet = fleet(1);
        change(&mut fleet);
        let mut desk = Desk::new(fleet, SPIKE);
        desk.rtt = [4, 6, 4, 4];
        desk.minutes(300);
        desk.shares(0)
    };
    assert_eq!(end(|f| f.classes[0].provider_share_max = Bps::clamped(6_000)), [0, 60, 40, 0]);
    assert_eq!(end(|f| f.regions[1].capacity = rps(100)), [0, 80, 20, 0]);
    assert_eq!(end(|f| f.rules.min_regions_on = 2), [0, 95, 5, 0]);
    assert_eq!(end(|f| f.regions[1].area = AreaIx(1)), [0, 0, 100, 0]);
    // 48 ms against 12.
    assert_eq!(end(|f| money(f).workloads[0].rtt_mean_max = Some(Millis(21))), [0, 25, 75, 0]);
    assert_eq!(end(|f| money(f).workloads[0].rtt_max = Some(Millis(21))), [0, 0, 100, 0]);
    let spare = |f: &mut Fleet| (f.regions[1].capacity, money(f).pools[1].spare) = (rps(100), Bps::clamped(2_500));
    assert_eq!(end(spare), [0, 64, 36, 0]);
}

#[test]
fn what_has_one_site_moves_whole_or_not_there() {
    let mut fleet = FleetBuilder { fleet: fleet(1) }.group("edge-nl", "NL", "europe").build();
    fleet.classes[0].demand.push(Demand { group: GroupIx(1), load: rps(50) });
    fleet.regions[AZURE.at()].capacity = rps(150);
    money(&mut fleet).workloads[0].one_site = true;
    let mut desk = after(fleet, SPIKE, 200);
    assert_eq!([desk.shares(0), desk.shares(1)], [[0, 0, 100, 0]; 2]);
    assert_eq!(desk.totals().moving, cents(200));
    desk.evict(GCP, 0..5);
    desk.leap(1);
    assert_eq!([desk.shares(0), desk.shares(1)], [[100, 0, 0, 0]; 2]);
}

#[test]
fn two_are_never_ruled_into_the_room_of_one() {
    let mut fleet = fleet(3);
    fleet.regions[AZURE.at()].capacity = rps(125);
    let desk = after(fleet, SPIKE, 240);
    assert_eq!([0, 1, 2].map(|s| desk.shares(s)), [[0, 100, 0, 0], [0, 0, 100, 0], [0, 0, 100, 0]]);
    assert_eq!(desk.moves().len(), 3);
}

#[test]
fn an_outage_goes_where_it_is_cheap_now_and_comes_back_only_if_that_pays() {
    let mut desk = after(fleet(1), [100, 300, 100, 10], 5);
    desk.dead = vec![AWS];
    (0..3).for_each(|_| desk.leap(1));
    assert_eq!(desk.shares(0), [0, 0, 100, 0]);
    desk.dead.clear();
    desk.minutes(60);
    assert_eq!(desk.moves().first(), None);
    desk.spot = [100, 300, 300, 10];
    desk.minutes(120);
    assert_eq!(desk.shares(0), [100, 0, 0, 0]);
}

#[test]
fn a_providers_share_is_kept_again_whatever_it_costs() {
    let mut fleet = fleet(1);
    fleet.classes[0].provider_share_max = Bps::clamped(4_000);
    let mut desk = after(fleet, [200, 100, 100, 10], 5);
    desk.dead = vec![AWS];
    desk.minutes(3);
    desk.dead.clear();
    desk.minutes(40);
    assert_eq!(desk.shares(0), [20, 40, 40, 0]);
}

#[test]
fn a_restore_brings_back_what_a_drain_took() {
    let (mut desk, place) = (after(fleet(1), SPIKE, 120), || "azure".to_owned());
    desk.ask(Ask::Drain { place: place(), service: None, lasting: None, grace: Millis(0), dry_run: false });
    desk.minutes(6);
    assert_eq!(desk.shares(0), [0, 0, 100, 0]);
    desk.ask(Ask::Restore { place: place(), service: None, dry_run: false });
    desk.minutes(6);
    assert_eq!((desk.shares(0), desk.moves().len()), ([0, 100, 0, 0], 1));
    assert_eq!(desk.totals().moving, cents(600));
}

/// The first third has just left AWS.
fn in_mid_ramp(fleet: Fleet) -> Desk {
    let mut desk = after(fleet, SPIKE, 60);
    while desk.steps.is_empty() && desk.second < 10_000 {
        desk.minutes(1);
    }
    assert_eq!(desk.shares(0), [66, 34, 0, 0]);
    desk
}

#[test]
fn a_ramp_outlives_a_reload() {
    let mut desk = in_mid_ramp(fleet(1));
    desk.reload();
    desk.minutes(4);
    assert_eq!((desk.shares(0), desk.moves().len(), desk.totals().moving), ([0, 100, 0, 0], 1, cents(200)));
}

#[test]
fn a_ramp_that_was_held_does_not_go_on_by_old_evidence() {
    let mut desk = in_mid_ramp(fleet(1));
    desk.ask(Ask::Ramp(RampAsk::Pause));
    desk.leap(1);
    desk.spot = [100, 300, 300, 10];
    desk.minutes(40);
    desk.ask(Ask::Ramp(RampAsk::Resume));
    desk.minutes(5);
    assert_eq!((desk.shares(0), desk.totals().moving), ([66, 34, 0, 0], cents(68)));
}

#[test]
fn a_feed_that_falters_for_minutes_costs_minutes_and_not_all_regret() {
    let mut desk = after(fleet(1), [300, 100, 300, 10], 70);
    desk.spot[1] = 0;
    desk.minutes(8);
    desk.spot[1] = 100;
    desk.minutes(60);
    assert_eq!(desk.moves(), [in_mid_ramp(fleet(1)).moves()[0] + 4]);
}

#[test]
fn a_notice_drives_nobody_to_the_dead_nor_to_the_unknown() {
    for (dead, unseen) in [(vec![AWS, GCP], vec![]), (vec![AWS], vec![GCP])] {
        let mut desk = after(fleet(1), CALM, 5);
        (desk.dead, desk.unseen) = (dead, unseen);
        (0..8).for_each(|_| desk.leap(1));
        desk.evict(AZURE, 0..5);
        desk.leap(1);
        let serving = desk.plans.last().unwrap().splits[0].serving;
        assert_eq!((desk.shares(0), serving), ([0, 100, 0, 0], Serving::Routed { shed: Bps::ZERO }));
    }
}

#[test]
fn a_storm_of_notices_is_left_at_once_and_in_every_direction() {
    let mut fleet = fleet(1);
    fleet.regions[AWS.at()].capacity = rps(125);
    let mut desk = after(fleet, CALM, 5);
    for (notice, left) in [80, 60, 40].into_iter().enumerate() {
        desk.evict(AWS, notice..notice + 1);
        desk.leap(0);
        assert_eq!(desk.shares(0), [left, (100 - left) / 2, (100 - left) / 2, 0]);
        assert_eq!(desk.plans.last().unwrap().endpoints_out.len(), notice + 1);
        desk.leap(30);
    }
    let last = &desk.steps.last().unwrap().made;
    assert_eq!((last.kind, &last.cause), (MoveKind::Safety, &Reason::Evicted { endpoints: 3, of: 5 }));
    desk.minutes(6);
    assert_eq!(desk.plans.last().unwrap().endpoints_out, [], "the instances were not evicted after all");
}

#[test]
fn machines_that_go_after_their_notice_take_no_survivor_along() {
    for (noticed, stays) in [(3, 100), (0, 0)] {
        let mut desk = after(fleet(1), CALM, 5);
        desk.evict(AWS, 0..noticed);
        desk.gone = 3;
        (0..8).for_each(|_| desk.leap(1));
        assert_eq!(desk.shares(0)[0], stays);
    }
}

#[test]
fn a_pool_is_priced_on_demand_only_when_most_of_it_has_a_notice() {
    let paid = |noticed| {
        let mut desk = after(fleet(1), CALM, 5);
        desk.evict(AWS, 0..noticed);
        desk.minutes(3);
        desk.totals().paid
    };
    assert!(paid(0) == paid(1) && paid(1) < paid(3));
}

#[test]
fn notices_for_everything_leave_the_weights_where_they_are() {
    let mut desk = after(fleet(1), CALM, 5);
    [AWS, AZURE, GCP].into_iter().for_each(|region| desk.evict(region, 0..5));
    desk.leap(1);
    assert_eq!((desk.shares(0), desk.plans.last().unwrap().endpoints_out.len()), ([100, 0, 0, 0], 0));
}

#[test]
fn what_is_foreseen_is_what_then_happens() {
    let mut desk = after(fleet(1), [100, 110, 150, 10], 60);
    let triple = |place: &str| [Repriced { place: place.to_owned(), per_cent: 300 }];
    let lost = desk.model().foresee(&["aws".to_owned()], &triple("azure/westeurope"), desk.now()).unwrap();
    assert_eq!(lost.at_once.after.unwrap().splits[0].share(GCP), Bps::FULL);
    assert_eq!((lost.moves, lost.hourly), (vec![], [100, 150, 150].map(cents)));
    let dear = desk.model().foresee(&[], &triple("aws"), desk.now()).unwrap();
    desk.spot[0] = 300;
    desk.minutes(180);
    assert_eq!(dear.end.splits, desk.plans.last().unwrap().splits);
    assert!(
        (60 + dear.moves[0].after.0 / 60_000).abs_diff(desk.moves()[0]) <= 5,
        "{:?} {:?}",
        dear.moves,
        desk.moves()
    );
    assert!(desk.model().foresee(&[], &triple("north"), desk.now()).unwrap_err().why.contains("no pool"));
}

#[test]
fn a_notice_ends_by_a_withdrawal_and_not_by_an_older_one() {
    let mut desk = after(fleet(1), CALM, 5);
    desk.evict(AWS, 0..1);
    for (at, out) in [(START, 1), (desk.now().wall, 0)] {
        let fact = Fact::Eviction { endpoint: desk.fleet.endpoints[0].name.to_string() };
        let reading = Reading { fact, at, available_at: at, fresh_until: at + Millis(out) };
        desk.tell(Input::Readings(vec![reading.arrive(at).unwrap()]));
        desk.leap(1);
        assert_eq!(desk.plans.last().unwrap().endpoints_out.len() as u64, out);
    }
}

#[test]
fn a_ramp_to_one_site_that_loses_its_ruling_neither_returns_nor_turns() {
    for (then, ends) in [([100, 100, 300, 10], [0, 100, 0, 0]), ([300, 290, 10, 10], [66, 34, 0, 0])] {
        let mut fleet = fleet(1);
        money(&mut fleet).workloads[0].one_site = true;
        let mut desk = in_mid_ramp(fleet);
        desk.spot = then;
        desk.reload();
        desk.minutes(10);
        assert_eq!(desk.shares(0), ends, "{then:?}");
    }
}

#[test]
fn what_a_ramp_has_still_to_pay_is_not_granted_to_a_sibling() {
    let mut fleet = fleet(1);
    fleet.classes.push(Class { name: name("other"), ..fleet.classes[0].clone() });
    fleet.services[0].classes.push(ClassIx(1));
    money(&mut fleet).workloads.push(Workload::plain(ClassIx(1), rps(100)));
    money(&mut fleet).budgets.push(Budget { service: ServiceIx(0), moves: Some(cents(300)), total: None });
    assert_eq!(after(fleet, SPIKE, 400).moves().len(), 1, "two moves of $2 do not fit into $3");
}
