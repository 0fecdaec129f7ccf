//! Converts domain values (verdicts, votes, shares, splits, switches) to their API form, so that the server and other
//! readers of a plan use the same wording.

pub mod dns;
pub mod readiness;
pub mod requests;
pub mod sites;

use crate::SwitchState;
use crate::UnhealthyKind;
use std::collections::BTreeMap;
use tidegate_domain::{
    Alarm, AutomationSwitch, ClassSplit, CycleReport, Disposition, EndpointIx, Finding, Fleet, Health, Intents, Mono,
    Plan, ProbeFailure, Reason, Serving, SplitReport, Subject, TargetState, VantageReport, Verdict, Vote, VoteKind,
    Wall, Weight,
};

/// Renders all verdicts and findings.
#[must_use]
pub fn verdicts(
    fleet: &Fleet,
    verdicts: &[Verdict],
    reports: &[Option<VantageReport>],
    found: &[Finding],
    now: Mono,
) -> crate::Verdicts {
    let finding = |f: &Finding| crate::FindingLine {
        kind: f.kind.to_owned(),
        name: f.name.clone(),
        finding: f.status.to_owned(),
        for_ms: now.since(f.since).0,
        evidence: f.evidence.clone(),
    };
    crate::Verdicts {
        api_version: crate::VERSION.to_owned(),
        verdicts: verdicts.iter().map(|v| verdict(fleet, v, reports, now)).collect(),
        findings: found.iter().map(finding).collect(),
        omitted: BTreeMap::new(),
    }
}

/// The wording that operators see for a state whose name in JSON is fixed for compatibility.
#[must_use]
pub fn plain_label(name: &str) -> &str {
    match name {
        "in trouble" => "impaired",
        "erring" => "returning errors",
        "cut" => "partitioned",
        "unheard" => "unreachable",
        "silent" => "not running",
        "carries" => "serving",
        "stepping" => "lowering weights",
        "acking" => "waiting for proxies to acknowledge",
        "emptying" => "waiting for the rest to leave",
        "trying" => "canary starting",
        "watched" => "canary running",
        "taken" => "applied",
        "failing-open" => "failing open",
        "no-route" => "no route",
        other => other,
    }
}

/// Renders one message per finding.
#[must_use]
pub fn finding_messages(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|f| format!("{} {} is {}: {}", f.kind, f.name, plain_label(f.status), f.evidence)).collect()
}

/// Renders a verdict as of `now`. `reports` are the reports it was based on.
#[must_use]
pub fn verdict(fleet: &Fleet, v: &Verdict, reports: &[Option<VantageReport>], now: Mono) -> crate::VerdictLine {
    let failure = |report: &VantageReport| cause(fleet, v.subject, report);
    crate::VerdictLine {
        kind: v.subject.kind().to_owned(),
        name: fleet.subject_name(v.subject),
        health: v.health.as_str().to_owned(),
        for_ms: now.since(v.since).0,
        voters: v.voters,
        eligible: v.eligible,
        agreeing: v.agreeing,
        agreeing_providers: v.agreeing_providers,
        votes: v.votes.iter().map(|vote| vote_line(fleet, vote, reports, failure)).collect(),
    }
}

/// Maximum number of known names listed in an error.
const LISTED_NAMES_MAX: usize = 20;

/// Finds a subject by name and by its [`Subject::kind`]. On failure, returns the known names of that kind.
pub fn find_subject(fleet: &Fleet, kind: &str, name: &str) -> Result<Subject, Vec<String>> {
    let providers = (0..fleet.providers.len()).map(|i| Subject::Provider(i.into()));
    let regions = (0..fleet.regions.len()).map(|i| Subject::Region(i.into()));
    let endpoints = (0..fleet.endpoints.len()).map(|i| Subject::Endpoint(i.into()));
    let mut of_kind = providers.chain(regions).chain(endpoints).filter(|a| a.kind() == kind);
    let known = of_kind.clone().take(LISTED_NAMES_MAX);
    let found = of_kind.find(|a| fleet.subject_name(*a) == name);
    found.ok_or_else(|| known.map(|a| fleet.subject_name(a)).collect())
}

