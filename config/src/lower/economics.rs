//! Validates Economics, Pool, Workload and Budget documents, including their consistency with the rest of the fleet.
//!
//! For a class whose pods Tidegate scales, `overlap` defaults to `startTime` plus `scaleDownAfter`. `oneSite` cannot be
//! combined with `providerShareMax` or with `minRegionsOn` above 1.

use super::tariffs::{self, TariffRow};
use super::text::unit;
use super::{PartialFleet, Table, Tables, names};
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, BudgetSpec, Doc, EconomicsSpec, PoolSpec, Raw, WorkloadSpec};
use crate::spelling::suggestion;
use crate::units::{self, Expected};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, Budget, CarbonMethod, ClassIx, Economics, Endpoint, Fleet, InstancePool, MilliRps, Millis, PicoDollars,
    RegionIx, Scaler, ServiceIx, Workload,
};

const TICK_MIN: Millis = Millis(100);
/// From the first forecast interval to the end of the last.
const PAYBACK_WINDOW: std::ops::RangeInclusive<Millis> = Millis(Millis::HOUR.0 / 4)..=Millis(320 * Millis::HOUR.0);
const HOUR_MIN: Millis = Millis(60 * TICK_MIN.0);

/// Parses the keys under one document's `spec`.
pub(super) struct SpecReader<'a> {
    pub(super) src: &'a Src,
    pub(super) sink: &'a mut Sink,
}

type Parse<T> = fn(&str) -> Result<T, Expected>;

impl SpecReader<'_> {
    pub(super) fn read<T: Default>(&mut self, text: &At<impl AsRef<str>>, parse: Parse<T>, key: &str) -> T {
        unit(text, parse, self.src, &format!("spec.{key}"), self.sink)
    }
    /// Parses an optional key. An invalid value is reported and gives `None`, so that it causes no follow-up errors.
    pub(super) fn optional<T: Default>(
        &mut self,
        text: &Option<At<impl AsRef<str>>>,
        parse: Parse<T>,
        key: &str,
    ) -> Option<T> {
        let text = text.as_ref()?;
        let value = self.read(text, parse, key);
        let is_valid = parse(text.value.as_ref()).is_ok();
        is_valid.then_some(value)
    }
    fn or_zero<T: Default>(&mut self, text: &Option<At<impl AsRef<str>>>, parse: Parse<T>, key: &str) -> T {
        self.optional(text, parse, key).unwrap_or_default()
    }
    pub(super) fn error<T>(&mut self, at: &At<T>, key: &str, what: &str, hint: &str) {
        self.sink.error(self.src, at.line, &format!("spec.{key}"), what, hint);
    }
    fn warn<T>(&mut self, at: &At<T>, key: &str, what: &str, hint: &str) {
        self.sink.warn(self.src, at.line, &format!("spec.{key}"), what, hint);
    }
}

