//! Checks the backtest against hand calculations, brute force, and changes that must not affect its results.

#[path = "../../../../benches/economics/designed.rs"]
mod designed;
mod exports;
mod files;
mod oracles;
mod replays;
mod values;

use std::sync::Arc;
use tidegate_backtest::case::Case;
use tidegate_backtest::recipe::{Recipe, series};
use tidegate_backtest::study::Study;
use tidegate_backtest::traces::{Availability, Intensity};
use tidegate_backtest::{Against, Options, Policy, Traces};
use tidegate_domain::{Fleet, Millis};

const TICK: Millis = Millis(900_000);

fn traces(seed: u64, days: u64) -> Traces {
    Traces { availability: vec![Availability::generated(seed, 4, days, TICK)], ..Traces::default() }
}

/// Three days with spot instances only, and three in the synthetic world: Germany, the Netherlands, Belgium,
/// California.
fn cases(seed: u64) -> [Case; 2] {
    [0, 1].map(|which| series(&traces(seed, 3), &Options::default()).unwrap()[which].recipes[0]())
}

fn intensity(direct: u64, lifecycle: u64) -> Intensity {
    Intensity { direct, lifecycle }
}

fn shipped() -> Policy {
    Policy::shipped().unwrap()
}

fn allowing(name: &str, when: &str) -> Policy {
    let text = format!("package tidegate.residency\ndecision := {{\"allow\": {when}, \"reason\": \"so it is\"}}\n");
    Policy::of(name, vec![("p.rego".to_owned(), text)]).unwrap()
}

fn study(case: &Case, policy: &Policy, against: &[Against]) -> Study {
    let recipe: Recipe = Box::new(|| case.clone());
    Study::run("test", &[recipe], policy, against).unwrap()
}

/// Studies the built-in policy against every baseline.
fn study_baselines(case: &Case) -> Study {
    study(case, &shipped(), &Against::baselines())
}

fn edited(case: &Case, edit: impl FnOnce(&mut Fleet)) -> Case {
    let mut case = case.clone();
    edit(Arc::make_mut(&mut case.fleet));
    case
}
