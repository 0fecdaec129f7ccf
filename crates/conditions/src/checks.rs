//! The conditions of the fleet as a whole, which follow from its status and readiness, and the view for `check`.

mod readiness;

use tidegate_api::checks::{MAX_CLOCK_SKEW_MS, UNDECLARED_CONTROL_PLANE};
use tidegate_api::conditions::{Condition, Kind, State};
use tidegate_api::render::readiness::abridged;
use tidegate_api::skew::{ComponentInfo, max_clock_skew, versions, versions_summary};
use tidegate_api::{
    Checks, Dns, ItemKind, LeaderStatus, Readiness, ServerLine, Status, UnhealthyKind, UnhealthySubject,
};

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
    /// Number of endpoints that are down beside a working one.
    pub endpoints_down: usize,
    /// Difference between the configuration directory and the active configuration.
    pub directory: Option<String>,
    /// Servers sharing the store; empty for a single server.
    pub servers: Vec<ServerLine>,
    /// The connected programs that report their version.
    pub components: Vec<ComponentInfo>,
    /// Whole days until the server's certificate expires; `None` without TLS.
    pub certificate_days: Option<i64>,
    /// Alertmanagers that this server sends alerts to.
    pub alertmanagers: Vec<AlertmanagerStatus>,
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
pub fn of_fleet(status: &Status, inputs: &CheckInputs) -> Vec<Condition> {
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
    if let Some(dns) = &inputs.dns {
        checks.push(public_edges(&status.unhealthy));
        checks.extend(dns_servers(dns));
    }
    checks
}

/// The response of `GET /v1/checks`.
#[must_use]
pub fn view(mut conditions: Vec<Condition>, dns: Option<Dns>) -> Checks {
    conditions.sort_by_key(|condition| condition.kind);
    let checks = conditions.iter().filter_map(Condition::check_line).collect();
    Checks { api_version: tidegate_api::VERSION.to_owned(), checks, dns }
}

/// Checks that the probers see every edge healthy at each of its addresses.
fn public_edges(unhealthy: &[UnhealthySubject]) -> Condition {
    let edges = unhealthy.iter().filter(|subject| subject.kind == UnhealthyKind::Edge);
    let problems: Vec<String> = edges.map(|subject| format!("{} is {}", subject.what, subject.health)).collect();
    let found = if problems.is_empty() { "yes".to_owned() } else { problems.join(", ") };
    let hint = "`tidegate dns` shows the votes, and where each name leads";
    line(Kind::EdgeUnhealthy, State::Warning.when(!problems.is_empty()), found, hint)
}

/// Checks that every DNS server has acknowledged its current table.
fn dns_servers(dns: &Dns) -> Option<Condition> {
    let servers = dns.expected_servers();
    if servers.is_empty() {
        return None;
    }
    let behind = servers.iter().filter(|server| server.state != "synced");
    let behind: Vec<String> = behind.map(|server| format!("{} is {}", server.name, server.state)).collect();
    let is_rejected = servers.iter().any(|server| server.state == "nacked");
    let grade = if is_rejected { State::Failed } else { State::Warning.when(!behind.is_empty()) };
    let found = if behind.is_empty() { format!("{0} of {0}", servers.len()) } else { behind.join(", ") };
    let hint = "run `tidegate dns` for details; such a server answers from the last table that it accepted";
    Some(line(Kind::DnsServerBehind, grade, found, hint))
}

fn line(kind: Kind, state: State, evidence: String, fix: &str) -> Condition {
    Condition::new(kind, state, evidence).with_fix(fix)
}

/// Checks for findings other than Down: the kind of condition, the matching entries of the status, and hint.
const FINDINGS: [(Kind, UnhealthyKind, &str); 4] = [
    (Kind::AnyPathFailing, UnhealthyKind::Path, "run `tidegate verdicts` to see which paths fail"),
    (
        Kind::AnyApiImpaired,
        UnhealthyKind::Api,
        "if the API is healthy, override with `tidegate provider api NAME --healthy --reason \"...\"`",
    ),
    (
        Kind::AnyPartition,
        UnhealthyKind::Gossip,
        "run `tidegate members` to find unreachable members, then open the gossip port between them",
    ),
    (
        Kind::AnyServiceImpaired,
        UnhealthyKind::Service,
        "check what all regions share: releases, databases, a particular kind of request",
    ),
];

