//! Values of the records with their edges and DNS names filled in.

use super::Draw;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tidegate_domain::*;

impl Draw {
    fn address(&mut self) -> IpAddr {
        if self.bit() { Ipv4Addr::from(self.u32()).into() } else { Ipv6Addr::from(u128::from(self.u64())).into() }
    }
    fn public_address(&mut self) -> PublicAddress {
        let location = match self.bit() {
            true => EdgeLocation::Hostname(self.text()),
            false => EdgeLocation::Addresses(vec![self.address(), self.address()]),
        };
        PublicAddress { location, port: self.u16(), check: self.check() }
    }
    fn edge(&mut self) -> Edge {
        Edge {
            group: self.name(),
            area: AreaIx(0),
            jurisdiction: self.country(),
            region: self.some(|_| RegionIx(0)),
            public: self.some(Draw::public_address),
            demand: self.list(|d| ClassDemand { class: ClassIx(0), load: MilliRps(d.u64()) }),
        }
    }
    fn dns_name(&mut self) -> DnsName {
        let tier = |edge, weight| vec![EdgeWeight { edge: EdgeIx(edge), weight }];
        DnsName {
            name: self.text(),
            host: self.text(),
            ttl: self.millis(),
            classes: vec![ClassIx(0)],
            lists_classes: self.bit(),
            provider_delay: None,
            probe: Default::default(),
            tiers: vec![tier(1, self.u32()), tier(0, self.u32())],
        }
    }
    fn dns_zone(&mut self) -> DnsZone {
        let server = DnsServer {
            name: self.name(),
            host: self.text(),
            addresses: self.list(Draw::address),
            region: self.some(|_| RegionIx(0)),
        };
        let locations =
            AreaLocations { area: AreaIx(0), continents: self.list(Draw::text), countries: self.list(Draw::country) };
        DnsZone { name: self.text(), hostmaster: self.text(), servers: vec![server], geography: vec![locations] }
    }
    /// A fleet with one area, region, class, name and zone, and two edges.
    pub(crate) fn edge_fleet(&mut self) -> Fleet {
        let ingress = Ingress {
            edges: vec![self.edge(), self.edge()],
            names: vec![self.dns_name()],
            zones: vec![self.dns_zone()],
        };
        let region = Region {
            name: self.region_name(),
            provider: ProviderIx(0),
            jurisdiction: self.country(),
            area: AreaIx(0),
            zone: None,
            capacity: MilliRps(0),
            safe_utilisation: Bps::FULL,
            cost_per_million: PicoDollars(0),
            vantage_only: true,
            is_estimated: false,
            address_ranges: Vec::new(),
        };
        let mut service = self.service();
        service.listener.settings.health_port = self.some(Draw::u16);
        Fleet {
            areas: vec![Area { name: self.name(), rings: Vec::new() }],
            regions: vec![region],
            services: vec![service],
            classes: vec![self.residency_class()],
            ingress,
            ..Fleet::default()
        }
    }

    fn edge_share(&mut self) -> EdgeShare {
        use EdgeStatus::{Down, Drained, Forbidden, NoRoute, Usable};
        let status = [Usable, NoRoute, Drained, Down, Forbidden][usize::from(self.below(5))];
        EdgeShare { edge: EdgeIx(self.u16()), status, share: self.bps() }
    }
    fn dns_plan(&mut self) -> DnsPlan {
        DnsPlan {
            names: self.list(|d| NamePlan { name: DnsNameIx(d.u16()), edges: d.list(Draw::edge_share) }),
            excluded_targets: self.list(Draw::u32),
            recycling: self.list(|d| EdgeIx(d.u16())),
            demand: self.list(|d| PlannedDemand {
                class: d.class(),
                group: d.group(),
                load: MilliRps(d.u64()),
                inherited: MilliRps(d.u64()),
                earlier: MilliRps(d.u64()),
                earlier_load: MilliRps(d.u64()),
                is_estimate: d.bit(),
            }),
            lockouts: self.list(|d| Lockout {
                name: DnsNameIx(d.u16()),
                sources: d.list(Draw::edge_share),
                receivers: d.list(Draw::edge_share),
                at: d.wall(),
                before: MilliRps(d.u64()),
                after: MilliRps(d.u64()),
            }),
        }
    }
    fn edge_state(&mut self) -> EdgeState {
        EdgeState {
            targets: self.list(|d| EndpointHealth {
                health: d.health(),
                since: d.mono(),
                healthy_since: d.some(Draw::mono),
                recoveries: 0,
            }),
            steps: self.list(|d| NameStep { name: DnsNameIx(d.u16()), at: d.mono() }),
        }
    }
    fn edge_verdict(&mut self) -> EdgeVerdict {
        EdgeVerdict {
            edge: EdgeIx(self.u16()),
            health: self.health(),
            since: self.mono(),
            eligible: self.u16(),
            agreeing: self.u16(),
            votes: self.verdict().votes,
        }
    }
    pub(crate) fn edge_output(&mut self) -> CycleOutput {
        let plan = Plan { dns: self.dns_plan(), ..Plan::default() };
        let state = PlannerState { plan: Some(plan), edges: self.edge_state(), ..PlannerState::default() };
        let alarms = vec![
            Alarm::EdgeDown { edge: EdgeIx(self.u16()) },
            Alarm::NameFailsOpen { name: DnsNameIx(self.u16()) },
            Alarm::NameForbidden { name: DnsNameIx(self.u16()) },
        ];
        let name_waits = self.list(|d| NameWait { name: DnsNameIx(d.u16()), reason: d.reason() });
        let report = CycleReport { alarms, name_waits, ..CycleReport::default() };
        CycleOutput { state, verdicts: Vec::new(), edge_verdicts: self.list(Draw::edge_verdict), report, wake: None }
    }
}
