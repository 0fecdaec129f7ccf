//! A workload's use of spot nodes, from the labels that Karpenter, EKS, GKE and AKS put on nodes.
//!
//! These labels mark a spot node:
//!
//! - Karpenter: `karpenter.sh/capacity-type: spot`.
//! - EKS: `eks.amazonaws.com/capacityType: SPOT`.
//! - GKE: `cloud.google.com/gke-spot: "true"`, or its `gke-preemptible` or `gke-provisioning` equivalent.
//! - AKS: `kubernetes.azure.com/scalesetpriority: spot`.
//!
//! Spot nodes are priced on demand until a feed reports their price. A pod's preferred affinity for the label only
//! ranks existing nodes, which is why the autoscaler needs a priority too.

use crate::capacity::{Node, Scheduling};
use crate::object::Labels;
use crate::pods::Pod;
use crate::store::Group;
use std::time::{Duration, Instant};
use tidegate_proto::v1::SpotReport;

/// Pods are unschedulable while any new node starts. Only a longer wait shows that no spot node can be had.
const PENDING_MAX: Duration = Duration::from_mins(3);
/// An abandoned scale-up deletes its pending pods. Without this memory, spot would look available again at once.
const UNAVAILABLE_FOR: Duration = Duration::from_mins(30);
/// How long the last counts are reported after the pods are gone. A cluster that was left because it had few spot nodes
/// would otherwise fall back to its declared share at once, look cheap, and attract the workload again.
const COUNTS_KEPT_FOR: Duration = Duration::from_hours(24);

/// A node label that marks a spot node.
struct SpotLabel {
    key: &'static str,
    value: &'static str,
}

impl SpotLabel {
    fn matches(&self, key: &str, value: &str) -> bool {
        key == self.key && value.eq_ignore_ascii_case(self.value)
    }
}

const SPOT_LABELS: [SpotLabel; 7] = [
    SpotLabel { key: "karpenter.sh/capacity-type", value: "spot" },
    SpotLabel { key: "eks.amazonaws.com/capacityType", value: "spot" },
    SpotLabel { key: "cloud.google.com/gke-spot", value: "true" },
    SpotLabel { key: "cloud.google.com/gke-preemptible", value: "true" },
    SpotLabel { key: "cloud.google.com/gke-provisioning", value: "spot" },
    SpotLabel { key: "cloud.google.com/gke-provisioning", value: "preemptible" },
    SpotLabel { key: "kubernetes.azure.com/scalesetpriority", value: "spot" },
];

/// GKE and AKS may label only their spot nodes as such, but every node of theirs has one of these labels.
const NODE_POOL_LABELS: [&str; 2] = ["cloud.google.com/gke-nodepool", "kubernetes.azure.com/agentpool"];

fn is_spot_label(key: &str, value: &str) -> bool {
    SPOT_LABELS.iter().any(|label| label.matches(key, value))
}

fn has_spot_label(labels: &Labels) -> bool {
    labels.iter().any(|(key, value)| is_spot_label(key, value))
}

/// Whether the node would have a spot label if it were a spot node. A self-managed node may be either without one.
fn shows_capacity_type(labels: &Labels) -> bool {
    let mut keys = SPOT_LABELS.iter().map(|label| label.key).chain(NODE_POOL_LABELS);
    keys.any(|key| labels.contains_key(key))
}

/// Whether the pod template selects spot nodes, or tolerates their taint.
fn asks_for_spot(template: &Scheduling) -> bool {
    let rules = template.affinity.iter().flat_map(|term| &term.match_expressions);
    let has_affinity = rules
        .filter(|rule| rule.operator == "In")
        .any(|rule| rule.values.iter().flatten().any(|value| is_spot_label(&rule.key, value)));
    let has_toleration =
        template.tolerations.iter().any(|toleration| SPOT_LABELS.iter().any(|label| label.key == toleration.key));
    has_spot_label(&template.node_selector) || has_affinity || has_toleration
}

/// The pods of one workload.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    on_spot: u32,
    on_demand: u32,
    unschedulable: u32,
}

