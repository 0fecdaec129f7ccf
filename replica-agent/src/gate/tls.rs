//! The TLS certificate presented to database clients. Clients present none, because PostgreSQL authenticates them by
//! password.

use anyhow::anyhow;
use aws_lc_rs::digest::{Digest, SHA256, SHA384, SHA512, digest};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::sync::Arc;
use tidegate_process::secret;

/// Maximum TLS record size in bytes, matching PostgreSQL's own. libpq reads at most this much from a record at once, so
/// with larger records `pg_basebackup` blocks on the socket while the rest is already buffered.
const RECORD_MAX: usize = 8 * 1024;
/// The protocol's name in TLS negotiation. A client that starts with a TLS handshake must send it.
pub(super) const ALPN: &[u8] = b"postgresql";

/// A certificate and its key.
#[derive(Debug)]
pub struct GateTls {
    pub(super) config: Arc<ServerConfig>,
    /// The certificate's hash for channel binding. `None` if its signature algorithm names no hash, as with Ed25519.
    pub(super) end_point: Option<Digest>,
}

/// `tls-server-end-point` of RFC 5929, section 4.1.
fn end_point(certificate: &[u8]) -> Option<Digest> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let algorithm = match parsed.signature_algorithm.algorithm.to_id_string().as_str() {
        // RSA, then ECDSA.
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" => &SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &SHA512,
        _ => return None,
    };
    Some(digest(algorithm, certificate))
}

/// Reads a certificate and its key from one PEM file, which must be readable only by its owner.
pub fn certificate(file: &Path) -> anyhow::Result<Arc<GateTls>> {
    let text = secret::read(file)?;
    from_pem(&text).map_err(|why| anyhow!("{}: {why}", file.display()))
}

/// Parses the contents of such a file.
pub(super) fn from_pem(text: &str) -> anyhow::Result<Arc<GateTls>> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|e| anyhow!("invalid PEM file ({e})"))?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    let key = key.map_err(|_| anyhow!("no private key found: put the certificate and key in one file"))?;
    let end_point = chain.first().and_then(|own| end_point(own));
    let provider = tidegate_identity::crypto::provider();
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config?.with_no_client_auth().with_single_cert(chain, key);
    let mut config = config.map_err(|e| anyhow!("the certificate cannot be used: {e}"))?;
    config.max_fragment_size = Some(RECORD_MAX);
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(GateTls { config: Arc::new(config), end_point }))
}
