//! Finds the tests in the source, so that only the executables with the selected ones are built.
//!
//! It reads lines as rustfmt lays them out, because parsing the whole workspace would take longer than a small build.
//! Every run checks that each compiled test was found.

use crate::build::{Target, TargetKind};
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Marks a module or test that the default tier does not compile.
pub(super) const SLOW_ATTRIBUTE: &str = r#"#[cfg(feature = "slow")]"#;

#[derive(Debug, Clone)]
pub(super) struct SourceTest {
    pub(super) target: Target,
    /// The path within its executable, such as `databases::failover::paused_primary_resumes_as_standby`.
    pub(super) name: String,
    pub(super) ignored: bool,
    /// Whether it is compiled only with the feature `slow`.
    pub(super) needs_slow: bool,
}

/// The tests of every package in the output of `cargo metadata --no-deps`.
pub(super) fn find(metadata: &Value) -> Result<Vec<SourceTest>> {
    let mut tests = Vec::new();
    for package in metadata["packages"].as_array().context("Cargo listed no packages")? {
        let targets = package["targets"].as_array().context("Cargo listed no targets")?;
        for listed in targets.iter().filter(|listed| listed["test"] == true) {
            let target = Target {
                package: text(&package["name"])?.to_owned(),
                kind: TargetKind::from_cargo(text(&listed["kind"][0])?)?,
                name: text(&listed["name"])?.to_owned(),
            };
            let required_features = listed["required-features"].as_array();
            let needs_slow = required_features.is_some_and(|features| features.iter().any(|name| name == "slow"));
            let file = Path::new(text(&listed["src_path"])?);
            let root = Module { prefix: String::new(), children: parent(file).to_owned(), needs_slow };
            Scanner { target: &target, tests: &mut tests }.scan_file(file, &root)?;
        }
    }
    Ok(tests)
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().context("Cargo's metadata lacks a name or path")
}

fn parent(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

#[derive(Debug, Clone)]
struct Module {
    /// Its path in the crate, followed by `::`. Empty for the root.
    prefix: String,
    /// The directory with the files of its submodules.
    children: std::path::PathBuf,
    needs_slow: bool,
}

impl Module {
    fn child(&self, name: &str, attributes: &Attributes) -> Self {
        Self {
            prefix: format!("{}{name}::", self.prefix),
            children: self.children.join(name),
            needs_slow: self.needs_slow || attributes.needs_slow,
        }
    }
}

/// A `mod NAME {` that is still open.
struct InlineModule {
    module: Module,
    /// The line that ends it: a brace at the same indentation.
    last_line: String,
}

/// The attributes since the previous function or module.
#[derive(Debug, Default)]
struct Attributes<'a> {
    is_test: bool,
    ignored: bool,
    needs_slow: bool,
    path: Option<&'a str>,
}

impl<'a> Attributes<'a> {
    fn add(&mut self, line: &'a str) {
        self.is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        self.ignored |= line.starts_with("#[ignore");
        self.needs_slow |= line == SLOW_ATTRIBUTE;
        if let Some(rest) = line.strip_prefix("#[path = \"") {
            self.path = rest.strip_suffix("\"]");
        }
    }
}

struct Scanner<'a> {
    target: &'a Target,
    tests: &'a mut Vec<SourceTest>,
}

