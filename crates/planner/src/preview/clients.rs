//! Finds the clients that an outage would leave without a way in, however well the backends fail over.
//!
//! A loss is not survivable if it leaves a name without a live, permitted edge or without IPv4, a zone without a DNS
//! server, or a group with clients that no name moves.

use super::gap::{Gap, GapKind};
use crate::health::{edge_healths, is_region_within};
use crate::why::has_lost_ipv4;
use tidegate_domain::{
    Bps, ClassIx, CycleInput, CycleOutput, DnsName, EdgeIx, EdgeShare, EdgeStatus, Fleet, Health, RegionIx, Subject,
};

/// Whether `region` hosts an edge or a DNS server.
pub(super) fn hosts_ingress(fleet: &Fleet, region: RegionIx) -> bool {
    let mut servers = fleet.ingress.zones.iter().flat_map(|zone| &zone.servers);
    fleet.ingress.edges.iter().any(|edge| edge.region == Some(region))
        || servers.any(|server| server.region == Some(region))
}

/// Describes each such gap in `output`, which is the plan for the loss of `lost`.
pub(super) fn gaps(input: &CycleInput, output: &CycleOutput, lost: &[Subject]) -> Vec<Gap> {
    let fleet = &*input.fleet;
    let is_lost = |region: Option<RegionIx>| region.is_some_and(|region| is_region_within(fleet, region, lost));
    let health = edge_healths(fleet, &output.state.edges.targets);
    let mut gaps = Vec::new();
    for answers in output.state.plan.iter().flat_map(|plan| &plan.dns.names) {
        let name = &fleet.ingress.names[answers.name.at()].name;
        if fleet.accepts_loss(&fleet.ingress.names[answers.name.at()].classes, |region| is_lost(Some(region))) {
            continue;
        }
        if has_lost_ipv4(fleet, answers) {
            let message =
                format!("{name} would have no live, permitted edge with IPv4; give another group such an address");
            gaps.push(Gap { kind: GapKind::DnsName(answers.name), message });
        }
        let is_dead = |share: &EdgeShare| share.share > Bps::ZERO && health[share.edge.at()] == Health::Down;
        if !answers.edges.iter().any(is_dead) {
            continue;
        }
        if answers.edges.iter().all(|share| share.status >= EdgeStatus::Down) {
            let message = format!("{name} would have no live, permitted edge; list a group that runs elsewhere");
            gaps.push(Gap { kind: GapKind::DnsName(answers.name), message });
        } else {
            let message = format!("{name} would keep leading to a dead edge, because safety automation is paused");
            gaps.push(Gap { kind: GapKind::DnsName(answers.name), message });
        }
    }
    for (index, edge) in fleet.ingress.edges.iter().enumerate().filter(|(_, edge)| is_lost(edge.region)) {
        let classes = stranded_classes(input, index.into(), lost);
        if !classes.is_empty() {
            let classes = classes.join(", ");
            let message =
                format!("no DNS name moves the clients of {classes} off {}; list it in a DnsName", edge.group);
            gaps.push(Gap { kind: GapKind::StrandedClients, message });
        }
    }
    for zone in fleet.ingress.zones.iter().filter(|zone| zone.servers.iter().all(|server| is_lost(server.region))) {
        let message = format!("the zone {} would have no DNS server left; run one elsewhere", zone.name);
        gaps.push(Gap { kind: GapKind::DnsZone, message });
    }
    gaps
}

/// The names of the classes that have demand at `edge`, and no DNS name that lists it.
fn stranded_classes(input: &CycleInput, edge: EdgeIx, lost: &[Subject]) -> Vec<String> {
    let fleet = &*input.fleet;
    let config = &fleet.ingress.edges[edge.at()];
    let group = fleet.group_of(edge);
    let has_clients = |class: &ClassIx| {
        let is_declared = config.demand.iter().any(|demand| demand.class == *class && demand.load.0 > 0);
        let is_measured = input.view.measured_demand.iter().any(|(c, g, _)| c == class && Some(*g) == group);
        (is_declared || is_measured) && fleet.classes[class.at()].permitted.contains(config.jurisdiction)
    };
    let is_stranded = |class: &ClassIx| {
        let moves = |name: &DnsName| name.classes.contains(class) && name.edges().any(|listed| listed == edge);
        let is_accepted = fleet.accepts_loss(&[*class], |region| is_region_within(fleet, region, lost));
        !is_accepted && !fleet.ingress.names.iter().any(moves)
    };
    let classes = (0..fleet.classes.len()).map(ClassIx::from);
    classes.filter(has_clients).filter(is_stranded).map(|class| fleet.class_name(class)).collect()
}