pub(super) fn lower(
    raw: &Raw,
    tables: &Tables,
    built: &PartialFleet,
    sink: &mut Sink,
) -> Option<(Economics, Vec<TariffRow>)> {
    let doc = single_document(raw, sink)?;
    let fleet = &built.fleet;
    let mut economics = general(&doc.spec, &mut SpecReader { src: &doc.src, sink });
    for doc in &raw.pools {
        let Some(at) = tables.regions.at(&doc.name, &doc.src, "name", sink) else { continue };
        if fleet.regions[at].vantage_only {
            sink.error(&doc.src, doc.name.line, "name", "a vantage-only region serves no traffic", "remove the pool");
        }
        economics.pools.push(pool(doc, at.into(), economics.carbon_price, sink));
    }
    let classes: BTreeMap<String, ClassIx> =
        (0..fleet.classes.len()).map(|c| (fleet.class_name(c.into()), c.into())).collect();
    for doc in &raw.workloads {
        if let Some(class) = classes.get(&doc.name.value) {
            let mut parsed = workload(doc, *class, tables, sink);
            if doc.spec.overlap.is_none() {
                parsed.overlap = default_overlap(fleet, *class);
            }
            // A workload with volumes runs in one cluster at a time, so a class that it serves has a single site.
            let mut with_volumes = fleet.kubernetes.placements.iter().filter(|p| p.volumes.is_some());
            parsed.single_site |= with_volumes.any(|p| p.per_pod().is_some() && p.classes.contains(class));
            if !built.incomplete {
                check_contradictions(doc, &parsed, fleet, &mut SpecReader { src: &doc.src, sink });
            }
            economics.workloads.push(parsed);
        } else if !raw.may_have_unparsed("Service") {
            let hint = suggestion(&doc.name.value, &classes.keys().map(String::as_str).collect::<Vec<_>>());
            sink.error(&doc.src, doc.name.line, "name", format!("there is no class `{}`", doc.name.value), &hint);
        }
    }
    economics.workloads.sort_by_key(|w| w.class);
    let services = Table::new("Service", names(&raw.services), raw);
    for doc in &raw.budgets {
        let Some(at) = services.at(&doc.name, &doc.src, "name", sink) else { continue };
        if !built.incomplete && fleet.services[at].classes.iter().all(|c| economics.workload(*c).is_none()) {
            let what = "no class of the service has a workload, so nothing counts against its budget";
            sink.warn(&doc.src, doc.name.line, "name", what, "declare a Workload, or remove the budget");
        }
        economics.budgets.push(budget(doc, at.into(), sink));
    }
    let (tariffs, rows) = tariffs::lower(doc, raw, tables, fleet, &economics.pools, sink);
    economics.tariffs = tariffs;
    // `tidegate init` writes a payback window before the fleet has any prices. Until it has, the document has no
    // effect.
    if economics.payback_window.is_some() && raw.pools.is_empty() && raw.workloads.is_empty() && raw.tariffs.is_empty()
    {
        return None;
    }
    if !built.incomplete {
        warn_missing_prices(doc, &economics, fleet, sink);
    }
    Some((economics, rows))
}

fn single_document<'a>(raw: &'a Raw, sink: &mut Sink) -> Option<&'a Doc<EconomicsSpec>> {
    fn first<S>(docs: &[Doc<S>]) -> Option<(&Src, usize)> {
        docs.first().map(|doc| (&doc.src, doc.name.line))
    }
    for doc in raw.economics.iter().skip(1) {
        let what =
            format!("a fleet can have only one document of kind Economics; `{}` is a second one", doc.name.value);
        sink.error(&doc.src, doc.name.line, "name", what, "merge the two documents");
    }
    let dependent = first(&raw.pools).or(first(&raw.workloads)).or(first(&raw.budgets)).or(first(&raw.tariffs));
    if let Some((src, line)) = dependent
        && raw.economics.is_empty()
        && !raw.may_have_unparsed("Economics")
    {
        let hint = format!("declare one with `spec: {{ tariffs: {} }}`", tariffs::TARIFF_EDITION);
        sink.error(src, line, "kind", "cost evaluation requires a document of kind Economics", &hint);
    }
    raw.economics.first()
}

