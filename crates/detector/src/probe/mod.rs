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

pub use asked::Asked;
pub use handout::{Assignment, handout};
pub use judge::Tuning;
pub use list::{List, ListError, Reference, Target, peers_left_out};
pub use machine::{CONFIRM_EVERY, Effect, Ended, Event, Prober, RUNNING_MAX, Skip};
pub use selfcheck::PAUSE;
