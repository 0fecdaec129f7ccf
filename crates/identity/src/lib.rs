//! Identity of Tidegate's components, and mutual TLS between them.
//!
//! Loads certificates, keys and other secrets from files and reloads them on change, maps SPIFFE ids to roles, and
//! provides both ends of a connection. [`authority`] is a built-in CA for operators without a PKI. Peers without a role
//! are rejected. Any further authorisation is up to the server, through [`expect`].
//!
//! A server: [`Identity::open`], [`Identity::watch`] as a task, [`Listener::bind`]. A client: [`connect`].

mod access;
pub mod authority;
mod call;
mod certificate;
mod follow;
mod held;
mod identity;
mod listen;
#[cfg(test)]
mod tests;
mod verify;
mod who;

pub use access::Access;
pub use call::{connect, connect_to, explained, is_near, may_call, refuse_plain_text, whole};
pub use certificate::{Certificate, day};
pub use follow::follow;
pub use held::Spoken;
pub use identity::Identity;
pub use listen::{Listener, Peer, Stream};
pub use verify::told;
pub use who::{Mapped, Part, Who, expect, is_domain};

/// Why certificates cannot be used. The message names the file or flag and gives a hint. Nothing was changed, and the
/// same files will fail again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fault(String);

impl Fault {
    pub(crate) fn new(words: &str) -> Self {
        Self(words.to_owned())
    }
}

impl From<tidegate_process::secret::SecretError> for Fault {
    fn from(error: tidegate_process::secret::SecretError) -> Self {
        Self(error.to_string())
    }
}
