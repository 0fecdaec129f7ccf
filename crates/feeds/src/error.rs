//! Errors from feeds and history, each with a hint for fixing it.

use std::fmt;
use std::path::PathBuf;

/// The category of a [`FeedError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FeedErrorKind {
    /// The key's file cannot be used, or the provider refuses the key.
    Key,
    /// No connection.
    Unreachable,
    /// No complete response in time.
    Slow,
    /// Rate limited.
    Throttled,
    /// A server error at the provider: 5xx.
    Server,
    /// The request was rejected or redirected; retrying will not help.
    Refused,
    /// Cut off, too long, or not of the documented shape.
    Malformed,
    /// A valid response that lacks the value.
    Missing,
    /// A query result that may lack some of its input.
    Partial,
    /// A history request that exceeds a limit of the store.
    TooLarge,
    /// A value that is out of range or in another unit.
    Implausible,
    /// A value that is already stale on arrival.
    Frozen,
    /// An error with the history directory, or a price file that cannot be read.
    Disk,
}

impl FeedErrorKind {
    /// The label in metrics and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Unreachable => "unreachable",
            Self::Slow => "slow",
            Self::Throttled => "throttled",
            Self::Server => "server",
            Self::Refused => "refused",
            Self::Malformed => "malformed",
            Self::Missing => "missing",
            Self::Partial => "partial",
            Self::TooLarge => "too_large",
            Self::Implausible => "implausible",
            Self::Frozen => "frozen",
            Self::Disk => "disk",
        }
    }

    pub(crate) fn error(self, what: impl Into<String>, fix: impl Into<String>) -> FeedError {
        FeedError { cause: self, what: what.into(), fix: fix.into() }
    }
}

/// A feed or history error. It never quotes a key, or a response, which might echo one. The exceptions are
/// Prometheus's errors and warnings, from which the key is removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {fix}")]
pub struct FeedError {
    pub cause: FeedErrorKind,
    /// What happened.
    pub what: String,
    /// How to fix it.
    pub fix: String,
}

/// All errors found in a feed's settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct SettingsError(pub Vec<InvalidSetting>);

/// One error in the settings, shown as `FILE:LINE: KEY: MESSAGE`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InvalidSetting {
    /// Empty for a setting from the command line.
    pub file: PathBuf,
    pub line: Option<usize>,
    /// Empty for an error about the whole file.
    pub key: String,
    /// The cause and the fix.
    pub message: String,
}

impl fmt::Display for InvalidSetting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(out, "{}:{line}: ", self.file.display())?,
            None if self.file.as_os_str().is_empty() => {}
            None => write!(out, "{}: ", self.file.display())?,
        }
        if !self.key.is_empty() {
            write!(out, "{}: ", self.key)?;
        }
        out.write_str(&self.message)
    }
}

pub(crate) fn malformed(what: impl Into<String>) -> FeedError {
    FeedErrorKind::Malformed.error(what, "if it persists, check the URL and any proxy on the way")
}

/// Ignores poisoning: these locks guard counters and caches, which stay usable after a panic.
pub(crate) fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
