//! Compares two policies on the same traces: which permissions widen or narrow, and which decisions differ.

use crate::case::{Case, Origin};
use crate::market::{Market, MoveUnit};
use crate::recipe::{Options, series};
use crate::replay::replay;
use crate::score::{PathScorer, Score};
use crate::tables::Table;
use crate::{BacktestError, FORMAT, Policy, Traces, dollars, fleets};
use rayon::prelude::*;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tidegate_domain::{Fleet, Jurisdiction, Permitted, Region};
use tidegate_planner::why::{reason_message, shares_message};

/// Number of decisions shown in the text output. The JSON has all of them.
const SHOWN: usize = 20;

/// A permission that differs between the policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Permission {
    /// `service/class`.
    pub class: String,
    /// The destination country, or `any other country`.
    pub country: String,
    /// Kinds of move affected.
    pub kinds: Vec<&'static str>,
    /// False if the configuration forbids it either way.
    pub effective: bool,
}

/// A time at which either policy moved a class, leaving the two placements different.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Provenance of the case.
    #[serde(flatten)]
    pub origin: Origin,
    /// Time since the start of the case.
    pub after_ms: u64,
    /// `service/class@group`.
    pub class: String,
    /// Placement under the old policy.
    pub old: String,
    /// Placement under the new policy.
    pub new: String,
    /// Which of them moved, and why.
    pub why: String,
}

/// Differences between two policies.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub struct PolicyDiff {
    /// Version of this JSON format.
    pub api_version: &'static str,
    /// What was replayed.
    pub replayed: BTreeSet<String>,
    /// Notes on skipped, filled-in or unknown trace data.
    pub notes: BTreeSet<String>,
    /// No fleet was given, so rules that name a real service or class were not exercised.
    pub classes_made_up: bool,
    /// The policy texts differ but the synthetic classes show no difference, which proves nothing about real ones.
    pub inconclusive: bool,
    /// Allowed now, and not before.
    pub widened: Vec<Permission>,
    /// Allowed before, and not now.
    pub narrowed: Vec<Permission>,
    /// Number of times either policy placed or moved a class.
    pub decisions: usize,
    /// Those that differ, by case and time.
    pub differences: Vec<Difference>,
    /// Cost in dollars of all cost-managed classes, under the old and new policy. Unserved traffic costs nothing.
    pub cost: [f64; 2],
    /// Kilograms of CO₂e, likewise.
    pub carbon_kg: [f64; 2],
    /// Minutes shed, unserved or slow, likewise.
    pub slo_minutes: [f64; 2],
}

impl PolicyDiff {
    /// Whether nothing changes, and that can be relied on.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.inconclusive && self.widened.is_empty() && self.narrowed.is_empty() && self.differences.is_empty()
    }
}

/// A policy's decision for a class, a country and a kind of move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PolicyOutcome {
    Denied,
    /// The policy allows it, but the configuration forbids it.
    Overruled,
    Allowed,
}

/// A move of a class to a country, about which a policy decides.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PolicyQuery {
    class: String,
    country: Jurisdiction,
    kind: &'static str,
}

/// A query that is absent was denied.
type PolicyOutcomes = BTreeMap<PolicyQuery, PolicyOutcome>;

/// A [`Permission`] without its kinds of move. The order of the fields sorts the output.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PermissionChange {
    widens: bool,
    overruled: bool,
    class: String,
    country: Jurisdiction,
}

/// A step of the controller, as text.
struct Decision {
    placement: String,
    why: String,
}

/// Results of one policy in one case, keyed by name because the two policies may have different fleets.
struct Side {
    origin: Origin,
    country_notes: Vec<String>,
    outcomes: PolicyOutcomes,
    /// By class and time.
    steps: BTreeMap<(String, u64), Decision>,
    score: Score,
}

impl Side {
    fn outcome(&self, query: &PolicyQuery) -> PolicyOutcome {
        self.outcomes.get(query).copied().unwrap_or(PolicyOutcome::Denied)
    }

    /// Where the class was after the last step up to `time`.
    fn placement(&self, class: &str, time: u64) -> String {
        let last = self.steps.range((class.to_owned(), 0)..=(class.to_owned(), time)).next_back();
        last.map_or_else(|| "nowhere".to_owned(), |(_, step)| step.placement.clone())
    }
}

