//! Builds cases from traces: which sites and days to combine, and synthetic prices where the traces have none.

mod price_history;

use crate::case::{Case, Origin};
use crate::fleets::{self, MIGRATIONS, SPOT};
use crate::traces::{Availability, Grid, SiteCounts, Traces};
use crate::{BacktestError, DAY, dollars, from_dollars, input_error, median, seeded};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use tidegate_domain::{
    Bps, CarbonMethod, FeedFact, FeedReading, FeedValue, Fleet, InstancePool, Jurisdiction, Millis, RegionName,
    Workload,
};
use tidegate_process::timestamp::format_millis;

/// Lengths in days of a sweep's short runs, used in rotation.
const SHORT_RUN_DAYS: [u64; 4] = [2, 4, 8, 16];
/// Number of short runs that a sweep adds for each set of sites.
const SHORT_RUNS_PER_SET: usize = 17;
/// The full-cost fleet has four fixed zones, and up to this many more for which the traces have a carbon file.
const EXTRA_ZONES_MAX: usize = 8;
/// Round-trip time from Germany, the full-cost fleet's first zone, to a zone in the US, if no trace gives it.
const DEFAULT_RTT_TO_US: Millis = Millis(150);
/// The same, to any other zone.
const DEFAULT_RTT: Millis = Millis(25);
/// A leap year of minutes, and a week to spare.
const TICKS_MAX: u64 = (366 + 7) * 1_440;

/// Options for building cases.
#[derive(Debug, Clone)]
pub struct Options {
    /// The user's fleet. `None` uses synthetic ones.
    pub fleet: Option<Fleet>,
    /// Run every price model, and short runs too.
    pub sweep: bool,
    /// Spot is available where a trace counts at least this many instances.
    pub need: u32,
    /// Seed for synthetic prices and short runs.
    pub seed: u64,
}
impl Default for Options {
    fn default() -> Self {
        Self { fleet: None, sweep: false, need: 1, seed: 1 }
    }
}

/// A model of synthetic prices. Spot costs three tenths of the list price at the site in the trace's first column. The
/// price rises evenly from column to column, and is 12 % higher in the last.
#[derive(Debug, Clone, Copy)]
struct Prices {
    name: &'static str,
    /// Each site's price is drawn at random within ±30 %, instead of rising by column.
    widely_spread: bool,
    /// Interval between steps of a random walk.
    drift: Option<Millis>,
    /// Carbon costs a dollar a kilogram.
    carbon: bool,
}
const BASE: Prices = Prices { name: "base", widely_spread: false, drift: None, carbon: false };
const PRICES: [Prices; 7] = [
    BASE,
    // The same model twice. Every case has its own seed, so the two draw different prices.
    Prices { name: "apart-1", widely_spread: true, ..BASE },
    Prices { name: "apart-2", widely_spread: true, ..BASE },
    Prices { name: "drift", drift: Some(Millis::HOUR), ..BASE },
    Prices { name: "fast-drift", drift: Some(Millis(300_000)), ..BASE },
    Prices { name: "carbon", carbon: true, ..BASE },
    Prices { name: "all", widely_spread: true, drift: Some(Millis::HOUR), carbon: true },
];

/// Builds a case on demand. A whole sweep at once would take gigabytes.
pub type Recipe<'a> = Box<dyn Fn() -> Case + Sync + 'a>;

/// Cases that are summed up together, and their title.
#[derive(Default)]
pub struct Series<'a> {
    pub title: &'static str,
    pub recipes: Vec<Recipe<'a>>,
}

impl fmt::Debug for Series<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Series").field("title", &self.title).field("cases", &self.recipes.len()).finish()
    }
}

