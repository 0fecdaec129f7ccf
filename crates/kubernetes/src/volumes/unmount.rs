//! Carries out an order's `fence_step`, for `volumes.fencing: unmount`, and reports what it finds.
//!
//! Its errors never fail a pass: backups, scaling and attested failovers must work in a cluster that lacks the policy
//! or the permissions.

use super::admission::closing_annotation;
use super::api::{Result, StepError, denied};
use super::last_node::{ClaimVolume, NodeVolumes, unlisted_writer};
use super::{Context, ERROR_GRACE, Input, POLL_IDLE, POLL_MAX};
use crate::cluster::{Cluster, has_view};
use crate::object::Projection;
use crate::pods::{Pod, active_nodes};
use crate::problems::shorten;
use crate::store::ListState;
use crate::watch::Watch;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_proto::v1::{FenceStep, UnmountReport, VolumeOrder};
use tidegate_volumes::marks::LAST_NODE_ANNOTATION;

/// An unfinished step is polled after a twentieth of its age, and at most this often.
const POLL_MIN: Duration = Duration::from_millis(250);
/// Interval between checks of a policy that has the right annotation.
const RECHECK: Duration = Duration::from_secs(30);

/// The order's step. A newer server may send one that this agent does not know, and closing is safe for any.
pub(super) fn fence_step(order: &VolumeOrder) -> FenceStep {
    FenceStep::try_from(order.fence_step).unwrap_or(FenceStep::Close)
}

/// The watched state that only this kind of fencing needs.
#[derive(Debug)]
pub(super) struct FenceView {
    nodes: Arc<Watch<NodeVolumes>>,
    /// The group of the workload's pods.
    pod_group: String,
    writer_nodes: Vec<String>,
}

impl FenceView {
    pub(super) fn new(cluster: &Cluster, pod_group: &str, pods: &Watch<Pod>) -> Self {
        let writer_nodes = pods.read(pod_group, active_nodes);
        Self { nodes: cluster.watch_all(), pod_group: pod_group.to_owned(), writer_nodes }
    }
}

/// What an order asks for. Findings hold for one goal only.
#[derive(Debug, PartialEq)]
struct Goal {
    incarnation: u64,
    revision: u64,
    step: FenceStep,
    /// Empty for an open cluster.
    annotation: String,
}

impl Goal {
    fn of(input: &Input) -> Self {
        let order = &input.order;
        let step = fence_step(order);
        let mounts = input.mounts.clone().unwrap_or_default();
        let annotation = if step == FenceStep::Open { String::new() } else { closing_annotation(order, &mounts) };
        Self { incarnation: order.incarnation, revision: order.revision, step, annotation }
    }
}

/// The progress towards one goal.
struct Attempt {
    goal: Goal,
    began: Instant,
    /// The annotation that the policy showed at the last check. `None` if that failed.
    seen: Option<String>,
    checked: Instant,
    unattached_drivers: BTreeSet<String>,
    is_unmounted: bool,
}

impl Attempt {
    fn new(goal: Goal) -> Self {
        let now = Instant::now();
        Self { goal, began: now, seen: None, checked: now, unattached_drivers: BTreeSet::new(), is_unmounted: false }
    }

    fn policy_agrees(&self) -> bool {
        self.seen.as_ref() == Some(&self.goal.annotation)
    }

    fn is_closed(&self) -> bool {
        self.policy_agrees() && self.goal.step != FenceStep::Open
    }

    fn is_finished(&self) -> bool {
        match self.goal.step {
            FenceStep::Check => false,
            FenceStep::Prove => self.is_unmounted,
            FenceStep::Unspecified | FenceStep::Open | FenceStep::Close => self.policy_agrees(),
        }
    }

    async fn check_policy(&mut self, context: &Context, order: &VolumeOrder) -> Result<()> {
        if self.policy_agrees() && self.checked.elapsed() < RECHECK {
            return Ok(());
        }
        // The cluster may have been opened since the last check, so the proof is repeated too.
        self.seen = None;
        self.is_unmounted = false;
        context.annotate_namespace(order, &self.goal.annotation).await?;
        let seen = context.probe_policy().await?;
        self.unattached_drivers = context.unattached_drivers().await?;
        self.seen = Some(seen);
        self.checked = Instant::now();
        Ok(())
    }

