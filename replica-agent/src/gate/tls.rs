//! The certificate that clients of the database are shown. They show none themselves: PostgreSQL asks for passwords.

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::sync::Arc;
use tidegate_process::secret;

/// The largest TLS record that is sent, in bytes. PostgreSQL sends none larger, and its clients count on that: libpq takes so much out of
/// a record at once, and `pg_basebackup` then waits at the socket, though the rest has long been read from it.
const RECORD_MAX: usize = 8 * 1024;

/// Reads a certificate with its key, both PEM in one file that only its owner can read.
///
/// # Errors
/// In words, with the file and the mend.
pub fn certificate(file: &Path) -> Result<Arc<ServerConfig>, String> {
    let text = secret::read(file).map_err(|fault| fault.to_string())?;
    of_pem(&text).map_err(|why| format!("{}: {why}", file.display()))
}

/// The same of such a file's text.
pub(super) fn of_pem(text: &str) -> Result<Arc<ServerConfig>, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|e| format!("it is no whole PEM file ({e})"))?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    let key = key.map_err(|_| "it holds no private key: put certificate and key into one file")?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|e| e.to_string())?.with_no_client_auth().with_single_cert(chain, key);
    let mut config = config.map_err(|e| format!("its certificate cannot be used: {e}"))?;
    config.max_fragment_size = Some(RECORD_MAX);
    Ok(Arc::new(config))
}
