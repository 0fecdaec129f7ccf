//! How proxies find and verify the tokens whose claims select a service's classes.

use crate::Millis;

/// The issuer of a service's tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JwtProvider {
    pub issuer: String,
    /// If not empty, a token must name one of these.
    pub audiences: Vec<String>,
    /// The issuer's public keys, as a JSON Web Key Set. Empty if `remote_keys` is set.
    pub jwks: String,
    /// A cookie in which browsers send the token, and which proxies do not verify. `None` if [`Self::from`] has a cookie.
    pub cookie: Option<String>,
    pub remote_keys: Option<RemoteKeys>,
    pub from: TokenLocations,
}

/// Where servers fetch an issuer's keys. The keys are not part of the fleet, so a rotation makes no revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemoteKeys {
    /// The HTTPS URL of the key set. If `None`, the issuer's OpenID Connect discovery document names it.
    pub jwks_uri: Option<String>,
    /// Absolute path, on each server, of the CAs to trust instead of the public ones.
    pub ca_file: Option<String>,
    pub refresh_interval: Millis,
}

/// Where proxies look for a token, besides `Authorization: Bearer`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenLocations {
    pub cookie: Option<String>,
    pub query_param: Option<String>,
    /// The pages that may open a WebSocket with the cookie, in the form of [`crate::Cors::allow_origins`] but never `*`.
    pub allowed_origins: Vec<String>,
}
