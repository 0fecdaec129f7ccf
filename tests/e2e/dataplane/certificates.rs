//! A test CA whose certificates are files, and the client and backend sides of TLS.

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::crypto::SupportedKxGroup;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tidegate_identity::ca::generate_key;
use tidegate_identity::crypto::provider;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub(super) struct Authority {
    pub(super) dir: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    /// Writes `ca.pem`.
    pub(super) fn new() -> Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let this = Self { dir: tempfile::tempdir()?, issuer: CertifiedIssuer::self_signed(params, generate_key()?)? };
        fs::write(this.path("ca"), this.issuer.pem())?;
        Ok(this)
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}.pem", self.dir.path().display())
    }

    /// Writes a certificate for these DNS names and URIs to `NAME.pem`, and its key to `NAME-key.pem`, each by rename.
    pub(super) fn issue(&self, name: &str, names: &[&str]) -> Result<CertificateDer<'static>> {
        self.issue_until(name, names, 2099)
    }

    pub(super) fn issue_until(&self, name: &str, names: &[&str], year: i32) -> Result<CertificateDer<'static>> {
        let algorithm = match name {
            // Envoy does not accept Ed25519 from clients by default.
            "client" => &rcgen::PKCS_ED25519,
            "p521-client" => &rcgen::PKCS_ECDSA_P521_SHA512,
            _ => &rcgen::PKCS_ECDSA_P256_SHA256,
        };
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate_for(algorithm)?);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        for text in names.iter().copied() {
            let san = if text.contains("://") { SanType::URI } else { SanType::DnsName };
            params.subject_alt_names.push(san(text.try_into()?));
        }
        let certificate = params.signed_by(&key, &self.issuer)?;
        for (file, text) in [(format!("{name}-key"), key.serialize_pem()), (name.to_owned(), certificate.pem())] {
            fs::write(self.path("draft"), text)?;
            fs::rename(self.path("draft"), self.path(&file))?;
        }
        Ok(certificate.der().clone())
    }

    fn roots(&self) -> Result<Arc<RootCertStore>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone())?;
        Ok(Arc::new(roots))
    }

    fn key_pair(&self, name: &str) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        Ok((
            vec![CertificateDer::from_pem_file(self.path(name))?],
            PrivateKeyDer::from_pem_file(self.path(&format!("{name}-key")))?,
        ))
    }

    /// A server that requires a client certificate from this CA.
    pub(super) fn acceptor(&self, name: &str) -> Result<TlsAcceptor> {
        let ((chain, key), clients) =
            (self.key_pair(name)?, WebPkiClientVerifier::builder_with_provider(self.roots()?, provider()).build()?);
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config).into())
    }

    /// A client without a certificate that offers only these key exchanges.
    pub(super) fn connector_offering(&self, groups: &[&'static dyn SupportedKxGroup]) -> Result<TlsConnector> {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.kx_groups = groups.to_vec();
        let builder = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        Ok(Arc::new(builder.with_root_certificates(self.roots()?).with_no_client_auth()).into())
    }

    /// A client that trusts this CA, and presents the certificate `name` of the given authority.
    pub(super) fn connector(&self, own: Option<(&Self, &str)>, alpn: &str) -> Result<TlsConnector> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(self.roots()?);
        let mut config = match own.map(|(authority, name)| authority.key_pair(name)).transpose()? {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
            None => builder.with_no_client_auth(),
        };
        (config.alpn_protocols, config.resumption) = (vec![alpn.into()], rustls::client::Resumption::disabled());
        Ok(Arc::new(config).into())
    }
}
