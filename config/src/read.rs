//! Reads a configuration directory, with limits on file count, depth and size. Every file is read or reported.

use crate::diagnostic::{Diagnostics, Sink};
use crate::{FILE_MAX_BYTES, Loaded, Origin, load_as, signals};
use aws_lc_rs::digest::{Context, SHA256};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use tidegate_process::text;

/// Maximum number of files in a configuration.
const FILES_MAX: usize = 10_000;
/// Maximum directory depth.
const DEPTH_MAX: usize = 8;

/// Reads and validates the YAML, JSON and Rego files under `path`, or the single file `path`, reporting all
/// diagnostics. Other files get a warning.
pub fn load_dir(path: &Path) -> Result<Loaded, Diagnostics> {
    ConfigFiles::read(path).load()
}

/// The files of a configuration, read but not yet parsed.
#[derive(Debug)]
pub struct ConfigFiles {
    /// As (path, text).
    documents: Vec<(String, String)>,
    signals_files: Vec<PathBuf>,
    sink: Sink,
}

impl ConfigFiles {
    /// Reads the same files as [`load_dir`]. [`Self::load`] reports any errors.
    #[must_use]
    pub fn read(path: &Path) -> Self {
        let mut sink = Sink::default();
        let mut documents = Vec::new();
        let mut signals_files = Vec::new();
        match path.file_name() {
            Some(name) if path.is_file() => {
                let name = name.to_string_lossy().into_owned();
                documents.extend(read(path, &name, &mut sink).map(|text| (name, text)));
            }
            _ => {
                walk(path, "", 0, &mut documents, &mut sink);
                signals_files = set_signals_aside(path, &mut documents, &mut sink);
            }
        }
        // A file that is too large or unreadable has its own error, and may well be the configuration.
        let has_refused_file = path.exists() && sink.has_errors();
        if documents.is_empty() && !has_refused_file {
            let hint = "use a directory with .yaml files; `tidegate init DIR` writes one";
            sink.file(&path.display().to_string(), "there is no configuration here", hint);
        }
        Self { documents, signals_files, sink }
    }

    /// A hash of the documents' paths and texts. `None` if reading them failed.
    #[must_use]
    pub fn digest(&self) -> Option<[u8; 32]> {
        if self.sink.has_errors() {
            return None;
        }
        let mut context = Context::new(&SHA256);
        for part in self.documents.iter().flat_map(|(path, text)| [path, text]) {
            context.update(&part.len().to_le_bytes());
            context.update(part.as_bytes());
        }
        context.finish().as_ref().try_into().ok()
    }

    /// Parses and validates the documents.
    pub fn load(self) -> Result<Loaded, Diagnostics> {
        self.load_as(Origin::New { inherited: &BTreeSet::new() })
    }

    /// Like [`Self::load`], but reads them as [stored documents](crate::load_documents), whose revision is the same in
    /// every release.
    pub fn load_as_stored(self) -> Result<Loaded, Diagnostics> {
        self.load_as(Origin::Stored)
    }

    fn load_as(self, origin: Origin<'_>) -> Result<Loaded, Diagnostics> {
        let Self { documents, signals_files, sink } = self;
        // An unreadable file must not hide errors in the others.
        let loaded = (!documents.is_empty()).then(|| load_as(documents, origin));
        match (sink.finish(), loaded) {
            (Ok(skipped), Some(Ok(loaded))) => {
                Ok(Loaded { warnings: [skipped.clone(), loaded.warnings].concat(), skipped, signals_files, ..loaded })
            }
            // Reading or validation failed. The diagnostics about files come first, and then those about their content.
            (Ok(mut diagnostics) | Err(Diagnostics { mut diagnostics }), loaded) => {
                if let Some(Err(invalid)) = loaded {
                    diagnostics.extend(invalid.diagnostics);
                }
                Err(Diagnostics { diagnostics })
            }
        }
    }
}

/// Takes the Signals files out of `documents`, and returns their paths. The files that they name belong to the feeds, so
/// a missing or half-written one must not keep the fleet from loading.
fn set_signals_aside(dir: &Path, documents: &mut Vec<(String, String)>, sink: &mut Sink) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for (name, text) in documents.extract_if(.., |(_, text)| signals::is_signals(text)) {
        for file in signals::named_files(Path::new(&name), &text) {
            sink.forget_file(&file.to_string_lossy());
        }
        paths.push(dir.join(name));
    }
    paths
}

/// Whether `name` has this extension, in any case.
pub(crate) fn has_extension(name: &str, extension: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, found)| found.eq_ignore_ascii_case(extension))
}

