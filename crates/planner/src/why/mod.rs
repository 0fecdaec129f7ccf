//! Formats reasons, alarms and moves as messages, so that the log, `explain` and the API use the same wording.

mod cost;
mod edges;
mod gaps;
mod next;
mod pods;

pub use cost::{decision_message, decision_summary, shares_message};
pub use edges::{dns_change_message, edge_verdict_message, name_messages};
pub(crate) use edges::{has_lost_ipv4, moved_names};
pub use gaps::gap_message;
pub use next::would_change;
pub use pods::pool_message;

use crate::health::{hold_down, slowdown_findings};
use gaps::nowhere_to_go;
use std::collections::BTreeSet;
use tidegate_domain::{
    Alarm, ApiCause, ApiImpairment, Bps, CutOffCause, CutOffProber, EndpointIx, Finding, Fleet, FollowedFailure,
    GroupIx, Health, Move, Outlier, Partition, PassiveFailure, PathFailure, PathFrom, Plan, PlannerState, Reason,
    RegionIx, user_path_message,
};

/// Describes a reason, without a full stop: `drained by drain 7`. Decision records store this text for each move.
///
/// The cost evaluation copies the text of a reason that bars a region or holds a move into the cycle's output, whose
/// hash a replay compares. Rewording such a reason makes earlier decisions replay differently.
#[must_use]
pub fn reason_message(reason: &Reason, fleet: &Fleet) -> String {
    match reason {
        Reason::Chosen => "chosen from the permitted, healthy regions".to_owned(),
        Reason::NotPermitted { jurisdiction } => format!("{jurisdiction} is outside the class's permitted set"),
        Reason::DeniedByPolicy { kind, reason } if reason.is_empty() => {
            format!("policy denies {} moves there", kind.as_str())
        }
        Reason::DeniedByPolicy { kind, reason } => format!("policy denies {} moves there: {reason}", kind.as_str()),
        // This is the verdict that brings traffic back.
        Reason::Unfit { subject, health: Health::Healthy } => {
            format!("{} is healthy and may receive traffic again", fleet.subject_name(*subject))
        }
        Reason::Unfit { subject, health } => format!("{} is {}", fleet.subject_name(*subject), health.as_str()),
        Reason::Unreachable { failing, near, healthy, elsewhere } => {
            let evidence = path_message("near these clients", *failing, *near, *healthy, *elsewhere);
            format!("not reached from here: {evidence}")
        }
        Reason::RequestErrors { affected, edges, rate } => {
            format!("{affected} of {edges} edges see {rate} of their requests fail there")
        }
        Reason::Slow { affected, edges, mean, baseline } => {
            format!("{affected} of {edges} edges see {} ms instead of {} ms there", mean.0, baseline.0)
        }
        Reason::UserPath { affected, eligible } => user_path_message(usize::from(*affected), usize::from(*eligible)),
        Reason::Recovering { left } => format!("is responding again and must stay healthy for {left} more"),
        Reason::Detour { region, left } => format!(
            "the fault in {} was short, so traffic returns in one step in {left} if it stays healthy and has room",
            fleet.regions[region.at()].name
        ),
        Reason::DetourEnded { region } => {
            format!("{} is healthy again after a short fault", fleet.regions[region.at()].name)
        }
        Reason::FailureFollowed { from, to } => {
            let name = |r: &RegionIx| &fleet.regions[r.at()].name;
            format!("the failures in {} followed the traffic to {}", name(from), name(to))
        }
        Reason::Drained { id } => format!("drained by drain {id}"),
        Reason::NoEndpoint => "its region no longer has the service's endpoints or volumes".to_owned(),
        Reason::Full { limit } => format!("full up to its safe utilisation ({limit})"),
        Reason::FartherRing { ring } => format!("farther away (ring {ring}); nearer regions have headroom"),
        Reason::MoreExpensive => "other regions in the same ring have headroom".to_owned(),
        Reason::ProviderShare { max } => format!("its provider already carries the maximum share ({max})"),
        Reason::ShareCap { cap, left } => format!("a step moves at most {cap}; the next may follow in {left}"),
        Reason::DwellTime { left } => format!("an economic move must wait {left} more for the dwell time"),
        Reason::Frozen { reason } => format!("a freeze window is open: {reason}"),
        Reason::ApiImpaired { provider } => {
            let name = &fleet.providers[provider.at()].name;
            format!(
                "the API of {name} is impaired: only safety moves change the traffic of {name} until the API has been \
                 healthy for {} or an operator overrides it",
                fleet.rules.up_after
            )
        }
        Reason::AutomationPaused { kind } => format!("automation is paused for {} moves", kind.as_str()),
        Reason::RampHeld => "an operator paused or aborted the ramps".to_owned(),
        Reason::BelowMargin { margin } => format!("better, but not by the margin of {margin}"),
        Reason::Cost(decision) => decision_summary(decision, fleet),
        Reason::Evicted { endpoints, total } => {
            format!("{endpoints} of {total} endpoints there have an eviction notice")
        }
        Reason::MassFailureHold => {
            "mass-failure hold: too much went down at once, with too little agreement among probers".to_owned()
        }
        Reason::AllDownHeld => "no region is known to be healthy, so the traffic stays where it was".to_owned(),
        Reason::SafetyFirst => "economic moves wait until safety moves and drains are done".to_owned(),
        Reason::Unsettled { left } => {
            format!("waiting {left} more for earlier moves to its destination to settle")
        }
        Reason::ReadyPods { region, ready } => {
            format!("limited by ready pods: {} has {ready}", fleet.regions[region.at()].name)
        }
        Reason::PodsHeld => "its pods are unobserved or pinned by volumes, so only safety moves go there".to_owned(),
        Reason::Assertion { rule } => format!("a safety rule would break: {rule}"),
    }
}

