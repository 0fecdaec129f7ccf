//! Verifies tokens against an issuer's public keys, by Envoy's rules.
//!
//! Envoy differs in these cases:
//!
//! | Case | Envoy | `edge-proxy` |
//! |---|---|---|
//! | A token has the wrong audience | 401 or 403 | 401 |
//! | A token's audience is `https://shop/`, and `audiences` lists `shop` | Accepted | 401 |
//! | A token's `jti` is not a string | 401 | Accepted |
//! | A token's header `crit` demands an extension | Accepted | 401 |
//! | Two spaces follow `Bearer` | Routes the request as one without a token | 401 |

mod cache;
mod presented;
#[cfg(test)]
mod tests;

pub(crate) use presented::Tokens;

use cache::TokenCache;
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use serde_json::Value;
use std::sync::Arc;
use tidegate_identity::jwks::{Key, Material};

/// Tolerated difference between the clocks of the issuer and this host. This is Envoy's default.
const CLOCK_SKEW_SECONDS: u64 = 60;

/// Which tokens a service accepts, and where it looks for them besides `Authorization: Bearer`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TokenSettings {
    pub(crate) issuer: String,
    /// If not empty, a token must name one of these.
    pub(crate) audiences: Vec<String>,
    pub(crate) keys: Vec<Key>,
    pub(crate) cookie: Option<String>,
    pub(crate) query_param: Option<String>,
}

/// Its settings never change. New keys get a new verifier with an empty cache, so a revoked key's tokens go with it.
#[derive(Debug, Clone)]
pub(crate) struct TokenVerifier {
    settings: TokenSettings,
    cache: Arc<TokenCache>,
}

impl PartialEq for TokenVerifier {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

/// A token with a valid signature, issuer and audience. Its times, in Unix seconds, are checked at each use.
struct Verified {
    claims: Value,
    not_before: u64,
    expires: u64,
}

impl Verified {
    /// `None` if a registered claim has the wrong type.
    fn new(claims: Value) -> Option<Self> {
        let not_before = seconds(&claims, "nbf", 0)?;
        let expires = seconds(&claims, "exp", u64::MAX)?;
        seconds(&claims, "iat", 0)?;
        let has_strings = claims["iss"].is_string() && claims.get("sub").is_none_or(Value::is_string);
        has_strings.then_some(Self { claims, not_before, expires })
    }

    fn is_valid_at(&self, now: u64) -> bool {
        self.not_before <= now + CLOCK_SKEW_SECONDS && now <= self.expires.saturating_add(CLOCK_SKEW_SECONDS)
    }
}

/// The time in the claim `name`, or `default` if there is no such claim. `None` if it is no time.
fn seconds(claims: &Value, name: &str, default: u64) -> Option<u64> {
    let Some(claim) = claims.get(name) else { return Some(default) };
    let seconds = claim.as_f64()?;
    (seconds >= 0.0).then_some(seconds as u64)
}

impl TokenVerifier {
    pub(crate) fn new(settings: TokenSettings) -> Self {
        Self { settings, cache: Arc::default() }
    }

    /// `None` if the token is malformed, not this issuer's, or not valid at `now`, which is in Unix seconds.
    fn verify(&self, token: &[u8], now: u64) -> Option<Arc<Verified>> {
        if let Some(verified) = self.cache.get(token) {
            return verified.is_valid_at(now).then_some(verified);
        }
        let claims = self.signed_claims(std::str::from_utf8(token).ok()?)?;
        let verified = Arc::new(Verified::new(claims)?);
        if !verified.is_valid_at(now) {
            return None;
        }
        self.cache.insert(token, Arc::clone(&verified));
        Some(verified)
    }

    /// The token's claims, if its signature, issuer and audience are right.
    fn signed_claims(&self, token: &str) -> Option<Value> {
        let TokenSettings { issuer, audiences, keys, .. } = &self.settings;
        let header = jsonwebtoken::decode_header(token).ok()?;
        let mut validation = Validation::new(header.alg);
        validation.validate_exp = false;
        validation.set_issuer(&[issuer]);
        validation.validate_aud = !audiences.is_empty();
        validation.aud = validation.validate_aud.then(|| audiences.iter().cloned().collect());
        validation.set_required_spec_claims(if validation.validate_aud { &["iss", "aud"] } else { &["iss"] });
        // The library refuses an algorithm of another family than the key's, such as HMAC with a public key.
        let decode = |key: &Key| jsonwebtoken::decode::<Value>(token, &decoding_key(key), &validation).ok();
        let decoded = keys.iter().filter(|key| may_have_signed(key, &header)).find_map(decode)?;
        Some(decoded.claims)
    }
}

/// A key's id and algorithm are optional, and rule it out only if they differ from the token's.
fn may_have_signed(key: &Key, header: &Header) -> bool {
    let id_fits = match (&key.id, &header.kid) {
        (Some(key_id), Some(wanted)) => wanted.is_empty() || key_id == wanted,
        _ => true,
    };
    let is_tokens_algorithm = |name: &str| name.parse::<Algorithm>().is_ok_and(|algorithm| algorithm == header.alg);
    id_fits && key.algorithm.as_deref().is_none_or(is_tokens_algorithm)
}

fn decoding_key(key: &Key) -> DecodingKey {
    // Despite their names, the last two functions take the raw public key.
    match &key.material {
        Material::Rsa { modulus, exponent } => DecodingKey::from_rsa_raw_components(modulus, exponent),
        Material::Ecdsa { point, .. } => DecodingKey::from_ec_der(point),
        Material::Ed25519(bytes) => DecodingKey::from_ed_der(bytes),
    }
}