/// All series that these traces support.
pub fn series<'a>(traces: &'a Traces, options: &'a Options) -> Result<Vec<Series<'a>>, BacktestError> {
    if options.fleet.iter().flat_map(|f| &f.economics).any(|e| e.hour != Millis::HOUR) {
        let what = "it uses a shortened pricing hour, as in a rehearsal";
        return Err(input_error("--fleet", what, "remove `hour` from its Economics document"));
    }
    let mut all = vec![price_history::series(traces, options)?];
    if !traces.readings.is_empty() {
        let case = recorded(traces, "readings", traces.readings.clone(), options.fleet.as_ref())?;
        let title = match options.fleet {
            Some(_) => "Your fleet on its recorded history",
            None => "A synthetic fleet on recorded history",
        };
        all.push(Series { title, recipes: vec![Box::new(move || case.clone())] });
    }
    let whole_files = traces.availability.iter().map(|file| TraceSlice::whole(traces, file, options));
    if let Some(fleet) = &options.fleet {
        let title = match fleet.economics {
            Some(_) => "Your fleet on availability traces",
            None => "Your fleet with synthetic instances",
        };
        let recipes = whole_files.map(|slice| Box::new(move || slice.user_fleet_case(fleet)) as Recipe).collect();
        all.push(Series { title, recipes });
    } else {
        all.push(Series { title: "Spot instances", recipes: spot(traces, options, &MIGRATIONS) });
        let full_cost_recipes = whole_files.map(|slice| Box::new(move || slice.full_cost_case()) as Recipe);
        all.push(Series { title: "Full cost of a synthetic fleet", recipes: full_cost_recipes.collect() });
    }
    all.retain(|series| !series.recipes.is_empty());
    Ok(all)
}

/// Cases with only instance and migration costs, and one service for each of `migrations` (dollars). The first case has
/// all sites of the first file.
#[must_use]
pub fn spot<'a>(traces: &'a Traces, options: &Options, migrations: &'a [f64]) -> Vec<Recipe<'a>> {
    let mut rng = seeded(options.seed);
    let mut slices = Vec::new();
    let price_models = if options.sweep { PRICES.len() } else { 1 };
    let short_runs_per_set = if options.sweep { SHORT_RUNS_PER_SET } else { 0 };
    let mut short_runs_made = 0;
    for file in &traces.availability {
        let run_lengths: Vec<usize> =
            SHORT_RUN_DAYS.iter().map(|days| file.ticks_of(*days)).filter(|ticks| *ticks < file.ticks()).collect();
        for (name, columns) in site_sets(file) {
            let whole = TraceSlice { name, columns, ..TraceSlice::whole(traces, file, options) };
            for prices in PRICES.into_iter().take(price_models) {
                slices.push(TraceSlice { prices, seed: rng.random(), ..whole.clone() });
            }
            for run_length in run_lengths.iter().cycle().take(short_runs_per_set) {
                let first = rng.random_range(0..=file.ticks() - run_length);
                let home = rng.random_range(0..whole.columns.len());
                let prices = PRICES[short_runs_made % PRICES.len()];
                let rows = first..first + run_length;
                slices.push(TraceSlice { rows, home, prices, seed: rng.random(), ..whole.clone() });
                short_runs_made += 1;
            }
        }
    }
    slices.into_iter().map(|slice| Box::new(move || slice.spot_case(migrations)) as Recipe).collect()
}

/// Splits a column's name into its region and instance type: `us-west-2` and `k80_1` for `us-west-2a-k80_1`. The region
/// ends with the first digit, and the zone's letter follows. A name such as `us-central1-a` has an empty type.
fn region_and_instance_type(name: &str) -> (&str, &str) {
    let first_digit = name.find(|c: char| c.is_ascii_digit());
    let (region, rest) = name.split_at(first_digit.map_or(name.len(), |at| at + 1));
    match rest.trim_start_matches('-').split_once(['-', '_']) {
        Some((_zone, instance_type)) => (region, instance_type),
        None => (region, ""),
    }
}

/// The sets of sites to replay, each as a name and its columns. The first set has all columns. A file with several
/// instance types adds a set for each type. Any other file adds a set for each region, and one set made of the file's
/// second, fourth, sixth and later even columns.
fn site_sets(file: &Availability) -> Vec<(String, Vec<usize>)> {
    let mut regions = BTreeMap::<&str, Vec<usize>>::new();
    let mut types = BTreeMap::<&str, Vec<usize>>::new();
    for (column, SiteCounts { name, .. }) in file.sites.iter().enumerate() {
        let (region, instance_type) = region_and_instance_type(name);
        regions.entry(region).or_default().push(column);
        types.entry(instance_type).or_default().push(column);
    }
    regions.insert("every second", (1..file.sites.len()).step_by(2).collect());
    let mut sets = vec![("all".to_owned(), (0..file.sites.len()).collect())];
    let subsets = if types.len() > 1 { types } else { regions };
    for (name, columns) in subsets {
        if columns.len() > 1 && sets.iter().all(|(_, known)| *known != columns) {
            sets.push((name.to_owned(), columns));
        }
    }
    sets
}

/// Some rows and columns of a file.
#[derive(Debug, Clone)]
struct TraceSlice<'a> {
    traces: &'a Traces,
    file: &'a Availability,
    name: String,
    columns: Vec<usize>,
    rows: Range<usize>,
    /// The site at which every service starts, as a position in `columns`.
    home: usize,
    prices: Prices,
    /// See [`Options::need`].
    need: u32,
    seed: u64,
}

