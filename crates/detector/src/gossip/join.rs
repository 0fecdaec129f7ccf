//! Single-use join tokens, with which a new prober fetches the keyring.
//!
//! A token is an 8-byte ID and a 32-byte secret. Keys are derived from the secret with HKDF-SHA256 (RFC 5869). The
//! request carries an HMAC proof (RFC 2104), and the reply is sealed with ChaCha20-Poly1305 (RFC 8439) under a
//! per-request key, so neither the secret nor the keyring is sent in the clear on any transport. The caller supplies
//! time and randomness. Outstanding tokens are held in memory only.

use crate::gossip::keyring::{Keyring, KeyringError, decode_hex};
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, hmac};
use std::collections::BTreeMap;
use std::fmt;
use tidegate_domain::{Millis, Mono, Name};
use tidegate_proto::v1::{JoinReply, JoinRequest};

/// Length of a token in random bytes.
pub const TOKEN_BYTES: usize = ID + SECRET;
/// Length of a request's nonce.
pub const NONCE_BYTES: usize = 16;
/// Maximum number of outstanding tokens.
const OUTSTANDING_MAX: usize = 256;
/// Maximum lifetime of a token.
pub const TOKEN_TTL_MAX: Millis = Millis(24 * 3_600_000);

const ID: usize = 8;
const SECRET: usize = 32;
const PREFIX: &str = "tgj_";
const SALT: &[u8] = b"tidegate join 1";

/// Failure to issue a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IssueTokenError {
    /// Too many tokens are outstanding.
    #[error("{OUTSTANDING_MAX} join tokens are outstanding; they expire within a day")]
    TooMany,
    /// The lifetime is out of range.
    #[error("a join token's lifetime must be at least a second and at most {TOKEN_TTL_MAX}")]
    InvalidTtl,
}

/// Reason a join request was rejected. The token, if any, is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RedeemTokenError {
    /// No such token is outstanding on this server.
    #[error("the join token is unknown to this server, has expired, or the server restarted: create a new one")]
    Unknown,
    /// Another prober has used it.
    #[error("the join token was used already: if not by this prober, it has leaked; rotate the gossip keys")]
    Used,
    /// The proof is wrong, or the token was issued for another vantage.
    #[error("the join token is not valid for vantage `{vantage}`: it is truncated or was issued for another vantage")]
    Proof {
        /// The vantage named in the request.
        vantage: String,
    },
}

/// A join failure on the prober's side.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("invalid join token: expected `{PREFIX}` and {} hexadecimal digits", 2 * TOKEN_BYTES)]
    Malformed,
    /// The reply cannot be decrypted.
    #[error("cannot decrypt the reply: it is not from the server that issued the token")]
    Forged,
    /// The reply does not contain a valid keyring.
    #[error("the server sent an invalid keyring: {0}")]
    Keyring(#[from] KeyringError),
}

/// Keys that both sides derive from a token's secret.
struct Secret {
    prove: hmac::Key,
    seal: hkdf::Prk,
}
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    /// Returns `None` if key derivation fails, which cannot happen for these lengths.
    fn of(secret: &[u8]) -> Option<Self> {
        let prk = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret);
        let prove = hmac::Key::from(prk.expand(&[b"prove"], hmac::HMAC_SHA256).ok()?);
        Some(Self { prove, seal: prk })
    }

    fn proof_input(id: &[u8], vantage: &str, nonce: &[u8]) -> Vec<u8> {
        [id, nonce, vantage.as_bytes()].concat()
    }

    /// Derives the key for one request. It is used once, so a constant nonce is safe.
    fn sealing(&self, nonce: &[u8]) -> Option<LessSafeKey> {
        let info = [b"seal".as_slice(), nonce];
        let key: UnboundKey = self.seal.expand(&info, &CHACHA20_POLY1305).ok()?.into();
        Some(LessSafeKey::new(key))
    }
}

fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[derive(Debug)]
struct IssuedToken {
    vantage: Name,
    until: Mono,
    secret: Secret,
    /// The nonce of the request that redeemed the token, and the reply, for retries of that request. The reply is
    /// cached because the keyring may have changed, and a nonce must never seal two plaintexts.
    used: Option<(Vec<u8>, JoinReply)>,
}

/// The unexpired tokens that a server has issued.
#[derive(Debug, Default)]
pub struct JoinTokens(BTreeMap<Vec<u8>, IssuedToken>);

