//! Merges the built-in tariff table with a fleet's own rows. Sources and dates are informational and not part of the
//! revision.
//!
//! A region takes each row from your Tariff for the region, or else yours for the provider, or else the shipped ones in
//! that order. The shipped rows of a provider are those of the US and Europe, and `tidegate config check` warns of a
//! pool elsewhere that has no row of its own. Shipped `toRegion` rows, such as Google's to Asia, apply unless your
//! Tariff has its own or sets `sameArea`.

use super::Tables;
use super::economics::SpecReader;
use crate::diagnostic::Sink;
use crate::raw::{At, Doc, EconomicsSpec, Raw, RowSpec, TariffSpec};
use crate::{parse, units};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fleet, InstancePool, PriceTier, ProviderIx, RegionIx, Tariff, Wall};

/// The newest edition of the built-in table.
pub const TARIFF_EDITION: &str = EDITIONS[0].0;
/// Newest first. Each edition holds its changes to the one after it.
///
/// INVARIANT: an edition's prices never change, or two server versions would derive different fleets from the same
/// files (tested by `example_revisions_are_stable`).
const EDITIONS: [(&str, &str); 3] = [
    ("2026-12.3", include_str!("../../defaults/tariffs-2026-12.3.yaml")),
    ("2026-12.2", include_str!("../../defaults/tariffs-2026-12.2.yaml")),
    ("2026-12", include_str!("../../defaults/tariffs-2026-12.yaml")),
];

/// The countries for which a provider's built-in rows are meant: the US, Canada and those of Europe.
const PROVIDER_ROW_COUNTRIES: [&str; 22] = [
    "AT", "BE", "CA", "CH", "CZ", "DE", "DK", "ES", "FI", "FR", "GB", "GR", "IE", "IT", "LU", "NL", "NO", "PL", "PT",
    "RO", "SE", "US",
];

/// Key and unit of each item, in the order of [`declared_rows`].
const ITEMS: [(&str, &str); 9] = [
    ("internet", "GB"),
    ("sameArea", "GB"),
    ("otherArea", "GB"),
    ("nat", "GB"),
    ("natGateway", "hour"),
    ("dns", "million queries"),
    ("address", "hour"),
    ("snapshot", "GB-month"),
    ("betweenZones", "GB"),
];

type Document = Doc<TariffSpec>;

/// One price of a provider or region, with its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TariffRow {
    pub provider: String,
    /// The region, as `provider/region`, if the price applies only there.
    pub region: Option<String>,
    /// Its key in a document of kind `Tariff`, such as `internet` or `toRegion.aws/us-east-2`.
    pub item: String,
    /// The unit being priced.
    pub unit: &'static str,
    /// Price tiers, starting at 0. Only `internet` has more than one.
    pub tiers: Vec<PriceTier>,
    /// The price list or contract that the price comes from.
    pub source: String,
    /// When the price was looked up.
    pub date: Wall,
    /// The price was not checked against the provider's own price list.
    pub unverified: bool,
}

/// Every row of the newest built-in table in `config/defaults`.
#[must_use]
pub fn shipped_tariffs() -> Vec<TariffRow> {
    let mut sink = Sink::default();
    let table = shipped(TARIFF_EDITION, &mut sink);
    let mut all: Vec<&str> = table.iter().flat_map(names).map(|name| name.value.as_str()).collect();
    all.sort_by_key(|name| (name.contains('/'), *name));
    all.dedup();
    all.into_iter().flat_map(|name| rows(name, &documents(&table, &[name]), &mut sink)).collect()
}

/// The documents of a built-in edition, followed by those of all older ones. Empty if there is no such edition.
fn shipped(edition: &str, sink: &mut Sink) -> Vec<Document> {
    let mut raw = Raw::default();
    for (_, text) in EDITIONS.iter().skip_while(|(name, _)| *name != edition) {
        parse::file("the shipped tariffs", text, &mut raw, sink);
    }
    raw.tariffs
}

fn names(doc: &Document) -> impl Iterator<Item = &At<String>> {
    [&doc.name].into_iter().chain(&doc.spec.also_for)
}

/// The documents for each of `wanted`, in that order.
fn documents<'a>(all: &'a [Document], wanted: &[&str]) -> Vec<&'a Document> {
    wanted.iter().flat_map(|name| all.iter().filter(move |doc| names(doc).any(|own| own.value == *name))).collect()
}

