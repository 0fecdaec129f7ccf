//! Converts edges, DNS names and their part of a plan to their API form.

use super::{counted, vote_line};
use crate::{
    Dns, DnsNameLine, DnsServerLine, DnsZoneLine, EdgeProbe, GroupShare, NameChange, NameEdgeLine, NameServerLine,
    PublicEdgeLine, UnhealthySubject, VerdictLine, VoteLine,
};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    CheckKind, DnsNameIx, DnsPlan, DnsServer, DnsZone, EdgeIx, EdgeLocation, EdgeState, EdgeStatus, EdgeVerdict,
    EdgeWeight, Fleet, Health, Mono, NamePlan, Plan, VantageReport, Vote, VoteKind,
};

/// The verdicts on edges, with the reports that they were based on.
#[derive(Debug, Clone, Copy)]
pub struct EdgeEvidence<'a> {
    pub verdicts: &'a [EdgeVerdict],
    pub reports: &'a [Option<VantageReport>],
    pub now: Mono,
}

/// Renders the names, edges and zones of a restricted fleet. The caller adds the generation and what it knows of the
/// DNS servers' connections. Without a plan and evidence, the result describes only the configuration.
#[must_use]
pub fn dns(fleet: &Fleet, plan: Option<&DnsPlan>, evidence: Option<EdgeEvidence<'_>>) -> Dns {
    let ingress = &fleet.ingress;
    let verdicts = evidence.map(|evidence| evidence.verdicts).unwrap_or_default();
    Dns {
        api_version: crate::VERSION.to_owned(),
        generation: 0,
        names: (0..ingress.names.len()).map(|name| name_line(fleet, name.into(), plan, verdicts)).collect(),
        edges: (0..ingress.edges.len()).map(|edge| edge_line(fleet, edge.into(), plan, evidence)).collect(),
        zones: ingress.zones.iter().map(zone_line).collect(),
        servers: server_lines(fleet),
    }
}

fn name_line(fleet: &Fleet, name: DnsNameIx, plan: Option<&DnsPlan>, verdicts: &[EdgeVerdict]) -> DnsNameLine {
    let configured = &fleet.ingress.names[name.at()];
    let excluded = plan.map(|plan| plan.excluded_targets.as_slice()).unwrap_or_default();
    let plan = plan.and_then(|plan| plan.name(name));
    let mut edges = Vec::new();
    for (tier, members) in (1..).zip(&configured.tiers) {
        edges.extend(members.iter().map(|member| name_edge_line(fleet, name, tier, *member, plan)));
    }
    let permitted = edges.iter().filter(|edge| edge.forbidden_class.is_none()).count();
    let usable = edges.iter().filter(|edge| edge.status == EdgeStatus::Usable.as_str()).count();
    // An edge without a verdict stays usable, although it may be dead.
    let has_verdict = |edge: EdgeIx| verdicts.iter().any(|v| v.edge == edge && v.health != Health::Unknown);
    let eligible: Vec<EdgeIx> = configured.edges().filter(|edge| fleet.is_eligible(name, *edge)).collect();
    let is_observed = eligible.iter().copied().all(has_verdict);
    let mut targets = eligible.iter().flat_map(|edge| fleet.ingress.target_range(*edge));
    let has_dead_address = targets.any(|target| excluded.contains(&(target as u32)));
    let state = if permitted == 0 {
        "forbidden"
    } else if plan.is_none() {
        "unplanned"
    } else if usable == 0 {
        "failing-open"
    } else if usable < permitted || has_dead_address {
        "degraded"
    } else if is_observed {
        "ok"
    } else {
        "unknown"
    };
    let forbidden = (0..fleet.ingress.edges.len()).map(EdgeIx::from).filter(|edge| !fleet.is_eligible(name, *edge));
    DnsNameLine {
        name: configured.name.clone(),
        host: configured.host.clone(),
        ttl_seconds: configured.ttl.0 / 1_000,
        provider_delay_ms: configured.provider_delay.map(|delay| delay.0),
        zone: fleet.ingress.zone_of(name).map(|zone| zone.name.clone()),
        classes: configured.classes.iter().map(|class| fleet.class_name(*class)).collect(),
        state: state.to_owned(),
        edges,
        forbidden_groups: forbidden.map(|edge| fleet.ingress.edges[edge.at()].group.to_string()).collect(),
    }
}

