//! Canary rollout of a configuration: one edge runs it first, then it is promoted to all edges or rolled back.
//!
//! Tracks the running canary and the rollout history. A canary never delays other work: any other change to what edges
//! are served ends it. Rolling back needs no store access.
//!
//! Stepped moves and cost moves wait until a canary ends. A rollback can name a revision, but that hash does not cover
//! the policy. `config history` shortens each rollout's changes; `GET /v1/config/rollouts/ID/diff` has up to 2,000.

use crate::observe::canary::{self, CanaryCooldown, VerdictWatch};
use crate::observe::rollback_check::{CanaryErrors, RollbackCheck};
use crate::observe::statuses::{StatusHistory, StatusWatch};
use crate::observe::window::TrafficWindow;
use crate::protocol::effect::{CanaryPlan, CommandReply, Denial, DenialKind, Effect};
use crate::protocol::input::{CanaryEdgeState, LoadEvent, Now, ProxyStatuses};
use crate::state::change::{CommandAction, Requester, ValidatedConfig};
use crate::state::context::Context;
use crate::state::stages::{self, CanaryEvent};
use crate::storage::journal::{clip, decision_notification};
use crate::storage::outbox::Outbox;
use crate::storage::{keys, persist};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::RolloutStage::{CanaryRunning, Complete, RolledBack};
use tidegate_domain::{Fleet, Millis, Mono, Plan, Principal, Revision};
use tidegate_planner::canary::{RequestStats, class_regression, error_regression, regression};
use tidegate_store::record::{CommittedPlan, Decision, EventKind, Rollout, encode_rollout};

/// Time allowed for the canary edge to acknowledge the configuration.
const ACK_TIMEOUT: Millis = Millis(10_000);
/// The canary is watched for the settle time, but at least this long, because reports arrive once a second.
const WATCH_MIN: Millis = Millis(5_000);
/// A canary whose statuses or endpoints are in doubt is watched for this much longer, until Envoy's next export or
/// `edge-proxy`'s next trial.
const DOUBT_WATCH: Millis = Millis(7_000);
/// For this long after a canary ends, its edge's reports still cover it.
const REPORT_LAG: Millis = Millis(3_000);
/// A canary run by another server expires this long after the last update about it.
const REMOTE_CANARY_TTL: Millis = Millis(60_000);
/// A class that had fewer requests before the canary may have none by chance.
const STOPPED_REQUESTS_MIN: u64 = 10;
/// Maximum bytes of a stage's explanation.
const WHY_MAX: usize = 600;

/// Rollout history and the running canary.
#[derive(Debug, Default)]
pub(crate) struct Rollouts {
    pub(crate) newest: Option<Rollout>,
    pub(crate) canary: Option<RunningCanary>,
    /// Rows with changes that are not persisted yet.
    unwritten: Vec<Rollout>,
    /// Rollouts completed since startup.
    pub(crate) completed: u64,
    /// Canaries rolled back since startup.
    pub(crate) rolled_back: u64,
    cooldown: Option<CanaryCooldown>,
    rollback_check: Option<RollbackCheck>,
    statuses: StatusHistory,
    /// Expiry of a canary run by another server, whose edge may be connected here.
    remote_canary_until: Option<Mono>,
}

/// Builds the canary plan for the edge of `row`.
fn canary_plan(row: &Rollout, fleet: Arc<Fleet>, plan: Arc<Plan>) -> CanaryPlan {
    let Rollout { id, edge, group, .. } = row.clone();
    CanaryPlan { id, edge, group, fleet, plan: plan.enforced() }
}

#[derive(Debug)]
pub(crate) struct RunningCanary {
    pub(crate) config: ValidatedConfig,
    plan: Arc<Plan>,
    /// When the configuration was sent to the edge, and when the edge acknowledged it.
    sent: Mono,
    acked: Option<Mono>,
    /// The edge's request statistics before and since the acknowledgement.
    before: RequestStats,
    since: RequestStats,
    /// The same pair for each class that the edge served before.
    classes: BTreeMap<String, (RequestStats, RequestStats)>,
    statuses: StatusWatch,
    verdicts: VerdictWatch,
    /// Whether the canary has been healthy for long enough.
    pub(crate) passes: bool,
}

