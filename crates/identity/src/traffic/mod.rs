//! TLS for users' traffic: from clients to an edge, and from edges and probers to backends.
//!
//! The fleet's configuration names PEM files, and each host reads its own. Keys therefore never pass through the control
//! plane. A handshake uses the latest usable content of the files, so a rotation needs no restart.
//!
//! `config check`, `edge-proxy` and the probers share one parser, which passes only what Envoy reads in the same way:
//!
//! - Text is PEM with LF or CRLF, and may have comments between blocks. DER, PKCS #7, UTF-16 and a byte order mark
//!   before a block are refused, as are blocks that are cut, indented, or joined without a newline.
//! - A key is PKCS #8, PKCS #1 or SEC 1. A client with an unsupported type of key, such as P-521, sends no certificate,
//!   which leaves it unmatched if certificates are optional.
//! - A chain must not have X.509 v1, `TRUSTED CERTIFICATE`, or an elliptic-curve key that may not sign. A server's must
//!   have a name, and no must-staple.
//! - A CA bundle may have any order, and expired CAs beside a valid one, but no `TRUSTED CERTIFICATE` or revocation
//!   list.
//!
//! An `edge-proxy` or prober that starts with a refused file still uses it if it can read every certificate, and logs a
//! warning. If the key is a separate file, the old pair serves until both new files match.

mod client;
mod files;
mod leaf;
mod pem;
mod presented;
mod server;
#[cfg(test)]
mod tests;
mod watched;

pub use client::{BackendSettings, BackendTls};
pub use files::{KeyPairPaths, check_ca_file, check_chain_file, check_key_pair};
pub use leaf::Purpose;
pub use presented::presented_certificate;
pub use server::{ListenerSettings, ListenerTls};

use crate::crypto::PROVIDER;

/// Implements the handshake signature methods that rustls's two verifier traits share.
macro_rules! standard_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &super::PROVIDER.signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &super::PROVIDER.signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            super::PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}
use standard_signatures;
