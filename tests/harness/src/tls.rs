//! The certificates of a run with TLS, and their use by the fleet, the load generator and the backends.

use crate::paths::write_private;
use anyhow::Result;
use hyper_util::client::legacy::connect::{Connected, Connection};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, SanType};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_domain::{KeyPairFiles, ListenerTls, Service, UpstreamTls};
use tidegate_identity::ca::generate_key;
use tidegate_identity::crypto::provider;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Names of the certificates. Clients verify `LISTENER`, and proxies and probers present `CLIENT` to `BACKEND`.
pub(crate) const LISTENER: &str = "listener";
pub(crate) const BACKEND: &str = "backend";
pub(crate) const CLIENT: &str = "client";
pub(crate) const SIDECAR: &str = "sidecar";
/// The name that the backends' certificate is verified against.
pub(crate) const BACKEND_HOST: &str = "backend.example";

/// A connection, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// A directory of PEM files from one CA, whose own key is not kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificates(PathBuf);

impl Certificates {
    /// Creates a CA and all certificates. The listener's certificate is valid for `domains`.
    pub(crate) fn generate(dir: PathBuf, domains: &[&str]) -> Result<Self> {
        std::fs::create_dir_all(&dir)?;
        let (this, mut params) = (Self(dir), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(params, generate_key()?)?;
        std::fs::write(this.ca_file(), ca.pem())?;
        for (name, hosts) in [(LISTENER, domains), (BACKEND, &[BACKEND_HOST]), (CLIENT, &[]), (SIDECAR, &[])] {
            let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
            let (mut params, key, files) = (CertificateParams::new(hosts)?, generate_key()?, this.key_pair(name));
            params.distinguished_name.push(DnType::CommonName, name);
            params.subject_alt_names.push(SanType::URI(format!("spiffe://demo/{name}").try_into()?));
            std::fs::write(files.certificate_file, params.signed_by(&key, &ca)?.pem())?;
            write_private(files.key_file.as_ref(), &key.serialize_pem())?;
        }
        Ok(this)
    }

    pub(crate) fn ca_file(&self) -> String {
        format!("{}/ca.pem", self.0.display())
    }

    pub(crate) fn key_pair(&self, name: &str) -> KeyPairFiles {
        let stem = format!("{}/{name}", self.0.display());
        KeyPairFiles { certificate_file: format!("{stem}.pem"), key_file: format!("{stem}.key") }
    }

    /// Gives `service` an HTTPS listener, and mTLS to its endpoints.
    pub(crate) fn secure(&self, service: &mut Service) {
        let certificates = vec![self.key_pair(LISTENER)];
        service.listener.settings.tls = Some(ListenerTls { certificates, ..ListenerTls::default() });
        service.upstream.tls = Some(UpstreamTls {
            ca_file: Some(self.ca_file()),
            hostname: Some(BACKEND_HOST.to_owned()),
            client_certificate: Some(self.key_pair(CLIENT)),
            ..UpstreamTls::default()
        });
    }

    fn certificate(&self, name: &str) -> Result<CertificateDer<'static>> {
        Ok(CertificateDer::from_pem_file(self.key_pair(name).certificate_file)?)
    }

    fn roots(&self) -> Result<Arc<RootCertStore>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.ca_file())?)?;
        Ok(Arc::new(roots))
    }

    /// A client that trusts only this CA.
    pub(crate) fn connector(&self) -> Result<TlsConnector> {
        Ok(Arc::new(
            ClientConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()?
                .with_root_certificates(self.roots()?)
                .with_no_client_auth(),
        )
        .into())
    }

    pub(crate) fn acceptor(&self) -> Result<Acceptor> {
        let (chain, key) =
            (vec![self.certificate(BACKEND)?], PrivateKeyDer::from_pem_file(self.key_pair(BACKEND).key_file)?);
        let clients = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider()).build()?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // Without resumption, every connection's certificate is verified.
        config.send_tls13_tickets = 0;
        let callers = [(CLIENT, self.certificate(CLIENT)?), (SIDECAR, self.certificate(SIDECAR)?)];
        Ok(Acceptor { config: Arc::new(config), callers })
    }
}

/// A backend's side of mTLS.
#[derive(Debug)]
pub(crate) struct Acceptor {
    config: Arc<ServerConfig>,
    callers: [(&'static str, CertificateDer<'static>); 2],
}

impl Acceptor {
    /// Returns the connection and the name of the caller's certificate, or `None` if the caller is not verified.
    pub(crate) async fn accept(&self, socket: TcpStream) -> Option<(Box<dyn Stream>, &'static str)> {
        let stream = TlsAcceptor::from(Arc::clone(&self.config)).accept(socket).await.ok()?;
        let presented = stream.get_ref().1.peer_certificates()?.first()?;
        let (name, _) = self.callers.iter().find(|(_, known)| known == presented)?;
        Some((Box::new(stream), *name))
    }
}
