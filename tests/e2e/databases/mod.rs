//! Database tests with real PostgreSQL servers and real kills.

mod failover;
mod gate;
mod guard;
mod operations;
mod orders;
mod patroni;
mod refusals;
mod routes;
mod trial;
