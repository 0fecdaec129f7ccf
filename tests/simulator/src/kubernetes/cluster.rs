//! A model of one cluster and its agent: pods start at the declared rate, and the agent applies the newest plan.

use std::collections::BTreeMap;
use tidegate_domain::{DeploymentName, PoolObservation, PoolProblem, ProblemKind, SpotUse};

/// One Deployment. Times are virtual milliseconds.
#[derive(Debug, Clone, Default)]
pub(super) struct FakeDeployment {
    pub(super) replicas: u32,
    /// When each pod is or will be ready, the oldest first.
    pub(super) pods: Vec<u64>,
    /// New pods never become ready.
    pub(super) broken_image: bool,
    /// Kubernetes reports no ready pod, though they serve.
    pub(super) readiness_lost: bool,
    pub(super) min_available: Option<u32>,
    pub(super) quota: Option<u32>,
    /// The agent's estimate of the further pods that fit. Pods start whatever it says.
    pub(super) node_headroom: Option<u32>,
    pub(super) has_volume_claims: bool,
    pub(super) problems: Vec<PoolProblem>,
    /// An admission rule refuses fewer replicas.
    pub(super) refuses_below: u32,
    /// The owner's count that the agent reports as the floor.
    pub(super) kept_replicas: u32,
    /// Someone else has set `replicas`, so the agent waits until the plan has that count.
    pub(super) externally_scaled: bool,
    /// Ready pods of another workload that its Service selects too.
    pub(super) canaries: u32,
    /// Its agent has withdrawn all its addresses.
    pub(super) withdrawn: bool,
    pub(super) spot: SpotUse,
    /// The matching Deployments, if it is a label selector.
    pub(super) members: Vec<String>,
    refused: bool,
    has_address: bool,
}

impl FakeDeployment {
    /// The pods that can serve.
    pub(super) fn ready(&self, now: u64) -> u32 {
        self.pods.iter().filter(|at| **at <= now).count() as u32
    }

    pub(super) fn scale(&mut self, replicas: u32) {
        self.refused = replicas < self.refuses_below;
        if self.refused {
            return;
        }
        self.replicas = replicas;
        // As in Kubernetes, pods that are not ready go first.
        self.pods.sort_unstable();
        self.pods.truncate(replicas as usize);
    }

    pub(super) fn observe(&mut self, now: u64) -> PoolObservation {
        let ready = if self.readiness_lost { 0 } else { self.ready(now) };
        self.has_address |= ready > 0;
        let refusal =
            self.refused.then(|| PoolProblem { kind: ProblemKind::WriteRefused, message: "refused".to_owned() });
        PoolObservation {
            fresh: true,
            replicas: self.replicas,
            ready: ready + self.canaries,
            kept_replicas: self.kept_replicas,
            externally_scaled: self.externally_scaled,
            running: self.pods.len() as u32,
            has_address: self.has_address && !self.withdrawn,
            replicas_max: self.quota,
            node_headroom: self.node_headroom,
            disruptions_allowed: self.min_available.map(|min| ready.saturating_sub(min)),
            has_volume_claims: self.has_volume_claims,
            spot: self.spot,
            problems: self.problems.iter().cloned().chain(refusal).collect(),
            members: self.members.clone(),
            ..PoolObservation::default()
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct FakeCluster {
    pub(super) deployments: BTreeMap<DeploymentName, FakeDeployment>,
    /// Neither its pods nor its agent answer.
    pub(super) down: bool,
    /// Its pods serve, but its agent neither reports nor writes.
    pub(super) agent_down: bool,
    /// Its agent writes, but repeats its last report, as if Kubernetes were slow to show the result.
    pub(super) repeats_report: bool,
    /// The time and content of its last report.
    pub(super) reported: (u64, BTreeMap<DeploymentName, PoolObservation>),
    /// Thousandths of a pod that it may still create.
    credit: u64,
}

impl FakeCluster {
    /// Creates missing pods for `elapsed` milliseconds, round-robin over the Deployments.
    pub(super) fn create_pods(
        &mut self,
        now: u64,
        elapsed: u64,
        rate: u32,
        start_time: impl Fn(&DeploymentName) -> u64,
    ) {
        self.credit = self.credit % 1_000 + elapsed * u64::from(rate);
        let mut created = true;
        while std::mem::take(&mut created) {
            for (name, deployment) in &mut self.deployments {
                if self.credit >= 1_000 && deployment.pods.len() < deployment.replicas as usize {
                    deployment.pods.push(if deployment.broken_image { u64::MAX } else { now + start_time(name) });
                    (self.credit, created) = (self.credit - 1_000, true);
                }
            }
        }
    }
}
