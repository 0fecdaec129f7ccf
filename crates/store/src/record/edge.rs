//! Encodes edges, DNS names and zones, and the parts of a plan and of the planner's state that refer to them.

use crate::record::codec::{Field, RecordError, Wire, bad, mirror, parse, unset_if_default};
use tidegate_domain::{
    AreaLocations, ClassDemand, DnsName, DnsPlan, DnsServer, DnsZone, Edge, EdgeLocation, EdgeShare, EdgeState,
    EdgeVerdict, EdgeWeight, EntryProbe, EntryVerdict, EntryView, Fleet, Ingress, Lockout, NamePlan, NameStep,
    NameWait, PlannedDemand, PublicAddress, UnreachedEdge,
};
use tidegate_proto::record as w;

mirror! {
    Ingress => w::Ingress { edges, names, zones }
    Edge => w::Edge { group, area, jurisdiction, region, public, demand }
    PublicAddress => w::PublicAddress { port; location, check }
    ClassDemand => w::ClassDemand { class, load as load_mrps }
    DnsName => w::DnsName { name, host, ttl as ttl_ms, classes, lists_classes, tiers,
        provider_delay as provider_delay_ms, probe }
    EntryProbe => w::EntryProbe { host, ca_file, resolver, port }
    EntryVerdict => w::EntryVerdict { name, edge, serves, fails, is_partial, is_held_down }
    UnreachedEdge => w::UnreachedEdge { name, edge }
    EdgeWeight => w::EdgeWeight { edge, weight }
    DnsZone => w::DnsZone { name, hostmaster, servers, geography }
    DnsServer => w::DnsServer { name, host, addresses, region }
    AreaLocations => w::AreaLocations { area, continents, countries }
    DnsPlan => w::DnsPlan { names, excluded_targets, recycling, demand, lockouts }
    Lockout => w::Lockout { name, sources, receivers, at, before as before_mrps, after as after_mrps }
    NamePlan => w::NamePlan { name, edges }
    EdgeShare => w::EdgeShare { edge, status, share as share_bps }
    PlannedDemand => w::PlannedDemand { class, group, load as load_mrps, inherited as inherited_mrps,
        earlier as earlier_mrps, earlier_load as earlier_load_mrps, is_estimate }
    EdgeState => w::EdgeState { targets, steps }
    NameStep => w::NameStep { name, at }
    NameWait => w::NameWait { name; reason }
    EdgeVerdict => w::EdgeVerdict { edge, health, since, eligible, agreeing, votes }
}

impl Wire<w::EntryView> for EntryView {
    fn to_wire(&self) -> w::EntryView {
        let Self { verdicts, unreached, aborted_drill, lockouts, refuted_lockouts } = self;
        w::EntryView {
            verdicts: verdicts.to_wire(),
            unreached: unreached.to_wire(),
            starts_small: false,
            aborted_drill: aborted_drill.to_wire(),
            lockouts: lockouts.to_wire(),
            refuted_lockouts: refuted_lockouts.to_wire(),
        }
    }
    fn from_wire(_: Field, msg: w::EntryView) -> Result<Self, RecordError> {
        let w::EntryView { verdicts, unreached, starts_small: _, aborted_drill, lockouts, refuted_lockouts } = msg;
        Ok(Self {
            verdicts: parse("EntryView.verdicts", verdicts)?,
            unreached: parse("EntryView.unreached", unreached)?,
            aborted_drill: parse("EntryView.aborted_drill", aborted_drill)?,
            lockouts: parse("EntryView.lockouts", lockouts)?,
            refuted_lockouts: parse("EntryView.refuted_lockouts", refuted_lockouts)?,
        })
    }
}

unset_if_default!(Ingress, DnsPlan, EdgeState, EntryProbe, EntryView);

impl Wire<w::public_address::Location> for EdgeLocation {
    fn to_wire(&self) -> w::public_address::Location {
        use w::public_address::Location;
        match self {
            Self::Addresses(addresses) => Location::Addresses(w::IpAddresses { addresses: addresses.to_wire() }),
            Self::Hostname(hostname) => Location::Hostname(hostname.clone()),
        }
    }
    fn from_wire(field: Field, msg: w::public_address::Location) -> Result<Self, RecordError> {
        use w::public_address::Location;
        match msg {
            Location::Addresses(list) if list.addresses.is_empty() => Err(bad(field, "no address")),
            Location::Addresses(list) => Ok(Self::Addresses(parse(field, list.addresses)?)),
            Location::Hostname(hostname) => Ok(Self::Hostname(hostname)),
        }
    }
}

impl Wire<w::EdgeTier> for Vec<EdgeWeight> {
    fn to_wire(&self) -> w::EdgeTier {
        w::EdgeTier { members: self.iter().map(Wire::to_wire).collect() }
    }
    fn from_wire(field: Field, w::EdgeTier { members }: w::EdgeTier) -> Result<Self, RecordError> {
        if members.is_empty() {
            return Err(bad(field, "an empty tier"));
        }
        parse(field, members)
    }
}

/// Checks that every index in the fleet's ingress refers to something in that fleet.
pub(super) fn validate_ingress(fleet: &Fleet) -> Result<(), RecordError> {
    let Ingress { edges, names, zones } = &fleet.ingress;
    for edge in edges {
        validate_index("Edge.area", edge.area.at(), &fleet.areas)?;
        if let Some(region) = edge.region {
            validate_index("Edge.region", region.at(), &fleet.regions)?;
        }
        for demand in &edge.demand {
            validate_index("Edge.demand", demand.class.at(), &fleet.classes)?;
        }
    }
    for name in names {
        // Without a class, no country would be forbidden.
        if name.classes.is_empty() {
            return Err(bad("DnsName.classes", "no class"));
        }
        for class in &name.classes {
            validate_index("DnsName.classes", class.at(), &fleet.classes)?;
        }
        for edge in name.edges() {
            validate_index("DnsName.tiers", edge.at(), edges)?;
        }
    }
    for zone in zones {
        for region in zone.servers.iter().filter_map(|server| server.region) {
            validate_index("DnsServer.region", region.at(), &fleet.regions)?;
        }
        for locations in &zone.geography {
            validate_index("DnsZone.geography", locations.area.at(), &fleet.areas)?;
        }
    }
    Ok(())
}

fn validate_index<T>(field: Field, index: usize, list: &[T]) -> Result<(), RecordError> {
    if index < list.len() {
        return Ok(());
    }
    Err(bad(field, format_args!("the index {index}, but the fleet has only {}", list.len())))
}
