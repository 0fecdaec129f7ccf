//! Adds the findings, alerts, alarms and checks that no other symptom has covered. Whatever is unknown here still
//! becomes a problem, so a new alarm or check shows up without a change to this module.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use crate::alerting;
use std::collections::BTreeMap;
use tidegate_api::problems::{ProblemSeverity, ReferenceKind};
use tidegate_api::render::plain_label;
use tidegate_api::{CheckLine, runbooks};
use tidegate_domain::{Endpoint, Finding, Health};

/// The index of the runbooks, for what has none of its own.
const INDEX: &str = "README";

/// Alerts whose messages only condense the readiness or the store's members, which have symptoms of their own.
const CONDENSED_ALERTS: [&str; 4] =
    [crate::entries::REQUESTS_FAIL, "TidegateLossUnprotected", "TidegateLossUnverified", "TidegateStoreMemberDown"];
/// The check that does the same.
const CONDENSED_CHECK: &str = "every single loss is protected";

/// The name of a check, the title of its problem, and its runbook.
const CHECKS: &[(&str, &str, &str)] = &[
    ("a plan is committed", "No plan is committed", "plan-refused"),
    ("vantages vote", "Too few probers can vote", "prober-not-eligible"),
    ("the probers' sweeps arrive", "Some probers' sweeps do not arrive", "prober-not-eligible"),
    ("edges are connected", "No proxy is connected", "control-plane-dead"),
    ("edges hold the committed plan", "Some proxies lack the current plan", "nack"),
    ("no edge refuses a resource", "Some proxies reject their configuration", "nack"),
    ("every single loss would be detected", "An outage might not be handled", "not-protected"),
    ("every single loss has a plan", "Not every loss is known to have a plan", "not-protected"),
    ("nothing is down", "Something is down", "provider-down"),
    ("no place is gray", "Something is slow or partly failing", "gray"),
    ("every place is reached from everywhere", "A network path has failed", "path-failure"),
    ("the providers' APIs answer", "A provider's API is impaired", "api-trouble"),
    ("the gossip is whole", "The gossip is partitioned", "gossip-cut"),
    ("no problem follows the traffic", "A service fails wherever its traffic goes", "problem-followed"),
    ("automation acts", "Safety automation is paused", "automation-off"),
    ("the store keeps writes", "The store accepts no writes", "store-full"),
    ("the store reports no problem", "The store reports a problem", "store-full"),
    ("the global store reports no problem", "The global store reports a problem", "global-store-unreachable"),
    ("every member of the store answers", "A member of the store does not answer", "store-member-down"),
    ("every member of the global store answers", "A member of the global store does not answer", "store-member-down"),
    ("the store's version is supported", "The store's etcd version is too old", INDEX),
    ("the global store's version is supported", "The global store's etcd version is too old", INDEX),
    ("the servers' token files agree", "The servers' token files differ, or were not compared", INDEX),
    ("proxies, probers and servers have unique names", "Two processes use the same name", INDEX),
    ("one server drives", "No Tidegate server is the leader", "no-driver"),
    ("the servers hear each other", "The servers cannot reach each other", "server-unheard"),
    ("every server could lead", "Not every server could lead", "server-unheard"),
    ("the clocks agree", "The clocks disagree", "clock-skew"),
    ("servers and probers are of one version", "Servers and probers run different versions", "mixed-versions"),
    ("the server's certificate lasts", "This server's certificate needs renewing", "certificates"),
    ("every server's certificate lasts", "A server's certificate needs renewing", "certificates"),
    ("the listeners' certificates last", "A listener's certificate needs renewing", "certificates"),
    ("the probers' certificates last", "A prober's certificate needs renewing", "certificates"),
    ("reports are signed", "Probers' reports could be forged or are refused", "certificates"),
    ("alerts reach the Alertmanagers", "Alerts do not reach an Alertmanager", "paging"),
    ("history is archived and pruned", "History is not archived or pruned", "archive"),
    ("the token issuers' keys arrive", "A token issuer's keys do not arrive", "token-keys"),
    ("edges are healthy at every address", "An address of an edge is down", "edge-down"),
    ("DNS servers have the committed plan", "A DNS server lacks the current plan", "dns-server-silent"),
    ("databases can fail over", "A database might not fail over", "database-at-risk"),
    ("external databases have one writer", "An external database needs attention", "database-at-risk"),
    ("volumes can fail over", "Some volumes might not fail over", "volume-at-risk"),
    ("the feeds answer", "A feed is failing", "feeds"),
    ("every price is fresh", "A price is stale", "feeds"),
    ("readings are believed", "Feed readings are rejected", "unbelieved"),
    ("books and history are kept", "Cost state or history cannot be written", "books"),
    ("budgets hold", "A service is over its budget", "budget"),
    ("no machine is being evicted", "Instances are being evicted", "eviction"),
    ("the configuration directory is what runs", "The configuration directory differs from what runs", INDEX),
];

