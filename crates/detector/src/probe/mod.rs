//! A vantage's probing logic: when to probe each target, how results change its state, whether the vantage can trust
//! its own view, and what it reports.
//!
//! [`Prober`] is a state machine without I/O or clocks, so `health-prober` and the simulator run the same code. It
//! makes no verdicts: a report is only one vantage's view. In a large fleet it probes the sample, and [`Sweeper`]
//! probes the other endpoints.

mod dns_cache;
mod hash;
mod history;
mod list;
mod machine;
mod probe_set;
mod schedule;
mod selfcheck;
mod sweep;
mod sweep_list;
mod target;
mod target_list;
#[cfg(test)]
mod tests;
mod tracker;

pub use list::{LIST_BYTES_MAX, ListError, ProbeList, Reference, skipped_peers};
pub use machine::{CONFIRM_EVERY, Effect, Event, ProbeResult, Prober, RUNNING_MAX, SkipReason};
pub use selfcheck::{PAUSE, Trust};
pub use sweep::{
    EndpointResult, SWEEP_CONNECTIONS_MAX, SweepAnswer, SweepEncoder, SweepError, SweepProbe, SweepResults, Sweeper,
};
pub use sweep_list::SweepList;
pub use target::{ProbeKind, Target};
pub use target_list::{Assignment, build_target_list};
pub use tracker::{ProbeTimeouts, Tuning};
