//! A small table for tests and fuzz targets.

use tidegate_proto::v1::{
    DnsTable, DnsTableArea, DnsTableEdge, DnsTableMember, DnsTableName, DnsTableNameServer, DnsTableProbe,
    DnsTableStatus, DnsTableTarget, DnsTableZone,
};

/// Positions of the edges.
pub(crate) const DE: u32 = 0;
pub(crate) const NL: u32 = 1;
pub(crate) const FR: u32 = 2;
pub(crate) const US: u32 = 3;
pub(crate) const BALANCED: u32 = 4;

/// A Country database of documentation ranges, written with `MMDBWriter(ip_version=6, ipv4_compatible=True)` of the
/// Python package mmdb-writer 0.2.7 and one `insert_network` for each of these:
///
/// | network | `country.iso_code` | `continent.code` |
/// |---|---|---|
/// | 198.51.100.0/25 | DE | EU |
/// | 198.51.100.128/26 | US | NA |
/// | 198.51.100.192/26 | TR | AS |
/// | 203.0.113.0/25 | GL | NA |
/// | 2001:db8:100::/40 | US | NA |
pub(crate) const COUNTRIES: &[u8] = include_bytes!("tests/countries.mmdb");

pub(crate) fn edge(group: &str, area: &str, hosts: &[&str]) -> DnsTableEdge {
    let target = |host: &&str| DnsTableTarget { host: (*host).to_owned(), excluded: false };
    let probe = DnsTableProbe {
        port: 80,
        path: format!("/.tidegate/alive/{group}"),
        interval_ms: 250,
        timeout_ms: 500,
        ..DnsTableProbe::default()
    };
    let targets = hosts.iter().map(target).collect();
    DnsTableEdge { group: group.to_owned(), area: area.to_owned(), targets, probe: Some(probe) }
}

pub(crate) fn member(edge: u32, tier: u32, weight: u32, share: u32) -> DnsTableMember {
    DnsTableMember { edge, tier, weight, share, status: DnsTableStatus::Usable.into() }
}

fn name(label: &str, uses_cname: bool, members: Vec<DnsTableMember>) -> DnsTableName {
    DnsTableName { name: format!("{label}.gslb.example"), ttl_seconds: 10, uses_cname, members }
}

fn area(name: &str, continent: &str, countries: &[&str]) -> DnsTableArea {
    let countries = countries.iter().map(|country| (*country).to_owned()).collect();
    DnsTableArea { area: name.to_owned(), continents: vec![continent.to_owned()], countries }
}

/// The zone `gslb.example`.
pub(crate) fn table() -> DnsTable {
    let inside = DnsTableNameServer {
        host: "ns1.gslb.example".to_owned(),
        addresses: vec!["192.0.2.53".to_owned(), "2001:db8::53".to_owned()],
    };
    let outside = DnsTableNameServer { host: "ns2.other.example".to_owned(), addresses: vec!["192.0.2.54".to_owned()] };
    let zone = DnsTableZone {
        name: "gslb.example".to_owned(),
        hostmaster: "hostmaster.gslb.example".to_owned(),
        name_servers: vec![inside, outside],
        names: vec![
            name("eu.shop", false, vec![member(DE, 0, 3, 7_500), member(NL, 0, 1, 2_500), member(FR, 1, 1, 0)]),
            name("www", false, vec![member(NL, 0, 1, 5_000), member(US, 0, 1, 5_000)]),
            name("alias", true, vec![member(NL, 0, 1, 5_000), member(BALANCED, 0, 1, 5_000), member(FR, 1, 1, 0)]),
            name("denied", false, Vec::new()),
        ],
        geography: vec![area("america", "NA", &[]), area("europe", "EU", &["GL", "TR"])],
    };
    let edges = vec![
        edge("de", "europe", &["192.0.2.10", "192.0.2.11", "2001:db8::10"]),
        edge("nl", "europe", &["192.0.2.20"]),
        edge("fr", "europe", &["192.0.2.30", "2001:db8::30"]),
        edge("us", "america", &["192.0.2.40"]),
        edge("balanced", "europe", &["lb.cloud.example"]),
    ];
    DnsTable { format: 1, server: "dns-a".to_owned(), term: 1, generation: 1, zones: vec![zone], edges }
}
