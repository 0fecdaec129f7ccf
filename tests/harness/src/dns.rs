//! The parts of a private DNS: a root and a parent zone, real caching resolvers, and a provider that polls health URLs.
//!
//! They run in a test's network namespaces, which have no route to anywhere else, so no query can leave.

pub(crate) mod gdnsd;
pub mod hierarchy;
pub(crate) mod programs;
pub mod query;
pub(crate) mod recording;

pub use programs::DnsProgram;
pub use query::Answer;
pub use recording::Recording;

/// The zone of the hosts that clients ask for.
pub const PARENT_ZONE: &str = "payroll.example";
/// The zone that the parent delegates.
pub const ZONE: &str = "gslb.payroll.example";

/// The host that clients of `class` ask for. It is a CNAME to [`name_of`].
#[must_use]
pub fn host_of(class: &str) -> String {
    format!("{class}.{PARENT_ZONE}")
}

/// The DNS name of `class` in the delegated zone.
#[must_use]
pub fn name_of(class: &str) -> String {
    format!("{class}.{ZONE}")
}
