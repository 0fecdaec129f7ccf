//! Database tests with real PostgreSQL servers and real kills.

mod archive;
mod commands;
mod failover;
mod fault_test;
mod gate;
mod operations;
mod patroni;
mod refusals;
mod routes;
mod settings;
mod watchdog;
