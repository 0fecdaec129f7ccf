//! Database tests with real PostgreSQL servers and real kills.

mod commands;
mod failover;
mod fault_test;
mod gate;
mod operations;
mod patroni;
mod refusals;
mod routes;
mod watchdog;
