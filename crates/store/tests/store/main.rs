//! Integration tests of the store and its record formats.

mod conformance;
mod crash;
mod deltas;
mod disk;
mod process;
mod record;
