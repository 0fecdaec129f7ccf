//! A vantage's probing logic: when to probe each target, how results change its state, whether the vantage can trust
//! its own view, and what it reports.
//!
//! [`Prober`] is a state machine without I/O or clocks, so `health-prober` and the simulator run the same code. It
//! makes no verdicts: a report is only one vantage's view.

mod dns_cache;
mod history;
mod list;
mod machine;
mod probe_set;
mod schedule;
mod selfcheck;
mod target_list;
#[cfg(test)]
mod tests;
mod tracker;

pub use list::{ListError, ProbeList, Reference, Target, skipped_peers};
pub use machine::{CONFIRM_EVERY, Effect, Event, ProbeResult, Prober, RUNNING_MAX, SkipReason};
pub use probe_set::ProbeKind;
pub use selfcheck::PAUSE;
pub use target_list::{Assignment, build_target_list};
pub use tracker::Tuning;
