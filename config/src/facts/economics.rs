//! Describes cost and carbon settings.

use super::{Object, PresentKeys, keys, listed, money, region_names, time};
use tidegate_domain::{Budget, Economics, Fleet, InstancePool, PriceTier, Tariff, Workload};

/// Sorted by name, which is the order in which the revision hashes them.
pub(super) fn objects(economics: &Economics, fleet: &Fleet) -> Vec<Object> {
    let Economics { tick, hour, carbon_price, carbon_method, pools, tariffs, workloads, budgets, payback_window } =
        economics;
    let binary_keys = keys([
        ("tick", time(*tick)),
        ("hour", time(*hour)),
        ("carbonPrice", money(*carbon_price)),
        ("carbonMethod", carbon_method.as_str().to_owned()),
    ]);
    let mut set = PresentKeys::default();
    set.time("paybackWindow", *payback_window);
    let mut all = vec![Object { name: "Economics".to_owned(), binary_keys, text_keys: set.keys }];
    for InstancePool { region, list_price, spot_share, spare, watts, carbon } in pools {
        let values = keys([
            ("listPrice", money(*list_price)),
            ("spotShare", spot_share.to_string()),
            ("spare", spare.to_string()),
            ("power", format!("{watts} W")),
            ("carbon", or_none(*carbon, intensity)),
        ]);
        all.push(Object::binary(format!("Pool {}", fleet.regions[region.at()].name), values));
    }
    for Budget { service, moves, total } in budgets {
        let values = keys([("moves", or_none(*moves, money)), ("total", or_none(*total, money))]);
        all.push(Object::binary(format!("Budget {}", fleet.services[service.at()].name), values));
    }
    all.extend(tariffs.iter().map(|t| tariff(t, fleet)));
    all.extend(workloads.iter().map(|w| workload(w, fleet)));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

fn tariff(tariff: &Tariff, fleet: &Fleet) -> Object {
    let Tariff {
        provider,
        region,
        to_regions,
        between_zones,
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
    let binary_keys = keys([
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
    let region = region.map(|region| &fleet.regions[region.at()].name);
    let mut set = PresentKeys::default();
    set.value("region", region).value("betweenZones", between_zones.map(money));
    for (to, price) in to_regions {
        set.value(&format!("toRegion.{}", fleet.regions[to.at()].name), Some(money(*price)));
    }
    let name = match region {
        Some(region) => format!("Tariff {region}"),
        None => format!("Tariff {}", fleet.providers[provider.at()].name),
    };
    Object { name, binary_keys, text_keys: set.keys }
}

fn workload(workload: &Workload, fleet: &Fleet) -> Object {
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
        zone_bytes,
        carbon_ceiling,
    } = workload;
    let binary_keys = keys([
        ("perInstance", per_instance.to_string()),
        ("oneSite", single_site.to_string()),
        ("response", size(*response_bytes)),
        ("nat", size(*nat_bytes)),
        ("behindNat", behind_nat.to_string()),
        ("dnsShare", dns_share.to_string()),
        ("addresses", addresses.to_string()),
        ("volume", size(*volume)),
        ("replicationPerHour", size(*replication_bytes)),
        ("replicas", format!("[{}]", region_names(replicas, fleet))),
        ("replicationCpu", replication_cpu.to_string()),
        ("overlap", time(*overlap)),
        ("latencyPrice", money(*latency_price)),
        ("rttMax", or_none(*rtt_max, time)),
        ("rttMeanMax", or_none(*rtt_mean_max, time)),
    ]);
    let mut set = PresentKeys::default();
    set.value("betweenZones", (*zone_bytes > 0).then(|| size(*zone_bytes)));
    set.value("carbonCeiling", carbon_ceiling.map(intensity));
    Object { name: format!("Workload {}", fleet.class_name(*class)), binary_keys, text_keys: set.keys }
}

fn or_none<T>(value: Option<T>, format_value: impl Fn(T) -> String) -> String {
    value.map_or_else(|| "none".to_owned(), format_value)
}

fn intensity(mg: u64) -> String {
    format!("{}.{:03} g/kWh", mg / 1_000, mg % 1_000)
}

/// Formats a size in the largest unit that divides it evenly.
fn size(bytes: u64) -> String {
    // Each unit is 2¹⁰ times the one before, so every ten trailing zero bits allow one step up.
    let steps = (bytes.max(1).trailing_zeros() / 10).min(4);
    format!("{} {}", bytes >> (10 * steps), ["B", "KB", "MB", "GB", "TB"][steps as usize])
}
