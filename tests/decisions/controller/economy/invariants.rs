//! Property tests of the cost invariants under random markets and outages, and a check that the linter catches
//! violations.

use crate::economy::fixture::*;
use crate::economy::support::*;
use proptest::prelude::*;
use std::sync::Arc;
use tidegate_domain::*;
use tidegate_planner::{cycle, lint};

const FREEZE: std::ops::Range<u64> = 7_200..10_800;

/// Market conditions for a number of ticks.
#[derive(Debug, Clone)]
struct MarketPhase {
    ticks: u64,
    spot: [u64; 4],
    available: [bool; 4],
    /// 0 to 2: that region is dead; 3 to 5: eviction notices there; 6 to 8: its feed is silent; 9: a surge.
    incident: usize,
}

fn phases() -> impl Strategy<Value = Vec<MarketPhase>> {
    let phase =
        (1_u64..16, prop::array::uniform4(10_u64..300), prop::array::uniform4(prop::bool::weighted(0.7)), 0_usize..30);
    let phase = phase.prop_map(|(ticks, spot, available, incident)| MarketPhase { ticks, spot, available, incident });
    prop::collection::vec(phase, 4..16)
}

fn fleets() -> impl Strategy<Value = Fleet> {
    let costs = prop::sample::select(vec![0, 10, 50, 200]);
    let choices = (costs, any::<[bool; 3]>(), prop::array::uniform3(140_u64..400));
    choices.prop_map(|(cost, [capped, single_site, overlap], capacity)| {
        let mut fleet = fleet(2);
        fleet.classes.iter_mut().for_each(|c| c.migration_cost = cents(cost));
        fleet.classes[1].provider_share_max = Bps::clamped(if capped { 6_000 } else { 10_000 });
        fleet.regions.iter_mut().zip(capacity).for_each(|(region, capacity)| region.capacity = rps(capacity));
        let e = economics_mut(&mut fleet);
        (e.tick, e.workloads[0].single_site) = (Millis(300_000), single_site);
        e.workloads[1].overlap = Millis(u64::from(overlap) * 120_000);
        fleet
    })
}

fn play(mut fleet: Fleet, phases: &[MarketPhase], start: Wall) -> EconomyFixture {
    let [from, until] = [FREEZE.start, FREEZE.end].map(|s| start + Millis(s * 1_000));
    fleet.rules.freeze.push(FreezeWindow { from, until, reason: "pay day".to_owned() });
    let mut fixture = EconomyFixture::new(fleet, [100; 4]);
    fixture.start = start;
    for phase in phases {
        let hit = RegionIx::from(phase.incident % 3);
        (fixture.spot, fixture.available, fixture.dead) = (phase.spot, phase.available, Vec::new());
        for _ in 0..phase.ticks {
            fixture.second += 299;
            match phase.incident {
                0..3 => fixture.dead = vec![hit],
                3..6 => fixture.evict(hit, 0..8),
                6..9 => fixture.spot[hit.at()] = 0,
                9 => {
                    fixture.read(FeedFact::Demand { class: "s1/eu".to_owned(), group: name("edge-de"), load: rps(180) })
                }
                _ => {}
            }
            let (steps, plan) = (fixture.steps.len(), fixture.plans.last().cloned());
            fixture.advance(1);
            let feed_is_silent = fixture.spot[hit.at()] == 0;
            for step in fixture.steps[steps..].iter().filter(|s| s.made.kind == MoveKind::Economic && feed_is_silent) {
                let share = |plan: Option<&Arc<Plan>>| plan.unwrap().splits[step.made.class.at()].share(hit);
                assert_eq!(share(plan.as_ref()), share(fixture.plans.last()), "I13: {step:?}");
            }
            for account in &fixture.controller.economy().cost_state.accounts {
                assert!(account.totals.paid <= account.totals.bound(), "E3: {account:#?}");
            }
        }
    }
    fixture
}

