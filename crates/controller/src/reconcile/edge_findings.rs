//! Holds the last cycle's verdicts on edges, and emits events when one changes or a DNS name leads elsewhere.

use crate::observe::detection_time::FailureOnsets;
use crate::protocol::effect::Effect;
use crate::protocol::input::Now;
use crate::storage::outbox::Outbox;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{Bps, EdgeStatus, EdgeVerdict, Fleet, Health, Name, NamePlan, Plan, Scope};
use tidegate_store::record::EventKind;

/// Where and when the events of one cycle are announced.
pub(crate) struct Announcer<'a> {
    pub(crate) out: &'a mut Outbox,
    /// The first decision that can reflect a new verdict.
    pub(crate) decision: u64,
    /// Whether what has not changed is announced too, as at the start of a term.
    pub(crate) repeats: bool,
    pub(crate) now: Now,
}

/// Everything is remembered by name, so a reload announces nothing by itself.
#[derive(Debug, Default)]
pub(crate) struct EdgeFindings {
    pub(crate) verdicts: Arc<Vec<EdgeVerdict>>,
    /// The last announced health, by client group.
    health: BTreeMap<Name, Health>,
    /// The groups seen alive since they were last Down. A verdict often passes through Unknown on its way to Down,
    /// while only some probers have noticed.
    seen_alive: BTreeSet<Name>,
    /// The last announced answers, by DNS name.
    answers: BTreeMap<String, Answers>,
}

/// Where a DNS name leads, in words.
#[derive(Debug, PartialEq, Eq)]
struct Answers {
    /// For example `served by edge-nl at 100%`.
    shares: String,
    /// For example `edge-de is down`.
    reasons: String,
}

impl EdgeFindings {
    pub(crate) fn adopt_verdicts(
        &mut self,
        verdicts: Vec<EdgeVerdict>,
        fleet: &Fleet,
        onsets: &FailureOnsets,
        announcer: &mut Announcer,
    ) {
        let previous = std::mem::take(&mut self.health);
        let were_alive = std::mem::take(&mut self.seen_alive);
        for verdict in &verdicts {
            let group = &fleet.ingress.edges[verdict.edge.at()].group;
            let from = previous.get(group).copied().unwrap_or(Health::Unknown);
            let to = verdict.health;
            self.health.insert(group.clone(), to);
            let is_alive = match to {
                Health::Healthy | Health::Degraded => true,
                Health::Unknown => were_alive.contains(group),
                Health::Down => false,
            };
            if is_alive {
                self.seen_alive.insert(group.clone());
            } else if were_alive.contains(group) {
                announcer.out.extend(onsets.edge_latency(fleet, verdict).map(Effect::Detected));
            }
            if from != to || (announcer.repeats && to != Health::Healthy) {
                let subject = Scope::Edge(verdict.edge).name(fleet);
                let evidence = tidegate_planner::why::edge_verdict_message(verdict);
                let kind = EventKind::VerdictChanged { subject, from, to, evidence };
                announcer.out.note_of(announcer.now, "electorate", Some(announcer.decision), kind);
            }
        }
        self.verdicts = Arc::new(verdicts);
    }

    /// Announces the names whose answers differ in the committed `plan`.
    pub(crate) fn adopt_names(&mut self, plan: &Plan, fleet: &Fleet, announcer: &mut Announcer) {
        let previous = std::mem::take(&mut self.answers);
        for planned in &plan.dns.names {
            let name = &fleet.ingress.names[planned.name.at()].name;
            let answers = Answers::of(planned, fleet);
            if announcer.repeats || previous.get(name) != Some(&answers) {
                let kind = EventKind::FindingChanged {
                    about: format!("name {name}"),
                    finding: answers.shares.clone(),
                    active: true,
                    evidence: answers.reasons.clone(),
                };
                announcer.out.note(announcer.now, "kernel", "", kind);
            }
            self.answers.insert(name.clone(), answers);
        }
    }
}

impl Answers {
    fn of(planned: &NamePlan, fleet: &Fleet) -> Self {
        let mut shares = Vec::new();
        let mut reasons = Vec::new();
        for edge in &planned.edges {
            let group = &fleet.ingress.edges[edge.edge.at()].group;
            if edge.share > Bps::ZERO {
                shares.push(format!("{group} at {}", edge.share));
            }
            match edge.status {
                EdgeStatus::Usable => {}
                EdgeStatus::NoRoute => reasons.push(format!("{group} has no route")),
                EdgeStatus::Drained | EdgeStatus::Down | EdgeStatus::Forbidden => {
                    reasons.push(format!("{group} is {}", edge.status.as_str()));
                }
            }
        }
        let shares = if shares.is_empty() { "no group".to_owned() } else { shares.join(", ") };
        let reasons = if reasons.is_empty() { "every group is usable".to_owned() } else { reasons.join(", ") };
        Self { shares: format!("served by {shares}"), reasons }
    }
}
