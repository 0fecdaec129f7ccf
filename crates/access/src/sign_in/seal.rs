//! Encrypts and authenticates the state that clients keep for the servers, with ChaCha20-Poly1305.

use super::refusal::SignInError;
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tidegate_domain::access::Oidc;

const KEY_HEX_DIGITS: usize = 64;

/// Random bytes that are used once.
pub type SealNonce = [u8; NONCE_LEN];

pub(super) trait Sealed: Serialize + DeserializeOwned {
    /// Starts the sealed text. It is authenticated too, so that one kind of state cannot pass for another.
    const PREFIX: &'static str;
}

/// The first key seals, and all of them open.
#[derive(Debug)]
pub struct SessionKeys(Vec<LessSafeKey>);

impl SessionKeys {
    /// `None` unless there is a key, and each has 64 hexadecimal digits.
    pub fn parse(texts: &[String]) -> Option<Self> {
        let keys: Vec<LessSafeKey> = texts.iter().map(String::as_str).map(derive_key).collect::<Option<_>>()?;
        if keys.is_empty() { None } else { Some(Self(keys)) }
    }

    pub(super) fn seal<T: Sealed>(&self, state: &T, oidc: &Oidc, nonce: SealNonce) -> Result<String, SignInError> {
        let mut bytes = serde_json::to_vec(state).map_err(|_| SignInError::CannotSeal)?;
        let unique = Nonce::assume_unique_for_key(nonce);
        let sealed = self.0[0].seal_in_place_append_tag(unique, binding(T::PREFIX, oidc), &mut bytes);
        sealed.map_err(|_| SignInError::CannotSeal)?;
        let encoded = URL_SAFE_NO_PAD.encode([nonce.as_slice(), bytes.as_slice()].concat());
        Ok(format!("{}{encoded}", T::PREFIX))
    }

    pub(super) fn open<T: Sealed>(&self, text: &str, oidc: &Oidc) -> Option<T> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(T::PREFIX)?).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_LEN>()?;
        self.0.iter().find_map(|key| {
            let mut copy = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let plain = key.open_in_place(nonce, binding(T::PREFIX, oidc), &mut copy).ok()?;
            serde_json::from_slice(plain).ok()
        })
    }
}

fn derive_key(text: &str) -> Option<LessSafeKey> {
    if text.len() != KEY_HEX_DIGITS || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let secret = Salt::new(HKDF_SHA256, b"tidegate sessions").extract(text.as_bytes());
    let key = UnboundKey::from(secret.expand(&[], &CHACHA20_POLY1305).ok()?);
    Some(LessSafeKey::new(key))
}

/// Names and groups mean something else with another provider or other claims, so such a change ends every session.
fn binding(prefix: &str, oidc: &Oidc) -> Aad<String> {
    Aad::from(json!([prefix, oidc.issuer, oidc.client_id, oidc.subject_claim, oidc.groups_claim]).to_string())
}
