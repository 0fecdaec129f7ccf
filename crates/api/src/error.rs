//! The catalogue of error codes. Each code has a page in `docs/errors/`.

use serde::{Deserialize, Serialize};

macro_rules! catalogue {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $status:literal, $exit:literal, $title:literal;)*) => {
        /// An API error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {$($(#[$doc])* $name,)*}
        impl Code {
            /// Every code, in order.
            pub const ALL: &'static [Code] = &[$(Code::$name,)*];
            /// The code as text, such as `TG-1001`.
            #[must_use]
            pub fn text(self) -> &'static str {
                match self {$(Code::$name => concat!("TG-", $number),)*}
            }
            /// HTTP status of the response.
            #[must_use]
            pub fn status(self) -> u16 {
                match self {$(Code::$name => $status,)*}
            }
            /// CLI exit code: 1 failed, 2 usage, 3 changes pending, 4 denied by policy, 5 timed out, 6 unsafe.
            #[must_use]
            pub fn exit(self) -> u8 {
                match self {$(Code::$name => $exit,)*}
            }
            /// One-line summary.
            #[must_use]
            pub fn title(self) -> &'static str {
                match self {$(Code::$name => $title,)*}
            }
            /// Parses a code such as `TG-1001`.
            #[must_use]
            pub fn parse(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|c| c.text() == text)
            }
        }
    };
}

