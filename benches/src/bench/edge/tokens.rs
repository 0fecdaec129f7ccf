//! A token for the row `jwt`, and the key set that verifies it.

use anyhow::{Result, anyhow};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

const ISSUER: &str = "https://id.test";
const AUDIENCE: &str = "bench";

/// Makes `service` select its class by a claim, and returns an ES256 token with that claim.
pub(super) fn select_class_by_token(service: &mut Value) -> Result<String> {
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::generate(algorithm)?;
    // The public key is a format byte and two coordinates.
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let jwk = json!({"kty": "EC", "crv": "P-256", "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)});
    service["jwt"] = json!({"issuer": ISSUER, "audiences": [AUDIENCE], "jwks": {"keys": [jwk]}});
    service["classes"][0]["match"] = json!({"jwtClaim": {"name": "region", "value": "eu"}});

    let header = json!({"alg": "ES256", "typ": "JWT"});
    let claims = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "user", "exp": 4_000_000_000_u64, "region": "eu"});
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = key.sign(&random, signed.as_bytes()).map_err(|_| anyhow!("cannot sign the token"))?;
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}