impl<'a> TraceSlice<'a> {
    fn whole(traces: &'a Traces, file: &'a Availability, options: &Options) -> Self {
        let name = "all".to_owned();
        let columns = (0..file.sites.len()).collect();
        let Options { need, seed, .. } = *options;
        Self { traces, file, name, columns, rows: 0..file.ticks(), home: 0, prices: BASE, need, seed }
    }

    /// A case on a synthetic fleet with a site for each column, and a service for each of `migrations` (dollars).
    fn spot_case(&self, migrations: &[f64]) -> Case {
        let provider = ["aws", "azure", "gcp"].into_iter().find(|p| self.file.name.starts_with(p)).unwrap_or("cloud");
        let sites: Vec<_> = self.columns.iter().map(|c| fleets::site(provider, &self.file.sites[*c].name)).collect();
        let mut fleet = fleets::synthetic(&sites, self.home, migrations, self.file.tick);
        let carbon_price = from_dollars(if self.prices.carbon { 1_000.0 } else { 0.0 });
        fleet.economics.iter_mut().for_each(|e| e.carbon_price = carbon_price);
        let zones: Vec<String> = (0..sites.len()).map(|site| self.zone_in_rotation(site)).collect();
        self.with_readings(fleet, &zones)
    }

    /// The grid zone of a synthetic site. The recorded grids are assigned in rotation. If there are none, the site's
    /// number serves as the zone's name, from which [`Grid::generated`] derives a grid.
    fn zone_in_rotation(&self, site: usize) -> String {
        let grids = &self.traces.grids;
        if grids.is_empty() { site.to_string() } else { grids[site % grids.len()].zone.clone() }
    }

    /// A case on a synthetic fleet that spans several countries and pays every cost term.
    fn full_cost_case(&self) -> Case {
        let mut zones = ["DE", "NL", "BE", "US-CAL-CISO"].map(str::to_owned).to_vec();
        let more: BTreeSet<_> =
            self.traces.grids.iter().map(|g| g.zone.clone()).filter(|zone| !zones.contains(zone)).collect();
        zones.extend(more.into_iter().take(EXTRA_ZONES_MAX));
        let mut case = self.with_readings(fleets::synthetic_world(&zones, self.file.tick), &zones);
        for vantage_rtts in &mut case.rtts {
            for (rtt, zone) in vantage_rtts.iter_mut().zip(&zones) {
                let default = if zone.starts_with("US") { DEFAULT_RTT_TO_US } else { DEFAULT_RTT };
                *rtt = self.traces.rtt(&zones[0], zone).unwrap_or(default);
            }
        }
        case
    }

    /// A case on the user's fleet. Each pool uses the column named after its region, or else the next one in rotation.
    fn user_fleet_case(&self, fleet: &Fleet) -> Case {
        let mut economics =
            fleet.economics.clone().unwrap_or_else(|| fleets::synthetic_economics(fleet, self.file.tick));
        economics.tick = self.file.tick;
        let column_named_after = |pool: &InstancePool| {
            let region = fleet.regions[pool.region.at()].name.region.as_str();
            self.file.sites.iter().position(|site| site.name.starts_with(region))
        };
        let pools = economics.pools.iter().zip(self.columns.iter().cycle());
        let columns = pools.map(|(pool, next)| column_named_after(pool).unwrap_or(*next)).collect();
        let zones: Vec<String> = fleet.regions.iter().map(|r| r.jurisdiction.to_string()).collect();
        let fleet = Fleet { economics: Some(economics), ..fleet.clone() };
        with_measured_rtts(Self { columns, ..self.clone() }.with_readings(fleet, &zones), self.traces)
    }

    /// The recorded grid of a zone or country, or else a generated one. Files hold average intensities, which must not
    /// be used as marginal ones, so a fleet with the marginal method always gets a generated grid.
    fn grid(&self, zone: &str, method: CarbonMethod) -> Grid {
        let grids = &self.traces.grids;
        let exact = grids.iter().find(|grid| grid.zone == zone);
        match exact.or_else(|| grids.iter().find(|grid| fleets::country(&grid.zone).as_str() == zone)) {
            Some(recorded) if method != CarbonMethod::Marginal => recorded.clone(),
            _ => Grid::generated(zone),
        }
    }

