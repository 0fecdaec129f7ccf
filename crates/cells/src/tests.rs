//! Tests of the state that cells replicate.

mod confirmation;
mod format;
mod restore;
mod sim;
mod simulation;
