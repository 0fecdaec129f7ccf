//! What clients saw: requests, failures and latency, now and over time. Detection and planning use none of it.
//!
//! `edge-proxy` reports its clients' requests in the metadata of its load reports, and Envoy in its statistics. Other
//! proxies report only tries, which are counted and marked as such. Each server sums its own proxies' counts once a
//! second, and the other servers poll those sums. Each keeps its own charts in a file.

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