/// Runbooks that cover unrelated faults, so that sharing one does not mean sharing a cause.
const BROAD_RUNBOOKS: [&str; 3] = [INDEX, "not-protected", "certificates"];

/// Adds the planner's findings as evidence or as problems, and what has no verdict for lack of a quorum.
pub(super) fn add_findings(board: &mut Board, inputs: &Inputs<'_>, findings: &[Finding]) {
    let fleet = &inputs.model.fleet;
    let mut endpoints: BTreeMap<&str, &Endpoint> = BTreeMap::new();
    if findings.iter().any(|finding| finding.kind == "endpoint") {
        endpoints.extend(fleet.endpoints.iter().map(|endpoint| (endpoint.name.as_str(), endpoint)));
    }
    for finding in findings {
        let name = &finding.name;
        let text = format!("{} {name} is {}: {}", finding.kind, plain_label(finding.status), finding.evidence);
        let tag = Tag::Finding(finding.kind, name.clone());
        if let Some(problem) = board.problem(&tag) {
            problem.evidence.push(text);
            continue;
        }
        let symptom = match finding.kind {
            "api" => {
                let is_own = |region: &usize| fleet.regions[*region].name.provider.as_str() == name;
                let regions = (0..fleet.regions.len()).filter(is_own);
                Symptom::new(format!("api:{name}"), ProblemSeverity::Warning, "api-trouble")
                    .title(format!("The API of {name} is impaired"))
                    .about(ReferenceKind::Provider, name)
                    .response("Only safety moves change its traffic.")
                    .caused_by(regions.map(|region| Tag::Lost(region.into())))
            }
            "endpoint" => endpoint_symptom(name, endpoints.get(name.as_str()).copied()),
            "gossip" => titled_by_runbook("gossip", "gossip-cut"),
            "prober" => titled_by_runbook("probers", "prober-not-eligible").about(ReferenceKind::Prober, name),
            "region" => titled_by_runbook(&format!("region:{name}"), "region-down").about(ReferenceKind::Region, name),
            "service" => titled_by_runbook("services", "bad-release").caused_by([Tag::runbook("bad-release")]),
            other => Symptom::new(format!("finding:{other}"), ProblemSeverity::Warning, INDEX).title(&text),
        };
        board.add(symptom.cause(text).since(finding.since).explains([tag]));
    }

    for subject in inputs.status.unhealthy.iter().filter(|subject| subject.health == Health::Unknown.as_str()) {
        if board.explains(&Tag::Message(subject.what.clone())) {
            continue;
        }
        let symptom = Symptom::new("no-quorum", ProblemSeverity::Warning, "long-unknown")
            .title("The health of some locations is unknown")
            .cause(format!("{}: {}", subject.what, subject.evidence))
            .response("Tidegate changes no weights without a verdict.")
            .next_step("See which probers vote, and what they see.", "tidegate verdicts")
            .caused_by([Tag::runbook("prober-not-eligible")]);
        board.add(symptom);
    }
}

fn endpoint_symptom(name: &str, endpoint: Option<&Endpoint>) -> Symptom {
    let symptom = Symptom::new("endpoints", ProblemSeverity::Warning, "endpoint-down")
        .title("Some endpoints keep failing")
        .about(ReferenceKind::Endpoint, name)
        .response("Tidegate sends their traffic to the other endpoints.")
        .next_step("Check their logs.", format!("tidegate explain endpoint {name}"));
    let Some(&Endpoint { service, region, .. }) = endpoint else { return symptom };
    symptom.caused_by([Tag::Lost(region), Tag::FailsEverywhere(service), Tag::FailsIn(service, region)])
}

