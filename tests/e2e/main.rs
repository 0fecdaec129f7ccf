//! The whole system with real parts: real processes, a real Envoy, real kills.

mod backup;
mod clocks;
mod cost;
mod demo;
mod disk;
mod edge;
mod etcd;
mod etcd_faults;
mod far;
mod kills;
mod linear;
mod metrics;
mod outlier;
mod outlive;
mod paging;
mod partitions;
mod refusals;
mod reloads;
mod restart;
mod rollout;
mod senses;
mod several;
mod start;
mod store_away;
mod tls;
mod upgrade;
