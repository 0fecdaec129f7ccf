//! The sweep of a large fleet: every endpoint outside the sample is probed in turn, within a budget.
//!
//! [`Sweeper`] runs beside [`Prober`](crate::probe::Prober), which probes the sample. [`SweepEncoder`] turns its
//! results into updates, and a server applies those to its own [`SweepResults`].
//!
//! Only the sample decides on regions and providers. It travels by gossip, and so works while probers cannot reach a
//! server's gRPC port.

mod machine;
mod queues;
mod results;
mod slot;

pub use machine::{SWEEP_CONNECTIONS_MAX, SweepProbe, Sweeper};
pub use results::{EndpointResult, SweepEncoder, SweepError, SweepResults};
pub use slot::SweepAnswer;