impl RunningCanary {
    fn regression(&self, after: Millis) -> Option<String> {
        // The first complete report can be late, so its absence counts only at the end of the shortest watch.
        if self.since.period == Millis(0) && self.since.issued == 0 && after < WATCH_MIN {
            return None;
        }
        let requests_of = |class: &str, period| self.compared_requests(class, period);
        let overall = if self.config.accept_refusals {
            error_regression(&self.before, &self.since)
        } else {
            regression(&self.before, &self.since, after).or_else(|| self.statuses.regression(after, requests_of))
        };
        if overall.is_some() {
            return overall;
        }
        self.classes.iter().find_map(|(class, (before, since))| {
            let detail = class_regression(before, since)?;
            Some(format!("{class}: {detail}"))
        })
    }

    /// The errors that rose during the canary: on the whole edge, or else in one class.
    fn errors(&self) -> Option<CanaryErrors> {
        if error_regression(&self.before, &self.since).is_some() {
            return Some(CanaryErrors::new(None, self.since));
        }
        let mut classes = self.classes.iter();
        let (class, (_, since)) = classes.find(|(_, (before, since))| class_regression(before, since).is_some())?;
        Some(CanaryErrors::new(Some(class.clone()), *since))
    }

    fn is_in_doubt(&self, after: Millis) -> bool {
        let requests_of = |class: &str, period| self.compared_requests(class, period);
        let are_statuses_in_doubt = !self.config.accept_refusals && self.statuses.is_in_doubt(after, requests_of);
        are_statuses_in_doubt || self.verdicts.is_in_doubt()
    }

    /// The requests among which the statuses of `class` count, or `None` if they say nothing.
    fn compared_requests(&self, class: &str, period: Millis) -> Option<u64> {
        (!self.may_be_repair(class)).then(|| self.expected_requests(class, period))
    }

    /// An outage hides the usual redirects and client errors of a class, and its repair brings them back.
    fn may_be_repair(&self, class: &str) -> bool {
        let Some((before, since)) = self.classes.get(class) else { return false };
        before.failed > before.issued / 2 && !self.statuses.refuses_most(class, since)
    }

    /// The requests of `class` in `period`, at its earlier rate. The proxy's own responses have no class. They are compared with
    /// a class whose requests have stopped, because it may have lost its route, and otherwise with the whole edge.
    fn expected_requests(&self, class: &str, period: Millis) -> u64 {
        let has_stopped =
            |(_, since): &&(RequestStats, RequestStats)| since.issued == 0 && self.since.period >= REPORT_LAG;
        let stopped =
            self.classes.values().filter(has_stopped).filter(|(before, _)| before.issued >= STOPPED_REQUESTS_MIN);
        let compared = self.classes.get(class).or_else(|| stopped.max_by_key(|(before, _)| before.issued));
        let before = compared.map_or(&self.before, |(before, _)| before);
        before.issued.saturating_mul(period.0) / before.period.0.max(1)
    }

    pub(crate) fn new(config: ValidatedConfig, plan: Arc<Plan>, now: Now) -> Self {
        Self {
            config,
            plan,
            sent: now.mono,
            acked: None,
            before: RequestStats::default(),
            since: RequestStats::default(),
            classes: BTreeMap::new(),
            statuses: StatusWatch::default(),
            verdicts: VerdictWatch::default(),
            passes: false,
        }
    }
}

impl Rollouts {
    /// Makes `row` the newest and queues it for writing.
    fn set_newest(&mut self, row: &Rollout) {
        self.unwritten.retain(|queued| queued.id != row.id);
        self.unwritten.push(row.clone());
        self.newest = Some(row.clone());
    }

    /// Drops unwritten rows, because another server now writes them.
    pub(crate) fn drop_unwritten(&mut self) {
        self.unwritten.clear();
    }

