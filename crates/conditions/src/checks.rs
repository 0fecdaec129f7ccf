//! Graded checks for `tidegate check`, each with a hint. Computed only from the status and [`CheckInputs`], without I/O.

mod readiness;

use crate::skew::{ComponentInfo, max_clock_skew, versions, versions_summary};
use crate::{CheckLine, Dns, ItemKind, LeaderStatus, Readiness, ServerLine, Status, UnhealthySubject};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum tolerated clock skew in milliseconds.
pub const MAX_CLOCK_SKEW_MS: u64 = 500;

/// `GET /v1/checks`: the results shown by `tidegate check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Checks {
    /// `tidegate/v1`.
    pub api_version: String,
    pub checks: Vec<CheckLine>,
    /// The hosts and zones, for a client to check by DNS queries of its own; absent if the fleet has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<Dns>,
}

/// An Alertmanager that the server sends alerts to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertmanagerStatus {
    pub address: String,
    /// Delivery error and its duration, or `None` if delivery works.
    pub error: Option<String>,
}

/// Check inputs that are not part of the status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckInputs {
    /// A plan is committed.
    pub planned: bool,
    /// Number of connected edges that reject a resource.
    pub edges_rejecting: usize,
    /// Number of regions and providers that are down, and of regions and services in a region that are unreachable
    /// without a verdict. Services that are down in a region are listed in the status.
    pub locations_down: usize,
    /// Difference between the configuration directory and the active configuration.
    pub directory: Option<String>,
    /// Servers sharing the store; empty for a single server.
    pub servers: Vec<ServerLine>,
    /// All live servers and probers.
    pub components: Vec<ComponentInfo>,
    /// Whole days until the server's certificate expires; `None` without TLS.
    pub certificate_days: Option<i64>,
    /// Alertmanagers that this server sends alerts to.
    pub alertmanagers: Vec<AlertmanagerStatus>,
    /// Checks of feeds, prices, budgets and eviction notices, if any.
    pub cost: Vec<CheckLine>,
    /// The losses of a provider or region that would not be detected, or would stop the control plane.
    pub unhandled_losses: Vec<String>,
    /// The prerequisites of each failover. It has no losses if they could not be assessed.
    pub readiness: Readiness,
    /// The fleet says where its servers and store run.
    pub control_plane_declared: bool,
    /// `None` if the fleet has neither DNS names nor zones.
    pub dns: Option<Dns>,
}

#[must_use]
pub fn checks(status: &Status, inputs: &CheckInputs) -> Checks {
    let mut checks = edges(status, inputs);
    checks.extend(fleet(status, inputs));
    checks.push(failover(inputs));
    checks.extend(readiness::protected(&inputs.readiness, status.unverified.first()));
    checks.push(certificate(inputs.certificate_days));
    checks.push(paging(&inputs.alertmanagers));
    checks.extend(findings(&status.unhealthy));
    checks.push(leader(status.leader.as_ref()));
    checks.push(servers(&inputs.servers));
    checks.extend(skew_checks(&inputs.components));
    checks.extend(inputs.cost.iter().cloned());
    if let Some(dns) = &inputs.dns {
        checks.push(public_edges(&status.unhealthy));
        checks.extend(dns_servers(dns));
    }
    Checks { api_version: crate::VERSION.to_owned(), checks, dns: inputs.dns.clone() }
}

/// Checks that the probers see every edge healthy at each of its addresses.
fn public_edges(unhealthy: &[UnhealthySubject]) -> CheckLine {
    let edges = unhealthy.iter().filter(|subject| subject.what.starts_with("edge "));
    let problems: Vec<String> = edges.map(|subject| format!("{} is {}", subject.what, subject.health)).collect();
    let found = if problems.is_empty() { "yes".to_owned() } else { problems.join(", ") };
    let hint = "`tidegate dns` shows the votes, and where each name leads";
    line("edges are healthy at every address", graded(!problems.is_empty(), "warning"), found, hint)
}

/// Checks that every DNS server has acknowledged its current table.
fn dns_servers(dns: &Dns) -> Option<CheckLine> {
    let servers = dns.expected_servers();
    if servers.is_empty() {
        return None;
    }
    let behind = servers.iter().filter(|server| server.state != "synced");
    let behind: Vec<String> = behind.map(|server| format!("{} is {}", server.name, server.state)).collect();
    let is_rejected = servers.iter().any(|server| server.state == "nacked");
    let grade = if is_rejected { "failed" } else { graded(!behind.is_empty(), "warning") };
    let found = if behind.is_empty() { format!("{0} of {0}", servers.len()) } else { behind.join(", ") };
    let hint = "run `tidegate dns` for details; such a server answers from the last table that it accepted";
    Some(line("DNS servers have the committed plan", grade, found, hint))
}