fn general(raw: &EconomicsSpec, spec: &mut SpecReader) -> Economics {
    let hour = spec.optional(&raw.hour, units::duration, "hour").unwrap_or(Millis::HOUR);
    if let Some(at) = &raw.hour
        && hour != Millis::HOUR
    {
        if (HOUR_MIN..Millis::HOUR).contains(&hour) {
            let hint = "remove the key, unless this is a rehearsal";
            spec.warn(at, "hour", &format!("{hour} is counted as one hour"), hint);
        } else {
            spec.error(at, "hour", &format!("{hour} is out of range"), "write 6s to 1h");
        }
    }
    let tick = spec.optional(&raw.tick, units::duration, "tick").unwrap_or(Millis(hour.0 / 60));
    // Forecasts are learned in quarter-hour steps, so a tick must not be longer than one.
    let limit = Millis(hour.0 / 4);
    if let Some(at) = &raw.tick
        && !(TICK_MIN..=limit).contains(&tick)
    {
        spec.error(at, "tick", &format!("a tick of {tick} is out of range"), &format!("write {TICK_MIN} to {limit}"));
    }
    let method = |text: &str| {
        let all = [CarbonMethod::AverageLifecycle, CarbonMethod::AverageDirect, CarbonMethod::Marginal];
        all.into_iter().find(|m| m.as_str() == text).ok_or("`average-lifecycle`, `average-direct` or `marginal`")
    };
    let carbon_method = spec.or_zero(&raw.carbon_method, method, "carbonMethod");
    let carbon_price = spec.or_zero(&raw.carbon_price, units::money, "carbonPrice");
    let payback_window = spec.optional(&raw.payback_window, units::duration, "paybackWindow");
    if let Some(at) = &raw.payback_window
        && let Some(window) = payback_window
        && !PAYBACK_WINDOW.contains(&window)
    {
        spec.error(at, "paybackWindow", &format!("{window} is out of range"), "write 15min to 320h, or remove the key");
    }
    Economics { tick, hour, carbon_price, carbon_method, payback_window, ..Economics::default() }
}

fn pool(doc: &Doc<PoolSpec>, region: RegionIx, carbon_price: PicoDollars, sink: &mut Sink) -> InstancePool {
    let raw = &doc.spec;
    let mut spec = SpecReader { src: &doc.src, sink };
    let pool = InstancePool {
        region,
        list_price: spec.read(&raw.list_price, units::money, "listPrice"),
        spot_share: spec.or_zero(&raw.spot_share, units::share, "spotShare"),
        spare: spec.or_zero(&raw.spare, units::share, "spare"),
        watts: spec.or_zero(&raw.power, units::power, "power"),
        carbon: spec.optional(&raw.carbon, units::carbon, "carbon"),
    };
    if let Some(at) = &raw.spare
        && pool.spare > Bps::ZERO
        && pool.spot_share == Bps::ZERO
    {
        spec.warn(at, "spare", "spare capacity only applies to spot instances", "set `spotShare`, or remove this key");
    }
    if pool.spot_share > Bps::ZERO && units::money(&raw.list_price.value.0) == Ok(PicoDollars::ZERO) {
        let hint = "set the on-demand price, or remove `spotShare`";
        spec.error(&raw.list_price, "listPrice", "with a list price of $0, every spot price would be rejected", hint);
    }
    if raw.power.is_none() && carbon_price > PicoDollars::ZERO {
        let what = "required because carbon has a price; this pool would appear to emit nothing";
        spec.error(&doc.name, "power", what, "set the power draw per instance, such as `120 W`");
    }
    pool
}

