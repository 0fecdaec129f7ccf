//! Decides who may use the operator API, and which changes need a second admin.
//!
//! The crate does no I/O. The server supplies the time, random bytes, the provider's keys and the stored records.

pub mod approvals;
pub mod sign_in;
pub mod stored_tokens;
