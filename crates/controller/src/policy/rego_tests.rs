//! Runs tests that are written in Rego: rules named `test_*`, each passing when it is true.

use crate::policy::bundle::{Bundle, PolicyError, RULE, compile_error, engine};
use regorus::Value;
use std::collections::BTreeSet;

/// The result of one Rego test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestOutcome {
    /// Path of the rule, `data.tidegate.residency_test.test_x`.
    pub name: String,
    pub passed: bool,
    /// The actual result on failure. Empty if the test passed.
    pub failure: String,
}

/// Runs every `test_*` rule of `tests`, given as (path, text), against `bundle`, sorted by name. Runs nothing if the
/// files fail bundle validation or two tests share a name.
pub fn run_tests(bundle: &Bundle, tests: &[(String, String)]) -> Result<Vec<TestOutcome>, PolicyError> {
    let mut files = bundle.files().to_vec();
    // A file that is both policy and test is already in the bundle.
    files.extend(tests.iter().filter(|t| !bundle.files().contains(t)).cloned());
    files.sort();
    let (mut engine, _) = engine(&files)?;
    let compiled = engine.compile_with_entrypoint(&RULE.into()).map_err(|e| compile_error(&e.to_string()))?;
    let is_test = |path: &&String| path.rsplit('.').next().is_some_and(|last| last.starts_with("test_"));
    let names: BTreeSet<String> = compiled.get_rules().keys().filter(is_test).cloned().collect();
    // Rego ORs rules of the same name, so a passing test would hide a failing one.
    let duplicate = names.iter().find_map(|name| {
        let definitions = compiled.get_rules().get(name)?;
        let second = definitions.get(1)?;
        Some((name, second.span()))
    });
    if let Some((name, again)) = duplicate {
        let message = format!("`{name}` is defined twice; give each test a name of its own");
        return Err(PolicyError::Compile { file: again.source.file().clone(), line: again.line as usize, message });
    }
    let run = |name: String| {
        let failure = match engine.eval_rule(name.clone()) {
            Ok(Value::Bool(true)) => String::new(),
            Ok(Value::Undefined) => "undefined: one of its expressions is not true".to_owned(),
            Ok(other) => format!("{other}, not true"),
            Err(error) => compile_error(&error.to_string()).to_string(),
        };
        TestOutcome { name, passed: failure.is_empty(), failure }
    };
    Ok(names.into_iter().map(run).collect())
}