fn workload(doc: &Doc<WorkloadSpec>, class: ClassIx, tables: &Tables, sink: &mut Sink) -> Workload {
    let raw = &doc.spec;
    let replicas = raw.replicas.iter().filter_map(|name| tables.regions.at(name, &doc.src, "spec.replicas", sink));
    let mut replicas: Vec<RegionIx> = replicas.map(RegionIx::from).collect();
    replicas.sort();
    let mut spec = SpecReader { src: &doc.src, sink };
    if units::load(&raw.per_instance.value.0) == Ok(MilliRps(0)) {
        let what = "an instance must be able to serve some load";
        spec.error(&raw.per_instance, "perInstance", what, "write a load above 0");
    }
    Workload {
        class,
        per_instance: spec.read(&raw.per_instance, units::load, "perInstance"),
        single_site: raw.one_site.as_ref().is_some_and(|at| at.value),
        response_bytes: spec.or_zero(&raw.response, units::size, "response"),
        nat_bytes: spec.or_zero(&raw.nat, units::size, "nat"),
        behind_nat: raw.behind_nat,
        dns_share: spec.or_zero(&raw.dns_share, units::share, "dnsShare"),
        addresses: raw.addresses.map_or(0, u32::from),
        volume: spec.or_zero(&raw.volume, units::size, "volume"),
        replication_bytes: spec.or_zero(&raw.replication_per_hour, units::size, "replicationPerHour"),
        replicas,
        replication_cpu: spec.or_zero(&raw.replication_cpu, units::share, "replicationCpu"),
        overlap: spec.or_zero(&raw.overlap, units::duration, "overlap"),
        latency_price: spec.or_zero(&raw.latency_price, units::money, "latencyPrice"),
        rtt_max: spec.optional(&raw.rtt_max, units::duration, "rttMax"),
        rtt_mean_max: spec.optional(&raw.rtt_mean_max, units::duration, "rttMeanMax"),
        zone_bytes: spec.or_zero(&raw.between_zones, units::size, "betweenZones"),
        carbon_ceiling: spec.optional(&raw.carbon_ceiling, units::carbon, "carbonCeiling"),
    }
}

/// The time for which a move of the class runs pods in both the old and the new region.
fn default_overlap(fleet: &Fleet, class: ClassIx) -> Millis {
    // The traffic leaves only when the slowest follower is ready too. Followers have the classes of their leaders.
    let scaled = fleet.kubernetes.placements.iter().filter(|p| p.scaled_by != Scaler::Nobody && !p.is_worker());
    let parts = scaled.filter(|placement| placement.classes.contains(&class));
    parts.map(|p| Millis(p.start_time.0.saturating_add(p.scale_down_after.0))).max().unwrap_or_default()
}

fn check_contradictions(doc: &Doc<WorkloadSpec>, parsed: &Workload, fleet: &Fleet, spec: &mut SpecReader) {
    let raw = &doc.spec;
    let class = &fleet.classes[parsed.class.at()];
    if let Some(at) = raw.one_site.as_ref().filter(|at| at.value) {
        if class.provider_share_max < Bps::FULL {
            let what =
                format!("a single site puts 100 % at one provider, but the class allows {}", class.provider_share_max);
            spec.error(at, "oneSite", &what, "remove this key, or the class's `providerShareMax`");
        }
        if fleet.rules.min_serving_regions > 1 {
            let what = format!("the rules require every class to be in {} regions", fleet.rules.min_serving_regions);
            spec.error(at, "oneSite", &what, "remove this key, or write `minRegionsOn: 1`");
        }
    }
    for region in parsed.replicas.iter().filter(|r| !fleet.permits(parsed.class, **r)).map(|r| &fleet.regions[r.at()]) {
        let what = format!("`{}` is in {}, which the class does not permit", region.name, region.jurisdiction);
        spec.error(&raw.replicas[0], "replicas", &what, "use a region in a permitted country");
    }
    if let Some(at) = &raw.replication_per_hour
        && raw.replicas.is_empty()
    {
        spec.error(at, "replicationPerHour", "there are no replicas to send it to", "list the regions in `replicas`");
    }
    for (at, limit, key) in
        [(&raw.rtt_max, parsed.rtt_max, "rttMax"), (&raw.rtt_mean_max, parsed.rtt_mean_max, "rttMeanMax")]
    {
        if let (Some(at), Some(Millis(0))) = (at, limit) {
            spec.error(at, key, "no region can meet a limit of 0", "write a time above 0, or remove the key");
        }
    }
    let no_overlap = raw.overlap.is_none() && parsed.overlap == Millis(0);
    if class.migration_cost == PicoDollars::ZERO && raw.volume.is_none() && no_overlap {
        let what = "a move costs nothing, so it needs no evidence beyond `economicMargin`";
        spec.warn(&doc.name, "overlap", what, "set `overlap`, `volume` or the class's `migrationCost`");
    }
}

