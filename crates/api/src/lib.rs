//! Operator API types, shared by the server, the CLI and the test harness: JSON bodies, error codes and access tokens.
//!
//! Every body carries `api_version`. Within a version, fields may be added but never renamed or removed.

// The corpus test shares its check with the fuzz target, which names this crate from outside.
#[cfg(test)]
extern crate self as tidegate_api;

pub mod access;
pub mod approvals;
pub mod bundle;
pub mod cells;
pub mod checks;
pub mod conditions;
#[cfg(test)]
mod corpus_tests;
pub mod cost;
pub mod databases;
pub mod dns;
#[cfg(feature = "openapi")]
pub mod document;
pub mod drills;
pub mod endpoints;
pub mod error;
pub mod evacuations;
pub mod evidence;
pub mod fleet;
pub mod hand_back;
pub mod impact;
pub mod incidents;
pub mod kubernetes;
pub mod locks;
pub mod mode;
pub mod observed;
pub mod problems;
pub mod read;
pub mod readiness;
pub mod render;
pub mod residency;
pub mod rollouts;
pub mod runbooks;
pub mod runs;
pub mod servers;
pub mod sign_in;
pub mod skew;
pub mod splits;
pub mod stored_tokens;
pub mod stores;
pub mod tokens;
pub mod volumes;
pub mod write;

pub use approvals::*;
pub use bundle::*;
pub use cells::*;
pub use checks::Checks;
pub use cost::*;
pub use databases::*;
pub use dns::*;
pub use drills::*;
pub use error::{ApiError, Code};
pub use evidence::*;
pub use fleet::*;
pub use impact::*;
pub use kubernetes::*;
pub use locks::*;
pub use mode::*;
pub use observed::*;
pub use problems::Origin;
pub use read::*;
pub use readiness::*;
pub use rollouts::*;
pub use splits::*;
pub use volumes::*;
pub use write::*;

/// API version included in every response.
pub const VERSION: &str = "tidegate/v1";
