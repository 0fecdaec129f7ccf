//! Prober tests, run in virtual time.

mod components;
mod edges;
mod intermittent;
mod lists;
mod machine;
mod options;
mod sampling;
mod sweep;
mod sweep_lists;
mod sweep_results;
mod sweep_world;
mod timeouts;
mod user_path;
pub(super) mod world;