/// Checks for degraded locations and for findings other than Down.
fn findings(unhealthy: &[UnhealthySubject]) -> Vec<Condition> {
    let degraded = unhealthy.iter().filter(|u| u.health == "degraded").count();
    let hint = "run `tidegate verdicts` to see the votes; traffic moves away in steps";
    let gray = line(Kind::SomethingDegraded, State::Warning.when(degraded > 0), format!("{degraded} degraded"), hint);
    let check = |(kind, listed, hint): (Kind, UnhealthyKind, &str)| {
        let mut found = unhealthy.iter().filter(|u| u.kind == listed);
        match found.next() {
            None => line(kind, State::Ok, "yes".to_owned(), hint),
            Some(u) => line(kind, State::Warning, format!("{}: {}", u.what, u.evidence), hint),
        }
    };
    std::iter::once(gray).chain(FINDINGS.map(check)).collect()
}

/// Checks that the loss of any one provider or region would be noticed and acted on.
fn failover(inputs: &CheckInputs) -> Condition {
    let (undeclared, declare) = UNDECLARED_CONTROL_PLANE;
    if let Some(loss) = inputs.unhandled_losses.first() {
        return line(Kind::LossUnhandled, State::Failed, loss.clone(), "`tidegate config check DIR` lists every loss");
    }
    if let Some(loss) = readiness::first_failure(&inputs.readiness, ItemKind::Probers) {
        // A prober that died with its cloud belongs to an outage, for which `check` only warns.
        let is_part_of_outage = inputs.locations_down > 0 && !readiness::has_plan_without_probers(&inputs.readiness);
        let grade = if is_part_of_outage { State::Warning } else { State::Failed };
        return line(Kind::LossUndetected, grade, loss, "run `tidegate members`, then repair those probers");
    }
    if !inputs.control_plane_declared {
        return line(Kind::ControlPlaneUndeclared, State::Warning, undeclared.to_owned(), declare);
    }
    readiness::unless_unverified(Kind::LossUndetected, &inputs.readiness, ItemKind::Probers)
}

/// Checks that servers sharing a store have a leader.
fn leader(leader: Option<&LeaderStatus>) -> Condition {
    let found = match leader {
        None => "single server".to_owned(),
        Some(leader) if leader.is_vacant() => "no leader: no decisions are being made".to_owned(),
        Some(leader) => leader.name.clone(),
    };
    let hint = "check the store, then the server logs; a new server on the same --store will take over";
    line(Kind::LeaderUnseen, State::Failed.when(leader.is_some_and(LeaderStatus::is_vacant)), found, hint)
}

/// Checks that the servers can reach each other.
fn servers(all: &[ServerLine]) -> Condition {
    let unreachable: Vec<&str> = all.iter().filter(|s| s.state == "unheard").map(|s| s.name.as_str()).collect();
    let found = if all.is_empty() {
        "single server".to_owned()
    } else if unreachable.is_empty() {
        "yes".to_owned()
    } else {
        format!("cannot reach {}", unreachable.join(" and "))
    };
    let hint = "run `tidegate members` for the cause, then open the gRPC port between the servers";
    line(Kind::ServersUnreachable, State::Warning.when(!unreachable.is_empty()), found, hint)
}

/// Checks clock skew and version skew.
fn skew_checks(all: &[ComponentInfo]) -> [Condition; 2] {
    let skew = max_clock_skew(all);
    let skewed = skew.ms > MAX_CLOCK_SKEW_MS;
    let found = if skewed {
        format!("{} is at least {} ms ahead of {}", skew.fast, skew.ms, skew.slow)
    } else {
        format!("largest confirmed skew: {} ms", skew.ms)
    };
    let fix_clock = "run `tidegate members` to find the outlier, then check time synchronization on that host";
    let upgrade = "upgrade the older ones, the servers last; `tidegate status` names those that differ from the server";
    let mixed = State::Warning.when(versions(all).len() > 1);
    [
        line(Kind::ClockSkew, State::Warning.when(skewed), found, fix_clock),
        line(Kind::MixedVersions, mixed, versions_summary(all), upgrade),
    ]
}

