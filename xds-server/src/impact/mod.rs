//! What clients saw: requests, failures and latency, now and over time. Detection and planning use none of it.
//!
//! `edge-proxy` reports its clients' requests in the metadata of its load reports, and Envoy in its statistics. Other
//! proxies report only tries, which are counted and marked as such. Each server sums its own proxies' counts once a
//! second, and the other servers poll those sums. Each keeps its own charts in a file.
//!
//! The figures depend on the proxy:
//!
//! - `edge-proxy`. For services and classes: requests, and TCP sessions. For regions: requests. Latency: yes.
//! - Envoy with the current bootstrap. For services and classes: HTTP requests, every 5 s. For regions: tries. Latency:
//!   not for regions, nor for a service with a route without a timeout.
//! - Envoy with an earlier bootstrap, gRPC clients. For services and classes: tries. For regions: tries. Latency: no.
//!
//! Among tries, each retry counts, and a request to a class without a healthy endpoint is missing. `status` then says
//! "tries", and the API gives their number in `tries`. Envoy does not count its 503 for a class that has no permitted
//! region, so a note names such classes.

mod archive;
mod envoy_stats;
mod file;
mod task;
#[cfg(test)]
mod tests;
mod tracker;

pub(crate) use envoy_stats::envoy_stats_service;
pub(crate) use task::ImpactTask;
pub(crate) use tidegate_incidents::impact::{Period, Selection};
pub(crate) use tracker::ImpactTracker;
