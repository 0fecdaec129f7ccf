//! Adds the findings and conditions that no other symptom has covered. A new kind of condition becomes a problem
//! without a change to this module.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use std::collections::BTreeMap;
use tidegate_api::UnhealthyKind;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::problems::{ProblemSeverity, ReferenceKind};
use tidegate_api::render::plain_label;
use tidegate_domain::{Endpoint, Finding, Health, Subject};

/// The index of the runbooks, for what has none of its own.
const INDEX: &str = "README";

/// Runbooks that cover unrelated faults, so that sharing one does not mean sharing a cause.
const BROAD_RUNBOOKS: [&str; 6] = [INDEX, "bad-rollout", "mixed-versions", "restore", "not-protected", "certificates"];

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
            "gossip" => Symptom::new("gossip", ProblemSeverity::Warning, "gossip-cut")
                .title("A server is partitioned from the gossip"),
            "prober" => Symptom::new("probers", ProblemSeverity::Warning, "prober-not-eligible")
                .title("A prober is silent, cut off or ineligible to vote")
                .about(ReferenceKind::Prober, name),
            "region" => Symptom::new(format!("region:{name}"), ProblemSeverity::Warning, "region-down")
                .title("A region is down")
                .about(ReferenceKind::Region, name),
            "service" => Symptom::new("services", ProblemSeverity::Warning, "bad-release")
                .title("A service fails in every region")
                .caused_by([Tag::runbook("bad-release")]),
            other => Symptom::new(format!("finding:{other}"), ProblemSeverity::Warning, INDEX).title(&text),
        };
        board.add(symptom.cause(text).since(finding.since).explains([tag]));
    }

    add_unknown(board, inputs);
}

fn add_unknown(board: &mut Board, inputs: &Inputs<'_>) {
    let model = inputs.model;
    let mut unknown = Vec::new();
    for verdict in model.verdicts.iter().filter(|verdict| verdict.health == Health::Unknown) {
        // Traffic leaves a region that no prober reaches even without a verdict, and that has its own problem.
        if let Subject::Region(region) = verdict.subject
            && !board.explains(&Tag::Unserved(region))
        {
            unknown.push(format!("{} has no verdict: too few probers outside it agree", inputs.region_name(region)));
        }
    }
    let unconfirmed =
        inputs.status.unhealthy.iter().filter(|subject| subject.kind == UnhealthyKind::UnconfirmedEndpoint);
    unknown.extend(unconfirmed.map(|subject| format!("{}: {}", subject.what, subject.evidence)));
    for cause in unknown {
        let symptom = Symptom::new("no-quorum", ProblemSeverity::Warning, "long-unknown")
            .title("The health of some locations is unknown")
            .cause(cause)
            .response("The lack of a verdict alone moves no traffic.")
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
    symptom.caused_by([Tag::Unserved(region), Tag::FailsEverywhere(service), Tag::FailsIn(service, region)])
}

/// Those with an alert come first, so that a check of the same thing becomes their evidence.
pub(super) fn add_conditions(board: &mut Board, conditions: &[Condition]) {
    let mut active: Vec<&Condition> = conditions.iter().filter(|condition| condition.is_active()).collect();
    active.sort_by_key(|condition| condition.kind.entry().alert.is_none());
    for condition in active {
        let entry = condition.kind.entry();
        if entry.is_summary || board.explains(&Tag::Covers(condition.kind)) {
            continue;
        }
        let mut symptom = Symptom::of(condition).caused_by([Tag::Causes(condition.kind)]);
        if condition.kind == Kind::NoProxies {
            symptom = symptom.impact("If the proxies have stopped, every request fails, and nothing counts that.");
        }
        if let (None, Some(check)) = (entry.alert, entry.check) {
            let text = format!("The check \"{}\" found: {}", check.label, condition.evidence);
            if !BROAD_RUNBOOKS.contains(&entry.runbook)
                && let Some(problem) = board.problem(&Tag::runbook(entry.runbook))
            {
                problem.evidence.push(text);
                continue;
            }
            symptom = symptom.cause(text);
        }
        board.add(symptom);
    }
}
