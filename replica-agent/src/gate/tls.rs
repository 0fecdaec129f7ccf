//! The TLS certificate presented to database clients. Clients present none, because PostgreSQL authenticates them by
//! password.

use anyhow::anyhow;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::sync::Arc;
use tidegate_process::secret;

/// Maximum TLS record size in bytes, matching PostgreSQL's own. libpq reads at most this much from a record at once, so
/// with larger records `pg_basebackup` blocks on the socket while the rest is already buffered.
const RECORD_MAX: usize = 8 * 1024;

/// Reads a certificate and its key from one PEM file, which must be readable only by its owner.
pub fn certificate(file: &Path) -> anyhow::Result<Arc<ServerConfig>> {
    let text = secret::read(file)?;
    from_pem(&text).map_err(|why| anyhow!("{}: {why}", file.display()))
}

/// Parses the contents of such a file.
pub(super) fn from_pem(text: &str) -> anyhow::Result<Arc<ServerConfig>> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|e| anyhow!("invalid PEM file ({e})"))?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    let key = key.map_err(|_| anyhow!("no private key found: put the certificate and key in one file"))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config?.with_no_client_auth().with_single_cert(chain, key);
    let mut config = config.map_err(|e| anyhow!("the certificate cannot be used: {e}"))?;
    config.max_fragment_size = Some(RECORD_MAX);
    Ok(Arc::new(config))
}
