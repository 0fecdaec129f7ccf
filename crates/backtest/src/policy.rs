//! A policy as the command line names it: a Rego file, a folder of them, or a configuration.

use crate::{Error, wrong};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_domain::Fleet;
use tidegate_policy::{Bundle, MaskOutcome, TestOutcome, run_tests};

/// Paths and texts.
type Texts = Vec<(String, String)>;

/// Compiled Rego.
#[derive(Debug, Clone)]
pub struct Policy {
    /// For reports.
    pub name: String,
    /// That of the configuration which it came with.
    pub fleet: Option<Fleet>,
    pub(crate) bundle: Arc<Bundle>,
    pub(crate) texts: Texts,
    tests: Texts,
}

impl Policy {
    /// Of Rego texts, given as (path, text).
    ///
    /// # Errors
    /// They do not compile.
    pub fn of(name: &str, texts: Texts) -> Result<Self, Error> {
        let bundle = Bundle::compile(texts.clone()).map_err(|e| Error::Policy(format!("{name}: {e}")))?;
        Ok(Self { name: name.to_owned(), fleet: None, bundle: Arc::new(bundle), texts, tests: Vec::new() })
    }

    /// The one that a fleet has which names none.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn shipped() -> Result<Self, Error> {
        Self::of("the shipped policy", vec![("residency.rego".to_owned(), tidegate_config::DEFAULT_POLICY.to_owned())])
    }

    /// `X.rego`, with `X_test.rego` where that stands beside it; a folder of such files; or a configuration directory.
    ///
    /// # Errors
    /// It cannot be read, is a faulty configuration, or does not compile.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let name = path.display().to_string();
        let unread =
            |at: &Path, e| wrong(at.display(), e, "name a Rego file, a folder of them, or a configuration directory");
        let ends = |file: &PathBuf, end: &str| file.to_string_lossy().ends_with(end);
        let mut files = vec![path.to_owned()];
        if path.is_dir() {
            files = path.read_dir().map_err(|e| unread(path, e))?.flatten().map(|entry| entry.path()).collect();
            if files.iter().any(|f| ends(f, ".yaml") || ends(f, ".yml")) || !files.iter().any(|f| ends(f, ".rego")) {
                let loaded =
                    tidegate_config::load_dir(path).map_err(|faults| wrong(&name, faults, "mend the configuration"))?;
                return Ok(Self {
                    fleet: Some(loaded.fleet),
                    tests: loaded.policy_tests,
                    ..Self::of(&name, loaded.policy)?
                });
            }
            files.retain(|f| ends(f, ".rego"));
        } else {
            files.extend(
                name.strip_suffix(".rego")
                    .map(|stem| PathBuf::from(format!("{stem}_test.rego")))
                    .filter(|f| f.exists()),
            );
        }
        let (mut texts, mut tests) = (Vec::new(), Vec::new());
        for file in files {
            let text = std::fs::read_to_string(&file).map_err(|e| unread(&file, e))?;
            let kind = if ends(&file, "_test.rego") { &mut tests } else { &mut texts };
            kind.push((file.file_name().unwrap_or_default().to_string_lossy().into_owned(), text));
        }
        Ok(Self { tests, ..Self::of(&name, texts)? })
    }

    /// Runs its `test_*` rules.
    ///
    /// # Errors
    /// They do not compile.
    pub fn test(&self) -> Result<Vec<TestOutcome>, Error> {
        run_tests(&self.bundle, &self.tests).map_err(|e| Error::Policy(format!("{}: {e}", self.name)))
    }

    /// Its answers for a fleet. They are kept by the question's hash: `decisions` has only those that were evaluated now.
    ///
    /// # Errors
    /// It fails on a question: a server would refuse it too.
    pub fn ask(&self, fleet: &Fleet) -> Result<MaskOutcome, Error> {
        let outcome = self.bundle.mask(fleet, None);
        match outcome.faults.first() {
            Some(f) => {
                Err(Error::Policy(format!("{}: {} to {} ({}): {}", self.name, f.class, f.place, f.kind.word(), f.what)))
            }
            None => Ok(outcome),
        }
    }
}
