//! gRPC connections to other servers, whether they share this server's store or belong to another cell.

use std::sync::Arc;
use std::time::Duration;
use tidegate_identity::{Identity, IdentityError, check_url, error_chain, explain_tls_error};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Connect and keep-alive timeout.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// The credentials with which this server connects to others.
#[derive(Debug, Clone)]
pub(crate) struct ServerDialer {
    /// `None` for plaintext.
    pub(crate) identity: Option<Arc<Identity>>,
    /// Allows plaintext to servers on other hosts.
    pub(crate) insecure_plaintext: bool,
}

impl ServerDialer {
    /// Checks another server's URL, and builds its endpoint.
    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint, IdentityError> {
        let uri = check_url(address, address, self.identity.is_some(), self.insecure_plaintext)?;
        let endpoint = Endpoint::from(uri).connect_timeout(KEEPALIVE).http2_keep_alive_interval(KEEPALIVE);
        Ok(endpoint.keep_alive_timeout(KEEPALIVE).keep_alive_while_idle(true))
    }

    /// Connects with the current certificates.
    pub(crate) async fn connect(&self, endpoint: Endpoint) -> anyhow::Result<Channel> {
        Ok(tidegate_identity::connect(endpoint, self.identity.as_deref()).await?)
    }
}

/// Formats a status: the server's own message, or the full cause chain of a transport error.
pub(crate) fn status_message(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(cause) => explain_tls_error(&error_chain(cause)),
        None => status.message().to_owned(),
    }
}