    /// Marks these rows as persisted.
    pub(crate) fn on_persisted(&mut self, rows: &[Rollout]) {
        for row in rows {
            // While the write of a promotion had an unknown outcome, the canary may have been taken for rolled back. A
            // persisted promotion is final, so it replaces any such row.
            let is_final = row.stage == Complete;
            let is_obsolete = |queued: &Rollout| queued.id == row.id && (is_final || queued == row);
            self.unwritten.retain(|queued| !is_obsolete(queued));
            if is_final || self.newest.as_ref().is_none_or(|newest| newest.id < row.id) {
                self.newest = Some(row.clone());
            }
        }
    }

    /// Returns whether the report is from a current or just-ended canary edge, in which case it must stay out of the
    /// sites' statistics.
    pub(crate) fn take_canary_report(&mut self, load: &LoadEvent, at: Mono) -> bool {
        let LoadEvent::Reported { edge, classes, .. } = load else { return false };
        if let Some(canary) = self.canary.as_mut().filter(|running| running.config.row.edge == *edge) {
            let stats = canary::request_stats(classes);
            // A report that began before the acknowledgement also covers requests under the old configuration.
            if canary.acked.is_some_and(|acked_at| acked_at + stats.period <= at) {
                canary.since.append(stats);
                canary.verdicts.record(classes, at);
                for load in classes {
                    if let Some((_, since)) = canary.classes.get_mut(&load.class) {
                        since.append(canary::request_stats(std::slice::from_ref(load)));
                    }
                }
            }
            return true;
        }
        if self.has_just_left(edge, at) {
            return true;
        }
        if let Some(check) = self.rollback_check.as_mut().filter(|check| check.edge == *edge)
            && let Some(errors) = &mut check.errors
        {
            errors.record(classes);
        }
        false
    }

    /// Whether the edge's reports still cover a canary that has ended.
    pub(crate) fn has_just_left(&self, edge: &str, at: Mono) -> bool {
        self.cooldown.as_ref().is_some_and(|cooldown| cooldown.edge == edge && at < cooldown.until)
    }

    /// Whether this server rolled the newest rollout back, and saw any errors end with it.
    pub(crate) fn is_rollback_confirmed(&self) -> bool {
        let (Some(newest), Some(check)) = (&self.newest, &self.rollback_check) else { return false };
        check.rollout == newest.id && check.errors.as_ref().is_none_or(CanaryErrors::have_ended)
    }

    pub(crate) fn record_statuses(&mut self, reported: Vec<ProxyStatuses>, now: Mono) {
        if let Some(canary) = &mut self.canary {
            canary.statuses.record(&reported);
        }
        self.statuses.record(reported, now);
    }

    /// Applies a canary event according to the transition table.
    pub(crate) fn on_event(&mut self, trigger: CanaryEvent, detail: &str, out: &mut Outbox, now: Now) {
        let Some(canary) = &mut self.canary else { return };
        let Some(step) = stages::next(canary.config.row.stage, trigger) else { return };
        let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        canary.config.row.stage = step.to;
        canary.config.row.why = clip(&format!("{}{detail}", step.message), WHY_MAX);
        canary.acked = Some(now.mono);
        let mut row = canary.config.row.clone();
        if step.to == RolledBack {
            row.ended = Some(now.wall);
            self.rolled_back += 1;
            let errors = canary.errors();
            self.rollback_check = Some(RollbackCheck { rollout: row.id, edge: row.edge.clone(), errors });
            self.statuses.on_rolled_back(canary.statuses.clone(), now.mono);
            self.end_canary(out, now);
        }
        self.record_rollout(row, out, now);
    }