pub(super) fn lower(
    doc: &Doc<EconomicsSpec>,
    raw: &Raw,
    tables: &Tables,
    fleet: &Fleet,
    pools: &[InstancePool],
    sink: &mut Sink,
) -> (Vec<Tariff>, Vec<TariffRow>) {
    let edition = &doc.spec.tariffs;
    let table = shipped(&edition.value, sink);
    if table.is_empty() && edition.value != "none" {
        let what = format!("there is no built-in table `{}`", edition.value);
        let hint = format!("write `{TARIFF_EDITION}` or `none`");
        SpecReader { src: &doc.src, sink }.error(edition, "tariffs", &what, &hint);
    }
    check_names(&raw.tariffs, tables, sink);
    let mut tariffs = Vec::new();
    let mut all = Vec::new();
    // The fleet's own rows come first, so a contract with a provider also replaces built-in regional prices.
    let sources = |wanted: &[&str]| [documents(&raw.tariffs, wanted), documents(&table, wanted)].concat();
    for (at, provider) in raw.providers.iter().map(|doc| doc.name.value.as_str()).enumerate() {
        let docs = sources(&[provider]);
        if !docs.is_empty() {
            let rows = rows(provider, &docs, sink);
            tariffs.push(tariff(at.into(), &docs, &rows, fleet, sink));
            all.extend(rows);
        }
    }
    // A fleet on an older edition is warned below if the newest one has a regional price that it would miss.
    let newest =
        if table.is_empty() || edition.value == TARIFF_EDITION { Vec::new() } else { shipped(TARIFF_EDITION, sink) };
    let hosts_edges = |region: usize| fleet.ingress.edges.iter().any(|edge| edge.region == Some(region.into()));
    for (at, region) in fleet.regions.iter().enumerate() {
        if region.vantage_only && !hosts_edges(at) {
            continue;
        }
        let name = region.name.to_string();
        let provider = region.name.provider.as_str();
        let at = RegionIx::from(at);
        if !sources(&[&name]).is_empty() {
            let docs = sources(&[&name, provider]);
            let rows = rows(&name, &docs, sink);
            tariffs.push(Tariff { region: Some(at), ..tariff(region.provider, &docs, &rows, fleet, sink) });
            all.extend(rows.into_iter().filter(|row| row.region.is_some()));
            continue;
        }
        let has_own_price = documents(&raw.tariffs, &[provider]).iter().any(|doc| doc.spec.internet.is_some());
        let has_pool = pools.iter().any(|pool| pool.region == at);
        if has_own_price || !has_pool || documents(&table, &[provider]).is_empty() {
            continue;
        }
        let hint = if documents(&newest, &[&name]).iter().any(|doc| doc.spec.same_area.is_some()) {
            format!("write `{TARIFF_EDITION}`")
        } else if PROVIDER_ROW_COUNTRIES.contains(&region.jurisdiction.as_str()) {
            continue;
        } else {
            format!("declare a Tariff named `{name}`")
        };
        let what =
            format!("this edition has no row for `{name}`, which gets the lower transfer prices of the US and Europe");
        sink.warn(&doc.src, edition.line, "spec.tariffs", what, &hint);
    }
    (tariffs, all)
}

fn check_names(docs: &[Document], tables: &Tables, sink: &mut Sink) {
    let mut seen = BTreeSet::new();
    for doc in docs {
        let table = if doc.name.value.contains('/') { &tables.regions } else { &tables.providers };
        table.at(&doc.name, &doc.src, "name", sink);
        for region in &doc.spec.also_for {
            tables.regions.at(region, &doc.src, "spec.alsoFor", sink);
        }
        for (region, row) in &doc.spec.to_region {
            tables.regions.find(region, &doc.src, row.price.line, "spec.toRegion", sink);
        }
        for name in names(doc) {
            let is_new = seen.insert(name.value.clone());
            if is_new {
                continue;
            }
            let what = format!("`{}` is in two tariffs", name.value);
            sink.error(&doc.src, name.line, "spec.alsoFor", what, "remove it from one of them");
        }
    }
}