impl JoinTokens {
    /// Issues a token for one vantage, to be shown once. `random` must be unguessable.
    pub fn issue(
        &mut self,
        vantage: Name,
        ttl: Millis,
        random: [u8; TOKEN_BYTES],
        now: Mono,
    ) -> Result<String, IssueTokenError> {
        self.0.retain(|_, issued| issued.until > now);
        if self.0.len() >= OUTSTANDING_MAX {
            return Err(IssueTokenError::TooMany);
        }
        if ttl < Millis(1_000) || ttl > TOKEN_TTL_MAX {
            return Err(IssueTokenError::InvalidTtl);
        }
        let (id, secret) = random.split_at(ID);
        let secret = Secret::of(secret).ok_or(IssueTokenError::InvalidTtl)?;
        self.0.insert(id.to_vec(), IssuedToken { vantage, until: now + ttl, secret, used: None });
        Ok(format!("{PREFIX}{}", hex::encode(random)))
    }

    /// Redeems a token once and returns the sealed `keyring` text. A wrong proof does not consume the token.
    pub fn redeem(
        &mut self,
        request: &JoinRequest,
        keyring: &str,
        now: Mono,
    ) -> Result<(Name, JoinReply), RedeemTokenError> {
        let JoinRequest { token, vantage, nonce, proof } = request;
        let issued = self.0.get_mut(token).filter(|issued| issued.until > now).ok_or(RedeemTokenError::Unknown)?;
        let signed_input = Secret::proof_input(token, vantage, nonce);
        let is_proven = hmac::verify(&issued.secret.prove, &signed_input, proof).is_ok();
        if !is_proven || nonce.len() != NONCE_BYTES || issued.vantage.as_str() != vantage {
            return Err(RedeemTokenError::Proof { vantage: vantage.chars().take(64).collect() });
        }
        match &issued.used {
            Some((used, reply)) if used == nonce => return Ok((issued.vantage.clone(), reply.clone())),
            Some(_) => return Err(RedeemTokenError::Used),
            None => {}
        }
        let mut sealed = keyring.as_bytes().to_vec();
        let key = issued.secret.sealing(nonce).ok_or(RedeemTokenError::Unknown)?;
        let done = key.seal_in_place_append_tag(zero_nonce(), Aad::from(vantage.as_bytes()), &mut sealed);
        done.map_err(|_| RedeemTokenError::Unknown)?;
        let reply = JoinReply { sealed };
        issued.used = Some((nonce.clone(), reply.clone()));
        Ok((issued.vantage.clone(), reply))
    }
}

/// The prober's side of a join. The same request may be retried if the reply is lost.
#[derive(Debug)]
pub struct JoinAttempt {
    secret: Secret,
    request: JoinRequest,
}

impl JoinAttempt {
    /// Prepares a request from the operator's `token` and a random `nonce`.
    pub fn new(token: &str, vantage: &Name, nonce: [u8; NONCE_BYTES]) -> Result<Self, JoinError> {
        let digits = token.trim().strip_prefix(PREFIX).ok_or(JoinError::Malformed)?;
        let bytes: [u8; TOKEN_BYTES] = decode_hex(digits).ok_or(JoinError::Malformed)?;
        let (id, secret) = bytes.split_at(ID);
        let secret = Secret::of(secret).ok_or(JoinError::Malformed)?;
        let proof = hmac::sign(&secret.prove, &Secret::proof_input(id, vantage.as_str(), &nonce));
        let request = JoinRequest {
            token: id.to_vec(),
            vantage: vantage.to_string(),
            nonce: nonce.to_vec(),
            proof: proof.as_ref().to_vec(),
        };
        Ok(Self { secret, request })
    }

    /// The request to send.
    #[must_use]
    pub fn request(&self) -> JoinRequest {
        self.request.clone()
    }

    /// Decrypts the reply and returns the validated keyring text.
    pub fn open(&self, reply: &JoinReply) -> Result<String, JoinError> {
        let mut sealed = reply.sealed.clone();
        let key = self.secret.sealing(&self.request.nonce).ok_or(JoinError::Forged)?;
        let opened = key.open_in_place(zero_nonce(), Aad::from(self.request.vantage.as_bytes()), &mut sealed);
        let text = String::from_utf8_lossy(opened.map_err(|_| JoinError::Forged)?).into_owned();
        Keyring::parse(&text)?;
        Ok(text)
    }
}
