//! Interfaces to OPA's management APIs: signed bundles and decision logs.
//!
//! A bundle is committed as part of the configuration, so the store keeps the last good one, and followers and other
//! cells receive it like any other revision. Nothing here runs on the main loop, and no failure here ends a task.
//!
//! The leader applies a bundle as a change by `opa:bundle`, after any running canary. A new fleet uses its own policy
//! until the first bundle arrives. The bundle outlasts `config apply` and the removal of `--bundle-url`.
//! `config rollback` restores the earlier revision with its policy. With cells, the first leader to see a bundle
//! commits it for all, and a lagging mirror can offer an older one.
//!
//! A change to the economics rule needs no approval, because that rule can only veto. An approval names a hash of the
//! bundle, so it fails if another is offered by then. If the fleet requires a second admin, approving a bundle that
//! widens residency only makes the request. Tidegate remembers that a bundle was active only while it retains that
//! rollout.

mod bundle;
mod decision_log;
mod flags;
mod json;
mod poller;
mod signature;
#[cfg(test)]
pub(crate) mod tests;
mod upload;

pub(crate) use bundle::{VerifiedBundle, revision_in};
pub(crate) use decision_log::{ActivePolicy, DecisionEvent};
pub(crate) use flags::Flags;
pub(crate) use poller::{BundleApplier, Poller};
pub(crate) use upload::export;

use crate::runtime::{ModelWatch, Task, lock};
use backon::BackoffBuilder;
use futures::FutureExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::{ApiError, Code};
use tidegate_controller::Model;
use tidegate_domain::{Name, Revision, Wall};
use tidegate_store::Store;

/// Retry delays that double up to `limit`.
fn backoff(limit: Duration) -> backon::ExponentialBackoff {
    let builder = backon::ExponentialBuilder::default().with_jitter().without_max_times();
    builder.with_min_delay(Duration::from_millis(500)).with_max_delay(limit).build()
}

/// The configuration revision and the policy hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Basis {
    revision: Revision,
    policy: [u8; 32],
}

impl Basis {
    fn of(model: &Model) -> Self {
        Self { revision: model.whole_fleet.revision, policy: model.mask.bundle }
    }
}

/// Why a bundle was not applied. It is not tried again, or journaled again, until the configuration changes.
#[derive(Debug)]
struct Refusal {
    bundle: [u8; 32],
    basis: Basis,
    error: ApiError,
}

/// The results of polling the bundle server.
#[derive(Debug, Default)]
pub(crate) struct BundleState {
    /// The bundle that the bundle server last offered, if it is valid.
    pub(crate) offered: Option<Arc<VerifiedBundle>>,
    pub(crate) downloaded: Option<Wall>,
    /// Why the last poll failed.
    pub(crate) error: Option<String>,
    refusal: Option<Refusal>,
}

impl BundleState {
    /// Why the offered bundle was refused under the active configuration.
    pub(crate) fn refusal(&self, model: &Model) -> Option<&ApiError> {
        let offered = self.offered.as_ref()?;
        let refusal = self.refusal.as_ref()?;
        let is_current = model.is_leader && refusal.bundle == offered.hash && refusal.basis == Basis::of(model);
        is_current.then_some(&refusal.error)
    }
}

/// Whether an admin's approval overcomes this refusal.
pub(crate) fn needs_approval(refusal: &ApiError) -> bool {
    refusal.catalogued() == Code::GapRefused
}

/// The active alarms.
#[derive(Debug, Default)]
struct Alarms {
    bundle_failing: Option<String>,
    bundle_waiting: Option<String>,
    decision_log_failing: Option<String>,
    economics_failing: Option<String>,
}

/// The server components that the OPA interfaces depend on.
#[derive(Debug)]
pub(crate) struct OpaDependencies {
    /// This server and its cell, for the labels of decision-log events.
    pub(crate) server_name: String,
    pub(crate) cell: Option<Name>,
    /// Holds the rollouts and the planner's decisions.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) model: ModelWatch,
}

/// The state of the policy bundle and of the decision log.
#[derive(Debug)]
pub(crate) struct Opa {
    deps: OpaDependencies,
    pub(crate) bundle: Mutex<BundleState>,
    log: Mutex<upload::Queue>,
}

impl Opa {
    pub(crate) fn new(deps: OpaDependencies) -> Self {
        Self { deps, bundle: Mutex::default(), log: Mutex::default() }
    }

    /// The background work that the flags ask for.
    pub(crate) fn tasks(self: &Arc<Self>, flags: &Flags, applier: Arc<dyn BundleApplier>) -> Vec<Task> {
        let mut tasks = Vec::new();
        if let Some(poller) = Poller::new(Arc::clone(self), flags, applier) {
            tasks.push(poller.run().map(Ok).boxed());
        }
        if let Some(service) = flags.decision_log() {
            tasks.push(export(Arc::clone(self), service).map(Ok).boxed());
        }
        tasks
    }

    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let alarms = self.alarms(model);
        let by_kind = [
            (Kind::BundleFailing, alarms.bundle_failing),
            (Kind::BundleWaiting, alarms.bundle_waiting),
            (Kind::DecisionLogFailing, alarms.decision_log_failing),
            (Kind::EconomicsPolicyFailing, alarms.economics_failing),
        ];
        by_kind.into_iter().filter_map(|(kind, message)| Some(Condition::failed(kind, message?))).collect()
    }

    fn alarms(&self, model: &Model) -> Alarms {
        let decision_log_failing = lock(&self.log).error.clone();
        let state = lock(&self.bundle);
        let (waiting, refused) = match state.refusal(model) {
            Some(refusal) if needs_approval(refusal) => (Some(refusal), None),
            other => (None, other),
        };
        let describe = |refusal: &ApiError, outcome: &str| {
            let id = state.offered.as_ref()?.id();
            let why = &refusal.message;
            Some(format!("policy bundle {id:.12} {outcome}: {why}; see `tidegate bundle status`"))
        };
        let failure = model.economy.policy_answers.iter().find_map(|answer| answer.result.as_ref().err());
        Alarms {
            economics_failing: failure.map(|why| format!("the economics policy fails, which vetoes moves: {why}")),
            bundle_failing: state.error.clone().or_else(|| describe(refused?, "was refused")),
            bundle_waiting: waiting.and_then(|refusal| describe(refusal, "waits for an admin")),
            decision_log_failing,
        }
    }

    /// Renders the metrics in Prometheus text format.
    pub(crate) fn page(&self, model: Option<&Model>) -> String {
        let alarms = model.map(|model| self.alarms(model)).unwrap_or_default();
        let metric = |name: &str, help: &str, value: u64| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            format!("# HELP tidegate_{name} {help}\n# TYPE tidegate_{name} {kind}\ntidegate_{name} {value}\n")
        };
        let gauge = |name, help, problem: Option<String>| metric(name, help, problem.is_some().into());
        let dropped = lock(&self.log).dropped;
        [
            gauge("bundle_failing", "1 if the policy bundle cannot be downloaded or used.", alarms.bundle_failing),
            gauge("bundle_waiting", "1 if a policy bundle waits for an admin's approval.", alarms.bundle_waiting),
            gauge("decision_log_failing", "1 if decisions cannot be uploaded.", alarms.decision_log_failing),
            gauge("economics_policy_failing", "1 if the economics rule fails.", alarms.economics_failing),
            metric("decision_log_dropped_total", "Decisions that were too large, or overflowed the queue.", dropped),
        ]
        .concat()
    }
}
