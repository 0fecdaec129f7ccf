//! The crate from outside: over sockets, on disks, and with a real Prometheus where one is installed.

mod failures;
mod feeds;
mod history;
mod prometheus;
mod rig;
mod settings;
