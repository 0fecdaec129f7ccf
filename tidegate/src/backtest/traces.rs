//! Reads trace files. A file's first column determines its type (`docs/how-to/backtest.md`).

use crate::backtest::{BacktestError, DAY, from_dollars, input_error, median};
use csv::StringRecord;
use std::cmp::Reverse;
use std::ops::Range;
use std::path::Path;
use tidegate_domain::{CarbonMethod, FeedFact, FeedReading, FeedValue, MilliRps, Millis, Name, RegionName, Wall};
use tidegate_process::timestamp;
use time::OffsetDateTime;

/// Maximum depth of subfolders searched.
const DEPTH: usize = 3;
const READINGS: [&str; 6] = ["at_ms", "available_at_ms", "fresh_until_ms", "subject", "signal", "value"];

/// Number of spot instances available over time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Availability {
    /// File name without its extension, plus its folder if another file has the same name.
    pub name: String,
    /// Synthetic rather than read from a file.
    pub generated: bool,
    /// Time between two rows.
    pub tick: Millis,
    /// Site names and their counts by tick. At least two sites, all of equal length.
    pub sites: Vec<(String, Vec<u32>)>,
}

impl Availability {
    /// Number of rows.
    #[must_use]
    pub fn ticks(&self) -> usize {
        self.sites[0].1.len()
    }
    /// Number of rows covering `days` days.
    #[must_use]
    pub fn ticks_of(&self, days: u64) -> usize {
        (days * DAY.0).div_ceil(self.tick.0) as usize
    }
    /// A copy with only these rows.
    #[must_use]
    pub fn part(&self, rows: &Range<usize>) -> Self {
        let sites = self.sites.iter().map(|(name, counts)| (name.clone(), counts[rows.clone()].to_vec())).collect();
        Self { name: self.name.clone(), sites, ..*self }
    }
}

/// Carbon intensity of one power grid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grid {
    /// `ES`, `US-CAL-CISO`.
    pub zone: String,
    /// Year of its middle hour, or 0 if synthetic.
    pub year: i32,
    /// Synthetic rather than read from a file.
    pub generated: bool,
    /// Milligrams of CO₂e per kWh by hour, direct and over the life cycle; never empty.
    pub hours: Vec<(u64, u64)>,
}

/// All traces in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traces {
    /// By path.
    pub availability: Vec<Availability>,
    /// By zone, one of each.
    pub grids: Vec<Grid>,
    /// From, to, round trip.
    pub rtts: Vec<(String, String, Millis)>,
    /// A server's history, by `available_at`.
    pub readings: Vec<FeedReading>,
    /// Notes on skipped or filled-in data.
    pub notes: Vec<String>,
}

impl Traces {
    /// Reads every `.csv` under `path`, or that single file. Errors name the file, line and column.
    pub fn read(path: &Path) -> Result<Self, BacktestError> {
        let mut traces = Self::default();
        traces.read_path(path, 0)?;
        traces.readings.sort_by_key(|r| r.available_at);
        if traces.availability.is_empty() && traces.readings.is_empty() {
            let hint =
                "add a .csv whose first column is `elapsed_s` or `at_ms` (docs/how-to/backtest.md), or omit --traces";
            traces.notes.insert(0, "no availability trace and no readings".to_owned());
            return Err(input_error(path.display(), traces.notes.join("; "), hint));
        }
        traces.choose_years();
        Ok(traces)
    }

    /// Keeps one file per grid. Prefers the year that most files have, so that grids are comparable, and then the
    /// latest.
    fn choose_years(&mut self) {
        let years: Vec<i32> = self.grids.iter().map(|grid| grid.year).collect();
        self.grids.sort_by_cached_key(|g| {
            (g.zone.clone(), Reverse((years.iter().filter(|y| **y == g.year).count(), g.year)))
        });
        self.grids.dedup_by(|a, b| a.zone == b.zone);
        if !years.is_empty() {
            let used: Vec<String> = self.grids.iter().map(|grid| format!("{} {}", grid.zone, grid.year)).collect();
            let files = format!("{} of {} files", used.len(), years.len());
            self.notes
                .push(format!("Grids, assigned to synthetic spot sites in rotation: {} ({files}).", used.join(", ")));
        }
    }

