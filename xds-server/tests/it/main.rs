//! Scenario tests of the whole system in one process: probers, the controller, a store and the xDS translation.
//!
//! They run in virtual time, with no sockets and no disk except for the embedded store.

mod crashes;
mod scenarios;
mod wire;
#[path = "../../../tests/decisions/controller/world/mod.rs"]
mod world;
