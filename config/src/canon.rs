//! The canonical encoding of a fleet, and its hash. Every struct is destructured exhaustively so that no new field is
//! missed. Strings and lists are length-prefixed so that the encoding is unambiguous.

use tidegate_domain::{
    Area, Budget, CheckKind, Class, ClassMatch, ClientGroup, Demand, Economics, Endpoint, Fleet, FreezeWindow,
    HealthCheck, InstancePool, Listener, Permitted, PriceTier, Provider, ProviderApi, ReferenceHost, Region, Revision,
    Route, SafetyRules, Service, Tariff, UserPath, Vantage, Workload,
};

/// Encoding version. Increase it with any change to the encoding, which changes every revision.
const VERSION: u64 = 1;

/// SHA-256 of the canonical encoding, excluding the revision itself.
pub(crate) fn revision(fleet: &Fleet) -> Revision {
    let mut out = CanonicalEncoder(Vec::with_capacity(4096));
    out.number(VERSION);
    fleet_into(fleet, &mut out);
    kubernetes_into(fleet, &mut out);
    let digest = ring::digest::digest(&ring::digest::SHA256, &out.0);
    let mut bytes = [0_u8; 32];
    bytes.copy_from_slice(digest.as_ref());
    Revision(bytes)
}

struct CanonicalEncoder(Vec<u8>);
impl CanonicalEncoder {
    fn number(&mut self, n: impl Into<u64>) {
        self.0.extend_from_slice(&n.into().to_be_bytes());
    }
    fn big(&mut self, n: i128) {
        self.0.extend_from_slice(&n.to_be_bytes());
    }
    fn text(&mut self, text: &str) {
        self.number(text.len() as u64);
        self.0.extend_from_slice(text.as_bytes());
    }
    fn list<T>(&mut self, items: &[T], mut each: impl FnMut(&mut Self, &T)) {
        self.number(items.len() as u64);
        for item in items {
            each(self, item);
        }
    }
    fn maybe<T>(&mut self, item: Option<&T>, each: impl FnOnce(&mut Self, &T)) {
        self.number(u64::from(item.is_some()));
        if let Some(item) = item {
            each(self, item);
        }
    }
}

fn fleet_into(fleet: &Fleet, out: &mut CanonicalEncoder) {
    let Fleet {
        revision: _,
        providers,
        areas,
        regions,
        services,
        classes,
        endpoints,
        vantages,
        references,
        groups,
        rules,
        apis,
        economics,
        kubernetes: _,
    } = fleet;
    out.list(providers, |o, Provider { name }| o.text(name.as_str()));
    out.list(areas, |o, Area { name, rings }| {
        o.text(name.as_str());
        o.list(rings, |o, ring| o.list(ring, |o, a| o.number(a.0)));
    });
    out.list(regions, region);
    out.list(services, service);
    out.list(classes, class);
    out.list(endpoints, |o, Endpoint { name, service, region, host, port }| {
        o.text(name.as_str());
        o.number(service.0);
        o.number(region.0);
        o.text(host);
        o.number(*port);
    });
    out.list(vantages, |o, Vantage { name, region, gossip }| {
        o.text(name.as_str());
        o.number(region.0);
        o.text(gossip);
    });
    out.list(references, |o, ReferenceHost { name, address, network }| {
        o.text(name.as_str());
        o.text(address);
        o.text(network.as_str());
    });
    out.list(groups, |o, ClientGroup { name, area, jurisdiction }| {
        o.text(name.as_str());
        o.number(area.0);
        o.text(jurisdiction.as_str());
    });
    rules_into(rules, out);
    // Appended last and only if present, so that fleets without these keep their revisions. Everything before is
    // self-delimiting.
    let user_paths: Vec<(usize, &UserPath)> =
        services.iter().enumerate().filter_map(|(i, s)| Some((i, s.check.user_path.as_ref()?))).collect();
    if !apis.is_empty() || !user_paths.is_empty() || economics.is_some() {
        out.list(apis, |o, ProviderApi { provider, host, port, check }| {
            o.number(provider.0);
            o.text(host);
            o.number(*port);
            check_into(check, o);
        });
    }
    if !user_paths.is_empty() || economics.is_some() {
        out.list(&user_paths, |o, (service, user_path)| {
            o.number(*service as u64);
            user_path_into(user_path, o);
        });
    }
    if let Some(economics) = economics {
        economics_into(economics, out);
    }
}

/// Adds nothing for a fleet without clusters, so its revision is unchanged.
fn kubernetes_into(fleet: &Fleet, out: &mut CanonicalEncoder) {
    for (object, keys) in crate::facts::kubernetes::facts(fleet) {
        out.text(&object);
        out.list(&Vec::from_iter(keys), |o, (key, value)| {
            o.text(key);
            o.text(value);
        });
    }
}

fn economics_into(economics: &Economics, out: &mut CanonicalEncoder) {
    let Economics { tick, hour, carbon_price, carbon_method, pools, tariffs, workloads, budgets } = economics;
    out.number(tick.0);
    out.number(hour.0);
    out.big(carbon_price.0);
    out.text(carbon_method.as_str());
    out.list(pools, |o, InstancePool { region, list_price, spot_share, spare, watts, carbon }| {
        o.number(region.0);
        o.big(list_price.0);
        o.number(spot_share.get());
        o.number(spare.get());
        o.number(*watts);
        o.maybe(carbon.as_ref(), |o, mg| o.number(*mg));
    });
    out.list(tariffs, tariff);
    out.list(workloads, workload);
    out.list(budgets, |o, Budget { service, moves, total }| {
        o.number(service.0);
        for most in [moves, total] {
            o.maybe(most.as_ref(), |o, most| o.big(most.0));
        }
    });
}

