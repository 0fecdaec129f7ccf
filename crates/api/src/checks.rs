//! Graded checks for `tidegate check`, each with a hint. Computed only from the status and [`Seen`], without I/O.

use crate::present::{Present, clocks_apart, versions, versions_sentence};
use crate::{CheckLine, Checks, DriverState, ServerLine, Status, Unwell};

/// Maximum tolerated clock skew in milliseconds.
pub const CLOCKS_MAX_MS: u64 = 500;

/// An Alertmanager that the server sends alerts to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pager {
    pub address: String,
    /// Delivery error and its duration, or `None` if delivery works.
    pub fault: Option<String>,
}

/// Check inputs that are not part of the status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// A plan is committed.
    pub planned: bool,
    /// Number of connected edges that reject a resource.
    pub edges_refusing: usize,
    /// Number of regions and providers that are down. Services that are down in a region are listed in the status.
    pub places_down: usize,
    /// Difference between the configuration directory and the active configuration.
    pub directory: Option<String>,
    /// Servers sharing the store; empty for a single server.
    pub servers: Vec<ServerLine>,
    /// All live servers and probers.
    pub present: Vec<Present>,
    /// Whole days until the server's certificate expires; `None` without TLS.
    pub certificate_days: Option<i64>,
    /// Alertmanagers that this server sends alerts to.
    pub pagers: Vec<Pager>,
    /// Checks of feeds, prices, budgets and eviction notices, if any.
    pub cost: Vec<CheckLine>,
}

/// Runs all checks.
#[must_use]
pub fn checks(status: &Status, seen: &Seen) -> Checks {
    let mut checks = edges(status, seen);
    checks.extend(fleet(status, seen));
    checks.push(certificate(seen.certificate_days));
    checks.push(paging(&seen.pagers));
    checks.extend(findings(&status.unwell));
    checks.push(driver(status.driver.as_ref()));
    checks.push(servers(&seen.servers));
    checks.extend(together(&seen.present));
    checks.extend(seen.cost.iter().cloned());
    Checks { api_version: crate::VERSION.to_owned(), checks }
}

fn line(name: &str, grade: &str, found: String, mend: &str) -> CheckLine {
    CheckLine {
        name: name.to_owned(),
        grade: grade.to_owned(),
        found,
        mend: if grade == "ok" { String::new() } else { mend.to_owned() },
    }
}

/// Checks for findings other than Down: check name, prefix of the matching status entry, and hint.
const FINDINGS: [(&str, &str, &str); 4] = [
    ("every place is reached from everywhere", "path ", "run `tidegate verdicts` to see which paths fail"),
    (
        "the providers' APIs answer",
        "api ",
        "if the API is healthy, override with `tidegate provider api NAME --well --reason \"...\"`",
    ),
    ("the gossip is whole", "gossip ", "run `tidegate members` to find unreachable members, then open the gossip port between them"),
    (
        "no problem follows the traffic",
        "service ",
        "check what all regions share: releases, databases, a particular kind of request",
    ),
];

/// Checks for degraded locations and for findings other than Down.
fn findings(unwell: &[Unwell]) -> Vec<CheckLine> {
    let degraded = unwell.iter().filter(|u| u.health == "degraded").count();
    let gray = line(
        "no place is gray",
        graded(degraded > 0, "warning"),
        format!("{degraded} degraded"),
        "run `tidegate verdicts` to see the votes; traffic moves away in steps",
    );
    let one = |(name, prefix, mend): (&str, &str, &str)| {
        let mut found = unwell.iter().filter(|u| u.what.starts_with(prefix));
        match found.next() {
            None => line(name, "ok", "yes".to_owned(), mend),
            Some(u) => line(name, "warning", format!("{}: {}", u.what, u.evidence), mend),
        }
    };
    std::iter::once(gray).chain(FINDINGS.map(one)).collect()
}

/// Checks that servers sharing a store have a leader.
fn driver(driver: Option<&DriverState>) -> CheckLine {
    let found = match driver {
        None => "single server".to_owned(),
        Some(driver) if driver.is_nobody() => "no leader: no decisions are being made".to_owned(),
        Some(driver) => driver.name.clone(),
    };
    let mend = "check the store, then the server logs; a new server on the same --store will take over";
    line("one server drives", graded(driver.is_some_and(DriverState::is_nobody), "failed"), found, mend)
}