    /// Serves the canary plan now that it is recorded as `decision`.
    pub(crate) fn begin_canary(
        &mut self,
        mut canary: RunningCanary,
        decision: &Decision,
        fleet: Option<&Fleet>,
        window: &TrafficWindow,
        out: &mut Outbox,
        now: Now,
    ) {
        let ValidatedConfig { row, config_change, .. } = &canary.config;
        let served = canary_plan(row, Arc::clone(&config_change.live.fleet), Arc::clone(&canary.plan));
        let sequence = row.sequence;
        canary.sent = now.mono;
        canary.statuses = self.statuses.watch(&served.edge, now.mono);
        canary.before = window.request_stats(&served.edge, now.mono);
        let before = fleet.into_iter().flat_map(|fleet| window.request_stats_by_class(fleet, &served.edge, now.mono));
        canary.classes = before.map(|(class, stats)| (class, (stats, RequestStats::default()))).collect();
        let failing_endpoints = fleet.map(|fleet| window.failing_endpoints(fleet, &served.edge));
        canary.verdicts = VerdictWatch::new(failing_endpoints.unwrap_or_default());
        self.canary = Some(canary);
        out.push(Effect::Canary(Some(served)));
        out.push(Effect::Notify(decision_notification(sequence, now.mono, decision)));
    }

    /// Returns the canary edge to the common plan.
    pub(crate) fn end_canary(&mut self, out: &mut Outbox, now: Now) {
        let Some(canary) = self.canary.take() else { return };
        self.cooldown = Some(CanaryCooldown { edge: canary.config.row.edge, until: now.mono + REPORT_LAG });
        out.push(Effect::Canary(None));
    }

    /// Records a rollout's new stage and announces it.
    fn record_rollout(&mut self, row: Rollout, out: &mut Outbox, now: Now) {
        self.set_newest(&row);
        let Rollout { id, to, edge, stage, why: message, decision, .. } = row;
        out.note_of(now, "server", Some(decision), EventKind::RolloutMoved { id, to, edge, stage, message });
    }

    /// Rolls back a canary started by the previous leader, because its measurements are lost. This server has
    /// already stopped serving it, when it loaded the persisted state.
    pub(crate) fn roll_back_orphaned_canary(&mut self, out: &mut Outbox, now: Now) {
        if self.canary.is_none()
            && let Some(row) = self.newest.clone()
            && let Some(step) = stages::next(row.stage, CanaryEvent::Orphaned)
        {
            let why = step.message.to_owned();
            self.record_rollout(Rollout { stage: step.to, why, ended: Some(now.wall), ..row }, out, now);
        }
    }

    /// Serves a canary run by another server, whose edge may be connected here.
    pub(crate) fn follow_canary(
        &mut self,
        canary: Option<(CommittedPlan, Fleet)>,
        fleet: Option<&Fleet>,
        out: &mut Outbox,
        now: Now,
    ) {
        let remote = self.newest.as_ref().zip(canary);
        let remote = remote.map(|(row, (plan, fleet))| canary_plan(row, Arc::new(fleet), Arc::new(plan.plan)));
        if remote.is_some() || self.remote_canary_until.is_some() {
            let settle = fleet.map_or(Millis(0), |fleet| fleet.rules.settle);
            self.remote_canary_until = remote.as_ref().map(|_| now.mono + REMOTE_CANARY_TTL + settle);
            out.push(Effect::Canary(remote));
        }
    }

    /// Expires another server's canary when its end cannot be seen because the store is unavailable.
    pub(crate) fn expire_remote_canary(&mut self, out: &mut Outbox, now: Now) {
        if self.remote_canary_until.is_some_and(|until| until <= now.mono) {
            self.remote_canary_until = None;
            out.push(Effect::Canary(None));
        }
    }

    /// Maps a change in the canary edge's state to an event.
    pub(crate) fn edge_event(&self, id: u64, state: CanaryEdgeState) -> Option<(CanaryEvent, String)> {
        if self.canary.as_ref()?.config.row.id != id {
            return None;
        }
        Some(match state {
            CanaryEdgeState::Acked => (CanaryEvent::Acked, String::new()),
            CanaryEdgeState::Untranslatable { message } => (CanaryEvent::Untranslatable, message),
            CanaryEdgeState::Disconnected => (CanaryEvent::Left, String::new()),
        })
    }

    /// If `node` is the canary edge, returns the decision that planned the canary.
    pub(crate) fn canary_decision(&self, node: &str) -> Option<u64> {
        let row = self.canary.as_ref().map(|running| &running.config.row);
        row.filter(|r| r.edge == node).map(|r| r.decision)
    }

