//! Describes where DNS names lead, why, and how a plan changes that.

use super::{list_names, reason_message};
use std::collections::BTreeSet;
use tidegate_domain::{
    Bps, CycleReport, DnsName, DnsNameIx, EdgeIx, EdgeLocation, EdgeShare, EdgeStatus, EdgeVerdict, Fleet, Health,
    NamePlan, Plan,
};

/// Describes the votes on an edge, without a full stop: `3 of 4 probers cannot reach it`.
#[must_use]
pub fn edge_verdict_message(verdict: &EdgeVerdict) -> String {
    let EdgeVerdict { agreeing, eligible, .. } = *verdict;
    match verdict.health {
        _ if eligible == 0 => "no prober outside its region can vote on it".to_owned(),
        Health::Healthy => format!("{agreeing} of {eligible} probers reach it"),
        Health::Degraded => format!("{agreeing} of {eligible} probers find it slow"),
        Health::Down if agreeing == 0 => "it has not yet passed its checks for long enough".to_owned(),
        Health::Down => format!("{agreeing} of {eligible} probers cannot reach it"),
        Health::Unknown => "the probers have no verdict on it".to_owned(),
    }
}

/// Explains the answers for a name, in sentences without a full stop. `fleet` is the restricted one.
#[must_use]
pub fn name_messages(
    fleet: &Fleet,
    name: DnsNameIx,
    plan: &Plan,
    verdicts: &[EdgeVerdict],
    report: &CycleReport,
) -> Vec<String> {
    let config = &fleet.ingress.names[name.at()];
    let Some(answers) = plan.dns.name(name) else { return vec![format!("{} has no plan yet", config.name)] };
    let mut messages = vec![summary(fleet, answers)];
    if has_lost_ipv4(fleet, answers) {
        messages.push("No live, permitted edge has an IPv4 address, so IPv4 clients still get a dead one".to_owned());
    }
    let classes: Vec<String> = config.classes.iter().map(|class| fleet.class_name(*class)).collect();
    messages.push(format!("Its edges must be in a country that is permitted for {}", classes.join(" and ")));
    for share in config.edges().filter_map(|edge| answers.edge(edge)) {
        let verdict = verdicts.iter().find(|verdict| verdict.edge == share.edge);
        messages.push(edge_message(fleet, name, share, verdict));
        messages.extend(failed_addresses_message(fleet, plan, share.edge));
        if share.share > Bps::ZERO && fleet.ingress.zone_of(name).is_some() {
            messages.extend(lost_family_message(fleet, plan, share.edge));
        }
        messages.extend(inherited_messages(fleet, config, plan, share.edge));
        if plan.dns.recycling.contains(&share.edge) && share.status != EdgeStatus::Down {
            let group = group(fleet, share.edge);
            messages.push(format!("{group} asks its clients to reconnect, so that they resolve the name again"));
        }
    }
    for wait in report.name_waits.iter().filter(|wait| wait.name == name) {
        messages.push(format!("The shares are still changing, but {}", reason_message(&wait.reason, fleet)));
    }
    match fleet.ingress.zone_of(name) {
        Some(zone) if !zone.geography.is_empty() => {
            messages.push("A client whose location is known gets only the nearest of these edges".to_owned());
        }
        Some(_) => {}
        None => messages.push(
            "A DNS provider serves this name. It sees only whether each edge is offered, and applies its own weights"
                .to_owned(),
        ),
    }
    messages
}

/// Whether the name has live, permitted edges, but only its dead ones have IPv4. A host name is assumed to have it.
pub(crate) fn has_lost_ipv4(fleet: &Fleet, answers: &NamePlan) -> bool {
    let has_ipv4 = |share: &EdgeShare| {
        let public = fleet.ingress.edges[share.edge.at()].public.as_ref();
        public.is_some_and(|public| match &public.location {
            EdgeLocation::Addresses(addresses) => addresses.iter().any(|address| address.is_ipv4()),
            EdgeLocation::Hostname(_) => true,
        })
    };
    let live = || answers.edges.iter().filter(|share| share.status < EdgeStatus::Down);
    let mut dead = answers.edges.iter().filter(|share| share.status == EdgeStatus::Down);
    live().next().is_some() && !live().any(has_ipv4) && dead.any(has_ipv4)
}

