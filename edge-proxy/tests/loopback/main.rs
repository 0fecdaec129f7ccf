//! The edge against a control plane and backends, all on loopback.

mod resources;
mod support;

mod backend_failures;
mod control;
mod databases;
mod dead_endpoints;
mod hangs;
mod lifecycle;
mod requests;
mod unfinished_responses;
mod uploads;
mod withdrawal;
