//! API keys. They are read from their file on each use, so rotation needs no reload. No type that holds one implements
//! `Debug`.

use crate::trouble::{Cause, Trouble};
use reqwest::header::HeaderValue;
use std::path::Path;
use tidegate_process::secret::{self, SecretError};

pub(crate) fn read(path: &Path) -> Result<String, Trouble> {
    let shown = path.display();
    let text = secret::read(path).map_err(|error| match error {
        SecretError::Unreadable { error: e, .. } => {
            Cause::Key.says(format!("{shown} cannot be read ({e})"), "put the key there, with mode 600")
        }
        SecretError::Exposed { .. } => {
            Cause::Key.says(format!("{shown} can be read by others"), format!("chmod 600 {shown}"))
        }
    })?;
    match text.trim() {
        "" => Err(Cause::Key.says(format!("{shown} is empty"), "put the key there")),
        key => Ok(key.to_owned()),
    }
}

/// A value that the HTTP libraries keep out of their logs.
pub(crate) fn header(text: &str) -> Result<HeaderValue, Trouble> {
    let mut value = HeaderValue::from_str(text)
        .map_err(|_| Cause::Key.says("the key is not one line of text", "leave nothing else in `keyFile`"))?;
    value.set_sensitive(true);
    Ok(value)
}
