//! Integration tests of the simulator.

mod closed_pipe;
mod seeds;