fn tariff(out: &mut CanonicalEncoder, tariff: &Tariff) {
    let Tariff {
        provider,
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
    out.number(provider.0);
    out.list(internet, |o, PriceTier { from_gb, per_gb }| {
        o.number(*from_gb);
        o.big(per_gb.0);
    });
    out.number(*base_gb);
    for price in [same_area, other_area, nat_per_gb, nat_hourly, dns_per_million, address_hourly, snapshot_per_gb] {
        out.big(price.0);
    }
}

fn workload(out: &mut CanonicalEncoder, workload: &Workload) {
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
    } = workload;
    out.number(class.0);
    for number in [per_instance.0, *response_bytes, *nat_bytes, *volume, *replication_bytes, overlap.0] {
        out.number(number);
    }
    out.number(*single_site);
    out.number(*behind_nat);
    out.number(dns_share.get());
    out.number(*addresses);
    out.list(replicas, |o, region| o.number(region.0));
    out.number(replication_cpu.get());
    out.big(latency_price.0);
    for most in [rtt_max, rtt_mean_max] {
        out.maybe(most.as_ref(), |o, most| o.number(most.0));
    }
}

fn user_path_into(user_path: &UserPath, out: &mut CanonicalEncoder) {
    let UserPath { path, tls, host, header, interval, timeout } = user_path;
    out.text(path);
    out.number(u64::from(*tls));
    out.maybe(host.as_ref(), |o, h| o.text(h));
    out.maybe(header.as_ref(), |o, (name, value)| {
        o.text(name);
        o.text(value);
    });
    out.number(interval.0);
    out.number(timeout.0);
}

fn region(out: &mut CanonicalEncoder, region: &Region) {
    let Region { name, provider, jurisdiction, area, zone, capacity, safe_utilisation, cost_per_million, vantage_only } =
        region;
    out.text(&name.to_string());
    out.number(provider.0);
    out.text(jurisdiction.as_str());
    out.number(area.0);
    out.maybe(zone.as_ref(), |o, z| o.text(z.as_str()));
    out.number(capacity.0);
    out.number(safe_utilisation.get());
    out.big(cost_per_million.0);
    out.number(u64::from(*vantage_only));
}

fn service(out: &mut CanonicalEncoder, service: &Service) {
    let Service { name, listener, domains, routes, classes, unmatched, check } = service;
    let Listener { name: listener, address, port } = listener;
    out.text(name.as_str());
    out.text(listener.as_str());
    out.text(address);
    out.number(*port);
    out.list(domains, |o, d| o.text(d));
    out.list(routes, |o, Route { prefix, timeout, per_try_timeout, retries }| {
        o.text(prefix);
        o.number(timeout.0);
        o.number(per_try_timeout.0);
        o.number(*retries);
    });
    out.list(classes, |o, c| o.number(c.0));
    out.maybe(unmatched.as_ref(), |o, c| o.number(c.0));
    check_into(check, out);
}

fn check_into(check: &HealthCheck, out: &mut CanonicalEncoder) {
    // `user_path` is encoded separately: services have one, provider APIs do not.
    let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path: _ } = check;
    match kind {
        CheckKind::Tcp => out.number(0_u64),
        CheckKind::Http { path, tls, host } => {
            out.number(1_u64);
            out.text(path);
            out.number(u64::from(*tls));
            out.maybe(host.as_ref(), |o, h| o.text(h));
        }
        CheckKind::Grpc { service, tls, host } => {
            out.number(2_u64);
            out.text(service);
            out.number(u64::from(*tls));
            out.maybe(host.as_ref(), |o, h| o.text(h));
        }
    }
    out.number(interval.0);
    out.number(timeout.0);
    out.number(*unhealthy_after);
    out.number(*healthy_after);
}

fn class(out: &mut CanonicalEncoder, class: &Class) {
    let Class {
        name,
        service,
        permitted,
        matched_by,
        client_can_set,
        priority,
        demand,
        provider_share_max,
        migration_cost,
    } = class;
    out.text(name.as_str());
    out.number(service.0);
    match permitted {
        Permitted::Anywhere => out.number(0_u64),
        Permitted::Only(set) => {
            out.number(1_u64);
            let set: Vec<_> = set.iter().collect();
            out.list(&set, |o, j| o.text(j.as_str()));
        }
    }
    match matched_by {
        ClassMatch::Header { name, value } => {
            out.number(0_u64);
            out.text(name);
            out.text(value);
        }
        ClassMatch::Host(host) => {
            out.number(1_u64);
            out.text(host);
        }
    }
    out.number(u64::from(*client_can_set));
    out.number(*priority);
    out.list(demand, |o, Demand { group, load }| {
        o.number(group.0);
        o.number(load.0);
    });
    out.number(provider_share_max.get());
    out.big(migration_cost.0);
}

fn rules_into(rules: &SafetyRules, out: &mut CanonicalEncoder) {
    let SafetyRules {
        min_serving_regions,
        share_cap,
        settle,
        min_dwell,
        report_max_age,
        mass_failure_window,
        unknown_alarm,
        up_after,
        economic_margin,
        freeze,
    } = rules;
    out.number(*min_serving_regions);
    out.number(share_cap.get());
    for time in [settle, min_dwell, report_max_age, mass_failure_window, unknown_alarm, up_after] {
        out.number(time.0);
    }
    out.number(economic_margin.get());
    out.list(freeze, |o, FreezeWindow { from, until, reason }| {
        o.big(i128::from(from.0));
        o.big(i128::from(until.0));
        o.text(reason);
    });
}