fn name_edge_line(
    fleet: &Fleet,
    name: DnsNameIx,
    tier: u32,
    member: EdgeWeight,
    plan: Option<&NamePlan>,
) -> NameEdgeLine {
    let mut line = NameEdgeLine {
        group: fleet.ingress.edges[member.edge.at()].group.to_string(),
        tier,
        weight: member.weight,
        status: "unplanned".to_owned(),
        ..NameEdgeLine::default()
    };
    // Proxies and DNS servers never offer a forbidden edge, even under a plan that is older than the restriction.
    if let Some(class) = fleet.forbidding_class(name, member.edge) {
        line.status = EdgeStatus::Forbidden.as_str().to_owned();
        line.forbidden_class = Some(fleet.class_name(class));
    } else if let Some(planned) = plan.and_then(|plan| plan.edge(member.edge)) {
        line.status = planned.status.as_str().to_owned();
        line.share_bps = planned.share.get();
        line.offered = planned.is_offered();
    }
    line
}

fn edge_line(
    fleet: &Fleet,
    edge: EdgeIx,
    plan: Option<&DnsPlan>,
    evidence: Option<EdgeEvidence<'_>>,
) -> PublicEdgeLine {
    let configured = &fleet.ingress.edges[edge.at()];
    let mut line = PublicEdgeLine {
        group: configured.group.to_string(),
        jurisdiction: configured.jurisdiction.to_string(),
        region: configured.region.map(|region| fleet.regions[region.at()].name.to_string()),
        health: "not probed".to_owned(),
        ..PublicEdgeLine::default()
    };
    let Some(public) = &configured.public else { return line };
    match &public.location {
        EdgeLocation::Addresses(_) => line.addresses = public.location.hosts(),
        EdgeLocation::Hostname(hostname) => line.hostname = Some(hostname.clone()),
    }
    let tls = matches!(public.check.kind, CheckKind::Http { tls: true, .. });
    line.probe = Some(EdgeProbe { port: public.port, tls });
    line.health = Health::Unknown.as_str().to_owned();
    if let Some(plan) = plan {
        line.recycling = plan.recycling.contains(&edge);
        for (target, host) in fleet.ingress.target_range(edge).zip(public.location.hosts()) {
            if plan.excluded_targets.contains(&(target as u32)) {
                line.excluded_addresses.push(host);
            }
        }
    }
    if let Some(evidence) = evidence
        && let Some(verdict) = evidence.verdicts.iter().find(|verdict| verdict.edge == edge)
    {
        line.health = verdict.health.as_str().to_owned();
        line.for_ms = evidence.now.since(verdict.since).0;
        line.evidence = vote_summary(verdict);
        line.votes = votes(fleet, verdict, evidence.reports);
    }
    line
}

fn vote_summary(verdict: &EdgeVerdict) -> String {
    let eligible = counted(usize::from(verdict.eligible), "eligible prober");
    match verdict.health {
        Health::Unknown => format!("no quorum among {eligible}"),
        Health::Down if verdict.agreeing == 0 => "it has not passed its checks for long enough".to_owned(),
        Health::Healthy | Health::Degraded | Health::Down => format!("seen by {} of {eligible}", verdict.agreeing),
    }
}

/// The votes on an edge. A failure's cause is that of the first address for which the prober reports one.
fn votes(fleet: &Fleet, verdict: &EdgeVerdict, reports: &[Option<VantageReport>]) -> Vec<VoteLine> {
    let cause = |report: &VantageReport| {
        fleet.ingress.target_range(verdict.edge).find_map(|target| report.cause(fleet.first_edge_target() + target))
    };
    verdict.votes.iter().map(|vote| vote_line(fleet, vote, reports, cause)).collect()
}

fn zone_line(zone: &DnsZone) -> DnsZoneLine {
    let name_server = |server: &DnsServer| NameServerLine {
        server: server.name.to_string(),
        host: server.host.clone(),
        addresses: server.addresses.iter().map(ToString::to_string).collect(),
    };
    DnsZoneLine { name: zone.name.clone(), name_servers: zone.servers.iter().map(name_server).collect() }
}

/// One line for each instance, however many zones list it.
fn server_lines(fleet: &Fleet) -> Vec<DnsServerLine> {
    let mut lines: BTreeMap<&str, DnsServerLine> = BTreeMap::new();
    for zone in &fleet.ingress.zones {
        for server in &zone.servers {
            let line = lines.entry(server.name.as_str()).or_insert_with(|| DnsServerLine {
                name: server.name.to_string(),
                region: server.region.map(|region| fleet.regions[region.at()].name.to_string()),
                state: "disconnected".to_owned(),
                ..DnsServerLine::default()
            });
            line.zones.push(zone.name.clone());
        }
    }
    lines.into_values().collect()
}

