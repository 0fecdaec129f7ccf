//! The items on the way in: a live, permitted edge for every DNS name, and a DNS server for every zone.

use crate::loss::Loss;
use crate::observed::{STALE_AFTER, fresh_age};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tidegate_api::{ItemKind, ReadinessItem};
use tidegate_controller::{Model, NameEntry};
use tidegate_domain::{
    Bps, DnsNameIx, DnsServer, DnsZone, EdgeIx, EdgeLocation, EdgeShare, EdgeStatus, EntryFinding, Fleet, Health, Mono,
    Plan,
};
use tidegate_planner::GapKind;

/// Observations of edges and DNS servers.
#[derive(Debug, Clone, Default)]
pub struct IngressEvidence {
    /// The time of the planning cycle that made the verdicts.
    pub observed_at: Option<Mono>,
    /// The verdicts on the edges that are probed.
    pub edges: BTreeMap<EdgeIx, Health>,
    /// The verdicts on the edges' addresses, indexed like `Ingress::targets`.
    pub addresses: Vec<Health>,
    /// By name. Nothing is known of a server that is absent, for example because it follows another cell.
    pub dns_servers: BTreeMap<String, DnsServerEvidence>,
    /// The verdicts of the entry probes, by DNS name.
    pub entries: Arc<BTreeMap<String, NameEntry>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsServerEvidence {
    pub state: DnsServerState,
    pub observed_at: Mono,
}

/// Whether a DNS server follows the plans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsServerState {
    /// It has acknowledged every table that it has had time for.
    Synced,
    /// It has left a table unanswered.
    Behind,
    Rejecting,
    /// It has no stream to any server.
    Disconnected,
}

impl IngressEvidence {
    /// Everything but [`Self::dns_servers`].
    #[must_use]
    pub fn from_model(model: &Model) -> Self {
        Self {
            observed_at: Some(model.cycled),
            edges: model.edge_verdicts.iter().map(|verdict| (verdict.edge, verdict.health)).collect(),
            addresses: model.state.edges.targets.iter().map(|target| target.health).collect(),
            dns_servers: BTreeMap::new(),
            entries: Arc::clone(&model.entries),
        }
    }

    /// The worst result of querying a DNS server for the names of `zone`.
    fn answers(&self, fleet: &Fleet, zone: &DnsZone, server: &DnsServer) -> EntryFinding {
        let names = fleet.ingress.names.iter().filter(|name| zone.contains(&name.name));
        let findings = names.map(|name| self.entries.get(&name.name)?.dns_servers.get(server.name.as_str()).copied());
        let open = findings.map(Option::unwrap_or_default).filter(|finding| *finding != EntryFinding::Passed);
        open.max().unwrap_or(EntryFinding::Passed)
    }

    fn health(&self, edge: EdgeIx) -> Health {
        self.edges.get(&edge).copied().unwrap_or_default()
    }
}

/// The items of the kinds `Edges` and `DnsServers`.
#[must_use]
pub fn items(loss: &Loss<'_>, evidence: &IngressEvidence, now: Mono) -> Vec<ReadinessItem> {
    let ingress = &loss.fleet.ingress;
    let needed = (0..ingress.names.len()).filter(|name| !loss.is_accepted_by(&ingress.names[*name].classes));
    let names = needed.map(|name| name_item(loss, name.into(), evidence, now));
    let zones = ingress.zones.iter().map(|zone| zone_item(loss, zone, evidence, now));
    names.chain(zones).collect()
}

fn name_item(loss: &Loss<'_>, index: DnsNameIx, evidence: &IngressEvidence, now: Mono) -> ReadinessItem {
    let kind = ItemKind::Edges;
    let edges = &loss.fleet.ingress.edges;
    let config = &loss.fleet.ingress.names[index.at()];
    let name = config.name.as_str();
    let explain = format!("`tidegate explain name {name}` shows the state of each edge");
    let age = match fresh_age(kind, name, evidence.observed_at, now) {
        Ok(age) => age,
        Err(item) => return item,
    };
    if let Some(gap) = loss.gaps.iter().find(|gap| gap.kind == GapKind::DnsName(index)) {
        return ReadinessItem::failed(kind, name, &gap.message, explain);
    }
    let Some(answers) = loss.after.and_then(|after| after.dns.name(index)) else {
        return ReadinessItem::unverified(kind, name, format!("there is no plan for {name} after this loss"));
    };

    let is_lost = |share: &EdgeShare| edges[share.edge.at()].region.is_some_and(|region| loss.includes(region));
    let is_left = |share: &&EdgeShare| share.is_offered() && share.status < EdgeStatus::Down && !is_lost(share);
    let left: Vec<&EdgeShare> = answers.edges.iter().filter(is_left).collect();
    if left.is_empty() {
        return ReadinessItem::failed(kind, name, format!("{name} would have no live, permitted edge"), explain);
    }
    if let Some(version) = lost_ip_version(loss, index, &left, evidence) {
        let problem = format!("{name} would have no live edge with {version}, so clients that have only that fail");
        return ReadinessItem::failed(kind, name, problem, format!("give another of its groups an {version} address"));
    }

    // An edge without a verdict keeps its share, even if it is dead.
    let is_doubtful = |share: &&EdgeShare| share.share > Bps::ZERO && evidence.health(share.edge) != Health::Healthy;
    if let Some(share) = left.iter().copied().find(is_doubtful) {
        let group = &edges[share.edge.at()].group;
        let health = evidence.health(share.edge).as_str();
        let reason = format!("{name} would lead to {group}, whose health is {health}; see `tidegate dns`");
        return ReadinessItem::unverified(kind, name, reason);
    }
    let healthy = left.iter().filter(|share| evidence.health(share.edge) == Health::Healthy);
    let located = healthy.map(|share| &edges[share.edge.at()]).filter(|edge| edge.region.is_some());
    let groups: Vec<&str> = located.map(|edge| edge.group.as_str()).collect();
    if groups.is_empty() {
        let group = &edges[left[0].edge.at()].group;
        let reason = format!("{group} may be lost too; add `region` to its ClientGroup to say where it runs");
        return ReadinessItem::unverified(kind, name, reason);
    }
    ReadinessItem::verified(kind, name, format!("live and permitted after the loss: {}", groups.join(", ")), age.0)
}

