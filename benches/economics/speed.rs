//! Times a large backtest and a single Rego evaluation.
//!
//! With 0.2.0 or earlier on an EPYC, 45 days of 200 services and 6 sites took 38.8 s. At p99, three residency decisions
//! took 0.10 ms and an economics decision 0.04 ms. A loaded machine misses their target of 1 ms.

use crate::gates::Gates;
use std::time::Instant;
use tidegate_backtest::study::Study;
use tidegate_backtest::summary::quantile;
use tidegate_backtest::traces::Availability;
use tidegate_backtest::{Against, BacktestError, Options, Policy, Traces, fleets, recipe};
use tidegate_controller::policy::{Bundle, EconomicsRule};
use tidegate_domain::{Bps, Millis, MoveBasis, MoveEvidence, Permitted, PicoDollars, Wall};
use tidegate_planner::cost::{MovePolicy, ProposedMove, RegionFacts};

const ECONOMICS_POLICY: &str = r#"package tidegate.economics
default decision := {"allow": true, "reason": ""}
decision := {"allow": false, "reason": sprintf("%s is too dirty", [to.region])} if {
    input.volume_gb > 100
    some to in input.to
    to.carbon > 300
}"#;
const SERVICES: u32 = 200;
const TICK: Millis = Millis(195_000);

pub(crate) fn all(gates: &mut Gates) -> Result<(), BacktestError> {
    let began = Instant::now();
    let traces = Traces { availability: vec![Availability::generated(1, 6, 45, TICK)], ..Traces::default() };
    // All different, from $0.1 to $24.
    let migrations: Vec<f64> =
        (0..SERVICES).map(|n| 0.1 * 240_f64.powf(f64::from(n) / f64::from(SERVICES - 1))).collect();
    let recipes = recipe::spot(&traces, &Options::default(), &migrations);
    let study = Study::run("", &recipes[..1], &Policy::shipped()?, &Against::baselines())?;
    let (services, evaluations) = (study.cells.len(), study.policy_evaluations);
    let what = format!("45 days × {services} services × 6 sites, all players, {evaluations} policy evaluations: s");
    gates.at_most(&what, began.elapsed().as_secs_f64(), 60.0);
    rego(gates)?;
    economics_rule(gates)
}

/// A mask takes at least three evaluations, so this is an upper bound for one.
fn rego(gates: &mut Gates) -> Result<(), BacktestError> {
    let (policy, mut times) = (Policy::shipped()?, Vec::new());
    let mut fleet = fleets::synthetic(&[fleets::site("aws", "us-east-1")], 0, &[1.0], TICK);
    for (n, region) in ["us-east-1", "eu-central-1"].into_iter().cycle().take(5_000).enumerate() {
        let (name, country) = fleets::site(&format!("service-{n}"), region);
        (fleet.services[0].name, fleet.classes[0].permitted) = (name.provider, Permitted::Only([country].into()));
        let began = Instant::now();
        assert_eq!(policy.evaluate(&fleet)?.decisions.len(), 3, "no decision was cached");
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    gates.at_most("Rego, three new decisions together: p99, ms", quantile(&mut times, 990).unwrap_or(f64::MAX), 1.0);
    Ok(())
}

/// Times the rule together with the building of its input.
fn economics_rule(gates: &mut Gates) -> Result<(), BacktestError> {
    let files = [("residency.rego", tidegate_config::DEFAULT_POLICY), ("economics.rego", ECONOMICS_POLICY)];
    let bundle = Bundle::compile(files.map(|(name, text)| (name.to_owned(), text.to_owned())).into())
        .map_err(|error| BacktestError::Policy(error.to_string()))?;
    let fleet = fleets::synthetic(&[fleets::site("aws", "us-east-1")], 0, &[1.0], TICK);
    let (cost, basis) = (PicoDollars::DOLLAR, MoveBasis::Forecast);
    let (accumulated, required, regret, saving) = (cost, cost, cost, cost);
    let evidence = MoveEvidence { basis, accumulated, required, regret, cost, saving, horizon: Millis::HOUR };
    let time = |n: u64| {
        let (share, intensity) = (Bps::FULL, Some(n * 100));
        let from = vec![RegionFacts { region: 0.into(), share, instance_price: Some(cost), hourly: cost, intensity }];
        let (class, wall) = (0.into(), Wall(0) + Millis(n * TICK.0));
        let proposed = ProposedMove { class, group: None, wall, volume: n << 30, evidence, to: from.clone(), from };
        let (rule, began) = (EconomicsRule::of(&bundle).expect("the rule is declared"), Instant::now());
        assert_eq!(rule.veto(&fleet, &proposed).is_some(), n > 3_000);
        began.elapsed().as_secs_f64() * 1e3
    };
    let mut times: Vec<f64> = (0..5_000).map(time).collect();
    gates.at_most("Rego, one economics decision: p99, ms", quantile(&mut times, 990).unwrap_or(f64::MAX), 1.0);
    Ok(())
}
