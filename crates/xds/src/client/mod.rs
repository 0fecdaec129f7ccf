//! The xDS client: a state machine ([`AdsClientState`]), its I/O task ([`AdsClient`]) and the load reporter
//! ([`LoadReporter`]).
//!
//! Handles resuming after a reconnect, failover between servers and subscription changes. It does not interpret
//! resources, and ACKs only when the caller does, unless [`ClientConfig::light`] is set.

mod load;
mod state;
mod task;

pub use load::{
    ClusterTotals, EndpointTotals, Gauge, LoadReportState, LoadReporter, LoadSource, LocalityTotals, MetricTotals,
};
pub use state::{AddedResource, AdsClientState, NodeIdentity, Update, UpdateToken};
pub use task::{AdsClient, ClientConfig, ClientError, ClientEvent, ClientTask, Connect, Connecting};