/// Checks that the servers can reach each other.
fn servers(all: &[ServerLine]) -> CheckLine {
    let unheard: Vec<&str> = all.iter().filter(|s| s.state == "unheard").map(|s| s.name.as_str()).collect();
    let found = match (all.is_empty(), unheard.is_empty()) {
        (true, _) => "single server".to_owned(),
        (false, true) => "yes".to_owned(),
        (false, false) => format!("cannot reach {}", unheard.join(" and ")),
    };
    let mend = "run `tidegate members` for the cause, then open the gRPC port between the servers";
    line("the servers hear each other", graded(!unheard.is_empty(), "warning"), found, mend)
}

/// Checks clock skew and version skew across servers and probers.
fn together(all: &[Present]) -> [CheckLine; 2] {
    let apart = clocks_apart(all);
    let far = apart.ms > CLOCKS_MAX_MS;
    let found = match far {
        true => format!("{} is at least {} ms ahead of {}", apart.fast, apart.ms, apart.slow),
        false => format!("skew of at least {} ms", apart.ms),
    };
    [
        line(
            "the clocks agree",
            graded(far, "warning"),
            found,
            "run `tidegate members` to find the outlier, then check time synchronization on that host",
        ),
        line(
            "servers and probers are of one version",
            graded(versions(all).len() > 1, "warning"),
            versions_sentence(all),
            "upgrade the older ones, the leader last; `tidegate version` lists them",
        ),
    ]
}