/// Whether `verdict` is relevant to `about`: it is the same location, contains it, or lies within it.
#[must_use]
pub fn concerns(fleet: &Fleet, about: Subject, verdict: Subject) -> bool {
    let location_of = |subject: Subject| match subject {
        Subject::Provider(p) => (p, None),
        Subject::Region(r) => (fleet.provider_of(r), Some(r)),
        Subject::Endpoint(e) => {
            let region = fleet.endpoints[e.at()].region;
            (fleet.provider_of(region), Some(region))
        }
    };
    let are_different_endpoints = matches!((about, verdict), (Subject::Endpoint(a), Subject::Endpoint(b)) if a != b);
    let (provider, region) = location_of(about);
    let (verdict_provider, verdict_region) = location_of(verdict);
    // A subject without a region is a provider, which contains all of its regions.
    let regions_overlap = region.is_none() || verdict_region.is_none() || region == verdict_region;
    provider == verdict_provider && regions_overlap && !are_different_endpoints
}

/// Maximum number of recent events shown for a location.
const RECENT_EVENTS_MAX: usize = 10;

/// The latest events about a location: verdicts, findings, drains and operator overrides.
#[must_use]
pub fn recent_events(fleet: &Fleet, about: Subject, events: &[crate::EventLine]) -> Vec<crate::EventLine> {
    let name = fleet.subject_name(about);
    let inside = |label: &str| {
        let is_below = label.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with('/'));
        label == name || (is_below && matches!(about, Subject::Provider(_)))
    };
    latest_events(events, |event| event.about.split([' ', ':']).any(inside))
}

/// The latest of the events that `is_wanted` selects, oldest first.
pub fn latest_events(
    events: &[crate::EventLine],
    is_wanted: impl Fn(&crate::EventLine) -> bool,
) -> Vec<crate::EventLine> {
    let newest_first = events.iter().rev().filter(|event| is_wanted(event));
    let mut found: Vec<_> = newest_first.take(RECENT_EVENTS_MAX).cloned().collect();
    found.reverse();
    found
}

/// Lists configured vantages, then other members. `gossip_members` holds each member and whether it is suspect.
/// `ineligible_reason` returns why the vantage with a given index may not vote, or `None` if it may.
#[must_use]
pub fn members(
    fleet: &Fleet,
    gossip_members: &[(&str, bool)],
    reports: &[Option<VantageReport>],
    ineligible_reason: impl Fn(usize) -> Option<String>,
    now: Mono,
) -> crate::Members {
    let label = |name: &str, reported: bool| match gossip_members.iter().find(|m| m.0 == name) {
        Some((_, true)) => "suspect",
        Some((_, false)) => "alive",
        None if reported => "down",
        None => "never seen",
    };
    let vantages = fleet.vantages.iter().enumerate().map(|(i, vantage)| {
        let report = reports.get(i).and_then(Option::as_ref);
        let why_not = ineligible_reason(i);
        // Targets after the endpoints are provider APIs, which do not count here.
        let endpoints = report.into_iter().flat_map(|r| r.targets.iter().take(fleet.endpoints.len()));
        let failing = endpoints.filter(|t| **t == TargetState::Failing).count();
        crate::MemberLine {
            name: vantage.name.to_string(),
            location: fleet.regions[vantage.region.at()].name.to_string(),
            gossip: label(vantage.name.as_str(), report.is_some()).to_owned(),
            eligible: why_not.is_none(),
            why_not: why_not.unwrap_or_default(),
            report_age_ms: report.map(|r| now.since(r.arrived).0),
            references_reached: report.map_or(0, |r| r.local_health.references_reached),
            failing: u32::try_from(failing).unwrap_or(u32::MAX),
            ..Default::default()
        }
    });
    let others = gossip_members.iter().filter(|m| fleet.vantages.iter().all(|v| v.name.as_str() != m.0));
    let others = others.map(|(name, _)| crate::MemberLine {
        name: (*name).to_owned(),
        gossip: label(name, true).to_owned(),
        why_not: "not a configured vantage".to_owned(),
        ..Default::default()
    });
    let members = vantages.chain(others).collect();
    crate::Members { api_version: crate::VERSION.to_owned(), members, servers: Vec::new() }
}

/// The API name of a vote kind, such as `cut-off`.
#[must_use]
pub fn vote_name(kind: VoteKind) -> &'static str {
    match kind {
        VoteKind::Up => "up",
        VoteKind::Slow => "slow",
        VoteKind::UserPath => "user-path",
        VoteKind::Down => "down",
        VoteKind::Unseen => "unseen",
        VoteKind::Stale => "stale",
        VoteKind::CutOff => "cut-off",
        VoteKind::Unreliable => "self-doubt",
        VoteKind::OtherRevision => "other-revision",
        VoteKind::Isolated => "isolated",
    }
}