/// Replays the traces under both policies. Each uses the fleet from `options`, else its own, else the other's.
pub fn diff(traces: &Traces, options: &Options, old: &Policy, new: &Policy) -> Result<PolicyDiff, BacktestError> {
    let options_for = |own: &Policy, other: &Policy| Options {
        fleet: [&options.fleet, &own.fleet, &other.fleet].into_iter().find_map(Clone::clone),
        ..*options
    };
    let before = options_for(old, new);
    let after = options_for(new, old);
    let (countries, unnamed_country) = countries([old, new], before.fleet.iter().chain(&after.fleet));
    let mut diff = PolicyDiff { api_version: FORMAT, classes_made_up: before.fleet.is_none(), ..PolicyDiff::default() };
    diff.notes.extend(traces.notes.iter().cloned());
    let mut changed: BTreeMap<PermissionChange, BTreeSet<&str>> = BTreeMap::new();
    for (old_series, new_series) in series(traces, &before)?.iter().zip(&series(traces, &after)?) {
        let title = old_series.title;
        let pairs = old_series.recipes.par_iter().zip(&new_series.recipes);
        let pairs = pairs.map(|(make_old_case, make_new_case)| {
            let old_side = side(&make_old_case(), old, &countries)?;
            let new_side = side(&make_new_case(), new, &countries)?;
            Ok([old_side, new_side])
        });
        for sides in pairs.collect::<Result<Vec<[Side; 2]>, BacktestError>>()? {
            let [old_side, new_side] = &sides;
            let Origin { trace, source, prices, .. } = &old_side.origin;
            diff.replayed.insert(format!("{title}: {trace} ({source}; prices {prices})"));
            for query in sides.iter().flat_map(|side| side.outcomes.keys()) {
                let old_outcome = old_side.outcome(query);
                let new_outcome = new_side.outcome(query);
                if old_outcome != new_outcome {
                    let change = PermissionChange {
                        widens: new_outcome > old_outcome,
                        overruled: old_outcome.max(new_outcome) != PolicyOutcome::Allowed,
                        class: query.class.clone(),
                        country: query.country,
                    };
                    changed.entry(change).or_default().insert(query.kind);
                }
            }
            compare(&sides, &mut diff);
        }
    }
    for (PermissionChange { widens, overruled, class, country }, kinds) in changed {
        let list = if widens { &mut diff.widened } else { &mut diff.narrowed };
        list.push(Permission {
            class,
            country: if Some(country) == unnamed_country {
                "any other country".to_owned()
            } else {
                country.to_string()
            },
            kinds: kinds.into_iter().collect(),
            effective: !overruled,
        });
    }
    diff.inconclusive = diff.classes_made_up && texts(old) != texts(new) && diff.is_empty();
    Ok(diff)
}

/// The policy's Rego, whatever its files are called.
fn texts(policy: &Policy) -> BTreeSet<&String> {
    policy.texts.iter().map(|(_, text)| text).collect()
}

/// The countries to evaluate, and among them one that no policy or fleet names. On the named countries alone, a policy
/// that lists all of them would look the same as one that allows every country.
fn countries<'a>(
    policies: [&Policy; 2],
    fleets: impl Iterator<Item = &'a Fleet>,
) -> (BTreeSet<Jurisdiction>, Option<Jurisdiction>) {
    let quoted = policies.iter().flat_map(|p| &p.texts).flat_map(|(_, text)| text.split(['"', '`']));
    let mut all: BTreeSet<Jurisdiction> = quoted.filter_map(|word| Jurisdiction::new(word).ok()).collect();
    for fleet in fleets {
        all.extend(fleet.regions.iter().map(|r| r.jurisdiction));
        for class in &fleet.classes {
            if let Permitted::Only(listed) = &class.permitted {
                all.extend(listed.iter().copied());
            }
        }
    }
    // ISO 3166 gives no country a code that begins with X.
    let mut unassigned = ('A'..='Z').filter_map(|c| Jurisdiction::new(&format!("X{c}")).ok());
    let unnamed_country = unassigned.find(|code| !all.contains(code));
    all.extend(unnamed_country);
    (all, unnamed_country)
}

fn side(case: &Case, policy: &Policy, countries: &BTreeSet<Jurisdiction>) -> Result<Side, BacktestError> {
    let fleet = &case.fleet;
    let replayed = replay(case, policy)?;
    let market = Market::of(case, |r| r.at);
    let mut steps = BTreeMap::new();
    for ((class, group), path) in &replayed.paths {
        let name = format!("{}@{}", fleet.class_name(*class), fleet.groups[group.at()].name);
        for step in path {
            let placement = match (shares_message(&step.weights, fleet), step.shed.get()) {
                _ if step.weights.is_empty() => "nowhere".to_owned(),
                (shares, 0) => shares,
                (shares, _) => format!("{shares}, {} shed", step.shed),
            };
            let why =
                step.cause.as_ref().map_or_else(|| "the first plan".to_owned(), |cause| reason_message(cause, fleet));
            steps.insert((name.clone(), step.at.0), Decision { placement, why });
        }
    }
    let bill = |subject: &MoveUnit| {
        PathScorer { subject, rates: &subject.rates(&market), mask: &replayed.mask }.score(&subject.path(&replayed))
    };
    let score = MoveUnit::all(case, &market).iter().map(bill).reduce(|sum, one| sum.plus(&one)).unwrap_or_default();
    Ok(Side {
        origin: case.origin.clone(),
        country_notes: fleets::unknown_country_notes(fleet).collect(),
        outcomes: policy_outcomes(fleet, policy, countries)?,
        steps,
        score,
    })
}

