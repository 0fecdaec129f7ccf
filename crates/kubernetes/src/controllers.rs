//! Finds the other controllers of a workload: one that runs its pods instead, or an autoscaler that the agent must
//! give back to its owner.
//!
//! All of these resources are optional. A cluster that lacks one, or denies the agent access, has no problem.

use crate::cluster::Cluster;
use crate::object::{Entry, Kind, Projection};
use crate::scalable::{Hpa, Scalable, ScaledObject, entry, target};
use crate::store::ListState;
use crate::tracker::Observation;
use crate::watch::Watch;
use kube::ResourceExt;
use kube::core::DynamicObject;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_proto::v1::{DesiredWorkload, Scaler};

/// Writes wait this long for the first lists. A resource whose list keeps failing must not stop scaling for good.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(10);

/// The name of an Argo Rollout. With `workloadRef`, it uses a Deployment at 0 replicas as its pod template.
#[derive(Debug, PartialEq)]
struct Rollout(String);

impl Projection for Rollout {
    type Raw = DynamicObject;
    const KIND: Kind = Kind::new("argoproj.io", "v1alpha1", "rollouts");

    fn project(raw: DynamicObject) -> Entry<Self> {
        entry(&raw, &target(&raw, "workloadRef"), Self(raw.name_any()))
    }
}

/// The name of a Flagger Canary. It runs a copy of its target, and keeps the target at 0 replicas between releases.
#[derive(Debug, PartialEq)]
struct Canary(String);

impl Projection for Canary {
    type Raw = DynamicObject;
    const KIND: Kind = Kind::new("flagger.app", "v1beta1", "canaries");

    fn project(raw: DynamicObject) -> Entry<Self> {
        entry(&raw, &target(&raw, "targetRef"), Self(raw.name_any()))
    }
}

#[derive(Debug)]
enum Watches {
    /// For a workload that the agent scales.
    Releases { rollouts: Arc<Watch<Rollout>>, canaries: Arc<Watch<Canary>> },
    /// For `scaledBy: nobody`. The agent may have set a minimum under an earlier configuration.
    Autoscalers { hpas: Arc<Watch<Hpa>>, scaled_objects: Arc<Watch<ScaledObject>> },
}

/// The watches for the other controllers of one workload.
#[derive(Debug)]
pub struct Controllers {
    watches: Watches,
    started: Instant,
}

impl Controllers {
    /// Starts, or joins, the watches for the namespace and scaler of `spec`.
    #[must_use]
    pub fn new(cluster: &Cluster, spec: &DesiredWorkload) -> Self {
        let namespace = spec.namespace.as_str();
        let watches = if spec.scaler() == Scaler::Nobody {
            Watches::Autoscalers { hpas: cluster.watch(namespace), scaled_objects: cluster.watch(namespace) }
        } else {
            Watches::Releases { rollouts: cluster.watch(namespace), canaries: cluster.watch(namespace) }
        };
        Self { watches, started: Instant::now() }
    }

    /// Adds the controllers to the targets of `observation`.
    pub fn add_to(&self, observation: &mut Observation) {
        let Observation { report, targets, .. } = observation;
        let Some(workload) = &mut targets.deployment else { return };
        let name = format!("{}/{}", workload.kind, workload.name);
        // Read the states before the objects, so that a list that completes in between is not taken for an empty one.
        let states = match &self.watches {
            Watches::Releases { rollouts, canaries } => [rollouts.state(), canaries.state()],
            Watches::Autoscalers { hpas, scaled_objects } => [hpas.state(), scaled_objects.state()],
        };
        if states.contains(&ListState::Pending) && self.started.elapsed() < FIRST_LIST_WAIT {
            targets.current = false;
        }
        match &self.watches {
            Watches::Releases { rollouts, canaries } => {
                let rollout = rollouts.first(&name).map(|rollout| format!("Rollout {}", rollout.0));
                let canary = canaries.first(&name).map(|canary| format!("Canary {}", canary.0));
                // The Role may hide both kinds. The pods still show such a controller at work.
                let is_hidden = states.iter().any(|state| matches!(state, ListState::Denied(_)));
                let only_others_serve = report.ready > 0 && report.running == 0;
                let is_suspect = is_hidden && only_others_serve && is_unused_template(workload);
                let suspect = is_suspect.then(|| "a Rollout or Canary that the agent's Role hides".to_owned());
                workload.controller = workload.controller.take().or(rollout).or(canary).or(suspect);
            }
            Watches::Autoscalers { hpas, scaled_objects } => {
                // KEDA creates an HPA for each ScaledObject, with a copy of its annotations.
                let scaled_object = scaled_objects.first(&name).map(|found| found.0.clone());
                targets.autoscaler = scaled_object.or_else(|| hpas.first(&name).map(|found| found.0.clone()));
            }
        }
    }
}

fn is_unused_template(workload: &Scalable) -> bool {
    workload.value == 0 && workload.fence.term == 0
}