impl Scanner<'_> {
    fn scan_file(&mut self, file: &Path, outermost: &Module) -> Result<()> {
        let source = fs::read_to_string(file).with_context(|| file.display().to_string())?;
        let mut open: Vec<InlineModule> = Vec::new();
        let mut attributes = Attributes::default();
        for line in source.lines() {
            let code = line.trim_start();
            if code.starts_with("#[") {
                attributes.add(code);
                continue;
            }
            if code.starts_with("//") {
                continue;
            }
            open.pop_if(|inline| inline.last_line == line);
            let module = open.last().map_or(outermost, |inline| &inline.module);
            let item = without_qualifiers(code);
            if let Some(signature) = item.strip_prefix("fn ") {
                self.add_function(signature, module, &attributes, &source);
            } else if let Some(name) = item.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(';')) {
                self.scan_submodule(file, module, name, &attributes)?;
            } else if let Some(name) = item.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(" {")) {
                let indentation = &line[..line.len() - code.len()];
                let module = module.child(name, &attributes);
                open.push(InlineModule { module, last_line: format!("{indentation}}}") });
            } else if let Some(name) = self_listed_test(item) {
                self.add(name, module, &attributes);
            } else if attributes.is_test {
                // An attribute of this test takes several lines.
                continue;
            }
            attributes = Attributes::default();
        }
        Ok(())
    }

    fn add_function(&mut self, signature: &str, module: &Module, attributes: &Attributes, source: &str) {
        let names: BTreeSet<&str> = if signature.starts_with('$') && source.contains("#[test]") {
            // A macro names this function, so any word of the file could be the name of a test.
            words(source).collect()
        } else if attributes.is_test {
            words(signature).take(1).collect()
        } else {
            return;
        };
        for name in names {
            self.add(name, module, attributes);
        }
    }

    fn add(&mut self, name: &str, module: &Module, attributes: &Attributes) {
        self.tests.push(SourceTest {
            target: self.target.clone(),
            name: format!("{}{name}", module.prefix),
            ignored: attributes.ignored,
            needs_slow: module.needs_slow || attributes.needs_slow,
        });
    }

    fn scan_submodule(&mut self, file: &Path, module: &Module, name: &str, attributes: &Attributes) -> Result<()> {
        let mut child = module.child(name, attributes);
        if let Some(path) = attributes.path {
            let named = parent(file).join(path);
            parent(&named).clone_into(&mut child.children);
            return self.scan_file(&named, &child);
        }
        // If neither exists, the line is in a string, or the compiler will report it.
        let candidates = [child.children.with_extension("rs"), child.children.join("mod.rs")];
        match candidates.iter().find(|candidate| candidate.is_file()) {
            Some(found) => self.scan_file(found, &child),
            None => Ok(()),
        }
    }
}

/// An executable without Rust's test harness prints the names of its tests by itself.
fn self_listed_test(code: &str) -> Option<&str> {
    code.strip_prefix("println!(\"")?.strip_suffix(": test\");")
}

fn without_qualifiers(code: &str) -> &str {
    let after_visibility = match code.split_once(' ') {
        Some((first, rest)) if first == "pub" || first.starts_with("pub(") => rest,
        _ => code,
    };
    after_visibility.strip_prefix("async ").unwrap_or(after_visibility)
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The tests of a library with these files. A `|` starts a new line, so that this file holds no test's layout.
    fn tests_in(files: &[(&str, &str)]) -> Vec<SourceTest> {
        let dir = tempfile::tempdir().unwrap();
        for (name, source) in files {
            let file = dir.path().join(name);
            fs::create_dir_all(parent(&file)).unwrap();
            fs::write(file, source.replace('|', "\n")).unwrap();
        }
        let target = json!({"name": "l", "kind": ["lib"], "test": true, "src_path": dir.path().join("lib.rs")});
        find(&json!({"packages": [{"name": "p", "targets": [target]}]})).unwrap()
    }

    #[test]
    fn tests_get_the_paths_of_their_files_and_inline_modules() {
        let tests = tests_in(&[
            ("lib.rs", "pub(crate) mod a;|#[path = \"far/away.rs\"]|mod b;|fn helper() {}|#[test]|fn at_root() {}"),
            ("a.rs", "mod tests {|    #[tokio::test]|    async fn inline() {|    }|}|mod c;"),
            ("a/c/mod.rs", "#[test]|#[expect(|    x|)]|fn nested() {}"),
            ("far/away.rs", "#[test]|/// A comment.|fn moved() {}"),
        ]);
        let names: Vec<&str> = tests.iter().map(|test| test.name.as_str()).collect();
        assert_eq!(names, ["a::tests::inline", "a::c::nested", "b::moved", "at_root"]);
    }

    #[test]
    fn slow_attribute_covers_one_test_or_a_whole_module() {
        let root = format!("{SLOW_ATTRIBUTE}|mod a;|{SLOW_ATTRIBUTE}|#[test]|fn slow() {{}}|#[test]|fn quick() {{}}");
        let tests = tests_in(&[("lib.rs", &root), ("a.rs", "#[test]|fn inherited() {}")]);
        let marks: Vec<_> = tests.iter().map(|test| (test.name.as_str(), test.needs_slow)).collect();
        assert_eq!(marks, [("a::inherited", true), ("slow", true), ("quick", false)]);
    }

    #[test]
    fn test_that_its_executable_lists_is_found() {
        let tests = tests_in(&[("lib.rs", r#"fn main() {|    println!("listed: test");|}"#)]);
        assert_eq!(tests[0].name, "listed");
    }

    #[test]
    fn tests_that_a_macro_names_are_found() {
        let tests = tests_in(&[("lib.rs", "$(#[test]|fn $name() {})*|cases! { first, second }")]);
        assert!(tests.iter().any(|test| test.name == "second"));
    }
}
