//! What `tidegate check` prints, each check graded, with the mend beside it.
//!
//! Owns the grades and their words; refuses to look anything up: what is judged stands in the status and in [`Seen`].

use crate::present::{Present, clocks_apart, versions, versions_sentence};
use crate::{CheckLine, Checks, DriverState, ServerLine, Status, Unwell};

/// Clocks may differ by so much, milliseconds.
pub const CLOCKS_MAX_MS: u64 = 500;

/// An Alertmanager that a server tells its alerts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pager {
    /// Its address.
    pub address: String,
    /// Why it does not take them, and for how long; none: it does.
    pub fault: Option<String>,
}

/// What is judged and stands in no status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// A plan is committed.
    pub planned: bool,
    /// Connected edges that refuse a resource.
    pub edges_refusing: usize,
    /// Regions and providers that are down. Services that are down in a region stand in the status.
    pub places_down: usize,
    /// How the configuration directory differs from what runs.
    pub directory: Option<String>,
    /// Each of several servers on a store.
    pub servers: Vec<ServerLine>,
    /// All servers and probers that are there.
    pub present: Vec<Present>,
    /// Whole days until the server's certificate ends; none where it speaks plain text.
    pub certificate_days: Option<i64>,
    /// Alertmanagers that this server tells its alerts.
    pub pagers: Vec<Pager>,
    /// Of feeds, prices, budgets and notices, where there are any.
    pub cost: Vec<CheckLine>,
}

/// All checks.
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

/// What was found besides Down: by what an entry of the status begins with, its mend.
const FINDINGS: [(&str, &str, &str); 4] = [
    ("every place is reached from everywhere", "path ", "`tidegate verdicts` shows from where it is not"),
    (
        "the providers' APIs answer",
        "api ",
        "`tidegate provider api NAME --well --reason \"...\"` where you know better",
    ),
    ("the gossip is whole", "gossip ", "`tidegate members` shows who is lost; open the gossip's port between them"),
    (
        "no problem follows the traffic",
        "service ",
        "look at what all places share: releases, databases, one kind of request",
    ),
];

