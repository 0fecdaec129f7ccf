//! Parses JSON Web Key Sets (RFC 7517), for `config check`, the server and `edge-proxy`.
//!
//! A key is usable only if both proxies can verify tokens with it. Issuers publish other keys too, such as those for
//! encryption, so these are skipped and do not spoil the set.
//!
//! Proxies use P-256, P-384 and Ed25519 keys, and RSA keys with 2,048 to 8,192 bits and an exponent of 65,537 or 3.
//! Other keys, such as P-521 keys and those for encryption, are skipped: `config check` warns about pasted ones, and
//! servers log fetched ones. A set is refused if it has no usable key, more than 100 keys, a private key or a shared
//! secret.

mod key;
#[cfg(test)]
mod tests;

pub use key::{Curve, Key, Material};

use serde_json::{Value, json};

/// A token without a key id is tried against every key, so this limits the work that one request can cause.
const KEYS_MAX: usize = 100;

/// Why a text is no usable key set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("it is not a JSON Web Key Set of the form `{{\"keys\": [...]}}`")]
    Malformed,
    #[error("it has {0} keys, and at most {KEYS_MAX} are allowed")]
    TooManyKeys(usize),
    #[error("{0} is a private key or a shared secret, and only public keys are allowed")]
    Secret(String),
    #[error("it has no keys")]
    Empty,
    /// With the reason for each key.
    #[error("it has no usable key: {0}")]
    NoUsableKey(String),
}

/// An issuer's public keys, of which there is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<Key>,
    skipped: Vec<String>,
}

impl KeySet {
    pub fn parse(text: &str) -> Result<Self, KeySetError> {
        let document: Value = serde_json::from_str(text).map_err(|_| KeySetError::Malformed)?;
        let entries = document["keys"].as_array().ok_or(KeySetError::Malformed)?;
        if entries.is_empty() {
            return Err(KeySetError::Empty);
        }
        if entries.len() > KEYS_MAX {
            return Err(KeySetError::TooManyKeys(entries.len()));
        }
        let mut keys = Vec::new();
        let mut skipped = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            if has_secret(entry) {
                return Err(KeySetError::Secret(label(index, entry)));
            }
            match Key::parse(entry) {
                Ok(key) => keys.push(key),
                Err(reason) => skipped.push(format!("{} is skipped, because {reason}", label(index, entry))),
            }
        }
        if keys.is_empty() {
            return Err(KeySetError::NoUsableKey(skipped.join("; ")));
        }
        // An issuer may list the same keys in another order each time, which must not count as a change.
        keys.sort();
        keys.dedup();
        Ok(Self { keys, skipped })
    }

    #[must_use]
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// One message for each key that is not usable.
    #[must_use]
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// The usable keys, with only the members that proxies read. The same keys always give the same text.
    #[must_use]
    pub fn to_json(&self) -> String {
        let keys: Vec<Value> = self.keys.iter().map(Key::to_json).collect();
        let mut document = json!({ "keys": keys });
        document.sort_all_objects();
        document.to_string()
    }
}

/// Whether a key has one of the members that RFC 7518 defines for private keys and shared secrets.
fn has_secret(entry: &Value) -> bool {
    ["d", "p", "q", "dp", "dq", "qi", "k"].iter().any(|member| !entry[member].is_null())
}

/// Names a key in a message. The id comes from outside, so it is shortened and escaped.
fn label(index: usize, entry: &Value) -> String {
    let number = index + 1;
    let Some(id) = entry["kid"].as_str() else { return format!("key {number}") };
    let start: String = id.chars().take(64).collect();
    format!("key {number} (`{}`)", start.escape_debug())
}
