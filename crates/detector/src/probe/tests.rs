//! Prober tests, run in virtual time.

mod erring;
mod judging;
mod lists;
mod machine;
mod sampling;
mod user_path;
mod world;
