//! The settings and requests with which a client signs a user in.

use serde::{Deserialize, Serialize};
use std::fmt;

/// `GET /v1/sign-in`: how users sign in to this fleet. It holds no secret, and needs no token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInSettings {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The fleet's name for users, if it has one.
    pub display_name: Option<String>,
    /// Null if the fleet has no identity provider.
    pub oidc: Option<OidcClient>,
    /// Whether this server issues sessions. If not, a client gets an ID token from the provider itself.
    #[serde(default)]
    pub sessions: bool,
}

/// The client of an OpenID Connect provider. Its ID tokens are bearer tokens for this API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OidcClient {
    /// The provider's URL, below which its discovery document is.
    pub issuer: String,
    pub client_id: String,
    /// Every scope to request, including `openid`.
    pub scopes: Vec<String>,
}

/// `POST /v1/sign-in/start`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInStart {
    /// Where the provider sends the browser afterwards. It must be registered at the provider.
    pub redirect_uri: String,
}

/// A sign-in that the user has ten minutes to complete.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInAttempt {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The provider's page, for the user's browser.
    pub url: String,
    /// The parameter `state` that the provider's answer will have.
    pub state: String,
    /// The client keeps this for `POST /v1/sign-in/finish`.
    pub attempt: SignInSecret,
}

/// `POST /v1/sign-in/finish`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInFinish {
    pub attempt: SignInSecret,
    /// The query with which the provider sent the browser back, without the `?`.
    pub answer: SignInSecret,
}

/// `POST /v1/sign-in/renew`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInRenew {
    pub renewal: SignInSecret,
}

/// A new or renewed session.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInSession {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The bearer token for this API. Once it has expired, requests get TG-1010.
    pub token: SignInSecret,
    /// Gets the next token, and may work only once. Null if the provider gave no refresh token.
    pub renewal: Option<SignInSecret>,
    /// When the session ends at the latest, in Unix milliseconds.
    pub ends_ms: i64,
}

/// Text that must stay out of logs and addresses.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignInSecret(pub String);

impl fmt::Debug for SignInSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}
