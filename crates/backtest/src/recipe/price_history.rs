//! Builds cases from AWS spot price history, together with the carbon and availability traces that match its zones.

use super::{Options, Recipe, Series, recorded};
use crate::case::Case;
use crate::traces::{Grid, Traces, ZonePrices};
use crate::{BacktestError, DAY, fleets, input_error, listed};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use tidegate_domain::{
    Bps, CarbonMethod, FeedFact, FeedReading, FeedValue, Fleet, Jurisdiction, Millis, PicoDollars, RegionName, Wall,
};
use tidegate_process::timestamp::format_millis;

/// Electricity Maps zones of the AWS regions in the United States, which has many grids.
const US_GRIDS: [(&str, &str); 4] = [
    ("us-east-1", "US-MIDA-PJM"),
    ("us-east-2", "US-MIDA-PJM"),
    ("us-west-1", "US-CAL-CISO"),
    ("us-west-2", "US-NW-BPAT"),
];

/// A pool of the fleet, and the availability zones that price it.
struct Site<'a> {
    region: RegionName,
    country: Jurisdiction,
    zones: Vec<(&'a str, &'a BTreeMap<Wall, PicoDollars>)>,
}

/// One case for each instance type and product.
pub(crate) fn series<'a>(traces: &'a Traces, options: &'a Options) -> Result<Series<'a>, BacktestError> {
    let names = || traces.spot_prices.keys().map(|(instance_type, product)| format!("{instance_type} {product}"));
    if options.fleet.is_some() && traces.spot_prices.len() > 1 {
        let what = format!("the price history has {}, but a pool has one price", listed(names()));
        return Err(input_error("--fleet", what, "select one with --instance-type and --product"));
    }
    let mut recipes: Vec<Recipe> = Vec::new();
    for (name, zones) in names().zip(traces.spot_prices.values()) {
        let build = move || case(traces, options, format!("AWS {}", name.trim()).trim(), zones);
        // An export can have hundreds of instance types, too many to keep all their cases in memory. A recipe cannot
        // fail, so each case is built once here to find its errors, and again when it runs.
        build()?;
        recipes.push(Box::new(move || build().expect("the same input gave a case before")));
    }
    let title = match options.fleet {
        Some(_) => "Your fleet on AWS spot prices",
        None => "A synthetic fleet on AWS spot prices",
    };
    Ok(Series { title, recipes })
}

fn case(traces: &Traces, options: &Options, name: &str, zones: &ZonePrices) -> Result<Case, BacktestError> {
    let mut caveats = Vec::new();
    let sites: Vec<Site> = match &options.fleet {
        Some(fleet) => fleet_sites(fleet, zones, &mut caveats)?,
        None => zones.iter().map(|(zone, changes)| zone_site(zone, changes)).collect(),
    };
    let period = period(&sites, name, &mut caveats);
    let economics = options.fleet.as_ref().and_then(|fleet| fleet.economics.as_ref());
    let method = economics.map_or(CarbonMethod::AverageLifecycle, |economics| economics.carbon_method);
    let mut readings = Vec::new();
    for site in &sites {
        let carbon = grid(traces, site, method, &period, &mut caveats).map(|grid| carbon(grid, method, &period));
        let available = availability(traces, site, options.need, &period, &mut caveats);
        // An export lists changes, so a value holds until the next one.
        let values = prices(site, *period.start()).into_iter().chain(carbon.unwrap_or_default()).chain(available);
        readings.extend(values.map(|(at, value)| {
            let fact = FeedFact::Region(site.region.clone(), value);
            FeedReading { fact, at, available_at: at, fresh_until: Wall(i64::MAX) }
        }));
    }
    readings.sort_by_key(|reading| reading.at);
    let mut case = recorded(traces, name, readings, options.fleet.as_ref())?;
    case.caveats.extend(caveats);
    Ok(case)
}

fn zone_site<'a>(zone: &'a str, changes: &'a BTreeMap<Wall, PicoDollars>) -> Site<'a> {
    let (region, country) = fleets::site("aws", zone);
    Site { region, country, zones: vec![(zone, changes)] }
}

/// `us-east-1` for `us-east-1a`. A Local Zone such as `us-east-1-bos-1a` does not give its parent region.
fn region_of(zone: &str) -> &str {
    zone.trim_end_matches(char::is_alphabetic)
}

/// The fleet's spot pools that are named after a zone, or after the region of some.
fn fleet_sites<'a>(
    fleet: &Fleet,
    zones: &'a ZonePrices,
    caveats: &mut Vec<String>,
) -> Result<Vec<Site<'a>>, BacktestError> {
    let pools = fleet.economics.iter().flat_map(|economics| &economics.pools);
    let sites = pools.filter(|pool| pool.spot_share > Bps::ZERO).map(|pool| {
        let region = &fleet.regions[pool.region.at()];
        let is_own = |zone: &str| [zone, region_of(zone)].contains(&region.name.region.as_str());
        let zones = zones.iter().map(|(zone, changes)| (zone.as_str(), changes)).filter(|(zone, _)| is_own(zone));
        Site { region: region.name.clone(), country: region.jurisdiction, zones: zones.collect() }
    });
    let (sites, unpriced): (Vec<_>, Vec<_>) = sites.partition(|site| !site.zones.is_empty());
    if sites.is_empty() {
        let what = format!("it has no pool with a `spotShare` in the price history's zones ({})", listed(zones.keys()));
        return Err(input_error("--fleet", what, "export the prices of its regions, or declare such a pool"));
    }
    if !unpriced.is_empty() {
        let regions = listed(unpriced.iter().map(|site| &site.region));
        caveats.push(format!("Spot pools without prices in the history pay their list price: {regions}."));
    }
    let is_unused = |zone: &&String| sites.iter().flat_map(|site| &site.zones).all(|(used, _)| *used != zone.as_str());
    if zones.keys().any(|zone| is_unused(&zone)) {
        caveats.push(format!("Zones without a spot pool are not used: {}.", listed(zones.keys().filter(is_unused))));
    }
    Ok(sites)
}