impl Counts {
    fn of(pods: &Group<Pod>, nodes: &Group<Node>) -> Self {
        let mut counts = Self::default();
        for pod in pods.items.values() {
            counts.unschedulable += u32::from(pod.unschedulable);
            // A key is `NAMESPACE/NAME`, and a node has no namespace.
            let Some(node) = nodes.items.get(&format!("/{}", pod.node)) else { continue };
            if has_spot_label(&node.labels) {
                counts.on_spot += 1;
            } else if shows_capacity_type(&node.labels) {
                counts.on_demand += 1;
            }
        }
        counts
    }

    fn placed(self) -> u32 {
        self.on_spot + self.on_demand
    }
}

/// Follows one workload's use of spot nodes over time.
#[derive(Debug, Default)]
pub(crate) struct SpotWatch {
    /// The revisions of the pods and nodes behind `counts`.
    revisions: [u64; 2],
    counts: Counts,
    /// The counts when a pod was last added. The last pods of a scale-down are too few to show the workload's share.
    before_scale_down: Counts,
    last_had_pods: Option<Instant>,
    /// Since when pods have been unschedulable, without any pod arriving on a spot node.
    pending_since: Option<Instant>,
    last_unavailable: Option<Instant>,
}

impl SpotWatch {
    /// `None` if nothing is known.
    pub(crate) fn observe(
        &mut self,
        pods: &Group<Pod>,
        nodes: &Group<Node>,
        template: &Scheduling,
        now: Instant,
    ) -> Option<SpotReport> {
        let revisions = [pods.revision, nodes.revision];
        if self.revisions != revisions {
            self.revisions = revisions;
            self.update(Counts::of(pods, nodes));
        }
        let is_within = |at: Option<Instant>, span: Duration| at.is_some_and(|at| now.duration_since(at) < span);
        let mut reported = self.counts;
        if self.counts.placed() > 0 {
            self.last_had_pods = Some(now);
        } else if is_within(self.last_had_pods, COUNTS_KEPT_FOR) {
            reported = self.before_scale_down;
        }
        let uses_spot = reported.on_spot > 0 || self.before_scale_down.on_spot > 0 || asks_for_spot(template);
        if self.counts.unschedulable > 0 && uses_spot {
            let since = *self.pending_since.get_or_insert(now);
            if now.duration_since(since) >= PENDING_MAX {
                self.last_unavailable = Some(now);
            }
        } else {
            self.pending_since = None;
        }
        let unavailable = is_within(self.last_unavailable, UNAVAILABLE_FOR);
        let report = SpotReport { pods: reported.placed(), on_spot: reported.on_spot, unavailable };
        (report != SpotReport::default()).then_some(report)
    }

    fn update(&mut self, counts: Counts) {
        let gained_spot = counts.on_spot > self.counts.on_spot;
        if gained_spot {
            self.pending_since = None;
            self.last_unavailable = None;
        }
        if gained_spot || counts.on_demand > self.counts.on_demand {
            self.before_scale_down = counts;
        }
        self.counts = counts;
    }
}