/// Checks the plan, the vantages and the edges.
fn edges(status: &Status, inputs: &CheckInputs) -> Vec<Condition> {
    let nacked = inputs.edges_rejecting;
    let has_unwatched_loss = readiness::first_failure(&inputs.readiness, ItemKind::Probers).is_some();
    let lacks_voters = has_unwatched_loss && status.vantages_eligible < status.vantages_configured;
    let most_cannot_vote = status.vantages_eligible * 2 < status.vantages_configured;
    vec![
        line(
            Kind::NoPlan,
            State::Failed.when(!inputs.planned),
            format!("generation {}", status.generation),
            "check the server log",
        ),
        line(
            Kind::TooFewVoters,
            if most_cannot_vote { State::Failed } else { State::Warning.when(lacks_voters) },
            format!("{} of {}", status.vantages_eligible, status.vantages_configured),
            "run `tidegate members` to see why each prober cannot vote",
        ),
        line(
            Kind::NoProxies,
            State::Warning.when(status.edges == 0 && status.mode != tidegate_api::FleetMode::Observe),
            status.edges.to_string(),
            "start a proxy; `tidegate bootstrap envoy --node NODE --group GROUP --xds HOST:PORT` generates an Envoy bootstrap file",
        ),
        line(
            Kind::ProxiesBehind,
            State::Warning.when(status.edges_acked < status.edges),
            format!("{} of {}", status.edges_acked, status.edges),
            "run `tidegate edges` to see which proxies are behind",
        ),
        line(
            Kind::ProxiesRejecting,
            State::Failed.when(nacked > 0),
            format!("{nacked} rejecting"),
            "run `tidegate edges` to see their errors",
        ),
    ]
}

/// Checks for providers and regions that are down, and for services that are down in an otherwise healthy region.
fn down(elsewhere: usize, unhealthy: &[UnhealthySubject]) -> Condition {
    let is_lost = |u: &&UnhealthySubject| u.kind == UnhealthyKind::Site && u.health == "down";
    let down = elsewhere + unhealthy.iter().filter(is_lost).count();
    let listed = unhealthy.iter().filter(|subject| subject.health == "down");
    let names: Vec<&str> = listed.map(|subject| subject.what.as_str()).collect();
    let found = if down == 0 || names.is_empty() {
        format!("{down} down")
    } else if names.len() < down {
        // A provider's regions are counted, but not listed.
        format!("{down} down, including {}", abridged(&names, ", "))
    } else {
        format!("{down} down: {}", abridged(&names, ", "))
    };
    line(Kind::SomethingDown, State::Warning.when(down > 0), found, "`tidegate problems` shows the cause")
}

/// Checks the fleet's current state and its risks.
fn fleet(status: &Status, inputs: &CheckInputs) -> Vec<Condition> {
    let differs = &inputs.directory;
    vec![
        down(inputs.locations_down + inputs.endpoints_down, &status.unhealthy),
        readiness::planned(&inputs.readiness),
        line(
            Kind::AutomationPaused,
            State::Warning.when(!status.automation_safety.on),
            if status.automation_safety.on { "on" } else { "paused" }.to_owned(),
            "run `tidegate automation resume --reason \"...\"`",
        ),
        line(
            Kind::StoreUnwritable,
            State::Failed.when(status.store != "ok"),
            status.store.clone(),
            "if FULL, free up space; if it does not answer, run `tidegate explain runbook store-away`; if OLDER, run `tidegate explain runbook restore`",
        ),
        line(
            Kind::AnyAlarm,
            State::Failed.when(!status.alarms.is_empty()),
            status.alarms.first().cloned().unwrap_or_else(|| "none".to_owned()),
            "`tidegate status -o json` lists all alarms",
        ),
        line(
            Kind::DirectoryDiffers,
            State::Warning.when(differs.is_some()),
            differs.clone().unwrap_or_else(|| "yes".to_owned()),
            "if `tidegate config history` shows that the active configuration is newer, copy its files to the directory; otherwise run `tidegate config apply DIR --reason \"...\"`",
        ),
    ]
}

/// Warn when the certificate has fewer days left than this. Matches the alert `TidegateCertificateEnds`.
const CERTIFICATE_DAYS: i64 = 21;