/// Evaluates permissions, including for countries where the fleet has no region yet: a permission granted today applies
/// once one is added.
fn policy_outcomes(
    fleet: &Fleet,
    policy: &Policy,
    countries: &BTreeSet<Jurisdiction>,
) -> Result<PolicyOutcomes, BacktestError> {
    let mut wider = fleet.clone();
    let serving = || fleet.regions.iter().filter(|r| !r.vantage_only);
    let absent = countries.iter().filter(|country| serving().all(|r| r.jurisdiction != **country));
    let added = absent.filter_map(|country| Some(Region { jurisdiction: *country, ..serving().next()?.clone() }));
    wider.regions.extend(added);
    // A compiled policy reports only the decisions that are not in its cache, which the replay has filled. A fresh copy
    // reports all of them.
    let answers = Policy::of(&policy.name, policy.texts.clone())?.evaluate(&wider)?.decisions;
    let mut outcomes = PolicyOutcomes::new();
    for decision in answers.into_iter().filter(|d| d.answer.allow || d.widening_refused) {
        let outcome = if decision.answer.allow { PolicyOutcome::Allowed } else { PolicyOutcome::Overruled };
        let query = PolicyQuery { class: decision.class, country: decision.country, kind: decision.kind.as_str() };
        outcomes.insert(query, outcome);
    }
    Ok(outcomes)
}

fn compare(sides: &[Side; 2], diff: &mut PolicyDiff) {
    let moments: BTreeSet<(u64, &String)> =
        sides.iter().flat_map(|side| side.steps.keys()).map(|(class, at)| (*at, class)).collect();
    diff.decisions += moments.len();
    for (after_ms, class) in moments {
        let now = (class.clone(), after_ms);
        let old = sides[0].placement(class, after_ms);
        let new = sides[1].placement(class, after_ms);
        if old != new {
            let reason = |(side, label): (&Side, &str)| Some(format!("{label}: {}", side.steps.get(&now)?.why));
            let why = sides.iter().zip(["old", "new"]).filter_map(reason).collect::<Vec<_>>().join(" · ");
            let origin = sides[0].origin.clone();
            diff.differences.push(Difference { origin, after_ms, class: class.clone(), old, new, why });
        }
    }
    for (at, side) in sides.iter().enumerate() {
        diff.notes.extend(side.country_notes.iter().cloned());
        diff.cost[at] += dollars(side.score.cost);
        diff.carbon_kg[at] += side.score.carbon_kg;
        diff.slo_minutes[at] += side.score.slo_minutes;
    }
}

impl fmt::Display for PolicyDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replayed.iter().chain(&self.notes).try_for_each(|what| writeln!(f, "{what}"))?;
        if self.classes_made_up {
            writeln!(f, "The classes are synthetic: rules that name your services or classes were not exercised.")?;
        }
        if self.inconclusive {
            writeln!(f, "INCONCLUSIVE: the policies differ, but not on these classes. Pass your own with --fleet.")?;
        }
        for (verb, list) in [("widen", &self.widened), ("narrow", &self.narrowed)] {
            let row = |p: &Permission| {
                let effect = if p.effective { "yes" } else { "no: the configuration forbids it" };
                vec![p.class.clone(), p.country.clone(), p.kinds.join(", "), effect.to_owned()]
            };
            let title = format!("\nPermissions that {verb}: {}", list.len());
            match list.len() {
                0 => writeln!(f, "{title}")?,
                _ => Table::new(&title, "class|country|moves|takes effect", list.iter().map(row)).fmt(f)?,
            }
        }
        writeln!(f, "\nDecisions that differ: {} of {}", self.differences.len(), self.decisions)?;
        for d in self.differences.iter().take(SHOWN) {
            let minutes = d.after_ms / 60_000;
            let trace = &d.origin.trace;
            let when = format!("day {} {:02}:{:02}", minutes / 1_440 + 1, minutes / 60 % 24, minutes % 60);
            writeln!(
                f,
                " {trace}, {when}, {}: old {}, new {}\n   {}",
                d.class,
                d.old,
                d.new,
                tidegate_process::terminal::escape(&d.why)
            )?;
        }
        if self.differences.len() > SHOWN {
            writeln!(f, " and {} more; see `-o json`", self.differences.len() - SHOWN)?;
        }
        let sums = [("dollars", self.cost), ("kg CO2e", self.carbon_kg), ("SLO minutes", self.slo_minutes)];
        let rows = sums.map(|(what, [old, new])| {
            vec![what.to_owned(), format!("{old:.2}"), format!("{new:.2}"), format!("{:+.2}", new - old)]
        });
        Table::new("", "total|old|new|change", rows).fmt(f)
    }
}
