//! Tests of token verification.

use super::*;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use http::{HeaderMap, HeaderValue, header};
use jsonwebtoken::EncodingKey;
use serde_json::json;
use tidegate_proto::tokens::Location;

const NOW: u64 = 1_000_000;

struct Issuer {
    private_key: EncodingKey,
    verifier: TokenVerifier,
}

impl Issuer {
    fn new() -> Self {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let pair = Ed25519KeyPair::from_pkcs8(document.as_ref()).unwrap();
        let material = Material::Ed25519(pair.public_key().as_ref().to_vec());
        let verifier = TokenVerifier::new(TokenSettings {
            issuer: "id".to_owned(),
            audiences: Vec::new(),
            keys: vec![Key { id: None, algorithm: None, material }],
            cookie: Some("session".to_owned()),
            query_param: Some("access_token".to_owned()),
        });
        Self { private_key: EncodingKey::from_ed_der(document.as_ref()), verifier }
    }

    fn sign(&self, claims: &Value) -> String {
        jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), claims, &self.private_key).unwrap()
    }

    fn tokens(&self, target: &str, cookies: &[&str]) -> Option<Tokens> {
        let mut headers = HeaderMap::new();
        for line in cookies {
            headers.append(header::COOKIE, HeaderValue::from_str(line).unwrap());
        }
        self.verifier.tokens(&headers, target.as_bytes(), NOW)
    }
}

#[test]
fn cached_token_is_valid_only_between_its_times_and_only_for_its_keys() {
    let issuer = Issuer::new();
    let token = issuer.sign(&json!({ "iss": "id", "nbf": NOW, "exp": NOW + 100 }));
    let token = token.as_bytes();
    let first = issuer.verifier.verify(token, NOW).unwrap();
    assert!(Arc::ptr_eq(&first, &issuer.verifier.verify(token, NOW).unwrap()), "it was verified twice");
    for (now, is_valid) in [(NOW - 61, false), (NOW - 60, true), (NOW + 160, true), (NOW + 161, false)] {
        assert_eq!(issuer.verifier.verify(token, now).is_some(), is_valid, "at {now}");
    }
    assert!(Issuer::new().verifier.verify(token, NOW).is_none());
}

#[test]
fn registered_claim_of_the_wrong_type_is_refused() {
    let issuer = Issuer::new();
    for claims in [
        json!({ "iss": "id", "exp": "1" }),
        json!({ "iss": "id", "exp": -1 }),
        json!({ "iss": "id", "nbf": null }),
        json!({ "iss": "id", "iat": "1" }),
        json!({ "iss": "id", "sub": 1 }),
        json!({ "iss": ["id"] }),
    ] {
        assert!(issuer.verifier.verify(issuer.sign(&claims).as_bytes(), NOW).is_none(), "{claims}");
    }
}

#[test]
fn tokens_in_the_cookie_and_the_query_must_both_be_valid() {
    let issuer = Issuer::new();
    let token = issuer.sign(&json!({ "iss": "id" }));
    let cookie = format!("a=b; session=\"{token}\"");
    let target = format!("/?a&access%5Ftoken={}", token.replace('.', "%2e"));
    let tokens = issuer.tokens(&target, &["c=d", &cookie]).unwrap();
    assert_eq!(Location::ALL.map(|location| tokens.claims(location).is_some()), [false, true, true]);
    assert!(issuer.tokens(&target, &["session="]).is_none());
    assert!(issuer.tokens("/?access_token", &[&cookie]).is_none());
}

#[test]
fn names_are_listed_in_every_spelling_that_a_backend_may_read() {
    let cookies = ["z=a=b,Session=1", "a=1 %73ession =2; old-session=session"];
    let tokens = Issuer::new().tokens("/?z=1;Access.Token=1&access_token[]=2&", &cookies).unwrap();
    assert_eq!(tokens.names(Location::Cookie), Some(&json!(";a;old-session;session;session;z;")));
    assert_eq!(tokens.names(Location::Query), Some(&json!(";access_token;access_token;z;")));
}
