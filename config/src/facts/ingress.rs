//! Writes edges, DNS names and zones as key/value texts. The revision hashes these texts, so they must not change.

use super::{Keys, Object, PresentKeys, check_summary, listed};
use tidegate_domain::{
    AreaLocations, DnsName, DnsServer, DnsZone, Edge, EdgeLocation, EdgeWeight, EntryProbe, Fleet, HealthCheck,
    PublicAddress,
};

/// The keys that an edge adds to its client group.
pub(super) fn edge(edge: &Edge, fleet: &Fleet) -> Keys {
    // The ignored fields are copies of keys of the group and of the classes.
    let Edge { group: _, area: _, jurisdiction: _, demand: _, region, public } = edge;
    let mut set = PresentKeys::default();
    set.value("region", region.map(|region| &fleet.regions[region.at()].name));
    if let Some(PublicAddress { location, port, check }) = public {
        match location {
            EdgeLocation::Addresses(addresses) => set.list("addresses", addresses),
            EdgeLocation::Hostname(hostname) => set.value("hostname", Some(hostname)),
        };
        let HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path: _, options: _ } = check;
        set.value("probe", Some(check_summary(kind)));
        set.under("probe").value("port", Some(port));
        set.time("interval", Some(*interval)).time("timeout", Some(*timeout));
        set.value("unhealthyAfter", Some(unhealthy_after)).value("healthyAfter", Some(healthy_after));
    }
    set.keys
}

pub(super) fn name(name: &DnsName, fleet: &Fleet) -> Object {
    let DnsName { name, host, ttl, classes, lists_classes, tiers, provider_delay, probe } = name;
    let member =
        |EdgeWeight { edge, weight }: &EdgeWeight| format!("{}: {weight}", fleet.ingress.edges[edge.at()].group);
    let tier = |tier: &Vec<EdgeWeight>| format!("{{{}}}", listed(tier.iter().map(member)));
    let classes = listed(classes.iter().map(|class| fleet.class_name(*class)));
    let classes = if *lists_classes { classes } else { format!("{classes} (all that the host can select)") };
    let mut set = PresentKeys::default();
    set.value("host", Some(host)).time("ttl", Some(*ttl)).value("classes", Some(classes));
    set.value("groups", Some(listed(tiers.iter().map(tier))));
    set.time("providerDelay", *provider_delay);
    let EntryProbe { host, ca_file, resolver, port } = probe;
    set.under("probe").value("host", host.as_ref()).value("caFile", ca_file.as_ref());
    set.value("resolver", resolver.as_ref()).value("port", *port);
    Object::text(format!("DnsName {name}"), set.keys)
}

pub(super) fn zone(zone: &DnsZone, fleet: &Fleet) -> Object {
    let DnsZone { name, hostmaster, servers, geography } = zone;
    let mut set = PresentKeys::default();
    set.value("hostmaster", Some(hostmaster));
    for DnsServer { name, host, addresses, region } in servers {
        set.under(&format!("servers[{name}]")).value("host", Some(host)).list("addresses", addresses);
        set.value("region", region.map(|region| &fleet.regions[region.at()].name));
    }
    for AreaLocations { area, continents, countries } in geography {
        set.under(&format!("geography[{}]", fleet.areas[area.at()].name));
        set.list("continents", continents).list("countries", countries);
    }
    Object::text(format!("DnsZone {name}"), set.keys)
}
