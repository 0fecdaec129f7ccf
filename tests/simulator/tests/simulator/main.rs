//! Integration tests of the simulator.

mod closed_pipe;
mod known_failures;
mod seeds;
