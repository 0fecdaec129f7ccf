//! Comparison facts for cost and carbon settings.

use super::{Keys, keys, listed, money};
use std::collections::BTreeMap;
use tidegate_domain::{Budget, Economics, Fleet, InstancePool, Millis, PriceTier, Tariff, Workload};

pub(super) fn facts(economics: &Economics, fleet: &Fleet) -> Vec<(String, Keys)> {
    let Economics { tick, hour, carbon_price, carbon_method, pools, tariffs, workloads, budgets, payback_window: _ } =
        economics;
    let general = keys([
        ("tick", time(*tick)),
        ("hour", time(*hour)),
        ("carbonPrice", money(*carbon_price)),
        ("carbonMethod", carbon_method.as_str().to_owned()),
    ]);
    let mut all = vec![("Economics".to_owned(), general)];
    for InstancePool { region, list_price, spot_share, spare, watts, carbon } in pools {
        let values = keys([
            ("listPrice", money(*list_price)),
            ("spotShare", spot_share.to_string()),
            ("spare", spare.to_string()),
            ("power", format!("{watts} W")),
            ("carbon", or_none(*carbon, intensity)),
        ]);
        all.push((format!("Pool {}", fleet.regions[region.at()].name), values));
    }
    for Budget { service, moves, total } in budgets {
        let values = keys([("moves", or_none(*moves, money)), ("total", or_none(*total, money))]);
        all.push((format!("Budget {}", fleet.services[service.at()].name), values));
    }
    all.extend(tariffs.iter().map(|t| tariff(t, fleet)));
    all.extend(workloads.iter().map(|w| workload(w, fleet)));
    let mut optional = optional_facts(fleet);
    all.iter_mut().for_each(|(name, keys)| keys.extend(optional.remove(name).unwrap_or_default()));
    all
}

/// The keys that enter the revision only if they are set, and the names of regional tariffs.
pub(crate) fn optional_facts(fleet: &Fleet) -> BTreeMap<String, Keys> {
    let Some(economics) = &fleet.economics else { return BTreeMap::new() };
    let mut all: BTreeMap<String, Keys> = BTreeMap::new();
    let mut set = |object: &str, key: &str, value: Option<String>| {
        if let Some(value) = value {
            all.entry(object.to_owned()).or_default().insert(key.to_owned(), value);
        }
    };
    set("Economics", "paybackWindow", economics.payback_window.map(time));
    for tariff in &economics.tariffs {
        let name = tariff_name(tariff, fleet);
        set(&name, "region", tariff.region.map(|region| fleet.regions[region.at()].name.to_string()));
        set(&name, "betweenZones", tariff.between_zones.map(money));
        for (to, price) in &tariff.to_regions {
            set(&name, &format!("toRegion.{}", fleet.regions[to.at()].name), Some(money(*price)));
        }
    }
    for workload in &economics.workloads {
        let name = format!("Workload {}", fleet.class_name(workload.class));
        set(&name, "betweenZones", Some(workload.zone_bytes).filter(|bytes| *bytes > 0).map(size));
        set(&name, "carbonCeiling", workload.carbon_ceiling.map(intensity));
    }
    all
}

fn tariff_name(tariff: &Tariff, fleet: &Fleet) -> String {
    match tariff.region {
        Some(region) => format!("Tariff {}", fleet.regions[region.at()].name),
        None => format!("Tariff {}", fleet.providers[tariff.provider.at()].name),
    }
}

fn tariff(tariff: &Tariff, fleet: &Fleet) -> (String, Keys) {
    let Tariff {
        provider: _,
        region: _,
        to_regions: _,
        between_zones: _,
        internet,
        base_gb,
        same_area,
        other_area,
        nat_per_gb,
        nat_hourly,
        dns_per_million,
        address_hourly,
        snapshot_per_gb,
    } = tariff;
    let tier = |PriceTier { from_gb, per_gb }: &PriceTier| format!("{} from {from_gb} GB", money(*per_gb));
    let values = keys([
        ("internet", listed(internet.iter().map(tier))),
        ("baseVolume", format!("{base_gb} GB")),
        ("sameArea", money(*same_area)),
        ("otherArea", money(*other_area)),
        ("nat", money(*nat_per_gb)),
        ("natGateway", money(*nat_hourly)),
        ("dns", money(*dns_per_million)),
        ("address", money(*address_hourly)),
        ("snapshot", money(*snapshot_per_gb)),
    ]);
    (tariff_name(tariff, fleet), values)
}

fn workload(workload: &Workload, fleet: &Fleet) -> (String, Keys) {
    let Workload {
        class,
        per_instance,
        single_site,
        response_bytes,
        nat_bytes,
        behind_nat,
        dns_share,
        addresses,
        volume,
        replication_bytes,
        replicas,
        replication_cpu,
        overlap,
        latency_price,
        rtt_max,
        rtt_mean_max,
        zone_bytes: _,
        carbon_ceiling: _,
    } = workload;
    let values = keys([
        ("perInstance", per_instance.to_string()),
        ("oneSite", single_site.to_string()),
        ("response", size(*response_bytes)),
        ("nat", size(*nat_bytes)),
        ("behindNat", behind_nat.to_string()),
        ("dnsShare", dns_share.to_string()),
        ("addresses", addresses.to_string()),
        ("volume", size(*volume)),
        ("replicationPerHour", size(*replication_bytes)),
        ("replicas", format!("[{}]", listed(replicas.iter().map(|r| &fleet.regions[r.at()].name)))),
        ("replicationCpu", replication_cpu.to_string()),
        ("overlap", time(*overlap)),
        ("latencyPrice", money(*latency_price)),
        ("rttMax", or_none(*rtt_max, time)),
        ("rttMeanMax", or_none(*rtt_mean_max, time)),
    ]);
    (format!("Workload {}", fleet.class_name(*class)), values)
}

fn or_none<T>(value: Option<T>, format_value: impl Fn(T) -> String) -> String {
    value.map_or_else(|| "none".to_owned(), format_value)
}

fn intensity(mg: u64) -> String {
    format!("{}.{:03} g/kWh", mg / 1_000, mg % 1_000)
}

fn time(span: Millis) -> String {
    format!("{} ms", span.0)
}

/// Formats a size in the largest unit that divides it evenly.
fn size(bytes: u64) -> String {
    let steps = (bytes.max(1).trailing_zeros() / 10).min(4);
    format!("{} {}", bytes >> (10 * steps), ["B", "KB", "MB", "GB", "TB"][steps as usize])
}
