//! Store errors. Every variant documents whether state changed and whether to retry.

/// Whether an operation that failed may have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteEffect {
    /// The operation had no effect.
    No,
    /// The outcome is unknown, so read before retrying.
    Perhaps,
}

/// Why a store cannot be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UnavailableReason {
    /// The disk returns errors.
    Disk,
    /// It was closed, or its thread has ended.
    Closed,
    /// No member of the cluster accepts a connection.
    Unreachable,
    /// Members respond but have no leader: an election is running, or too few can reach each other.
    NoLeader,
    /// A majority of members is unreachable, so there is no quorum.
    NoQuorum,
    /// No answer in time.
    TimedOut,
    /// The user, password, permission or certificate was rejected. An operator must fix it.
    Denied,
}

/// Why the store refused or failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store is unreachable. Continue with cached state and retry later.
    #[error("the store is not available: {why}")]
    Unavailable {
        reason: UnavailableReason,
        why: String,
        /// Whether the operation may have taken effect.
        changed: WriteEffect,
    },
    /// The disk is full. Nothing was changed. Reads continue, and so do [`crate::Urgency::Safety`] writes while the
    /// reserve lasts. Retry after freeing space, which the store detects by itself.
    #[error("the disk under the store is full: {works}")]
    Full {
        /// Describes what still works.
        works: &'static str,
    },
    /// The data on disk is damaged. Nothing was changed; trying again does not help.
    #[error("{file} is damaged ({what}); {hint}")]
    Corrupt { file: String, what: String, hint: &'static str },
    /// Another process has the store open. Nothing was changed; try again when that process has ended.
    #[error("{file} is in use by {by}: two servers must not share one store")]
    Locked {
        /// Path of the lock file.
        file: String,
        /// The process that holds it.
        by: String,
    },
    /// Written by a newer Tidegate. Nothing was changed; trying again does not help.
    #[error("{file} has store format {found}, but this build reads format {known}: use the newer build")]
    Newer { file: String, found: u64, known: u64 },
    /// The store was replaced by an older copy. Nothing was changed; trying again does not help.
    #[error(
        "{file} is an old copy: it ends at revision {found}, but this store had reached revision {known}. Move it \
         elsewhere and restore it into a new store with `xds-server --restore`, so that edges accept its plans"
    )]
    Older {
        file: String,
        /// The copy's last revision.
        found: u64,
        /// The latest revision recorded before.
        known: u64,
    },
    /// The requested history was compacted. Nothing was changed; read the range and watch from its revision on.
    #[error("history before revision {oldest} is gone")]
    Compacted {
        /// The oldest revision that can still be watched from.
        oldest: u64,
    },
    /// The request itself breaks a limit. Nothing was changed; trying again does not help.
    #[error("the store rejects {what}")]
    Invalid { what: String },
}

impl StoreError {
    /// Whether the operation may have taken effect.
    #[must_use]
    pub fn changed(&self) -> WriteEffect {
        match self {
            Self::Unavailable { changed, .. } => *changed,
            Self::Full { .. }
            | Self::Corrupt { .. }
            | Self::Locked { .. }
            | Self::Newer { .. }
            | Self::Older { .. }
            | Self::Compacted { .. }
            | Self::Invalid { .. } => WriteEffect::No,
        }
    }
    /// Whether the same operation can succeed later without operator action.
    #[must_use]
    pub fn retry(&self) -> bool {
        match self {
            Self::Unavailable { reason, .. } => *reason != UnavailableReason::Denied,
            Self::Full { .. } | Self::Locked { .. } => true,
            Self::Corrupt { .. }
            | Self::Newer { .. }
            | Self::Older { .. }
            | Self::Compacted { .. }
            | Self::Invalid { .. } => false,
        }
    }
    pub fn unavailable(reason: UnavailableReason, why: impl Into<String>, changed: WriteEffect) -> Self {
        Self::Unavailable { reason, why: why.into(), changed }
    }
    pub(crate) fn invalid(what: impl Into<String>) -> Self {
        Self::Invalid { what: what.into() }
    }
}
