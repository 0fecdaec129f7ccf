//! Checks the fuzz targets without building them, since their separate workspace takes longer to build than all other
//! checks. Each target must be a single call into a crate, be listed in the manifest, and have a corpus.

use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::path::Path;

const BEGINS: &str = "#![no_main] ";
const CALLS: &str = "libfuzzer_sys::fuzz_target!(|data: &[u8]| { ";
const ENDS: &str = "(data); });";

pub(super) fn check(root: &Path, violations: &mut Vec<String>) -> Result<()> {
    let fuzz = root.join("fuzz");
    let manifest: toml::Table = read(&fuzz.join("Cargo.toml"))?.parse().context("fuzz/Cargo.toml")?;
    let targets = names(&fuzz.join("fuzz_targets"))?;
    compare(&manifest, &targets, &names(&fuzz.join("corpus"))?, violations);
    for target in &targets {
        let text = read(&fuzz.join("fuzz_targets").join(format!("{target}.rs")))?;
        let called = entry_point(&text, &manifest).with_context(|| {
            format!(
                "fuzz/fuzz_targets/{target}.rs must be a single call of a crate's function: move the rest into that crate"
            )
        });
        let found = called.and_then(|(file, function)| {
            let there = read(&fuzz.join(&file))?.contains(&format!(" fn {function}("));
            if there { Ok(()) } else { Err(anyhow::anyhow!("fuzz target {target}: no `{function}` in fuzz/{file}")) }
        });
        violations.extend(found.err().map(|error| format!("{error:#}")));
    }
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| path.display().to_string())
}

/// The file stems in a directory.
fn names(path: &Path) -> Result<BTreeSet<String>> {
    let all = std::fs::read_dir(path).with_context(|| path.display().to_string())?;
    let name = |entry: std::io::Result<std::fs::DirEntry>| {
        Ok(entry?.path().file_stem().unwrap_or_default().to_string_lossy().into_owned())
    };
    all.map(name).collect()
}

fn compare(
    manifest: &toml::Table,
    targets: &BTreeSet<String>,
    corpora: &BTreeSet<String>,
    violations: &mut Vec<String>,
) {
    let bins = manifest.get("bin").and_then(toml::Value::as_array).into_iter().flatten();
    let named: BTreeSet<&str> = bins.filter_map(|bin| bin.get("name")?.as_str()).collect();
    for target in targets {
        if !named.contains(target.as_str()) {
            violations.push(format!("fuzz target {target} is never built: name it as a [[bin]] in fuzz/Cargo.toml"));
        }
        if !corpora.contains(target) {
            violations.push(format!("fuzz target {target} has no fuzz/corpus/{target}: seed it with valid inputs"));
        }
    }
    violations.extend(corpora.difference(targets).map(|corpus| format!("fuzz/corpus/{corpus} belongs to no target")));
}

/// The file (relative to `fuzz`) and name of the function that a target calls.
fn entry_point(text: &str, manifest: &toml::Table) -> Option<(String, String)> {
    let code: Vec<&str> = text.lines().filter(|l| !l.starts_with("//")).flat_map(str::split_whitespace).collect();
    let code = code.join(" ");
    let (module, call) = code.strip_prefix(BEGINS)?.strip_suffix(ENDS)?.split_once(CALLS)?;
    let (path, function) = call.rsplit_once("::").filter(|_| !call.contains(|c: char| !is_path(c)))?;
    if path == "corpus" {
        // A file from the crate's tests, included by both.
        let file = module.strip_prefix("#[path = \"../")?.strip_suffix("\"] mod corpus; ")?;
        return Some((file.to_owned(), function.to_owned()));
    }
    let (dependency, modules) = path.split_once("::").filter(|_| module.is_empty())?;
    let dependencies = manifest.get("dependencies")?.as_table()?;
    let (_, dependency) = dependencies.iter().find(|(name, _)| name.replace('-', "_") == dependency)?;
    let folder = dependency.get("path")?.as_str()?;
    Some((format!("{folder}/src/{}.rs", modules.replace("::", "/")), function.to_owned()))
}

fn is_path(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | ':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> toml::Table {
        let text = "[dependencies]\na-room = { path = \"../a\" }\n[[bin]]\nname = \"a\"\n[[bin]]\nname = \"b\"\n";
        text.parse().expect("TOML")
    }

    #[test]
    fn target_without_manifest_entry_or_corpus_is_reported() {
        let set = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<BTreeSet<String>>();
        let check_targets = |targets: &[&str], corpora: &[&str]| {
            let mut violations = Vec::new();
            compare(&manifest(), &set(targets), &set(corpora), &mut violations);
            violations
        };
        assert_eq!(check_targets(&["a", "b"], &["a", "b"]), Vec::<String>::new());
        let all = check_targets(&["a", "c"], &["a", "b"]);
        assert_eq!(all.len(), 3, "{all:?}");
        for fragment in ["target c is never built", "no fuzz/corpus/c", "corpus/b belongs to no target"] {
            assert!(all.iter().any(|b| b.contains(fragment)), "{fragment}: {all:?}");
        }
    }

    #[test]
    fn entry_point_resolves_single_calls_only() {
        let text = |module: &str, body: &str| {
            format!(
                "//! What.\n#![no_main]\n\n{module}libfuzzer_sys::fuzz_target!(|data: &[u8]| {{\n    {body}\n}});\n"
            )
        };
        let found = |module: &str, body: &str| entry_point(&text(module, body), &manifest());
        let to = |file: &str, function: &str| Some((file.to_owned(), function.to_owned()));
        assert_eq!(found("", "a_room::inner::fuzzing::join(data);"), to("../a/src/inner/fuzzing.rs", "join"));
        let module = "#[path = \"../../a/tests/corpus/mod.rs\"]\nmod corpus;\n\n";
        assert_eq!(found(module, "corpus::check(data);"), to("../a/tests/corpus/mod.rs", "check"));
        for (module, body) in [
            ("", "b_room::fuzzing::join(data);"),
            ("", "let x = 1; a_room::fuzzing::join(data);"),
            ("use a_room::x;\n", "a_room::fuzzing::join(data);"),
            ("", "corpus::check(data);"),
        ] {
            assert_eq!(found(module, body), None, "{module}{body}");
        }
    }
}
