//! The bodies of `/v1/tokens`: stored access tokens, which all servers share, and the lines of their token files.
//!
//! No body has a token's hash. Only the response to a creation has the token itself.

use crate::access::GrantLine;
use serde::{Deserialize, Serialize};

/// Starts the subject of every stored token. No other caller may have such a subject.
pub const SUBJECT_PREFIX: &str = "token:";

/// `POST /v1/tokens`. The caller must have every role that the token gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateTokenRequest {
    /// 1 to 63 of `a-z`, `0-9`, `-`, `_` and `.`.
    pub name: String,
    /// `viewer`, `operator` or `admin`.
    pub role: String,
    /// Limits the role to these services. If there are none, it holds for the whole fleet.
    #[serde(default)]
    pub services: Vec<String>,
    /// The token's lifetime. The default is 30 days, or less if the caller's own token expires sooner.
    #[serde(default)]
    pub for_ms: Option<u64>,
    /// The token never expires. Needs the role `admin`.
    #[serde(default)]
    pub no_expiry: bool,
    pub reason: String,
}

/// `POST /v1/tokens/revoke`, with either `token` or `created_by`. Repeat it to get new confirmations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RevokeTokenRequest {
    /// A token's name or ID. The tokens that were made with it are revoked too.
    #[serde(default)]
    pub token: Option<String>,
    /// Revokes every token that counts as this user.
    #[serde(default)]
    pub created_by: Option<String>,
    /// Servers that no longer run, and whose confirmation is not needed any more. Needs the role `admin`.
    #[serde(default)]
    pub forget_servers: Vec<String>,
    pub reason: String,
}

/// `POST /v1/tokens/resume`, for tokens that a restore has suspended. Needs the role `admin`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ResumeTokensRequest {
    /// Names or IDs.
    pub tokens: Vec<String>,
    pub reason: String,
}

/// The response to a creation, a revocation or a resumption. The change is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenChange {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The new token, which cannot be shown again. Null unless one was created.
    pub secret: Option<String>,
    /// The tokens that the request selected, as they are now.
    pub tokens: Vec<StoredTokenLine>,
    pub servers: Vec<TokenServerLine>,
    /// Whether all servers are known, and none is `unconfirmed`.
    pub confirmed: bool,
    pub warnings: Vec<String>,
}

/// `GET /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenList {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Sorted by name.
    pub tokens: Vec<StoredTokenLine>,
    /// Why `tokens` may be incomplete or out of date.
    pub store_error: Option<String>,
    /// The lines of the token files of the servers that are `confirmed`.
    pub file_tokens: Vec<FileTokenLine>,
    pub servers: Vec<TokenServerLine>,
}

/// One stored token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredTokenLine {
    /// Random, and not secret. Unlike the name, it is never used again.
    pub id: String,
    pub name: String,
    /// Its name in the audit log, such as `token:ci/anna`.
    pub subject: String,
    pub grant: GrantLine,
    /// The user whom it counts as.
    pub user: String,
    /// The subject that created it: `user`, or another token of that user.
    pub created_by: String,
    pub created_ms: i64,
    /// Null if it never expires.
    pub until_ms: Option<i64>,
    /// `active`, `suspended`, `expired` or `revoked`.
    pub state: String,
}

/// One line of a token file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FileTokenLine {
    pub subject: String,
    /// `machine`, `viewer`, `operator` or `admin`.
    pub role: String,
    /// The subject authenticates with a client certificate.
    pub is_certificate: bool,
    /// Null if it never expires.
    pub until_ms: Option<i64>,
    /// `active` or `expired`.
    pub state: String,
    /// The servers whose file has this line.
    pub servers: Vec<String>,
}

/// One server's response to a request about tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenServerLine {
    /// `NAME`, or `CELL/NAME`. A server of another cell that has never responded is named by its URL.
    pub server: String,
    /// `confirmed` or `unconfirmed`.
    pub state: String,
    /// Empty if the state is `confirmed`.
    pub why: String,
}

impl TokenServerLine {
    pub const CONFIRMED: &'static str = "confirmed";
    pub const UNCONFIRMED: &'static str = "unconfirmed";
}
