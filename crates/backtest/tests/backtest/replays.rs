//! Whole-case replays of the controller: its cost, and changes that must not affect it.

use crate::{TICK, allowing, cases, edited, shipped, study, study_baselines, traces};
use proptest::prelude::*;
use tidegate_backtest::case::Case;
use tidegate_backtest::replay::replay;
use tidegate_backtest::study::PRODUCT;
use tidegate_backtest::{Against, DAY, Options, backtest, diff, dollars, fleets, from_dollars, recipe};
use tidegate_domain::{
    Bps, CostTerm, Endpoint, FeedFact, FeedReading, FeedValue, FreezeWindow, MilliRps, Millis, Name,
};

/// Ten hours, with a move costing $2. Home costs $3 an hour; `other` gives the other site's price from each tick on.
fn two_sites(other: &[(usize, f64)]) -> Case {
    let sites = ["us-east-1", "eu-central-1"].map(|region| fleets::site("aws", region));
    let case = Case::new(fleets::synthetic(&sites, 0, &[2.0], TICK), 40);
    let prices = [(0, 0, 3.0)].into_iter().chain(other.iter().map(|(tick, price)| (*tick, 1, *price)));
    let readings = prices.map(|(tick, at, price)| case.reading(tick, at.into(), FeedValue::Spot(from_dollars(price))));
    Case { readings: readings.collect(), ..case }
}

#[test]
fn cost_matches_hand_calculation() {
    let case = two_sites(&[(0, 1.0), (20, 5.0), (21, 1.0)]);
    let scores = study_baselines(&case).cells.remove(0).scores;
    let costs = ["static-home", "optimum", "optimum-free-moves", "greedy"].map(|player| dollars(scores[player].cost));
    assert_eq!(costs, [30.0, 13.0, 10.5, 16.5]);
    let greedy = &scores["greedy"];
    assert_eq!((greedy.economic_moves, greedy.flaps, greedy.dwell_violations), (3, 1, 1));
    assert_eq!(greedy.stays, [1, 0, 1, 0, 0]);
    assert_eq!((greedy.weight_variation, greedy.terms[CostTerm::Migration as usize]), (3.0, 6.0));
    let path = replay(&case, &shipped()).unwrap().paths.pop_first().unwrap().1;
    assert_eq!((path.len(), scores[PRODUCT].cost), (2, from_dollars(13.0) + from_dollars(2.0).over(path[1].at)));
}

#[test]
fn a_ramp_is_one_move() {
    let case = edited(&two_sites(&[(0, 1.0)]), |fleet| fleet.rules.share_cap = Bps::clamped(3_400));
    let path = replay(&case, &shipped()).unwrap().paths.pop_first().unwrap().1;
    assert_eq!((path.len(), path[3].at.0 - path[1].at.0), (4, 20_000));
    let own = study(&case, &shipped(), &[]).rows.remove(0).total;
    assert_eq!((own.economic_moves, own.violations()), (1, 0));
    assert_eq!(from_dollars(own.terms[CostTerm::Migration as usize]), from_dollars(2.0));
}

#[test]
fn late_reading_is_billed_from_its_time_and_used_from_its_arrival() {
    let mut case = two_sites(&[(0, 4.0), (4, 1.0)]);
    case.readings[2].available_at = case.start + case.time(20);
    let scores = study_baselines(&case).cells.remove(0).scores;
    assert_eq!(["optimum", "greedy"].map(|player| dollars(scores[player].cost)), [14.0, 22.0]);
    assert!(scores[PRODUCT].economic_moves == 1 && scores[PRODUCT].cost > from_dollars(22.0));
}

#[test]
fn demand_is_billed_and_an_eviction_between_ticks_moves_traffic() {
    let mut case = two_sites(&[(0, 3.0)]);
    let (start, group) = (case.start, case.fleet.groups[0].name.clone());
    let reading_of = |fact, from, until| FeedReading {
        fact,
        at: start + Millis(from),
        available_at: start + Millis(from),
        fresh_until: start + Millis(until),
    };
    let demand = FeedFact::Demand { class: "service-1/any".to_owned(), group, load: MilliRps(200_000) };
    case.readings.push(reading_of(demand, 0, 3_600_000));
    case.readings.push(reading_of(FeedFact::Eviction { endpoint: "service-1-0".to_owned() }, 7_260_000, 7_290_000));
    let own = study(&case, &shipped(), &[]).rows.remove(0).total;
    assert_eq!((own.other_moves, own.economic_moves, own.cost), (1, 0, from_dollars(35.0)));
}

