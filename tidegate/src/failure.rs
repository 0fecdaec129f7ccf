//! Exit codes, and the error type of commands: a message and a suggested next step.

use crate::output::lines;
use tidegate_api::{ApiError, Code};
use tidegate_identity::IdentityError;
use tidegate_process::terminal::escape;

/// Changes pending.
pub(crate) const PENDING: u8 = 3;
/// Denied by policy.
pub(crate) const DENIED: u8 = 4;
pub(crate) const TIMED_OUT: u8 = 5;
/// A safety rule would be broken.
pub(crate) const UNSAFE: u8 = 6;
/// Invalid arguments, or a problem with a file that they name.
pub(crate) const USAGE: u8 = 2;
/// Stopped by a signal before it was done. Shells use the same code for Ctrl-C.
pub(crate) const INTERRUPTED: u8 = 130;

/// A failed command.
#[derive(Debug, thiserror::Error)]
#[error("{message}{}{next}", if .next.is_empty() { "" } else { "\nnext: " })]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
    pub(crate) next: String,
    pub(crate) after: RetryAdvice,
}

/// How a polling command should react to a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryAdvice {
    /// Retrying will not help.
    Stop,
    /// The server is unreachable or not ready, so a retry may succeed.
    Retry,
    /// The requested object does not exist.
    Gone,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>, next: impl Into<String>) -> Self {
        Self { code: 1, message: message.into(), next: next.into(), after: RetryAdvice::Stop }
    }
    pub(crate) fn usage(message: impl Into<String>, next: impl Into<String>) -> Self {
        Self { code: USAGE, ..Self::new(message, next) }
    }
    /// A policy that does not compile or evaluate.
    pub(crate) fn invalid_policy(error: impl std::fmt::Display) -> Self {
        Self::new(format!("TG-2004 {error}"), "fix the policy; see `tidegate explain TG-2004`").with_code(DENIED)
    }

    /// Prints the failure to stderr.
    pub(crate) fn print(&self) {
        eprintln!("tidegate: {}", lines(self.to_string().lines()));
    }

    pub(crate) fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }
    pub(crate) fn retryable(self) -> Self {
        Self { after: RetryAdvice::Retry, ..self }
    }
}

/// The message already includes a hint.
impl From<IdentityError> for Failure {
    fn from(error: IdentityError) -> Self {
        Self::usage(error.to_string(), "")
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let code = error.catalogued();
        let mut message = format!("{} {}: {}", error.code, code.title(), escape(&error.message));
        message.extend(error.details.iter().map(|detail| format!("\n  - {}", escape(detail))));
        let changed = if error.state_changed { " (something was changed before it failed)" } else { "" };
        let after = match code {
            Code::NotReady | Code::StoreUnavailable => RetryAdvice::Retry,
            Code::NotFound => RetryAdvice::Gone,
            _ if error.retry => RetryAdvice::Retry,
            _ => RetryAdvice::Stop,
        };
        Self { code: code.exit(), message: message + changed, next: escape(&error.remedy), after }
    }
}