/// Checks that the server's certificate is valid for at least three more weeks.
fn certificate(days: Option<i64>) -> Condition {
    let (grade, found) = match days {
        None => (State::Ok, "no certificate: the server uses plaintext".to_owned()),
        Some(..0) => (State::Failed, "expired: new connections fail".to_owned()),
        Some(days) => (State::Warning.when(days < CERTIFICATE_DAYS), format!("{days} days")),
    };
    let hint = "run `tidegate pki rotate` where the certificate was issued, then replace the old file";
    line(Kind::OwnCertificateEnds, grade, found, hint)
}

/// Checks that alerts reach an Alertmanager even if Prometheus is down.
fn paging(pagers: &[AlertmanagerStatus]) -> Condition {
    let failing: Vec<String> =
        pagers.iter().filter_map(|p| Some(format!("cannot deliver to {}: {}", p.address, p.error.as_ref()?))).collect();
    let worst = if failing.len() == pagers.len() { State::Failed } else { State::Warning };
    let found = match (pagers.len(), failing.first()) {
        (0, _) => "none configured: only Prometheus sends alerts".to_owned(),
        (_, Some(first)) => first.clone(),
        (count, None) => format!("{count} of {count} accept alerts"),
    };
    let hint = "check that Alertmanager is running, and that this server's --alertmanager flag names it";
    line(Kind::AlertsUndelivered, worst.when(!failing.is_empty()), found, hint)
}

#[cfg(test)]
mod tests {
    use super::readiness::tests::readiness as readiness_of;
    use super::*;
    use tidegate_api::{DnsServerLine, ReadinessItem};

    fn server(name: &str, state: &str) -> ServerLine {
        ServerLine { name: name.to_owned(), state: state.to_owned(), ..Default::default() }
    }

    fn subject(kind: UnhealthyKind, what: &str, health: &str) -> UnhealthySubject {
        UnhealthySubject { kind, what: what.into(), health: health.into(), for_ms: 1, evidence: "the evidence".into() }
    }

