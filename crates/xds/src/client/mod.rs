//! The xDS client: a state machine ([`AdsClientState`]), its I/O task ([`AdsClient`]) and the load reporter
//! ([`LoadReporter`]).
//!
//! Handles resuming after a reconnect, failover between servers and subscription changes. It does not interpret
//! resources, and ACKs only when the caller does, unless [`ClientConfig::light`] is set.

mod load;
mod machine;
mod shell;

pub use load::{
    ClusterTotals, EndpointTotals, LoadReportState, LoadReporter, LoadSource, LocalityTotals, MetricTotals,
};
pub use machine::{AddedResource, AdsClientState, NodeIdentity, Update, UpdateToken};
pub use shell::{AdsClient, ClientConfig, ClientError, ClientEvent, ClientTask, Connect, Connecting};