    /// Between two zones, or else the first zones of their countries.
    pub(crate) fn rtt(&self, from: &str, to: &str) -> Option<Millis> {
        let exact = self.rtts.iter().find(|(a, b, _)| a == from && b == to);
        let alike = |a: &str, b: &str| a.split('-').next() == b.split('-').next();
        exact.or_else(|| self.rtts.iter().find(|(a, b, _)| alike(a, from) && alike(b, to))).map(|found| found.2)
    }

    fn read_path(&mut self, path: &Path, depth: usize) -> Result<(), BacktestError> {
        if path.is_dir() && depth <= DEPTH {
            let entries = path.read_dir().map_err(|e| input_error(path.display(), e, "make it readable"))?.flatten();
            let mut paths: Vec<_> =
                entries.filter(|e| !e.file_name().to_string_lossy().starts_with('.')).map(|e| e.path()).collect();
            paths.sort();
            return paths.iter().try_for_each(|below| self.read_path(below, depth + 1));
        }
        if depth > 0 && path.extension().is_none_or(|e| !e.eq_ignore_ascii_case("csv")) {
            return Ok(());
        }
        let file = File::read(path)?;
        // A server exports its cost records beside its readings.
        if file.header.iter().any(|column| column == "BilledCost") {
            return Ok(());
        }
        if file.rows.is_empty() {
            return Err(input_error(path.display(), "it has no rows", "add rows, or remove the file"));
        }
        match &file.header[0] {
            "elapsed_s" if file.header.len() == 2 => {
                self.notes.push(file.note("skipped: at least two sites are needed"))
            }
            "elapsed_s" => {
                let mut read = file.availability(&mut self.notes)?;
                // Cases are distinguished by this name.
                while self.availability.iter().any(|other| other.name == read.name) {
                    let folder = path.parent().and_then(Path::file_name).unwrap_or_default();
                    read.name += &format!(" in {}", folder.display());
                }
                self.availability.push(read);
            }
            "datetime_utc" => self.grids.push(file.grid(&mut self.notes)?),
            "origin" => {
                for (row, to) in file.rows.iter().flat_map(|row| (1..row.len()).map(move |to| (row, to))) {
                    if !row[to].is_empty() {
                        let rtt = Millis(file.number(row, to)?.round() as u64);
                        self.rtts.push((row[0].to_owned(), file.header[to].to_owned(), rtt));
                    }
                }
            }
            "at_ms" if file.header.iter().eq(READINGS) => {
                for row in &file.rows {
                    self.readings.push(file.reading(row)?);
                }
            }
            _ => {
                let header = READINGS.join(",");
                let hint = format!("start the header with `elapsed_s`, `datetime_utc` or `origin`, or use `{header}`");
                return Err(input_error(format!("{}:1", path.display()), "unknown header", &hint));
            }
        }
        Ok(())
    }
}

/// A parsed CSV file. Every row is as long as the header.
struct File<'a> {
    path: &'a Path,
    header: StringRecord,
    rows: Vec<StringRecord>,
}

impl<'a> File<'a> {
    fn read(path: &'a Path) -> Result<Self, BacktestError> {
        let text = std::fs::read(path)
            .and_then(|bytes| tidegate_process::text::decode(&bytes))
            .map_err(|e| input_error(path.display(), e, "pass a directory of UTF-8 .csv files"))?;
        // The reader counts a line too few after a carriage return.
        let text = text.replace("\r\n", "\n");
        let broken = |e| input_error(path.display(), e, "give every row as many fields as the header has");
        let mut reader = csv::ReaderBuilder::new().trim(csv::Trim::All).from_reader(text.as_bytes());
        let header = reader.headers().map_err(broken)?.clone();
        let rows: Vec<StringRecord> = reader.records().collect::<Result<_, _>>().map_err(broken)?;
        Ok(Self { path, header, rows })
    }