fn budget(doc: &Doc<BudgetSpec>, service: ServiceIx, sink: &mut Sink) -> Budget {
    let raw = &doc.spec;
    let mut spec = SpecReader { src: &doc.src, sink };
    let moves = spec.optional(&raw.moves, units::money, "moves");
    let total = spec.optional(&raw.total, units::money, "total");
    if raw.moves.is_none() && raw.total.is_none() {
        spec.error(&doc.name, "total", "the budget sets no limit", "set `moves`, `total` or both");
    }
    if let Some(at) = &raw.moves
        && total.is_some()
        && moves > total
    {
        spec.error(at, "moves", "it exceeds `total`, which includes it", "lower it, or raise `total`");
    }
    Budget { service, moves, total }
}

/// Warns about each client group that serves a class with priced responses, but declares no region.
pub(super) fn warn_unpriced_hops(raw: &Raw, economics: &Economics, fleet: &Fleet, sink: &mut Sink) {
    for (index, doc) in raw.groups.iter().enumerate().filter(|(_, doc)| doc.spec.region.is_none()) {
        let is_affected =
            |workload: &Workload| workload.response_bytes > 0 && fleet.permits_group(workload.class, index.into());
        if economics.workloads.iter().any(is_affected) {
            let what = format!(
                "`{}` has no region, so the hop from a backend to its edges is not priced, and a move to another cloud \
                 looks cheaper than it is",
                doc.name.value
            );
            sink.warn(&doc.src, doc.name.line, "spec.region", what, "name the region that hosts the edges");
        }
    }
}

/// Warns about missing prices, which would make a region look cheaper than the others.
fn warn_missing_prices(doc: &Doc<EconomicsSpec>, economics: &Economics, fleet: &Fleet, sink: &mut Sink) {
    let mut warn = |what: String, hint| sink.warn(&doc.src, doc.name.line, "name", what, hint);
    if economics.workloads.is_empty() {
        warn("no class has a workload, so no costs are evaluated".to_owned(), "declare a document of kind Workload");
    }
    let evaluated = |class: &ClassIx, region| economics.workload(*class).is_some() && fleet.permits(*class, region);
    let classes = |endpoint: &Endpoint| &fleet.services[endpoint.service.at()].classes;
    let used = fleet.endpoints.iter().filter(|e| classes(e).iter().any(|c| evaluated(c, e.region)));
    let regions_without_pool: BTreeSet<RegionIx> =
        used.map(|e| e.region).filter(|r| economics.pool(*r).is_none()).collect();
    for region in regions_without_pool {
        let name = &fleet.regions[region.at()].name;
        let what = format!("`{name}` has no pool, so its `costPerMillion` is compared with other regions' full costs");
        warn(what, "declare a Pool with that name");
    }
    let regions = || economics.pools.iter().map(|pool| (fleet.provider_of(pool.region), pool.region));
    let has_zone_price =
        |(provider, region)| economics.tariff(provider, region).is_some_and(|t| t.between_zones.is_some());
    if economics.workloads.iter().any(|w| w.zone_bytes > 0) && !regions().any(has_zone_price) {
        let what = "no tariff has a price for `betweenZones`, so that traffic would count as free";
        warn(what.to_owned(), "use a newer edition in `tariffs`, or declare the price in a Tariff");
    }
    let edge_regions = fleet.ingress.edges.iter().filter_map(|edge| edge.region);
    let senders = regions().chain(edge_regions.map(|region| (fleet.provider_of(region), region)));
    let unpriced = senders.filter(|(p, r)| !economics.tariffs.is_empty() && economics.tariff(*p, *r).is_none());
    for provider in unpriced.map(|(provider, _)| provider).collect::<BTreeSet<_>>() {
        let name = &fleet.providers[provider.at()].name;
        let what = format!("`{name}` has no tariff, so its data transfer would count as free");
        warn(what, "declare a Tariff with that name; use `spec: {}` if it is free");
    }
}