fn group(fleet: &Fleet, edge: EdgeIx) -> &str {
    fleet.ingress.edges[edge.at()].group.as_str()
}

/// For example `edge-de (66 %) and edge-nl (34 %)`.
fn destinations(fleet: &Fleet, answers: &NamePlan) -> String {
    let used = answers.edges.iter().filter(|share| share.share > Bps::ZERO);
    let parts: Vec<String> = used.map(|share| format!("{} ({})", group(fleet, share.edge), share.share)).collect();
    if parts.is_empty() { "no edge".to_owned() } else { parts.join(" and ") }
}

fn summary(fleet: &Fleet, answers: &NamePlan) -> String {
    let name = &fleet.ingress.names[answers.name.at()].name;
    if answers.edges.iter().all(|share| share.status == EdgeStatus::Forbidden) {
        return format!("{name} leads nowhere, because all its edges are in forbidden countries");
    }
    let leads = format!("{name} leads to {}", destinations(fleet, answers));
    if answers.edges.iter().any(|share| share.status == EdgeStatus::Usable) {
        return leads;
    }
    format!("{leads}, although no permitted edge is usable: an empty answer would help no client")
}

fn edge_message(fleet: &Fleet, name: DnsNameIx, share: &EdgeShare, verdict: Option<&EdgeVerdict>) -> String {
    let group = group(fleet, share.edge);
    let votes = verdict.map_or_else(|| "it has not been probed yet".to_owned(), edge_verdict_message);
    let responds = verdict.is_some_and(|verdict| matches!(verdict.health, Health::Healthy | Health::Degraded));
    match share.status {
        EdgeStatus::Usable if share.share > Bps::ZERO => format!("{group} is in use: {votes}"),
        EdgeStatus::Usable => format!("{group} is held in reserve: {votes}"),
        EdgeStatus::NoRoute => format!("{group} cannot serve the name, and another edge can"),
        EdgeStatus::Drained if share.share > Bps::ZERO => format!("{group} is drained, but still has {}", share.share),
        EdgeStatus::Drained => format!("{group} is drained"),
        EdgeStatus::Down if responds => format!("{group} has recovered, and returns with the next step: {votes}"),
        EdgeStatus::Down => format!("{group} is down: {votes}"),
        EdgeStatus::Forbidden => {
            let country = fleet.ingress.edges[share.edge.at()].jurisdiction;
            let class = fleet.forbidding_class(name, share.edge);
            let class = class.map_or_else(|| "one of the classes".to_owned(), |class| fleet.class_name(class));
            format!("{group} is never given out, because {class} may not enter {country}")
        }
    }
}

/// An edge is usable while any address is, but its share then does not hold for clients of the other IP version.
fn lost_family_message(fleet: &Fleet, plan: &Plan, edge: EdgeIx) -> Option<String> {
    let public = fleet.ingress.edges[edge.at()].public.as_ref()?;
    let EdgeLocation::Addresses(addresses) = &public.location else { return None };
    let mut failed = BTreeSet::new();
    let mut remaining = BTreeSet::new();
    for (target, address) in fleet.ingress.target_range(edge).zip(addresses) {
        let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        if plan.dns.excluded_targets.contains(&(target as u32)) {
            failed.insert(family);
        } else {
            remaining.insert(family);
        }
    }
    let family = failed.difference(&remaining).next()?;
    let group = group(fleet, edge);
    Some(format!("{group} has no live {family} address, so clients that have only {family} need another edge"))
}

