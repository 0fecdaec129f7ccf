//! Databases that their owner runs and promotes. Every server polls their members, and none ever changes one.
//!
//! `poll` asks one member, `answers` combines all servers' answers, `history` finds the writer, and `status` describes
//! the result. The routes follow in `routes::polled`.
//!
//! The invariants I1, I3 and I4 are the owner's job. Tidegate keeps I5 as of the last answered poll, and I6 by each
//! member's declared region.
//!
//! `tidegate plan --lose aws` reports a lost writer as a gap, and names the standbys that the owner could promote.
//! Readiness calls that loss *unverified*, or *unprotected* if no permitted standby would be left.
//! `tidegate switchover`, and `promote` without `--writer`, are refused, and a drill leaves the database where it is.
//! `status` has an alarm while the class is served only outside the writer's region.

pub(super) mod answers;
pub(super) mod history;
mod mysql_tls;
pub(super) mod naming;
pub(super) mod poll;
pub(super) mod status;
mod tls;