fn tariff(provider: ProviderIx, docs: &[&Document], rows: &[TariffRow], fleet: &Fleet, sink: &mut Sink) -> Tariff {
    let row = |item: &str| rows.iter().find(|row| row.item == item);
    let optional = |item: &str| row(item).map(|row| row.tiers[0].per_gb);
    let price = |item: &str| optional(item).unwrap_or_default();
    let base = |doc: &&Document| {
        SpecReader { src: &doc.src, sink }.optional(&doc.spec.base_volume, units::gigabytes, "baseVolume")
    };
    let to_region = |at: usize| Some((at.into(), optional(&format!("toRegion.{}", fleet.regions[at].name))?));
    let free = || vec![PriceTier { from_gb: 0, per_gb: price("internet") }];
    Tariff {
        provider,
        region: None,
        internet: row("internet").map_or_else(free, |row| row.tiers.clone()),
        base_gb: docs.iter().find_map(base).unwrap_or(0),
        same_area: price("sameArea"),
        other_area: price("otherArea"),
        to_regions: (0..fleet.regions.len()).filter_map(to_region).collect(),
        between_zones: optional("betweenZones"),
        nat_per_gb: price("nat"),
        nat_hourly: price("natGateway"),
        dns_per_million: price("dns"),
        address_hourly: price("address"),
        snapshot_per_gb: price("snapshot"),
    }
}

fn declared_rows(spec: &TariffSpec) -> [Option<&RowSpec>; 9] {
    let TariffSpec { internet, same_area, other_area, nat, nat_gateway, dns, address, snapshot, between_zones, .. } =
        spec;
    [internet, same_area, other_area, nat, nat_gateway, dns, address, snapshot, between_zones].map(Option::as_ref)
}

/// The rows for the provider or region `name`. Each item comes from the first of `docs` that sets it.
fn rows(name: &str, docs: &[&Document], sink: &mut Sink) -> Vec<TariffRow> {
    let mut all = Vec::new();
    for (at, (item, unit)) in ITEMS.into_iter().enumerate() {
        let first_declared = docs.iter().find_map(|doc| declared_rows(&doc.spec)[at].map(|raw| (*doc, raw)));
        if let Some((doc, raw)) = first_declared {
            all.push(row(name, doc, item.to_owned(), unit, raw, sink));
        }
    }
    // A price for the whole area replaces the prices to single regions in later documents.
    let end = docs.iter().position(|doc| doc.spec.same_area.is_some()).map_or(docs.len(), |at| at + 1);
    let mut by_destination = BTreeMap::new();
    for doc in &docs[..end] {
        for (destination, raw) in &doc.spec.to_region {
            by_destination.entry(destination).or_insert((*doc, raw));
        }
    }
    for (destination, (doc, raw)) in by_destination {
        all.push(row(name, doc, format!("toRegion.{destination}"), "GB", raw, sink));
    }
    all
}

fn row(name: &str, doc: &Document, item: String, unit: &'static str, raw: &RowSpec, sink: &mut Sink) -> TariffRow {
    let mut spec = SpecReader { src: &doc.src, sink };
    let mut tiers =
        vec![PriceTier { from_gb: 0, per_gb: spec.read(&raw.price, units::money, &format!("{item}.price")) }];
    for (i, tier) in raw.tiers.iter().enumerate() {
        let key = format!("{item}.tiers[{i}]");
        if item != "internet" {
            spec.error(&tier.from, &key, "only `internet` has tiers", "write the effective price for your volume");
        } else if units::gigabytes(&tier.from.value.0).is_ok_and(|from| from <= tiers[i].from_gb) {
            let what = "the tier does not start above the previous one";
            spec.error(&tier.from, &key, what, "list tiers by increasing volume");
        }
        let from_gb = spec.read(&tier.from, units::gigabytes, &format!("{key}.from"));
        tiers.push(PriceTier { from_gb, per_gb: spec.read(&tier.price, units::money, &format!("{key}.price")) });
    }
    if raw.source.value.trim().is_empty() {
        spec.error(&raw.source, &format!("{item}.source"), "it is empty", "name the price list or the contract");
    }
    let provider = name.split('/').next().unwrap_or(name).to_owned();
    let region = (name != provider && names(doc).any(|own| own.value == name)).then(|| name.to_owned());
    let source = raw.source.value.clone();
    let date = spec.read(&raw.date, units::day, &format!("{item}.date"));
    TariffRow { provider, region, item, unit, tiers, source, date, unverified: raw.unverified }
}
