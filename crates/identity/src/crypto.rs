//! The implementation of the algorithms that TLS uses.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// The algorithms of `ring`, which is the only provider that `deny.toml` allows.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring_provider())
}

/// Makes [`provider`] the default of this process, for libraries that take none. A second call does nothing.
pub fn install() {
    let _ = ring_provider().install_default();
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, which Tidegate does not offer")]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