fn check(fixture: &EconomyFixture) {
    for plan in &fixture.plans {
        let near = |s: &ClassSplit| s.share(BELGIUM) > Bps::ZERO || s.spill.iter().any(|ring| ring.contains(&BELGIUM));
        assert!(!plan.splits.iter().any(near), "I6: {plan:?}");
        for region in [AWS, AZURE, GCP] {
            let load = |s: &ClassSplit| match s.serving {
                Serving::Routed { shed } => s.share(region).of(100_000 - shed.of(100_000)),
                _ => 0,
            };
            let limit = fixture.fleet.regions[region.at()].capacity.0 * 8 / 10;
            assert!(plan.splits.iter().map(load).sum::<u64>() <= limit, "I8: {plan:?}");
        }
    }
    for (at, step) in fixture.steps.iter().enumerate().filter(|(_, s)| s.made.kind == MoveKind::Economic) {
        assert!(step.made.share <= fixture.fleet.rules.share_cap, "I9: {step:?}");
        let last = fixture.steps[..at].iter().rfind(|s| s.made.class == step.made.class);
        assert!(!step.begins || last.is_none_or(|l| l.second + 1_800 <= step.second), "I10: {last:?} {step:?}");
        assert!(!FREEZE.contains(&step.second), "I16: {step:?}");
        let Reason::Cost(decision) = &step.made.cause else { panic!("no evidence on record: {step:?}") };
        let e = decision.evidence.unwrap();
        if !e.basis.is_limit() {
            assert!(e.accumulated > e.cost, "E1: {step:?}");
            assert!(e.regret.0 * 100 >= e.cost.0 * 45, "E2: {step:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: ProptestConfig::default().cases / 32, max_shrink_iters: 40, ..ProptestConfig::default()
    })]
    #[test]
    fn economic_moves_keep_every_invariant(fleet in fleets(), market in phases()) {
        check(&play(fleet, &market, START));
    }
    #[test]
    fn i7_neither_the_price_of_a_forbidden_region_nor_the_date_changes_a_plan(fleet in fleets(), market in phases(), days in 1_u64..999) {
        let mut bargain = market.clone();
        bargain.iter_mut().for_each(|phase| phase.spot[BELGIUM.at()] = 6);
        let later = play(fleet.clone(), &bargain, START + Millis(days * 86_399_999));
        prop_assert_eq!(play(fleet, &market, START).plans, later.plans);
    }
}

#[test]
fn e3_adversarial_market_stays_within_the_cost_bound() {
    let mut fleet = fleet(1);
    (economics_mut(&mut fleet).tick, fleet.rules.share_cap) = (Millis(600_000), Bps::FULL);
    let mut fixture = crate::economy::after(fleet, [100; 4], 1);
    for _ in 0..1_000 {
        fixture.available = fixture.shares(0).map(|share| share == 0);
        fixture.advance(600);
        assert!(fixture.totals().paid <= fixture.totals().bound(), "{:?}", fixture.totals());
    }
    // With n = 3 sites, the work function algorithm pays at most 2n − 1 times the optimum's excess over the floor.
    let t = fixture.totals();
    assert!(t.moves > 20 && t.shadow - t.floor <= (t.best - t.floor).mul_div(5, 1) + t.move_max.mul_div(3, 1), "{t:?}");
}

#[test]
fn linter_rejects_a_move_that_its_cost_decision_does_not_justify() {
    let input = crate::economy::after(fleet(1), crate::economy::SPIKE, 120).input.unwrap();
    let output = cycle(&input);
    let found = |spoil: fn(&mut CostDecision)| {
        let mut input = input.clone();
        spoil(&mut Arc::make_mut(&mut input.view.cost.decisions)[0]);
        lint::check(&input, &output).iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    };
    assert_eq!(found(|_| {}), "");
    assert!(found(|r| r.evidence.as_mut().unwrap().accumulated = cents(199)).ends_with("does not cover its cost"));
    assert!(found(|r| r.evidence.as_mut().unwrap().regret = cents(89)).ends_with("without past regret"));
    assert!(found(|r| r.until = START).ends_with("on stale figures"));
    assert!(found(|r| r.stay = Some(StayReason::Evidence)).ends_with("without a cost decision"));
    assert!(found(|r| r.goal[0].region = GCP).ends_with("beyond the goal of its cost decision"));
}
