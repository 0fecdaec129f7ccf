//! Decisions as events of OPA's decision log: the answers of the residency and economics rules, and the planner's
//! decisions. IDs derive from the contents, so a receiver can discard an event that is sent twice.
//!
//! No test runs OPA itself. In a separate run, OPA 1.17.0 loaded the same bundle and answered the example fleet's 75
//! residency inputs, and `path`, `input`, `result` and `bundles` were equal in both decision logs. A residency answer
//! differs from the rule's if the configuration overrules it, or if the class shares pods with a denied class.
//!
//! An event's labels are `app`, `id` (the server), `version`, `policy` (its hash) and `cell`. Events of a bundle also
//! have `bundles.tidegate.revision`. Its `path` is one of these:
//!
//! - `tidegate/residency/decision`: the answer in force for each class, country and kind of move, whenever a
//!   configuration becomes active.
//! - `tidegate/economics/decision`: the answer of each evaluation of the economics rule, or an `error`.
//! - `tidegate/plan`: the moves of a planner decision and their causes, with its ID in `input.decision`.

use super::Opa;
use super::bundle::{NAME, revision_in};
use anyhow::{Context, Result};
use aws_lc_rs::digest::{SHA256, digest};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_api::tokens::hex;
use tidegate_controller::policy::policy_input;
use tidegate_controller::{Model, persist};
use tidegate_domain::{PolicyAnswer, RolloutStage, Wall};
use tidegate_process::timestamp::format_millis;
use tidegate_store::record::{Decision, MoveSummary, Rollout};

/// An event of OPA's decision log.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub(crate) struct DecisionEvent {
    /// `app`, `id` (the server), `version`, `policy` (its hash) and, with cells, `cell`.
    labels: BTreeMap<String, String>,
    decision_id: String,
    /// The manifest's revision, if the policy comes from a bundle.
    #[serde(skip_serializing_if = "Option::is_none")]
    bundles: Option<Value>,
    /// `tidegate/residency/decision`, `tidegate/economics/decision` or `tidegate/plan`.
    path: String,
    input: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Value>,
    /// Replaces `result` if the evaluation failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
    /// RFC 3339.
    timestamp: String,
}

/// The origin of the active policy.
#[derive(Debug, Clone)]
pub(crate) struct ActivePolicy {
    hash: [u8; 32],
    /// When the active configuration was committed.
    since: Wall,
    bundle_revision: Option<String>,
    labels: BTreeMap<String, String>,
}

impl ActivePolicy {
    /// Finds the rollout of the configuration that `model` runs. Blocks.
    pub(crate) fn read(opa: &Opa, model: &Model) -> Result<Self> {
        let missing = "the active configuration is not stored yet";
        let newest = model.rollout.clone().context(missing)?;
        let is_complete = |row: &Rollout| row.stage == RolloutStage::Complete;
        // If the newest rollout is not complete, an earlier one is active. The store may be ahead of the snapshot, so
        // later rows in it are ignored.
        let earlier = if is_complete(&newest) { Vec::new() } else { persist::rollouts(&*opa.deps.store)? };
        let earlier = earlier.into_iter().filter(|row| row.id < newest.id);
        let active = earlier.chain([newest.clone()]).rfind(is_complete).context(missing)?;
        let labels =
            [("app", "tidegate"), ("id", opa.deps.server_name.as_str()), ("version", env!("CARGO_PKG_VERSION"))];
        let labels = labels.into_iter().chain(opa.deps.cell.as_ref().map(|cell| ("cell", cell.as_str())));
        Ok(Self {
            hash: model.mask.bundle,
            since: active.ended.unwrap_or(active.at),
            bundle_revision: revision_in(model.bundle.files()),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        })
    }

    /// The ID of the latest decision, which may be that of a canary.
    pub(crate) fn newest_decision(model: &Model) -> u64 {
        let committed = model.decision.as_ref().map_or(0, |decision| decision.id);
        let canary = model.rollout.as_ref().map_or(0, |rollout| rollout.decision);
        committed.max(canary)
    }

    /// The answers in force, after the configuration has overruled those that would widen it.
    pub(crate) fn residency_events(&self, model: &Model) -> impl Iterator<Item = DecisionEvent> {
        model.mask.answers.iter().map(move |(&(class, country, kind), answer)| {
            let input = serde_json::from_str(&policy_input(&model.whole_fleet, class, country, kind));
            self.event(
                "tidegate/residency/decision",
                self.hash,
                self.since,
                input.unwrap_or_default(),
                Ok(result(answer)),
            )
        })
    }

    /// The answers of the last cost evaluation.
    pub(crate) fn economics_events(&self, model: &Model) -> impl Iterator<Item = DecisionEvent> {
        let economy = &model.economy;
        economy.policy_answers.iter().map(move |answer| {
            let input = serde_json::from_str(&answer.input).unwrap_or_default();
            let outcome = answer.result.as_ref().map(result).map_err(String::as_str);
            self.event("tidegate/economics/decision", economy.policy_hash, economy.evaluated_at, input, outcome)
        })
    }

    pub(crate) fn plan_event(&self, decision: &Decision) -> DecisionEvent {
        let one_move = |MoveSummary { class, group, kind, share, why }: &MoveSummary| {
            json!({
                "class": class,
                "client_group": group.as_str(),
                "kind": kind.as_str(),
                "share_bps": share.get(),
                "why": why,
            })
        };
        let Decision { id, at, generation, term, fleet, policy, moves, summary, .. } = decision;
        let input = json!({"decision": id, "term": term, "revision": fleet.to_string()});
        let moves: Value = moves.iter().map(one_move).collect();
        let result = json!({"generation": generation, "summary": summary, "moves": moves});
        self.event("tidegate/plan", *policy, *at, input, Ok(result))
    }

    fn event(
        &self,
        path: &str,
        policy: [u8; 32],
        at: Wall,
        input: Value,
        outcome: Result<Value, &str>,
    ) -> DecisionEvent {
        let mut labels = self.labels.clone();
        labels.insert("policy".to_owned(), hex(&policy));
        let revision = if policy == self.hash { self.bundle_revision.as_ref() } else { None };
        DecisionEvent {
            decision_id: uuid(&json!([labels.get("cell"), labels["policy"], at.0, path, input]).to_string()),
            labels,
            bundles: revision.map(|revision| json!({NAME: {"revision": revision}})),
            path: path.to_owned(),
            input,
            error: outcome.as_ref().err().map(|message| json!({"code": "eval_internal_error", "message": message})),
            result: outcome.ok(),
            timestamp: format_millis(at.0),
        }
    }
}

fn result(PolicyAnswer { allow, reason }: &PolicyAnswer) -> Value {
    json!({"allow": allow, "reason": reason})
}

/// A name-based UUID of version 8, as in RFC 9562.
fn uuid(name: &str) -> String {
    let mut bytes = digest(&SHA256, name.as_bytes()).as_ref().to_vec();
    // The version and the variant.
    bytes[6] = (bytes[6] & 0x0f) | 0x80;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&bytes[part])).join("-")
}