/// The report of several workloads together.
#[must_use]
pub fn sum(reports: impl Iterator<Item = Option<SpotReport>>) -> Option<SpotReport> {
    reports.flatten().reduce(|sum, report| SpotReport {
        pods: sum.pods.saturating_add(report.pods),
        on_spot: sum.on_spot.saturating_add(report.on_spot),
        unavailable: sum.unavailable || report.unavailable,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use crate::store::Store;
    use serde_json::{Value, json};

    /// The node name of a pod that fits nowhere.
    const PENDING: &str = "";

    struct Fixture {
        nodes: Store<Node>,
        template: Scheduling,
        watch: SpotWatch,
        start: Instant,
    }

    impl Fixture {
        /// Has the nodes `spot` and `on-demand`.
        fn new() -> Self {
            let fixture = Self {
                nodes: Store::default(),
                template: Scheduling::default(),
                watch: SpotWatch::default(),
                start: Instant::now(),
            };
            for name in ["spot", "on-demand"] {
                fixture.add_node(name, &json!({"karpenter.sh/capacity-type": name}));
            }
            fixture
        }

        fn add_node(&self, name: &str, labels: &Value) {
            self.nodes.insert(project(json!({"metadata": {"name": name, "labels": labels}})));
        }

        /// The report at `minute`, when the workload has one pod on each of `nodes`.
        fn report(&mut self, minute: u64, nodes: &[&str]) -> Option<SpotReport> {
            let pods = Store::<Pod>::default();
            let owners = json!([{"kind": "StatefulSet", "name": "web"}]);
            for (index, node) in nodes.iter().enumerate() {
                let reason = if *node == PENDING { "Unschedulable" } else { "" };
                pods.insert(project(json!({
                    "metadata": {"name": format!("web-{index}"), "namespace": "shop", "ownerReferences": owners},
                    "spec": {"nodeName": node},
                    "status": {"conditions": [{"type": "PodScheduled", "reason": reason}]},
                })));
            }
            let now = self.start + Duration::from_mins(minute);
            pods.read("StatefulSet/shop/web", |pods| {
                self.nodes.read_ungrouped(|nodes| self.watch.observe(pods, nodes, &self.template, now))
            })
        }

        fn is_unavailable(&mut self, minute: u64, nodes: &[&str]) -> bool {
            self.report(minute, nodes).is_some_and(|report| report.unavailable)
        }
    }

    fn share(on_spot: u32, pods: u32) -> SpotReport {
        SpotReport { pods, on_spot, unavailable: false }
    }

    #[test]
    fn each_providers_labels_show_the_capacity_type() {
        let spot = Some(share(1, 1));
        let on_demand = Some(share(0, 1));
        for (labels, expected) in [
            (json!({"karpenter.sh/capacity-type": "spot"}), spot),
            (json!({"karpenter.sh/capacity-type": "reserved"}), on_demand),
            (json!({"eks.amazonaws.com/capacityType": "SPOT"}), spot),
            (json!({"eks.amazonaws.com/capacityType": "ON_DEMAND"}), on_demand),
            (json!({"cloud.google.com/gke-nodepool": "a", "cloud.google.com/gke-spot": "true"}), spot),
            (json!({"cloud.google.com/gke-preemptible": "true"}), spot),
            (json!({"cloud.google.com/gke-provisioning": "standard"}), on_demand),
            (json!({"cloud.google.com/gke-nodepool": "a"}), on_demand),
            (json!({"kubernetes.azure.com/agentpool": "a", "kubernetes.azure.com/scalesetpriority": "spot"}), spot),
            (json!({"kubernetes.azure.com/agentpool": "a"}), on_demand),
            (json!({"kubernetes.io/os": "linux"}), None),
        ] {
            let mut fixture = Fixture::new();
            fixture.add_node("node", &labels);
            assert_eq!(fixture.report(0, &["node"]), expected, "{labels}");
        }
    }

    #[test]
    fn share_from_before_a_scale_down_is_reported_for_a_day() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.report(0, &["spot", "on-demand", "on-demand"]), Some(share(1, 3)));
        assert_eq!(fixture.report(1, &["spot"]), Some(share(1, 1)));
        assert_eq!(fixture.report(24 * 60, &[]), Some(share(1, 3)));
        assert_eq!(fixture.report(24 * 60 + 1, &[]), None);
    }

    #[test]
    fn spot_is_unavailable_while_pods_stay_pending_until_one_gets_a_spot_node() {
        let mut fixture = Fixture::new();
        assert!(!fixture.is_unavailable(0, &["spot", PENDING, PENDING]));
        assert!(!fixture.is_unavailable(2, &["spot", PENDING, PENDING]));
        assert!(fixture.is_unavailable(3, &["spot", PENDING, PENDING]));
        assert!(fixture.is_unavailable(4, &["spot", "on-demand", PENDING]));
        assert!(!fixture.is_unavailable(5, &["spot", "on-demand", "spot"]));
    }

    #[test]
    fn pending_pods_count_only_if_they_use_spot_and_are_remembered() {
        let mut fixture = Fixture::new();
        assert!(!fixture.is_unavailable(0, &[PENDING]));
        assert!(!fixture.is_unavailable(10, &[PENDING]));
        fixture.template.node_selector.insert("cloud.google.com/gke-spot".into(), "true".into());
        assert!(!fixture.is_unavailable(11, &[PENDING]));
        assert!(fixture.is_unavailable(14, &[PENDING]));
        assert!(fixture.is_unavailable(43, &[]));
        assert!(!fixture.is_unavailable(44, &[]));
    }

    #[test]
    fn members_of_a_selector_are_summed() {
        assert_eq!(sum([Some(share(1, 2)), None, Some(share(0, 3))].into_iter()), Some(share(1, 5)));
        assert_eq!(sum([None].into_iter()), None);
    }
}
