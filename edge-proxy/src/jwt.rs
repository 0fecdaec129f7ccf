//! Verifies bearer tokens against an issuer's public keys, by Envoy's rules.

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{DecodingKey, Validation};
use serde_json::Value;

/// Tolerated difference between the clocks of the issuer and this host. This is Envoy's default.
const CLOCK_SKEW_SECONDS: u64 = 60;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TokenVerifier {
    pub(crate) issuer: String,
    /// If not empty, a token must name one of these.
    pub(crate) audiences: Vec<String>,
    pub(crate) keys: Vec<Jwk>,
}

impl TokenVerifier {
    /// The token's claims, or `None` if it is malformed, expired, or not this issuer's.
    pub(crate) fn claims(&self, token: &str) -> Option<Value> {
        let header = jsonwebtoken::decode_header(token).ok()?;
        let mut validation = Validation::new(header.alg);
        validation.leeway = CLOCK_SKEW_SECONDS;
        validation.validate_nbf = true;
        validation.set_issuer(&[&self.issuer]);
        validation.validate_aud = !self.audiences.is_empty();
        validation.aud = validation.validate_aud.then(|| self.audiences.iter().cloned().collect());
        validation.set_required_spec_claims(if validation.validate_aud { &["iss", "aud"] } else { &["iss"] });
        let may_have_signed = |key: &&Jwk| {
            // A key's id and algorithm are optional, and rule it out only if they differ from the token's.
            let id_matches = match (&key.common.key_id, &header.kid) {
                (Some(key_id), Some(token_key_id)) => key_id == token_key_id,
                _ => true,
            };
            id_matches
                && key.common.key_algorithm.is_none_or(|algorithm| algorithm.to_string().parse() == Ok(header.alg))
        };
        // The library refuses an algorithm of another family than the key's, such as HMAC with a public key.
        let verify = |key: &Jwk| jsonwebtoken::decode(token, &DecodingKey::from_jwk(key).ok()?, &validation).ok();
        self.keys.iter().filter(may_have_signed).find_map(verify).map(|verified| verified.claims)
    }
}
