//! Reads a folder of traces. A file's columns determine its format (`docs/reference/traces.md`), and every file that is
//! not used is named in a note.

mod availability;
mod carbon;
mod parse;
mod readings;
mod spot_prices;
mod table;
pub mod values;

pub use availability::{Availability, SiteCounts};
pub use carbon::{Grid, Intensity};
pub use spot_prices::{PriceFilter, SpotPrices, ZonePrices};

use crate::{BacktestError, input_error, listed, median};
use parse::Format;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use table::Table;
use tidegate_domain::{FeedReading, Millis};

/// Maximum depth of subfolders searched.
const DEPTH: usize = 3;
const FORMATS_HINT: &str = "use an AWS spot price history as JSON, text or CSV, an Electricity Maps export, or a \
    header with `elapsed_s`, `datetime_utc`, `origin` or `at_ms` (docs/reference/traces.md)";

/// The round-trip time between two zones, such as `DE` and `US-CAL-CISO`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundTrip {
    pub from: String,
    pub to: String,
    pub time: Millis,
}

/// All traces in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traces {
    /// By path.
    pub availability: Vec<Availability>,
    /// By zone, one of each.
    pub grids: Vec<Grid>,
    pub rtts: Vec<RoundTrip>,
    /// A server's history, by `available_at`.
    pub readings: Vec<FeedReading>,
    /// AWS spot price history.
    pub spot_prices: SpotPrices,
    /// Notes on skipped or filled-in data.
    pub notes: Vec<String>,
}

impl Traces {
    /// Reads the files under `path`, or that single file. Errors name the file, line and column.
    pub fn read(path: &Path) -> Result<Self, BacktestError> {
        Self::read_filtered(path, &PriceFilter::default())
    }

    /// Like [`Self::read`], with a choice of spot prices.
    pub fn read_filtered(path: &Path, filter: &PriceFilter) -> Result<Self, BacktestError> {
        let mut reader = FolderReader { root: path, traces: Self::default(), skipped: BTreeMap::new() };
        reader.visit(path, 0)?;
        let FolderReader { mut traces, skipped, .. } = reader;
        traces.notes.extend(skipped.iter().map(|(why, files)| format!("Skipped ({why}): {}.", listed(files))));
        traces.readings.sort_by_key(|r| r.available_at);
        if traces.availability.is_empty() && traces.readings.is_empty() && traces.spot_prices.is_empty() {
            let hint = "add an AWS spot price history, or a file with a column `elapsed_s` or `at_ms` \
                (docs/reference/traces.md), or omit --traces";
            traces.notes.insert(0, "no availability trace, spot prices or readings".to_owned());
            return Err(input_error(path.display(), traces.notes.join("; "), hint));
        }
        filter.apply(&mut traces.spot_prices, &mut traces.notes)?;
        traces.choose_grids();
        Ok(traces)
    }

    /// Keeps one file per grid. Prefers the one that covers the spot prices, then the year that most files have, so that
    /// grids are comparable, then the latest year, and then hourly over daily values.
    fn choose_grids(&mut self) {
        let years: Vec<i32> = self.grids.iter().map(Grid::year).collect();
        let price_histories = self.spot_prices.values().flat_map(|zones| zones.values());
        let change_times = price_histories.flat_map(|price_by_time| price_by_time.keys());
        let median_price_time = median(change_times);
        self.grids.sort_by_cached_key(|grid| {
            let covers_prices = median_price_time.is_some_and(|at| (grid.start..grid.end()).contains(at));
            let files_of_year = years.iter().filter(|year| **year == grid.year()).count();
            (grid.zone.clone(), Reverse((covers_prices, files_of_year, grid.year(), grid.recorded_hours)))
        });
        self.grids.dedup_by(|a, b| a.zone == b.zone);
        if years.is_empty() {
            return;
        }
        let usage = if !self.availability.is_empty() {
            "assigned to synthetic spot sites in rotation"
        } else if !self.spot_prices.is_empty() {
            "matched to regions"
        } else {
            "not used, because readings carry their own carbon values"
        };
        let used: Vec<String> = self.grids.iter().map(|grid| format!("{} {}", grid.zone, grid.year())).collect();
        self.notes.push(format!("Grids, {usage}: {} ({} of {} files).", used.join(", "), used.len(), years.len()));
    }

    /// The round-trip time between two zones. If the traces lack that pair, returns the first time that was read for
    /// any pair of zones in the same two countries.
    pub(crate) fn rtt(&self, from: &str, to: &str) -> Option<Millis> {
        let same_country = |a: &str, b: &str| a.split('-').next() == b.split('-').next();
        let exact = self.rtts.iter().find(|rtt| rtt.from == from && rtt.to == to);
        let by_country = || self.rtts.iter().find(|rtt| same_country(&rtt.from, from) && same_country(&rtt.to, to));
        exact.or_else(by_country).map(|rtt| rtt.time)
    }

    fn add_availability(&mut self, table: &Table) -> Result<(), BacktestError> {
        let Some(mut trace) = availability::read(table, &mut self.notes)? else { return Ok(()) };
        // Cases are distinguished by this name.
        while self.availability.iter().any(|other| other.name == trace.name) {
            let folder = table.path.parent().and_then(Path::file_name).unwrap_or_default();
            trace.name += &format!(" in {}", folder.display());
        }
        self.availability.push(trace);
        Ok(())
    }