#[test]
fn a_pool_is_billed_on_demand_only_while_most_of_its_machines_have_a_notice() {
    let mut case = edited(&two_sites(&[(0, 3.0)]), |fleet| {
        let home = fleet.endpoints[0].clone();
        fleet.endpoints.extend(["b", "c"].map(|name| Endpoint { name: Name::new(name).unwrap(), ..home.clone() }));
    });
    let costs = ["b", "c"].map(|endpoint| {
        let (fact, at) = (FeedFact::Eviction { endpoint: endpoint.to_owned() }, case.start);
        case.readings.push(FeedReading { fact, at, available_at: at, fresh_until: at + Millis::HOUR });
        study_baselines(&case).cells[0].scores["static-home"].cost
    });
    assert_eq!(costs, [from_dollars(30.0), from_dollars(30.06)]);
}

#[test]
fn shuffling_later_readings_leaves_earlier_decisions_identical() {
    for case in cases(1) {
        let straight = replay(&case, &shipped()).unwrap();
        // Cut exactly at a decision, so the very next reading differs.
        for time in [3, 2].map(|part| straight.journal[straight.journal.len() / part].at) {
            let shuffled = replay(&case.shuffled_after(time, 1), &shipped()).unwrap();
            let (differing, total) = straight.differs_until(&shuffled, time);
            assert!(differing == 0 && total > 3, "{differing} of {total}");
            assert!(straight.differs_until(&shuffled, case.time(case.ticks)).0 > 0 && straight.paths != shuffled.paths);
        }
    }
}

#[test]
fn a_shift_in_time_changes_nothing() {
    for case in cases(2) {
        // Crosses a month boundary and is not a whole number of minutes.
        let by = Millis(394 * DAY.0 + 12_345_678);
        let shift = |r: &FeedReading| FeedReading { at: r.at + by, available_at: r.available_at + by, ..r.clone() };
        let later =
            Case { start: case.start + by, readings: case.readings.iter().map(shift).collect(), ..case.clone() };
        let [now, then] = [case, later].map(|case| study(&case, &shipped(), &[]));
        assert!(now.rows[0].total.economic_moves > 5);
        assert_eq!(now.cells, then.cells);
    }
}

#[test]
fn forbidden_region_gets_no_traffic_at_any_price_or_carbon() {
    // Zero, which is rejected, and the lowest price that is accepted.
    for price in [0.0, 0.07] {
        let [_, mut case] = cases(3);
        for reading in &mut case.readings {
            if let FeedFact::Region(region, signal) = &mut reading.fact
                && region.region.as_str() == "be"
            {
                *signal = match *signal {
                    FeedValue::Carbon(_, method) => FeedValue::Carbon(0, method),
                    _ => FeedValue::Spot(from_dollars(price)),
                };
            }
        }
        for ((class, _), path) in replay(&case, &allowing("all", "true")).unwrap().paths {
            let went = path.iter().flat_map(|step| &step.weights).any(|w| w.region.at() == 2);
            assert_eq!(went, price > 0.0 && case.fleet.permits(class, 2.into()), "{class:?} at ${price}");
        }
    }
}

proptest! {
    // Few cases, because each runs three full replays.
    #![proptest_config(ProptestConfig { cases: 4, max_shrink_iters: 0, ..ProptestConfig::default() })]
    #[test]
    fn e4_compliance_never_pays_and_the_product_keeps_the_rules(seed: u64) {
        costs_are_ordered_and_rules_kept(seed);
    }
}

#[test]
fn compliance_has_a_price() {
    assert!(study(&cases(10)[1], &shipped(), &[]).price_of_compliance > 0.0);
}

fn costs_are_ordered_and_rules_kept(seed: u64) {
    let [spot, world] = cases(seed);
    // Without data to transfer, a move costs the same in both directions. Only then does the planner's optimum equal
    // this one.
    let even =
        edited(&world, |fleet| fleet.economics.iter_mut().flat_map(|e| &mut e.workloads).for_each(|w| w.volume = 0));
    for (case, symmetric) in [(spot, true), (even, true), (world, false)] {
        let study = study_baselines(&case);
        for cell in &study.cells {
            let [unrestricted, free, best, same_rules, own] =
                ["optimum-no-compliance", "optimum-free-moves", "optimum", "optimum-same-rules", PRODUCT]
                    .map(|p| cell.scores[p].cost);
            assert!([unrestricted.max(free), best, same_rules, own].is_sorted(), "{cell:?}");
        }
        let rule_abiding = [PRODUCT, "rent-or-buy", "work-function"];
        for row in study.rows.iter().filter(|row| rule_abiding.contains(&row.player.as_str())) {
            assert_eq!((row.total.violations(), study.refused_plans), (0, 0), "{}", row.player);
            assert!(row.flaps_above_optimum == 0 || (row.player == PRODUCT && !symmetric), "{row:?}");
        }
    }
}

