//! The canonical encoding of a fleet, whose hash is its revision.
//!
//! **This encoding is a stored format, and must never change for an existing configuration.** Every server computes the
//! revision again from the stored documents, and compares it with one that another release may have written or sent:
//!
//! - A follower publishes the committed plan only if the plan names its own revision. With another hash, it would have
//!   no routes to serve while an older server leads.
//! - A server discards a prober's report unless it knows the revision of the target list, which any server may have sent.
//! - Cells are upgraded one at a time, and their shared head names one revision for all of them.
//! - Decisions, rollouts and backups name revisions, and the journal's hash chain forbids rewriting them.
//!
//! `tests/revisions.rs` pins it. Strings and lists are length-prefixed so that the encoding is unambiguous.
//!
//! The encoding has two parts. This file writes a fixed set of keys in binary, because any addition would change every
//! fleet's revision. All other keys are hashed as text, which the module `facts` provides as each object's `text_keys`,
//! so a new key needs no edit here.
//!
//! For diffs, `facts` shows some structs, such as a route, as one line of text that is not hashed. A field that was
//! added only to that line would not change the revision. Such structs are therefore destructured exhaustively here,
//! so that a new field fails to compile as a reminder to give it a text key.

use crate::facts::{Object, objects};
use tidegate_domain::{
    Area, Budget, CheckKind, Class, ClassMatch, ClientGroup, Demand, Economics, Endpoint, Fleet, FreezeWindow,
    HealthCheck, InstancePool, Listener, Permitted, PriceTier, Provider, ProviderApi, ReferenceHost, Region, Revision,
    Route, SafetyRules, Service, Tariff, UserPath, Vantage, Workload,
};

/// The first number of the encoding. It is hashed too, so it must not change.
const VERSION: u64 = 1;
/// Encodes a route's omitted `timeout`. Stored revisions have the same number for a stated `15s`, so only
/// [`Fleet::has_same_configuration`] tells the two apart.
const OMITTED_TIMEOUT_MS: u64 = 15_000;

/// SHA-256 of the canonical encoding, excluding the revision itself.
pub(crate) fn revision(fleet: &Fleet) -> Revision {
    let mut out = CanonicalEncoder(Vec::with_capacity(4096));
    out.number(VERSION);
    fleet_into(fleet, &mut out);
    // An object without text keys adds nothing, so a new key leaves the revisions of fleets that do not set it
    // unchanged.
    for object in objects(fleet).iter().filter(|object| !object.text_keys.is_empty()) {
        text_keys_into(object, &mut out);
    }
    // Reports are indexed by the sample, so programs that choose different ones must not agree on the revision.
    if fleet.probing.has_sweep() {
        out.text("sample");
        out.list(&fleet.probing.sample, |out, endpoint| out.number(endpoint.0));
    }
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &out.0);
    let mut bytes = [0_u8; 32];
    bytes.copy_from_slice(digest.as_ref());
    Revision(bytes)
}

