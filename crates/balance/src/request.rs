//! What the judge knows about a request and where it went.

use foldhash::fast::FixedState;
use std::hash::{BuildHasher, Hash, Hasher};
use std::time::Duration;

/// A method and a path without its query and ids, such as `GET /orders/*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(u64);

impl Kind {
    /// `path` has no query. A segment with a digit is taken for an id.
    #[must_use]
    pub fn of(method: &str, path: &str) -> Self {
        let mut hasher = FixedState::default().build_hasher();
        method.hash(&mut hasher);
        for segment in path.split('/') {
            let is_id = segment.bytes().any(|byte| byte.is_ascii_digit());
            let template = if is_id { "*" } else { segment };
            template.hash(&mut hasher);
        }
        Self(hasher.finish())
    }
}

/// The sender of a request, as far as a proxy can tell senders apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Client(u64);

impl Client {
    /// `identity` is a credential, a session's key or an address.
    #[must_use]
    pub fn of(identity: impl Hash) -> Self {
        Self(FixedState::default().hash_one(identity))
    }
}

/// Reads and writes are judged apart, because a place whose database is read-only still serves every read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    pub kind: Kind,
    pub client: Client,
    pub access: Access,
}

/// An endpoint and its region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub(crate) region: u64,
    pub(crate) endpoint: u64,
}

impl Place {
    /// An address that moves to another region is another endpoint.
    #[must_use]
    pub fn new(region: &str, address: impl Hash) -> Self {
        let hashes = FixedState::default();
        Self { region: hashes.hash_one(region), endpoint: hashes.hash_one((region, address)) }
    }
}

/// One try of a request at one endpoint.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    pub request: Request,
    pub place: Place,
    /// When its upload ended. Until then, when it began.
    pub sent: Duration,
    /// It went to a failing place because every place is failing. Its result then says what is usual.
    pub is_last_resort: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// No connection was made.
    Refused,
    /// A result that the operator has declared to be a failure, such as an expired `perTryTimeout`.
    Declared,
    /// An error response, a reset, a cut body or an expired timeout. One request can cause these at a healthy place.
    Broken,
    /// No response within the deadline of the request's kind.
    Overdue,
}

impl Failure {
    /// Whether it counts in full, for any kind and any client.
    pub(crate) fn is_certain(self) -> bool {
        matches!(self, Self::Refused | Self::Declared)
    }

    /// Whether one answer to a later request disproves it. A place that breaks only some responses is still failing.
    pub(crate) fn yields_to_an_answer(self) -> bool {
        self != Self::Broken
    }
}
