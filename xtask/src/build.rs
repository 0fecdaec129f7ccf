//! Builds the workspace for its tests, with or without lints.

use crate::run::ALL;
use crate::shell::command;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The compiler of the workspace's own crates. Both share the compiled third-party crates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compiler {
    Rustc,
    /// Lints while it compiles. A separate `cargo clippy` would check every crate and dependency a second time.
    Clippy,
}

impl Compiler {
    /// Cargo or one of its plugins, on the whole workspace. Other features or another compiler would cause a rebuild.
    pub(crate) fn command(self, program: &str, args: &[&str]) -> Command {
        let mut cargo = command(program, args);
        cargo.args(ALL);
        if self == Self::Clippy {
            // The further features only add entry points for fuzz targets, which must be linted too.
            cargo.arg("--all-features").env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        }
        cargo
    }

    /// Builds all programs and the tests of every tier. Clippy also builds the benchmarks, and fails on any warning.
    pub(crate) fn build(self) -> Result<Build> {
        let mut cargo = self.command("cargo", &["build", "--bins", "--tests", "--message-format=json"]);
        if self == Self::Clippy {
            cargo.arg("--all-targets");
        }
        let mut child = cargo.stdout(Stdio::piped()).spawn().context("`cargo` could not be started")?;
        let messages = child.stdout.take().context("`cargo` has no output")?;
        let build = Build::read(BufReader::new(messages));
        ensure!(child.wait()?.success(), "the workspace does not build");
        let build = build?;
        ensure!(self == Self::Rustc || build.diagnostics.is_empty(), "the lints failed: fix the warnings above");
        Ok(build)
    }
}

/// Cargo's report of a build. It repeats the files and warnings of crates that were already built.
#[derive(Debug, Default)]
pub(crate) struct Build {
    /// The files and output directories of crates from a registry.
    pub(crate) third_party_files: Vec<PathBuf>,
    diagnostics: BTreeSet<String>,
}

impl Build {
    /// Reads Cargo's JSON messages, and prints each diagnostic as it arrives.
    fn read(messages: impl BufRead) -> Result<Self> {
        let mut build = Self::default();
        for line in messages.lines() {
            // A procedural macro can print other lines between the messages.
            let Ok(message) = serde_json::from_str::<Value>(&line?) else { continue };
            // A library and its unit tests give the same diagnostics.
            if let Some(text) = message["message"]["rendered"].as_str()
                && build.diagnostics.insert(text.to_owned())
            {
                eprint!("{text}");
            }
            if message["package_id"].as_str().is_some_and(|id| id.starts_with("registry+")) {
                let files = message["filenames"].as_array().into_iter().flatten().chain([&message["out_dir"]]);
                build.third_party_files.extend(files.filter_map(Value::as_str).map(PathBuf::from));
            }
        }
        Ok(build)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_has_the_warnings_and_only_third_party_files() {
        let messages = r#"{"package_id":"registry+index#ring@1","filenames":["out/libring-1.rlib"]}
            {"package_id":"registry+index#ring@1","out_dir":"build/ring-2/out"}
            {"package_id":"path+file:///ours#1","filenames":["out/libours-3.rlib"]}
            {"package_id":"path+file:///ours#1","message":{"rendered":"unused variable"}}"#;
        let build = Build::read(messages.as_bytes()).unwrap();
        assert_eq!(build.third_party_files, ["out/libring-1.rlib", "build/ring-2/out"].map(PathBuf::from));
        assert_eq!(build.diagnostics.len(), 1);
    }
}
