//! The algorithms that TLS uses.

use rustls::SignatureScheme;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use std::sync::{Arc, LazyLock};

/// The signature schemes that servers also tell Envoy to accept. With more, a prober could call a backend healthy that
/// Envoy cannot reach, and the two proxies would put one client into different classes.
pub(crate) const HANDSHAKE_SCHEMES: [SignatureScheme; 9] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let mut provider = default_provider();
    // A client sends key shares for the first two, so a server that lacks the first needs no second round trip.
    provider.kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    let mut schemes = provider.signature_verification_algorithms.mapping.to_vec();
    schemes.retain(|(scheme, _)| HANDSHAKE_SCHEMES.contains(scheme));
    provider.signature_verification_algorithms.mapping = schemes.leak();
    Arc::new(provider)
});

/// The algorithms of AWS-LC that Envoy has too. The post-quantum key exchange is preferred.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}
