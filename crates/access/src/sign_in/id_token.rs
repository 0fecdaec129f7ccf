//! Verifies an ID token by the rules of OpenID Connect Core 1.0, section 3.1.3.7. Does no I/O.

use super::refusal::SignInError;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use serde_json::Value;
use tidegate_domain::access::Oidc;
use tidegate_domain::{Millis, Wall};
use tidegate_jwks::{Key, KeySet, Material};

/// The longest token. The bound limits the work that a request without a valid token can cause.
const TOKEN_BYTES_MAX: usize = 32 * 1024;
/// How far the provider's clock may be ahead of this server's. Expiry has no such tolerance.
const CLOCK_SKEW: Millis = Millis(60_000);
/// The media types of other tokens that a provider signs with the same keys: access, logout and security event tokens.
const OTHER_TOKEN_TYPES: [&str; 3] = ["at+jwt", "logout+jwt", "secevent+jwt"];

/// A token that the provider issued for this fleet, and that is valid now.
#[derive(Debug)]
pub struct IdToken {
    pub(super) claims: Value,
    pub(super) expires: Wall,
}

pub(super) fn verify(token: &str, oidc: &Oidc, keys: &KeySet, now: Wall) -> Result<IdToken, SignInError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(SignInError::TooLong);
    }
    let claims = signed_claims(token, keys)?;
    if claims["iss"] != oidc.issuer.as_str() {
        return Err(SignInError::WrongIssuer);
    }
    check_client(&claims, &oidc.client_id)?;
    if claims["sub"].as_str().is_none_or(str::is_empty) {
        return Err(SignInError::MissingClaim { claim: "sub" });
    }
    if time(&claims["iat"]).is_none() {
        return Err(SignInError::MissingClaim { claim: "iat" });
    }
    let expires = time(&claims["exp"]).ok_or(SignInError::NoExpiry)?;
    if expires <= now {
        return Err(SignInError::Expired);
    }
    if time(&claims["nbf"]).is_some_and(|start| start > now + CLOCK_SKEW) {
        return Err(SignInError::NotYetValid);
    }
    Ok(IdToken { claims, expires })
}

/// Returns the claims if one of `keys` has signed them.
fn signed_claims(token: &str, keys: &KeySet) -> Result<Value, SignInError> {
    // The library has no algorithm `none`, so it cannot read the header of an unsigned token.
    let header = jsonwebtoken::decode_header(token).map_err(|_| SignInError::WrongAlgorithm)?;
    if matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
        return Err(SignInError::WrongAlgorithm);
    }
    if header.typ.as_deref().is_some_and(is_other_token_type) {
        return Err(SignInError::WrongType);
    }
    if header.crit.is_some() {
        return Err(SignInError::CriticalExtension);
    }
    // The library checks only the signature here. It would read the system's clock, and accept a list of issuers.
    let mut validation = Validation::new(header.alg);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_aud = false;

    let mut error = SignInError::UnknownKey;
    for key in keys.keys().iter().filter(|key| may_have_id(key, &header)) {
        if !allows_algorithm(key, header.alg) {
            error = SignInError::KeyMismatch;
            continue;
        }
        error = match jsonwebtoken::decode::<Value>(token, &decoding_key(key), &validation) {
            Ok(decoded) => return Ok(decoded.claims),
            Err(cause) if matches!(cause.kind(), ErrorKind::InvalidKeyFormat) => SignInError::KeyMismatch,
            // Without IDs, a new key of the provider looks like a wrong signature.
            Err(_) if key.id.is_none() || header.kid.is_none() => SignInError::UnknownKey,
            Err(_) => SignInError::WrongSignature,
        };
    }
    Err(error)
}

/// Another application can get an access token whose audience is this client, and such a token need not have `azp`.
fn is_other_token_type(media_type: &str) -> bool {
    let media_type = media_type.to_ascii_lowercase();
    OTHER_TOKEN_TYPES.contains(&media_type.trim_start_matches("application/"))
}

/// IDs are optional, so they rule a key out only if both the key and the token have one.
fn may_have_id(key: &Key, header: &Header) -> bool {
    key.id.is_none() || header.kid.is_none() || key.id == header.kid
}

fn allows_algorithm(key: &Key, algorithm: Algorithm) -> bool {
    let Some(name) = &key.algorithm else { return true };
    name.parse::<Algorithm>().is_ok_and(|allowed| allowed == algorithm)
}

fn decoding_key(key: &Key) -> DecodingKey {
    // Despite their names, the last two functions take the raw public key.
    match &key.material {
        Material::Rsa { modulus, exponent } => DecodingKey::from_rsa_raw_components(modulus, exponent),
        Material::Ecdsa { point, .. } => DecodingKey::from_ec_der(point),
        Material::Ed25519(bytes) => DecodingKey::from_ed_der(bytes),
    }
}

/// A provider serves many applications. A token that another of them has received must not work here, even if it lists
/// this client among its audiences. The claim `azp` names the application that received it.
fn check_client(claims: &Value, client_id: &str) -> Result<(), SignInError> {
    let audiences = one_or_many(&claims["aud"]);
    if !audiences.iter().any(|audience| audience.as_str() == Some(client_id)) {
        return Err(SignInError::WrongAudience);
    }
    let is_own = match claims.get("azp") {
        Some(party) => party.as_str() == Some(client_id),
        None => audiences.len() == 1,
    };
    if !is_own {
        return Err(SignInError::WrongParty);
    }
    Ok(())
}

/// The values of a claim. Providers may write a list of one value without the brackets.
pub(super) fn one_or_many(claim: &Value) -> &[Value] {
    match claim {
        Value::Array(values) => values,
        single => std::slice::from_ref(single),
    }
}

/// Reads a time in Unix seconds, which may have a fraction.
fn time(claim: &Value) -> Option<Wall> {
    let seconds = claim.as_f64()?;
    Some(Wall((seconds * 1_000.0) as i64))
}
