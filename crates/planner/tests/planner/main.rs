//! Integration tests of the planner.

mod api;
mod crowd;
mod cut_off;
mod electorate;
mod failback;
mod invariants;
mod outliers;
mod pacing;
mod partition;
mod paths;
mod planner;
mod recovery;
mod shedding;
mod slow;
mod speed;
mod support;
mod traffic;
mod user_path;
mod world;
mod would_change;
