//! API keys. They are read from their file on each use, so rotation needs no reload. No type that holds one implements
//! `Debug`.

use crate::error::{FeedError, FeedErrorKind};
use reqwest::header::HeaderValue;
use std::path::Path;
use tidegate_process::secret::{self, SecretError};

pub(crate) fn read(path: &Path) -> Result<String, FeedError> {
    let shown = path.display();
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
