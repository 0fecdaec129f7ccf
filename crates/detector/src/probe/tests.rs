//! Prober tests, run in virtual time.

mod components;
mod intermittent;
mod lists;
mod machine;
mod sampling;
mod user_path;
mod world;
