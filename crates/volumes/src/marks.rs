//! The labels and annotations of managed PersistentVolumeClaims and their volumes.
//!
//! Until the agent has marked a claim, a pod in another cluster can write a new, empty one. It gets no traffic and is
//! never copied.

/// A label that selects the claims of one workload. Its value is the workload's name.
pub const WORKLOAD_LABEL: &str = "tidegate/workload";
/// An annotation with the fencing token: the epoch in which the claim may be written. No lease is granted for 0.
pub const EPOCH_ANNOTATION: &str = "tidegate/epoch";
/// An annotation by which an operator accepts that a claim has a new volume. Its value is the old volume's handle.
pub const REPLACES_ANNOTATION: &str = "tidegate/replaces";
/// An annotation on a PersistentVolume that is fenced by unmount: `NAME/UID` of the node that may have it mounted.
pub const LAST_NODE_ANNOTATION: &str = "tidegate/last-node";