catalogue! {
    /// No token, or one that is unknown or expired.
    Unauthenticated = "1001", 401, 1, "no valid token";
    /// The token's role lacks permission.
    Forbidden = "1002", 403, 1, "the token's role may not do this";
    /// The caller has the role only for some services, and the request can affect others.
    OutsideServices = "1015", 403, 1, "the role is limited to other services";
    /// A request field is invalid.
    BadRequest = "1003", 400, 2, "a request field is invalid";
    /// The named object does not exist.
    NotFound = "1004", 404, 2, "not found";
    /// The path does not support this method.
    MethodNotAllowed = "1006", 405, 2, "method not allowed for this path";
    /// The server has not loaded its store or its configuration yet.
    NotReady = "1005", 503, 1, "the server is not ready yet";
    /// This server is a follower; the request must go to the leader.
    NotLeader = "1007", 421, 1, "this server is not the leader";
    /// The ID token of a user has expired.
    SessionExpired = "1010", 401, 1, "the session has expired";
    /// The fleet's identity provider did not issue the ID token for this fleet, or the token names nobody.
    IdTokenRefused = "1011", 401, 1, "the ID token was refused";
    /// None of a user's groups has a role.
    NoRole = "1012", 403, 1, "you have no role in this fleet";
    /// A drain would break a safety rule.
    DrainRefused = "2001", 409, 6, "the drain would break a safety rule";
    /// A reload would drop a class or too many endpoints.
    ReloadRefused = "2002", 409, 6, "the reload would remove too much";
    /// The configuration is invalid.
    ConfigFaults = "2003", 422, 1, "the configuration is invalid";
    /// The policy fails to compile or evaluate.
    PolicyFaults = "2004", 422, 4, "the policy is invalid";
    /// A failure scenario has no authorised plan under the new revision.
    GapRefused = "2005", 409, 6, "a loss would have no authorised plan";
    /// A broader drain, or another operator's, covers the location to restore.
    RestoreRefused = "2006", 409, 6, "another drain is still active";
    /// The limit on active drains is reached.
    TooManyDrains = "2007", 409, 6, "too many active drains";
    /// The resulting plan failed the independent check.
    PlanRefused = "2008", 409, 6, "the plan did not pass its check";
    /// The active configuration changed after this one was compared with it.
    ReloadRaced = "2009", 409, 1, "another configuration was applied concurrently";
    /// A canary is running, and only one can run at a time.
    CanaryRunning = "2010", 409, 1, "a canary is already running";
    /// No edge, or not the requested one, can be the canary.
    NoCanaryEdge = "2011", 409, 1, "no edge can run the canary";
    /// The canary edge rejected the configuration or performed worse, so it was rolled back.
    RolledBack = "2012", 409, 1, "the configuration was rolled back";
    /// No member can be promoted as requested.
    PromotionRefused = "2013", 409, 6, "no member can be promoted as requested";
    /// Data residency forbids the requested primary's location.
    PlaceForbidden = "2014", 409, 4, "residency forbids the database in that location";
    /// A new or changed endpoint fails its health check, or a new issuer gives no keys.
    ProbesFailed = "2020", 409, 1, "the new configuration fails a check against the live fleet";
    /// The change could break the guarantees between cells.
    CellsRefused = "2021", 409, 6, "the change is not safe for the cells";
    /// The volumes cannot be moved as requested, or the move was abandoned.
    MigrationRefused = "2022", 409, 6, "the volumes cannot be moved as requested";
    /// A drill would be unsafe now, or could not finish.
    DrillRefused = "2023", 409, 6, "the drill cannot start";
    /// An attestation does not apply to the run as it is now.
    RerunRefused = "2024", 409, 6, "the run cannot be started again";
    /// The files of a reload permit something that a later revision has forbidden.
    NarrowingUndone = "2030", 409, 6, "the reload would undo a narrowing of residency";
    /// The token's name is taken, a limit is reached, or the token has ended.
    TokenRefused = "2040", 409, 1, "the stored tokens cannot be changed as requested";
    /// The change is stored as a request, which another admin must approve.
    ApprovalNeeded = "2045", 409, 4, "the change waits for a second admin";
    /// The request has expired, is outdated, or is being approved.
    ApprovalOutdated = "2046", 409, 1, "the request is not pending";
    /// The user who made a request tried to approve it.
    SelfApproval = "2047", 409, 4, "the requester cannot approve";
    /// The limit on requests that wait for a second admin is reached.
    TooManyApprovals = "2048", 409, 1, "too many requests wait for approval";
    /// A follower sent the change to the leader and got no answer, so it may have been applied.
    OutcomeUnknown = "2050", 504, 1, "the outcome of the change is unknown";
    /// The store accepts only writes needed for safety.
    StoreFull = "3001", 507, 1, "the store is full";
    /// The store did not answer.
    StoreUnavailable = "3002", 503, 1, "the store did not answer";
    /// A record does not replay to the same bytes.
    ReplayDiffers = "3003", 409, 1, "the decision does not replay to the same bytes";
    /// The hash chain of the journal is broken.
    ChainBroken = "3004", 409, 1, "the journal's hash chain is broken";
    /// The archive directory or one of its files cannot be opened.
    ArchiveUnreadable = "3005", 409, 1, "the archive cannot be read";
    /// The global store did not answer, or accepts no change yet.
    GlobalStoreUnavailable = "3006", 503, 1, "the global store cannot commit the change";
    /// An unexpected internal error.
    Internal = "9001", 500, 1, "the server failed";
}

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApiError {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Error code, such as `TG-2001`, documented in `docs/errors/TG-2001.md`.
    pub code: String,
    /// Description of the error.
    pub message: String,
    /// How to resolve the error.
    #[serde(rename = "lift")]
    pub remedy: String,
    /// Whether anything changed before it failed.
    pub state_changed: bool,
    /// Whether the same request may succeed later.
    pub retry: bool,
    /// Individual errors, if there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// Operator API of the server to retry against.
    #[serde(rename = "elsewhere", default, skip_serializing_if = "Option::is_none")]
    pub redirect: Option<String>,
}

impl ApiError {
    /// Creates a non-retryable error for a request that changed nothing.
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            api_version: crate::VERSION.to_owned(),
            code: code.text().to_owned(),
            message: message.into(),
            remedy: remedy.into(),
            state_changed: false,
            retry: false,
            details: Vec::new(),
            redirect: None,
        }
    }
    /// Marks the error as retryable.
    #[must_use]
    pub fn retryable(self) -> Self {
        Self { retry: true, ..self }
    }
    /// Attaches individual errors.
    #[must_use]
    pub fn with_details(self, details: Vec<String>) -> Self {
        Self { details, ..self }
    }
    /// Attaches the server to retry against.
    #[must_use]
    pub fn with_redirect(self, redirect: Option<String>) -> Self {
        Self { redirect, ..self }
    }
    /// Returns the code, or `Internal` for an unknown code from a newer server.
    #[must_use]
    pub fn catalogued(&self) -> Code {
        Code::parse(&self.code).unwrap_or(Code::Internal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn codes_are_unique_and_parse_back() {
        let texts: BTreeSet<&str> = Code::ALL.iter().map(|c| c.text()).collect();
        assert_eq!(texts.len(), Code::ALL.len());
        for code in Code::ALL {
            assert_eq!(Code::parse(code.text()), Some(*code));
        }
    }
}
