//! Tests of admission, with tokens that are really signed.

use super::refusal::SignInError;
use super::{ProviderKeys, SignIn};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidegate_api::Code;
use tidegate_api::access::{Grants, Principal};
use tidegate_api::tokens::{RESERVED_SUBJECTS, Role, new_token};
use tidegate_domain::access::{Access, AccessRole, GroupRole, Oidc};
use tidegate_domain::{Name, Wall};
use tidegate_jwks::KeySet;

const NOW: Wall = Wall(1_000_000);
/// The seeds of the provider's key, and of a key that it has not published.
const PUBLISHED: u8 = 1;
const UNPUBLISHED: u8 = 2;

struct CachedKeys {
    keys: Option<Arc<KeySet>>,
    fetch_requests: AtomicUsize,
}

impl ProviderKeys for CachedKeys {
    fn keys(&self, _: &Oidc) -> Option<Arc<KeySet>> {
        self.keys.clone()
    }

    fn request_fetch(&self, _: &Oidc) {
        self.fetch_requests.fetch_add(1, Ordering::SeqCst);
    }
}

fn key_pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn cached_keys() -> Arc<CachedKeys> {
    let x = URL_SAFE_NO_PAD.encode(key_pair(PUBLISHED).public_key().as_ref());
    let set = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "one", "x": x }] });
    let keys = KeySet::parse(&set.to_string()).unwrap();
    Arc::new(CachedKeys { keys: Some(Arc::new(keys)), fetch_requests: AtomicUsize::new(0) })
}

fn access() -> Access {
    let oidc = Oidc {
        issuer: "https://id.test".to_owned(),
        client_id: "tidegate".to_owned(),
        subject_claim: "email".to_owned(),
        groups_claim: "groups".to_owned(),
        ..Oidc::default()
    };
    let role = |group: &str, role: AccessRole, services: &[&str]| GroupRole {
        group: group.to_owned(),
        role,
        services: services.iter().map(|service| Name::new(service).unwrap()).collect(),
    };
    let roles = vec![
        role("sre", AccessRole::Admin, &[]),
        role("staff", AccessRole::Viewer, &[]),
        role("team-shop", AccessRole::Operator, &["shop"]),
    ];
    Access { oidc: Some(oidc), roles, ..Access::default() }
}

/// Valid claims, after `changes`. A null removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims = json!({
        "iss": "https://id.test",
        "aud": "tidegate",
        "sub": "4711",
        "iat": 999,
        "exp": 1_001,
        "email": "anna@id.test",
        "groups": ["sre"],
    });
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    claims
}

fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", URL_SAFE_NO_PAD.encode(header.to_string()), URL_SAFE_NO_PAD.encode(claims.to_string()))
}

