//! A server's own way to the people on call: what stands is told to Alertmanagers, also where Prometheus has died with its cloud.
//!
//! Owns which alert is which alarm, how long each is waited with, and the telling: a machine, and a shell that drives it. The names,
//! severities and runbooks are those of the shipped alert rules, read from their file. Refuses to judge: what stands is the
//! controller's word; and to reach people: that is Alertmanager's.

mod board;
mod found;
mod rules;
mod shell;
#[cfg(test)]
mod tests;

pub(crate) use shell::{Access, Paging};