/// Renders a vote. `cause` finds the reason for a failure in the voter's report.
fn vote_line(
    fleet: &Fleet,
    vote: &Vote,
    reports: &[Option<VantageReport>],
    cause: impl Fn(&VantageReport) -> Option<ProbeFailure>,
) -> crate::VoteLine {
    let vantage = &fleet.vantages[vote.vantage.at()];
    let report = reports.get(vote.vantage.at()).and_then(Option::as_ref);
    let failing_now = vote.kind == VoteKind::Down || vote.kind.is_gray();
    let failure = if failing_now { report.and_then(cause) } else { None };
    crate::VoteLine {
        vantage: vantage.name.to_string(),
        location: fleet.regions[vantage.region.at()].name.to_string(),
        vote: vote_name(vote.kind).to_owned(),
        why: failure.map(|failure| failure.to_string()),
        age_ms: vote.age.map(|a| a.0),
    }
}

/// The most common failure cause that one vantage reports for the subject's endpoints.
fn cause(fleet: &Fleet, subject: Subject, report: &VantageReport) -> Option<ProbeFailure> {
    if let Subject::Endpoint(e) = subject {
        return report.cause(e.at());
    }
    let mut counts: BTreeMap<ProbeFailure, u32> = BTreeMap::new();
    for (target, cause) in &report.causes {
        // Targets after the endpoints are provider APIs.
        let is_endpoint = (*target as usize) < fleet.endpoints.len();
        if is_endpoint && concerns(fleet, subject, Subject::Endpoint(EndpointIx(*target))) {
            *counts.entry(*cause).or_default() += 1;
        }
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(cause, _)| cause)
}

#[must_use]
pub fn shares(fleet: &Fleet, weights: &[Weight]) -> Vec<crate::RegionShare> {
    let share = |w: &Weight| crate::RegionShare {
        region: fleet.regions[w.region.at()].name.to_string(),
        share_bps: w.share.get(),
    };
    weights.iter().map(share).collect()
}

#[must_use]
pub fn splits(fleet: &Fleet, plan: &Plan) -> Vec<crate::SplitLine> {
    let line = |s: &ClassSplit| {
        let (serving, shed) = match s.serving {
            Serving::Routed { shed } => ("routed", shed.get()),
            Serving::WrongJurisdiction => ("wrong-jurisdiction", 0),
            Serving::NoRegion => ("no-place", 0),
        };
        crate::SplitLine {
            class: fleet.class_name(s.class),
            group: fleet.groups[s.group.at()].name.to_string(),
            serving: serving.to_owned(),
            shed_bps: shed,
            weights: shares(fleet, &s.weights),
        }
    };
    plan.splits.iter().map(line).collect()
}

/// The splits that `after` changes.
#[must_use]
pub fn changes(fleet: &Fleet, before: &Plan, after: &Plan) -> Vec<crate::SplitChange> {
    let old_weights = |s: &ClassSplit| before.split(s.class, s.group).map_or_else(Vec::new, |s| s.weights.clone());
    let change = |s: &ClassSplit| crate::SplitChange {
        class: fleet.class_name(s.class),
        group: fleet.groups[s.group.at()].name.to_string(),
        before: shares(fleet, &old_weights(s)),
        after: shares(fleet, &s.weights),
    };
    after.splits.iter().filter(|s| old_weights(s) != s.weights).map(change).collect()
}

/// Maximum bytes of a decision's summary outside the commands that show decisions.
const SUMMARY_MAX: usize = 240;

/// The beginning of a decision's summary, and the command that shows the rest. A short summary stays whole.
#[must_use]
pub fn short_summary(decision: u64, summary: &str) -> String {
    if summary.len() <= SUMMARY_MAX {
        return summary.to_owned();
    }
    // End after a whole item of a list, or else after a word.
    let last_start_of =
        |separator: &str| summary.match_indices(separator).map(|(at, _)| at).filter(|at| *at <= SUMMARY_MAX).max();
    let end = last_start_of(", ").or_else(|| last_start_of(" ")).unwrap_or(summary.len());
    format!("{}, and more: see `tidegate explain decision {decision}`", &summary[..end])
}

