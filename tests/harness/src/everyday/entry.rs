//! A fleet whose users come in through DNS and TLS, and the ways in which that can break.
//!
//! Two clouds each have backends, an edge, a DNS server and a prober. A third site has a prober and the server. Users
//! resolve the host through unbound, open a connection for each request, and verify its certificate.

mod cases;
mod certificates;
mod configuration;
mod episodes;
mod faults;
mod fleet;
mod processes;
pub mod soak;
mod users;

pub use cases::{LossOutcome, drill_lockout, false_alarms, lose_cloud_after, useless_edge};
pub use configuration::{EntryOptions, Setup};
pub(super) use episodes::play;
pub use faults::{Edge, EntryFault};
pub use fleet::EntryFleet;
pub use users::{Users, Visits};
