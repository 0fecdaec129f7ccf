//! Keys. They are read from their file at each use, so a rotation needs no signal, and no type that holds one is `Debug`.

use crate::trouble::{Cause, Trouble};
use reqwest::header::HeaderValue;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(crate) fn read(path: &Path) -> Result<String, Trouble> {
    let shown = path.display();
    let unread = |e| Cause::Key.says(format!("{shown} cannot be read ({e})"), "put the key there, with mode 600");
    let file = std::fs::File::open(path).map_err(unread)?;
    if file.metadata().map_err(unread)?.permissions().mode() & 0o077 != 0 {
        return Err(Cause::Key.says(format!("{shown} can be read by others"), format!("chmod 600 {shown}")));
    }
    let mut text = String::new();
    file.take(1 << 16).read_to_string(&mut text).map_err(unread)?;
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
