//! A vantage's probing logic: when to probe each target, how results change its state, whether the vantage can trust
//! its own view, and what it reports.
//!
//! [`Prober`] is a state machine without I/O or clocks, so `health-prober` and the simulator run the same code. It
//! makes no verdicts: a report is only one vantage's view.

mod asked;
mod handout;
mod history;
mod judge;
mod list;
mod machine;
mod names;
mod schedule;
mod selfcheck;
#[cfg(test)]
mod tests;

pub use asked::ProbeKind;
pub use handout::{Assignment, build_target_list};
pub use judge::Tuning;
pub use list::{ListError, ProbeList, Reference, Target, skipped_peers};
pub use machine::{CONFIRM_EVERY, Effect, Event, ProbeResult, Prober, RUNNING_MAX, SkipReason};
pub use selfcheck::PAUSE;