fn titled_by_runbook(id: &str, runbook: &str) -> Symptom {
    let title = runbooks::title(runbook).unwrap_or_else(|| runbook.to_owned());
    Symptom::new(id, ProblemSeverity::Warning, runbook).title(title)
}

/// The symptom of an alert, with the urgency and the runbook of its rule.
pub(super) fn alert_symptom(alert: &str, message: &str) -> Symptom {
    let rule = alerting::rule_named(alert);
    let runbook = rule.and_then(|rule| runbooks::named(&rule.runbook));
    let id = format!("alert:{alert}");
    let mut symptom = match runbook {
        Some(runbook) => titled_by_runbook(&id, runbook),
        None => Symptom::new(id, ProblemSeverity::Warning, INDEX).title(format!("The alert {alert} is active")),
    };
    if rule.is_some_and(|rule| rule.severity == "page") {
        symptom.problem.severity = ProblemSeverity::Major;
    }
    symptom.message(message)
}

/// Adds the alerts of the subsystems, and then whatever else `status` reports.
pub(super) fn add_alerts(board: &mut Board, inputs: &Inputs<'_>) {
    for alert in inputs.alerts.iter().filter(|alert| !CONDENSED_ALERTS.contains(&alert.alert)) {
        if !board.explains(&Tag::Message(alert.message.clone())) {
            board.add(alert_symptom(alert.alert, &alert.message).caused_by([Tag::Alert(alert.alert)]));
        }
    }
    let status = inputs.status;
    for alarm in &status.alarms {
        if !board.explains(&Tag::Message(alarm.clone())) {
            let symptom = Symptom::new("alarms", ProblemSeverity::Warning, INDEX)
                .title("An alarm is active")
                .message(alarm)
                .next_step("Look the alarm up in the list of runbooks.", "tidegate status");
            board.add(symptom);
        }
    }
    if alerting::is_silent(inputs.model, inputs.now) {
        let symptom = Symptom::new("cycles", ProblemSeverity::Major, "control-plane-dead")
            .title("This server makes no decisions")
            .cause(format!("Its last planning cycle ran {} ago.", inputs.now.mono.since(inputs.model.cycled)));
        board.add(symptom);
    }
    if status.insecure_plaintext {
        let symptom = Symptom::new("plaintext", ProblemSeverity::Warning, "certificates")
            .title("This server uses plain text")
            .cause("It listens beyond loopback without TLS, so anyone who reaches it can claim to be a proxy.");
        board.add(symptom);
    }
}

pub(super) fn add_checks(board: &mut Board, checks: &[CheckLine]) {
    for check in checks.iter().filter(|check| check.grade != "ok" && check.name != CONDENSED_CHECK) {
        if board.explains(&Tag::Message(check.found.clone())) {
            continue;
        }
        let known = CHECKS.iter().find(|(name, ..)| *name == check.name);
        let runbook = known.map_or(INDEX, |(_, _, runbook)| *runbook);
        let text = format!("The check \"{}\" found: {}", check.name, check.found);
        if !BROAD_RUNBOOKS.contains(&runbook)
            && let Some(problem) = board.problem(&Tag::runbook(runbook))
        {
            problem.evidence.push(text);
            continue;
        }
        let title = match known {
            Some((_, title, _)) => (*title).to_owned(),
            None => format!("The check \"{}\" does not pass", check.name),
        };
        let id = format!("check:{}", check.name.replace(' ', "-"));
        let mut symptom = Symptom::new(id, ProblemSeverity::Warning, runbook).title(title).cause(text);
        if !check.hint.is_empty() {
            symptom = symptom.next_step(&check.hint, "tidegate check");
        }
        board.add(symptom);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_check_names_a_runbook_that_exists() {
        for (name, _, runbook) in CHECKS {
            assert!(runbooks::find(runbook).is_some(), "{name}: {runbook}");
        }
    }
}
