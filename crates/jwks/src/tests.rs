//! Tests of the key set parser.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

fn p256() -> Value {
    let x = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAU";
    json!({ "kty": "EC", "crv": "P-256", "x": x, "y": "RZJDuapYGAb-kTvOmYF63hHKUDxk2aPFM0FcCDJI-8w" })
}

fn p384() -> Value {
    let x = "toctkm2KjQk3edVAQ8YIPqoUXRJqvGN3tH35v2lX6KzlaliQo_J-UvIPQlQxju1j";
    let y = "PTzauM2oZriHeHamDNdAavjSOxoqsM-13b5GhrQdDL9FpjAaHpOVHMRuBJa3Tmoc";
    json!({ "kty": "EC", "crv": "P-384", "x": x, "y": y })
}

fn ed25519() -> Value {
    json!({ "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" })
}

fn rsa(modulus: &[u8]) -> Value {
    json!({ "kty": "RSA", "n": URL_SAFE_NO_PAD.encode(modulus), "e": "AQAB" })
}

fn with(mut key: Value, member: &str, value: &str) -> Value {
    key[member] = value.into();
    key
}

fn parse(keys: &[Value]) -> Result<KeySet, KeySetError> {
    KeySet::parse(&json!({ "keys": keys }).to_string())
}

#[test]
fn every_supported_kind_survives_a_round_trip_in_any_order() {
    let mut keys = [with(rsa(&[0xff; 256]), "alg", "PS256"), with(p256(), "kid", "a"), p384(), ed25519()];
    let set = parse(&keys).unwrap();
    assert_eq!(set.keys().len(), 4, "{:?}", set.skipped());
    assert_eq!(KeySet::parse(&set.to_json()).unwrap(), set);
    keys.reverse();
    assert_eq!(parse(&keys).unwrap().to_json(), set.to_json());
}

#[test]
fn unusable_key_is_skipped_and_the_others_stay() {
    for (key, reason) in [
        (with(p256(), "crv", "P-521"), "only RSA, P-256"),
        (with(ed25519(), "crv", "Ed448"), "only RSA, P-256"),
        (json!("text"), "only RSA, P-256"),
        (with(p256(), "use", "enc"), "not for signatures"),
        (with(p256(), "alg", "ES384"), "`alg`"),
        (with(p256(), "y", "AQAB"), "not a point"),
        (with(p384(), "crv", "P-256"), "not a point"),
        (with(p256(), "x", "a+b/"), "base64url"),
        (with(ed25519(), "x", "AQAB"), "32 bytes"),
        (with(rsa(&[0xff; 256]), "alg", "RSA-OAEP"), "`alg`"),
        (with(rsa(&[0xff; 256]), "e", "EQ"), "exponent"),
        (rsa(&[0xff; 128]), "2,048"),
        (rsa(&[0xfe; 256]), "even"),
    ] {
        let set = parse(&[key.clone(), ed25519()]).unwrap();
        assert_eq!(set.to_json(), parse(&[ed25519()]).unwrap().to_json(), "{key}");
        assert!(matches!(set.skipped(), [only] if only.contains(reason)), "{key}: {:?}", set.skipped());
        assert!(matches!(parse(&[key]), Err(KeySetError::NoUsableKey(_))));
    }
}

#[test]
fn spellings_that_envoy_accepts_give_the_same_key() {
    let leading_zero = [&[0_u8][..], &[0xff; 256][..]].concat();
    assert_eq!(parse(&[rsa(&leading_zero)]).unwrap(), parse(&[rsa(&[0xff; 256])]).unwrap());
    for spelling in [with(p256(), "x", "BQ"), with(p256(), "x", "BQ=="), with(p256(), "kid", "")] {
        assert_eq!(parse(&[spelling]).unwrap(), parse(&[p256()]).unwrap());
    }
}

#[test]
fn set_is_refused_if_it_is_malformed_empty_too_large_or_has_a_secret() {
    assert_eq!(KeySet::parse("<html>"), Err(KeySetError::Malformed));
    assert_eq!(KeySet::parse("[]"), Err(KeySetError::Malformed));
    assert_eq!(parse(&[]), Err(KeySetError::Empty));
    assert_eq!(parse(&vec![ed25519(); 101]), Err(KeySetError::TooManyKeys(101)));
    for secret in [with(p256(), "d", "AQAB"), json!({ "kty": "oct", "k": "AQAB" })] {
        assert_eq!(parse(&[ed25519(), secret]), Err(KeySetError::Secret("key 2".to_owned())));
    }
}
