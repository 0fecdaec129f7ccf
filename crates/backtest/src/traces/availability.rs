//! Traces of how many spot instances were available.
//!
//! These traces have no prices, so their studies use synthetic ones. An on-demand instance costs $3.06 an hour, or your
//! list price. Spot costs 30% of that in the first site, and up to 12% more in the others. `--sweep` adds other price
//! models and short runs.

use super::table::{Row, Table};
use crate::{BacktestError, DAY, median};
use std::ops::Range;
use tidegate_domain::Millis;

/// Number of spot instances available over time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Availability {
    /// File name without its extension, plus its folder if another file has the same name.
    pub name: String,
    /// Synthetic rather than read from a file.
    pub generated: bool,
    /// Time between two rows.
    pub tick: Millis,
    /// At least two sites, all with the same number of counts.
    pub sites: Vec<SiteCounts>,
}

/// One column of an availability trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteCounts {
    pub name: String,
    /// Available instances, by tick.
    pub counts: Vec<u32>,
}

impl Availability {
    /// Number of rows.
    #[must_use]
    pub fn ticks(&self) -> usize {
        self.sites[0].counts.len()
    }
    /// Number of rows covering `days` days.
    #[must_use]
    pub fn ticks_of(&self, days: u64) -> usize {
        (days * DAY.0).div_ceil(self.tick.0) as usize
    }
    /// A copy with only these rows.
    #[must_use]
    pub fn part(&self, rows: &Range<usize>) -> Self {
        let part =
            |site: &SiteCounts| SiteCounts { name: site.name.clone(), counts: site.counts[rows.clone()].to_vec() };
        let sites = self.sites.iter().map(part).collect();
        Self { name: self.name.clone(), sites, ..*self }
    }
}

/// Reads a table with a column for each site. `None` if it has only one site.
pub(super) fn read(table: &Table, notes: &mut Vec<String>) -> Result<Option<Availability>, BacktestError> {
    let elapsed = table.required("elapsed_s")?;
    let columns = table.matrix_columns(elapsed, notes)?;
    if columns.len() == 1 {
        notes.push(table.note("skipped: at least two sites are needed"));
        return Ok(None);
    }
    if !(2..=64).contains(&columns.len()) || table.rows.len() < 2 {
        let hint = "provide 2 to 64 sites and at least two rows";
        return Err(table.error("too few rows, or the wrong number of sites", hint));
    }
    let rows = table.rows.iter().map(|row| Ok((table.thousandths(row, elapsed)?, row)));
    let mut rows: Vec<(u64, &Row)> = rows.collect::<Result<_, BacktestError>>()?;
    rows.sort_by_key(|(time, _)| *time);
    let tick = tick(table, &rows, elapsed, notes)?;
    let mut sites = Vec::<SiteCounts>::new();
    let mut blank = 0;
    for column in &columns {
        let name = table.header[*column].to_lowercase();
        let mut counts = Vec::new();
        if sites.iter().any(|other| other.name == name) {
            return Err(table.error(format!("two columns are named `{name}`"), "rename or delete one of them"));
        }
        for (_, row) in &rows {
            if row.text(*column).is_empty() {
                blank += 1;
                counts.push(counts.last().copied().unwrap_or(0));
            } else {
                counts.push(table.number(row, *column)? as u32);
            }
        }
        sites.push(SiteCounts { name, counts });
    }
    notes.extend(table.counted("blank cells filled with the previous count", blank));
    if columns[0] < elapsed {
        let order = format!("services start at {}, and synthetic prices rise from left to right", sites[0].name);
        notes.push(table.note(&format!("the order of the sites matters: {order}")));
    }
    Ok(Some(Availability { name: table.stem(), generated: false, tick, sites }))
}

/// The median time between rows. Small sampling jitter is tolerated; a missing row is not, since it would shift all
/// later ones. `rows` holds each row with its elapsed milliseconds, in that order.
fn tick(table: &Table, rows: &[(u64, &Row)], column: usize, notes: &mut Vec<String>) -> Result<Millis, BacktestError> {
    let gaps = || rows.iter().zip(rows.iter().skip(1)).map(|((earlier, _), (later, _))| later - earlier);
    let tick = median(gaps()).filter(|tick| (1_000..=DAY.0).contains(tick));
    let tick = tick.ok_or_else(|| table.cell_error(rows[1].1, column, "times between a second and a day apart"))?;
    if let Some(at) = gaps().position(|gap| gap.abs_diff(tick) > tick / 10) {
        let due = (rows[at].0 + tick) as f64 / 1e3;
        let wanted = format!("{due}: rows must be evenly spaced, with none missing or repeated");
        return Err(table.cell_error(rows[at + 1].1, column, &wanted));
    }
    notes.extend(table.counted("irregular intervals treated as regular", gaps().filter(|gap| *gap != tick).count()));
    Ok(Millis(tick))
}