/// An IP version with which clients reach the name now, but would not through the edges that are `left`.
fn lost_ip_version(
    loss: &Loss<'_>,
    name: DnsNameIx,
    left: &[&EdgeShare],
    evidence: &IngressEvidence,
) -> Option<&'static str> {
    let mut after: Vec<IpAddr> = Vec::new();
    for share in left {
        // A load balancer's name may resolve to either version.
        after.extend(live_addresses(loss.fleet, share.edge, evidence)?);
    }
    let before = offered_edges(loss.before, name).filter_map(|edge| live_addresses(loss.fleet, edge, evidence));
    let has_version = |address: &IpAddr| after.iter().any(|other| other.is_ipv4() == address.is_ipv4());
    let address = before.flatten().find(|address| !has_version(address))?;
    Some(if address.is_ipv4() { "IPv4" } else { "IPv6" })
}

fn offered_edges(plan: &Plan, name: DnsNameIx) -> impl Iterator<Item = EdgeIx> {
    let shares = plan.dns.name(name).into_iter().flat_map(|answers| &answers.edges);
    shares.filter(|share| share.is_offered()).map(|share| share.edge)
}

/// The edge's addresses that are not Down. `None` if it has a host name instead.
fn live_addresses(fleet: &Fleet, edge: EdgeIx, evidence: &IngressEvidence) -> Option<Vec<IpAddr>> {
    let public = fleet.ingress.edges[edge.at()].public.as_ref()?;
    let EdgeLocation::Addresses(addresses) = &public.location else { return None };
    let targets = fleet.ingress.target_range(edge).zip(addresses);
    let live = targets.filter(|(target, _)| evidence.addresses.get(*target) != Some(&Health::Down));
    Some(live.map(|(_, address)| *address).collect())
}

/// Resolvers try a zone's other servers, so one that survives and follows the plans is enough.
fn zone_item(loss: &Loss<'_>, zone: &DnsZone, evidence: &IngressEvidence, now: Mono) -> ReadinessItem {
    let kind = ItemKind::DnsServers;
    let name = zone.name.as_str();
    let is_left = |server: &&DnsServer| !server.region.is_some_and(|region| loss.includes(region));
    let mut problems = Vec::new();
    let mut doubt = None;
    let mut fix = "run `tidegate dns`, then start or repair that server";
    for server in zone.servers.iter().filter(is_left) {
        let who = format!("DNS server {}", server.name);
        let observed = evidence.dns_servers.get(server.name.as_str());
        let Some(observed) = observed.filter(|observed| now.since(observed.observed_at) <= STALE_AFTER) else {
            doubt = Some(format!("nothing is known here of {who}; with cells, ask the cell that it follows"));
            continue;
        };
        let answers = evidence.answers(loss.fleet, zone, server);
        match observed.state {
            DnsServerState::Synced if answers.is_failure() => {
                problems.push(format!("{who} runs, but {}", answers.description()));
                fix = answers.remedy();
            }
            DnsServerState::Synced if answers != EntryFinding::Passed => {
                doubt = Some(format!("{who} runs, but {}; {}", answers.description(), answers.remedy()));
            }
            DnsServerState::Synced if server.region.is_some() => {
                let found = format!("{who} survives, answers probers, and has acknowledged the current plan");
                return ReadinessItem::verified(kind, name, found, now.since(observed.observed_at).0);
            }
            DnsServerState::Synced => {
                doubt = Some(format!("{who} may be lost too; add `region` to its entry in the DnsZone"));
            }
            DnsServerState::Behind => problems.push(format!("{who} does not acknowledge the current plan")),
            DnsServerState::Rejecting => problems.push(format!("{who} rejects the current plan")),
            DnsServerState::Disconnected => problems.push(format!("{who} is not connected")),
        }
    }
    if let Some(reason) = doubt {
        return ReadinessItem::unverified(kind, name, reason);
    }
    if problems.is_empty() {
        let problem = format!("the zone {name} would have no DNS server left");
        return ReadinessItem::failed(kind, name, problem, "run one elsewhere, and list it in the DnsZone");
    }
    let problem = format!("the zone {name} would have no working DNS server: {}", problems.join(", "));
    ReadinessItem::failed(kind, name, problem, fix)
}