fn failed_addresses_message(fleet: &Fleet, plan: &Plan, edge: EdgeIx) -> Option<String> {
    let hosts = fleet.ingress.edges[edge.at()].public.as_ref()?.location.hosts();
    let mut failed = Vec::new();
    for (target, host) in fleet.ingress.target_range(edge).zip(hosts) {
        if plan.dns.excluded_targets.contains(&(target as u32)) {
            failed.push(host);
        }
    }
    list_names(&format!("These addresses of {} have failed:", group(fleet, edge)), &failed)
}

fn inherited_messages(fleet: &Fleet, name: &DnsName, plan: &Plan, edge: EdgeIx) -> Vec<String> {
    let receiver = fleet.group_of(edge);
    let mut messages = Vec::new();
    for entry in plan.dns.demand.iter().filter(|entry| Some(entry.group) == receiver) {
        if entry.inherited.0 > 0 && name.classes.contains(&entry.class) {
            messages.push(format!(
                "{} is planned for {} of {}, of which {} come from other edges",
                group(fleet, edge),
                entry.load,
                fleet.class_name(entry.class),
                entry.inherited
            ));
        }
    }
    messages
}

/// The names whose shares differ between two plans, like `eu.example at edge-nl (100 %)`.
pub(crate) fn moved_names(before: &Plan, after: &Plan, fleet: &Fleet) -> Vec<String> {
    let mut moved = Vec::new();
    for answers in &after.dns.names {
        let old = before.dns.name(answers.name);
        let old_share = |edge| old.and_then(|old| old.edge(edge)).map_or(Bps::ZERO, |old| old.share);
        if answers.edges.iter().any(|share| share.share != old_share(share.edge)) {
            let name = &fleet.ingress.names[answers.name.at()].name;
            moved.push(format!("{name} at {}", destinations(fleet, answers)));
        }
    }
    moved
}

/// Describes the changes to DNS answers, without a full stop. Both plans must be for `fleet`.
#[must_use]
pub fn dns_change_message(before: &Plan, after: &Plan, fleet: &Fleet) -> Option<String> {
    if before.dns == after.dns {
        return None;
    }
    let targets = fleet.ingress.targets();
    let newly_omitted = |plan: &Plan, other: &Plan| -> Vec<String> {
        let added = plan.dns.excluded_targets.iter().filter(|target| !other.dns.excluded_targets.contains(target));
        added.filter_map(|target| targets.get(*target as usize)).map(|target| target.host.clone()).collect()
    };
    let newly_held = |plan: &Plan, other: &Plan| -> Vec<String> {
        let added = plan.dns.lockouts.iter().filter(|lockout| other.dns.lockout(lockout.name).is_none());
        added.map(|lockout| fleet.ingress.names[lockout.name.at()].name.clone()).collect()
    };
    let mut changed_status = Vec::new();
    for answers in &after.dns.names {
        for share in &answers.edges {
            let old = before.dns.name(answers.name).and_then(|old| old.edge(share.edge));
            if old.is_some_and(|old| old.status != share.status) {
                changed_status.push(format!("{} as {}", group(fleet, share.edge), share.status.as_str()));
            }
        }
    }
    changed_status.sort();
    changed_status.dedup();
    let parts = [
        list_names("holds for missing users:", &newly_held(after, before)),
        list_names("ends the hold of", &newly_held(before, after)),
        list_names("marks", &changed_status),
        list_names("points", &moved_names(before, after, fleet)),
        list_names("removes from DNS answers:", &newly_omitted(after, before)),
        list_names("returns to DNS answers:", &newly_omitted(before, after)),
    ];
    if let Some(message) = parts.into_iter().flatten().reduce(|first, second| format!("{first}; {second}")) {
        return Some(message);
    }
    if before.dns.recycling != after.dns.recycling {
        return Some("changes which edges ask their clients to reconnect".to_owned());
    }
    (before.dns.demand != after.dns.demand).then(|| "updates the demand that has moved between edges".to_owned())
}