/// The replayed period. An export begins with each zone's last change before the requested start, so the period starts
/// once the zones have a price. It does not wait for a zone that appears much later.
fn period(sites: &[Site], name: &str, caveats: &mut Vec<String>) -> RangeInclusive<Wall> {
    let zones = || sites.iter().flat_map(|site| &site.zones);
    let first_price_times = || zones().filter_map(|(zone, changes)| changes.keys().next().map(|at| (*zone, *at)));
    let end = zones().filter_map(|(_, changes)| changes.keys().next_back().copied()).max().unwrap_or_default();
    let earliest = first_price_times().map(|(_, at)| at).min().unwrap_or(end);
    // Waiting for a zone may cost at most a week, and at most half of the history.
    let latest_start = earliest + Millis((7 * DAY.0).min((end - earliest).0 / 2));
    let start = first_price_times().map(|(_, at)| at).filter(|at| *at <= latest_start).max().unwrap_or(earliest);
    caveats.push(format!("{name}: prices from {} to {}.", format_millis(start.0), format_millis(end.0)));
    if first_price_times().any(|(_, at)| at > start) {
        let late = listed(first_price_times().filter(|(_, at)| *at > start).map(|(zone, _)| zone));
        caveats.push(format!("{name}: zones that cost their list price until their first spot price: {late}."));
    }
    start..=end
}

/// The mean of the zones' current prices after each change, as the live feed reports it.
fn prices(site: &Site, start: Wall) -> Vec<(Wall, FeedValue)> {
    let times: BTreeSet<Wall> =
        site.zones.iter().flat_map(|(_, changes)| changes.keys()).map(|at| start.max(*at)).collect();
    let mean = |at: Wall| {
        let latest_changes = || site.zones.iter().filter_map(|(_, changes)| changes.range(..=at).next_back());
        let sum: PicoDollars = latest_changes().map(|(_, price)| *price).sum();
        (at, FeedValue::Spot(sum.mul_div(1, latest_changes().count() as u64)))
    };
    times.into_iter().map(mean).collect()
}

/// The site's own grid, or else the first of its country.
fn grid<'a>(
    traces: &'a Traces,
    site: &Site,
    method: CarbonMethod,
    period: &RangeInclusive<Wall>,
    caveats: &mut Vec<String>,
) -> Option<&'a Grid> {
    let (first_zone, _) = site.zones[0];
    let region = region_of(first_zone);
    let own = US_GRIDS.iter().find(|(name, _)| *name == region).map_or(site.country.as_str(), |(_, zone)| zone);
    let in_country = || traces.grids.iter().find(|grid| fleets::country(&grid.zone) == site.country);
    let Some(grid) = traces.grids.iter().find(|grid| grid.zone == own).or_else(in_country) else {
        if !traces.grids.is_empty() {
            caveats.push(format!("No carbon file matches {region}: add one for {own}."));
        }
        return None;
    };
    if method == CarbonMethod::Marginal {
        caveats
            .push("Carbon files hold average intensities, so a fleet that uses marginal ones ignores them.".to_owned());
        return None;
    }
    if grid.zone != own {
        caveats.push(format!("{region} uses the grid {}, because no file has {own}.", grid.zone));
    }
    if *period.start() < grid.start || grid.end() <= *period.end() {
        caveats.push(format!("The grid {} does not cover the prices' dates, so its hours are repeated.", grid.zone));
    }
    Some(grid)
}

/// Hourly carbon values at their own dates, repeated before and after those.
fn carbon(grid: &Grid, method: CarbonMethod, period: &RangeInclusive<Wall>) -> Vec<(Wall, FeedValue)> {
    let length = Millis::HOUR.0 as i64;
    let hour_of = |at: &Wall| (at.0 - grid.start.0).div_euclid(length);
    let value = |hour: i64| {
        let intensity = grid.hours[hour.rem_euclid(grid.hours.len() as i64) as usize];
        (Wall(grid.start.0 + hour * length).max(*period.start()), intensity.reading(method))
    };
    (hour_of(period.start())..=hour_of(period.end())).map(value).collect()
}

/// Changes of availability, from the first trace with columns named after the site's zones. Such a trace has no dates,
/// so it starts with the prices.
fn availability(
    traces: &Traces,
    site: &Site,
    need: u32,
    period: &RangeInclusive<Wall>,
    caveats: &mut Vec<String>,
) -> Vec<(Wall, FeedValue)> {
    let is_own = |name: &str| site.zones.iter().any(|(zone, _)| [*zone, region_of(zone)].contains(&name));
    let Some(file) = traces.availability.iter().find(|file| file.sites.iter().any(|column| is_own(&column.name)))
    else {
        return Vec::new();
    };
    caveats.push(format!(
        "Availability is from {}, started with the prices and repeated. Without spot, a zone pays its list price.",
        file.name
    ));
    let columns: Vec<&Vec<u32>> =
        file.sites.iter().filter(|column| is_own(&column.name)).map(|column| &column.counts).collect();
    let mut changes = Vec::new();
    for row in 0..=(*period.end() - *period.start()).0 / file.tick.0 {
        let value = FeedValue::Available(columns.iter().any(|counts| counts[row as usize % counts.len()] >= need));
        if changes.last().is_none_or(|(_, last)| *last != value) {
            changes.push((*period.start() + Millis(row * file.tick.0), value));
        }
    }
    changes
}