fn signed(seed: u8, header: &Value, changes: &Value) -> String {
    let content = unsigned(header, &claims(changes));
    let signature = key_pair(seed).sign(content.as_bytes());
    format!("{content}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref()))
}

fn token(changes: &Value) -> String {
    signed(PUBLISHED, &json!({ "alg": "EdDSA", "kid": "one" }), changes)
}

fn admit(token: &str) -> Result<Principal, SignInError> {
    SignIn::new(cached_keys()).principal(token, Some(&access()), NOW)
}

#[test]
fn valid_token_names_the_user_and_ends_at_its_expiry() {
    let principal = admit(&token(&json!({}))).unwrap();
    assert_eq!(principal.subject, "oidc:anna@id.test");
    assert_eq!(principal.user, principal.subject);
    assert_eq!(principal.grants, Grants::unlimited(Role::Admin));
    assert_eq!(principal.until, Some(Wall(1_001_000)));
}

#[test]
fn usual_variations_of_claims_are_accepted() {
    for changes in [
        json!({ "aud": ["tidegate"] }),
        json!({ "aud": ["wiki", "tidegate"], "azp": "tidegate" }),
        json!({ "groups": "sre" }),
        json!({ "email": "jürgen+ops@id.test", "email_verified": true }),
        json!({ "email_verified": "true" }),
        json!({ "nbf": 1_060 }),
    ] {
        assert_eq!(admit(&token(&changes)).err(), None, "{changes}");
    }
}

#[test]
fn token_with_a_wrong_claim_is_refused() {
    for (changes, expected) in [
        (json!({ "iss": "https://other.test" }), SignInError::WrongIssuer),
        (json!({ "iss": "https://id.test/" }), SignInError::WrongIssuer),
        (json!({ "iss": ["https://id.test"] }), SignInError::WrongIssuer),
        (json!({ "iss": null }), SignInError::WrongIssuer),
        (json!({ "aud": "wiki" }), SignInError::WrongAudience),
        (json!({ "aud": null }), SignInError::WrongAudience),
        (json!({ "azp": "wiki" }), SignInError::WrongParty),
        (json!({ "aud": ["wiki", "tidegate"] }), SignInError::WrongParty),
        (json!({ "sub": null }), SignInError::MissingClaim { claim: "sub" }),
        (json!({ "sub": "" }), SignInError::MissingClaim { claim: "sub" }),
        (json!({ "sub": 4711 }), SignInError::MissingClaim { claim: "sub" }),
        (json!({ "iat": null }), SignInError::MissingClaim { claim: "iat" }),
        (json!({ "iat": "999" }), SignInError::MissingClaim { claim: "iat" }),
        (json!({ "exp": 1_000 }), SignInError::Expired),
        (json!({ "exp": null }), SignInError::NoExpiry),
        (json!({ "nbf": 1_061 }), SignInError::NotYetValid),
        (json!({ "email": null }), SignInError::NoName { claim: "email".to_owned() }),
        (json!({ "email_verified": false }), SignInError::UnverifiedEmail),
        (json!({ "email_verified": "false" }), SignInError::UnverifiedEmail),
        (json!({ "email_verified": "False" }), SignInError::UnverifiedEmail),
        (json!({ "email_verified": 0 }), SignInError::UnverifiedEmail),
        (json!({ "padding": "x".repeat(32 * 1024) }), SignInError::TooLong),
    ] {
        assert_eq!(admit(&token(&changes)), Err(expected), "{changes}");
    }
}

#[test]
fn token_with_a_wrong_algorithm_is_refused() {
    let claims = claims(&json!({}));
    let without_signature = format!("{}.", unsigned(&json!({ "alg": "none", "kid": "one" }), &claims));

    // Anyone can compute this signature, because its secret is the public key.
    let header = Header { kid: Some("one".to_owned()), ..Header::new(Algorithm::HS256) };
    let secret = EncodingKey::from_secret(key_pair(PUBLISHED).public_key().as_ref()).unwrap();
    let with_hmac = jsonwebtoken::encode(&header, &claims, &secret).unwrap();

    let of_other_family = signed(PUBLISHED, &json!({ "alg": "RS256", "kid": "one" }), &json!({}));
    assert_eq!(admit(&of_other_family), Err(SignInError::KeyMismatch));
    for token in [without_signature, with_hmac] {
        assert_eq!(admit(&token), Err(SignInError::WrongAlgorithm), "{token}");
    }
}

#[test]
fn other_tokens_of_the_provider_are_no_sessions() {
    let error = |typ: &str| admit(&signed(PUBLISHED, &json!({ "alg": "EdDSA", "typ": typ }), &json!({}))).err();
    assert_eq!(error("JWT"), None);
    for typ in ["at+jwt", "application/at+JWT", "logout+jwt"] {
        assert_eq!(error(typ), Some(SignInError::WrongType), "{typ}");
    }
}

#[test]
fn token_with_a_critical_extension_is_refused() {
    let error = |header: Value| admit(&signed(PUBLISHED, &header, &json!({}))).err();
    assert_eq!(error(json!({ "alg": "EdDSA", "tenant": "a" })), None);
    for crit in [json!(["tenant"]), json!([])] {
        let header = json!({ "alg": "EdDSA", "tenant": "a", "crit": crit });
        assert_eq!(error(header), Some(SignInError::CriticalExtension), "{crit}");
    }
}

#[test]
fn new_key_requests_a_fetch_even_under_the_old_id() {
    let keys = cached_keys();
    let sign_in = SignIn::new(Arc::clone(&keys) as _);
    let admit_with_key_id = |key_id: &str| {
        let token = signed(UNPUBLISHED, &json!({ "alg": "EdDSA", "kid": key_id }), &json!({}));
        sign_in.principal(&token, Some(&access()), NOW)
    };
    let expired = token(&json!({ "exp": 1 }));
    assert_eq!(sign_in.principal(&expired, Some(&access()), NOW), Err(SignInError::Expired));
    assert_eq!(keys.fetch_requests.load(Ordering::SeqCst), 0);
    assert_eq!(admit_with_key_id("one"), Err(SignInError::WrongSignature));
    assert_eq!(keys.fetch_requests.load(Ordering::SeqCst), 1);
    assert_eq!(admit_with_key_id("two"), Err(SignInError::UnknownKey));
    assert_eq!(keys.fetch_requests.load(Ordering::SeqCst), 2);
    assert!(SignInError::WrongSignature.to_api_error().retry, "`tidegate login` waits for the fetch");
}

#[test]
fn groups_give_the_union_of_their_roles() {
    let grants = |groups: Value| admit(&token(&json!({ "groups": groups }))).map(|principal| principal.grants);
    assert_eq!(grants(json!(["staff", "team-shop", "other"])), Ok(Grants::limited(Role::Operator, ["shop"])));
    assert_eq!(grants(json!(["team-shop", "sre"])), Ok(Grants::unlimited(Role::Admin)));
    assert!(matches!(grants(json!(["SRE", 1])), Err(SignInError::NoRole { .. })));
    assert!(matches!(grants(Value::Null), Err(SignInError::NoGroups { .. })));
}

#[test]
fn groups_claim_may_be_nested_or_have_dots() {
    for (claim, changes) in [
        ("realm_access.roles", json!({ "realm_access": { "roles": ["staff"] } })),
        ("resource_access.my.app.roles", json!({ "resource_access": { "my.app": { "roles": ["staff"] } } })),
        ("a.b", json!({ "a.b": ["staff"], "a": { "b": ["sre"] } })),
    ] {
        let mut access = access();
        access.oidc.as_mut().unwrap().groups_claim = claim.to_owned();
        let principal = SignIn::new(cached_keys()).principal(&token(&changes), Some(&access), NOW).unwrap();
        assert_eq!(principal.grants, Grants::unlimited(Role::Viewer), "{claim}");
    }
}

/// See `email_verified` in OpenID Connect Core 1.0, section 5.1.
#[test]
fn address_gives_a_role_only_if_it_is_verified() {
    let mut access = access();
    access.roles[0].group = "anna@id.test".to_owned();
    let oidc = access.oidc.as_mut().unwrap();
    oidc.subject_claim = "sub".to_owned();
    oidc.groups_claim = "email".to_owned();
    let refusal = |verified: bool| {
        let token = token(&json!({ "email_verified": verified }));
        SignIn::new(cached_keys()).principal(&token, Some(&access), NOW).err()
    };
    assert_eq!(refusal(true), None);
    assert_eq!(refusal(false), Some(SignInError::UnverifiedEmail));
}

/// `_claim_names` marks a distributed claim: OpenID Connect Core 1.0, section 5.6.2.
#[test]
fn refusal_shows_the_groups_received_or_that_they_were_left_out() {
    let message = admit(&token(&json!({ "groups": ["/sre", "a\nb"] }))).unwrap_err().to_string();
    assert!(message.ends_with("the provider sent `/sre`, `a\\nb`"), "{message}");
    let overage = json!({ "groups": null, "_claim_names": { "groups": "src1" } });
    assert!(matches!(admit(&token(&overage)), Err(SignInError::GroupsLeftOut { .. })));
}

#[test]
fn user_cannot_take_a_reserved_subject_or_that_of_a_token() {
    for name in RESERVED_SUBJECTS.into_iter().chain(["anna", "anna@id.test"]) {
        let subject = admit(&token(&json!({ "email": name }))).unwrap().subject;
        assert!(!RESERVED_SUBJECTS.contains(&subject.as_str()), "{subject}");
        assert!(new_token(&subject, Role::Viewer, None).is_err(), "a token file could have {subject}");
    }
}

#[test]
fn name_that_could_mislead_a_reader_is_refused() {
    let too_long = "a".repeat(255);
    for name in ["", "anna\nkernel", "anna\u{1b}[2K", "anna\u{85}", "anna\u{202e}", "anna for bert", too_long.as_str()]
    {
        let expected = SignInError::UnusableName { claim: "email".to_owned() };
        assert_eq!(admit(&token(&json!({ "email": name }))), Err(expected), "{name:?}");
    }
}

#[test]
fn codes_separate_expiry_from_missing_keys_and_other_tokens_are_left_alone() {
    let code = |sign_in: &SignIn, token: &str| {
        let admitted = sign_in.admit(token, Some(&access()), NOW)?;
        Some(admitted.unwrap_err().catalogued())
    };
    let with_keys = SignIn::new(cached_keys());
    assert_eq!(code(&with_keys, "tg_0123"), None);
    assert_eq!(code(&with_keys, &token(&json!({ "exp": 1 }))), Some(Code::SessionExpired));
    assert_eq!(code(&with_keys, &token(&json!({ "groups": [] }))), Some(Code::NoRole));

    let without_keys = SignIn::new(Arc::new(CachedKeys { keys: None, fetch_requests: AtomicUsize::new(0) }));
    assert_eq!(code(&without_keys, &token(&json!({}))), Some(Code::NotReady));
}