fn line(name: &str, grade: &str, found: String, hint: &str) -> CheckLine {
    let hint = if grade == "ok" { "" } else { hint };
    CheckLine { name: name.to_owned(), grade: grade.to_owned(), found, hint: hint.to_owned() }
}

/// Checks for findings other than Down: check name, prefix of the matching status entry, and hint.
const FINDINGS: [(&str, &str, &str); 4] = [
    ("every place is reached from everywhere", "path ", "run `tidegate verdicts` to see which paths fail"),
    (
        "the providers' APIs answer",
        "api ",
        "if the API is healthy, override with `tidegate provider api NAME --healthy --reason \"...\"`",
    ),
    (
        "the gossip is whole",
        "gossip ",
        "run `tidegate members` to find unreachable members, then open the gossip port between them",
    ),
    (
        "no problem follows the traffic",
        "service ",
        "check what all regions share: releases, databases, a particular kind of request",
    ),
];

/// Checks for degraded locations and for findings other than Down.
fn findings(unhealthy: &[UnhealthySubject]) -> Vec<CheckLine> {
    let degraded = unhealthy.iter().filter(|u| u.health == "degraded").count();
    let hint = "run `tidegate verdicts` to see the votes; traffic moves away in steps";
    let gray = line("no place is gray", graded(degraded > 0, "warning"), format!("{degraded} degraded"), hint);
    let check = |(name, prefix, hint): (&str, &str, &str)| {
        let mut found = unhealthy.iter().filter(|u| u.what.starts_with(prefix));
        match found.next() {
            None => line(name, "ok", "yes".to_owned(), hint),
            Some(u) => line(name, "warning", format!("{}: {}", u.what, u.evidence), hint),
        }
    };
    std::iter::once(gray).chain(FINDINGS.map(check)).collect()
}

/// The warning for a fleet without a `ControlPlane` document, and its hint.
pub const UNDECLARED_CONTROL_PLANE: (&str, &str) = (
    "the fleet does not say where its servers and store run, so a loss may take them with it",
    "add a document of kind ControlPlane",
);

/// Checks that the loss of any one provider or region would be noticed and acted on.
fn failover(inputs: &CheckInputs) -> CheckLine {
    let name = "every single loss would be detected";
    let (undeclared, declare) = UNDECLARED_CONTROL_PLANE;
    if let Some(loss) = inputs.unhandled_losses.first() {
        return line(name, "failed", loss.clone(), "`tidegate config check DIR` lists every loss");
    }
    if let Some(loss) = readiness::first_failure(&inputs.readiness, ItemKind::Probers) {
        // A prober that died with its cloud belongs to an outage, for which `check` only warns.
        let is_part_of_outage = inputs.locations_down > 0 && !readiness::has_plan_without_probers(&inputs.readiness);
        let grade = if is_part_of_outage { "warning" } else { "failed" };
        return line(name, grade, loss, "run `tidegate members`, then repair those probers");
    }
    if !inputs.control_plane_declared {
        return line(name, "warning", undeclared.to_owned(), declare);
    }
    readiness::unless_unverified(name, &inputs.readiness, ItemKind::Probers)
}

/// Checks that servers sharing a store have a leader.
fn leader(leader: Option<&LeaderStatus>) -> CheckLine {
    let found = match leader {
        None => "single server".to_owned(),
        Some(leader) if leader.is_vacant() => "no leader: no decisions are being made".to_owned(),
        Some(leader) => leader.name.clone(),
    };
    let hint = "check the store, then the server logs; a new server on the same --store will take over";
    line("one server drives", graded(leader.is_some_and(LeaderStatus::is_vacant), "failed"), found, hint)
}

/// Checks that the servers can reach each other.
fn servers(all: &[ServerLine]) -> CheckLine {
    let unreachable: Vec<&str> = all.iter().filter(|s| s.state == "unheard").map(|s| s.name.as_str()).collect();
    let found = if all.is_empty() {
        "single server".to_owned()
    } else if unreachable.is_empty() {
        "yes".to_owned()
    } else {
        format!("cannot reach {}", unreachable.join(" and "))
    };
    let hint = "run `tidegate members` for the cause, then open the gRPC port between the servers";
    line("the servers hear each other", graded(!unreachable.is_empty(), "warning"), found, hint)
}

