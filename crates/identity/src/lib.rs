//! Who a part of Tidegate is, and mutual TLS between the parts by it.
//!
//! Owns: certificates, keys and other secrets in files, read again when they change; a part's role by its SPIFFE id; the ends of
//! connections; an [`authority`] for people without one. Refuses to say what a role may do, beyond letting nobody in
//! who has none: whoever serves asks [`expect`].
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

/// Why certificates cannot be used: names the file or flag, and the mend. Nothing was changed; the same files fail
/// again.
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
