//! Turns the parts of an agent's report into the states of items, going by their age.

use super::evidence::{Outcome, PoolEvidence, Rehearsal};
use tidegate_api::readiness::ItemState;
use tidegate_domain::{ClusterObservation, Millis, Mono, ProblemKind};

/// A deploy causes short problems, such as an image pull that succeeds on the second try. They fail no item.
const PROBLEM_GRACE: Millis = Millis(20_000);
/// Agents rehearse every 15 s, and less often in a cluster with hundreds of workloads.
const REHEARSAL_MAX_AGE: Millis = Millis(180_000);

pub(super) fn unverified(reason: impl Into<String>) -> ItemState {
    ItemState::Unverified { reason: reason.into() }
}

pub(super) fn failed(problem: impl Into<String>, fix: impl Into<String>) -> ItemState {
    ItemState::Failed { problem: problem.into(), fix: fix.into() }
}

pub(super) fn no_checks() -> ItemState {
    unverified("the cluster's agent has not reported its checks")
}

/// The first failure, or else the first of the other findings.
pub(super) fn worst(findings: impl IntoIterator<Item = Option<ItemState>>) -> Option<ItemState> {
    let findings = findings.into_iter().flatten();
    findings.min_by_key(|finding| !matches!(finding, ItemState::Failed { .. }))
}

impl PoolEvidence {
    pub(super) fn is_current(&self, now: Mono) -> bool {
        now.since(self.observed) < ClusterObservation::FRESH
    }

    pub(super) fn has_new_problem(&self, now: Mono) -> bool {
        let has_problem = self.observation.problems.iter().any(|problem| problem.kind != ProblemKind::Warning);
        has_problem && now.since(self.problems_since) < PROBLEM_GRACE
    }

    /// A problem of this kind, as a reason why nothing can be proved.
    pub(super) fn doubt(&self, kind: ProblemKind) -> Option<ItemState> {
        self.message(kind).map(unverified)
    }

    /// A problem of this kind, as a failure once it has lasted.
    pub(super) fn failure(&self, kind: ProblemKind, now: Mono) -> Option<ItemState> {
        let message = self.message(kind)?;
        if self.has_new_problem(now) {
            return Some(unverified(message));
        }
        // A message has its fix after the first colon, but a refused write has the Kubernetes API's own words there.
        match message.split_once(": ") {
            Some((problem, fix)) if kind != ProblemKind::WriteRefused => Some(failed(problem, fix)),
            Some(_) | None => Some(failed(message, "remove that cause; `tidegate workloads` lists all problems")),
        }
    }

    fn message(&self, kind: ProblemKind) -> Option<&str> {
        let problem = self.observation.problems.iter().find(|problem| problem.kind == kind)?;
        Some(&problem.message)
    }
}

impl Outcome {
    /// `None` if the check passed.
    pub(super) fn finding(&self) -> Option<ItemState> {
        match self {
            Self::Passed => None,
            Self::Failed { problem, fix } => Some(failed(problem, fix)),
            Self::Unknown { reason } => Some(unverified(reason)),
        }
    }
}

impl Rehearsal {
    /// `None` if the rehearsal is recent enough to count.
    pub(super) fn staleness(&self, now: Mono) -> Option<ItemState> {
        let is_stale = now.since(self.at) >= REHEARSAL_MAX_AGE;
        is_stale.then(|| unverified("the agent's last dry run is too old; see its log"))
    }
}
