//! Prober tests, run in virtual time.

mod components;
mod edges;
mod intermittent;
mod lists;
mod machine;
mod sampling;
mod user_path;
mod world;
