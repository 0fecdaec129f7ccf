//! Verifies an edge's certificate for a host, as a user's client does.
//!
//! Without `probe.caFile`, only a certificate's names and dates are checked. An unknown issuer fails only if
//! `/etc/ssl/certs/ca-certificates.crt` has that of another edge.

use crate::probe::AnyCertificate;
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;
use tidegate_domain::{EntryFinding, VerifiedTls};
use tokio_rustls::TlsConnector;

/// A connector that accepts any certificate, so that the probe can go on to the backends. A resumed session would hide
/// a new certificate.
pub(super) fn connector() -> Option<TlsConnector> {
    let provider = tidegate_identity::crypto::provider();
    let builder =
        ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions().ok()?;
    let verifier = Arc::new(AnyCertificate(provider));
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Some(TlsConnector::from(Arc::new(config)))
}

/// The name and the dates are checked for any issuer.
pub(super) fn verify(chain: &[CertificateDer<'_>], host: &ServerName<'_>, ca_file: Option<&str>) -> EntryFinding {
    let Some((own, intermediates)) = chain.split_first() else { return EntryFinding::Handshake };
    let Ok(own) = ParsedCertificate::try_from(own) else { return EntryFinding::NoSubjectNames };
    match verify_server_name(&own, host) {
        Ok(()) => {}
        // Some clients still accept the common name.
        Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }))
            if presented.is_empty() =>
        {
            return EntryFinding::NoSubjectNames;
        }
        Err(_) => return EntryFinding::WrongName,
    }
    let trusted = trusted(ca_file.unwrap_or(VerifiedTls::SYSTEM_CA_FILE));
    let algorithms = tidegate_identity::crypto::provider().signature_verification_algorithms.all;
    match verify_server_cert_signed_by_trust_anchor(&own, &trusted.roots, intermediates, UnixTime::now(), algorithms) {
        Ok(()) => EntryFinding::Passed,
        Err(Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        )) => EntryFinding::Expired,
        // A self-signed certificate that is also a CA. OpenSSL accepts it, and this library does not.
        Err(_) if trusted.certificates.iter().any(|listed| *listed == chain[0]) => EntryFinding::Passed,
        Err(_) if ca_file.is_some() && trusted.roots.is_empty() => EntryFinding::UnreadableCa,
        Err(Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext { .. })) => {
            EntryFinding::UnknownCa
        }
        Err(_) if ca_file.is_some() => EntryFinding::Untrusted,
        Err(_) => EntryFinding::UnknownCa,
    }
}

struct CaFile {
    modified: Option<SystemTime>,
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

/// The content of a CA file, which is read again when it changes. It is empty if it cannot be read.
fn trusted(path: &str) -> Arc<CaFile> {
    static FILES: Mutex<BTreeMap<String, Arc<CaFile>>> = Mutex::new(BTreeMap::new());
    let modified = std::fs::metadata(path).and_then(|file| file.modified()).ok();
    let mut files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = files.get(path)
        && known.modified == modified
        && !known.roots.is_empty()
    {
        return Arc::clone(known);
    }
    let read: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let certificates = read.unwrap_or_default();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.clone());
    let file = Arc::new(CaFile { modified, certificates, roots });
    files.insert(path.to_owned(), Arc::clone(&file));
    file
}
