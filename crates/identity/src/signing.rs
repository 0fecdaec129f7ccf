//! Signs messages with a component's certificate, for receivers that have no TLS connection to it.
//!
//! A chain is its certificates in DER, the component's own first, each after its length in two bytes. A signature is the
//! number of its TLS signature scheme in two bytes, and then the signature as TLS 1.3 encodes it.

use crate::IdentityError;
use crate::certificate::Certificate;
use crate::crypto::provider;
use crate::identity::Identity;
use crate::role::ComponentRole;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// One scheme for each type of key. Their public keys have different encodings, so none can be taken for another.
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

/// A component's key and certificate chain at one moment. It does not follow a reload.
pub struct SigningKey(Arc<CertifiedKey>);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the key.
        f.debug_struct("SigningKey").finish_non_exhaustive()
    }
}

impl SigningKey {
    /// The chain that a receiver passes to [`Identity::verifying_key`].
    #[must_use]
    pub fn chain(&self) -> Vec<u8> {
        let mut chain = Vec::new();
        for certificate in &self.0.cert {
            let der: &[u8] = certificate.as_ref();
            let length = u16::try_from(der.len()).unwrap_or(u16::MAX);
            chain.extend_from_slice(&length.to_be_bytes());
            chain.extend_from_slice(der);
        }
        chain
    }

    /// Signs `message`. The key also signs TLS handshakes, so the message must begin with a text that names its purpose.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, IdentityError> {
        let signer = self.0.key.choose_scheme(&SCHEMES);
        let signer = signer.ok_or_else(|| IdentityError::new("the key cannot sign: use ECDSA, Ed25519 or RSA"))?;
        let signed =
            signer.sign(message).map_err(|error| IdentityError::new(format!("the key cannot sign: {error}")))?;
        let mut signature = u16::from(signer.scheme()).to_be_bytes().to_vec();
        signature.extend(signed);
        Ok(signature)
    }
}

/// The public key of a certificate that was valid when it was checked.
#[derive(Debug, Clone)]
pub struct VerifyingKey {
    public_key: Vec<u8>,
    algorithms: WebPkiSupportedAlgorithms,
    /// End of the certificate's validity, in seconds since 1970.
    pub not_after: i64,
}

impl VerifyingKey {
    /// Whether the certificate's holder made `signature` over `message`.
    #[must_use]
    pub fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let Some((number, signed)) = signature.split_first_chunk::<2>() else { return false };
        let scheme = SignatureScheme::from(u16::from_be_bytes(*number));
        if !SCHEMES.contains(&scheme) {
            return false;
        }
        let mapping = self.algorithms.mapping.iter().find(|(mapped, _)| *mapped == scheme);
        // As in TLS 1.3, a scheme means its first algorithm only.
        let Some(algorithm) = mapping.and_then(|(_, algorithms)| algorithms.first()) else { return false };
        algorithm.verify_signature(&self.public_key, message, signed).is_ok()
    }
}

impl Identity {
    /// The key that is in use now, or `None` while no certificate is loaded.
    #[must_use]
    pub fn signing_key(&self) -> Option<SigningKey> {
        let loaded = self.loaded().ok()?;
        let own = loaded.own.as_ref()?;
        Some(SigningKey(Arc::clone(&own.key)))
    }

    /// Checks `chain` as a TLS server would at `now`, in seconds since 1970, and that it is of this role and name.
    pub fn verifying_key(
        &self,
        chain: &[u8],
        role: ComponentRole,
        name: &str,
        now: u64,
    ) -> Result<VerifyingKey, IdentityError> {
        let unreadable = || IdentityError::new("its certificate cannot be read");
        let certificates = split_chain(chain).ok_or_else(unreadable)?;
        let (own, intermediates) = certificates.split_first().ok_or_else(unreadable)?;
        let certificate = Certificate::read(own).ok_or_else(unreadable)?;

        let loaded = self.loaded()?;
        let trust = &loaded.servers;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.roots), provider()).build();
        let verifier = verifier.map_err(|error| IdentityError::new(format!("{} cannot be used: {error}", trust.ca)))?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now));
        if let Err(error) = verifier.verify_client_cert(own, intermediates, time) {
            return Err(IdentityError::new(certificate.rejection_message(&error, &trust.ca)));
        }

        let component = certificate.id().and_then(|id| loaded.roles.of(id));
        let is_expected = component.is_some_and(|component| component.role == role && component.name == name);
        if !is_expected {
            let subject = certificate.display_name();
            return Err(IdentityError::new(format!("the certificate is of `{subject}`, not of `{role}/{name}`")));
        }
        let (_, parsed) = x509_parser::parse_x509_certificate(own).map_err(|_| unreadable())?;
        let public_key = parsed.public_key().subject_public_key.data.to_vec();
        Ok(VerifyingKey { public_key, algorithms: trust.algorithms, not_after: certificate.not_after })
    }
}

/// Returns `None` if the chain ends within a certificate.
fn split_chain(mut chain: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    let mut certificates = Vec::new();
    while !chain.is_empty() {
        let (length, rest) = chain.split_first_chunk::<2>()?;
        let (der, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        certificates.push(CertificateDer::from(der));
        chain = rest;
    }
    Some(certificates)
}
