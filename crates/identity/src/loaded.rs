//! Validates loaded TLS files against each other and builds the client and server configurations.

use crate::IdentityError;
use crate::access::{TlsArgs, TlsFiles};
use crate::certificate::Certificate;
use crate::crypto::{HANDSHAKE_SCHEMES, provider};
use crate::role::{ComponentId, ComponentRole, Roles, domain_of};
use crate::verify::{ClientRoleVerifier, ServerRoleVerifier};
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys, RootCertStore, ServerConfig};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// A port's protocol, which determines its client authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortProtocol {
    /// gRPC: clients must present a component's certificate.
    Grpc,
    /// HTTP/1.1: a client certificate is optional.
    Http,
}

impl PortProtocol {
    fn alpn(self) -> Vec<Vec<u8>> {
        let name: &[u8] = match self {
            Self::Grpc => b"h2",
            Self::Http => b"http/1.1",
        };
        vec![name.to_vec()]
    }
}

/// A program's own certificate.
pub(crate) struct OwnCertificate {
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) certificate: Certificate,
    pub(crate) component: Option<ComponentId>,
}

/// One consistent set of loaded TLS files and configurations.
pub(crate) struct LoadedTls {
    pub(crate) files: TlsFiles,
    pub(crate) own: Option<OwnCertificate>,
    pub(crate) roles: Arc<Roles>,
    /// The CA that signed this program's certificate, if it is trusted.
    pub(crate) issuer: Option<Certificate>,
    pub(crate) grpc: Option<Arc<ServerConfig>>,
    pub(crate) http: Option<Arc<ServerConfig>>,
    pub(crate) servers: Arc<ServerRoleVerifier>,
}

impl fmt::Debug for LoadedTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the key.
        f.debug_struct("LoadedTls").field("own", &self.own.as_ref().map(|own| &own.certificate)).finish_non_exhaustive()
    }
}

fn certificates(text: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let shown = file.display();
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|e| {
        IdentityError::new(format!("{shown} is not a complete PEM file ({e}): was the copy truncated?"))
    })?;
    if all.is_empty() {
        return Err(IdentityError::new(format!("{shown} holds no certificate (PEM, `-----BEGIN CERTIFICATE-----`)")));
    }
    Ok(all)
}

/// A certificate and the key that belongs to it.
fn pair(args: &TlsArgs, (chain, key): &(String, String)) -> Result<(CertifiedKey, Certificate), IdentityError> {
    let cert_file = args.tls_cert.as_deref().unwrap_or(Path::new(""));
    let key_file = args.key();
    let cert_shown = cert_file.display();
    let key_shown = key_file.unwrap_or(cert_file).display();
    let chain = certificates(chain, cert_file)?;
    let unreadable = || IdentityError::new(format!("the certificate in {cert_shown} cannot be read: issue it again"));
    let certificate = chain.first().and_then(|der| Certificate::read(der)).ok_or_else(unreadable)?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
        IdentityError::new(format!("{key_shown} holds no private key (PEM): name the key's own file with --tls-key"))
    })?;
    let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => IdentityError::new(format!(
            "the key in {key_shown} does not match the certificate in {cert_shown}: install a matching pair"
        )),
        other => IdentityError::new(format!("the key in {key_shown} cannot be used: {other}")),
    })?;
    if certified.key.choose_scheme(&HANDSHAKE_SCHEMES).is_none() {
        return Err(IdentityError::new(format!(
            "the key in {key_shown} is of a type that peers refuse: use P-256, P-384, Ed25519 or RSA"
        )));
    }
    Ok((certified, certificate))
}

impl LoadedTls {
    pub(crate) fn of(args: &TlsArgs, files: TlsFiles) -> Result<Self, IdentityError> {
        let ca = args.tls_ca.as_deref().unwrap_or(Path::new(""));
        let trusted = certificates(&files.ca, ca)?;
        let mut roots = RootCertStore::empty();
        for der in &trusted {
            roots.add(der.clone()).map_err(|e| {
                IdentityError::new(format!("a certificate in {} is not a CA certificate: {e}", ca.display()))
            })?;
        }
        let roots = Arc::new(roots);
        let own_pair = files.own.as_ref().map(|own| pair(args, own)).transpose()?;
        let own_id = own_pair.as_ref().and_then(|(_, certificate)| certificate.id());
        let domain = own_id.and_then(domain_of).map(str::to_owned);
        let roles = Arc::new(Roles { domain, mapped: args.tls_role.clone() });
        let ca = ca.display().to_string();
        let servers = ServerRoleVerifier {
            role: ComponentRole::Server,
            name: None,
            roots: Arc::clone(&roots),
            roles: Arc::clone(&roles),
            algorithms: provider().signature_verification_algorithms,
            ca: ca.clone(),
        };
        let servers = Arc::new(servers);
        let mut loaded = Self { own: None, issuer: None, grpc: None, http: None, servers, roles, files };
        if let Some((certified, certificate)) = own_pair {
            // The chain may have intermediates, so the trusted CA is the one that issued its last certificate.
            let last = certified.cert.last().and_then(|der| Certificate::read(der));
            let is_issuer =
                |candidate: &Certificate| last.as_ref().is_some_and(|last| last.issuer == candidate.subject);
            loaded.issuer = trusted.iter().filter_map(|der| Certificate::read(der)).find(is_issuer);
            let key = Arc::new(certified);
            loaded.grpc = Some(Arc::new(loaded.server_config(&key, &roots, PortProtocol::Grpc, &ca)?));
            loaded.http = Some(Arc::new(loaded.server_config(&key, &roots, PortProtocol::Http, &ca)?));
            let component = certificate.id().and_then(|id| loaded.roles.of(id));
            loaded.own = Some(OwnCertificate { key, certificate, component });
        }
        Ok(loaded)
    }

    fn server_config(
        &self,
        key: &Arc<CertifiedKey>,
        roots: &Arc<RootCertStore>,
        protocol: PortProtocol,
        ca: &str,
    ) -> Result<ServerConfig, IdentityError> {
        let failed =
            |error: &dyn fmt::Display| IdentityError::new(format!("the certificates in {ca} cannot be used: {error}"));
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider());
        let (clients, roles) = match protocol {
            PortProtocol::Grpc => (clients, Some(Arc::clone(&self.roles))),
            PortProtocol::Http => (clients.allow_unauthenticated(), None),
        };
        let inner = clients.build().map_err(|e| failed(&e))?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| failed(&e))?
            .with_client_cert_verifier(Arc::new(ClientRoleVerifier { inner, roles, ca: ca.to_owned() }))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(key))));
        config.alpn_protocols = protocol.alpn();
        // A resumed session skips the certificate check, so an expired certificate could be used forever.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Builds the configuration for HTTP clients.
    pub(crate) fn client_config(&self) -> Result<ClientConfig, IdentityError> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| IdentityError::new(e.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&self.servers) as _);
        let mut config = match &self.own {
            Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own.key)))),
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = PortProtocol::Http.alpn();
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}
