//! Hourly carbon intensity, in Tidegate's columns or as Electricity Maps exports it.
//!
//! Of several files for one zone, the backtest uses the one that covers the AWS prices, then the year that most files
//! share, then the latest year, then the one with the most hours. A single intensity column serves as both direct and
//! life-cycle intensity.
//!
//! One file is used for each zone, and a missing hour repeats the previous one. With AWS prices, a region takes its
//! country's grid, and US regions prefer `US-MIDA-PJM`, `US-CAL-CISO` or `US-NW-BPAT`.

use super::table::{Row, Table, key};
use crate::BacktestError;
use std::collections::BTreeMap;
use tidegate_domain::{CarbonMethod, FeedValue, Millis, Wall};
use time::OffsetDateTime;

/// Thirty years. A longer span comes from a mistyped date.
const HOURS_MAX: usize = 30 * 8_784;

/// Carbon intensity of one power grid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grid {
    /// `ES`, `US-CAL-CISO`.
    pub zone: String,
    /// Start of the first hour.
    pub start: Wall,
    /// Number of hours that have their own value in a file; 0 if the grid is synthetic.
    pub recorded_hours: usize,
    /// By hour; never empty.
    pub hours: Vec<Intensity>,
}

/// Milligrams of CO₂e per kWh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Intensity {
    pub direct: u64,
    pub lifecycle: u64,
}

impl Intensity {
    /// The reading that a feed would give for `method`.
    pub(crate) fn reading(self, method: CarbonMethod) -> FeedValue {
        FeedValue::Carbon(if method == CarbonMethod::AverageDirect { self.direct } else { self.lifecycle }, method)
    }
}

impl Grid {
    /// End of the last hour.
    pub(crate) fn end(&self) -> Wall {
        self.start + Millis(Millis::HOUR.0 * self.hours.len() as u64)
    }

    /// Year of the middle hour.
    pub(super) fn year(&self) -> i32 {
        OffsetDateTime::from_unix_timestamp(self.start.0.midpoint(self.end().0) / 1_000).map_or(0, OffsetDateTime::year)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EmissionScope {
    Direct,
    LifeCycle,
}

/// The scope of a column in g/kWh, by its [`key`]. A column in another unit has none.
pub(super) fn scope(key: &str) -> Option<EmissionScope> {
    // The subscript of `CO₂` is not part of a key.
    let qualifier = key.strip_prefix("carbonintensity").map(|rest| rest.replace("co2", "co").replace("gcoeqkwh", ""));
    match (key, qualifier.as_deref()) {
        ("directgperkwh", _) | (_, Some("direct")) => Some(EmissionScope::Direct),
        ("lifecyclegperkwh", _) | (_, Some("lifecycle" | "lca" | "")) => Some(EmissionScope::LifeCycle),
        _ => None,
    }
}

/// Reads a grid for each zone in the table.
pub(super) fn read(table: &Table, notes: &mut Vec<String>) -> Result<Vec<Grid>, BacktestError> {
    let is_filled = |column: &usize| table.rows.iter().any(|row| !row.text(*column).is_empty());
    let column = |wanted| (0..table.header.len()).find(|c| scope(&key(&table.header[*c])) == wanted && is_filled(c));
    let values = match (column(Some(EmissionScope::Direct)), column(Some(EmissionScope::LifeCycle))) {
        (Some(direct), Some(lifecycle)) => [direct, lifecycle],
        (Some(only), None) | (None, Some(only)) => {
            notes.push(table.note(&format!("`{}` is used for both direct and life cycle", table.header[only])));
            [only; 2]
        }
        (None, None) => {
            let hint = "fill a column `direct_g_per_kwh` or `lifecycle_g_per_kwh`";
            return Err(table.error("it has no carbon intensity values in g/kWh", hint));
        }
    };
    if let Some(method) = table.column("estimationMethod")
        && table.rows.iter().any(|row| row.text(method).contains("SANDBOX"))
    {
        return Err(table.error("it has made-up data from a sandbox key", "export it with a production key"));
    }
    let time = table.column("datetime").map_or_else(|| table.required("datetime_utc"), Ok)?;
    let zone_column = table.column("Zone id").or_else(|| table.column("zone")).filter(is_filled);
    let file_zone = zone_of_file(&table.stem());
    let mut zones = BTreeMap::<String, Vec<(Wall, &Row)>>::new();
    for row in table.rows.iter().filter(|row| values.iter().all(|column| !row.text(*column).is_empty())) {
        let zone = match zone_column {
            Some(column) if row.text(column).is_empty() => {
                return Err(table.cell_error(row, column, "a zone, like `DE`"));
            }
            Some(column) => row.text(column).to_uppercase(),
            None => file_zone.clone(),
        };
        zones.entry(zone).or_default().push((table.time(row, time)?, row));
    }
    if zones.is_empty() {
        return Err(table.cell_error(&table.rows[0], values[1], "both values in at least one row"));
    }
    zones.into_iter().map(|(zone, rows)| grid(table, zone, rows, time, values, notes)).collect()
}

/// The zone at the start of a name such as `US-CAL-CISO-2021-hourly` or `DE_2025_hourly (1)`.
fn zone_of_file(stem: &str) -> String {
    let stem = stem.to_uppercase();
    let is_zone = |part: &&str| part.starts_with(char::is_alphabetic) && !["HOURLY", "DAILY", "COPY"].contains(part);
    stem.split(['-', '_', ' ', '.']).take_while(is_zone).collect::<Vec<_>>().join("-")
}

/// An hour takes the value of its first row, or else repeats the previous hour.
fn grid(
    table: &Table,
    zone: String,
    mut rows: Vec<(Wall, &Row)>,
    time: usize,
    [direct, lifecycle]: [usize; 2],
    notes: &mut Vec<String>,
) -> Result<Grid, BacktestError> {
    rows.sort_by_key(|(at, _)| *at);
    let mut grid = Grid { zone, start: rows[0].0, recorded_hours: 0, hours: Vec::new() };
    let mut previous: Option<(Wall, Intensity)> = None;
    for (at, row) in &rows {
        let value =
            Intensity { direct: table.thousandths(row, direct)?, lifecycle: table.thousandths(row, lifecycle)? };
        let contradicts_previous = previous.is_some_and(|(then, other)| then == *at && other != value);
        previous = Some((*at, value));
        if contradicts_previous {
            return Err(table.cell_error(row, time, "one value for each time, but another row has a different one"));
        }
        let hour = ((*at - grid.start).0 / Millis::HOUR.0) as usize;
        if hour > HOURS_MAX {
            return Err(table.cell_error(row, time, "a time within 30 years of the file's earliest"));
        }
        if hour >= grid.hours.len() {
            grid.hours.resize(hour, grid.hours.last().copied().unwrap_or_default());
            grid.hours.push(value);
            grid.recorded_hours += 1;
        }
    }
    notes.extend(table.counted("missing hours filled with the previous value", grid.hours.len() - grid.recorded_hours));
    notes.extend(table.counted("rows after the first of their hour, not used", rows.len() - grid.recorded_hours));
    Ok(grid)
}