    fn stem(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    fn note(&self, what: &str) -> String {
        format!("{}: {what}.", self.stem())
    }

    fn counted(&self, what: &str, count: usize) -> Option<String> {
        (count > 0).then(|| self.note(&format!("{what}: {count}")))
    }

    fn cell_error(&self, row: &StringRecord, column: usize, wanted: &str) -> BacktestError {
        let line = row.position().map_or(0, csv::Position::line);
        let location = format!("{}:{line}, column `{}`", self.path.display(), &self.header[column]);
        input_error(location, format!("`{}` is not valid here", &row[column]), &format!("expected {wanted}"))
    }

    fn number(&self, row: &StringRecord, column: usize) -> Result<f64, BacktestError> {
        let number = row[column].parse().ok().filter(|n| (0.0..1e12).contains(n));
        number.ok_or_else(|| self.cell_error(row, column, "a number, 0 or more and below 10¹²"))
    }

    fn thousandths(&self, row: &StringRecord, column: usize) -> Result<u64, BacktestError> {
        Ok((self.number(row, column)? * 1_000.0).round() as u64)
    }

    /// The median time between rows. Small sampling jitter is tolerated; a missing row is not, since it would shift all
    /// later ones.
    fn tick(&self, notes: &mut Vec<String>) -> Result<Millis, BacktestError> {
        let times: Vec<u64> = self.rows.iter().map(|row| self.thousandths(row, 0)).collect::<Result<_, _>>()?;
        let gaps = || times.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
        let tick = median(gaps()).filter(|tick| (1_000..=DAY.0).contains(tick));
        let tick = tick.ok_or_else(|| self.cell_error(&self.rows[1], 0, "times between a second and a day apart"))?;
        if let Some(at) = gaps().position(|gap| gap.abs_diff(tick) > tick / 10) {
            let due = (times[at] + tick) as f64 / 1e3;
            let wanted = format!("{due}: rows must be evenly spaced, with none missing");
            return Err(self.cell_error(&self.rows[at + 1], 0, &wanted));
        }
        notes.extend(self.counted("irregular intervals treated as regular", gaps().filter(|gap| *gap != tick).count()));
        Ok(Millis(tick))
    }

    fn availability(&self, notes: &mut Vec<String>) -> Result<Availability, BacktestError> {
        if !(3..=65).contains(&self.header.len()) || self.rows.len() < 2 {
            let hint = "provide 2 to 64 sites and at least two rows";
            return Err(input_error(self.path.display(), "too few rows, or the wrong number of sites", hint));
        }
        let (tick, mut blank) = (self.tick(notes)?, 0);
        let mut sites: Vec<_> = self.header.iter().skip(1).map(|name| (name.to_owned(), Vec::<u32>::new())).collect();
        for row in &self.rows {
            for (column, (_, counts)) in sites.iter_mut().enumerate() {
                if row[column + 1].is_empty() {
                    blank += 1;
                    counts.push(counts.last().copied().unwrap_or(0));
                } else {
                    counts.push(self.number(row, column + 1)? as u32);
                }
            }
        }
        notes.extend(self.counted("blank cells filled with the previous count", blank));
        Ok(Availability { name: self.stem(), generated: false, tick, sites })
    }

    /// An hour without a value repeats the previous one.
    fn grid(&self, notes: &mut Vec<String>) -> Result<Grid, BacktestError> {
        let column = |name: &str| {
            self.header.iter().position(|h| h == name).filter(|at| self.rows.iter().any(|row| !row[*at].is_empty()))
        };
        let (direct, lifecycle) = match (column("direct_g_per_kwh"), column("lifecycle_g_per_kwh")) {
            (Some(direct), Some(lifecycle)) => (direct, lifecycle),
            (Some(only), None) | (None, Some(only)) => {
                notes.push(self.note(&format!("`{}` is used for both direct and life cycle", &self.header[only])));
                (only, only)
            }
            (None, None) => {
                let hint = "fill a column `direct_g_per_kwh` or `lifecycle_g_per_kwh`";
                return Err(input_error(format!("{}:1", self.path.display()), "no carbon intensity values", hint));
            }
        };
        let mut missing = 0;
        let (mut hours, mut first, mut last) = (Vec::new(), None, i64::MIN);
        for row in self.rows.iter().filter(|row| !row[direct].is_empty() && !row[lifecycle].is_empty()) {
            let at = timestamp::parse(&row[0]).or_else(|| timestamp::parse(&format!("{}Z", &row[0])));
            let at = at.map(OffsetDateTime::unix_timestamp).filter(|at| *at > last);
            last = at.ok_or_else(|| {
                self.cell_error(row, 0, "a time like `2021-01-01 00:00:00`, later than the previous row")
            })?;
            let hour = ((last - *first.get_or_insert(last)) / 3_600) as usize;
            if hour >= hours.len() {
                missing += hour - hours.len();
                hours.resize(hour, hours.last().copied().unwrap_or_default());
                hours.push((self.thousandths(row, direct)?, self.thousandths(row, lifecycle)?));
            }
        }
        if hours.is_empty() {
            return Err(self.cell_error(&self.rows[0], lifecycle, "both values in at least one row"));
        }
        notes.extend(self.counted("missing hours filled with the previous value", missing));
        let stem = self.stem();
        let zone: Vec<&str> =
            stem.split('-').take_while(|part| !part.starts_with(|c: char| c.is_ascii_digit())).collect();
        let middle = OffsetDateTime::from_unix_timestamp(last - hours.len() as i64 / 2 * 3_600);
        Ok(Grid { zone: zone.join("-"), year: middle.map_or(0, OffsetDateTime::year), generated: false, hours })
    }

    fn reading(&self, row: &StringRecord) -> Result<FeedReading, BacktestError> {
        let time = |column: usize| {
            let ms = row[column].parse().ok().filter(|ms| *ms >= 0);
            ms.map(Wall).ok_or_else(|| self.cell_error(row, column, "whole milliseconds since 1970"))
        };
        let regional = |signal| match RegionName::new(&row[3]) {
            Ok(region) => Ok(FeedFact::Region(region, signal)),
            Err(_) => Err(self.cell_error(row, 3, "a region, like `aws/us-east-1`")),
        };
        let carbon = |method| regional(FeedValue::Carbon(self.thousandths(row, 5)?, method));
        let fact = match &row[4] {
            "on_demand" => regional(FeedValue::OnDemand(from_dollars(self.number(row, 5)?)))?,
            "spot" => regional(FeedValue::Spot(from_dollars(self.number(row, 5)?)))?,
            "available" => regional(FeedValue::Available(self.number(row, 5)? > 0.0))?,
            "carbon_average_lifecycle" => carbon(CarbonMethod::AverageLifecycle)?,
            "carbon_average_direct" => carbon(CarbonMethod::AverageDirect)?,
            "carbon_marginal" => carbon(CarbonMethod::Marginal)?,
            "eviction" => FeedFact::Eviction { endpoint: row[3].to_owned() },
            "demand" => {
                let named =
                    row[3].split_once('@').and_then(|(class, group)| Some((class.to_owned(), Name::new(group).ok()?)));
                let (class, group) = named.ok_or_else(|| self.cell_error(row, 3, "`service/class@group`"))?;
                FeedFact::Demand { class, group, load: MilliRps(self.thousandths(row, 5)?) }
            }
            _ => {
                let known = "on_demand, spot, available, carbon_average_lifecycle, carbon_average_direct, carbon_marginal, eviction or demand";
                return Err(self.cell_error(row, 4, known));
            }
        };
        Ok(FeedReading { fact, at: time(0)?, available_at: time(1)?, fresh_until: time(2)? })
    }
}
