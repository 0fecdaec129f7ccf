//! Tariffs: the shipped table, and a fleet's own rows over it. Sources and dates are for people and no part of the revision.

use super::Tables;
use super::economics::Spec;
use crate::fault::Sink;
use crate::raw::{Doc, EconomicsSpec, Raw, RowSpec, TariffSpec};
use crate::{parse, units};
use tidegate_domain::{PicoDollars, Tariff, Tier, Wall};

/// INVARIANT: the prices of an edition never change, or servers of two versions would read two fleets from the same files
/// (`revisions_stay_what_they_were`).
pub(super) const EDITION: &str = "2026-12";
const TABLE: &str = include_str!("../../defaults/tariffs-2026-12.yaml");

/// Key and unit, in the order of [`stated`].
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

/// One price of a provider, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TariffRow {
    /// Whose.
    pub provider: String,
    /// Its key in a document of kind `Tariff`.
    pub item: &'static str,
    /// What the price is of.
    pub unit: &'static str,
    /// The first from 0; only `internet` has more.
    pub tiers: Vec<Tier>,
    /// A page or a contract.
    pub source: String,
    /// When it was taken from there.
    pub date: Wall,
    /// It was not compared with the provider's own word.
    pub unverified: bool,
}

/// Every row of the shipped table, `config/defaults`.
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
        let (what, mend) = (format!("no table `{}` is shipped", edition.value), format!("write `{EDITION}` or `none`"));
        Spec(&doc.src, sink).error(edition, "tariffs", &what, &mend);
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
        let base =
            docs.iter().find_map(|d| Spec(&d.src, sink).maybe(&d.spec.base_volume, units::gigabytes, "baseVolume"));
        let rows = rows(&docs, sink);
        let [per_gb, same_area, other_area, nat_per_gb, nat_hourly, dns_per_million, address_hourly, snapshot_per_gb] =
            rows.each_ref().map(|row| row.as_ref().map_or(PicoDollars::ZERO, |row| row.tiers[0].per_gb));
        tariffs.push(Tariff {
            provider: at.into(),
            internet: rows[0].as_ref().map_or_else(|| vec![Tier { from_gb: 0, per_gb }], |row| row.tiers.clone()),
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

fn stated(spec: &TariffSpec) -> [Option<&RowSpec>; 8] {
    let TariffSpec { base_volume: _, internet, same_area, other_area, nat, nat_gateway, dns, address, snapshot } = spec;
    [internet, same_area, other_area, nat, nat_gateway, dns, address, snapshot].map(Option::as_ref)
}

/// Each item from the first of `docs` that states it.
fn rows(docs: &[&Doc<TariffSpec>], sink: &mut Sink) -> [Option<TariffRow>; 8] {
    std::array::from_fn(|at| {
        let (doc, raw) = docs.iter().find_map(|doc| Some((doc, stated(&doc.spec)[at]?)))?;
        let ((item, unit), mut spec) = (ITEMS[at], Spec(&doc.src, sink));
        let mut tiers =
            vec![Tier { from_gb: 0, per_gb: spec.read(&raw.price, units::money, &format!("{item}.price")) }];
        for (i, tier) in raw.tiers.iter().enumerate() {
            let key = format!("{item}.tiers[{i}]");
            if item != "internet" {
                spec.error(&tier.from, &key, "only `internet` has tiers", "write the price that your volume comes to");
            } else if units::gigabytes(&tier.from.value.0).is_ok_and(|from| from <= tiers[i].from_gb) {
                spec.error(&tier.from, &key, "it does not begin above the one before", "write tiers by rising volume");
            }
            let from_gb = spec.read(&tier.from, units::gigabytes, &format!("{key}.from"));
            tiers.push(Tier { from_gb, per_gb: spec.read(&tier.price, units::money, &format!("{key}.price")) });
        }
        if raw.source.value.trim().is_empty() {
            spec.error(&raw.source, &format!("{item}.source"), "it is empty", "name the page or the contract");
        }
        let (provider, source) = (doc.name.value.clone(), raw.source.value.clone());
        let date = spec.read(&raw.date, units::day, &format!("{item}.date"));
        Some(TariffRow { provider, item, unit, tiers, source, date, unverified: raw.unverified })
    })
}