/// What was found besides Down, and gray places.
fn findings(unwell: &[Unwell]) -> Vec<CheckLine> {
    let degraded = unwell.iter().filter(|u| u.health == "degraded").count();
    let gray = line(
        "no place is gray",
        graded(degraded > 0, "warning"),
        format!("{degraded} degraded"),
        "`tidegate verdicts` shows who finds it so; it is left in steps",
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

/// Whether anything is decided, where several servers share a store.
fn driver(driver: Option<&DriverState>) -> CheckLine {
    let found = match driver {
        None => "there is one server".to_owned(),
        Some(driver) if driver.is_nobody() => "none is seen to drive: nothing is decided".to_owned(),
        Some(driver) => driver.name.clone(),
    };
    let mend = "look at the store, then at the servers' logs; one more server on the same --store takes over";
    line("one server drives", graded(driver.is_some_and(DriverState::is_nobody), "failed"), found, mend)
}

/// What several servers need of each other.
fn servers(all: &[ServerLine]) -> CheckLine {
    let unheard: Vec<&str> = all.iter().filter(|s| s.state == "unheard").map(|s| s.name.as_str()).collect();
    let found = match (all.is_empty(), unheard.is_empty()) {
        (true, _) => "there is one".to_owned(),
        (false, true) => "yes".to_owned(),
        (false, false) => format!("not {}", unheard.join(" and ")),
    };
    let mend = "`tidegate members` says why; open the gRPC port between them";
    line("the servers hear each other", graded(!unheard.is_empty(), "warning"), found, mend)
}

/// What servers and probers need of each other.
fn together(all: &[Present]) -> [CheckLine; 2] {
    let apart = clocks_apart(all);
    let far = apart.ms > CLOCKS_MAX_MS;
    let found = match far {
        true => format!("{} is {} ms ahead of {}, at the least", apart.fast, apart.ms, apart.slow),
        false => format!("{} ms apart at the least", apart.ms),
    };
    [
        line(
            "the clocks agree",
            graded(far, "warning"),
            found,
            "`tidegate members` shows which of them stands alone; look at that machine's time service",
        ),
        line(
            "servers and probers are of one version",
            graded(versions(all).len() > 1, "warning"),
            versions_sentence(all),
            "renew the older ones, the driver last; `tidegate version` lists them",
        ),
    ]
}

fn graded(bad: bool, worst: &'static str) -> &'static str {
    if bad { worst } else { "ok" }
}

/// Who votes, who follows.
fn edges(status: &Status, seen: &Seen) -> Vec<CheckLine> {
    let nacked = seen.edges_refusing;
    let few = status.vantages_eligible * 2 < status.vantages_configured;
    vec![
        line(
            "a plan is committed",
            graded(!seen.planned, "failed"),
            format!("generation {}", status.generation),
            "look at the server's log",
        ),
        line(
            "vantages vote",
            graded(few, "failed"),
            format!("{} of {}", status.vantages_eligible, status.vantages_configured),
            "`tidegate members` says why each does not vote",
        ),
        line(
            "edges are connected",
            graded(status.edges == 0, "warning"),
            status.edges.to_string(),
            "start one; `tidegate bootstrap envoy --node NODE --group GROUP --xds HOST:PORT` writes what an Envoy starts from",
        ),
        line(
            "edges hold the committed plan",
            graded(status.edges_acked < status.edges, "warning"),
            format!("{} of {}", status.edges_acked, status.edges),
            "`tidegate edges` shows who is behind",
        ),
        line(
            "no edge refuses a resource",
            graded(nacked > 0, "failed"),
            format!("{nacked} refuse"),
            "`tidegate edges` shows their words",
        ),
    ]
}

/// Providers and regions that are down, and services that are in a region which is not.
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

/// What stands, what is at risk.
fn fleet(status: &Status, seen: &Seen) -> Vec<CheckLine> {
    let differs = &seen.directory;
    vec![
        down(seen.places_down, &status.unwell),
        line(
            "every single loss has a plan",
            graded(!status.unprotected.is_empty(), "warning"),
            format!("{} losses have none", status.unprotected.len()),
            "add capacity or a permitted place; `tidegate plan --config DIR --lose PLACE` shows what fails",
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
            "`tidegate status -o json` lists all",
        ),
        line(
            "the configuration directory is what runs",
            graded(differs.is_some(), "warning"),
            differs.clone().unwrap_or_else(|| "yes".to_owned()),
            "if `tidegate config history` shows what runs as the newer, copy its files there; else `tidegate config reload --reason \"...\"`",
        ),
    ]
}

/// A certificate with fewer days than this is to be renewed. The alert `TidegateCertificateEnds` says the same.
const CERTIFICATE_DAYS: i64 = 21;

/// Whether parts and people will still be let in in three weeks.
fn certificate(days: Option<i64>) -> CheckLine {
    let (grade, found) = match days {
        None => ("ok", "it has none: it speaks plain text".to_owned()),
        Some(..0) => ("failed", "it has ended: new connections fail".to_owned()),
        Some(days) => (graded(days < CERTIFICATE_DAYS, "warning"), format!("{days} days")),
    };
    let mend = "`tidegate pki rotate` renews it where it was made; put the new file in place of the old one";
    line("the server's certificate lasts", grade, found, mend)
}

/// Whether somebody would be woken, also where Prometheus is gone. Known before it is needed.
fn paging(pagers: &[Pager]) -> CheckLine {
    let failing: Vec<String> =
        pagers.iter().filter_map(|p| Some(format!("not {}: {}", p.address, p.fault.as_ref()?))).collect();
    let worst = if failing.len() == pagers.len() { "failed" } else { "warning" };
    let found = match (pagers.len(), failing.first()) {
        (0, _) => "none is named: Prometheus alone pages".to_owned(),
        (_, Some(first)) => first.clone(),
        (count, None) => format!("{count} of {count} take them"),
    };
    let mend = "look at that Alertmanager, and at --alertmanager of this server";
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
        assert_eq!(found[0], "aws-1 is 501 ms ahead of server-1, at the least");
        assert_eq!(found[1], "0.1.0 (server-1), 0.2.0 (aws-1)");
    }

    #[test]
    fn where_none_of_several_servers_drives_the_check_fails() {
        let of = |here: bool, name: &str| DriverState { here, name: name.to_owned(), api: String::new() };
        for (among, grade, found) in [
            (None, "ok", "there is one"),
            (Some(of(true, "server-1")), "ok", "server-1"),
            (Some(of(false, "server-2")), "ok", "server-2"),
            (Some(of(false, "")), "failed", "none is seen"),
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
        assert_eq!(servers(&[]).found, "there is one");
        let unheard = server("server-2", "unheard");
        let line = servers(&[server("server-1", "alive"), unheard, server("server-3", "silent")]);
        assert_eq!((line.grade.as_str(), line.found.as_str()), ("warning", "not server-2"));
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
            (vec![], "ok", "none is named"),
            (vec![well.clone()], "ok", "1 of 1"),
            (vec![well, hangs.clone()], "warning", "not http://a:9093: no answer, for 3 min"),
            (vec![hangs.clone(), hangs], "failed", "not http://a:9093"),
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
