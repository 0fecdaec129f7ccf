//! Times the steps of Velero and Kubernetes by watching their objects, so that it works with any Velero.
//!
//! The cases and `volume-move` print each move's write pause, divided by watching Kubernetes' objects. Only
//! `volume-move` has a time target, and no test enforces it.
//!
//! - Velero: the final backup, the wait until the target finds it, and the restore from when its claims have nodes.
//! - Kubernetes: from the last write until the pods have stopped and their volumes are detached, and from the first new
//!   pod's creation until it is ready.
//! - Tidegate: the rest.
//!
//! The kubelets check their node's status every second instead of every 10 s. With the default, each attach and each
//! proof of an unmount can take up to 9 s longer.
//!
//! In the first move with `fencing: unmount`, the test holds back Velero's sync for a moment, which counts as Velero's
//! time.

use super::evidence::{StepKind, StepLog};
use super::fake_storage::SELECTED_NODE;
use super::objects::{ATTACHMENT, BACKUP, CLAIM, Kind, Objects, POD, RESTORE, is_finished, is_ready, name, text};
use crate::clock::now_ns;
use serde_json::Value;
use std::collections::{HashMap, HashSet};

/// Watches one cluster.
pub(super) struct Observer {
    pub objects: Objects,
    pub log: StepLog,
}

impl Observer {
    pub(super) async fn run(self) {
        tokio::join!(
            self.follow(BACKUP, StepKind::Backup, is_finished),
            self.follow(RESTORE, StepKind::Restore, is_finished),
            self.follow(CLAIM, StepKind::NodeChoice, has_node),
            self.follow(POD, StepKind::PodStart, is_ready),
            self.follow(POD, StepKind::PodStop, has_stopped),
            self.follow(ATTACHMENT, StepKind::Detach, |_| false),
        );
    }

    /// Logs one step for each object. It begins when the object is first seen, and ends when that is done or deleted.
    async fn follow(&self, kind: Kind, step: StepKind, is_done: fn(&Value) -> bool) {
        let mut began: HashMap<String, u64> = HashMap::new();
        let mut ended: HashSet<String> = HashSet::new();
        let handle = |object: Value, is_deleted: bool| {
            let uid = text(&object, "/metadata/uid").to_owned();
            let is_new = !began.contains_key(&uid);
            let began_ns = *began.entry(uid.clone()).or_insert_with(now_ns);
            if (is_deleted || is_done(&object)) && ended.insert(uid) {
                // A Backup that is finished from the start was taken by another cluster.
                let step = if step == StepKind::Backup && is_new { StepKind::Sync } else { step };
                let subject = object["spec"]["backupName"].as_str().unwrap_or(name(&object));
                self.log.record(step, subject, text(&object, "/status/phase"), began_ns);
            }
        };
        self.objects.watch(kind, handle).await;
    }
}

fn has_node(claim: &Value) -> bool {
    claim["metadata"]["annotations"][SELECTED_NODE].is_string()
}

fn has_stopped(pod: &Value) -> bool {
    matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}