    /// Builds the case with readings for every pool. `zones` gives each region's grid or country.
    fn with_readings(&self, fleet: Fleet, zones: &[String]) -> Case {
        let mut case = Case::new(fleet, self.rows.len());
        let mut readings = Vec::new();
        let mut has_generated_grid = false;
        let mut has_recorded_grid = false;
        let mut rng = seeded(self.seed);
        let economics = case.economics();

        for (pool, column) in economics.pools.iter().zip(self.columns.iter().cycle()) {
            let grid = self.grid(&zones[pool.region.at()], economics.carbon_method);
            has_generated_grid |= grid.recorded_hours == 0;
            has_recorded_grid |= grid.recorded_hours > 0;
            let by_column = 1.0 + 0.12 * *column as f64 / (self.file.sites.len() - 1) as f64;
            let factor = if self.prices.widely_spread { rng.random_range(0.7..1.3) } else { by_column };
            let mut spot = dollars(pool.list_price) * SPOT * factor;
            // The spot price, availability and carbon value that were last reported. Only a change becomes a reading.
            let mut last_signals: [Option<FeedValue>; 3] = [None; 3];
            for (tick, row) in self.rows.clone().enumerate() {
                let hour = (case.time(row).0 / Millis::HOUR.0) as usize;
                let carbon = grid.hours[hour % grid.hours.len()].reading(economics.carbon_method);
                let available = FeedValue::Available(self.file.sites[*column].counts[row] >= self.need);
                let signals = [FeedValue::Spot(from_dollars(spot)), available, carbon];
                for (last_signal, signal) in last_signals.iter_mut().zip(signals) {
                    if *last_signal != Some(signal) {
                        *last_signal = Some(signal);
                        readings.push(case.reading(tick, pool.region, signal));
                    }
                }
                let drift_steps = |step: Millis| case.time(tick + 1).0 / step.0 - case.time(tick).0 / step.0;
                for _ in 0..self.prices.drift.map_or(0, drift_steps) {
                    // The sum of three uniform values is nearly normal. Half of the steps are below 0.24 %.
                    spot *= 1.0 + (0..3).map(|_| rng.random_range(-0.0034..0.0034)).sum::<f64>();
                }
            }
        }
        readings.sort_by_cached_key(|r| r.available_at);
        let source = |generated| if generated { "generated" } else { "recorded" };
        let carbon =
            if has_generated_grid && has_recorded_grid { "partly generated" } else { source(has_generated_grid) };
        case.origin = Origin {
            trace: self.file.name.clone(),
            sites: format!("{} ({})", self.name, economics.pools.len()),
            first_day: (case.time(self.rows.start).0 / DAY.0) as usize,
            source: source(self.file.generated),
            prices: format!("synthetic {}", self.prices.name),
            carbon,
        };
        Case { readings, caveats: self.need_caveat().into_iter().collect(), ..case }
    }

    /// A caveat about the effect of `need` on this file, if that is not obvious.
    fn need_caveat(&self) -> Option<String> {
        let name = &self.file.name;
        let need = self.need;
        match self.file.sites.iter().flat_map(|site| &site.counts).max() {
            Some(most) if *most < need => Some(format!(
                "{name}: NO SPOT AT ANY TIME: it has at most {most} instances but {need} are needed, so all ratios look better than they are."
            )),
            _ => (need > 1).then(|| format!("Spot is available where a trace has at least {need} instances.")),
        }
    }
}

/// Applies the traces' round-trip times between countries, where available.
fn with_measured_rtts(mut case: Case, traces: &Traces) -> Case {
    let latency_sensitive = |w: &Workload| w.rtt_max.or(w.rtt_mean_max).is_some() || w.latency_price.0 > 0;
    if case.economics().workloads.iter().any(latency_sensitive) {
        let caveat = "Round-trip times are not from your probers: they come from a trace file, or default to 10 ms within an area and 100 ms between areas.";
        case.caveats.push(caveat.to_owned());
    }
    for (row, vantage) in case.rtts.iter_mut().zip(&case.fleet.vantages) {
        let from = case.fleet.regions[vantage.region.at()].jurisdiction;
        for (rtt, region) in row.iter_mut().zip(&case.fleet.regions) {
            *rtt = traces.rtt(from.as_str(), region.jurisdiction.as_str()).unwrap_or(*rtt);
        }
    }
    case
}

