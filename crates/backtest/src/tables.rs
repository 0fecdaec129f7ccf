//! Formats a report as tables and notes, for both the terminal and the HTML page.

use crate::dollars;
use crate::study::{Cell, PRODUCT, Report, Study};
use crate::summary::{Role, Row, Spread};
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
        let header = header.split('|').map(str::to_owned).collect();
        Self { title: title.to_owned(), header, rows: rows.into_iter().collect() }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::NOTHING).set_header(&self.header).add_rows(&self.rows);
        writeln!(f, "{}\n{}", self.title, table.trim_fmt())
    }
}

fn format_ratio(ratio: f64, digits: usize) -> String {
    if ratio.is_finite() { format!("{ratio:.digits$}") } else { "-".to_owned() }
}

impl Spread {
    /// Mean, p95 and worst.
    #[must_use]
    pub fn columns(&self) -> [String; 3] {
        [self.mean, self.p95, self.worst].map(|ratio| format_ratio(ratio, 3))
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
            let traces = self.distinct(|c| c.origin.source);
            let carbon = self.distinct(|c| c.origin.carbon);
            notes.push(format!("Traces: {traces}. Prices: {prices}. Carbon: {carbon}."));
            let cases = self.cases;
            let cells = self.cells.len();
            let evaluations = self.policy_evaluations;
            notes.push(format!("Cases: {cases}. Results (one per class and case): {cells}. Rego runs: {evaluations}."));
            notes.push(format!("Residency rules add ${:.2} to the optimum's cost.", self.price_of_compliance));
        }
        let shares = self.cells.iter().filter(|cell| cell.shares).count();
        if shares > 0 {
            let why = "the optimum may use a split before Tidegate can, so it is not a fair limit";
            notes.push(format!("Results split across regions: {shares}. Their flaps have their own column: {why}."));
        }
        notes.extend(self.caveats.iter().cloned());
        let unserved = |class| format!("NOT SERVED: the policy permits no region for {class}.");
        notes.extend(self.unserved.iter().map(unserved));
        notes.extend(self.rejected_readings.iter().map(|(why, count)| format!("Rejected readings ({why}): {count}.")));
        if self.refused_plans > 0 {
            notes.push(format!("Plans rejected by the linter: {}.", self.refused_plans));
        }
        notes
    }

    pub(crate) fn tables(&self) -> Vec<Table> {
        let Some(product) = self.rows.first() else { return Vec::new() };
        let source = self.distinct(|c| c.origin.source);
        let table = |title: &str, header: &str, cells: &dyn Fn(&Row) -> Vec<String>| {
            let rows =
                self.rows.iter().map(|row| [vec![row.player.clone()], cells(row), vec![source.clone()]].concat());
            Table::new(title, &format!("policy|{header}|trace source"), rows)
        };
        let migrations: Vec<String> = product.by_migration.iter().map(|(cost, _)| format!("${cost}")).collect();
        let paid = |term: &CostTerm| self.rows.iter().any(|row| row.total.terms[*term as usize] > 0.0);
        let terms: Vec<CostTerm> = CostTerm::ALL.into_iter().filter(paid).collect();
        let columns: Vec<&str> = terms.iter().map(|term| term.as_str()).chain(["total", "kg CO2e"]).collect();
        let by_migration = |row: &Row| {
            let cell = |s: &Spread| {
                format!("{} / {} / {}", format_ratio(s.mean, 3), format_ratio(s.p95, 2), format_ratio(s.worst, 2))
            };
            row.by_migration.iter().map(|(_, spread)| cell(spread)).collect()
        };
        let by_term = |Row { total, .. }: &Row| {
            let figures = terms.iter().map(|t| total.terms[*t as usize]).chain([dollars(total.cost), total.carbon_kg]);
            figures.map(|figure| format!("{figure:.2}")).collect()
        };
        let ratio_header = "mean|p95|worst|mean, 95 % interval|above tidegate, 95 % interval|result";
        let moves_header =
            "for cost|other|return flaps|flaps over optimum|the same, if split|times load moved|SLO minutes";
        let stays_header = "< 30 min|< 4 h|< 1 d|< 7 d|longer|forbidden region|within dwell time|in a freeze";
        vec![
            table("Cost divided by the lowest cost in hindsight (1.000 is optimal)", ratio_header, &ratios),
            table(
                "The same ratio by `migrationCost`, the fixed part of a move's cost: mean / p95 / worst",
                &migrations.join("|"),
                &by_migration,
            ),
            table("Total cost in dollars, by cost term", &columns.join("|"), &by_term),
            table("Number of moves (a return flap goes back to a region within 4 h)", moves_header, &moves),
            table("Moves by the time since the previous move, and moves that broke a rule", stays_header, &stays),
            self.by_trace(),
        ]
    }

    fn by_trace(&self) -> Table {
        let mut groups: BTreeMap<[&str; 4], Vec<f64>> = BTreeMap::new();
        for cell in &self.cells {
            let origin = &cell.origin;
            let subset = if self.cases == 1 { &cell.class } else { &origin.sites };
            groups.entry([&origin.trace, subset, origin.source, &origin.prices]).or_default().push(cell.ratio(PRODUCT));
        }
        let row = |(key, ratios): ([&str; 4], Vec<f64>)| {
            Some(key.map(str::to_owned).into_iter().chain(Spread::of(ratios)?.columns()).collect())
        };
        let header = "trace|class or sites|trace source|prices|mean|p95|worst";
        Table::new("Tidegate's cost ratio by trace", header, groups.into_iter().filter_map(row))
    }
}

fn moves(Row { total, flaps_above_optimum, flaps_above_with_shares, .. }: &Row) -> Vec<String> {
    let counts = [total.economic_moves, total.other_moves, total.flaps, *flaps_above_optimum, *flaps_above_with_shares];
    let amounts = [total.weight_variation, total.slo_minutes].map(|amount| format!("{amount:.1}"));
    counts.iter().map(u32::to_string).chain(amounts).collect()
}

fn stays(Row { total, .. }: &Row) -> Vec<String> {
    total.stays.iter().chain(&[total.forbidden, total.dwell_violations, total.frozen]).map(u32::to_string).collect()
}

fn ratios(row: &Row) -> Vec<String> {
    let result = match row.role {
        Role::Hindsight => "knows the future",
        _ if row.disqualified => "DISQUALIFIED",
        _ if row.total.unserved > 0 => "NOT SERVED",
        _ if row.pareto => "Pareto front",
        Role::Product | Role::Alternative => "beaten by another policy",
    };
    let none = if row.total.unserved > 0 { "-" } else { "too few days" };
    let interval = row.interval.map_or_else(|| none.to_owned(), |[low, high]| format!("{low:.3} to {high:.3}"));
    let above = match row.above_product {
        Some([low, high]) if row.role != Role::Product => format!("{low:+.3} to {high:+.3}"),
        _ => String::new(),
    };
    row.ratio.columns().into_iter().chain([interval, above, result.to_owned()]).collect()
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
