//! Runs every player on every case.
//!
//! Without `--fleet`, the study has five synthetic services. Availability traces then add a synthetic world with all
//! cost terms, in which carbon costs $200 a tonne and half of the services must stay in DE or NL.

pub use crate::cell::{Cell, PRODUCT};

use crate::baseline::Baseline;
use crate::case::Case;
use crate::market::{Market, MoveUnit};
use crate::oracle::Oracle;
use crate::recipe::{Options, Recipe, Series, series};
use crate::replay::{Replay, Step, replay};
use crate::score::PathScorer;
use crate::summary::{Role, Row, summarise};
use crate::{BacktestError, DAY, FORMAT, Policy, Traces, dollars, fleets, input_error, layouts};
use rayon::prelude::*;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tidegate_domain::Millis;

/// A player to compare the controller with, besides the oracles.
#[derive(Debug, Clone)]
pub enum Against {
    /// A simpler rule.
    Baseline(Baseline),
    /// The controller under another policy. It is scored by the main policy, and disqualified if it violates that.
    Policy(Box<Policy>),
}

impl Against {
    #[must_use]
    pub fn baselines() -> Vec<Self> {
        Baseline::ALL.map(Self::Baseline).to_vec()
    }
    /// Parses a baseline's name or the path of a policy.
    pub fn named(word: &str) -> Result<Self, BacktestError> {
        if let Some(baseline) = Baseline::ALL.into_iter().find(|b| b.name() == word) {
            return Ok(Self::Baseline(baseline));
        }
        if !Path::new(word).exists() {
            let hint = format!("pass a Rego file or one of {}", Baseline::ALL.map(Baseline::name).join(", "));
            return Err(input_error("--against", format!("`{word}` is neither a baseline nor a file"), &hint));
        }
        Ok(Self::Policy(Box::new(Policy::read(Path::new(word))?)))
    }
    fn player(&self) -> (String, Role) {
        match self {
            Self::Baseline(b) => {
                (b.name().to_owned(), if *b == Baseline::StaticBest { Role::Hindsight } else { Role::Alternative })
            }
            Self::Policy(policy) => (format!("{PRODUCT} under {}", policy.name), Role::Alternative),
        }
    }
}

/// Data for the timeline plot of one cell.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TimelineData {
    pub(crate) caption: String,
    pub(crate) end: Millis,
    /// One for each region that serves.
    pub(crate) lanes: Vec<Lane>,
    /// The paths of the controller and of the optimum.
    pub(crate) paths: [Vec<Step>; 2],
}

/// One region in the timeline plot.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Lane {
    pub(crate) region: usize,
    pub(crate) name: String,
    /// The start and end of each period without spot instances.
    pub(crate) gaps: Vec<[Millis; 2]>,
}

/// Cases that are summed up together.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub struct Study {
    pub title: String,
    pub cases: usize,
    /// Rego evaluations. Results are cached by input hash, across studies too.
    pub policy_evaluations: usize,
    /// Plans that the controller's linter refused.
    pub refused_plans: u64,
    /// Rejected readings, by reason.
    #[serde(rename = "unbelieved")]
    pub rejected_readings: BTreeMap<&'static str, u64>,
    /// Classes for which the policy permits no location. They have no cell.
    pub unserved: BTreeSet<String>,
    /// Limitations of the results.
    pub caveats: BTreeSet<String>,
    /// Dollars by which the optimum would be cheaper if everything were permitted.
    pub price_of_compliance: f64,
    /// By player, the product first; empty without cells.
    pub rows: Vec<Row>,
    pub cells: Vec<Cell>,
    #[serde(skip)]
    pub(crate) timeline: Option<TimelineData>,
}

/// A whole backtest.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    /// Version of this JSON format.
    pub api_version: &'static str,
    pub policy: String,
    /// Notes on skipped or filled-in trace data.
    pub notes: Vec<String>,
    pub studies: Vec<Study>,
}

impl Report {
    #[must_use]
    pub fn of(traces: &Traces, policy: &Policy, studies: Vec<Study>) -> Self {
        Self { api_version: FORMAT, policy: policy.name.clone(), notes: traces.notes.clone(), studies }
    }
    /// Whether the product broke a rule anywhere.
    #[must_use]
    pub fn is_disqualified(&self) -> bool {
        self.studies.iter().filter_map(|study| study.rows.first()).any(|row| row.disqualified)
    }
}

