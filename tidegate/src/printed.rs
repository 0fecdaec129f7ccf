//! Tests that every `tidegate` command shown in docs, alerts and hints parses, so that following a hint during an
//! incident never fails on a missing flag.

use crate::args::Cli;
use clap::{CommandFactory, Parser};
use std::path::{Path, PathBuf};

/// Files and directories to scan, relative to the repository root.
const SCANNED_PATHS: &[&str] = &[
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "docs",
    "deploy",
    "config/policy",
    "config/examples",
    "benches/src",
    "tidegate/src",
    "xds-server/src",
    "tests/harness/src",
    "tests/simulator/src",
    "crates",
];

fn files(path: &Path, into: &mut Vec<PathBuf>) {
    if path.is_file() {
        let wanted = ["md", "yml", "yaml", "service", "rs"];
        let wanted = path.extension().is_some_and(|e| wanted.iter().any(|w| e == *w));
        // Commands in tests are not hints.
        let tests = ["tests.rs", "alerts_test.yml", "cost_alerts_test.yml", "printed.rs"];
        if wanted && !tests.iter().any(|name| path.ends_with(name)) {
            into.push(path.to_owned());
        }
        return;
    }
    for entry in std::fs::read_dir(path).unwrap_or_else(|e| panic!("{}: {e}", path.display())) {
        let path = entry.expect("an entry").path();
        if !path.ends_with("tests") && !path.ends_with("target") {
            files(&path, into);
        }
    }
}

/// Extracts the commands in a file from code block lines and backtick spans.
fn commands(path: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut prose = String::new();
    let mut fenced = false;
    let rust = path.extension().is_some_and(|e| e == "rs");
    for line in text.lines() {
        let trimmed = line.trim_start();
        if trimmed.starts_with("```") {
            fenced = !fenced;
        } else if trimmed.contains("[OPTIONS]") {
            // A line of usage is a pattern, not a command.
        } else if fenced {
            found.extend(trimmed.trim_start_matches("$ ").strip_prefix("tidegate ").map(str::to_owned));
        } else if !(rust && trimmed.starts_with("//")) {
            // A span may wrap within a paragraph, but not across paragraphs or lines of code.
            prose.push_str(trimmed.trim_end());
            prose.push_str(if rust || trimmed.is_empty() { "\n" } else { " " });
        }
    }
    for paragraph in prose.lines() {
        let spans = paragraph.split('`').skip(1).step_by(2);
        found.extend(spans.filter_map(|s| s.strip_prefix("tidegate ")).map(str::to_owned));
    }
    found
}

/// Splits a command into arguments as a shell would, stopping at a comment, a pipe or another command.
pub(crate) fn words(command: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut open = false;
    // Hints inside string literals have escaped quotes.
    for c in command.replace("\\\"", "\"").chars() {
        match (quote, c) {
            (Some(q), c) if c == q => quote = None,
            (None, '"' | '\'') => {
                quote = Some(c);
                open = true;
            }
            (None, c) if c.is_whitespace() => {
                if open {
                    words.push(std::mem::take(&mut word));
                    open = false;
                }
            }
            (_, c) => {
                word.push(c);
                open = true;
            }
        }
    }
    if open {
        words.push(word);
    }
    let end = words.iter().position(|w| w.starts_with('#') && w.len() == 1 || [">", "|", "&&", "2>"].contains(&&**w));
    words.truncate(end.unwrap_or(words.len()));
    words
}

/// Expands `pause|resume` into one command per alternative.
fn alternatives(words: &[String]) -> Vec<Vec<String>> {
    let Some(at) = words.iter().position(|w| w.contains('|')) else { return vec![words.to_vec()] };
    words[at].split('|').map(|choice| [&words[..at], &[choice.to_owned()], &words[at + 1..]].concat()).collect()
}

/// Whether the words only name a command, as prose does: `tidegate drain`, `tidegate config check`.
fn names_a_verb(words: &[String]) -> bool {
    words.iter().try_fold(&Cli::command(), |tree, word| tree.find_subcommand(word)).is_some()
}

#[test]
fn every_documented_command_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut paths = Vec::new();
    SCANNED_PATHS.iter().for_each(|relative| files(&root.join(relative), &mut paths));
    let mut count = 0;
    let mut bad = Vec::new();
    for path in paths {
        let text = std::fs::read_to_string(&path).expect("UTF-8");
        // Docs may just name a command. A hint or alert must be complete.
        let prose = path.extension().is_some_and(|e| e == "md");
        for command in commands(&path, &text) {
            for words in alternatives(&words(&command)) {
                count += 1;
                if let Err(error) = Cli::try_parse_from(std::iter::once("tidegate".to_owned()).chain(words.clone()))
                    // Help output is not an error.
                    && error.use_stderr()
                    && !(prose && names_a_verb(&words))
                {
                    let why = error.to_string().lines().take(2).collect::<Vec<_>>().join(" ");
                    bad.push(format!("{}: `tidegate {command}`: {why}", path.display()));
                }
            }
        }
    }
    assert!(bad.is_empty(), "{}", bad.join("\n"));
    assert!(count > 80, "only {count} commands were found: is the extraction broken?");
}

#[test]
fn commands_are_read_as_a_shell_reads_them() {
    assert_eq!(words("drain aws --reason \\\"a b\\\"   # why"), ["drain", "aws", "--reason", "a b"]);
    assert_eq!(words("bootstrap envoy > file"), ["bootstrap", "envoy"]);
    assert_eq!(alternatives(&words("ramp pause|abort --reason x")).len(), 2);
    let page = "see `tidegate status\n-w`.\n\n```sh\ntidegate drains   # now\n```\n";
    assert_eq!(commands(Path::new("a.md"), page), ["drains   # now", "status -w"]);
    assert!(names_a_verb(&words("config check")) && !names_a_verb(&words("automation resume")));
}