/// Describes an alarm, without a full stop.
#[must_use]
pub fn alarm_message(alarm: &Alarm, fleet: &Fleet) -> String {
    let limit = fleet.rules.unknown_alarm;
    match alarm {
        Alarm::AllDown { class } => format!(
            "{}no region that it may use is known to be healthy, so its traffic stays where it was",
            nowhere_to_go(*class, fleet)
        ),
        Alarm::NoRegion { class } => {
            format!("{}: no permitted region at all; its requests are refused", fleet.class_name(*class))
        }
        Alarm::MassFailureHold { service } => format!(
            "{}: more than half of its capacity looks down, but too few probers agree, so its traffic stays where it was",
            fleet.services[service.at()].name
        ),
        Alarm::Shedding { class, group, shed } => format!(
            "{} for {}: {shed} of its traffic is shed, because the remaining regions are full",
            fleet.class_name(*class),
            fleet.groups[group.at()].name
        ),
        Alarm::LongUnknown { region } => format!(
            "{}: its health has been unknown for over {limit}; `tidegate members` shows which probers can vote",
            fleet.regions[region.at()].name
        ),
        Alarm::CutOff { vantage } => {
            let name = &fleet.vantages[vantage.at()].name;
            format!("prober {name}: cut off for over {limit}, so its votes do not count; check its network")
        }
        Alarm::ApiImpaired { provider } => format!(
            "the API of {} has been impaired for over {limit}; only safety moves change its traffic",
            fleet.providers[provider.at()].name
        ),
        Alarm::Partition => {
            format!("this server has not reached some probers for over {limit}, so they do not vote; check its network")
        }
        Alarm::FailureFollowed { service } => format!(
            "{}: the failures followed the traffic to another region, so the requests or the load are the cause",
            fleet.services[service.at()].name
        ),
        Alarm::ClusterUnreachable { cluster, api_error } => {
            let name = &fleet.kubernetes.clusters[cluster.at()].name;
            let cause = if api_error.is_empty() {
                "no report from its cluster-agent; check that the agent runs and reaches this server"
            } else {
                api_error
            };
            format!("cluster {name} is unreachable and is not scaled: {cause}")
        }
        Alarm::Workload { pool, problem } => format!("{}: {}", fleet.pool_name(*pool), problem.message),
        Alarm::EdgeDown { edge } => {
            format!("edge {}: down; probers cannot reach its public addresses", fleet.ingress.edges[edge.at()].group)
        }
        Alarm::NameFailsOpen { name } => format!(
            "{}: every permitted edge is down or drained; the name still leads to them",
            fleet.ingress.names[name.at()].name
        ),
        Alarm::NameForbidden { name } => format!(
            "{}: all its edges are in forbidden countries; the name has no answer",
            fleet.ingress.names[name.at()].name
        ),
        Alarm::PlanRefused { violation } => {
            format!("the plan was refused and the previous one stays active: {violation}")
        }
    }
}

