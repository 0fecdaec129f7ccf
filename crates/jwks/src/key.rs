//! One public key, and the rules for which keys both proxies can use.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ParsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// 2,048 to 8,192 bits. Envoy also takes shorter keys, but `edge-proxy` does not.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;
/// The first byte of a curve point that has both coordinates (SEC 1).
const UNCOMPRESSED: u8 = 4;

/// Why a key is not usable, as the end of a sentence.
type Reason = &'static str;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// If a token has an id too, they must be equal.
    pub id: Option<String>,
    /// The only algorithm for which the key may be used, such as `RS256`.
    pub algorithm: Option<String>,
    pub material: Material,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Material {
    /// Both numbers are big-endian, without leading zeros.
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// The point is in the uncompressed form of SEC 1.
    Ecdsa {
        curve: Curve,
        point: Vec<u8>,
    },
    Ed25519(Vec<u8>),
}

/// Envoy also has P-521, but `edge-proxy` does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Curve {
    P256,
    P384,
}

impl Key {
    pub(crate) fn parse(entry: &Value) -> Result<Self, Reason> {
        if !is_for_signatures(entry) {
            return Err("it is not for signatures");
        }
        let material = match (entry["kty"].as_str(), entry["crv"].as_str()) {
            (Some("RSA"), _) => rsa(entry)?,
            (Some("EC"), Some("P-256")) => ecdsa(entry, Curve::P256)?,
            (Some("EC"), Some("P-384")) => ecdsa(entry, Curve::P384)?,
            (Some("OKP"), Some("Ed25519")) => ed25519(entry)?,
            _ => return Err("only RSA, P-256, P-384 and Ed25519 keys are supported"),
        };
        let id = optional_text(&entry["kid"])?;
        let algorithm = optional_text(&entry["alg"])?;
        if algorithm.as_deref().is_some_and(|name| !material.algorithms().contains(&name)) {
            return Err("its `alg` is not a supported signature algorithm for such a key");
        }
        Ok(Self { id, algorithm, material })
    }

    pub(crate) fn to_json(&self) -> Value {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut entry = match &self.material {
            Material::Rsa { modulus, exponent } => json!({ "kty": "RSA", "n": encode(modulus), "e": encode(exponent) }),
            Material::Ecdsa { curve, point } => {
                let (x, y) = point[1..].split_at(curve.coordinate_bytes());
                json!({ "kty": "EC", "crv": curve.name(), "x": encode(x), "y": encode(y) })
            }
            Material::Ed25519(x) => json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(x) }),
        };
        if let Some(id) = &self.id {
            entry["kid"] = id.as_str().into();
        }
        if let Some(algorithm) = &self.algorithm {
            entry["alg"] = algorithm.as_str().into();
        }
        entry
    }
}

impl Material {
    fn algorithms(&self) -> &'static [&'static str] {
        match self {
            Self::Rsa { .. } => &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
            Self::Ecdsa { curve: Curve::P256, .. } => &["ES256"],
            Self::Ecdsa { curve: Curve::P384, .. } => &["ES384"],
            Self::Ed25519(_) => &["EdDSA"],
        }
    }
}

impl Curve {
    fn name(self) -> &'static str {
        match self {
            Self::P256 => "P-256",
            Self::P384 => "P-384",
        }
    }

    fn coordinate_bytes(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
        }
    }

    fn contains(self, point: &[u8]) -> bool {
        let algorithm = match self {
            Self::P256 => &ECDSA_P256_SHA256_FIXED,
            Self::P384 => &ECDSA_P384_SHA384_FIXED,
        };
        ParsedPublicKey::new(algorithm, point).is_ok()
    }
}

fn is_for_signatures(entry: &Value) -> bool {
    let has_other_use = !entry["use"].is_null() && entry["use"] != "sig";
    let may_verify = entry["key_ops"].as_array().is_none_or(|operations| operations.contains(&json!("verify")));
    may_verify && !has_other_use
}

/// As in Envoy, an empty string counts as absent.
fn optional_text(member: &Value) -> Result<Option<String>, Reason> {
    match member {
        Value::Null => Ok(None),
        Value::String(text) if text.is_empty() => Ok(None),
        Value::String(text) => Ok(Some(text.clone())),
        _ => Err("its `kid` or `alg` is not a string"),
    }
}

/// Padding is not standard, but some issuers add it and Envoy accepts it.
fn bytes(member: &Value) -> Result<Vec<u8>, Reason> {
    let text = member.as_str().ok_or("a part of it is missing")?;
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| "a part of it is not in base64url")
}

/// A big-endian number without leading zeros. Some issuers add one, or leave out those that the standard requires.
fn number(member: &Value) -> Result<Vec<u8>, Reason> {
    Ok(bytes(member)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn rsa(entry: &Value) -> Result<Material, Reason> {
    let modulus = number(&entry["n"])?;
    let exponent = number(&entry["e"])?;
    if !MODULUS_BYTES.contains(&modulus.len()) {
        return Err("an RSA key must have 2,048 to 8,192 bits");
    }
    if modulus.last().is_some_and(|byte| byte & 1 == 0) {
        return Err("its `n` is even, so it is damaged");
    }
    // Envoy takes no other exponents.
    if !matches!(exponent[..], [3] | [1, 0, 1]) {
        return Err("an RSA key's exponent must be 65,537 or 3");
    }
    Ok(Material::Rsa { modulus, exponent })
}

fn ecdsa(entry: &Value, curve: Curve) -> Result<Material, Reason> {
    const NOT_ON_CURVE: Reason = "its `x` and `y` are not a point on its curve";
    let mut point = vec![UNCOMPRESSED];
    for member in ["x", "y"] {
        let coordinate = number(&entry[member])?;
        let padding = curve.coordinate_bytes().checked_sub(coordinate.len()).ok_or(NOT_ON_CURVE)?;
        point.resize(point.len() + padding, 0);
        point.extend(coordinate);
    }
    if !curve.contains(&point) {
        return Err(NOT_ON_CURVE);
    }
    Ok(Material::Ecdsa { curve, point })
}

fn ed25519(entry: &Value) -> Result<Material, Reason> {
    let x = bytes(&entry["x"])?;
    if x.len() != 32 {
        return Err("an Ed25519 key must have 32 bytes");
    }
    Ok(Material::Ed25519(x))
}
