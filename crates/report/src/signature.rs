//! Detached signatures: ECDSA with P-256 and SHA-256 over a document's bytes, in DER, as `openssl dgst` reads them.
//!
//! `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256` makes a usable key.
//!
//! Each report names the journal's *head*: the number and hash of the newest entry that it was made from. That hash
//! depends on every earlier entry. It can be checked once the archive has caught up with it. To check that the signer
//! did not edit a report, make it again from the archive.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey, SubjectPublicKeyInfo};
use tidegate_store::record::sha256;

/// Why a key cannot be used, or a signature is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("it is not an unencrypted ECDSA P-256 private key in PKCS #8 PEM (`BEGIN PRIVATE KEY`)")]
    NotPrivateKey,
    #[error("it is not an ECDSA P-256 public key in PEM (`BEGIN PUBLIC KEY`)")]
    NotPublicKey,
    #[error("the system gave no random numbers")]
    NoRandomness,
    #[error("the signature does not match: the report or its signature was changed, or another key signed it")]
    Mismatch,
}

/// A key that signs reports.
#[derive(Debug)]
pub struct PrivateKey(KeyPair);

impl PrivateKey {
    pub fn generate() -> Result<Self, SignatureError> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Self).map_err(|_| SignatureError::NoRandomness)
    }

    pub fn from_pem(pem: &str) -> Result<Self, SignatureError> {
        let key = KeyPair::from_pkcs8_pem_and_sign_algo(pem, &PKCS_ECDSA_P256_SHA256);
        key.map(Self).map_err(|_| SignatureError::NotPrivateKey)
    }

    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    #[must_use]
    pub fn public_pem(&self) -> String {
        self.0.public_key_pem()
    }

    /// The same as [`PublicKey::fingerprint`].
    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.0)
    }

    pub fn sign(&self, document: &[u8]) -> Result<Vec<u8>, SignatureError> {
        self.0.sign(document).map_err(|_| SignatureError::NoRandomness)
    }
}

/// A key that verifies reports.
#[derive(Debug)]
pub struct PublicKey(SubjectPublicKeyInfo);

impl PublicKey {
    pub fn from_pem(pem: &str) -> Result<Self, SignatureError> {
        let key = SubjectPublicKeyInfo::from_pem(pem).map_err(|_| SignatureError::NotPublicKey)?;
        if key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(SignatureError::NotPublicKey);
        }
        Ok(Self(key))
    }

    /// SHA-256 of the key in DER, in hexadecimal.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.0)
    }

    pub fn verify(&self, document: &[u8], signature: &[u8]) -> Result<(), SignatureError> {
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, self.0.der_bytes());
        key.verify(document, signature).map_err(|_| SignatureError::Mismatch)
    }
}

fn fingerprint(key: &impl PublicKeyData) -> String {
    hex::encode(sha256(&key.subject_public_key_info()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_holds_only_for_its_document_and_key() {
        let key = PrivateKey::from_pem(&PrivateKey::generate().unwrap().to_pem()).unwrap();
        let public = PublicKey::from_pem(&key.public_pem()).unwrap();
        assert_eq!(public.fingerprint(), key.fingerprint());
        let signature = key.sign(b"report").unwrap();
        assert_eq!(public.verify(b"report", &signature), Ok(()));
        assert_eq!(public.verify(b"report\n", &signature), Err(SignatureError::Mismatch));
        assert_eq!(public.verify(b"report", &[]), Err(SignatureError::Mismatch));
        let other = PrivateKey::generate().unwrap().sign(b"report").unwrap();
        assert_eq!(public.verify(b"report", &other), Err(SignatureError::Mismatch));
    }

    #[test]
    fn keys_of_another_kind_are_refused() {
        let key = PrivateKey::generate().unwrap();
        let ed25519 = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        for pem in [key.public_pem(), ed25519.serialize_pem(), String::new()] {
            assert_eq!(PrivateKey::from_pem(&pem).unwrap_err(), SignatureError::NotPrivateKey);
        }
        for pem in [key.to_pem(), ed25519.public_key_pem(), String::new()] {
            assert_eq!(PublicKey::from_pem(&pem).unwrap_err(), SignatureError::NotPublicKey);
        }
    }
}
