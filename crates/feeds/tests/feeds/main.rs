//! Integration tests over sockets, on disk, and against a real Prometheus if one is installed.

mod failures;
mod feeds;
mod fixture;
mod history;
mod prometheus;
mod settings;