fn graded(bad: bool, worst: &'static str) -> &'static str {
    if bad { worst } else { "ok" }
}

/// Checks the plan, the vantages and the edges.
fn edges(status: &Status, seen: &Seen) -> Vec<CheckLine> {
    let nacked = seen.edges_refusing;
    let few = status.vantages_eligible * 2 < status.vantages_configured;
    vec![
        line(
            "a plan is committed",
            graded(!seen.planned, "failed"),
            format!("generation {}", status.generation),
            "check the server log",
        ),
        line(
            "vantages vote",
            graded(few, "failed"),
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
fn down(places: usize, unwell: &[Unwell]) -> CheckLine {
    let is_lost = |u: &&Unwell| u.what.starts_with("place ") && u.health == "down";
    let down = places + unwell.iter().filter(is_lost).count();
    line(
        "nothing is down",
        graded(down > 0, "warning"),
        format!("{down} providers, regions and services in a region are down"),
        "`tidegate verdicts` shows the evidence",
    )
}

/// Checks the fleet's current state and its risks.
fn fleet(status: &Status, seen: &Seen) -> Vec<CheckLine> {
    let differs = &seen.directory;
    vec![
        down(seen.places_down, &status.unwell),
        line(
            "every single loss has a plan",
            graded(!status.unprotected.is_empty(), "warning"),
            format!("{} failure scenarios have no plan", status.unprotected.len()),
            "add capacity or a permitted region; `tidegate plan --config DIR --lose PLACE` shows what fails",
        ),
        line(
            "automation acts",
            graded(!status.automation_safety.on, "warning"),
            if status.automation_safety.on { "on" } else { "paused" }.to_owned(),
            "`tidegate automation resume --reason \"...\"`",
        ),
        line(
            "the store keeps writes",
            graded(status.store != "ok", "failed"),
            status.store.clone(),
            "FULL: free space; no answer: `tidegate explain runbook store-away`; OLDER: `tidegate explain runbook restore`",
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
    let mend = "run `tidegate pki rotate` where the certificate was issued, then replace the old file";
    line("the server's certificate lasts", grade, found, mend)
}

/// Checks that alerts reach an Alertmanager even if Prometheus is down.
fn paging(pagers: &[Pager]) -> CheckLine {
    let failing: Vec<String> =
        pagers.iter().filter_map(|p| Some(format!("cannot deliver to {}: {}", p.address, p.fault.as_ref()?))).collect();
    let worst = if failing.len() == pagers.len() { "failed" } else { "warning" };
    let found = match (pagers.len(), failing.first()) {
        (0, _) => "none configured: only Prometheus sends alerts".to_owned(),
        (_, Some(first)) => first.clone(),
        (count, None) => format!("{count} of {count} accept alerts"),
    };
    let mend = "check that Alertmanager and this server's --alertmanager flag";
    line("alerts reach the Alertmanagers", graded(!failing.is_empty(), worst), found, mend)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str, state: &str) -> ServerLine {
        ServerLine {
            name: name.to_owned(),
            api: String::new(),
            version: "0.1.0".to_owned(),
            drives: false,
            state: state.to_owned(),
            why_not: String::new(),
            edges: 0,
            generation: 7,
            apart_ms: 0,
            ahead_ms: None,
            ahead_error_ms: 0,
        }
    }

    #[test]
    fn who_is_off_is_named_with_whom_and_by_how_much() {
        let present = |name: &str, version: &str, ahead| Present {
            name: name.to_owned(),
            version: version.to_owned(),
            ahead: Some((ahead, if ahead == 0 { 0 } else { 20 })),
        };
        let grades = |all: &[Present]| together(all).map(|c| c.grade);
        let mut all = vec![present("server-1", "0.1.0", 0), present("aws-1", "0.1.0", 520)];
        assert_eq!(grades(&all), ["ok", "ok"]);
        all[1] = present("aws-1", "0.2.0", 521);
        assert_eq!(grades(&all), ["warning", "warning"]);
        let found = together(&all).map(|c| c.found);
        assert_eq!(found[0], "aws-1 is at least 501 ms ahead of server-1");
        assert_eq!(found[1], "0.1.0 (server-1), 0.2.0 (aws-1)");
    }

    #[test]
    fn where_none_of_several_servers_drives_the_check_fails() {
        let of = |here: bool, name: &str| DriverState { here, name: name.to_owned(), api: String::new() };
        for (among, grade, found) in [
            (None, "ok", "single server"),
            (Some(of(true, "server-1")), "ok", "server-1"),
            (Some(of(false, "server-2")), "ok", "server-2"),
            (Some(of(false, "")), "failed", "no leader"),
        ] {
            let line = driver(among.as_ref());
            assert!(line.grade == grade && line.found.starts_with(found), "{line:?}");
        }
    }

    #[test]
    fn a_service_that_is_lost_in_a_region_is_down() {
        let unwell = |what: &str, health: &str| Unwell {
            what: what.to_owned(),
            health: health.to_owned(),
            for_ms: 1,
            evidence: String::new(),
        };
        let of = |health: &str, places_down| {
            let unwell = [unwell("place payroll in aws/us-east-1", health), unwell("region aws/us-east-1", "down")];
            let line = down(places_down, &unwell);
            (line.grade, line.found.split(' ').next().map(str::to_owned))
        };
        assert_eq!(of("down", 1), ("warning".to_owned(), Some("2".to_owned())));
        assert_eq!(of("down", 0), ("warning".to_owned(), Some("1".to_owned())));
        assert_eq!(of("degraded", 0), ("ok".to_owned(), Some("0".to_owned())));
    }

    #[test]
    fn a_server_that_is_not_heard_is_named() {
        assert_eq!(servers(&[]).found, "single server");
        let unheard = server("server-2", "unheard");
        let line = servers(&[server("server-1", "alive"), unheard, server("server-3", "silent")]);
        assert_eq!((line.grade.as_str(), line.found.as_str()), ("warning", "cannot reach server-2"));
    }

    #[test]
    fn a_certificate_is_told_of_before_it_ends() {
        for (days, grade) in
            [(None, "ok"), (Some(21), "ok"), (Some(20), "warning"), (Some(0), "warning"), (Some(-1), "failed")]
        {
            let line = certificate(days);
            assert_eq!(line.grade, grade, "{days:?}");
            assert_eq!(line.mend.is_empty(), grade == "ok", "{days:?}");
        }
    }

    #[test]
    fn whoever_cannot_page_is_told_of_before_it_is_needed() {
        let pager =
            |fault: Option<&str>| Pager { address: "http://a:9093".to_owned(), fault: fault.map(str::to_owned) };
        let (well, hangs) = (pager(None), pager(Some("no answer, for 3 min")));
        for (pagers, grade, found) in [
            (vec![], "ok", "none configured"),
            (vec![well.clone()], "ok", "1 of 1"),
            (vec![well, hangs.clone()], "warning", "cannot deliver to http://a:9093: no answer, for 3 min"),
            (vec![hangs.clone(), hangs], "failed", "cannot deliver to http://a:9093"),
        ] {
            let line = paging(&pagers);
            assert!(line.grade == grade && line.found.starts_with(found), "{line:?}");
        }
    }

    #[test]
    fn what_is_found_besides_down_has_its_line_and_its_mend() {
        assert!(findings(&[]).iter().all(|c| c.grade == "ok" && c.mend.is_empty()));
        for (name, prefix, mend) in FINDINGS {
            let unwell = Unwell {
                what: format!("{prefix}x"),
                health: "down".to_owned(),
                for_ms: 1,
                evidence: "seen so".to_owned(),
            };
            let lines = findings(&[unwell]);
            let bad: Vec<&CheckLine> = lines.iter().filter(|c| c.grade != "ok").collect();
            assert_eq!(bad.len(), 1, "{name}");
            assert_eq!((bad[0].name.as_str(), bad[0].mend.as_str()), (name, mend));
            assert_eq!(bad[0].found, format!("{prefix}x: seen so"));
        }
    }
}
