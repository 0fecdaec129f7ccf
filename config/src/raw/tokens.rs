//! The keys that say how tokens are verified, and which claims select classes.

use super::{At, DurationText};
use schemars::JsonSchema;
use serde::Deserialize;

/// The issuer of the tokens that clients send. Set exactly one of `jwks`, `jwksUri` and `discovery`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct JwtSpec {
    /// The required `iss` claim.
    pub(crate) issuer: At<String>,
    /// If set, the `aud` claim must name one of these.
    #[serde(default)]
    pub(crate) audiences: Vec<String>,
    /// The issuer's public keys: a JSON Web Key Set, as an object or as JSON text.
    pub(crate) jwks: Option<At<serde_json::Value>>,
    /// The HTTPS URL from which servers fetch the issuer's keys.
    pub(crate) jwks_uri: Option<At<String>>,
    /// Servers find that URL in the issuer's OpenID Connect discovery document.
    #[serde(default)]
    pub(crate) discovery: bool,
    /// Absolute path, on each server, of the CAs to trust for fetching instead of the public ones.
    pub(crate) ca_file: Option<At<String>>,
    /// How often servers fetch the keys, from 1s to 24h. Defaults to 5min.
    pub(crate) refresh_interval: Option<At<DurationText>>,
    /// Where proxies look for a token, besides `Authorization: Bearer TOKEN`.
    pub(crate) from: Option<TokenLocationsSpec>,
    /// The pages that may open a WebSocket with the cookie of `from.cookie`, such as `https://app.example.org`. The
    /// host may start with `*.`. By default none may.
    #[serde(default)]
    pub(crate) allowed_origins: Vec<At<String>>,
    /// A cookie with a token that proxies do not verify, unlike that of `from.cookie`. A request with this cookie and
    /// without a verified token is refused if a token could select a stricter class than the one that it would get.
    pub(crate) cookie: Option<At<String>>,
}

/// Further places of a token.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TokenLocationsSpec {
    /// Name of a cookie.
    pub(crate) cookie: Option<At<String>>,
    /// Name of a query parameter.
    pub(crate) query_param: Option<At<String>>,
}

/// A claim of a token. Set exactly one of `name` and `path`, and one of `value` and `contains`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClaimSpec {
    /// Name of a top-level claim.
    pub(crate) name: Option<At<String>>,
    /// Up to 8 names that lead to a claim inside objects, such as `[org, regions]`.
    pub(crate) path: Option<Vec<String>>,
    /// The claim is exactly this string.
    pub(crate) value: Option<String>,
    /// The claim is this string, or an array that has it.
    pub(crate) contains: Option<String>,
}
