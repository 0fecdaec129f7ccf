//! Verifies a bundle's `.signatures.json`: one JWT that lists the hash of every other file.
//!
//! `exclude_files` and signing plugins are not supported. Neither are ES512, RSA keys under 2,048 bits, and MD5, SHA-1
//! or 224-bit file hashes. An HMAC secret includes any final newline of its file. The tests use bundles that OPA 1.17.0
//! signed.

use super::json::Json;
use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::PathBuf;
use tidegate_api::tokens::hex;
use tidegate_process::{secret, text};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, parse_x509_pem};

pub(super) const SIGNATURES: &str = ".signatures.json";
pub(super) const ALGORITHMS: [&str; 12] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "HS256", "HS384", "HS512"];

/// A value of `--bundle-key`. A key without an ID verifies every signature, like OPA's `signing.keyid`.
#[derive(Debug, Clone)]
pub(super) struct KeyFile {
    pub(super) id: Option<String>,
    pub(super) file: PathBuf,
}

impl KeyFile {
    pub(super) fn parse(text: &str) -> Result<Self> {
        // A path may contain `=`.
        let is_path = text.starts_with(['/', '.']);
        let (id, file) = match text.split_once('=') {
            Some((id, file)) if !is_path => (Some(id), file),
            _ => (None, text),
        };
        ensure!(id != Some("") && !file.is_empty(), "use FILE or ID=FILE");
        Ok(Self { id: id.map(str::to_owned), file: file.into() })
    }

    fn read(&self, algorithm: Algorithm) -> Result<DecodingKey> {
        if matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
            // As in OPA, a final newline is part of the secret.
            let secret = secret::read(&self.file)?;
            ensure!(!secret.trim().is_empty(), "it is empty");
            // If a public key were used as an HMAC secret by mistake, anyone who has that key could sign a bundle.
            ensure!(!secret.contains("-----BEGIN"), "it is a PEM file, not a secret: correct --bundle-algorithm");
            return Ok(DecodingKey::from_secret(secret.as_bytes())?);
        }
        let text = text::read_lossy(&self.file)?;
        let (_, pem) = parse_x509_pem(text.as_bytes()).ok().context("it is not a PEM file")?;
        let key_of = |info: &SubjectPublicKeyInfo| info.subject_public_key.data.to_vec();
        let key = match pem.label.as_str() {
            "RSA PUBLIC KEY" => Some(pem.contents.clone()),
            "PUBLIC KEY" => SubjectPublicKeyInfo::from_der(&pem.contents).ok().map(|(_, info)| key_of(&info)),
            "CERTIFICATE" => pem.parse_x509().ok().map(|certificate| key_of(certificate.public_key())),
            _ => bail!("it is not a public key or a certificate; `openssl pkey -pubout` extracts the public key"),
        };
        let key = key.context("the key in it is damaged")?;
        Ok(match algorithm {
            Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_der(&key),
            Algorithm::EdDSA => DecodingKey::from_ed_der(&key),
            _ => DecodingKey::from_rsa_der(&key),
        })
    }
}

#[derive(Deserialize)]
struct Signatures {
    #[serde(default)]
    signatures: Vec<String>,
    #[serde(default)]
    plugin: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
}

/// OPA checks no other claim, not even `exp`.
#[derive(Deserialize)]
struct Claims {
    files: Vec<SignedFile>,
    #[serde(default)]
    keyid: String,
    #[serde(default)]
    scope: String,
}

#[derive(Deserialize)]
struct SignedFile {
    name: String,
    hash: String,
    algorithm: String,
}

/// What a signature must satisfy.
#[derive(Debug, Clone)]
pub(super) struct Verifier {
    pub(super) keys: Vec<KeyFile>,
    pub(super) algorithm: Algorithm,
    /// Empty if the signature must have no scope.
    pub(super) scope: String,
}

impl Verifier {
    /// Checks that `signatures` is valid and lists exactly these files. Reads the key file.
    pub(super) fn verify(&self, signatures: &[u8], files: &[(String, Vec<u8>)]) -> Result<()> {
        let signed = self.claims(signatures)?.files.into_iter();
        let mut signed: BTreeMap<String, SignedFile> = signed.map(|file| (file.name.clone(), file)).collect();
        for (name, bytes) in files {
            let hint = if name.starts_with("./") { "; archive the files without the leading `./`" } else { "" };
            let file = signed.remove(name);
            let file = file.with_context(|| format!("{name} is not in the signature, or is archived twice{hint}"))?;
            let hash = hash(name, bytes, &file.algorithm).with_context(|| name.clone())?;
            ensure!(hash.eq_ignore_ascii_case(&file.hash), "{name} differs from the file that was signed");
        }
        match signed.keys().next() {
            Some(name) => bail!("{name} is in the signature, but not in the bundle"),
            None => Ok(()),
        }
    }

    fn claims(&self, signatures: &[u8]) -> Result<Claims> {
        let Signatures { signatures, plugin } = serde_json::from_slice(signatures).context(SIGNATURES)?;
        ensure!(matches!(plugin.as_str(), "" | "_default"), "the signing plugin `{plugin}` is not supported");
        let [token] = &signatures[..] else { bail!("{SIGNATURES} has {} signatures instead of one", signatures.len()) };
        let [header, claims, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            bail!("the signature is not a JWT");
        };
        let message = format!("{header}.{claims}");
        let header: Header = decode(header)?;
        let claims: Claims = decode(claims)?;
        let found = &header.alg;
        let expected = format!("{:?}", self.algorithm);
        ensure!(*found == expected, "it is signed with {found}, but --bundle-algorithm is {expected}");
        let id = if header.kid.is_empty() { &claims.keyid } else { &header.kid };
        let key = self.keys.iter().find(|key| key.id.as_ref().is_none_or(|own| own == id));
        let key = key.with_context(|| format!("its signature names the key ID `{id}`, which no --bundle-key has"))?;
        let shown = format!("--bundle-key {}", key.file.display());
        let key = key.read(self.algorithm).with_context(|| shown.clone())?;
        let is_valid = jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key, self.algorithm);
        ensure!(is_valid.unwrap_or(false), "its signature does not match {shown}");
        let found = &claims.scope;
        let expected = &self.scope;
        ensure!(found == expected, "its signature has the scope `{found}`, but --bundle-scope is `{expected}`");
        Ok(claims)
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T> {
    let malformed = "the signature is a malformed JWT";
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).context(malformed)?).context(malformed)
}

/// Hashes a file as `opa sign` does, which treats `data.yml` as plain bytes.
fn hash(name: &str, bytes: &[u8], algorithm: &str) -> Result<String> {
    let algorithm = match algorithm {
        "SHA-256" => &digest::SHA256,
        "SHA-384" => &digest::SHA384,
        "SHA-512" => &digest::SHA512,
        "SHA-512-256" => &digest::SHA512_256,
        other => bail!("the hash `{other}` is not supported; use SHA-256"),
    };
    let is_structured = matches!(name.rsplit('/').next(), Some("data.json" | "data.yaml" | ".manifest"));
    if is_structured {
        let canonical = Json::parse(bytes)?.to_string();
        return Ok(hex(digest::digest(algorithm, canonical.as_bytes()).as_ref()));
    }
    Ok(hex(digest::digest(algorithm, bytes).as_ref()))
}