    /// Checks the canary's request statistics. Returns an event on a timeout or a regression.
    pub(crate) fn watch_canary(&mut self, fleet: Option<&Fleet>, now: Now) -> Option<(CanaryEvent, String)> {
        let watch = fleet.map_or(WATCH_MIN, |fleet| fleet.rules.settle.max(WATCH_MIN));
        // Keep checking after it has passed, because promotion may have to wait for the store.
        let canary = self.canary.as_mut()?;
        let acked_at = if canary.config.row.stage == CanaryRunning { canary.acked } else { None };
        let Some(acked_at) = acked_at else {
            let late = canary.sent + ACK_TIMEOUT <= now.mono;
            return late.then(|| (CanaryEvent::Silent, format!("no answer for {ACK_TIMEOUT}")));
        };
        let watched = now.mono.since(acked_at);
        if let Some(detail) = canary.regression(watched).or_else(|| canary.verdicts.regression()) {
            return Some((CanaryEvent::Worse, detail));
        }
        let extension = if canary.is_in_doubt(watched) { DOUBT_WATCH } else { Millis(0) };
        canary.passes = acked_at + watch + extension <= now.mono;
        None
    }

    /// Ends the canary at an operator's request.
    pub(crate) fn request_withdraw(
        &mut self,
        requester: &Requester,
        id: Option<u64>,
        out: &mut Outbox,
        now: Now,
    ) -> Result<CommandAction, Denial> {
        let row = self.canary.as_ref().map(|running| &running.config.row).filter(|r| id.is_none_or(|id| id == r.id));
        let Some(Rollout { id, to, edge, .. }) = row else {
            let remedy = "`tidegate config history` shows the outcome of each rollout";
            return Err(Denial::new(DenialKind::NotFound, "no edge is trying that configuration", remedy));
        };
        let message = format!("configuration {to} is withdrawn from edge {edge}; no other edge received it");
        let answer = CommandReply::applied(*id, vec![message]);
        self.on_event(CanaryEvent::Withdrawn, &format!("{}: {}", requester.by, requester.reason), out, now);
        Ok(CommandAction::Reply(answer))
    }

    /// Returns the rollout rows to include in a write. If there is no history yet, the current configuration becomes
    /// its first row.
    pub(crate) fn config_rows(
        &self,
        rows: &mut Vec<Rollout>,
        writes_documents: bool,
        cx: Context,
        now: Now,
    ) -> Vec<(String, Vec<u8>)> {
        let Rollouts { newest, unwritten, .. } = self;
        let included_ids: Vec<u64> = rows.iter().map(|r| r.id).collect();
        rows.extend(unwritten.iter().filter(|queued| !included_ids.contains(&queued.id)).cloned());
        if newest.is_none() && rows.is_empty() && (cx.current.documents_stored || writes_documents) {
            rows.extend(Self::first_row(cx, now));
        }
        rows.sort_by_key(|r| r.id);
        let mut puts: Vec<_> = rows.iter().map(|r| (keys::config(r.id), encode_rollout(r))).collect();
        if let Some(last) = rows.last() {
            let last = newest.as_ref().filter(|n| n.id > last.id).unwrap_or(last);
            puts.push((keys::ROLLOUT.to_owned(), encode_rollout(last)));
        }
        puts
    }

    fn first_row(cx: Context, now: Now) -> Option<Rollout> {
        Some(Rollout {
            id: cx.journal.end.sequence + 1,
            at: now.wall,
            by: Principal("server".to_owned()),
            reason: String::new(),
            from: Revision::default(),
            to: cx.current.live.as_ref()?.fleet.revision,
            documents: persist::root_of(&cx.current.documents)?,
            changes: Vec::new(),
            edge: String::new(),
            group: String::new(),
            decision: 0,
            sequence: 0,
            plan: None,
            stage: Complete,
            why: "it was active when this history began".to_owned(),
            ended: Some(now.wall),
        })
    }
}
