//! Builds the wire form of a table from a fleet and its plan.

use super::FORMAT;
use tidegate_domain::{
    AreaLocations, CheckKind, DnsNameIx, DnsServer, DnsZone, EdgeIx, EdgeLocation, EdgeStatus, Fleet, Plan,
    PublicAddress,
};
use tidegate_proto::v1;

/// The table of the instance named `server`, with its term and generation left at zero.
///
/// `fleet` must be [restricted](Fleet::restricted). An edge that it forbids for a name is left out of that name,
/// whatever the plan holds (I6). An edge that no name may use is left out of the table.
#[must_use]
pub fn build(fleet: &Fleet, plan: &Plan, server: &str) -> v1::DnsTable {
    let mut builder = Builder { fleet, plan, edges: Vec::new() };
    let is_served = |zone: &&DnsZone| zone.servers.iter().any(|listed| listed.name.as_str() == server);
    let zones = fleet.ingress.zones.iter().filter(is_served).map(|zone| builder.zone(zone)).collect();
    v1::DnsTable { format: FORMAT, server: server.to_owned(), term: 0, generation: 0, zones, edges: builder.edges }
}

struct Builder<'a> {
    fleet: &'a Fleet,
    plan: &'a Plan,
    /// The edges that the names built so far refer to.
    edges: Vec<v1::DnsTableEdge>,
}

impl Builder<'_> {
    fn zone(&mut self, zone: &DnsZone) -> v1::DnsTableZone {
        let fleet = self.fleet;
        let mut names = Vec::new();
        for (index, name) in fleet.ingress.names.iter().enumerate() {
            if zone.contains(&name.name) {
                names.push(self.name(index.into()));
            }
        }
        v1::DnsTableZone {
            name: zone.name.clone(),
            hostmaster: zone.hostmaster.clone(),
            name_servers: zone.servers.iter().map(name_server).collect(),
            names,
            geography: zone.geography.iter().map(|locations| area(fleet, locations)).collect(),
        }
    }

    fn name(&mut self, index: DnsNameIx) -> v1::DnsTableName {
        let fleet = self.fleet;
        let plan = self.plan;
        let name = &fleet.ingress.names[index.at()];
        let mut members = Vec::new();
        let mut uses_cname = false;
        for (tier, weights) in name.tiers.iter().enumerate() {
            for listed in weights {
                let Some(public) = &fleet.ingress.edges[listed.edge.at()].public else { continue };
                // Forbidden edges count here, so that a deny does not change the type of the name's records.
                uses_cname |= matches!(public.location, EdgeLocation::Hostname(_));
                if !fleet.is_eligible(index, listed.edge) {
                    continue;
                }
                let planned = plan.dns.name(index).and_then(|planned| planned.edge(listed.edge));
                let status = match planned.map_or(EdgeStatus::Usable, |planned| planned.status) {
                    EdgeStatus::Usable => v1::DnsTableStatus::Usable,
                    EdgeStatus::NoRoute => v1::DnsTableStatus::NoRoute,
                    EdgeStatus::Drained => v1::DnsTableStatus::Drained,
                    EdgeStatus::Down => v1::DnsTableStatus::Down,
                    EdgeStatus::Forbidden => continue,
                };
                members.push(v1::DnsTableMember {
                    edge: self.position(listed.edge, public) as u32,
                    tier: tier as u32,
                    weight: listed.weight,
                    share: planned.map_or(0, |planned| u32::from(planned.share.get())),
                    status: status.into(),
                });
            }
        }
        v1::DnsTableName { name: name.name.clone(), ttl_seconds: (name.ttl.0 / 1000) as u32, uses_cname, members }
    }

    /// The position of the edge in the table, to which it is added on first use.
    fn position(&mut self, index: EdgeIx, public: &PublicAddress) -> usize {
        let fleet = self.fleet;
        let edge = &fleet.ingress.edges[index.at()];
        if let Some(position) = self.edges.iter().position(|known| known.group == edge.group.as_str()) {
            return position;
        }
        let mut targets = Vec::new();
        for (target, host) in fleet.ingress.target_range(index).zip(public.location.hosts()) {
            let excluded = self.plan.dns.excluded_targets.contains(&(target as u32));
            targets.push(v1::DnsTableTarget { host, excluded });
        }
        self.edges.push(v1::DnsTableEdge {
            group: edge.group.to_string(),
            area: fleet.areas[edge.area.at()].name.to_string(),
            targets,
            probe: probe(public),
        });
        self.edges.len() - 1
    }
}

fn probe(public: &PublicAddress) -> Option<v1::DnsTableProbe> {
    let check = &public.check;
    let CheckKind::Http { path, tls, host } = &check.kind else { return None };
    Some(v1::DnsTableProbe {
        port: u32::from(public.port),
        path: path.clone(),
        tls: *tls,
        host: host.clone().unwrap_or_default(),
        interval_ms: check.interval.0 as u32,
        timeout_ms: check.timeout.0 as u32,
        unhealthy_after: u32::from(check.unhealthy_after),
        healthy_after: u32::from(check.healthy_after),
    })
}

fn name_server(server: &DnsServer) -> v1::DnsTableNameServer {
    let addresses = server.addresses.iter().map(ToString::to_string).collect();
    v1::DnsTableNameServer { host: server.host.clone(), addresses }
}

fn area(fleet: &Fleet, locations: &AreaLocations) -> v1::DnsTableArea {
    v1::DnsTableArea {
        area: fleet.areas[locations.area.at()].name.to_string(),
        continents: locations.continents.clone(),
        countries: locations.countries.iter().map(ToString::to_string).collect(),
    }
}