/// A case named `name` from recorded readings, from the first arrival to the last. They must be sorted, and not empty.
pub(crate) fn recorded(
    traces: &Traces,
    name: &str,
    readings: Vec<FeedReading>,
    user_fleet: Option<&Fleet>,
) -> Result<Case, BacktestError> {
    let mut observed: BTreeMap<&RegionName, Vec<FeedValue>> = BTreeMap::new();
    for reading in &readings {
        if let FeedFact::Region(name, signal) = &reading.fact {
            observed.entry(name).or_default().push(*signal);
        }
    }
    let has_usable_reading = match user_fleet {
        Some(fleet) => observed.keys().any(|name| fleet.region(name).is_some()),
        None => !observed.is_empty(),
    };
    if !has_usable_reading {
        let hint = "pass the configuration they were recorded under with --fleet";
        return Err(input_error(name, "no reading is for a region of the fleet", hint));
    }
    let fleet = user_fleet.cloned().unwrap_or_else(|| fleet_from_readings(&observed));
    let Some(economics) = &fleet.economics else {
        let hint = "declare pools and workloads (docs/concepts/cost.md)";
        return Err(input_error("--fleet", "it has no Economics document, so readings have no effect", hint));
    };
    let start = readings[0].available_at;
    let end = readings[readings.len() - 1].available_at;
    let ticks = (end - start).0 / economics.tick.0 + 1;
    if ticks > TICKS_MAX {
        let start = format_millis(start.0);
        let end = format_millis(end.0);
        let what = format!("the range {start} to {end} has {ticks} ticks, more than {TICKS_MAX}");
        let hint = "replay a shorter period, or lengthen the fleet's tick";
        return Err(input_error(name, what, hint));
    }

    let is_carbon =
        |signal: &FeedValue| matches!(signal, FeedValue::Carbon(_, method) if *method == economics.carbon_method);
    let has_carbon = |pool: &&InstancePool| {
        observed.get(&fleet.regions[pool.region.at()].name).is_some_and(|all| all.iter().any(is_carbon))
    };
    let carbon = match economics.pools.iter().filter(has_carbon).count() {
        0 => "not recorded",
        pools if pools < economics.pools.len() => "partly recorded",
        _ => "recorded",
    };
    let origin = Origin {
        trace: name.to_owned(),
        sites: format!("all ({})", economics.pools.len()),
        first_day: 0,
        source: "recorded",
        prices: "recorded".to_owned(),
        carbon,
    };
    let mut case = Case { origin, start, readings, ..Case::new(fleet, ticks as usize) };
    let is_demand = |reading: &FeedReading| matches!(reading.fact, FeedFact::Demand { .. });
    if user_fleet.is_some() && !case.readings.iter().any(is_demand) {
        case.caveats.push("Demand is as configured: a history records demand from feeds, not from edges.".to_owned());
    }
    Ok(with_measured_rtts(case, traces))
}

/// The country that a region's name suggests, whatever its provider.
fn country_of(name: &RegionName) -> Jurisdiction {
    let (_, country) = fleets::site(name.provider.as_str(), name.region.as_str());
    country
}

/// A synthetic fleet of the regions in the readings.
///
/// The controller rejects a price that is implausibly far from its pool's list price. If one wrong reading became the
/// list price, the correct ones would be rejected. The list price is therefore a median: of the on-demand readings, or
/// else of the list prices that the spot readings imply.
fn fleet_from_readings(observed: &BTreeMap<&RegionName, Vec<FeedValue>>) -> Fleet {
    let sites: Vec<_> = observed.keys().map(|name| ((*name).clone(), country_of(name))).collect();
    let mut fleet = fleets::synthetic(&sites, 0, &MIGRATIONS, Millis(300_000));
    let economics = fleet.economics.get_or_insert_default();
    for (pool, signals) in economics.pools.iter_mut().zip(observed.values()) {
        let mut on_demand = Vec::new();
        let mut implied_by_spot = Vec::new();
        // Each carbon reading overwrites the method. Going backwards leaves that of the pool's earliest reading.
        for signal in signals.iter().rev() {
            match *signal {
                FeedValue::OnDemand(price) if price.0 > 0 => on_demand.push(price),
                FeedValue::Spot(price) if price.0 > 0 => implied_by_spot.push(from_dollars(dollars(price) / SPOT)),
                FeedValue::Carbon(_, method) => economics.carbon_method = method,
                FeedValue::OnDemand(_) | FeedValue::Spot(_) | FeedValue::Available(_) => {}
            }
        }
        pool.spot_share = if implied_by_spot.is_empty() { Bps::ZERO } else { Bps::FULL };
        pool.list_price = median(on_demand).or(median(implied_by_spot)).unwrap_or(pool.list_price);
    }
    fleet
}
