//! Authoritative DNS answers, without I/O. Time and randomness are passed in.
//!
//! A server turns its plan into a [`table`], which holds only the edges that each name may lead to. `dns-server` makes
//! a [`choice`] among them, by the plan or, if [`leadership`] has lapsed, by its own probes. It encodes that choice
//! once as [`answers`], from which [`answer()`] responds to each query without allocating.
//!
//! The zone holds only its SOA and NS records and the names' addresses or CNAMEs. A name with `hostname` groups answers
//! with CNAMEs. A wildcard `host` is one CNAME in the parent zone, which leads to an ordinary name. AAAA answers are
//! drawn among the groups in use that have IPv6, so those get all IPv6 clients. While none has, there is no AAAA
//! answer.
//!
//! The zone needs no records for certificates. `_acme-challenge.HOST` lies in the parent zone. A CA follows the CNAME,
//! finds no CAA record there, and continues with the host's parent (RFC 8659). With a `hostname` group, the CNAMEs end
//! at your load balancer's name, and a CAA record there applies.

pub mod answers;
pub mod choice;
mod encode;
#[cfg(any(test, feature = "fuzzing"))]
mod fixtures;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod geography;
pub mod leadership;
mod query;
pub mod rate_limit;
mod respond;
pub mod table;
#[cfg(test)]
mod tests;

pub use leadership::HEARTBEAT_INTERVAL;
pub use respond::{Outcome, Request, Transport, UDP_PAYLOAD_MAX, answer};
