//! One thing that is wrong, with the tags that tie it to its cause and to its effects.

use std::fmt::Display;
use tidegate_api::ItemKind;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::problems::{NextStep, Origin, Problem, ProblemSeverity, Reference, ReferenceKind};
use tidegate_domain::{ClusterIx, EdgeIx, Millis, Mono, RegionIx, ServiceIx};

/// A fact that a problem accounts for. Tags are only compared, so no message is ever parsed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tag {
    /// The endpoints of the region fail, for whatever reason.
    Unserved(RegionIx),
    /// Nothing shows that anything else in that region works either.
    Lost(RegionIx),
    /// The region is degraded.
    Degraded(RegionIx),
    /// The service fails wherever its traffic goes.
    FailsEverywhere(ServiceIx),
    /// The service fails in this region.
    FailsIn(ServiceIx, RegionIx),
    /// The service does not get the pods that it needs.
    LacksPods(ServiceIx),
    /// Another reason for the service's requests to fail.
    Disrupts(ServiceIx),
    ClusterUnreachable(ClusterIx),
    EdgeUnhealthy(EdgeIx),
    /// Prerequisites of this kind have failed.
    Failed(ItemKind),
    /// Prerequisites of this kind cannot be verified.
    Unverified(ItemKind),
    /// The planner's finding of this kind and name.
    Finding(&'static str, String),
    /// Conditions of this kind follow from the problem.
    Causes(Kind),
    /// The subject of this runbook. Every symptom explains that of its own.
    Runbook(String),
    /// Each condition of this kind has a more detailed symptom.
    Covers(Kind),
}

impl Tag {
    pub(super) fn runbook(name: &str) -> Self {
        Self::Runbook(name.to_owned())
    }

    /// The tags of a fault that takes away protection of this kind.
    pub(super) fn weakens(kind: ItemKind) -> [Self; 2] {
        [Self::Failed(kind), Self::Unverified(kind)]
    }
}

#[derive(Debug)]
pub(super) struct Symptom {
    /// The problem that it is if nothing explains it. Otherwise its `cause` is the text of a consequence.
    pub(super) problem: Problem,
    pub(super) since: Option<Mono>,
    /// It has lasted at least this long, whatever `since` says.
    pub(super) lasted: Millis,
    /// A sentence that ends the summary of its impact, whether or not requests fail.
    pub(super) risk: Option<String>,
    /// It is a consequence of the problem that has the first of these tags.
    pub(super) caused_by: Vec<Tag>,
    pub(super) explains: Vec<Tag>,
}

impl Symptom {
    pub(super) fn new(id: impl Into<String>, severity: ProblemSeverity, runbook: &str) -> Self {
        let next_step =
            NextStep { text: "Follow the runbook.".to_owned(), command: format!("tidegate explain runbook {runbook}") };
        let problem = Problem {
            id: id.into(),
            severity,
            response: "Tidegate does not repair this by itself.".to_owned(),
            next_step,
            runbook: runbook.to_owned(),
            ..Problem::default()
        };
        Self {
            problem,
            since: None,
            lasted: Millis(0),
            risk: None,
            caused_by: Vec::new(),
            explains: vec![Tag::runbook(runbook)],
        }
    }

    /// A condition as the catalogue describes it.
    pub(super) fn of(condition: &Condition) -> Self {
        let entry = condition.kind.entry();
        let id = match (entry.alert, entry.check) {
            (Some(alert), _) => format!("alert:{}", alert.name),
            (None, Some(check)) => format!("check:{}", check.name.replace(' ', "-")),
            (None, None) => format!("{:?}", condition.kind).to_lowercase(),
        };
        let symptom = Self::new(id, entry.severity, entry.runbook)
            .title(entry.title)
            .cause(&condition.evidence)
            .origin(entry.origin);
        if condition.fix.is_empty() { symptom } else { symptom.next_step(&condition.fix, "tidegate check") }
    }

    pub(super) fn title(mut self, title: impl Into<String>) -> Self {
        self.problem.title = title.into();
        self
    }

    pub(super) fn cause(mut self, cause: impl Into<String>) -> Self {
        self.problem.cause = cause.into();
        self
    }

    pub(super) fn covers(self, kind: Kind) -> Self {
        self.explains([Tag::Covers(kind)])
    }

    pub(super) fn origin(mut self, origin: impl Into<Option<Origin>>) -> Self {
        self.problem.origin = origin.into();
        self
    }

    pub(super) fn since(mut self, since: Mono) -> Self {
        self.since = Some(since);
        self
    }

    pub(super) fn lasted(mut self, lasted: Millis) -> Self {
        self.lasted = lasted;
        self
    }

    /// Describes an effect on users that the proxies' error counts do not show.
    pub(super) fn impact(mut self, summary: impl Into<String>) -> Self {
        self.problem.impact.summary = summary.into();
        self
    }

    pub(super) fn evidence(mut self, evidence: impl IntoIterator<Item = String>) -> Self {
        self.problem.evidence.extend(evidence);
        self
    }

    pub(super) fn response(mut self, response: impl Into<String>) -> Self {
        self.problem.response = response.into();
        self
    }

    pub(super) fn next_step(mut self, text: impl Into<String>, command: impl Into<String>) -> Self {
        self.problem.next_step = NextStep { text: text.into(), command: command.into() };
        self
    }

    pub(super) fn about(mut self, kind: ReferenceKind, name: impl Display) -> Self {
        self.problem.references.push(Reference::new(kind, name));
        self
    }

    pub(super) fn caused_by(mut self, tags: impl IntoIterator<Item = Tag>) -> Self {
        self.caused_by.extend(tags);
        self
    }

    pub(super) fn explains(mut self, tags: impl IntoIterator<Item = Tag>) -> Self {
        self.explains.extend(tags);
        self
    }
}
