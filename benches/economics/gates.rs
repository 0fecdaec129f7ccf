//! Pass/fail gates: each measured value beside its limit.

use tidegate_backtest::tables::Table;

#[derive(Debug, Default)]
pub(crate) struct Gates {
    /// Source of the traces for the rows that follow.
    pub(crate) source: &'static str,
    pub(crate) missed: usize,
    rows: Vec<Vec<String>>,
}

fn shown(value: f64) -> String {
    if value.fract() == 0.0 { value.to_string() } else { format!("{value:.4}") }
}

impl Gates {
    pub(crate) fn at_most(&mut self, what: &str, measured: f64, limit: f64) {
        self.add(what, measured, format!("≤ {limit}"), (measured > limit).then(|| shown(measured - limit)));
    }
    pub(crate) fn near(&mut self, what: &str, measured: f64, reference: f64) {
        let off = (measured / reference - 1.0) * 100.0;
        self.add(what, measured, format!("{reference} ± 1 %"), (off.abs() > 1.0).then(|| format!("{off:+.1} %")));
    }
    fn add(&mut self, what: &str, measured: f64, gate: String, excess: Option<String>) {
        self.missed += usize::from(excess.is_some());
        let verdict = excess.map_or_else(|| "met".to_owned(), |excess| format!("MISSED by {excess}"));
        self.rows.push(vec![what.to_owned(), shown(measured), gate, verdict, self.source.to_owned()]);
    }
    pub(crate) fn table(&self) -> Table {
        let (met, all) = (self.rows.len() - self.missed, self.rows.len());
        let title =
            format!("Gates: {met} of {all} met. All prices are synthetic. Speeds of plans: `cargo xtask bench plan`");
        Table::new(&title, "what|measured|gate|verdict|traces", self.rows.clone())
    }
}
