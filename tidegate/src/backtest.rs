//! Output and exit codes of `backtest`, `policy diff` and `policy test`. None needs a server.
//!
//! `backtest` exits with 4 if the policy is invalid or leaves a class without a region, and with 6 if Tidegate broke a
//! rule. `policy diff` prints `INCONCLUSIVE` if only the texts differ. Without a fleet, rules that name the user's own
//! classes have no effect.

use crate::args::Output;
use crate::args::backtest::{Backtest, PolicyDiff, PriceArgs, ReplayArgs};
use crate::failure::{DENIED, Failure, PENDING, UNSAFE};
use crate::ui::progress::{Progress, StatusLine};
use crate::ui::{out, print_page, show, state};
use serde_json::json;
use std::path::Path;
use tidegate_backtest::recipe::series;
use tidegate_backtest::study::{Observer, backtest_series};
use tidegate_backtest::traces::PriceFilter;
use tidegate_backtest::{Against, BacktestError, Options, Policy, Traces};

impl From<BacktestError> for Failure {
    fn from(error: BacktestError) -> Self {
        match &error {
            BacktestError::Input { hint, .. } => Self::usage(error.to_string(), hint),
            BacktestError::Policy(_) => Self::invalid_policy(error),
        }
    }
}

impl Observer for StatusLine {
    fn study_started(&self, title: &str) {
        self.set_message(&format!("cases: {title}"));
    }

    fn case_finished(&self) {
        self.advance();
    }
}

impl PriceArgs {
    fn filter(&self) -> PriceFilter {
        PriceFilter { instance_type: self.instance_type.clone(), product: self.product.clone() }
    }
}

impl ReplayArgs {
    fn load(&self) -> Result<(Traces, Options), Failure> {
        let traces = match &self.traces {
            Some(path) => Traces::read_filtered(path, &self.prices.filter())?,
            None => Traces::generated(self.seed),
        };
        let fleet = self.fleet.as_deref().map(crate::config_files::load).transpose()?.map(|loaded| loaded.fleet);
        Ok((traces, Options { fleet, sweep: false, need: self.need, seed: self.seed }))
    }
}

pub(crate) fn backtest(out: Output, args: &Backtest) -> Result<u8, Failure> {
    let progress = Progress::new(out);
    let (traces, options) = args.replayed.load()?;
    let policy = match args.policy.as_deref().or(args.replayed.fleet.as_deref()) {
        Some(path) => Policy::read(path)?,
        None => Policy::shipped()?,
    };
    let named: Vec<Against> = args.against.iter().map(|word| Against::named(word)).collect::<Result<_, _>>()?;
    let against = if named.is_empty() { Against::baselines() } else { named };
    let options = Options { sweep: args.sweep, ..options };
    let all_series = series(&traces, &options)?;
    let status = progress.bar(all_series.iter().map(|series| series.recipes.len()).sum(), "cases");
    let report = backtest_series(&traces, &all_series, &policy, &against, &status)?;
    // Clears the status line before the report is printed.
    drop(status);
    // Write the HTML first, because the reader of stdout may exit early. Report a failure only after the text, so that
    // the results are not lost.
    let written = args.html.iter().try_for_each(|file| {
        let write_error = |e| Failure::new(format!("{}: {e}", file.display()), "pass a writable file to --html");
        std::fs::write(file, report.html(&[])).map_err(write_error)
    });
    show(out, &report, |report| print_page(&report.to_string()))?;
    written?;
    if report.is_disqualified() {
        return Ok(UNSAFE);
    }
    Ok(if report.studies.iter().all(|study| study.unserved.is_empty()) { 0 } else { DENIED })
}

pub(crate) fn diff(out: Output, args: &PolicyDiff) -> Result<u8, Failure> {
    let (traces, options) = args.replayed.load()?;
    let old = Policy::read(&args.old)?;
    let new = Policy::read(&args.new)?;
    let diff = tidegate_backtest::diff(&traces, &options, &old, &new)?;
    show(out, &diff, |diff| print_page(&diff.to_string()))?;
    Ok(if diff.is_empty() { 0 } else { PENDING })
}

pub(crate) fn test(out: Output, path: &Path, run: &str) -> Result<u8, Failure> {
    let mut tests = Policy::read(path)?.test()?;
    tests.retain(|test| test.name.contains(run));
    if tests.is_empty() {
        let next =
            if run.is_empty() { "add rules named test_… to NAME_test.rego next to NAME.rego" } else { "omit --run" };
        return Err(Failure::usage(format!("{}: no test to run", path.display()), next));
    }
    let failed = tests.iter().filter(|test| !test.passed).count();
    let rows: Vec<_> = tests.iter().map(|t| json!({ "name": t.name, "passed": t.passed, "what": t.failure })).collect();
    show(out, &json!({ "api_version": tidegate_api::VERSION, "tests": rows }), |_| {
        for test in &tests {
            out!("{} {} {}", state(if test.passed { "ok" } else { "failed" }), test.name, test.failure);
        }
        eprintln!("{} passed · {failed} failed", tests.len() - failed);
    })?;
    Ok(if failed > 0 { DENIED } else { 0 })
}
