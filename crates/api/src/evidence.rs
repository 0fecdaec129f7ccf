//! Votes and events, which several responses cite.

use serde::{Deserialize, Serialize};

/// One vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VoteLine {
    pub vantage: String,
    /// The vantage's location.
    #[serde(rename = "place")]
    pub location: String,
    /// `up`, `slow`, `user-path`, `down`, `unseen`, `stale`, `cut-off`, `self-doubt`, `other-revision`.
    pub vote: String,
    /// Failure reason reported by the vantage, such as `refused`, `time-out, no answer` or `503`. For a location, the
    /// most common reason among its endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Age of its report in milliseconds.
    pub age_ms: Option<u64>,
}

/// One line of `GET /v1/events` (newline-delimited JSON). `?follow=true` keeps the stream open; `?from=N` reads the
/// journal after sequence N.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventLine {
    /// Journal sequence.
    pub sequence: u64,
    /// Time of the event, in Unix milliseconds.
    pub at_ms: i64,
    /// The server host's monotonic clock in nanoseconds, for same-host measurements; 0 for events read from disk.
    pub mono_ns: u64,
    /// `verdict`, `finding`, `decision`, `acked`, `nacked`, `drain`, `restore`, `automation`, `ramp`, `config`, `join`,
    /// `api`, `alarm`, `refused`, `edge`, `expiry`, `server`.
    pub kind: String,
    /// The decision that it belongs to, if any.
    pub decision: Option<u64>,
    /// The subject: a provider, region, class or edge.
    pub about: String,
    /// The operator, for operator actions.
    pub by: Option<String>,
    /// Description of the event.
    pub text: String,
}