/// Describes the evidence that a prober is cut off, without a full stop.
#[must_use]
pub fn cut_off_message(cut: &CutOffProber) -> String {
    match cut.cause {
        CutOffCause::References { reached } => format!("reaches only {reached} references"),
        CutOffCause::Contradicted { failing, targets, providers, others } => format!(
            "reports {failing} of {targets} targets in {providers} providers as failing, but {others} or more other probers see them healthy"
        ),
    }
}

/// Describes the evidence that a provider's API is impaired, without a full stop.
fn api_message(impairment: &ApiImpairment) -> String {
    match &impairment.cause {
        ApiCause::Probed { failing, eligible, voters, healthy_since } => {
            let recovery =
                if healthy_since.is_some() { "; it is responding again and must stay healthy for a while" } else { "" };
            format!("{failing} of {eligible} eligible probers outside it, of {voters} in all, see it failing{recovery}")
        }
        ApiCause::Override { by, reason } => format!("{by} marked it as impaired: {reason}"),
    }
}

/// All findings stored in `state`, other than verdicts.
#[must_use]
pub fn findings(state: &PlannerState, fleet: &Fleet) -> Vec<Finding> {
    let same_path = state.paths.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to));
    let mut found = Vec::new();
    found.extend(state.cut_off.iter().filter_map(|cut| cut_off_finding(cut, fleet)));
    found.extend(state.partition.iter().map(|partition| partition_finding(partition, fleet)));
    found.extend(state.apis.iter().filter_map(|impairment| api_finding(impairment, fleet)));
    found.extend(same_path.filter_map(|failures| path_finding(failures, fleet)));
    found.extend(state.passive_failures.iter().filter_map(|failure| passive_finding(failure, fleet)));
    found.extend(state.outliers.iter().filter_map(|outlier| outlier_finding(outlier, fleet)));
    found.extend(hold_down::findings(state, fleet));
    found.extend(state.followed_failures.iter().filter_map(|followed| followed_finding(followed, fleet)));
    found.extend(slowdown_findings(state, fleet));
    found
}

fn cut_off_finding(cut: &CutOffProber, fleet: &Fleet) -> Option<Finding> {
    let name = fleet.vantages.get(cut.vantage.at())?.name.to_string();
    Some(Finding {
        kind: "prober",
        site: None,
        name,
        status: "cut off",
        since: cut.since,
        evidence: cut_off_message(cut),
    })
}

fn partition_finding(partition: &Partition, fleet: &Fleet) -> Finding {
    let names: Vec<String> =
        partition.lost.iter().filter_map(|v| Some(fleet.vantages.get(v.at())?.name.to_string())).collect();
    let total = fleet.vantages.len();
    let evidence = format!(
        "{} of {total} probers are unreachable although their regions are healthy: {}",
        names.len(),
        names.join(", ")
    );
    Finding {
        kind: "gossip",
        site: None,
        name: "of this server".to_owned(),
        status: "cut",
        since: partition.since,
        evidence,
    }
}

fn api_finding(impairment: &ApiImpairment, fleet: &Fleet) -> Option<Finding> {
    let name = fleet.providers.get(impairment.provider.at())?.name.to_string();
    let evidence = api_message(impairment);
    Some(Finding { kind: "api", site: None, name, status: "in trouble", since: impairment.since, evidence })
}

fn passive_finding(failure: &PassiveFailure, fleet: &Fleet) -> Option<Finding> {
    let service = fleet.services.get(failure.service.at())?;
    let region = fleet.regions.get(failure.region.at())?;
    let (status, evidence) = describe_passive_failure(failure)?;
    let name = format!("{} in {}", service.name, region.name);
    Some(Finding {
        kind: "place",
        site: Some((failure.service, failure.region)),
        name,
        status,
        since: failure.since,
        evidence,
    })
}

fn outlier_finding(outlier: &Outlier, fleet: &Fleet) -> Option<Finding> {
    let (status, evidence) = describe_passive_failure(&outlier.failure)?;
    let name = fleet.endpoints.get(outlier.endpoint.at())?.name.to_string();
    let evidence = format!("{evidence}; its siblings are healthy, so only this endpoint is ejected");
    Some(Finding { kind: "endpoint", site: None, name, status, since: outlier.failure.since, evidence })
}

/// Describes a path that `failing` of the `total` probers on `side` see failing, and `healthy` of those `elsewhere` do not.
fn path_message(side: &str, failing: u16, total: u16, healthy: u16, elsewhere: u16) -> String {
    if failing == 0 {
        return format!("it failed for the probers {side}, and has yet to stay healthy for long enough");
    }
    let others =
        if elsewhere > 0 { format!(", {healthy} of {elsewhere} elsewhere see it healthy") } else { String::new() };
    format!("{failing} of {total} probers {side} see it failing{others}")
}

