//! Peer verification for both ends: the certificate must be signed by a trusted CA and have an acceptable role.
//!
//! Revocation is not checked. Certificates are short-lived, and a name is revoked by removing it from the token file or
//! the fleet.

use crate::certificate::Certificate;
use crate::role::{ComponentRole, Roles};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::cell::RefCell;
use std::sync::Arc;

tokio::task_local! {
    /// Carries the reason for a certificate rejection to the task awaiting the handshake, because the TLS library
    /// passes on only a code.
    static REJECTION_REASON: RefCell<Option<String>>;
}

/// Runs a handshake and returns its result with the reason for any certificate rejection. For clients that make their
/// own connections with [`crate::Identity::http_client`].
pub async fn with_rejection_reason<F: Future>(handshake: F) -> (F::Output, Option<String>) {
    let whole = async {
        let done = handshake.await;
        (done, REJECTION_REASON.with(RefCell::take))
    };
    REJECTION_REASON.scope(RefCell::new(None), whole).await
}

fn set_rejection_reason(why: String) {
    // There may be no receiver, because an HTTP client can open connections on other tasks.
    let _ = REJECTION_REASON.try_with(|slot| slot.replace(Some(why)));
}

fn read(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::read(der).ok_or_else(|| CertificateError::BadEncoding.into())
}

/// Verifies servers for a client.
#[derive(Debug, Clone)]
pub(crate) struct ServerRoleVerifier {
    /// The expected role. A server's certificate is not accepted for an agent, or the reverse.
    pub(crate) role: ComponentRole,
    /// The expected name, where peers are not interchangeable.
    pub(crate) name: Option<String>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    /// Path of the CA file, for messages.
    pub(crate) ca: String,
}

impl ServerRoleVerifier {
    /// Checks the role, and the name if one is expected.
    /// A certificate without host names is accepted, as is common
    /// in SPIFFE. One with host names must include the address.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        certificate: &Certificate,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), (Error, String)> {
        let refused = |error: Error| {
            let why = certificate.rejection_message(&error, &self.ca);
            (error, why)
        };
        let parsed = ParsedCertificate::try_from(der).map_err(refused)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)
            .map_err(refused)?;
        let subject = certificate.display_name();
        let component = certificate.id().and_then(|id| self.roles.of(id));
        let Some(component) = component.filter(|component| component.role == self.role) else {
            let program = match self.role {
                ComponentRole::Agent => "a replica-agent",
                ComponentRole::Cluster => "a cluster-agent",
                _ => "an xds-server",
            };
            let why = format!(
                "the certificate of `{subject}` does not have the role {}: is this the address of {program}?",
                self.role
            );
            return Err((CertificateError::ApplicationVerificationFailure.into(), why));
        };
        if let Some(expected) = self.name.as_ref().filter(|expected| **expected != component.name) {
            let why =
                format!("the certificate is of `{component}`, not of `{}/{expected}`: correct the address", self.role);
            return Err((CertificateError::ApplicationVerificationFailure.into(), why));
        }
        if certificate.hosts.is_empty() {
            return Ok(());
        }
        verify_server_name(&parsed, name).map_err(|error| {
            let host = name.to_str();
            let hosts = certificate.hosts.join(", ");
            let hint = format!("use one of these names, or issue the certificate again with `--san {host}`");
            (error, format!("the certificate of `{subject}` is valid for {hosts} and not for {host}: {hint}"))
        })
    }
}

impl ServerCertVerifier for ServerRoleVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = read(end_entity)?;
        match self.verify(end_entity, &certificate, intermediates, server_name, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err((error, why)) => {
                set_rejection_reason(why);
                Err(error)
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies clients for a server.
#[derive(Debug)]
pub(crate) struct ClientRoleVerifier {
    pub(crate) inner: Arc<dyn ClientCertVerifier>,
    /// `None` accepts any certificate or none, because tokens authenticate the client.
    pub(crate) roles: Option<Arc<Roles>>,
    pub(crate) ca: String,
}

impl ClientCertVerifier for ClientRoleVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let certificate = read(end_entity)?;
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now).inspect_err(|error| {
            set_rejection_reason(certificate.rejection_message(error, &self.ca));
        })?;
        let Some(roles) = &self.roles else { return Ok(verified) };
        let component = certificate.id().and_then(|id| roles.of(id));
        if component.is_some() {
            return Ok(verified);
        }
        let hint = "--tls-role maps the ids of another PKI to roles";
        set_rejection_reason(format!(
            "the certificate of `{}` is refused: it names no component of this Tidegate; {hint}",
            certificate.display_name()
        ));
        Err(CertificateError::ApplicationVerificationFailure.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
