//! Components that turn inputs into changes and effects. Each owns its state and borrows the rest; `Controller` calls
//! them in order.

pub(crate) mod admission;
pub(crate) mod approval;
pub(crate) mod cell;
mod cell_drills;
pub(crate) mod cell_requests;
pub(crate) mod committer;
pub(crate) mod cycle;
pub(crate) mod drains;
pub(crate) mod drills;
pub(crate) mod edge_findings;
pub(crate) mod election;
mod endpoint_events;
pub(crate) mod findings;
mod limited_drains;
pub(crate) mod modes;
pub(crate) mod overrides;
mod raised_alarms;
pub(crate) mod recorded_input;
pub(crate) mod recovery;
pub(crate) mod reload;
pub(crate) mod requests;
pub(crate) mod rollouts;
mod stranded;
pub(crate) mod transaction;
mod widening;