/// Formats a count with a singular or plural noun.
#[must_use]
pub fn counted(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// Renders the result of a hypothetical loss.
#[must_use]
pub fn what_if(
    fleet: &Fleet,
    lost: &[String],
    before: Option<&Plan>,
    after: Option<&Plan>,
    gaps: Vec<String>,
) -> crate::WhatIf {
    let lines = |plan: Option<&Plan>| plan.map_or_else(Vec::new, |p| splits(fleet, p));
    let names = before.zip(after).map(|(before, after)| dns::changes(fleet, before, after)).unwrap_or_default();
    let before = lines(before);
    let after = lines(after);
    crate::WhatIf {
        api_version: crate::VERSION.to_owned(),
        lost: lost.to_vec(),
        before,
        after,
        names,
        gaps,
        ..Default::default()
    }
}

/// Renders reasons per class, group and region. `keep` selects splits and `describe` formats each reason.
pub fn locations(
    fleet: &Fleet,
    report: &CycleReport,
    keep: impl Fn(&SplitReport, &Fleet) -> bool,
    describe: impl Fn(&Reason, &Fleet) -> String,
) -> Vec<crate::LocationLine> {
    let mut lines = Vec::new();
    for split in report.splits.iter().filter(|s| keep(s, fleet)) {
        for entry in &split.regions {
            let (label, share) = match entry.disposition {
                Disposition::Carries(share) => ("carries", share.get()),
                Disposition::Idle => ("idle", 0),
                Disposition::Excluded => ("excluded", 0),
            };
            let region = &fleet.regions[entry.region.at()];
            lines.push(crate::LocationLine {
                class: fleet.class_name(split.class),
                group: fleet.groups[split.group.at()].name.to_string(),
                region: region.name.to_string(),
                jurisdiction: region.jurisdiction.to_string(),
                share_bps: share,
                disposition: label.to_owned(),
                reasons: entry.reasons.iter().map(|r| describe(r, fleet)).collect(),
            });
        }
    }
    lines
}

/// Renders a switch's state at `wall`.
#[must_use]
pub fn switch(switch: &AutomationSwitch, wall: Wall) -> SwitchState {
    match switch {
        AutomationSwitch::Paused { reason, by, until } if !switch.is_on(wall) => SwitchState {
            on: false,
            reason: Some(reason.clone()),
            by: Some(by.0.clone()),
            until_ms: until.map(|u| u.0),
        },
        AutomationSwitch::On | AutomationSwitch::Paused { .. } => SwitchState { on: true, ..Default::default() },
    }
}

/// Lists the freeze windows that are open at `wall`.
#[must_use]
pub fn freezes(fleet: &Fleet, wall: Wall) -> Vec<crate::FreezeState> {
    let open = fleet.rules.freeze.iter().filter(|window| (window.from..window.until).contains(&wall));
    open.map(|window| crate::FreezeState { reason: window.reason.clone(), until_ms: window.until.0 }).collect()
}

/// Describes the active overrides other than drains and automation pauses.
#[must_use]
pub fn overrides(fleet: &Fleet, intents: &Intents, wall: Wall) -> Vec<String> {
    let paused = intents.ramps_paused.then(|| "ramps are paused until resumed".to_owned());
    let aborted = intents.ramps_aborted_until.filter(|until| *until > wall);
    let aborted = aborted.map(|until| format!("ramps are held for {} more after an abort", until - wall));
    let apis = intents.api_overrides.iter().filter(|api| api.until > wall).map(|api| {
        let name = &fleet.providers[api.provider.at()].name;
        let state = if api.impaired { "impaired" } else { "healthy" };
        format!("the API of {name} counts as {state} for {} more (by {}: {})", api.until - wall, api.by.0, api.reason)
    });
    paused.into_iter().chain(aborted).chain(apis).collect()
}

/// Lists everything that is down or degraded, providers first. A down provider hides its regions, and a region hides
/// its services. Unknown locations share one entry. Failing paths, impaired provider APIs and gossip partitions come
/// last.
#[must_use]
pub fn unhealthy(fleet: &Fleet, verdicts: &[Verdict], found: &[Finding], now: Mono) -> Vec<crate::UnhealthySubject> {
    let is_down_provider = |v: &&Verdict| v.health == Health::Down && matches!(v.subject, Subject::Provider(_));
    let down_providers: Vec<Subject> = verdicts.iter().filter(is_down_provider).map(|v| v.subject).collect();
    let is_hidden = |subject: Subject| match subject {
        Subject::Provider(_) => false,
        Subject::Region(r) => down_providers.contains(&Subject::Provider(fleet.provider_of(r))),
        Subject::Endpoint(_) => true,
    };
    let shown = || verdicts.iter().filter(|v| !is_hidden(v.subject));
    let mut bad: Vec<&Verdict> = shown().filter(|v| matches!(v.health, Health::Down | Health::Degraded)).collect();
    bad.sort_by_key(|v| matches!(v.subject, Subject::Region(_)));
    let line = |v: &&Verdict| crate::UnhealthySubject {
        kind: UnhealthyKind::Location(v.subject),
        what: format!("{} {}", v.subject.kind(), fleet.subject_name(v.subject)),
        health: v.health.as_str().to_owned(),
        for_ms: now.since(v.since).0,
        evidence: v.evidence(fleet, found),
    };
    let mut all: Vec<crate::UnhealthySubject> = bad.iter().map(line).collect();
    all.extend(sites::unhealthy(fleet, verdicts, found, now));
    let unknowns: Vec<&Verdict> = shown().filter(|v| v.health == Health::Unknown).collect();
    all.extend(unknown(&unknowns, now));
    let finding_line = |f: &Finding| crate::UnhealthySubject {
        kind: finding_kind(f),
        what: format!("{} {}", f.kind, f.name),
        health: if f.kind == "path" { Health::Down.as_str() } else { f.status }.to_owned(),
        for_ms: now.since(f.since).0,
        evidence: f.evidence.clone(),
    };
    all.extend(found.iter().filter(|f| finding_kind(f) != UnhealthyKind::Other).map(finding_line));
    all.extend(found.iter().filter(|f| f.status == "held down").map(finding_line));
    all
}

fn finding_kind(finding: &Finding) -> UnhealthyKind {
    match finding.kind {
        "path" => UnhealthyKind::Path,
        "api" => UnhealthyKind::Api,
        "gossip" => UnhealthyKind::Gossip,
        "service" => UnhealthyKind::Service,
        _ => UnhealthyKind::Other,
    }
}

/// One entry for all regions of unknown health, or for providers if no region is unknown.
fn unknown(verdicts: &[&Verdict], now: Mono) -> Option<crate::UnhealthySubject> {
    let regions = verdicts.iter().filter(|v| matches!(v.subject, Subject::Region(_))).count();
    let (count, noun) = if regions > 0 { (regions, "region") } else { (verdicts.len(), "provider") };
    Some(crate::UnhealthySubject {
        kind: UnhealthyKind::NoQuorum,
        what: counted(count, noun),
        health: Health::Unknown.as_str().to_owned(),
        for_ms: verdicts.iter().map(|v| now.since(v.since).0).max()?,
        evidence: "no quorum: too few probers in other clouds agree".to_owned(),
    })
}

/// Shed share per class and group.
#[must_use]
pub fn shed(fleet: &Fleet, plan: Option<&Plan>) -> Vec<crate::ClassShare> {
    let shed_share = |s: &ClassSplit| match s.serving {
        Serving::Routed { shed } if shed.get() > 0 => Some(crate::ClassShare {
            class: fleet.class_name(s.class),
            group: fleet.groups[s.group.at()].name.to_string(),
            share_bps: shed.get(),
        }),
        Serving::Routed { .. } | Serving::WrongJurisdiction | Serving::NoRegion => None,
    };
    plan.into_iter().flat_map(|p| &p.splits).filter_map(shed_share).collect()
}

/// The label for an alarm, such as `all_down`.
#[must_use]
pub fn alarm_kind(alarm: &Alarm) -> &'static str {
    match alarm {
        Alarm::AllDown { .. } => "all_down",
        Alarm::NoRegion { .. } => "no_place",
        Alarm::MassFailureHold { .. } => "doubt",
        Alarm::Shedding { .. } => "shedding",
        Alarm::LongUnknown { .. } => "long_unknown",
        Alarm::CutOff { .. } => "cut_off",
        Alarm::ApiImpaired { .. } => "api_trouble",
        Alarm::Partition => "gossip_cut",
        Alarm::FailureFollowed { .. } => "problem_followed",
        Alarm::ClusterUnreachable { .. } => "cluster_unreachable",
        Alarm::Workload { .. } => "workload",
        Alarm::EdgeDown { .. } => "edge_down",
        Alarm::NameFailsOpen { .. } => "name_fails_open",
        Alarm::NameForbidden { .. } => "name_forbidden",
        Alarm::PlanRefused { .. } => "plan_refused",
    }
}

#[cfg(test)]
mod tests {
    use super::{counted, short_summary};

    #[test]
    fn long_summary_ends_after_a_whole_move() {
        let summary = |moves: usize| format!("safety (down): {}", vec!["moves 50 % of a/b for de"; moves].join(", "));
        assert_eq!(short_summary(9, &summary(8)), summary(8));
        let expected = format!("{}, and more: see `tidegate explain decision 9`", summary(8));
        assert_eq!(short_summary(9, &summary(16)), expected);
    }

    #[test]
    fn counted_pluralizes() {
        assert_eq!([0, 1, 2].map(|n| counted(n, "fault")), ["0 faults", "1 fault", "2 faults"]);
    }
}
