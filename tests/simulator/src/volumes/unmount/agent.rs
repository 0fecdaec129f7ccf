//! The cluster agent: it closes and opens its cluster, notes which node uses the volume, and proves the unmount.

use super::kubernetes::{Cluster, NODES, NodeId, NodeIx, Pod, Registration};
use super::rules::{Rule, Rules};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Step {
    #[default]
    Open,
    Close,
    /// Close, and prove that the volume is unmounted.
    Prove,
    /// Close, and restore into a new volume.
    Restore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Order {
    pub(super) revision: u8,
    pub(super) step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Report {
    pub(super) revision: u8,
    pub(super) is_closed: bool,
    pub(super) is_unmounted: bool,
    pub(super) is_restored: bool,
}

/// A read of the proof. Anything may happen between two of them.
#[derive(Debug, Clone, Copy)]
enum Read {
    Pods,
    Attachments,
    Nodes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Agent {
    order: Order,
    report: Report,
    /// The report that the coordinator has. It stays as it is while the agent is cut off.
    pub(super) delivered: Report,
    /// How many reads of the proof have found nothing.
    reads: u8,
    /// The order of a replaced agent, which has passed the check of the seal and has yet to write the mark.
    delayed: Option<Order>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AgentEvent {
    /// It stores the current order, writes the mark and probes the policy.
    Obey,
    DeliverReport,
    NoteNode,
    Read,
    Restore,
    /// The agent stalls with the current order, and another one starts.
    Replace,
    ReplacedAgentWrites,
}

impl AgentEvent {
    pub(super) const ALL: [Self; 7] = [
        Self::Obey,
        Self::DeliverReport,
        Self::NoteNode,
        Self::Read,
        Self::Restore,
        Self::Replace,
        Self::ReplacedAgentWrites,
    ];
}

impl Agent {
    /// `current` is the order that follows from the stored record. Changes nothing if the event is not possible now.
    pub(super) fn apply(&mut self, event: AgentEvent, current: Order, cluster: &mut Cluster, rules: Rules) {
        match event {
            AgentEvent::Obey => self.obey(current, cluster, rules),
            AgentEvent::DeliverReport => self.delivered = self.report,
            AgentEvent::NoteNode => note_node(cluster, rules),
            AgentEvent::Read => self.read(cluster, rules),
            AgentEvent::Restore => self.restore(cluster, rules),
            AgentEvent::Replace => {
                self.delayed = Some(current);
                self.reads = 0;
            }
            AgentEvent::ReplacedAgentWrites => {
                if let Some(order) = self.delayed.take() {
                    write_mark(order, cluster, rules);
                }
            }
        }
    }

    fn obey(&mut self, order: Order, cluster: &mut Cluster, rules: Rules) {
        write_mark(order, cluster, rules);
        if order != self.order {
            self.order = order;
            self.reads = 0;
            self.report = Report { revision: order.revision, ..Report::default() };
        }
        // The probe reaches one API server, which may be ahead of the others.
        let is_in_force = !cluster.lacks_policy || !rules.has(Rule::PolicyIsProbed);
        self.report.is_closed = is_in_force && cluster.mark.is_some();
    }

    fn read(&mut self, cluster: &Cluster, rules: Rules) {
        let can_be_proven = !cluster.skips_attach || !rules.has(Rule::DriverAttaches);
        if self.order.step != Step::Prove || !self.report.is_closed || !can_be_proven {
            return;
        }
        let reads = if rules.has(Rule::ReadsAreOrdered) {
            [Read::Pods, Read::Attachments, Read::Nodes]
        } else {
            [Read::Nodes, Read::Attachments, Read::Pods]
        };
        let Some(read) = reads.get(usize::from(self.reads)) else { return };
        let finds_nothing = match read {
            Read::Pods => cluster.pod == Pod::Absent || !rules.has(Rule::NoPod),
            Read::Attachments => cluster.attachment.is_none() || !rules.has(Rule::NoAttachment),
            Read::Nodes => nodes_confirm(cluster, rules),
        };
        self.reads = if finds_nothing { self.reads + 1 } else { 0 };
        self.report.is_unmounted = usize::from(self.reads) == reads.len();
    }

    fn restore(&mut self, cluster: &mut Cluster, rules: Rules) {
        let is_free = match cluster.pod {
            Pod::Absent => true,
            // Kubernetes keeps the old claim only for a pod that has a node.
            Pod::Pending => !rules.has(Rule::RestoreWaitsForPods),
            Pod::Bound(_) => false,
        };
        if self.order.step == Step::Restore && !self.report.is_restored && is_free {
            cluster.replace_volume();
            self.report.is_restored = true;
        }
    }
}

fn write_mark(order: Order, cluster: &mut Cluster, rules: Rules) {
    let is_outdated = cluster.mark.is_some_and(|revision| revision > order.revision);
    if is_outdated && rules.has(Rule::MarkHasRevision) {
        return;
    }
    cluster.set_mark(if order.step == Step::Open { None } else { Some(order.revision) });
}

/// Whether the node has reported that it no longer uses the volume.
fn has_unmounted(cluster: &Cluster, id: NodeId, rules: Rules) -> bool {
    let node = cluster.node(id.index);
    let exists = node.registration != Registration::Deleted;
    let is_same = node.registration == id.registration || !rules.has(Rule::ConfirmingNodeHasSameUid);
    let is_ready = !node.is_hung || !rules.has(Rule::ConfirmingNodeIsReady);
    exists && is_same && is_ready && !node.lists_volume
}

fn nodes_confirm(cluster: &Cluster, rules: Rules) -> bool {
    let is_listed = cluster.nodes.iter().any(|node| node.lists_volume);
    if is_listed && rules.has(Rule::NoNodeListsVolume) {
        return false;
    }
    cluster.last_node.is_none_or(|id| has_unmounted(cluster, id, rules)) || !rules.has(Rule::LastNodeConfirms)
}

/// Updates the volume's last node. A node stays there until it has unmounted, or the volume is attached to another.
fn note_node(cluster: &mut Cluster, rules: Rules) {
    let lists_volume = |index: &NodeIx| cluster.node(*index).lists_volume;
    let id = |index: NodeIx| NodeId { index, registration: cluster.node(index).registration };
    let listing = NODES.into_iter().find(lists_volume);
    let attached = cluster.attachment.filter(lists_volume);
    let next = if rules.has(Rule::NextNodeIsAttached) { attached } else { listing };
    let unconfirmed = cluster.last_node.filter(|last| !has_unmounted(cluster, *last, rules));
    let last_node = next.map(id).or(unconfirmed).or(listing.map(id));
    cluster.last_node = last_node;
    if let Some(NodeId { index, .. }) = last_node {
        let node = &mut cluster.nodes[usize::from(index)];
        node.was_noted |= node.lists_volume;
    }
}
