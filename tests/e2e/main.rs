//! End-to-end tests with real processes, a real Envoy and real kills.

// Some shared helpers serve only slow tests. CI also builds with those, and so finds what nothing uses.
#![cfg_attr(not(feature = "slow"), allow(dead_code, unused_imports, unused_macros))]

mod access;
#[cfg(feature = "slow")]
mod adoption;
mod applications;
#[cfg(feature = "slow")]
mod backup;
mod batch;
mod cells;
#[cfg(feature = "slow")]
mod clocks;
mod console;
#[cfg(feature = "slow")]
mod cost;
mod databases;
mod dataplane;
#[cfg(feature = "slow")]
mod demo;
mod detection;
#[cfg(feature = "slow")]
mod disk;
mod dns;
mod edge;
mod etcd;
#[cfg(feature = "slow")]
mod etcd_faults;
mod everyday;
mod global;
mod grafana;
#[cfg(feature = "slow")]
mod interop;
#[cfg(feature = "slow")]
mod kills;
mod kubernetes;
mod latency;
mod linearizability;
mod metrics;
#[cfg(feature = "slow")]
mod multi_server;
#[cfg(feature = "slow")]
mod outlier;
#[cfg(feature = "slow")]
mod outlive;
mod own_network;
#[cfg(feature = "slow")]
mod package;
#[cfg(feature = "slow")]
mod paging;
#[cfg(feature = "slow")]
mod partitions;
#[cfg(feature = "slow")]
mod progress;
mod readiness;
mod real_apps;
mod references;
mod refusals;
mod released;
mod reloads;
#[cfg(feature = "slow")]
mod residency;
mod restart;
#[cfg(feature = "slow")]
mod rollout;
#[cfg(feature = "slow")]
mod scale;
#[cfg(feature = "slow")]
mod signed_reports;
mod start;
#[cfg(feature = "slow")]
mod store_outage;
#[cfg(feature = "slow")]
mod tls;
mod tutorial;
#[cfg(feature = "slow")]
mod two_clouds;
#[cfg(feature = "slow")]
mod upgrade;
mod volumes;