/// One finding for the `failures` of one side and region, which differ only in their service.
fn path_finding(failures: &[PathFailure], fleet: &Fleet) -> Option<Finding> {
    let first = failures.iter().min_by_key(|p| p.since)?;
    let (from, side) = match first.from {
        PathFrom::Group(g) => (&fleet.groups.get(g.at())?.name, "near these clients"),
        PathFrom::Provider(p) => (&fleet.providers.get(p.at())?.name, "there"),
    };
    let services = failures.iter().filter_map(|failure| fleet.services.get(failure.service?.at()));
    let names: Vec<String> = services.map(|service| service.name.to_string()).collect();
    let services = list_names("; this affects", &names).unwrap_or_default();
    let delay = first.recovery_delay(fleet.rules.up_after);
    let held =
        if first.recoveries > 0 { format!("; held down until it has been reached for {delay}") } else { String::new() };
    Some(Finding {
        kind: "path",
        site: None,
        name: format!("from {from} to {}", fleet.regions.get(first.to.at())?.name),
        status: "failing",
        since: first.since,
        evidence: path_message(side, first.failing, first.near, first.healthy, first.elsewhere) + &services + &held,
    })
}

/// The status and evidence of a passive failure, or `None` if it has ended.
fn describe_passive_failure(failure: &PassiveFailure) -> Option<(&'static str, String)> {
    let status = match failure.health {
        Health::Down => "failing",
        Health::Degraded => "erring",
        Health::Healthy | Health::Unknown => return None,
    };
    let PassiveFailure { affected, edges, rate, .. } = failure;
    Some((status, format!("{affected} of {edges} edges see {rate} of their requests fail there")))
}

fn followed_finding(failure: &FollowedFailure, fleet: &Fleet) -> Option<Finding> {
    let region = |r: RegionIx| Some(&fleet.regions.get(r.at())?.name);
    let from = region(failure.from)?;
    let to = region(failure.to)?;
    let FollowedFailure { origin_rate: before, rate, .. } = failure;
    let evidence =
        format!("{before} of the requests failed in {from}, and {rate} in {to} since it took over the traffic");
    let name = fleet.services.get(failure.service.at())?.name.to_string();
    Some(Finding {
        kind: "service",
        site: None,
        name,
        status: "followed by its problem",
        since: failure.since,
        evidence,
    })
}

/// Describes a move, without a full stop: `payroll/eu for edge-de: 34 % moved (voluntary): drained by drain 7`.
#[must_use]
pub fn move_message(m: &Move, fleet: &Fleet) -> String {
    let class = fleet.class_name(m.class);
    let group = &fleet.groups[m.group.at()].name;
    format!("{class} for {group}: {} moved ({}): {}", m.share, m.kind.as_str(), reason_message(&m.cause, fleet))
}

/// Maximum names listed in a message. The rest are only counted.
const NAMED_MAX: usize = 3;

fn list_names(prefix: &str, names: &[String]) -> Option<String> {
    let first = names.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        n if n <= NAMED_MAX => Some(format!("{prefix} {first}")),
        n => Some(format!("{prefix} {first} and {} more", n - NAMED_MAX)),
    }
}

