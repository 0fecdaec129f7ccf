//! Observations from probers, edges, feeds and cluster agents. They change no configuration; the next cycle reads them.

pub(crate) mod baseline;
pub(crate) mod canary;
pub(crate) mod cells;
pub(crate) mod clusters;
pub(crate) mod config_diff;
pub(crate) mod demand;
pub(crate) mod detection_time;
pub(crate) mod economy;
pub(crate) mod edge_drains;
pub(crate) mod endpoints;
pub(crate) mod error_runs;
pub(crate) mod errors;
pub(crate) mod failing_sites;
#[cfg(test)]
mod fixtures;
pub(crate) mod loads;
pub(crate) mod members;
pub(crate) mod names;
pub(crate) mod observations;
pub(crate) mod outliers;
mod planned_count;
pub(crate) mod report_parts;
pub(crate) mod reports;
pub(crate) mod resolver_caches;
pub(crate) mod sample;
pub(crate) mod signals;
pub(crate) mod solver;
pub(crate) mod sorted;
pub(crate) mod statuses;
pub(crate) mod streaks;
pub(crate) mod suspects;
pub(crate) mod swept_faults;
pub(crate) mod target_mapping;
pub(crate) mod wants;
pub(crate) mod window;