/// Checks clock skew and version skew across servers and probers.
fn skew_checks(all: &[ComponentInfo]) -> [CheckLine; 2] {
    let skew = max_clock_skew(all);
    let skewed = skew.ms > MAX_CLOCK_SKEW_MS;
    let found = if skewed {
        format!("{} is at least {} ms ahead of {}", skew.fast, skew.ms, skew.slow)
    } else {
        format!("largest confirmed skew: {} ms", skew.ms)
    };
    let fix_clock = "run `tidegate members` to find the outlier, then check time synchronization on that host";
    let upgrade = "run `tidegate version` to find the older ones, then upgrade them, the leader last";
    let mixed = graded(versions(all).len() > 1, "warning");
    [
        line("the clocks agree", graded(skewed, "warning"), found, fix_clock),
        line("servers and probers are of one version", mixed, versions_summary(all), upgrade),
    ]
}

/// The grade of a check: `ok`, unless it has found a problem.
fn graded(has_problem: bool, problem_grade: &'static str) -> &'static str {
    if has_problem { problem_grade } else { "ok" }
}

/// Checks the plan, the vantages and the edges.
fn edges(status: &Status, inputs: &CheckInputs) -> Vec<CheckLine> {
    let nacked = inputs.edges_rejecting;
    let has_unwatched_loss = readiness::first_failure(&inputs.readiness, ItemKind::Probers).is_some();
    let lacks_voters = has_unwatched_loss && status.vantages_eligible < status.vantages_configured;
    let most_cannot_vote = status.vantages_eligible * 2 < status.vantages_configured;
    vec![
        line(
            "a plan is committed",
            graded(!inputs.planned, "failed"),
            format!("generation {}", status.generation),
            "check the server log",
        ),
        line(
            "vantages vote",
            if most_cannot_vote { "failed" } else { graded(lacks_voters, "warning") },
            format!("{} of {}", status.vantages_eligible, status.vantages_configured),
            "run `tidegate members` to see why each vantage is ineligible",
        ),
        line(
            "edges are connected",
            graded(status.edges == 0, "warning"),
            status.edges.to_string(),
            "start an edge; `tidegate bootstrap envoy --node NODE --group GROUP --xds HOST:PORT` generates an Envoy bootstrap file",
        ),
        line(
            "edges hold the committed plan",
            graded(status.edges_acked < status.edges, "warning"),
            format!("{} of {}", status.edges_acked, status.edges),
            "run `tidegate edges` to see which edges are behind",
        ),
        line(
            "no edge refuses a resource",
            graded(nacked > 0, "failed"),
            format!("{nacked} rejecting"),
            "run `tidegate edges` to see their errors",
        ),
    ]
}

/// Checks for providers and regions that are down, and for services that are down in an otherwise healthy region.
fn down(locations: usize, unhealthy: &[UnhealthySubject]) -> CheckLine {
    let is_lost = |u: &&UnhealthySubject| u.what.starts_with("place ") && u.health == "down";
    let down = locations + unhealthy.iter().filter(is_lost).count();
    let found = format!("{down} down (providers, regions, or services in a region)");
    line("nothing is down", graded(down > 0, "warning"), found, "`tidegate verdicts` shows the evidence")
}

/// Checks the fleet's current state and its risks.
fn fleet(status: &Status, inputs: &CheckInputs) -> Vec<CheckLine> {
    let differs = &inputs.directory;
    vec![
        down(inputs.locations_down, &status.unhealthy),
        readiness::planned(&inputs.readiness),
        line(
            "automation acts",
            graded(!status.automation_safety.on, "warning"),
            if status.automation_safety.on { "on" } else { "paused" }.to_owned(),
            "run `tidegate automation resume --reason \"...\"`",
        ),
        line(
            "the store keeps writes",
            graded(status.store != "ok", "failed"),
            status.store.clone(),
            "if FULL, free up space; if it does not answer, run `tidegate explain runbook store-away`; if OLDER, run `tidegate explain runbook restore`",
        ),
        line(
            "no alarm stands",
            graded(!status.alarms.is_empty(), "failed"),
            status.alarms.first().cloned().unwrap_or_else(|| "none".to_owned()),
            "`tidegate status -o json` lists all alarms",
        ),
        line(
            "the configuration directory is what runs",
            graded(differs.is_some(), "warning"),
            differs.clone().unwrap_or_else(|| "yes".to_owned()),
            "if `tidegate config history` shows that the active configuration is newer, copy its files to the directory; otherwise run `tidegate config reload --reason \"...\"`",
        ),
    ]
}

/// Warn when the certificate has fewer days left than this. Matches the alert `TidegateCertificateEnds`.
const CERTIFICATE_DAYS: i64 = 21;

/// Checks that the server's certificate is valid for at least three more weeks.
fn certificate(days: Option<i64>) -> CheckLine {
    let (grade, found) = match days {
        None => ("ok", "no certificate: the server uses plaintext".to_owned()),
        Some(..0) => ("failed", "expired: new connections fail".to_owned()),
        Some(days) => (graded(days < CERTIFICATE_DAYS, "warning"), format!("{days} days")),
    };
    let hint = "run `tidegate pki rotate` where the certificate was issued, then replace the old file";
    line("the server's certificate lasts", grade, found, hint)
}

/// Checks that alerts reach an Alertmanager even if Prometheus is down.
fn paging(pagers: &[AlertmanagerStatus]) -> CheckLine {
    let failing: Vec<String> =
        pagers.iter().filter_map(|p| Some(format!("cannot deliver to {}: {}", p.address, p.error.as_ref()?))).collect();
    let worst = if failing.len() == pagers.len() { "failed" } else { "warning" };
    let found = match (pagers.len(), failing.first()) {
        (0, _) => "none configured: only Prometheus sends alerts".to_owned(),
        (_, Some(first)) => first.clone(),
        (count, None) => format!("{count} of {count} accept alerts"),
    };
    let hint = "check that Alertmanager is running, and that this server's --alertmanager flag names it";
    line("alerts reach the Alertmanagers", graded(!failing.is_empty(), worst), found, hint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::readiness::fixtures::readiness as readiness_of;
    use crate::{DnsServerLine, ReadinessItem};

    fn server(name: &str, state: &str) -> ServerLine {
        ServerLine { name: name.to_owned(), state: state.to_owned(), ..Default::default() }
    }

    fn subject(what: &str, health: &str) -> UnhealthySubject {
        UnhealthySubject { what: what.into(), health: health.into(), for_ms: 1, evidence: "the evidence".into() }
    }

    #[test]
    fn skew_checks_name_the_outliers() {
        let component = |name: &str, version: &str, ahead| ComponentInfo {
            name: name.to_owned(),
            version: version.to_owned(),
            ahead: Some((ahead, if ahead == 0 { 0 } else { 20 })),
        };
        let grades = |all: &[ComponentInfo]| skew_checks(all).map(|c| c.grade);
        let mut all = vec![component("server-1", "0.1.0", 0), component("aws-1", "0.1.0", 520)];
        assert_eq!(grades(&all), ["ok", "ok"]);
        all[1] = component("aws-1", "0.2.0", 521);
        assert_eq!(grades(&all), ["warning", "warning"]);
        let found = skew_checks(&all).map(|c| c.found);
        assert_eq!(found[0], "aws-1 is at least 501 ms ahead of server-1");
        assert_eq!(found[1], "0.1.0 (server-1), 0.2.0 (aws-1)");
    }

    #[test]
    fn unhandled_loss_fails_and_undeclared_control_plane_warns() {
        let grade = |losses: &[&str], control_plane_declared| {
            let unhandled_losses = losses.iter().map(|loss| (*loss).to_owned()).collect();
            let probers = ReadinessItem::verified(ItemKind::Probers, "quorum", "3 of 3 vote", 0);
            let readiness = readiness_of([("aws", vec![probers])]);
            failover(&CheckInputs { unhandled_losses, readiness, control_plane_declared, ..CheckInputs::default() })
                .grade
        };
        assert_eq!([grade(&[], true), grade(&[], false), grade(&["if aws fails"], false)], ["ok", "warning", "failed"]);
    }

    #[test]
    fn dead_prober_fails_unless_an_outage_leaves_nowhere_to_go() {
        let probers = ReadinessItem::failed(ItemKind::Probers, "quorum", "nobody votes", "repair them");
        let no_plan = ReadinessItem::failed(ItemKind::Plan, "plan", "no region is left", "add one");
        let grade = |items, locations_down| {
            let readiness = readiness_of([("aws", items)]);
            failover(&CheckInputs { locations_down, readiness, ..CheckInputs::default() }).grade
        };
        assert_eq!(grade(vec![probers.clone()], 1), "failed");
        assert_eq!(grade(vec![probers.clone(), no_plan.clone()], 0), "failed");
        assert_eq!(grade(vec![probers, no_plan], 1), "warning");
    }

    #[test]
    fn leader_check_fails_without_a_leader() {
        let elected = |here: bool, name: &str| LeaderStatus { here, name: name.to_owned(), api: String::new() };
        for (status, grade, found) in [
            (None, "ok", "single server"),
            (Some(elected(true, "server-1")), "ok", "server-1"),
            (Some(elected(false, "server-2")), "ok", "server-2"),
            (Some(elected(false, "")), "failed", "no leader"),
        ] {
            let line = leader(status.as_ref());
            assert!(line.grade == grade && line.found.starts_with(found), "{line:?}");
        }
    }

    #[test]
    fn service_down_in_one_region_is_counted() {
        let count = |health: &str, locations_down| {
            let unhealthy =
                [subject("place payroll in aws/us-east-1", health), subject("region aws/us-east-1", "down")];
            let line = down(locations_down, &unhealthy);
            (line.grade, line.found.split(' ').next().map(str::to_owned))
        };
        assert_eq!(count("down", 1), ("warning".to_owned(), Some("2".to_owned())));
        assert_eq!(count("down", 0), ("warning".to_owned(), Some("1".to_owned())));
        assert_eq!(count("degraded", 0), ("ok".to_owned(), Some("0".to_owned())));
    }

    #[test]
    fn dns_server_that_is_behind_warns_and_one_that_rejects_fails() {
        let grade = |state: &str| {
            let server = DnsServerLine { state: state.to_owned(), ..DnsServerLine::default() };
            dns_servers(&Dns { servers: vec![server], ..Dns::default() }).map(|line| line.grade)
        };
        let grades = ["synced", "stale", "disconnected", "nacked"].map(|state| grade(state).unwrap());
        assert_eq!(grades, ["ok", "warning", "warning", "failed"]);
        assert_eq!(grade(DnsServerLine::ELSEWHERE), None);
    }

    #[test]
    fn dead_address_of_an_edge_is_named() {
        assert_eq!(public_edges(&[subject("region aws/us-east-1", "down")]).grade, "ok");
        let line = public_edges(&[subject("edge edge-de at 192.0.2.10", "down")]);
        assert_eq!((line.grade.as_str(), line.found.as_str()), ("warning", "edge edge-de at 192.0.2.10 is down"));
    }

    #[test]
    fn unreachable_server_is_named() {
        assert_eq!(servers(&[]).found, "single server");
        let unreachable = server("server-2", "unheard");
        let line = servers(&[server("server-1", "alive"), unreachable, server("server-3", "silent")]);
        assert_eq!((line.grade.as_str(), line.found.as_str()), ("warning", "cannot reach server-2"));
    }

    #[test]
    fn certificate_check_warns_before_expiry() {
        let cases = [(None, "ok"), (Some(21), "ok"), (Some(20), "warning"), (Some(0), "warning"), (Some(-1), "failed")];
        for (days, grade) in cases {
            let line = certificate(days);
            assert_eq!(line.grade, grade, "{days:?}");
            assert_eq!(line.hint.is_empty(), grade == "ok", "{days:?}");
        }
    }

    #[test]
    fn alert_delivery_failures_are_reported() {
        let address = "http://a:9093";
        let pager = |error: Option<&str>| AlertmanagerStatus { address: address.into(), error: error.map(Into::into) };
        let (healthy, hangs) = (pager(None), pager(Some("no answer, for 3 min")));
        for (pagers, grade, found) in [
            (vec![], "ok", "none configured"),
            (vec![healthy.clone()], "ok", "1 of 1"),
            (vec![healthy, hangs.clone()], "warning", "cannot deliver to http://a:9093: no answer, for 3 min"),
            (vec![hangs.clone(), hangs], "failed", "cannot deliver to http://a:9093"),
        ] {
            let line = paging(&pagers);
            assert!(line.grade == grade && line.found.starts_with(found), "{line:?}");
        }
    }

    #[test]
    fn each_finding_has_a_check_and_a_hint() {
        assert!(findings(&[]).iter().all(|c| c.grade == "ok" && c.hint.is_empty()));
        for (name, prefix, hint) in FINDINGS {
            let lines = findings(&[subject(&format!("{prefix}x"), "down")]);
            let bad: Vec<&CheckLine> = lines.iter().filter(|c| c.grade != "ok").collect();
            assert_eq!(bad.len(), 1, "{name}");
            assert_eq!((bad[0].name.as_str(), bad[0].hint.as_str()), (name, hint));
            assert_eq!(bad[0].found, format!("{prefix}x: the evidence"));
        }
    }
}
