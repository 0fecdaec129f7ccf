//! Prober tests, run in virtual time.

mod components;
mod edges;
mod intermittent;
mod lists;
mod machine;
mod sampling;
mod sweep;
mod sweep_lists;
mod sweep_results;
mod sweep_world;
mod user_path;
mod world;
