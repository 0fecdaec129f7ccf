//! Scenarios in which pods move between Kubernetes clusters.

pub mod application;
pub(crate) mod payroll;
pub(crate) mod real_pods;
