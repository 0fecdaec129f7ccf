//! Verifies a member's certificate by the rules of libpq's `verify-full` and `verify-ca`.
//!
//! Those accept more than the web's rules: a host that only the common name has, a self-signed certificate that is
//! its own CA, and X.509 version 1, which older OpenSSL writes by default.
//! Cloud SQL also ends its names with a dot.

use anyhow::{Context, Result};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

/// What one member's certificate must satisfy.
#[derive(Debug, Clone)]
pub(super) struct Trust {
    pub(super) roots: Vec<CertificateDer<'static>>,
    pub(super) host: String,
    pub(super) verifies_host: bool,
}

impl Trust {
    /// The library reads only version 3. For version 1, the issuer itself must be among the roots.
    fn has_issued_version_1(&self, certificate: &X509Certificate<'_>) -> bool {
        let mut roots = self.roots.iter().filter_map(|root| X509Certificate::from_der(root).ok());
        let signed = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value.data;
        certificate.version() == X509Version::V1
            && roots.any(|(_, root)| {
                root.subject() == certificate.issuer() && has_signed(&root, signed, signature, algorithms().all)
            })
    }

    pub(super) async fn connect(self, stream: TcpStream) -> Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(self.host.clone())?;
        let builder = ClientConfig::builder_with_provider(tidegate_identity::crypto::provider());
        let builder = builder.with_safe_default_protocol_versions()?;
        let config = builder.dangerous().with_custom_certificate_verifier(Arc::new(self));
        TlsConnector::from(Arc::new(config.with_no_client_auth())).connect(name, stream).await.context("TLS")
    }
}

fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    accepted: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    accepted.iter().any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed)
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    tidegate_identity::crypto::provider().signature_verification_algorithms
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = parse(presented)?;
        let is_own_root =
            certificate.issuer() == certificate.subject() && self.roots.iter().any(|root| root == presented);
        let is_trusted = is_own_root || self.has_issued_version_1(&certificate);
        if !is_trusted || !certificate.validity().is_valid() {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(self.roots.iter().cloned());
            let parsed = ParsedCertificate::try_from(presented)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms().all)?;
        }
        if self.verifies_host && !names_host(&certificate, &self.host) {
            let fix = "use a name that it has, or set spec.poll.sslMode to verify-ca";
            return Err(Error::General(format!("its certificate does not name {}; {fix}", self.host)));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let signer = parse(certificate)?;
        if signer.version() != X509Version::V1 {
            return crypto::verify_tls12_signature(message, certificate, signature, &algorithms());
        }
        let of_scheme = algorithms().mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
        if of_scheme.is_some_and(|(_, accepted)| has_signed(&signer, message, signature.signature(), accepted)) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = parse(certificate)?.public_key().raw.to_vec().into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

/// The common name counts only if no alternative name is of the host's kind (PostgreSQL manual, "Client Verification of
/// Server Certificates").
fn names_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let octets = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let Ok(alternatives) = certificate.subject_alternative_name() else { return false };
    let mut has_own_kind = false;
    for name in alternatives.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::DNSName(pattern) if matches_host(pattern, host) => return true,
            GeneralName::IPAddress(address) if octets.as_deref() == Some(*address) => return true,
            GeneralName::DNSName(_) => has_own_kind |= octets.is_none(),
            GeneralName::IPAddress(_) => has_own_kind |= octets.is_some(),
            _ => {}
        }
    }
    let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    !has_own_kind && common_name.is_some_and(|pattern| matches_host(pattern, host))
}

/// A leading `*` matches one label.
fn matches_host(pattern: &str, host: &str) -> bool {
    let pattern = pattern.strip_suffix('.').unwrap_or(pattern);
    let host = host.strip_suffix('.').unwrap_or(host);
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}
