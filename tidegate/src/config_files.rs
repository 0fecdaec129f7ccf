//! Loads a configuration directory, for the commands that check, compare, plan from or send one.

use crate::failure::{DENIED, Failure};
use std::path::Path;
use tidegate_api::Document;
use tidegate_api::render::counted;
use tidegate_config::{Diagnostics, Loaded, load_dir};
use tidegate_controller::policy::Bundle;

/// The server's limit for a request body.
const SENT_MAX: usize = 32 << 20;

/// Loads and validates a directory, reporting all errors.
pub(crate) fn load(dir: &Path) -> Result<Loaded, Failure> {
    load_dir(dir).map_err(|diagnostics| invalid_config(dir, &diagnostics)).inspect(warn_about_skipped_files)
}

/// Like [`load`], but also refuses certificates that are unusable.
pub(crate) fn load_to_apply(dir: &Path) -> Result<Loaded, Failure> {
    load_for_proxies(dir).map_err(|diagnostics| invalid_config(dir, &diagnostics)).inspect(warn_about_skipped_files)
}

fn warn_about_skipped_files(loaded: &Loaded) {
    loaded.skipped.iter().for_each(|warning| eprintln!("warning: {warning}"));
}

/// Also checks the certificates, and adds the warnings that only `config check` shows.
pub(crate) fn load_for_proxies(dir: &Path) -> Result<Loaded, Diagnostics> {
    let mut loaded = load_dir(dir)?;
    let unchecked = crate::tls_files::check(&loaded)?;
    loaded.warnings.extend(loaded.exposures.iter().cloned().chain(unchecked));
    Ok(loaded)
}

pub(crate) fn invalid_config(dir: &Path, diagnostics: &Diagnostics) -> Failure {
    let what = format!("TG-2003 {} in {}:\n{diagnostics}", counted(diagnostics.errors(), "error"), dir.display());
    Failure::new(what, "fix the errors and check again; nothing was changed")
}

/// The compiled policy of a directory.
pub(crate) fn bundle(loaded: &Loaded) -> Result<Bundle, Failure> {
    Bundle::compile(loaded.policy.clone())
        .map_err(|e| Failure::new(format!("TG-2004 {e}"), "`tidegate policy check DIR` shows more").with_code(DENIED))
}

/// The loaded files, in the form sent to the server.
pub(crate) fn documents(loaded: &Loaded) -> Result<Vec<Document>, Failure> {
    let text = |(name, bytes): &(String, Vec<u8>)| {
        let text = String::from_utf8(bytes.clone())
            .map_err(|_| Failure::new(format!("{name} is not UTF-8"), "save it as UTF-8"))?;
        Ok(Document { name: name.clone(), text })
    };
    let documents = loaded.sources.iter().map(text).collect::<Result<Vec<_>, Failure>>()?;
    let size = serde_json::to_vec(&documents).map_or(0, |json| json.len());
    if size > SENT_MAX {
        let what = format!("the files are too large to send: {size} bytes exceed the limit of {} MiB", SENT_MAX >> 20);
        return Err(Failure::new(what, "copy them to the server's --config directory and reload without --dir"));
    }
    Ok(documents)
}