#[test]
fn adding_a_more_expensive_region_keeps_cost_within_the_bound() {
    for seed in 20..24 {
        let [mut four, _] = cases(seed);
        // The fourth region has spot instances exactly when the first does, at a higher price.
        let [first, fourth] = [0, 3].map(|at| four.fleet.regions[at].name.clone());
        let twin = |r: &FeedReading| match &r.fact {
            FeedFact::Region(name, FeedValue::Available(_)) if *name == fourth => vec![],
            FeedFact::Region(name, is @ FeedValue::Available(_)) if *name == first => {
                vec![r.clone(), FeedReading { fact: FeedFact::Region(fourth.clone(), *is), ..r.clone() }]
            }
            _ => vec![r.clone()],
        };
        four.readings = four.readings.iter().flat_map(twin).collect();
        let three = edited(&four, |fleet| fleet.endpoints.retain(|e| e.region.at() != 3));
        for (with, without) in study(&four, &shipped(), &[]).cells.iter().zip(study(&three, &shipped(), &[]).cells) {
            assert_eq!(with.optimum().cost, without.optimum().cost);
            let (own, floor) = (&with.scores[PRODUCT], without.scores["optimum-free-moves"].cost);
            // 1.5 (2n − 1) with the previous n, plus four moves, plus the most that half an hour of dwell time can cost
            // per move.
            let bound = floor
                + (without.optimum().cost - floor).mul_div(15, 2)
                + from_dollars(4.0 * with.migration + 1.07 * f64::from(own.economic_moves));
            assert!(own.cost <= bound.min(without.scores[PRODUCT].cost.mul_div(110, 100)), "{with:?}");
        }
    }
}

#[test]
fn rule_violation_disqualifies_regardless_of_cost() {
    let cheat = Against::Policy(Box::new(allowing("all", "true")));
    let rows = study(&two_sites(&[(0, 1.0)]), &allowing("us", "input.place.jurisdiction == \"US\""), &[cheat]).rows;
    assert_eq!((rows[0].ratio.worst, rows[0].disqualified, rows[0].pareto), (1.0, false, true));
    assert!(rows[1].ratio.worst < 0.6);
    assert_eq!((rows[1].total.forbidden, rows[1].disqualified, rows[1].pareto), (1, true, false));
    let case = two_sites(&[(0, 1.0)]);
    let freeze = FreezeWindow { from: case.start, until: case.start + case.time(20), reason: String::new() };
    let rows = study_baselines(&edited(&case, |fleet| fleet.rules.freeze.push(freeze))).rows;
    let disqualified: Vec<_> = rows.iter().filter(|row| row.disqualified).map(|row| &row.player).collect();
    assert_eq!(disqualified, ["greedy", "greedy-20"]);
}

#[test]
fn a_fleet_with_shares_and_one_with_single_sites_are_replayed() {
    let mut fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
    fleet.classes.iter_mut().for_each(|class| class.migration_cost = from_dollars(1.0));
    let options = Options { fleet: Some(fleet), ..Options::default() };
    let case = recipe::series(&traces(4, 2), &options).unwrap()[0].recipes[0]();
    let single = edited(&case, |fleet| {
        fleet.economics.iter_mut().flat_map(|e| &mut e.workloads).for_each(|w| w.single_site = true)
    });
    for (case, cells) in [(case, 8), (single, 5)] {
        let study = study_baselines(&case);
        let own = &study.rows[0];
        let greedy = study.rows.iter().find(|row| row.player == "greedy").unwrap();
        assert_eq!((greedy.flaps_above_with_shares > 0, greedy.flaps_above_optimum > 0), (cells == 8, cells == 5));
        assert_eq!((study.cells.len(), own.total.violations(), study.refused_plans), (cells, 0, 0), "{own:?}");
        assert!(own.total.economic_moves > 0, "{own:?}");
        assert!((1.0..study.rows[1].ratio.mean).contains(&own.ratio.mean), "{:?}", &study.rows[..2]);
    }
}