    /// Takes the step as far as possible. Returns what is in its way besides a lost node, if anything.
    async fn advance(&mut self, context: &Context, input: &Input, survey: &Survey) -> Result<Option<String>> {
        let order = &input.order;
        // The last nodes are noted even without a policy, because a later proof depends on them.
        let policy = self.check_policy(context, order).await;
        let noted = survey.note_last_nodes(context).await;
        policy.and(noted)?;
        if let Some(why) = survey.unprovable(&self.unattached_drivers) {
            return Err(StepError::Failed(why));
        }
        if self.goal.step == FenceStep::Check {
            let mounts = input.mounts.clone().unwrap_or_default();
            let pods = context.mounting_pods(order, &mounts).await?;
            let foreign = pods.iter().find(|pod| pod.group != survey.view.pod_group);
            return Ok(foreign.map(|pod| {
                format!("pod {} mounts claim {}, and is not part of the workload; delete it", pod.name, pod.claim)
            }));
        }
        if self.goal.step != FenceStep::Prove || !self.is_closed() || self.is_unmounted {
            return Ok(None);
        }
        let Some(mounts) = &input.mounts else {
            return Ok(Some(format!("{context} does not exist in this cluster: deploy it")));
        };
        // The watch proves nothing. It only saves reading the large lists while the proof would fail anyway.
        if let Some(why) = survey.volumes.iter().find_map(|volume| volume.mounting_node(&survey.nodes)) {
            return Ok(Some(why));
        }
        let writer = context.find_possible_writer(order, mounts, &self.unattached_drivers).await?;
        self.is_unmounted = writer.is_none();
        Ok(writer)
    }
}

/// The holder's volumes and the nodes, as last watched.
struct Survey {
    view: Arc<FenceView>,
    /// Empty in any other cluster, whose volumes have no data that counts.
    volumes: Vec<ClaimVolume>,
    nodes_state: ListState,
    nodes: Vec<Arc<NodeVolumes>>,
}

impl Survey {
    fn of(context: &Context, input: &Input, view: Arc<FenceView>) -> Self {
        let mut volumes = Vec::new();
        if input.order.holder == context.settings.cluster {
            for watched in &input.claims {
                let volume = context.storage.volume(&watched.claim);
                volumes.extend(volume.map(|volume| ClaimVolume { claim: watched.claim.name.clone(), volume }));
            }
        }
        let nodes_state = view.nodes.state();
        let nodes = view.nodes.read_ungrouped(|all| all.items.values().cloned().collect());
        Self { view, volumes, nodes_state, nodes }
    }

    async fn note_last_nodes(&self, context: &Context) -> Result<()> {
        if self.volumes.is_empty() {
            return Ok(());
        }
        match self.nodes_state {
            ListState::Current => {}
            ListState::Denied(verb) => return Err(StepError::Refused(denied(verb, NodeVolumes::KIND))),
            ListState::Pending | ListState::Stale | ListState::Failing | ListState::NotServed => {
                return Err(StepError::Unavailable("the nodes are not being watched".to_owned()));
            }
        }
        for watched in &self.volumes {
            if watched.last_node(&self.nodes) == watched.volume.last_node {
                continue;
            }
            let name = &watched.volume.name;
            let Some((current, version)) = context.read_volume(&watched.claim, name).await? else { continue };
            let node = current.last_node(&self.nodes);
            if node != current.volume.last_node {
                let value = if node.is_empty() { None } else { Some(node) };
                // The agent's admission policy allows no patch that leaves another reclaim policy.
                let patch = json!({
                    "metadata": {"resourceVersion": version, "annotations": {LAST_NODE_ANNOTATION: value}},
                    "spec": {"persistentVolumeReclaimPolicy": "Retain"},
                });
                context.volumes_api().patch(name, &patch).await?;
            }
        }
        Ok(())
    }

    /// Describes a node that may have a volume mounted, and cannot report otherwise.
    fn lost_node(&self) -> Option<String> {
        if !self.volumes.is_empty() && !has_view(&self.nodes_state) {
            return Some("the agent has not listed the nodes".to_owned());
        }
        self.volumes.iter().find_map(|volume| volume.lost_node(&self.nodes))
    }

    /// Why the nodes could never show the unmount, if there is a reason. A lost node lists nothing either, but has a
    /// message of its own.
    fn unprovable(&self, unattached_drivers: &BTreeSet<String>) -> Option<String> {
        let why = self.volumes.iter().find_map(|volume| volume.unprovable(unattached_drivers));
        if why.is_some() || self.volumes.is_empty() || self.lost_node().is_some() {
            return why;
        }
        unlisted_writer(&self.view.writer_nodes, &self.volumes, &self.nodes)
    }
}