struct CanonicalEncoder(Vec<u8>);
impl CanonicalEncoder {
    fn number(&mut self, n: impl Into<u64>) {
        self.0.extend_from_slice(&n.into().to_be_bytes());
    }
    fn wide_number(&mut self, n: i128) {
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
    fn optional<T>(&mut self, item: Option<&T>, each: impl FnOnce(&mut Self, &T)) {
        self.number(u64::from(item.is_some()));
        if let Some(item) = item {
            each(self, item);
        }
    }
}

fn fleet_into(fleet: &Fleet, out: &mut CanonicalEncoder) {
    let Fleet {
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
        ..
    } = fleet;
    out.list(providers, |out, Provider { name, .. }| out.text(name.as_str()));
    out.list(areas, |out, Area { name, rings, .. }| {
        out.text(name.as_str());
        out.list(rings, |out, ring| out.list(ring, |out, a| out.number(a.0)));
    });
    out.list(regions, region);
    out.list(services, service);
    out.list(classes, class);
    out.list(endpoints, |out, Endpoint { name, service, region, host, port, .. }| {
        out.text(name.as_str());
        out.number(service.0);
        out.number(region.0);
        out.text(host);
        out.number(*port);
    });
    out.list(vantages, |out, Vantage { name, region, gossip, .. }| {
        out.text(name.as_str());
        out.number(region.0);
        out.text(gossip);
    });
    out.list(references, |out, ReferenceHost { name, address, network, .. }| {
        out.text(name.as_str());
        out.text(address);
        out.text(network.as_str());
    });
    out.list(groups, |out, ClientGroup { name, area, jurisdiction, .. }| {
        out.text(name.as_str());
        out.number(area.0);
        out.text(jurisdiction.as_str());
    });
    rules_into(rules, out);
    optional_parts_into(services, apis, economics.as_ref(), out);
}

/// Appends provider APIs, user paths and economics, in that order. Absent parts at the end are left out, so that fleets
/// without them keep their revisions. An empty list is still written if a later part follows, because that part could
/// otherwise be mistaken for it.
fn optional_parts_into(
    services: &[Service],
    apis: &[ProviderApi],
    economics: Option<&Economics>,
    out: &mut CanonicalEncoder,
) {
    let user_paths: Vec<(usize, &UserPath)> =
        services.iter().enumerate().filter_map(|(i, s)| Some((i, s.check.user_path.as_ref()?))).collect();
    if !apis.is_empty() || !user_paths.is_empty() || economics.is_some() {
        out.list(apis, |out, ProviderApi { provider, host, port, check }| {
            out.number(provider.0);
            out.text(host);
            out.number(*port);
            check_into(check, out);
        });
    }
    if !user_paths.is_empty() || economics.is_some() {
        out.list(&user_paths, |out, (service, user_path)| {
            out.number(*service as u64);
            user_path_into(user_path, out);
        });
    }
    if let Some(economics) = economics {
        economics_into(economics, out);
    }
}

fn text_keys_into(object: &Object, out: &mut CanonicalEncoder) {
    out.text(&object.name);
    out.list(&Vec::from_iter(&object.text_keys), |out, (key, value)| {
        out.text(key);
        out.text(value);
    });
}

fn economics_into(economics: &Economics, out: &mut CanonicalEncoder) {
    let Economics { tick, hour, carbon_price, carbon_method, pools, tariffs, workloads, budgets, .. } = economics;
    out.number(tick.0);
    out.number(hour.0);
    out.wide_number(carbon_price.0);
    out.text(carbon_method.as_str());
    out.list(pools, |out, InstancePool { region, list_price, spot_share, spare, watts, carbon, .. }| {
        out.number(region.0);
        out.wide_number(list_price.0);
        out.number(spot_share.get());
        out.number(spare.get());
        out.number(*watts);
        out.optional(carbon.as_ref(), |out, mg| out.number(*mg));
    });
    out.list(tariffs, tariff);
    out.list(workloads, workload);
    out.list(budgets, |out, Budget { service, moves, total, .. }| {
        out.number(service.0);
        for limit in [moves, total] {
            out.optional(limit.as_ref(), |out, limit| out.wide_number(limit.0));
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
        ..
    } = tariff;
    out.number(provider.0);
    out.list(internet, |out, PriceTier { from_gb, per_gb }| {
        out.number(*from_gb);
        out.wide_number(per_gb.0);
    });
    out.number(*base_gb);
    for price in [same_area, other_area, nat_per_gb, nat_hourly, dns_per_million, address_hourly, snapshot_per_gb] {
        out.wide_number(price.0);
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
        ..
    } = workload;
    out.number(class.0);
    for number in [per_instance.0, *response_bytes, *nat_bytes, *volume, *replication_bytes, overlap.0] {
        out.number(number);
    }
    out.number(*single_site);
    out.number(*behind_nat);
    out.number(dns_share.get());
    out.number(*addresses);
    out.list(replicas, |out, region| out.number(region.0));
    out.number(replication_cpu.get());
    out.wide_number(latency_price.0);
    for limit in [rtt_max, rtt_mean_max] {
        out.optional(limit.as_ref(), |out, limit| out.number(limit.0));
    }
}

fn user_path_into(user_path: &UserPath, out: &mut CanonicalEncoder) {
    let UserPath { path, tls, host, header, interval, timeout } = user_path;
    out.text(path);
    out.number(u64::from(*tls));
    out.optional(host.as_ref(), |out, h| out.text(h));
    out.optional(header.as_ref(), |out, (name, value)| {
        out.text(name);
        out.text(value);
    });
    out.number(interval.0);
    out.number(timeout.0);
}

fn region(out: &mut CanonicalEncoder, region: &Region) {
    let Region {
        name,
        provider,
        jurisdiction,
        area,
        zone,
        capacity,
        safe_utilisation,
        cost_per_million,
        vantage_only,
        ..
    } = region;
    out.text(&name.to_string());
    out.number(provider.0);
    out.text(jurisdiction.as_str());
    out.number(area.0);
    out.optional(zone.as_ref(), |out, z| out.text(z.as_str()));
    out.number(capacity.0);
    out.number(safe_utilisation.get());
    out.wide_number(cost_per_million.0);
    out.number(u64::from(*vantage_only));
}

fn service(out: &mut CanonicalEncoder, service: &Service) {
    let Service { name, listener, domains, routes, classes, unmatched, check, .. } = service;
    let Listener { name: listener, address, port, settings: _ } = listener;
    out.text(name.as_str());
    out.text(listener.as_str());
    out.text(address);
    out.number(*port);
    out.list(domains, |out, d| out.text(d));
    out.list(routes, |out, Route { prefix, timeout, per_try_timeout, retries, options }| {
        out.text(prefix);
        let is_omitted = options.response_headers_timeout.is_some();
        out.number(if is_omitted { OMITTED_TIMEOUT_MS } else { timeout.0 });
        out.number(per_try_timeout.0);
        out.number(*retries);
    });
    out.list(classes, |out, c| out.number(c.0));
    out.optional(unmatched.as_ref(), |out, c| out.number(c.0));
    check_into(check, out);
}

fn check_into(check: &HealthCheck, out: &mut CanonicalEncoder) {
    // `user_path` is encoded separately: services have one, provider APIs do not. `options` are text keys.
    let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path: _, options: _ } = check;
    match kind {
        CheckKind::Tcp => out.number(0_u64),
        CheckKind::Http { path, tls, host } => {
            out.number(1_u64);
            out.text(path);
            out.number(u64::from(*tls));
            out.optional(host.as_ref(), |out, h| out.text(h));
        }
        CheckKind::Grpc { service, tls, host } => {
            out.number(2_u64);
            out.text(service);
            out.number(u64::from(*tls));
            out.optional(host.as_ref(), |out, h| out.text(h));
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
        ..
    } = class;
    out.text(name.as_str());
    out.number(service.0);
    match permitted {
        Permitted::Anywhere => out.number(0_u64),
        Permitted::Only(set) => {
            out.number(1_u64);
            let set: Vec<_> = set.iter().collect();
            out.list(&set, |out, j| out.text(j.as_str()));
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
        ClassMatch::PathPrefix(prefix) => {
            out.number(2_u64);
            out.text(prefix);
        }
        ClassMatch::ClientCertificate(name) => {
            out.number(3_u64);
            out.text(name);
        }
        ClassMatch::Claim { parents, name, value, in_array: false } if parents.is_empty() => {
            out.number(4_u64);
            out.text(name);
            out.text(value);
        }
        ClassMatch::All => out.number(5_u64),
        ClassMatch::Claim { parents, name, value, in_array } => {
            out.number(6_u64);
            out.list(parents, |out, parent| out.text(parent));
            out.text(name);
            out.text(value);
            out.number(*in_array);
        }
    }
    out.number(u64::from(*client_can_set));
    out.number(*priority);
    out.list(demand, |out, Demand { group, load }| {
        out.number(group.0);
        out.number(load.0);
    });
    out.number(provider_share_max.get());
    out.wide_number(migration_cost.0);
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
        ..
    } = rules;
    out.number(*min_serving_regions);
    out.number(share_cap.get());
    for time in [settle, min_dwell, report_max_age, mass_failure_window, unknown_alarm, up_after] {
        out.number(time.0);
    }
    out.number(economic_margin.get());
    out.list(freeze, |out, FreezeWindow { from, until, reason }| {
        out.wide_number(i128::from(from.0));
        out.wide_number(i128::from(until.0));
        out.text(reason);
    });
}
