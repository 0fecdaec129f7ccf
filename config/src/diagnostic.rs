//! Configuration diagnostics: position, problem and hint. Callers get all of them, sorted by position.

use std::fmt;
use std::sync::Arc;
use tidegate_process::terminal::escape;

/// The line of something that is not written in any file, or that concerns a whole file. Real lines start at 1.
pub(crate) const NO_LINE: usize = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The configuration is rejected.
    Error,
    /// The configuration is accepted, but should be reviewed.
    Warning,
}

/// One error or warning, with a hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// File path relative to the configuration directory; empty for a fleet-wide diagnostic.
    pub file: String,
    /// One-based line number, if known.
    pub line: Option<usize>,
    /// Key path within the document, such as `spec.classes[0].permitted`.
    pub key: String,
    /// Description of the problem.
    pub what: String,
    /// Suggested fix.
    pub hint: String,
    pub severity: Severity,
}

impl fmt::Display for Diagnostic {
    /// Formats as `file:line: key: problem; hint`, omitting unknown parts.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            write!(f, "{}:", escape(&self.file))?;
            if let Some(line) = self.line {
                write!(f, "{line}:")?;
            }
            f.write_str(" ")?;
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", escape(&self.key))?;
        }
        if self.hint.is_empty() {
            return f.write_str(&escape(&self.what));
        }
        f.write_str(&escape(&format!("{}; {}", self.what, self.hint)))
    }
}

/// All diagnostics of a rejected configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .diagnostics.iter().map(labelled_line).collect::<String>())]
pub struct Diagnostics {
    /// Errors and warnings sorted by file and line, including at least one [`Severity::Error`].
    pub diagnostics: Vec<Diagnostic>,
}

impl Diagnostics {
    /// Number of diagnostics that are errors.
    #[must_use]
    pub fn errors(&self) -> usize {
        self.diagnostics.iter().filter(|d| d.severity == Severity::Error).count()
    }
}

fn labelled_line(diagnostic: &Diagnostic) -> String {
    match diagnostic.severity {
        Severity::Error => format!("error: {diagnostic}\n"),
        Severity::Warning => format!("warning: {diagnostic}\n"),
    }
}

/// A certificate or CA bundle that the configuration names. The files are on the proxies, so loading does not read them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFile {
    pub path: String,
    /// The path of the certificate's key. `None` for a CA bundle.
    pub key_path: Option<String>,
    /// Where it is named, with no problem or hint filled in.
    pub position: Diagnostic,
}

/// The position of a document in its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Src {
    pub(crate) file: Arc<str>,
    /// Number of lines before the document.
    pub(crate) offset: usize,
    /// For an entry of a Fleet document, its key path, such as `spec.services.shop`.
    pub(crate) entry: Option<Arc<str>>,
}

impl Src {
    pub(crate) fn new(file: impl Into<Arc<str>>, offset: usize) -> Self {
        Self { file: file.into(), offset, entry: None }
    }

    /// Translates a key path for a diagnostic. Checks name a key as in a stand-alone document, such as `spec.domains`.
    /// In an entry of a Fleet document, the operator wrote it as `spec.services.shop.domains`.
    fn path_of(&self, key: &str) -> String {
        match (&self.entry, key.strip_prefix("spec")) {
            (Some(entry), Some(rest)) => format!("{entry}{rest}"),
            (Some(entry), None) if key == "name" => entry.to_string(),
            _ => key.to_owned(),
        }
    }
}

/// Collects diagnostics during validation.
#[derive(Debug, Default)]
pub(crate) struct Sink {
    diagnostics: Vec<Diagnostic>,
    pub(crate) tls_files: Vec<TlsFile>,
    pub(crate) faults: Vec<Diagnostic>,
}

impl Sink {
    /// Records a TLS file, and where the configuration names it.
    pub(crate) fn tls_file(&mut self, src: &Src, line: usize, key: &str, path: &str, key_path: Option<&str>) {
        // The position has the form of a diagnostic, so an empty warning is added and then taken back.
        self.warn(src, line, key, "", "");
        let file = |position| TlsFile { path: path.to_owned(), key_path: key_path.map(str::to_owned), position };
        self.tls_files.extend(self.diagnostics.pop().map(file));
    }
    pub(crate) fn error(&mut self, src: &Src, line: usize, key: &str, what: impl Into<String>, hint: &str) {
        self.push(Severity::Error, src, line, key, what.into(), hint);
    }
    /// Records an error that does not stop the configuration from loading; see [`crate::Fault`].
    pub(crate) fn fault(&mut self, src: &Src, line: usize, key: &str, what: String, hint: &str) {
        self.error(src, line, key, what, hint);
        self.faults.extend(self.diagnostics.pop());
    }
    pub(crate) fn warn(&mut self, src: &Src, line: usize, key: &str, what: impl Into<String>, hint: &str) {
        self.push(Severity::Warning, src, line, key, what.into(), hint);
    }
    /// Adds a fleet-wide diagnostic. `at` is the most useful position: the last document of that kind.
    pub(crate) fn fleet_wide(
        &mut self,
        severity: Severity,
        at: Option<(&Src, usize)>,
        key: &str,
        what: impl Into<String>,
        hint: &str,
    ) {
        let nowhere = Src::new("", 0);
        let (src, line) = at.unwrap_or((&nowhere, NO_LINE));
        self.push(severity, src, line, key, what.into(), hint);
    }
    /// Adds an error about a whole file.
    pub(crate) fn file(&mut self, file: &str, what: impl Into<String>, hint: &str) {
        self.push(Severity::Error, &Src::new(file, 0), NO_LINE, "", what.into(), hint);
    }
    /// Adds an error about a file or directory that cannot be read.
    pub(crate) fn unreadable(&mut self, path: &str, error: &std::io::Error) {
        self.file(path, format!("cannot be read: {error}"), "check the path and its permissions");
    }
    /// Adds an error about a file of `size` bytes.
    pub(crate) fn too_large(&mut self, file: &str, size: u64) {
        let what =
            format!("the file is too large: {size} bytes exceed the limit of {} MiB", crate::FILE_MAX_BYTES >> 20);
        self.file(file, what, "split it into several files");
    }
    /// Adds a warning about a file that is not part of the configuration.
    pub(crate) fn skipped(&mut self, file: &str, why: &str, hint: &str) {
        self.warn(&Src::new(file, 0), NO_LINE, "", format!("not read, because {why}"), hint);
    }
    /// Drops the diagnostics about `file`.
    pub(crate) fn forget_file(&mut self, file: &str) {
        self.diagnostics.retain(|diagnostic| diagnostic.file != file);
    }
    fn push(&mut self, severity: Severity, src: &Src, line: usize, key: &str, what: String, hint: &str) {
        let line = (line != NO_LINE).then_some(src.offset + line);
        let file = src.file.to_string();
        let key = src.path_of(key);
        let hint = hint.to_owned();
        self.diagnostics.push(Diagnostic { file, line, key, what, hint, severity });
    }
    pub(crate) fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(|d| d.severity == Severity::Error)
    }
    /// Returns the warnings, or all diagnostics if there is an error.
    pub(crate) fn finish(mut self) -> Result<Vec<Diagnostic>, Diagnostics> {
        self.diagnostics.sort_by(|a, b| (&a.file, a.line, &a.key, &a.what).cmp(&(&b.file, b.line, &b.key, &b.what)));
        self.diagnostics.dedup();
        if self.has_errors() { Err(Diagnostics { diagnostics: self.diagnostics }) } else { Ok(self.diagnostics) }
    }
}
