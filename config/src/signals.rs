//! Recognises a server's feed settings in a fleet's directory.
//!
//! A file of kind Signals names credentials and price files on one machine. It may lie beside the fleet, but it is no
//! part of a revision and is never sent to a server.

use crate::document::documents;
use crate::parse::SIGNALS_KIND;
use std::path::{Component, Path, PathBuf};

/// Whether `file` holds a Signals document and nothing else.
#[must_use]
pub fn is_signals_file(file: &Path) -> bool {
    file.is_file() && tidegate_process::text::read(file).is_ok_and(|text| is_signals(&text))
}

/// A file with further documents does not count, because they would drop out of the fleet unnoticed.
pub(crate) fn is_signals(text: &str) -> bool {
    // A fleet's file can have many megabytes, so it is split only if it could be one.
    if !text.contains(SIGNALS_KIND) {
        return false;
    }
    let mut documents = documents(text);
    documents.len() == 1 && documents.any(|document| document.header_text("kind") == SIGNALS_KIND)
}

/// The price and key files that the feeds in `text` name. They are relative to the same directory as `file` is.
pub(crate) fn named_files(file: &Path, text: &str) -> Vec<PathBuf> {
    let Some(document) = documents(text).next() else { return Vec::new() };
    let Some(feeds) = document.root.get("spec").and_then(|spec| spec.get("feeds")) else { return Vec::new() };
    let mut files = Vec::new();
    for feed in feeds.items() {
        for name in ["path", "keyFile"].into_iter().filter_map(|key| feed.get(key)?.text()) {
            let path = file.with_file_name(name);
            files.push(path.components().filter(|part| *part != Component::CurDir).collect());
        }
    }
    files
}
