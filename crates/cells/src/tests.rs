//! Tests of the state that cells replicate.

mod confirmation;
mod format;
mod sim;
mod simulation;
