//! A policy as the command line names it: a Rego file, a folder of them, or a configuration.

use crate::{BacktestError, input_error};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_controller::policy::{Bundle, MaskOutcome, TestOutcome, run_tests};
use tidegate_domain::Fleet;

/// The path and the contents of each Rego file.
type Texts = Vec<(String, String)>;

/// Compiled Rego.
#[derive(Debug, Clone)]
pub struct Policy {
    /// The name used in reports.
    pub name: String,
    /// The fleet of the configuration that the policy came from, if any.
    pub fleet: Option<Fleet>,
    pub(crate) bundle: Arc<Bundle>,
    pub(crate) texts: Texts,
    tests: Texts,
}

impl Policy {
    /// Compiles Rego sources, given as (path, text).
    pub fn of(name: &str, texts: Texts) -> Result<Self, BacktestError> {
        let bundle = Bundle::compile(texts.clone()).map_err(|e| BacktestError::Policy(format!("{name}: {e}")))?;
        Ok(Self { name: name.to_owned(), fleet: None, bundle: Arc::new(bundle), texts, tests: Vec::new() })
    }

    /// The default policy, used by a fleet that names none.
    pub fn shipped() -> Result<Self, BacktestError> {
        Self::of("the shipped policy", vec![("residency.rego".to_owned(), tidegate_config::DEFAULT_POLICY.to_owned())])
    }

    /// Reads `X.rego` and `X_test.rego` (given either name), all such files under a folder, or a configuration
    /// directory.
    pub fn read(path: &Path) -> Result<Self, BacktestError> {
        let name = path.display().to_string();
        let read_error = |at: &Path, e| {
            input_error(at.display(), e, "pass a Rego file, a directory of them, or a configuration directory")
        };
        let has_suffix = |file: &PathBuf, end: &str| file.to_string_lossy().to_ascii_lowercase().ends_with(end);
        let mut files = vec![path.to_owned()];
        if path.is_dir() {
            files = list_files(path, &mut BTreeSet::new())?;
            let yaml = |f: &PathBuf| has_suffix(f, ".yaml") || has_suffix(f, ".yml");
            let rego = |f: &PathBuf| has_suffix(f, ".rego");
            // The folder is a configuration if its shallowest file is YAML, because Rego lies beside or below that.
            let shallowest =
                files.iter().filter(|f| yaml(f) || rego(f)).min_by_key(|f| (f.components().count(), rego(f)));
            if shallowest.is_none_or(yaml) {
                let loaded = tidegate_config::load_dir(path)
                    .map_err(|diagnostics| input_error(&name, diagnostics, "fix the configuration"))?;
                let policy = Self::of(&name, loaded.policy)?;
                return Ok(Self { fleet: Some(loaded.fleet), tests: loaded.policy_tests, ..policy });
            }
            files.retain(rego);
        } else {
            let policy = name.strip_suffix("_test.rego").map(|stem| format!("{stem}.rego"));
            let sibling = policy.or_else(|| name.strip_suffix(".rego").map(|stem| format!("{stem}_test.rego")));
            files.extend(sibling.map(PathBuf::from).filter(|f| f.exists()));
        }
        let mut texts = Vec::new();
        let mut tests = Vec::new();
        let root = if path.is_dir() { path } else { path.parent().unwrap_or(path) };
        for file in files {
            let text = tidegate_process::text::read(&file).map_err(|e| read_error(&file, e))?;
            let kind = if has_suffix(&file, "_test.rego") { &mut tests } else { &mut texts };
            kind.push((file.strip_prefix(root).unwrap_or(&file).to_string_lossy().into_owned(), text));
        }
        Ok(Self { tests, ..Self::of(&name, texts)? })
    }

    /// Runs its `test_*` rules.
    pub fn test(&self) -> Result<Vec<TestOutcome>, BacktestError> {
        run_tests(&self.bundle, &self.tests).map_err(|e| BacktestError::Policy(format!("{}: {e}", self.name)))
    }

    /// Evaluates the policy for a fleet. Results are cached by input hash, so `decisions` holds only those evaluated by
    /// this call.
    pub fn evaluate(&self, fleet: &Fleet) -> Result<MaskOutcome, BacktestError> {
        let outcome = self.bundle.mask(fleet, None);
        let Some(e) = outcome.errors.first() else { return Ok(outcome) };
        let name = &self.name;
        let kind = e.kind.as_str();
        Err(BacktestError::Policy(format!("{name}: {} to {} ({kind}): {}", e.class, e.country, e.message)))
    }
}

/// All non-hidden files under a folder. `seen` prevents symlink loops.
fn list_files(folder: &Path, seen: &mut BTreeSet<PathBuf>) -> Result<Vec<PathBuf>, BacktestError> {
    let read_error = |e| input_error(folder.display(), e, "make it readable");
    let mut files = Vec::new();
    let is_first_visit = seen.insert(folder.canonicalize().map_err(read_error)?);
    if is_first_visit {
        let entries = folder.read_dir().map_err(read_error)?.flatten();
        let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        let sorted_paths: BTreeSet<PathBuf> = visible.map(|entry| entry.path()).collect();
        for path in sorted_paths {
            files.extend(if path.is_dir() { list_files(&path, seen)? } else { vec![path] });
        }
    }
    Ok(files)
}
