//! Every response that a table can give, encoded once for each change of the table or of the probe results.

use crate::choice::{self, Choice, Family, ProbeResults};
use crate::encode::{Sections, wire_name};
use crate::table::{Edge, NameEntry, Table, TableError, Zone, dns_name};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::BTreeMap;
use std::net::IpAddr;
use tidegate_proto::v1::DnsTableArea;

/// The TTL of NS records and of the name servers' addresses.
const NAME_SERVER_TTL: u32 = 3_600;
/// The TTL of negative answers in a zone without names.
const DEFAULT_TTL: u32 = 10;
/// No secondary copies the zone, so the serial and the timers have no effect. A constant serial is the same on all
/// instances, even if they follow different cells. The timers are within the ranges that zone checkers expect.
const SOA_SERIAL: u32 = 1;
const SOA_REFRESH: i32 = 14_400;
const SOA_RETRY: i32 = 3_600;
const SOA_EXPIRE: i32 = 1_209_600;

/// The encoded responses of a table.
#[derive(Debug, Default)]
pub struct Answers {
    /// Every name that exists, in lower-case wire form. That includes the names between a record and its apex.
    nodes: BTreeMap<Vec<u8>, Node>,
    zones: Vec<ZoneAnswers>,
}

#[derive(Debug)]
pub(crate) struct ZoneAnswers {
    /// The SOA record for NODATA and NXDOMAIN.
    pub(crate) negative: Sections,
    pub(crate) areas: Vec<DnsTableArea>,
}

/// The records at one name.
#[derive(Debug, Default)]
struct Node {
    /// Position in `Answers::zones`.
    zone: usize,
    a: Option<Responses>,
    aaaa: Option<Responses>,
    cname: Option<Responses>,
    ns: Option<Responses>,
    soa: Option<Responses>,
}

/// The responses for one name and type.
#[derive(Debug)]
pub(crate) struct Responses {
    anywhere: Draw,
    /// Indexed like the zone's areas. Empty if the response does not depend on the client.
    by_area: Vec<Draw>,
}

/// Responses of which one is drawn by weight. Never empty.
#[derive(Debug)]
struct Draw(Vec<Weighted>);

#[derive(Debug)]
struct Weighted {
    /// The sum of its weight and those before it.
    cumulative: u64,
    sections: Sections,
}

/// The result of looking up a name and type.
#[derive(Debug)]
pub(crate) enum Lookup<'a> {
    Found(&'a ZoneAnswers, &'a Responses),
    NoData(&'a ZoneAnswers),
    NoSuchName(&'a ZoneAnswers),
    OtherZone,
}

impl Answers {
    /// `own` is `None` while the plan of a leader is followed.
    pub fn new(table: &Table, own: Option<&ProbeResults>) -> Result<Self, TableError> {
        let mut answers = Self::default();
        for zone in &table.zones {
            let apex = dns_name(&zone.name)?;
            ZoneEncoder { answers: &mut answers, table, zone, apex, own }.encode()?;
        }
        Ok(answers)
    }

    /// `name` is in lower-case wire form.
    pub(crate) fn lookup(&self, name: &[u8], record_type: RecordType) -> Lookup<'_> {
        if let Some(node) = self.nodes.get(name) {
            let zone = &self.zones[node.zone];
            return node.of_type(record_type).map_or(Lookup::NoData(zone), |found| Lookup::Found(zone, found));
        }
        let mut ancestor = name;
        while let Some(rest) = ancestor.first().and_then(|length| ancestor.get(1 + usize::from(*length)..)) {
            if let Some(node) = self.nodes.get(rest) {
                return Lookup::NoSuchName(&self.zones[node.zone]);
            }
            ancestor = rest;
        }
        Lookup::OtherZone
    }
}

impl Node {
    fn of_type(&self, record_type: RecordType) -> Option<&Responses> {
        let exact = match record_type {
            RecordType::A => &self.a,
            RecordType::AAAA => &self.aaaa,
            RecordType::NS => &self.ns,
            RecordType::SOA => &self.soa,
            // ANY gets a single record set (RFC 8482).
            RecordType::ANY => return [&self.cname, &self.a, &self.aaaa, &self.soa].into_iter().flatten().next(),
            _ => &self.cname,
        };
        exact.as_ref().or(self.cname.as_ref())
    }

