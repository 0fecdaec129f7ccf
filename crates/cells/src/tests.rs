//! Tests of the state that cells replicate.

mod format;
mod sim;
mod simulation;
