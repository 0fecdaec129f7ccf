//! `backtest`, `policy diff` and `policy test`: their arguments and exit codes. None needs a server.

use crate::args::Output;
use crate::backtest::{Against, Error, Options, Policy, Traces};
use crate::failure::{Failure, PENDING};
use crate::show;
use crate::ui::{out, out_raw, state};
use clap::Args;
use serde_json::json;
use std::path::{Path, PathBuf};

const DENIED: u8 = 4;
const UNSAFE: u8 = 6;

#[derive(Debug, Args)]
struct Replayed {
    /// A folder of traces, or of a server's readings (docs/backtest.md). Without it a month is generated.
    #[arg(long, value_name = "DIR")]
    traces: Option<PathBuf>,
    /// Your own configuration, instead of made-up fleets.
    #[arg(long, value_name = "DIR")]
    fleet: Option<PathBuf>,
    /// Spot is to be had where a trace counts so many machines.
    #[arg(long, value_name = "MACHINES", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    need: u32,
    /// Of generated traces, synthetic prices and short lives.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Backtest {
    #[command(flatten)]
    replayed: Replayed,
    /// A Rego file or a folder of them. Without it: the fleet's own, or the shipped one.
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Other Rego files, or of static-home, static-best, greedy, greedy-20, greedy-20-dwell, four-hour, rent-or-buy,
    /// work-function; by commas. Without it: all of these.
    #[arg(long, value_name = "RIVAL", value_delimiter = ',', num_args = 1..)]
    against: Vec<String>,
    /// Seven models of prices, and lives of 2 to 16 days: about ten times the work.
    #[arg(long, conflicts_with = "fleet")]
    sweep: bool,
    /// Also write one page with plots.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyDiff {
    /// A Rego file, a folder of them, or a configuration directory.
    old: PathBuf,
    /// Likewise.
    new: PathBuf,
    #[command(flatten)]
    replayed: Replayed,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::Input { mend, .. } => Self::usage(error.to_string(), mend),
            Error::Policy(_) => {
                Self::new(format!("TG-2004 {error}"), "mend the policy; `tidegate explain TG-2004`").with_code(DENIED)
            }
        }
    }
}

impl Replayed {
    fn load(&self) -> Result<(Traces, Options), Failure> {
        let traces = self.traces.as_deref().map_or_else(|| Ok(Traces::generated(self.seed)), Traces::read)?;
        let fleet = self.fleet.as_deref().map(crate::config::load).transpose()?.map(|loaded| loaded.fleet);
        Ok((traces, Options { fleet, sweep: false, need: self.need, seed: self.seed }))
    }
}

pub(crate) fn backtest(out: Output, wish: &Backtest) -> Result<u8, Failure> {
    let (traces, options) = wish.replayed.load()?;
    let policy =
        wish.policy.as_deref().or(wish.replayed.fleet.as_deref()).map_or_else(Policy::shipped, Policy::read)?;
    let named: Vec<Against> = wish.against.iter().map(|word| Against::named(word)).collect::<Result<_, _>>()?;
    let against = if named.is_empty() { Against::baselines() } else { named };
    let report = crate::backtest::backtest(&traces, &Options { sweep: wish.sweep, ..options }, &policy, &against)?;
    // Before the text, whose reader may leave early; its failure is told after it, so that the work is not lost.
    let written = wish.html.iter().try_for_each(|file| {
        let unwritten =
            |e| Failure::new(format!("{}: {e}", file.display()), "name a file that can be written with --html");
        std::fs::write(file, report.html(&[])).map_err(unwritten)
    });
    show(out, &report, |report| out_raw!("{report}"))?;
    written?;
    if report.is_disqualified() {
        return Ok(UNSAFE);
    }
    Ok(if report.studies.iter().all(|study| study.unserved.is_empty()) { 0 } else { DENIED })
}

pub(crate) fn diff(out: Output, wish: &PolicyDiff) -> Result<u8, Failure> {
    let (traces, options) = wish.replayed.load()?;
    let diff = crate::backtest::diff(&traces, &options, &Policy::read(&wish.old)?, &Policy::read(&wish.new)?)?;
    show(out, &diff, |diff| out_raw!("{diff}"))?;
    Ok(if diff.is_empty() { 0 } else { PENDING })
}

pub(crate) fn test(out: Output, path: &Path, run: &str) -> Result<u8, Failure> {
    let mut tests = Policy::read(path)?.test()?;
    tests.retain(|test| test.name.contains(run));
    if tests.is_empty() {
        let next = if run.is_empty() {
            "write rules named test_… in NAME_test.rego beside NAME.rego"
        } else {
            "leave --run out"
        };
        return Err(Failure::usage(format!("{}: no test to run", path.display()), next));
    }
    let failed = tests.iter().filter(|test| !test.passed).count();
    let rows: Vec<_> = tests.iter().map(|t| json!({ "name": t.name, "passed": t.passed, "what": t.what })).collect();
    show(out, &json!({ "api_version": tidegate_api::VERSION, "tests": rows }), |_| {
        for test in &tests {
            out!("{} {} {}", state(if test.passed { "ok" } else { "failed" }), test.name, test.what);
        }
        eprintln!("{} passed · {failed} failed", tests.len() - failed);
    })?;
    Ok(if failed > 0 { DENIED } else { 0 })
}
