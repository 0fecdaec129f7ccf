//! Merges the built-in tariff table with a fleet's own rows. Sources and dates are informational and not part of the
//! revision.

use super::Tables;
use super::economics::SpecReader;
use crate::diagnostic::Sink;
use crate::raw::{Doc, EconomicsSpec, Raw, RowSpec, TariffSpec};
use crate::{parse, units};
use tidegate_domain::{PicoDollars, PriceTier, Tariff, Wall};

/// INVARIANT: an edition's prices never change, or two server versions would derive different fleets from the same
/// files (tested by `example_revisions_are_stable`).
pub(super) const EDITION: &str = "2026-12";
const TABLE: &str = include_str!("../../defaults/tariffs-2026-12.yaml");

/// Key and unit of each item, in the order of [`declared_rows`].
const ITEMS: [(&str, &str); 8] = [
    ("internet", "GB"),
    ("sameArea", "GB"),
    ("otherArea", "GB"),
    ("nat", "GB"),
    ("natGateway", "hour"),
    ("dns", "million queries"),
    ("address", "hour"),
    ("snapshot", "GB-month"),
];

/// One price of a provider, with its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TariffRow {
    pub provider: String,
    /// Its key in a document of kind `Tariff`.
    pub item: &'static str,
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

/// Every row of the built-in table in `config/defaults`.
#[must_use]
pub fn shipped_tariffs() -> Vec<TariffRow> {
    let mut sink = Sink::default();
    shipped(&mut sink).iter().flat_map(|doc| rows(&[doc], &mut sink)).flatten().collect()
}

fn shipped(sink: &mut Sink) -> Vec<Doc<TariffSpec>> {
    let mut raw = Raw::default();
    parse::file("the shipped tariffs", TABLE, &mut raw, sink);
    raw.tariffs
}

pub(super) fn lower(
    doc: &Doc<EconomicsSpec>,
    raw: &Raw,
    tables: &Tables,
    sink: &mut Sink,
) -> (Vec<Tariff>, Vec<TariffRow>) {
    let edition = &doc.spec.tariffs;
    if ![EDITION, "none"].contains(&edition.value.as_str()) {
        let (what, hint) =
            (format!("there is no built-in table `{}`", edition.value), format!("write `{EDITION}` or `none`"));
        SpecReader(&doc.src, sink).error(edition, "tariffs", &what, &hint);
    }
    let table = if edition.value == EDITION { shipped(sink) } else { Vec::new() };
    for own in &raw.tariffs {
        tables.providers.at(&own.name, &own.src, "name", sink);
    }
    let (mut tariffs, mut all) = (Vec::new(), Vec::new());
    for (at, provider) in raw.providers.iter().enumerate() {
        let docs: Vec<_> = raw.tariffs.iter().chain(&table).filter(|t| t.name.value == provider.name.value).collect();
        if docs.is_empty() {
            continue;
        }
        let base = docs
            .iter()
            .find_map(|d| SpecReader(&d.src, sink).optional(&d.spec.base_volume, units::gigabytes, "baseVolume"));
        let rows = rows(&docs, sink);
        let [per_gb, same_area, other_area, nat_per_gb, nat_hourly, dns_per_million, address_hourly, snapshot_per_gb] =
            rows.each_ref().map(|row| row.as_ref().map_or(PicoDollars::ZERO, |row| row.tiers[0].per_gb));
        tariffs.push(Tariff {
            provider: at.into(),
            internet: rows[0].as_ref().map_or_else(|| vec![PriceTier { from_gb: 0, per_gb }], |row| row.tiers.clone()),
            base_gb: base.unwrap_or(0),
            same_area,
            other_area,
            nat_per_gb,
            nat_hourly,
            dns_per_million,
            address_hourly,
            snapshot_per_gb,
        });
        all.extend(rows.into_iter().flatten());
    }
    (tariffs, all)
}

fn declared_rows(spec: &TariffSpec) -> [Option<&RowSpec>; 8] {
    let TariffSpec { base_volume: _, internet, same_area, other_area, nat, nat_gateway, dns, address, snapshot } = spec;
    [internet, same_area, other_area, nat, nat_gateway, dns, address, snapshot].map(Option::as_ref)
}

/// Takes each item from the first of `docs` that sets it.
fn rows(docs: &[&Doc<TariffSpec>], sink: &mut Sink) -> [Option<TariffRow>; 8] {
    std::array::from_fn(|at| {
        let (doc, raw) = docs.iter().find_map(|doc| Some((doc, declared_rows(&doc.spec)[at]?)))?;
        let ((item, unit), mut spec) = (ITEMS[at], SpecReader(&doc.src, sink));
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
        let (provider, source) = (doc.name.value.clone(), raw.source.value.clone());
        let date = spec.read(&raw.date, units::day, &format!("{item}.date"));
        Some(TariffRow { provider, item, unit, tiers, source, date, unverified: raw.unverified })
    })
}