/// The verdicts on edges that are not healthy. The planner keeps no votes on the others.
#[must_use]
pub fn unhealthy_verdicts(fleet: &Fleet, evidence: EdgeEvidence<'_>) -> Vec<VerdictLine> {
    let line = |verdict: &EdgeVerdict| VerdictLine {
        kind: "edge".to_owned(),
        name: fleet.ingress.edges[verdict.edge.at()].group.to_string(),
        health: verdict.health.as_str().to_owned(),
        for_ms: evidence.now.since(verdict.since).0,
        voters: verdict.votes.len() as u16,
        eligible: verdict.eligible,
        agreeing: verdict.agreeing,
        agreeing_providers: agreeing_providers(fleet, verdict),
        votes: votes(fleet, verdict, evidence.reports),
    };
    evidence.verdicts.iter().filter(|verdict| verdict.health != Health::Healthy).map(line).collect()
}

fn agreeing_providers(fleet: &Fleet, verdict: &EdgeVerdict) -> u16 {
    let agrees = |vote: &&Vote| match verdict.health {
        Health::Healthy => vote.kind == VoteKind::Up,
        Health::Degraded => vote.kind.is_gray() || vote.kind == VoteKind::Down,
        Health::Down => vote.kind == VoteKind::Down,
        Health::Unknown => false,
    };
    let provider = |vote: &Vote| fleet.provider_of(fleet.vantages[vote.vantage.at()].region);
    let providers: BTreeSet<_> = verdict.votes.iter().filter(agrees).map(provider).collect();
    providers.len() as u16
}

/// The entries of the status for edges that are probed and not healthy.
#[must_use]
pub fn unhealthy_edges(dns: &Dns) -> Vec<UnhealthySubject> {
    let is_unhealthy = |edge: &&PublicEdgeLine| edge.probe.is_some() && edge.health != Health::Healthy.as_str();
    let entry = |edge: &PublicEdgeLine| UnhealthySubject {
        kind: crate::UnhealthyKind::Edge,
        what: format!("edge {}", edge.group),
        health: edge.health.clone(),
        for_ms: edge.for_ms,
        evidence: edge.evidence.clone(),
    };
    dns.edges.iter().filter(is_unhealthy).map(entry).collect()
}

/// The entries of the status for dead addresses of edges that still have a live one.
#[must_use]
pub fn dead_addresses(fleet: &Fleet, plan: &DnsPlan, state: &EdgeState, now: Mono) -> Vec<UnhealthySubject> {
    let targets = fleet.ingress.targets();
    let entry = |index: &u32| {
        let target = targets.get(*index as usize)?;
        Some(UnhealthySubject {
            kind: crate::UnhealthyKind::Edge,
            what: format!("edge {} at {}", fleet.ingress.edges[target.edge.at()].group, target.host),
            health: Health::Down.as_str().to_owned(),
            for_ms: state.targets.get(*index as usize).map_or(0, |health| now.since(health.since).0),
            evidence: "this address fails its probes, and another address of the edge does not".to_owned(),
        })
    };
    plan.excluded_targets.iter().filter_map(entry).collect()
}

/// The status line for names and DNS servers; `None` for a fleet without names.
#[must_use]
pub fn summary(dns: &Dns) -> Option<String> {
    if dns.names.is_empty() {
        return None;
    }
    let whole = dns.names.iter().filter(|name| name.state == "ok").count();
    let mut text = format!("{whole} of {} can use every permitted edge in full", counted(dns.names.len(), "name"));
    let servers = dns.expected_servers();
    if !servers.is_empty() {
        let synced = servers.iter().filter(|server| server.state == "synced").count();
        text += &format!(" · {synced} of {} acknowledged the plan", counted(servers.len(), "DNS server"));
    }
    Some(text)
}

/// The names whose answers `after` changes.
#[must_use]
pub fn changes(fleet: &Fleet, before: &Plan, after: &Plan) -> Vec<NameChange> {
    let change = |plan: &NamePlan| NameChange {
        name: fleet.ingress.names[plan.name.at()].name.clone(),
        before: before.dns.name(plan.name).map(|plan| group_shares(fleet, plan)).unwrap_or_default(),
        after: group_shares(fleet, plan),
    };
    after.dns.names.iter().map(change).filter(|change| change.before != change.after).collect()
}

fn group_shares(fleet: &Fleet, plan: &NamePlan) -> Vec<GroupShare> {
    let answering = plan.edges.iter().filter(|edge| edge.share.get() > 0);
    let shares = answering.map(|edge| GroupShare {
        group: fleet.ingress.edges[edge.edge.at()].group.to_string(),
        share_bps: edge.share.get(),
    });
    shares.collect()
}
