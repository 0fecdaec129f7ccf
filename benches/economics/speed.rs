//! Times a large backtest and a single Rego evaluation.

use crate::gates::Gates;
use std::time::Instant;
use tidegate::backtest::study::Study;
use tidegate::backtest::summary::quantile;
use tidegate::backtest::traces::Availability;
use tidegate::backtest::{Against, BacktestError, Options, Policy, Traces, fleets, recipe};
use tidegate_domain::{Millis, Permitted};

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
    rego(gates)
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