    fn of_family(&mut self, family: Family) -> &mut Option<Responses> {
        match family {
            Family::V4 => &mut self.a,
            Family::V6 => &mut self.aaaa,
        }
    }
}

impl Responses {
    fn single(sections: Sections) -> Self {
        Self { anywhere: Draw(vec![Weighted { cumulative: 1, sections }]), by_area: Vec::new() }
    }

    pub(crate) fn depends_on_client(&self) -> bool {
        !self.by_area.is_empty()
    }

    /// Draws a response for a client in `area`. `random` is uniformly distributed.
    pub(crate) fn draw(&self, area: Option<usize>, random: u32) -> &Sections {
        let Draw(options) = area.and_then(|area| self.by_area.get(area)).unwrap_or(&self.anywhere);
        let total = options.last().map_or(1, |last| last.cumulative);
        let point = u64::from(random) % total;
        &options[options.partition_point(|option| option.cumulative <= point)].sections
    }
}

/// Adds one zone to the answers.
struct ZoneEncoder<'a> {
    answers: &'a mut Answers,
    table: &'a Table,
    zone: &'a Zone,
    apex: Name,
    own: Option<&'a ProbeResults>,
}

impl ZoneEncoder<'_> {
    fn encode(mut self) -> Result<(), TableError> {
        let zone = self.zone;
        let soa = self.soa()?;
        self.answers.zones.push(ZoneAnswers { negative: Sections::negative(&soa)?, areas: zone.geography.clone() });
        let apex = self.apex.clone();
        let sections = Sections::positive(&apex, &[soa], &[])?;
        self.node(&apex)?.soa = Some(Responses::single(sections));
        self.add_name_servers()?;
        for entry in &zone.names {
            if entry.uses_cname {
                self.add_cname(entry)?;
            } else {
                self.add_addresses(entry)?;
            }
        }
        Ok(())
    }

    /// The shortest TTL of the zone's names. It applies to the records that they share.
    fn shortest_ttl(&self) -> u32 {
        self.zone.names.iter().map(|entry| entry.ttl_seconds).min().unwrap_or(DEFAULT_TTL)
    }

    fn soa(&self) -> Result<Record, TableError> {
        let primary = dns_name(self.zone.name_servers.first().map_or("", |server| server.host.as_str()))?;
        let hostmaster = dns_name(&self.zone.hostmaster)?;
        let ttl = self.shortest_ttl();
        let soa = SOA::new(primary, hostmaster, SOA_SERIAL, SOA_REFRESH, SOA_RETRY, SOA_EXPIRE, ttl);
        Ok(Record::from_rdata(self.apex.clone(), ttl, RData::SOA(soa)))
    }

    /// Creates the node of a name in the zone. Its ancestors must exist too: NXDOMAIN for one of them would tell a
    /// resolver that nothing below it exists (RFC 8020).
    fn node(&mut self, name: &Name) -> Result<&mut Node, TableError> {
        let zone = self.answers.zones.len() - 1;
        let empty = || Node { zone, ..Node::default() };
        for labels in self.apex.iter().count()..name.iter().count() {
            self.answers.nodes.entry(wire_name(&name.trim_to(labels))?).or_insert_with(empty);
        }
        Ok(self.answers.nodes.entry(wire_name(name)?).or_insert_with(empty))
    }

    fn add_name_servers(&mut self) -> Result<(), TableError> {
        let zone = self.zone;
        let apex = self.apex.clone();
        let mut records = Vec::new();
        let mut glue = Vec::new();
        for server in &zone.name_servers {
            let host = dns_name(&server.host)?;
            records.push(Record::from_rdata(apex.clone(), NAME_SERVER_TTL, RData::NS(NS(host.clone()))));
            if apex.zone_of(&host) {
                glue.extend(address_records(&host, NAME_SERVER_TTL, &server.addresses));
                self.add_host(&host, NAME_SERVER_TTL, &server.addresses)?;
            }
        }
        let sections = Sections::positive(&apex, &records, &glue)?;
        self.node(&apex)?.ns = Some(Responses::single(sections));
        Ok(())
    }

    /// Adds a name whose addresses are the same in every response.
    fn add_host(&mut self, name: &Name, ttl: u32, addresses: &[IpAddr]) -> Result<(), TableError> {
        let node = self.node(name)?;
        for family in [Family::V4, Family::V6] {
            let own: Vec<IpAddr> = addresses.iter().copied().filter(|address| family.includes(*address)).collect();
            if !own.is_empty() {
                let sections = Sections::positive(name, &address_records(name, ttl, &own), &[])?;
                *node.of_family(family) = Some(Responses::single(sections));
            }
        }
        Ok(())
    }

    fn add_addresses(&mut self, entry: &NameEntry) -> Result<(), TableError> {
        let name = dns_name(&entry.name)?;
        let own = self.own;
        let chosen = choice::choose(self.table, entry, own);
        for family in [Family::V4, Family::V6] {
            let narrowed = choice::for_family(self.table, entry, &chosen, family, own);
            let responses = self.responses(entry, &narrowed, |edge| {
                let records = address_records(&name, entry.ttl_seconds, &choice::addresses(edge, family, own));
                Sections::positive(&name, &records, &[])
            })?;
            *self.node(&name)?.of_family(family) = responses;
        }
        Ok(())
    }

    fn add_cname(&mut self, entry: &NameEntry) -> Result<(), TableError> {
        let name = dns_name(&entry.name)?;
        let table = self.table;
        let chosen = choice::for_cname(table, entry, self.own);
        let responses = self.responses(entry, &chosen, |edge| self.cname(entry, edge, None))?;
        self.node(&name)?.cname = responses;
        for family in [Family::V4, Family::V6] {
            let responses = self.responses(entry, &chosen, |edge| self.cname(entry, edge, Some(family)))?;
            *self.node(&name)?.of_family(family) = responses;
        }
        // Edges that are not in use keep their names, because resolvers may have cached a CNAME to them.
        let edges = entry.members.iter().map(|member| &table.edges[member.edge]);
        for edge in edges.filter(|edge| edge.hostname().is_none()) {
            let target = dns_name(&edge.cname_target(&self.zone.name))?;
            let mut addresses = choice::addresses(edge, Family::V4, self.own);
            addresses.extend(choice::addresses(edge, Family::V6, self.own));
            let ttl = self.shortest_ttl();
            self.add_host(&target, ttl, &addresses)?;
        }
        Ok(())
    }

    /// A CNAME to `edge`. The edge's addresses of `family` follow it, which saves the resolver a query.
    fn cname(&self, entry: &NameEntry, edge: &Edge, family: Option<Family>) -> Result<Sections, TableError> {
        let name = dns_name(&entry.name)?;
        let target = dns_name(&edge.cname_target(&self.zone.name))?;
        let cname = RData::CNAME(CNAME(target.clone()));
        let mut records = vec![Record::from_rdata(name.clone(), entry.ttl_seconds, cname)];
        if let Some(family) = family {
            records.extend(address_records(&target, self.shortest_ttl(), &choice::addresses(edge, family, self.own)));
        }
        Sections::positive(&name, &records, &[])
    }

    /// One response for each chosen edge, weighted for each area. `None` if no edge is chosen.
    fn responses(
        &self,
        entry: &NameEntry,
        chosen: &[Choice],
        encode: impl Fn(&Edge) -> Result<Sections, TableError>,
    ) -> Result<Option<Responses>, TableError> {
        if chosen.is_empty() {
            return Ok(None);
        }
        let draw = |choices: &[Choice]| -> Result<Draw, TableError> {
            let mut options = Vec::new();
            let mut cumulative = 0;
            for choice in choices {
                cumulative += u64::from(choice.share);
                options.push(Weighted { cumulative, sections: encode(&self.table.edges[choice.edge])? });
            }
            Ok(Draw(options))
        };
        let mut by_area = Vec::new();
        for area in &self.zone.geography {
            by_area.push(draw(&choice::for_area(self.table, entry, chosen, &area.area))?);
        }
        Ok(Some(Responses { anywhere: draw(chosen)?, by_area }))
    }
}

fn address_records(name: &Name, ttl: u32, addresses: &[IpAddr]) -> Vec<Record> {
    let data = addresses.iter().map(|address| match *address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    });
    data.map(|data| Record::from_rdata(name.clone(), ttl, data)).collect()
}