/// The names in a directory, sorted.
pub(crate) fn list(dir: &Path, shown: &str, sink: &mut Sink) -> Vec<String> {
    let entries = std::fs::read_dir(dir).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| sink.unreadable(shown, &error)).unwrap_or_default();
    let mut names = Vec::new();
    for entry in entries {
        match entry.file_name().into_string() {
            Ok(name) => names.push(name),
            Err(_) => sink.file(&entry.path().display().to_string(), "the name is not UTF-8", "rename the file"),
        }
    }
    names.sort();
    names
}

fn walk(dir: &Path, prefix: &str, depth: usize, into: &mut Vec<(String, String)>, sink: &mut Sink) {
    let shown = if prefix.is_empty() { dir.display().to_string() } else { prefix.to_owned() };
    for name in list(dir, &shown, sink) {
        let path = dir.join(&name);
        let shown = if prefix.is_empty() { name.clone() } else { format!("{prefix}/{name}") };
        if name.starts_with('.') {
            // Git, editors and mounted ConfigMaps keep their own files under such names.
            let is_document = ["yaml", "yml", "json"].iter().any(|end| has_extension(&name, end)) && path.is_file();
            if is_document && text::read(&path).is_ok_and(|text| text.contains(crate::API_VERSION)) {
                sink.skipped(&shown, "its name starts with `.`", "rename it, or move it out of the directory");
            }
        } else if !path.is_dir() {
            let Some(text) = select(&path, &shown, sink) else { continue };
            if into.len() == FILES_MAX {
                let what = format!("the configuration exceeds the limit of {FILES_MAX} files");
                return sink.file(&shown, what, "put several documents into one file");
            }
            if text.trim().is_empty() {
                sink.skipped(&shown, "it is empty", "restore its content, or remove it");
            }
            into.push((shown, text));
        } else if depth == DEPTH_MAX {
            sink.file(&shown, format!("the directory exceeds the limit of {DEPTH_MAX} levels"), "move it up");
        } else {
            walk(&path, &shown, depth + 1, into, sink);
        }
    }
}

/// Reads a file that is part of the configuration, and warns about any other.
pub(crate) fn select(path: &Path, shown: &str, sink: &mut Sink) -> Option<String> {
    if !["yaml", "yml", "json", "rego"].iter().any(|extension| has_extension(shown, extension)) {
        let hint = "if it holds documents, rename it; otherwise move it out of the directory";
        sink.skipped(shown, "its name does not end in .yaml, .yml, .json or .rego", hint);
        return None;
    }
    let text = read(path, shown, sink)?;
    // Other JSON, such as a schema for the editor, may lie beside the documents.
    if has_extension(shown, "json") && !is_tidegate_json(&text) {
        let why = format!("it has no `apiVersion: {}`", crate::API_VERSION);
        sink.skipped(shown, &why, "add that key, or move the file out of the directory");
        return None;
    }
    Some(text)
}

/// Whether a JSON file is meant as configuration. A broken document counts too, so that it gets an error and is not
/// skipped.
fn is_tidegate_json(text: &str) -> bool {
    let Ok(json) = serde_json::from_str::<serde_json::Value>(text) else { return text.contains("tidegate/") };
    let first = json.get(0).unwrap_or(&json);
    match first["apiVersion"].as_str() {
        Some(version) => version.starts_with("tidegate"),
        None => first["kind"].is_string(),
    }
}

/// Reads one text file.
pub(crate) fn read(path: &Path, shown: &str, sink: &mut Sink) -> Option<String> {
    let metadata = std::fs::metadata(path).map_err(|error| sink.unreadable(shown, &error)).ok()?;
    if metadata.len() > FILE_MAX_BYTES as u64 {
        sink.too_large(shown, metadata.len());
        return None;
    }
    if !metadata.is_file() {
        sink.file(shown, "it is not a regular file", "replace it with one");
        return None;
    }
    let bytes = File::open(path).and_then(|file| text::read_limited(file, FILE_MAX_BYTES));
    let bytes = bytes.map_err(|error| sink.unreadable(shown, &error)).ok()?;
    let problem = match text::decode(&bytes) {
        // UTF-16 without a byte order mark can be valid UTF-8, but no parser accepts its NUL characters.
        Ok(text) => match text.lines().position(|line| line.contains('\0')) {
            Some(index) => format!("line {} has a NUL character", index + 1),
            None => return Some(text),
        },
        Err(error) => error.to_string(),
    };
    sink.file(shown, format!("cannot be read: {problem}"), "save it as UTF-8");
    None
}
