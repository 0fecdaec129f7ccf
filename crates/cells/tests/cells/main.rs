//! Tests of the state that cells replicate.

mod sim;
mod simulation;