/// Receives notice of a backtest's progress, from any of its threads.
pub trait Observer: Sync {
    fn study_started(&self, title: &str);
    fn case_finished(&self);
}

struct Unobserved;

impl Observer for Unobserved {
    fn study_started(&self, _title: &str) {}
    fn case_finished(&self) {}
}

/// Replays every case that the traces support, on all cores. The same input gives the same report.
pub fn backtest(
    traces: &Traces,
    options: &Options,
    policy: &Policy,
    against: &[Against],
) -> Result<Report, BacktestError> {
    backtest_series(traces, &series(traces, options)?, policy, against, &Unobserved)
}

/// Like [`backtest`], for a caller that shows progress. It builds the series itself, and so knows the number of cases.
pub fn backtest_series(
    traces: &Traces,
    all_series: &[Series],
    policy: &Policy,
    against: &[Against],
    observer: &dyn Observer,
) -> Result<Report, BacktestError> {
    let mut studies = Vec::new();
    for Series { title, recipes } in all_series {
        observer.study_started(title);
        studies.push(Study::run_observed(title, recipes, policy, against, observer)?);
    }
    if studies.iter().all(|study| study.cells.is_empty() && study.unserved.is_empty()) {
        let what = "no class has both a workload and demand";
        return Err(input_error("--fleet", what, "declare them (docs/concepts/cost.md)"));
    }
    Ok(Report::of(traces, policy, studies))
}

impl Study {
    pub fn run(title: &str, recipes: &[Recipe], policy: &Policy, against: &[Against]) -> Result<Self, BacktestError> {
        Self::run_observed(title, recipes, policy, against, &Unobserved)
    }

    fn run_observed(
        title: &str,
        recipes: &[Recipe],
        policy: &Policy,
        against: &[Against],
        observer: &dyn Observer,
    ) -> Result<Self, BacktestError> {
        let played = recipes.par_iter().with_max_len(1).map(|make| play(&make(), policy, against));
        let parts: Vec<Self> = played.inspect(|_| observer.case_finished()).collect::<Result<_, _>>()?;
        let mut all = Self { title: title.to_owned(), cases: parts.len(), ..Self::default() };
        for part in parts {
            all.policy_evaluations += part.policy_evaluations;
            all.refused_plans += part.refused_plans;
            for (why, count) in part.rejected_readings {
                *all.rejected_readings.entry(why).or_default() += count;
            }
            all.unserved.extend(part.unserved);
            all.caveats.extend(part.caveats);
            all.cells.extend(part.cells);
            all.timeline = all.timeline.or(part.timeline);
        }
        let saved = all.cells.iter().map(|cell| cell.optimum().cost - cell.scores[Oracle::NoCompliance.name()].cost);
        all.price_of_compliance = dollars(saved.sum());
        let oracles = Oracle::ALL.map(|oracle| (oracle.name().to_owned(), Role::Hindsight));
        let players =
            [(PRODUCT.to_owned(), Role::Product)].into_iter().chain(against.iter().map(Against::player)).chain(oracles);
        all.rows = summarise(&all.cells, players.collect());
        Ok(all)
    }
}

fn play(case: &Case, policy: &Policy, against: &[Against]) -> Result<Study, BacktestError> {
    let own = replay(case, policy)?;
    let mut others = Vec::new();
    for opponent in against {
        if let Against::Policy(policy) = opponent {
            let (name, _) = opponent.player();
            others.push((name, replay(case, policy)?));
        }
    }
    let market = Market::of(case, |r| r.at);
    // A reading may arrive after the time that it describes. Everyone is billed from that time, but a baseline could
    // not have acted on it before its arrival, so baselines play on a second market.
    let has_late_readings = case.readings.iter().any(|r| r.at != r.available_at);
    let known = has_late_readings.then(|| Market::of(case, |r| r.available_at));
    let served = |subject: &MoveUnit| subject.path(&own).first().is_some_and(|step| !step.weights.is_empty());
    let (subjects, unserved): (Vec<_>, Vec<_>) = MoveUnit::all(case, &market).into_iter().partition(served);
    let context = CaseContext { market: &market, known: known.as_ref(), own: &own, others: &others, against };
    let mut caveats: BTreeSet<String> = case.caveats.iter().cloned().collect();
    caveats.extend(fleets::unknown_country_notes(&case.fleet));
    caveats.extend(known.as_ref().unwrap_or(&market).staleness(case));
    if let Some(why) = &own.policy_error {
        caveats.insert(format!("the economics policy failed, which vetoed moves: {why}"));
    }
    if case.economics().workloads.iter().any(|workload| workload.carbon_ceiling.is_some()) {
        caveats.insert("the optimum and the baselines ignore carbon ceilings".to_owned());
    }
    // Synthetic fleets end with a service for each of the five migration costs. The third from last has the middle one.
    let plotted_unit = subjects.get(subjects.len().saturating_sub(3));
    Ok(Study {
        policy_evaluations: own.evaluations + others.iter().map(|(_, other)| other.evaluations).sum::<usize>(),
        refused_plans: own.refused,
        rejected_readings: own.rejected_readings.clone(),
        unserved: unserved.iter().map(MoveUnit::name).collect(),
        caveats,
        cells: subjects.par_iter().map(|subject| context.cell(subject)).collect(),
        timeline: plotted_unit.map(|subject| context.timeline(subject)),
        ..Study::default()
    })
}

