//! Sends the server's alarms directly to Alertmanagers, so that operators are paged even if Prometheus is down with its
//! cloud.
//!
//! A state machine applies the alerts' delays, and an I/O task delivers them.
//! Names, severities and runbooks come from the catalogue of conditions.

mod delivery;
mod rules;
#[cfg(test)]
mod tests;
mod tracker;

pub(crate) use delivery::{AlertmanagerFlags, Paging};
