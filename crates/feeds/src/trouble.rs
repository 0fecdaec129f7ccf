//! What went wrong, and what would mend it.

use std::fmt;

/// The sort of a [`Trouble`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The key's file cannot be used, or the provider refuses the key.
    Key,
    /// No connection.
    Unreachable,
    /// No whole answer in time.
    Slow,
    /// Asked too often.
    Throttled,
    /// A fault of the provider's: 5xx.
    Server,
    /// The request is refused or redirected; the same again will be too.
    Refused,
    /// Cut off, too long, or not of the documented shape.
    Malformed,
    /// A good answer without the figure.
    Missing,
    /// A figure that cannot be true, or in another unit.
    Implausible,
    /// A figure that is stale when it comes.
    Frozen,
    /// The history's directory.
    Disk,
}

impl Cause {
    /// For metrics and tables.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Unreachable => "unreachable",
            Self::Slow => "slow",
            Self::Throttled => "throttled",
            Self::Server => "server",
            Self::Refused => "refused",
            Self::Malformed => "malformed",
            Self::Missing => "missing",
            Self::Implausible => "implausible",
            Self::Frozen => "frozen",
            Self::Disk => "disk",
        }
    }

    pub(crate) fn says(self, what: impl Into<String>, fix: impl Into<String>) -> Trouble {
        Trouble { cause: self, what: what.into(), fix: fix.into() }
    }
}

/// A failure in words. It quotes neither a key nor an answer, which may repeat one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// Its sort.
    pub cause: Cause,
    /// What happened.
    pub what: String,
    /// What would mend it.
    pub fix: String,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.fix)
    }
}
impl std::error::Error for Trouble {}

pub(crate) fn malformed(what: impl Into<String>) -> Trouble {
    Cause::Malformed.says(what, "if it lasts, check the URL and any proxy on the way")
}

/// What is locked here is counters and caches: a panic elsewhere leaves them usable.
pub(crate) fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
