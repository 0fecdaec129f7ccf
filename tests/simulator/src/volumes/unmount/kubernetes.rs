//! One cluster with two nodes, one `ReadWriteOnce` claim and at most one pod in its API.
//!
//! A kubelet lists a volume in its Node's `status.volumesInUse` before it mounts it, and until it has unstaged it. It
//! does so only if the driver attaches, and it mounts only while the volume is attached to its node.

use super::rules::{Rule, Rules};

/// An index into [`Cluster::nodes`].
pub(super) type NodeIx = u8;
pub(super) const NODES: [NodeIx; 2] = [0, 1];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Pod {
    #[default]
    Absent,
    Pending,
    Bound(NodeIx),
}

/// The Node object. One that is registered again has another UID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Registration {
    #[default]
    First,
    Deleted,
    Second,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Kubelet {
    #[default]
    Idle,
    /// It has seen a pod, which may have been deleted since.
    HasPod,
    /// The pod can write, or the page cache still has its writes.
    Mounted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Node {
    pub(super) registration: Registration,
    /// The Node is not Ready, because its container runtime does not answer.
    pub(super) is_hung: bool,
    /// The volume is in `status.volumesInUse`.
    pub(super) lists_volume: bool,
    /// An agent has noted this use of the volume. Only the checker knows that.
    pub(super) was_noted: bool,
    kubelet: Kubelet,
    /// The storage system no longer accepts its writes.
    is_cut_off: bool,
}

impl Node {
    pub(super) fn is_deleted_while_mounted(&self) -> bool {
        self.registration == Registration::Deleted && self.kubelet == Kubelet::Mounted
    }
}

/// A Node's name and UID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct NodeId {
    pub(super) index: NodeIx,
    pub(super) registration: Registration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Cluster {
    pub(super) lacks_policy: bool,
    /// The CSIDriver has `attachRequired: false`.
    pub(super) skips_attach: bool,
    pub(super) has_volume: bool,
    /// The Namespace's annotation that closes the cluster to pods, with the revision of its order.
    pub(super) mark: Option<u8>,
    /// An API server has not seen the mark yet, or is still storing a pod that it admitted earlier.
    pub(super) is_lagging: bool,
    pub(super) pod: Pod,
    /// The VolumeAttachment, and the Node with the volume in `status.volumesAttached`.
    pub(super) attachment: Option<NodeIx>,
    pub(super) nodes: [Node; 2],
    /// The PersistentVolume's annotation with the node that was last seen using it.
    pub(super) last_node: Option<NodeId>,
    /// An admin has turned the nodes off.
    pub(super) is_off: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterEvent {
    /// GitOps scales the workload up, its controller replaces a pod, or another pod mounts the claim.
    CreatePod,
    /// The pod leaves the API at once, whatever its kubelet does.
    DeletePod,
    ApiServersCatchUp,
    /// GitOps replaces the Namespace with its own manifest.
    ReplaceNamespace,
    Detach,
    /// The six minutes have passed, or the node has the taint `out-of-service`.
    ForceDetach,
    Node(NodeIx, NodeEvent),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeEvent {
    Schedule,
    Attach,
    SeePod,
    PostStatus,
    Mount,
    Unmount,
    Delete,
    Register,
    Hang,
    /// A kubelet that starts again no longer lists a mounted volume that has been detached from its node.
    RestartKubelet,
    Recover,
}

impl ClusterEvent {
    pub(super) fn all() -> Vec<Self> {
        use NodeEvent::*;
        let mut all = vec![
            Self::CreatePod,
            Self::DeletePod,
            Self::ApiServersCatchUp,
            Self::ReplaceNamespace,
            Self::Detach,
            Self::ForceDetach,
        ];
        for event in
            [Schedule, Attach, SeePod, PostStatus, Mount, Unmount, Delete, Register, Hang, RestartKubelet, Recover]
        {
            all.extend(NODES.map(|index| Self::Node(index, event)));
        }
        all
    }

    pub(super) fn is_fault(self) -> bool {
        matches!(self, Self::ReplaceNamespace | Self::ForceDetach | Self::Node(_, NodeEvent::Delete | NodeEvent::Hang))
    }
}

impl Cluster {
    /// A cluster whose pod is writing on the first node. No agent has seen that yet.
    pub(super) fn serving(skips_attach: bool) -> Self {
        let node = Node { kubelet: Kubelet::Mounted, lists_volume: !skips_attach, ..Node::default() };
        Self {
            skips_attach,
            has_volume: true,
            pod: Pod::Bound(0),
            attachment: if skips_attach { None } else { Some(0) },
            nodes: [node, Node::default()],
            ..Self::default()
        }
    }

    pub(super) fn node(&self, index: NodeIx) -> &Node {
        &self.nodes[usize::from(index)]
    }

    pub(super) fn can_write(&self) -> bool {
        self.nodes.iter().any(|node| node.kubelet == Kubelet::Mounted && !node.is_cut_off)
    }

    pub(super) fn admits_pods(&self) -> bool {
        self.lacks_policy || self.mark.is_none() || self.is_lagging
    }

    pub(super) fn set_mark(&mut self, mark: Option<u8>) {
        self.is_lagging = mark.is_some() && (self.is_lagging || self.mark.is_none());
        self.mark = mark;
    }

    /// Turning a node off changes nothing in the API.
    pub(super) fn turn_off(&mut self) {
        self.is_off = true;
        for node in &mut self.nodes {
            node.kubelet = Kubelet::Idle;
        }
    }

    /// Gives the claim a new volume, which no node has used.
    pub(super) fn replace_volume(&mut self) {
        self.has_volume = true;
        self.attachment = None;
        self.last_node = None;
        for node in &mut self.nodes {
            node.lists_volume = false;
        }
    }

    /// Changes nothing if the event is not possible now.
    pub(super) fn apply(&mut self, event: ClusterEvent, rules: Rules) {
        let unwanted_attachment = self.attachment.filter(|index| self.pod != Pod::Bound(*index));
        match event {
            ClusterEvent::CreatePod => {
                if self.pod == Pod::Absent && self.admits_pods() {
                    self.pod = Pod::Pending;
                }
            }
            ClusterEvent::DeletePod => self.pod = Pod::Absent,
            ClusterEvent::ApiServersCatchUp => self.is_lagging = false,
            ClusterEvent::ReplaceNamespace => {
                if self.lacks_policy || !rules.has(Rule::MarkIsProtected) {
                    self.set_mark(None);
                }
            }
            ClusterEvent::Detach => {
                if unwanted_attachment.is_some_and(|index| !self.node(index).lists_volume) {
                    self.attachment = None;
                }
            }
            ClusterEvent::ForceDetach => {
                if unwanted_attachment.is_some() {
                    self.attachment = None;
                }
            }
            ClusterEvent::Node(index, event) => self.apply_to_node(index, event),
        }
        self.cut_off_nodes();
    }

    fn apply_to_node(&mut self, index: NodeIx, event: NodeEvent) {
        // The nodes are alike, so the second is used only after the first has had a fault. That saves most states.
        let first = self.node(0);
        let is_in_play = index == 0 || first.is_hung || first.registration != Registration::First;
        let has_pod = self.pod == Pod::Bound(index);
        let is_attached = self.attachment == Some(index);
        let node = &mut self.nodes[usize::from(index)];
        let exists = node.registration != Registration::Deleted;
        let is_working = !self.is_off && !node.is_hung;
        let may_mount = self.has_volume && (self.skips_attach || (node.lists_volume && is_attached));
        let uses_volume = self.has_volume && !self.skips_attach && node.kubelet != Kubelet::Idle;
        match event {
            NodeEvent::Schedule if self.pod == Pod::Pending && self.has_volume && exists && is_in_play => {
                self.pod = Pod::Bound(index);
            }
            NodeEvent::Attach if has_pod && exists && !self.skips_attach && self.attachment.is_none() => {
                self.attachment = Some(index);
                node.is_cut_off = false;
            }
            NodeEvent::SeePod if has_pod && is_working && node.kubelet == Kubelet::Idle => {
                node.kubelet = Kubelet::HasPod;
            }
            NodeEvent::PostStatus if exists && !self.is_off => node.lists_volume = uses_volume,
            NodeEvent::Mount if is_working && may_mount && node.kubelet == Kubelet::HasPod => {
                node.kubelet = Kubelet::Mounted;
            }
            NodeEvent::Unmount if is_working && !has_pod => node.kubelet = Kubelet::Idle,
            NodeEvent::Delete if node.registration == Registration::First && is_in_play => {
                node.registration = Registration::Deleted;
                node.lists_volume = false;
            }
            NodeEvent::Register if !exists && !self.is_off => node.registration = Registration::Second,
            NodeEvent::Hang if is_in_play => node.is_hung = true,
            NodeEvent::RestartKubelet if node.is_hung && !is_attached => node.lists_volume = false,
            // A kubelet whose runtime answers again stops the containers of pods that it does not know.
            NodeEvent::Recover if node.is_hung && !self.is_off => {
                node.is_hung = false;
                if !node.lists_volume {
                    node.kubelet = Kubelet::Idle;
                }
            }
            _ => {}
        }
    }

    /// Applies the two assumptions about the storage system. Otherwise a node goes on writing after a forced detach.
    fn cut_off_nodes(&mut self) {
        for index in NODES {
            let node = &mut self.nodes[usize::from(index)];
            let is_attached_elsewhere = self.attachment.is_some_and(|attached| attached != index);
            if node.kubelet == Kubelet::Idle || is_attached_elsewhere {
                node.was_noted = false;
            }
            let has_trace = self.skips_attach || self.attachment.is_some() || node.lists_volume || node.was_noted;
            let has_lost_access = node.is_cut_off || is_attached_elsewhere || !has_trace;
            node.is_cut_off = node.kubelet == Kubelet::Mounted && has_lost_access;
        }
    }
}
