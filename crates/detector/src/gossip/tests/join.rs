//! Issuing and redeeming join tokens.

use crate::gossip::join::{
    IssueTokenError, JoinAttempt, JoinError, JoinTokens, NONCE_BYTES, RedeemTokenError, TOKEN_BYTES, TOKEN_TTL_MAX,
};
use tidegate_domain::{Millis, Mono, Name};
use tidegate_proto::v1::{JoinReply, JoinRequest};

const RING: &str = "# made today\n00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff\n";
const HOUR: Millis = Millis(3_600_000);
const NOW: Mono = Mono(5_000_000_000);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn joining(token: &str, vantage: &str, nonce: u8) -> JoinAttempt {
    JoinAttempt::new(token, &name(vantage), [nonce; NONCE_BYTES]).unwrap()
}

fn issued() -> (JoinTokens, String) {
    let mut tokens = JoinTokens::default();
    let random = std::array::from_fn(|i| u8::try_from(i).unwrap());
    let token = tokens.issue(name("aws-3"), HOUR, random, NOW).unwrap();
    (tokens, token)
}

#[test]
fn token_is_single_use() {
    let (mut tokens, token) = issued();
    let attempt = joining(&token, "aws-3", 1);
    let (who, reply) = tokens.redeem(&attempt.request(), RING, NOW).unwrap();
    assert_eq!((who.as_str(), attempt.open(&reply).unwrap().as_str()), ("aws-3", RING));
    let clear = |bytes: &[u8]| bytes.windows(16).any(|w| RING.as_bytes().windows(16).any(|r| r == w));
    assert!(!clear(&reply.sealed), "the keyring is not in the clear");
    // A retry of the same request gets the same reply; a different request is rejected.
    assert_eq!(tokens.redeem(&attempt.request(), "another ring by now", NOW).unwrap().1, reply);
    let thief = joining(&token, "aws-3", 2);
    assert_eq!(tokens.redeem(&thief.request(), RING, NOW).unwrap_err(), RedeemTokenError::Used);
}

#[test]
fn token_is_bound_to_one_vantage_and_expires() {
    let (mut tokens, token) = issued();
    let other = joining(&token, "gcp-1", 1).request();
    assert_eq!(tokens.redeem(&other, RING, NOW).unwrap_err(), RedeemTokenError::Proof { vantage: "gcp-1".to_owned() });
    let renamed = JoinRequest { vantage: "aws-3".to_owned(), ..other };
    let redeemed = tokens.redeem(&renamed, RING, NOW);
    assert!(matches!(redeemed, Err(RedeemTokenError::Proof { .. })), "the proof covers the name");
    let good = joining(&token, "aws-3", 1).request();
    assert_eq!(tokens.redeem(&good, RING, NOW + HOUR).unwrap_err(), RedeemTokenError::Unknown);
    assert!(tokens.redeem(&good, RING, Mono(NOW.0 + HOUR.0 * 1_000_000 - 1)).is_ok());
    assert_eq!(JoinTokens::default().redeem(&good, RING, NOW).unwrap_err(), RedeemTokenError::Unknown);
}

#[test]
fn tampered_messages_are_rejected_without_consuming_token() {
    let (mut tokens, token) = issued();
    let attempt = joining(&token, "aws-3", 1);
    let good = attempt.request();
    for field in 0..4_usize {
        for at in 0..8 {
            let mut bad = good.clone();
            match field {
                0 => bad.token[at] ^= 1,
                1 => bad.nonce[at] ^= 1,
                2 => bad.proof[at] ^= 1,
                _ => bad.proof.truncate(at),
            }
            assert!(tokens.redeem(&bad, RING, NOW).is_err(), "field {field}, byte {at}");
        }
    }
    let (_, reply) = tokens.redeem(&good, RING, NOW).expect("the token was not consumed");
    for at in 0..reply.sealed.len() {
        let mut bad = reply.clone();
        bad.sealed[at] ^= 1;
        assert!(matches!(attempt.open(&bad), Err(JoinError::Forged)), "byte {at}");
    }
    assert!(matches!(attempt.open(&JoinReply::default()), Err(JoinError::Forged)));
    let (_, empty) = issued().0.redeem(&good, "", NOW).unwrap();
    assert!(matches!(attempt.open(&empty), Err(JoinError::Keyring(_))), "an empty keyring is rejected");
}

#[test]
fn malformed_tokens_and_exceeded_limits_are_reported() {
    let cut = &issued().1[..20];
    for bad in ["", "tgj_", "tg_00", cut, &format!("{}0", issued().1), "tgj_zz"] {
        let error = JoinAttempt::new(bad, &name("aws-3"), [0; NONCE_BYTES]).unwrap_err();
        assert!(matches!(error, JoinError::Malformed), "{bad}: {error}");
        assert!(error.to_string().contains("80 hexadecimal"), "{bad}: {error}");
    }
    let mut tokens = JoinTokens::default();
    let random = |n: u16| {
        let mut bytes = [9; TOKEN_BYTES];
        bytes[..2].copy_from_slice(&n.to_be_bytes());
        bytes
    };
    for ttl in [Millis(0), Millis(TOKEN_TTL_MAX.0 + 1)] {
        assert_eq!(tokens.issue(name("a"), ttl, random(0), NOW).unwrap_err(), IssueTokenError::InvalidTtl);
    }
    for n in 0..256 {
        tokens.issue(name("a"), HOUR, random(n), NOW).unwrap();
    }
    assert_eq!(tokens.issue(name("a"), HOUR, random(256), NOW).unwrap_err(), IssueTokenError::TooMany);
    tokens.issue(name("a"), HOUR, random(256), NOW + HOUR).expect("expired tokens free their slots");
}