    fn add_round_trips(&mut self, table: &Table) -> Result<(), BacktestError> {
        let origin = table.required("origin")?;
        let columns = table.matrix_columns(origin, &mut self.notes)?;
        for row in &table.rows {
            for &to in &columns {
                if row.text(to).is_empty() {
                    continue;
                }
                let time = Millis(table.number(row, to)?.round() as u64);
                self.rtts.push(RoundTrip {
                    from: row.text(origin).to_uppercase(),
                    to: table.header[to].to_uppercase(),
                    time,
                });
            }
        }
        Ok(())
    }
}

/// The treatment of a file that is in no known format.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnknown {
    /// The user named the file, or its extension says that it is a table.
    Fail,
    /// The file may be unrelated text. It is skipped, unless it looks like a provider's export.
    Skip,
}

struct FolderReader<'a> {
    root: &'a Path,
    traces: Traces,
    /// Relative paths, by the reason for skipping them.
    skipped: BTreeMap<&'static str, Vec<String>>,
}

impl FolderReader<'_> {
    fn skip(&mut self, path: &Path, why: &'static str) -> Result<(), BacktestError> {
        let relative = if path == self.root { path } else { path.strip_prefix(self.root).unwrap_or(path) };
        self.skipped.entry(why).or_default().push(relative.display().to_string());
        Ok(())
    }

    fn visit(&mut self, path: &Path, depth: usize) -> Result<(), BacktestError> {
        // Office keeps a lock file named `~$NAME` beside an open document.
        if depth > 0 && path.file_name().unwrap_or_default().to_string_lossy().starts_with(['.', '~']) {
            return self.skip(path, "hidden");
        }
        if path.is_dir() {
            if depth > DEPTH {
                return self.skip(path, "more than three folders deep");
            }
            let entries = path.read_dir().and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
            let mut paths: Vec<_> = entries.map_err(|e| input_error(path.display(), e, "make it readable"))?;
            paths.sort();
            return paths.iter().try_for_each(|below| self.visit(below, depth + 1));
        }
        match path.extension().unwrap_or_default().to_string_lossy().to_lowercase().as_str() {
            _ if depth == 0 => self.read_file(path, IfUnknown::Fail),
            "csv" | "tsv" => self.read_file(path, IfUnknown::Fail),
            "xlsx" | "xls" | "ods" | "numbers" | "parquet" => self.skip(path, "save it as CSV"),
            "gz" | "zip" | "zst" | "xz" | "bz2" | "tar" | "tgz" => self.skip(path, "unpack it"),
            "json" | "jsonl" | "ndjson" | "txt" | "text" | "tab" | "out" | "log" | "yaml" | "yml" | ""
                if path.is_file() =>
            {
                self.read_file(path, IfUnknown::Skip)
            }
            _ => self.skip(path, "not named .csv, .tsv, .json or .txt"),
        }
    }

    fn read_file(&mut self, path: &Path, if_unknown: IfUnknown) -> Result<(), BacktestError> {
        let text = parse::read_text(path)?;
        // The trace in such a file would otherwise be skipped, or be read with stray characters in its names.
        let has_zero_bytes = text.trim_start().lines().next().is_some_and(|line| line.contains('\0'));
        if has_zero_bytes || text.ends_with('\u{1a}') {
            // Programs have no extension, and may lie beside the traces.
            if if_unknown == IfUnknown::Skip && path.extension().is_none() {
                return self.skip(path, "not a text file");
            }
            let why = "it is not a text file, or is UTF-16 without a byte order mark, or ends with Ctrl-Z";
            return Err(input_error(path.display(), why, "unpack it, or save it as UTF-8; save a workbook as CSV"));
        }
        let no_rows = || input_error(path.display(), "it has no rows", "export it again, or remove the file");
        let has_extension =
            |wanted: &str| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted));
        let is_json = has_extension("json");
        // A damaged export must be an error, and is recognised by its field names. But a user's own text file may
        // mention those too, by quoting the command that made an export, so a mention counts only in JSON or YAML.
        let is_export = |text: &str| {
            text.starts_with("SPOTPRICEHISTORY")
                || ((is_json || has_extension("yaml")) && parse::mentions_a_format(text))
        };
        let Some((format, table)) = parse::table(path, &text)? else {
            let may_skip = if_unknown == IfUnknown::Skip;
            return match text.trim() {
                "" if may_skip => self.skip(path, "empty"),
                "" => Err(no_rows()),
                text if may_skip && !is_export(text) => self.skip(path, "no known format"),
                text if is_json || text.starts_with(['{', '[']) => Err(input_error(
                    path.display(),
                    "it is not valid JSON with records of a known format",
                    FORMATS_HINT,
                )),
                _ => Err(input_error(format!("{}:1", path.display()), "unknown header", FORMATS_HINT)),
            };
        };
        drop(text);
        let traces = &mut self.traces;
        match format {
            Format::Costs => self.skip(path, "FOCUS cost records"),
            _ if table.rows.is_empty() => Err(no_rows()),
            Format::Availability => traces.add_availability(&table),
            Format::Carbon => carbon::read(&table, &mut traces.notes).map(|grids| traces.grids.extend(grids)),
            Format::Readings => readings::read(&table).map(|readings| traces.readings.extend(readings)),
            Format::RoundTrips => traces.add_round_trips(&table),
            Format::SpotPrices => spot_prices::read(&table, &mut traces.spot_prices, &mut traces.notes),
        }
    }
}