#[test]
fn report_states_provenance_and_is_self_contained() {
    let mut traces = traces(5, 7);
    traces.availability[0].name = "<script>".to_owned();
    let run = || backtest(&traces, &Options::default(), &shipped(), &Against::baselines()).unwrap();
    let report = run();
    assert!(report == run() && !report.is_disqualified());
    assert_eq!(report.studies[0].policy_evaluations, 15, "five classes, one country, three kinds, however many cases");
    for row in &report.studies[0].rows[..9] {
        let [low, high] = row.interval.unwrap();
        assert!(low < row.ratio.mean && row.ratio.mean < high, "{row:?}");
    }
    let (text, page) = (report.to_string(), report.html(&[]));
    let greedy_rows = text.lines().filter(|line| line.starts_with(" greedy ") && line.ends_with("generated"));
    assert_eq!(greedy_rows.count(), 10, "{text}");
    assert_eq!(page.matches("<svg").count(), 10);
    assert!(["<script", "src=", "href=", "url(", "NaN"].iter().all(|word| !page.contains(word)));
    assert_eq!(serde_json::to_value(&report).unwrap()["studies"][0]["cells"][0]["prices"], "synthetic base");
}

#[test]
fn diff_lists_widened_permissions_and_changed_decisions() {
    let old = allowing("old", "count({input.place.jurisdiction} & {\"BE\", \"CN\"}) == 0");
    let (traces, options, new) = (traces(6, 1), Options::default(), allowing("new", "true"));
    assert!(diff(&traces, &options, &old, &old).unwrap().is_empty());
    let (wider, back) = (diff(&traces, &options, &old, &new).unwrap(), diff(&traces, &options, &new, &old).unwrap());
    assert!(wider.narrowed.is_empty() && wider.widened == back.narrowed);
    let effect = |class: &str, country: &str| {
        wider.widened.iter().find(|p| p.class == class && p.country == country).map(|p| p.effective)
    };
    assert_eq!(["BE", "CN", "DE"].map(|country| effect("service-6/any", country)), [Some(true), Some(true), None]);
    assert_eq!(effect("service-1/eu", "BE"), Some(false));
    assert!(wider.differences.iter().any(|d| d.new == "gcp/be" && d.why.contains("new: ")), "{wider}");
    assert!(wider.differences.iter().all(|d| d.old != "gcp/be" && d.class.contains("/any")), "{wider}");
}

#[test]
fn dropping_a_country_allowlist_widens_to_any_other_country() {
    let old = allowing("old", r#"count({input.place.jurisdiction} & {"US", "DE", "NL", "BE", "XA"}) == 1"#);
    let found = diff(&traces(6, 1), &Options::default(), &old, &allowing("new", "true")).unwrap();
    assert!(!found.widened.is_empty() && found.widened.iter().all(|p| p.country == "any other country"), "{found}");
}

#[test]
fn diff_on_synthetic_classes_is_inconclusive() {
    let [old, new, alike] = ["input.service != \"payroll\"", "true", "1 == 1"].map(|when| allowing("p", when));
    let found = diff(&traces(6, 1), &Options::default(), &old, &new).unwrap();
    assert!(!found.is_empty() && found.to_string().contains("INCONCLUSIVE"), "{found}");
    assert_eq!(serde_json::to_value(&found).unwrap()["classes_made_up"], true);
    let own = Options { fleet: Some((*two_sites(&[]).fleet).clone()), ..Options::default() };
    assert!(diff(&traces(6, 1), &own, &alike, &new).unwrap().is_empty());
}

#[test]
fn policy_that_serves_nothing_cannot_win() {
    let idle = Against::Policy(Box::new(allowing("none", "false")));
    let report = backtest(&traces(6, 1), &Options::default(), &shipped(), &[idle]).unwrap();
    let row = serde_json::to_value(&report.studies[0].rows[1]).unwrap();
    assert!(row["pareto"] == false && row["ratio"]["mean"].is_null(), "{row}");
    assert!([report.to_string(), report.html(&[])].iter().all(|text| text.contains("NOT SERVED")));
}

#[test]
fn report_states_the_stale_share() {
    let mut case = two_sites(&[(0, 1.0)]);
    assert!(study(&case, &shipped(), &[]).caveats.is_empty());
    case.readings[1].fresh_until = case.start + case.time(20);
    assert!(study(&case, &shipped(), &[]).caveats.iter().any(|note| note.contains("missing for 25.0 %")));
}

#[test]
fn seed_changes_the_short_runs() {
    let traces = traces(1, 5);
    let first_days = |seed| {
        let options = Options { sweep: true, seed, ..Options::default() };
        recipe::spot(&traces, &options, &[1.0]).iter().map(|make| make().origin.first_day).collect::<Vec<_>>()
    };
    assert_ne!(first_days(1), first_days(2));
}
