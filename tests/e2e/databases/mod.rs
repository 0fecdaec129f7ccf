//! Database tests with real PostgreSQL and MySQL servers and real kills.

#[cfg(feature = "slow")]
mod access;
#[cfg(feature = "slow")]
mod archive;
#[cfg(feature = "slow")]
mod asynchronous;
#[cfg(feature = "slow")]
mod chaos;
#[cfg(feature = "slow")]
mod commands;
#[cfg(feature = "slow")]
mod evacuations;
#[cfg(feature = "slow")]
mod example;
#[cfg(feature = "slow")]
mod external;
#[cfg(feature = "slow")]
mod failover;
pub(crate) mod fault_test;
#[cfg(feature = "slow")]
mod gate;
#[cfg(feature = "slow")]
mod global_store;
#[cfg(feature = "slow")]
mod members;
mod mysql;
#[cfg(feature = "slow")]
mod mysql_partitions;
#[cfg(feature = "slow")]
mod mysql_upgrade;
#[cfg(feature = "slow")]
mod newest;
#[cfg(feature = "slow")]
mod operations;
#[cfg(feature = "slow")]
mod patroni;
#[cfg(feature = "slow")]
pub(crate) mod refusals;
#[cfg(feature = "slow")]
mod restarts;
mod routes;
#[cfg(feature = "slow")]
mod settings;
#[cfg(feature = "slow")]
mod watchdog;