/// The fence of one workload in this cluster. All that counts is in the API, so a restart only repeats steps.
#[derive(Default)]
pub(super) struct Fencer {
    attempt: Option<Attempt>,
    report: Option<UnmountReport>,
    failing_since: Option<Instant>,
    /// After a problem, which lasts until an operator acts, nothing is tried before this time.
    retry_at: Option<Instant>,
    /// Under leases: an annotation from earlier has been removed, or cannot be.
    has_cleaned_up: bool,
}

impl Fencer {
    pub(super) fn report(&self) -> Option<UnmountReport> {
        self.report.clone()
    }

    /// Whether the cluster should be open, but its policy would still refuse the pods.
    pub(super) fn is_opening(&self) -> bool {
        let Some(attempt) = &self.attempt else { return false };
        attempt.goal.step == FenceStep::Open && attempt.seen.is_some() && !attempt.policy_agrees()
    }

    /// The longest time until [`Self::advance`] should run again.
    pub(super) fn poll_interval(&self) -> Duration {
        let Some(attempt) = &self.attempt else { return POLL_IDLE };
        let is_done = attempt.is_finished() && self.failing_since.is_none();
        if is_done || self.retry_at.is_some() {
            return POLL_IDLE;
        }
        (attempt.began.elapsed() / 20).clamp(POLL_MIN, POLL_MAX)
    }

    pub(super) async fn advance(&mut self, context: &Context, input: &Input) {
        if fence_step(&input.order) == FenceStep::Unspecified {
            return self.clean_up(context, &input.order).await;
        }
        let Some(view) = context.fence_view.load_full() else { return };
        self.has_cleaned_up = false;
        let goal = Goal::of(input);
        if self.attempt.as_ref().is_some_and(|attempt| attempt.goal != goal) {
            self.attempt = None;
            self.retry_at = None;
            // The annotation can change within a revision, if the workload mounts another claim.
            if let Some(report) = &mut self.report {
                report.is_closed = false;
            }
        }
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let survey = Survey::of(context, input, view);
        let attempt = self.attempt.get_or_insert_with(|| Attempt::new(goal));
        let result = attempt.advance(context, input, &survey).await;
        let found = UnmountReport {
            incarnation: attempt.goal.incarnation,
            revision: attempt.goal.revision,
            is_closed: attempt.is_closed(),
            is_unmounted: attempt.is_unmounted,
            problem: String::new(),
            blocker: survey.lost_node().unwrap_or_default(),
            unattached_classes: context.storage.class_names_of(&attempt.unattached_drivers),
        };
        self.conclude(context, found, result);
    }

    /// Adds the result of a step to what was `found`, and makes that the report. An error that may pass leaves the last
    /// report as it is, which names its own revision.
    fn conclude(&mut self, context: &Context, mut found: UnmountReport, result: Result<Option<String>>) {
        self.failing_since = if result.is_ok() { None } else { self.failing_since.or_else(|| Some(Instant::now())) };
        self.retry_at = None;
        let has_lasted = self.failing_since.is_some_and(|since| since.elapsed() >= ERROR_GRACE);
        let mut blocker = None;
        match result {
            Ok(why) => blocker = why,
            Err(StepError::Failed(why)) => found.problem = shorten(why),
            // Before the first report, a refusal counts at once. Otherwise a move could begin meanwhile.
            Err(StepError::Refused(why)) if has_lasted || self.report.is_none() => found.problem = shorten(why),
            Err(error) if has_lasted => blocker = Some(error.to_string()),
            Err(_) => return,
        }
        if found.blocker.is_empty() {
            found.blocker = shorten(blocker.unwrap_or_default());
        }
        if !found.problem.is_empty() {
            self.retry_at = Some(Instant::now() + POLL_IDLE);
            if self.report.as_ref().is_none_or(|last| last.problem != found.problem) {
                tracing::warn!(workload = %context, "{}", found.problem);
            }
        }
        self.report = Some(found);
    }

    /// Under leases, opens a holder that was closed while the volumes were fenced by unmount. An agent that has never
    /// had the permission is refused, and does not ask again.
    async fn clean_up(&mut self, context: &Context, order: &VolumeOrder) {
        let runs_pods = order.replicas.is_some_and(|replicas| replicas > 0);
        *self = Self { has_cleaned_up: self.has_cleaned_up && runs_pods, ..Self::default() };
        if runs_pods && !self.has_cleaned_up {
            let result = context.annotate_namespace(order, "").await;
            self.has_cleaned_up = !matches!(result, Err(StepError::Outdated | StepError::Unavailable(_)));
        }
    }
}
