//! The items from entry probes: each host leads to its name, and each edge that a loss leaves in use lets users in.

use crate::ingress::IngressEvidence;
use crate::loss::Loss;
use crate::traffic::Regions;
use tidegate_api::readiness::{ItemKind, ItemState, ReadinessItem};
use tidegate_controller::{EdgeEntry, NameEntry};
use tidegate_domain::entry::DNS_EVERY_ROUNDS;
use tidegate_domain::{Bps, ClassIx, DnsName, EdgeIx, EdgeShare, EntryFinding, Mono, RegionIx};

const EDGE_EVIDENCE: &str =
    "probers get in, and it reaches its backends; only a drill shows that a firewall admits users too";

pub(crate) fn items(loss: &Loss<'_>, evidence: &IngressEvidence, regions: &Regions, now: Mono) -> Vec<ReadinessItem> {
    let ingress = &loss.fleet.ingress;
    let intervals = loss.fleet.entry_intervals();
    let verdict_age = now.since(evidence.observed_at.unwrap_or_default()).0;
    let is_lost = |share: &EdgeShare| ingress.edges[share.edge.at()].region.is_some_and(|region| loss.includes(region));
    let unreported = NameEntry::default();
    let mut items = Vec::new();
    for answers in loss.after.iter().flat_map(|after| &after.dns.names) {
        let name = &ingress.names[answers.name.at()];
        if loss.is_accepted_by(&name.classes) {
            continue;
        }
        let entry = evidence.entries.get(&name.name).unwrap_or(&unreported);
        let interval = intervals[answers.name.at()].0;
        if answers.edges.iter().any(is_lost) {
            let age_ms = verdict_age + interval * u64::from(DNS_EVERY_ROUNDS);
            let passed =
                ItemState::Verified { evidence: format!("it resolves through {} to an edge", name.name), age_ms };
            items.push(ReadinessItem::new(
                ItemKind::Edges,
                format!("host {}", name.host),
                open_state(entry.host).unwrap_or(passed),
            ));
        }
        for share in answers.edges.iter().filter(|share| share.share > Bps::ZERO && !is_lost(share)) {
            let group = ingress.edges[share.edge.at()].group.as_str();
            let own = entry.edges.get(group).cloned().unwrap_or_default();
            let passed = ItemState::Verified { evidence: EDGE_EVIDENCE.to_owned(), age_ms: verdict_age + interval };
            let state = edge_problem(loss, regions, name, share.edge, &own).unwrap_or(passed);
            items.push(ReadinessItem::new(ItemKind::Edges, format!("{} through {group}", name.host), state));
        }
    }
    items
}

/// `None` if the step has passed.
fn open_state(finding: EntryFinding) -> Option<ItemState> {
    if finding.is_failure() {
        return Some(ItemState::Failed { problem: finding.description().to_owned(), fix: finding.remedy().to_owned() });
    }
    let reason = format!("{}; {}", finding.description(), finding.remedy());
    (finding != EntryFinding::Passed).then_some(ItemState::Unverified { reason })
}

fn edge_problem(
    loss: &Loss<'_>,
    regions: &Regions,
    name: &DnsName,
    edge: EdgeIx,
    entry: &EdgeEntry,
) -> Option<ItemState> {
    if let Some(failure) = entry.failure {
        return open_state(failure);
    }
    let fleet = loss.fleet;
    let mut doubt = open_state(entry.listener);
    for class in name.classes.iter().copied().filter(|class| !loss.is_accepted_by(&[*class])) {
        for region in needed_regions(loss, class, edge).into_iter().filter(|region| regions.is_healthy(class, *region))
        {
            let id = fleet.backend_check_id(fleet.checked_class(class), region);
            let finding = entry.backends.get(&id).copied().unwrap_or_default();
            let backends = format!("{} in {}", fleet.class_name(class), fleet.regions[region.at()].name);
            if finding.is_failure() {
                let problem = format!("its proxies reach no backend of {backends}");
                return Some(ItemState::Failed { problem, fix: finding.remedy().to_owned() });
            }
            if finding != EntryFinding::Passed {
                let reason = format!(
                    "it has not shown that it reaches {backends}; that takes edge-proxy or Envoy 1.40 or later"
                );
                doubt.get_or_insert(ItemState::Unverified { reason });
            }
        }
    }
    doubt
}

/// The regions to which the edge would send the class, as far as its proxies may use them now, and so check them.
/// Another cell judges those of its own edges.
fn needed_regions(loss: &Loss<'_>, class: ClassIx, edge: EdgeIx) -> Vec<RegionIx> {
    let Some(group) = loss.fleet.group_of(edge) else { return Vec::new() };
    let Some(checked) = loss.before.split(loss.fleet.checked_class(class), group) else { return Vec::new() };
    let is_checked = |region: RegionIx| {
        checked.share(region) > Bps::ZERO || checked.spill.iter().flatten().any(|spill| *spill == region)
    };
    let after = loss.after.and_then(|after| after.split(class, group));
    let receivers = after.into_iter().flat_map(|split| split.receivers());
    receivers.filter(|region| !loss.includes(*region) && is_checked(*region)).collect()
}
