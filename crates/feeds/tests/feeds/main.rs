//! Integration tests over sockets, on disk, and against a real Prometheus if one is installed.

mod credentials;
mod failures;
mod feeds;
mod file;
mod fixture;
mod history;
mod mock;
mod prometheus;
mod remote_history;
mod responses;
mod settings;
