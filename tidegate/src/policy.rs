//! `policy check`: compiles the policy, runs its tests and lists every move that it denies. That includes moves which
//! the configuration's permitted sets forbid anyway.
//!
//! `policy test` exits with 4 if a test fails or two share a name, and with 2 if there are none.

use crate::args::{Output, PolicyVerb};
use crate::config_files::load;
use crate::failure::{DENIED, Failure};
use crate::ui::{out, print_each, print_marked, short, show, state};
use serde::Serialize;
use tidegate_controller::policy::{Bundle, run_tests};

#[derive(Debug, Serialize)]
struct PolicyCheckOutput {
    api_version: &'static str,
    bundle: String,
    /// `(name, passed, failure)`. It is a tuple because each test is an array in the JSON output.
    tests: Vec<(String, bool, String)>,
    denials: Vec<String>,
    /// Moves that the policy allows but the configuration forbids. The configuration wins.
    widenings_refused: Vec<String>,
    #[serde(rename = "faults")]
    errors: Vec<String>,
}

/// `an economic move`, `a safety move`.
fn move_phrase(kind: tidegate_domain::MoveKind) -> String {
    let word = kind.as_str();
    let article = if word.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
    format!("{article} {word} move")
}

pub(crate) fn policy(out: Output, verb: &PolicyVerb) -> Result<u8, Failure> {
    let dir = match verb {
        PolicyVerb::Check { dir } => dir,
        PolicyVerb::Test { path, run } => {
            return crate::backtest::test(out, path, run.as_deref().unwrap_or_default());
        }
        PolicyVerb::Diff(args) => return crate::backtest::diff(out, args),
    };
    let loaded = load(dir)?;
    let bundle = Bundle::compile(loaded.policy.clone()).map_err(Failure::invalid_policy)?;
    let tests = run_tests(&bundle, &loaded.policy_tests).map_err(Failure::invalid_policy)?;
    let previous_mask = None;
    let outcome = bundle.mask(&loaded.fleet, previous_mask);
    let denials = outcome.decisions.iter().filter(|d| !d.answer.allow);
    let denials = denials
        .map(|d| format!("{} may not go to {} for {}: {}", d.class, d.country, move_phrase(d.kind), d.answer.reason));
    let widenings = outcome.decisions.iter().filter(|d| d.widening_refused);
    let widenings = widenings.map(|d| format!("{} to {} for {}", d.class, d.country, move_phrase(d.kind)));
    let errors =
        outcome.errors.iter().map(|f| format!("{} to {} ({}): {}", f.class, f.country, f.kind.as_str(), f.message));
    let faults = tidegate_config::policy_faults(&loaded.fleet, &outcome.mask);
    let checked = PolicyCheckOutput {
        api_version: tidegate_api::VERSION,
        bundle: hex::encode(bundle.hash()),
        tests: tests.into_iter().map(|t| (t.name, t.passed, t.failure)).collect(),
        denials: denials.collect(),
        widenings_refused: widenings.collect(),
        errors: errors.chain(faults.iter().map(ToString::to_string)).collect(),
    };
    let failed = checked.tests.iter().any(|(_, passed, _)| !passed) || !checked.errors.is_empty();
    show(out, &checked, |c| {
        for (name, passed, failure) in &c.tests {
            out!("{} {name} {failure}", state(if *passed { "ok" } else { "failed" }));
        }
        print_marked("failed", &c.errors);
        print_each("- ", &c.denials);
        let overruled =
            |widening| format!("the policy allows {widening}, but the configuration forbids it and takes precedence");
        print_marked("warning", c.widenings_refused.iter().map(overruled));
        let bundle = short(&c.bundle);
        let tests = c.tests.len();
        let denials = c.denials.len();
        let refused = c.widenings_refused.len();
        eprintln!("bundle {bundle} · {tests} tests · {denials} denials · {refused} overruled by the configuration");
    })?;
    Ok(if failed { DENIED } else { 0 })
}
