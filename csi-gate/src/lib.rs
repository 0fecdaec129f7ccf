//! Fences managed volumes on one Kubernetes node. See `docs/concepts/volumes.md`.
//!
//! `proxy` forwards the kubelet's CSI calls, and `gate` admits those that mount a volume. `sessions` renews and releases
//! leases through `peers`. The proxy writes its `state` to a file, and `fence` stops the writers whose lease has ended.
//! The watchdog is a second process that runs only `fence`, so that it does not depend on the proxy.
//! `status` checks the setup, and reports it to the servers.

mod cli;
mod csi;
mod driver;
mod fence;
mod gate;
mod metrics;
mod peers;
mod pod;
mod proxy;
mod sessions;
mod state;
mod status;

pub use cli::main;
