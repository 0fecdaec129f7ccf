//! Identity of Tidegate's components, and mutual TLS between them.
//!
//! Loads certificates, keys and other secrets from files and reloads them on change, maps SPIFFE ids to roles, and
//! provides both ends of a connection. [`ca`] is a built-in CA for operators without a PKI. Peers without a role are
//! rejected. Any further authorisation is up to the server, through [`expect`].
//!
//! A server: [`Identity::open`], [`Identity::watch`] as a task, [`Listener::bind`]. A client: [`connect`].

mod access;
pub mod ca;
mod certificate;
mod connect;
pub mod crypto;
mod follow;
mod identity;
mod listen;
mod loaded;
mod role;
mod signing;
#[cfg(test)]
mod tests;
pub mod traffic;
mod verify;

pub use access::TlsArgs;
pub use certificate::{Certificate, day, day_and_time};
pub use connect::{
    ConnectError, check_url, connect, connect_to, connect_to_cluster, error_chain, explain_tls_error, is_local_address,
    refuse_plain_text,
};
pub use follow::follow;
pub use identity::Identity;
pub use listen::{Listener, Peer, Stream};
pub use loaded::PortProtocol;
pub use role::{ComponentId, ComponentRole, RoleError, RoleMapping, expect, is_domain};
pub use signing::{SigningKey, VerifyingKey};
pub use tidegate_jwks as jwks;
pub use verify::with_rejection_reason;

/// Why certificates cannot be used. The message names the file or flag and gives a hint. Nothing was changed, and the
/// same files will fail again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct IdentityError {
    message: String,
    fix: Option<String>,
}

impl IdentityError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), fix: None }
    }

    /// For errors whose fix the CLI shows on a line of its own.
    pub(crate) fn with_fix(message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { message: message.into(), fix: Some(fix.into()) }
    }

    /// Starts the message with `subject`, such as the path of a file.
    pub(crate) fn about(self, subject: &str) -> Self {
        Self { message: format!("{subject} {}", self.message), fix: self.fix }
    }

    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    #[must_use]
    pub fn fix(&self) -> Option<&str> {
        self.fix.as_deref()
    }
}

impl std::fmt::Display for IdentityError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.fix {
            Some(fix) => write!(out, "{}; {fix}", self.message),
            None => out.write_str(&self.message),
        }
    }
}

impl From<tidegate_process::secret::SecretError> for IdentityError {
    fn from(error: tidegate_process::secret::SecretError) -> Self {
        Self::new(error.to_string())
    }
}