/// Inputs shared by all units of a case.
struct CaseContext<'a> {
    /// Actual prices, for scoring and oracles.
    market: &'a Market,
    /// Prices as known at the time, if they differ, for baselines.
    known: Option<&'a Market>,
    /// The controller's replay under the main policy.
    own: &'a Replay,
    /// Its replays under other policies, with their player names.
    others: &'a [(String, Replay)],
    against: &'a [Against],
}

impl CaseContext<'_> {
    fn cell(&self, subject: &MoveUnit) -> Cell {
        let case = subject.case;
        let mask = &self.own.mask;
        let path = subject.path(self.own);
        let rates = subject.rates(self.market);
        let scorer = PathScorer { subject, rates: &rates, mask };
        let game = layouts::game(subject, &rates, mask, &path[0].weights);
        let known_game = self.known.map(|known| layouts::game(subject, &subject.rates(known), mask, &path[0].weights));
        let mut scores = BTreeMap::from([(PRODUCT.to_owned(), scorer.score(&path))]);
        scores.extend(self.others.iter().map(|(name, replay)| (name.clone(), scorer.score(&subject.path(replay)))));
        for opponent in self.against {
            if let Against::Baseline(rule) = opponent {
                // Static-best chooses in hindsight, so it sees the actual prices.
                let game = if *rule == Baseline::StaticBest { &game } else { known_game.as_ref().unwrap_or(&game) };
                scores.insert(rule.name().to_owned(), scorer.score(&layouts::path(game, &rule.route(game))));
            }
        }
        for oracle in Oracle::ALL {
            let path = layouts::path(&game, &oracle.route(&game));
            let score =
                if oracle == Oracle::FreeMoves { scorer.score_without_migration(&path) } else { scorer.score(&path) };
            scores.insert(oracle.name().to_owned(), score);
        }
        let migration = dollars(case.fleet.classes[subject.class().at()].migration_cost);
        Cell {
            origin: case.origin.clone(),
            days: case.time(case.ticks).0 as f64 / DAY.0 as f64,
            class: subject.name(),
            migration,
            shares: !subject.costing.workload.single_site
                && game.layouts.iter().zip(&game.open).any(|(layout, open)| *open && layout.len() > 1),
            scores,
        }
    }

    fn lane(&self, case: &Case, region: usize) -> Lane {
        let mut gaps = Vec::new();
        let mut gap_start = None;
        for (tick, price) in &self.market.prices[region] {
            if price.is_some_and(|price| !price.available) {
                gap_start.get_or_insert(case.time(*tick));
            } else if let Some(start) = gap_start.take() {
                gaps.push([start, case.time(*tick)]);
            }
        }
        if let Some(start) = gap_start {
            gaps.push([start, case.time(case.ticks)]);
        }
        Lane { region, name: case.fleet.regions[region].name.to_string(), gaps }
    }

    fn timeline(&self, subject: &MoveUnit) -> TimelineData {
        let case = subject.case;
        let path = subject.path(self.own);
        let game = layouts::game(subject, &subject.rates(self.market), &self.own.mask, &path[0].weights);
        let serving = (0..case.fleet.regions.len()).filter(|at| !case.fleet.regions[*at].vantage_only);
        let migration = case.fleet.classes[subject.class().at()].migration_cost;
        TimelineData {
            caption: format!("{} on {}, at a fixed {migration} a move", subject.name(), case.origin.trace),
            end: case.time(case.ticks),
            lanes: serving.map(|region| self.lane(case, region)).collect(),
            paths: [path, layouts::path(&game, &Oracle::Optimum.route(&game))],
        }
    }
}
