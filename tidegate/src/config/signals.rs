//! Checks files of kind Signals, and the price files that they name.

use std::path::Path;
use tidegate_config::{Diagnostic, Diagnostics, Severity};
use tidegate_feeds::{Settings, check_price_file};

/// Returns the warnings, or all diagnostics if there is an error. No provider is contacted, and no key is read.
pub(super) fn check(file: &Path) -> Result<Vec<Diagnostic>, Diagnostics> {
    let settings = Settings::load(file).map_err(|errors| {
        let diagnostics = errors.0.into_iter().map(|error| Diagnostic {
            file: error.file.display().to_string(),
            line: error.line.map(|line| line as usize),
            key: error.key,
            what: error.message,
            hint: String::new(),
            severity: Severity::Error,
        });
        Diagnostics { diagnostics: diagnostics.collect() }
    })?;
    let mut diagnostics = Vec::new();
    for (index, feed) in settings.feeds.iter().enumerate() {
        let (severity, what) = match check_price_file(feed) {
            Ok(None) => continue,
            Ok(Some(warning)) => (Severity::Warning, warning),
            Err(error) => (Severity::Error, error.to_string()),
        };
        let key = format!("spec.feeds[{index}].path");
        diagnostics.push(Diagnostic {
            file: file.display().to_string(),
            line: None,
            key,
            what,
            hint: String::new(),
            severity,
        });
    }
    let all = Diagnostics { diagnostics };
    if all.errors() == 0 { Ok(all.diagnostics) } else { Err(all) }
}
