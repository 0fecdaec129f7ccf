//! The steps of the scenarios with Kubernetes clusters, which `pod_scenarios` sets up.

pub(crate) const PODS_MOVE: &str = "pods-move";

/// A step that concerns clusters. Counts are read from Kubernetes, not from Tidegate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodStep {
    /// Asserts that a Deployment soon has a number of pods in this range, all of them ready.
    Has { cluster: &'static str, deployment: &'static str, pods: std::ops::RangeInclusive<usize> },
    /// Asserts that a Deployment has never been scaled up from zero.
    NeverScaled { cluster: &'static str, deployment: &'static str },
    /// Runs kubectl with these arguments on every running cluster, and prints the commands and their output.
    Kubectl(&'static str),
}
