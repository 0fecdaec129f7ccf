//! Integration tests of the planner.

mod api;
mod cells;
mod cut_off;
mod drains;
mod edges;
mod failback;
mod fixtures;
mod flapping;
mod invariants;
mod outliers;
mod pacing;
mod partition;
mod paths;
mod planner;
mod quorum;
mod recovery;
mod shedding;
mod slow;
mod small_fleets;
mod speed;
mod support;
mod traffic;
mod user_path;
mod visibility;
mod world;
mod would_change;
