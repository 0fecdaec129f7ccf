//! Finds out which certificate a TLS server presents.

use super::{PROVIDER, standard_signatures};
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Starts a handshake for `host`, which may be empty, and ends it once the server has sent its certificate. Nothing is
/// verified. Returns `None` if the handshake does not get that far.
pub async fn presented_certificate(socket: TcpStream, host: &str) -> Option<CertificateDer<'static>> {
    let recorder = Arc::new(Recorder::default());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER)).with_safe_default_protocol_versions();
    let builder = builder.ok()?.dangerous().with_custom_certificate_verifier(Arc::clone(&recorder) as _);
    let connector = TlsConnector::from(Arc::new(builder.with_no_client_auth()));
    // No SNI is sent for an IP address.
    let address = ServerName::from(socket.peer_addr().ok()?.ip());
    let name = ServerName::try_from(host.to_owned()).unwrap_or(address);
    // The recorder rejects every certificate, so the handshake always fails.
    let _ = connector.connect(name, socket).await;
    recorder.0.get().cloned()
}

#[derive(Debug, Default)]
struct Recorder(OnceLock<CertificateDer<'static>>);

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.get_or_init(|| leaf.clone().into_owned());
        Err(CertificateError::ApplicationVerificationFailure.into())
    }

    standard_signatures!();
}
