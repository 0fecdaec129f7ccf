//! Formats a report as tables and notes, for both the terminal and the HTML page.

use crate::backtest::dollars;
use crate::backtest::study::{Cell, PRODUCT, Report, Study};
use crate::backtest::summary::{Role, Row, Spread};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tidegate_domain::CostTerm;

/// Cells of text.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Table {
    pub title: String,
    pub header: Vec<String>,
    /// Each as long as the header.
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// `header` has `|` between its columns.
    pub fn new(title: &str, header: &str, rows: impl IntoIterator<Item = Vec<String>>) -> Self {
        Self {
            title: title.to_owned(),
            header: header.split('|').map(str::to_owned).collect(),
            rows: rows.into_iter().collect(),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::NOTHING).set_header(&self.header).add_rows(&self.rows);
        writeln!(f, "{}\n{}", self.title, table.trim_fmt())
    }
}

fn shown(ratio: f64, digits: usize) -> String {
    if ratio.is_finite() { format!("{ratio:.digits$}") } else { "-".to_owned() }
}

impl Spread {
    /// Mean, p95 and worst.
    #[must_use]
    pub fn columns(&self) -> [String; 3] {
        [self.mean, self.p95, self.worst].map(|ratio| shown(ratio, 3))
    }
}

impl Study {
    fn distinct(&self, of: fn(&Cell) -> &str) -> String {
        self.cells.iter().map(of).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
    }

    /// Notes to read before the numbers.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.cells.is_empty() {
            let prices = self.distinct(|c| c.origin.prices.split(' ').next().unwrap_or_default());
            let (traces, carbon) = (self.distinct(|c| c.origin.source), self.distinct(|c| c.origin.carbon));
            notes.push(format!("Traces: {traces}. Prices: {prices}. Carbon: {carbon}."));
            notes.push(format!(
                "Cases: {}. Cells (a class in a case): {}. Policy evaluations: {}. Price of compliance: ${:.2}.",
                self.cases,
                self.cells.len(),
                self.policy_evaluations,
                self.price_of_compliance
            ));
        }
        let shares = self.cells.iter().filter(|cell| cell.shares).count();
        if shares > 0 {
            let why = "the optimum may use a mix before Tidegate can, so its count is not a bound";
            notes.push(format!(
                "Cells split across regions: {shares}. Their excess flaps are counted separately: {why}."
            ));
        }
        notes.extend(self.caveats.iter().cloned());
        notes
            .extend(self.unserved.iter().map(|class| format!("NOT SERVED: the policy permits no region for {class}.")));
        notes.extend(self.rejected_readings.iter().map(|(why, count)| format!("Rejected readings ({why}): {count}.")));
        notes
            .extend((self.refused_plans > 0).then(|| format!("Plans rejected by the linter: {}.", self.refused_plans)));
        notes
    }

    pub(crate) fn tables(&self) -> Vec<Table> {
        let Some(product) = self.rows.first() else { return Vec::new() };
        let source = self.distinct(|c| c.origin.source);
        let table = |title: &str, header: &str, cells: &dyn Fn(&Row) -> Vec<String>| {
            let rows =
                self.rows.iter().map(|row| [vec![row.player.clone()], cells(row), vec![source.clone()]].concat());
            Table::new(title, &format!("player|{header}|traces"), rows)
        };
        let migrations: Vec<String> = product.by_migration.iter().map(|(cost, _)| format!("${cost}")).collect();
        let paid = |term: &CostTerm| self.rows.iter().any(|row| row.total.terms[*term as usize] > 0.0);
        let terms: Vec<CostTerm> = CostTerm::ALL.into_iter().filter(paid).collect();
        let columns: Vec<&str> = terms.iter().map(|term| term.as_str()).chain(["total", "kg CO2e"]).collect();
        vec![
            table("Cost relative to the optimum", "mean|p95|worst|mean, 95 %|above tidegate, 95 %|result", &ratios),
            table("By migration cost: mean / p95 / worst", &migrations.join("|"), &|row| {
                row.by_migration
                    .iter()
                    .map(|(_, s)| [shown(s.mean, 3), shown(s.p95, 2), shown(s.worst, 2)].join(" / "))
                    .collect()
            }),
            table("Total dollars by term", &columns.join("|"), &|Row { total, .. }| {
                let figures =
                    terms.iter().map(|t| total.terms[*t as usize]).chain([dollars(total.cost), total.carbon_kg]);
                figures.map(|figure| format!("{figure:.2}")).collect()
            }),
            table(
                "Moves",
                "economic|other|return flaps|excess flaps: single-site|split|weight variation|SLO minutes",
                &|row| {
                    let t = &row.total;
                    let counts = [
                        t.economic_moves,
                        t.other_moves,
                        t.flaps,
                        row.flaps_above_optimum,
                        row.flaps_above_with_shares,
                    ]
                    .map(|n| n.to_string());
                    counts.into_iter().chain([t.weight_variation, t.slo_minutes].map(|f| format!("{f:.1}"))).collect()
                },
            ),
            table(
                "Time between moves, and violations",
                "< 30 min|< 4 h|< 1 d|< 7 d|longer|forbidden|within dwell time|in a freeze",
                &|Row { total: t, .. }| {
                    t.residencies
                        .into_iter()
                        .chain([t.forbidden, t.dwell_violations, t.frozen])
                        .map(|n| n.to_string())
                        .collect()
                },
            ),
            self.by_trace(),
        ]
    }

    fn by_trace(&self) -> Table {
        let mut groups: BTreeMap<[&str; 4], Vec<f64>> = BTreeMap::new();
        for cell in &self.cells {
            let o = &cell.origin;
            groups
                .entry([&o.trace, if self.cases == 1 { &cell.class } else { &o.sites }, o.source, &o.prices])
                .or_default()
                .push(cell.ratio(PRODUCT));
        }
        let row = |(key, ratios): ([&str; 4], Vec<f64>)| {
            Some(key.map(str::to_owned).into_iter().chain(Spread::of(ratios)?.columns()).collect())
        };
        Table::new("Tidegate by trace", "trace|subset|traces|prices|mean|p95|worst", groups.into_iter().filter_map(row))
    }
}

fn ratios(row: &Row) -> Vec<String> {
    let result = match row.role {
        Role::Hindsight => "knows the future",
        _ if row.disqualified => "DISQUALIFIED",
        _ if row.total.unserved > 0 => "NOT SERVED",
        _ if row.pareto => "Pareto front",
        Role::Product | Role::Alternative => "dominated",
    };
    let none = if row.total.unserved > 0 { "-" } else { "too few days" };
    let interval = row.interval.map_or_else(|| none.to_owned(), |[low, high]| format!("{low:.3} to {high:.3}"));
    let above =
        row.above_product.filter(|_| row.role != Role::Product).map(|[low, high]| format!("{low:+.3} to {high:+.3}"));
    row.ratio.columns().into_iter().chain([interval, above.unwrap_or_default(), result.to_owned()]).collect()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        for study in &self.studies {
            writeln!(f, "== {}, under {} ==\n{}\n", study.title, self.policy, study.notes().join("\n"))?;
            study.tables().iter().try_for_each(|table| writeln!(f, "{table}"))?;
        }
        Ok(())
    }
}