    #[test]
    fn skew_checks_name_the_outliers() {
        let component = |name: &str, version: &str, ahead| ComponentInfo {
            name: name.to_owned(),
            version: version.to_owned(),
            ahead: Some((ahead, if ahead == 0 { 0 } else { 20 })),
        };
        let grades = |all: &[ComponentInfo]| skew_checks(all).map(|c| c.state);
        let mut all = vec![component("server-1", "0.1.0", 0), component("aws-1", "0.1.0", 520)];
        assert_eq!(grades(&all), [State::Ok, State::Ok]);
        all[1] = component("aws-1", "0.2.0", 521);
        assert_eq!(grades(&all), [State::Warning, State::Warning]);
        let found = skew_checks(&all).map(|c| c.evidence);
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
                .state
        };
        assert_eq!(
            [grade(&[], true), grade(&[], false), grade(&["if aws fails"], false)],
            [State::Ok, State::Warning, State::Failed]
        );
    }

    #[test]
    fn dead_prober_fails_unless_an_outage_leaves_nowhere_to_go() {
        let probers = ReadinessItem::failed(ItemKind::Probers, "quorum", "nobody votes", "repair them");
        let no_plan = ReadinessItem::failed(ItemKind::Plan, "plan", "no region is left", "add one");
        let grade = |items, locations_down| {
            let readiness = readiness_of([("aws", items)]);
            failover(&CheckInputs { locations_down, readiness, ..CheckInputs::default() }).state
        };
        assert_eq!(grade(vec![probers.clone()], 1), State::Failed);
        assert_eq!(grade(vec![probers.clone(), no_plan.clone()], 0), State::Failed);
        assert_eq!(grade(vec![probers, no_plan], 1), State::Warning);
    }

    #[test]
    fn leader_check_fails_without_a_leader() {
        let elected = |here: bool, name: &str| LeaderStatus { here, name: name.to_owned(), api: String::new() };
        for (status, grade, found) in [
            (None, State::Ok, "single server"),
            (Some(elected(true, "server-1")), State::Ok, "server-1"),
            (Some(elected(false, "server-2")), State::Ok, "server-2"),
            (Some(elected(false, "")), State::Failed, "no leader"),
        ] {
            let line = leader(status.as_ref());
            assert!(line.state == grade && line.evidence.starts_with(found), "{line:?}");
        }
    }

    #[test]
    fn partial_list_of_what_is_down_says_so() {
        let unhealthy = [subject(UnhealthyKind::Other, "provider aws", "down")];
        assert_eq!(down(2, &unhealthy).evidence, "2 down, including provider aws");
        assert_eq!(down(1, &unhealthy).evidence, "1 down: provider aws");
    }

    #[test]
    fn service_down_in_one_region_is_counted() {
        let count = |health: &str, locations_down| {
            let unhealthy = [
                subject(UnhealthyKind::Site, "place payroll in aws/us-east-1", health),
                subject(UnhealthyKind::Other, "region aws/us-east-1", "down"),
            ];
            let line = down(locations_down, &unhealthy);
            (line.state, line.evidence.split(' ').next().map(str::to_owned))
        };
        assert_eq!(count("down", 1), (State::Warning, Some("2".to_owned())));
        assert_eq!(count("down", 0), (State::Warning, Some("1".to_owned())));
        assert_eq!(count("degraded", 0), (State::Ok, Some("0".to_owned())));
    }

    #[test]
    fn dns_server_that_is_behind_warns_and_one_that_rejects_fails() {
        let grade = |state: &str| {
            let server = DnsServerLine { state: state.to_owned(), ..DnsServerLine::default() };
            dns_servers(&Dns { servers: vec![server], ..Dns::default() }).map(|line| line.state)
        };
        let grades = ["synced", "stale", "disconnected", "nacked"].map(|state| grade(state).unwrap());
        assert_eq!(grades, [State::Ok, State::Warning, State::Warning, State::Failed]);
        assert_eq!(grade(DnsServerLine::ELSEWHERE), None);
    }

    #[test]
    fn dead_address_of_an_edge_is_named() {
        assert_eq!(public_edges(&[subject(UnhealthyKind::Other, "region aws/us-east-1", "down")]).state, State::Ok);
        let line = public_edges(&[subject(UnhealthyKind::Edge, "edge edge-de at 192.0.2.10", "down")]);
        assert_eq!((line.state, line.evidence.as_str()), (State::Warning, "edge edge-de at 192.0.2.10 is down"));
    }

    #[test]
    fn unreachable_server_is_named() {
        assert_eq!(servers(&[]).evidence, "single server");
        let unreachable = server("server-2", "unheard");
        let line = servers(&[server("server-1", "alive"), unreachable, server("server-3", "silent")]);
        assert_eq!((line.state, line.evidence.as_str()), (State::Warning, "cannot reach server-2"));
    }

    #[test]
    fn certificate_check_warns_before_expiry() {
        let cases = [
            (None, State::Ok),
            (Some(21), State::Ok),
            (Some(20), State::Warning),
            (Some(0), State::Warning),
            (Some(-1), State::Failed),
        ];
        for (days, grade) in cases {
            let line = certificate(days);
            assert_eq!(line.state, grade, "{days:?}");
            assert_eq!(line.fix.is_empty(), grade == State::Ok, "{days:?}");
        }
    }

    #[test]
    fn alert_delivery_failures_are_reported() {
        let address = "http://a:9093";
        let pager = |error: Option<&str>| AlertmanagerStatus { address: address.into(), error: error.map(Into::into) };
        let healthy = pager(None);
        let hangs = pager(Some("no answer, for 3 min"));
        for (pagers, grade, found) in [
            (vec![], State::Ok, "none configured"),
            (vec![healthy.clone()], State::Ok, "1 of 1"),
            (vec![healthy, hangs.clone()], State::Warning, "cannot deliver to http://a:9093: no answer, for 3 min"),
            (vec![hangs.clone(), hangs], State::Failed, "cannot deliver to http://a:9093"),
        ] {
            let line = paging(&pagers);
            assert!(line.state == grade && line.evidence.starts_with(found), "{line:?}");
        }
    }

    #[test]
    fn each_finding_has_a_check_and_a_hint() {
        assert!(findings(&[]).iter().all(|c| c.state == State::Ok && c.fix.is_empty()));
        for (kind, listed, hint) in FINDINGS {
            let lines = findings(&[subject(listed, "x", "down")]);
            let bad: Vec<&Condition> = lines.iter().filter(|c| c.state != State::Ok).collect();
            assert_eq!(bad.len(), 1, "{kind:?}");
            assert_eq!((bad[0].kind, bad[0].fix.as_str()), (kind, hint));
            assert_eq!(bad[0].evidence, "x: the evidence");
        }
    }
}