/// Describes a plan's changes other than weights, without a full stop: endpoints excluded or restored, and regions that
/// join or leave the spill order of some class. Empty if there are none.
#[must_use]
pub fn change_message(before: &Plan, after: &Plan, fleet: &Fleet) -> String {
    let endpoints = |plan: &Plan, other: &Plan| -> Vec<String> {
        let is_new = |e: &&EndpointIx| other.excluded_endpoints.binary_search(e).is_err();
        let all = plan.excluded_endpoints.iter().filter(is_new);
        all.filter_map(|e| fleet.endpoints.get(e.at())).map(|e| e.name.to_string()).collect()
    };
    let entered = spill_gains(before, after);
    let left = spill_gains(after, before);
    let regions = |set: &BTreeSet<RegionIx>| -> Vec<String> {
        set.iter().filter_map(|r| fleet.regions.get(r.at())).map(|r| r.name.to_string()).collect()
    };
    let spill_orders = |p: &Plan| p.splits.iter().map(|s| s.spill.clone()).collect::<Vec<_>>();
    let order_only = entered.is_empty() && left.is_empty() && spill_orders(before) != spill_orders(after);
    let parts = [
        list_names("removes from routing:", &endpoints(after, before)),
        list_names("returns to routing:", &endpoints(before, after)),
        list_names("adds to the spill order:", &regions(&entered)),
        list_names("removes from the spill order:", &regions(&left)),
        dns_change_message(before, after, fleet),
        scaling_message(before, after, fleet),
        measured_shed_message(before, after, fleet),
        list_names("gives other backends the share of:", &newly_down_backends(before, after, fleet)),
        list_names("returns the share of:", &newly_down_backends(after, before, fleet)),
        order_only.then(|| "reorders the spill order".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn newly_down_backends(before: &Plan, after: &Plan, fleet: &Fleet) -> Vec<String> {
    let added = after.down_backends.iter().filter(|class| !before.down_backends.contains(class));
    added.map(|class| fleet.class_name(*class)).collect()
}

/// Names the local data that applications leave behind when `after` replaces `before`.
#[must_use]
pub fn data_left_message(before: &Plan, after: &Plan, fleet: &Fleet) -> Option<String> {
    let mut messages = Vec::new();
    for store in fleet.kubernetes.placements.iter().filter(|placement| placement.has_local_data) {
        let home = |plan: &Plan| {
            let mut splits = plan.splits.iter().filter(|split| store.classes.contains(&split.class));
            splits.find_map(|split| fleet.regions.get(split.weights.first()?.region.at()))
        };
        if let Some(old) = home(before)
            && home(after).is_some_and(|new| new.name != old.name)
        {
            messages.push(format!("the data of {} stays behind in {}", store.deployment, old.name));
        }
    }
    if messages.is_empty() {
        return None;
    }
    Some(format!("{}, and traffic returns only if you drain its new region", messages.join(", ")))
}

/// Describes the splits whose shed share changes with their measured load.
fn measured_shed_message(before: &Plan, after: &Plan, fleet: &Fleet) -> Option<String> {
    let name = |class, group: GroupIx| format!("{} for {}", fleet.class_name(class), fleet.groups[group.at()].name);
    let changed = after.measured_shed.iter().filter(|new| !before.measured_shed.contains(new));
    let changed: Vec<String> = changed.map(|new| format!("{} of {}", new.shed, name(new.class, new.group))).collect();
    let remains = |class, group| after.measured_shed.iter().any(|new| (new.class, new.group) == (class, group));
    let ended = before.measured_shed.iter().filter(|old| !remains(old.class, old.group));
    let ended: Vec<String> = ended.map(|old| name(old.class, old.group)).collect();
    let parts = [list_names("by measured load, sheds", &changed), list_names("sheds by demand again:", &ended)];
    parts.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}

/// Describes changes to the desired replicas: `scales payroll/eu in gcp-nl-1 from 2 to 10`.
#[must_use]
pub fn scaling_message(before: &Plan, after: &Plan, fleet: &Fleet) -> Option<String> {
    let change = |(pool, _)| match (before.replicas_of(pool), after.replicas_of(pool)) {
        (Some(old), Some(new)) if old != new => Some(format!("{} from {old} to {new}", fleet.pool_name(pool))),
        (None, Some(new)) => Some(format!("{} to {new}", fleet.pool_name(pool))),
        (Some(_) | None, _) => None,
    };
    let is_released = |pool: &_| before.replicas_of(*pool).is_some() && after.replicas_of(*pool).is_none();
    let released = fleet.pools().map(|(pool, _)| pool).filter(is_released).map(|pool| fleet.pool_name(pool));
    let parts = [
        list_names("scales", &fleet.pools().filter_map(change).collect::<Vec<_>>()),
        list_names("stops scaling", &released.collect::<Vec<_>>()),
    ];
    parts.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}

/// Regions that are in the spill order of some split in `after`, but were neither in it nor weighted in `before`.
fn spill_gains(before: &Plan, after: &Plan) -> BTreeSet<RegionIx> {
    let mut gained = BTreeSet::new();
    for s in &after.splits {
        let old = before.split(s.class, s.group);
        let was_listed =
            |r: &RegionIx| old.is_some_and(|o| o.share(*r) > Bps::ZERO || o.spill.iter().any(|ring| ring.contains(r)));
        gained.extend(s.spill.iter().flatten().copied().filter(|r| !was_listed(r)));
    }
    gained
}
