//! API keys. They are read from their file on each use, so rotation needs no reload. No type that holds one implements
//! `Debug`.

use crate::error::{FeedError, FeedErrorKind};
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::HeaderValue;
use std::path::Path;
use tidegate_process::secret::{self, SecretError};

/// Knows the program's own secrets, which a feed must not send to its provider.
pub trait KeyGuard: std::fmt::Debug + Send + Sync {
    /// Whether `key`, which was just read from `path`, is such a secret. May block.
    fn forbids(&self, path: &Path, key: &str) -> bool;
}

pub(crate) fn read(path: &Path, guard: Option<&dyn KeyGuard>) -> Result<String, FeedError> {
    let shown = path.display();
    // Opening a pipe would block until something writes to it.
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(
            FeedErrorKind::Key.error(format!("{shown} is not a regular file"), "name a file that holds the key")
        );
    }
    let text = secret::read(path).map_err(|error| match error {
        SecretError::Unreadable { error: e, .. } => {
            FeedErrorKind::Key.error(format!("{shown} cannot be read ({e})"), "put the key there, with mode 600")
        }
        SecretError::Exposed { .. } => {
            FeedErrorKind::Key.error(format!("{shown} can be read by others"), format!("chmod 600 {shown}"))
        }
    })?;
    match text.trim() {
        "" => Err(FeedErrorKind::Key.error(format!("{shown} is empty"), "put the key there")),
        key if guard.is_some_and(|guard| guard.forbids(path, key)) => {
            let fix = "give the feed a key and a `keyFile` of its own";
            Err(FeedErrorKind::Key.error(format!("{shown} holds a secret of the server"), fix))
        }
        key => Ok(key.to_owned()),
    }
}

/// A value that the HTTP libraries keep out of their logs.
pub(crate) fn header(text: &str) -> Result<HeaderValue, FeedError> {
    let mut value = HeaderValue::from_str(text)
        .map_err(|_| FeedErrorKind::Key.error("the key is not one line of text", "leave nothing else in `keyFile`"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Shortens and escapes a server's message, and removes the key in case a gateway has echoed it.
pub(crate) fn redact(text: &str, key: &str) -> String {
    let basic = BASE64_STANDARD.encode(key);
    let password = key.split_once(':').map_or(key, |(_, password)| password);
    let secrets = [basic.as_str(), key, password].into_iter().filter(|secret| !secret.is_empty());
    let redacted = secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "[key]"));
    tidegate_process::terminal::escape(&format!("{redacted:.300}"))
}
