//! Builds tests and the programs that they start, with or without lints.

use crate::shell::command;
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The package that gives a partial build the third-party features of the whole workspace.
pub(crate) const FEATURES_PACKAGE: &str = "tidegate-features";
/// Turns on the code that only slow suites, scenarios and benchmarks use.
pub(crate) const SLOW: &str = "--features=tidegate-benches/slow,tidegate-e2e/slow";

/// The compiler of the workspace's own crates. Both share the compiled third-party crates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compiler {
    Rustc,
    /// Lints while it compiles. A separate `cargo clippy` would check every crate and dependency a second time.
    Clippy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TargetKind {
    Library,
    Program,
    Test,
    Benchmark,
}

impl TargetKind {
    pub(crate) fn from_cargo(kind: &str) -> Result<Self> {
        match kind {
            "lib" => Ok(Self::Library),
            "bin" => Ok(Self::Program),
            "test" => Ok(Self::Test),
            "bench" => Ok(Self::Benchmark),
            other => bail!("tests in a target of the kind `{other}` are not supported"),
        }
    }
}

/// A Cargo target with tests. Each is one executable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) package: String,
    pub(crate) kind: TargetKind,
    pub(crate) name: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Every program and test executable.
    Workspace,
    Only {
        tests: BTreeSet<Target>,
        programs: BTreeSet<&'static str>,
    },
}

#[derive(Debug)]
pub(crate) struct BuildPlan {
    pub(crate) compiler: Compiler,
    pub(crate) scope: Scope,
    /// Whether the feature `slow` is needed. Clippy always has it.
    pub(crate) slow: bool,
}

impl BuildPlan {
    /// Cargo or one of its plugins. Every call has the same features and compiler, because a change causes a rebuild.
    pub(crate) fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut cargo = command(program, args);
        if self.compiler == Compiler::Clippy {
            // The further features add code that must be linted too, such as the entry points of fuzz targets.
            cargo.arg("--all-features").env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        }
        cargo
    }

    /// The flags that select every package.
    pub(crate) fn workspace(&self) -> Vec<String> {
        let mut flags = vec!["--workspace".to_owned()];
        if self.slow {
            flags.push(SLOW.to_owned());
        }
        flags
    }

    /// The flags that select the test executables, for one or two calls of `cargo test` or nextest.
    ///
    /// `--lib` cannot name a library, so those are selected by package, apart from the other targets.
    pub(crate) fn test_selections(&self) -> Vec<Vec<String>> {
        let Scope::Only { tests, .. } = &self.scope else { return vec![self.workspace()] };
        let mut libraries = Vec::new();
        let mut others = Vec::new();
        for target in tests {
            match target.kind {
                TargetKind::Library => libraries.push(format!("--package={}", target.package)),
                TargetKind::Program => others.push(format!("--bin={}", target.name)),
                TargetKind::Test => others.push(format!("--test={}", target.name)),
                TargetKind::Benchmark => others.push(format!("--bench={}", target.name)),
            }
        }
        if !libraries.is_empty() {
            libraries.extend([format!("--package={FEATURES_PACKAGE}"), "--lib".to_owned()]);
        }
        if !others.is_empty() {
            others.extend(self.workspace());
        }
        [libraries, others].into_iter().filter(|flags| !flags.is_empty()).collect()
    }

    /// Builds the tests and programs. Clippy fails on any warning, and builds the whole workspace with its benchmarks.
    pub(crate) fn build(&self) -> Result<Build> {
        let mut build = Build::default();
        for mut cargo in self.build_commands() {
            cargo.arg("--message-format=json").stdout(Stdio::piped());
            let mut child = cargo.spawn().context("`cargo` could not be started")?;
            let messages = child.stdout.take().context("`cargo` has no output")?;
            let reading = build.read(BufReader::new(messages));
            ensure!(child.wait()?.success(), "the workspace does not build");
            reading?;
        }
        let is_clean = self.compiler == Compiler::Rustc || build.diagnostics.is_empty();
        ensure!(is_clean, "the lints failed: fix the warnings above");
        Ok(build)
    }

    fn build_commands(&self) -> Vec<Command> {
        let Scope::Only { tests, programs } = &self.scope else {
            let mut cargo = self.command("cargo", &["build", "--bins", "--tests"]);
            cargo.args(self.workspace());
            if self.compiler == Compiler::Rustc {
                return vec![cargo];
            }
            cargo.arg("--all-targets");
            return vec![without_slow_code(), cargo];
        };
        let mut commands = Vec::new();
        if !programs.is_empty() {
            let mut cargo = self.command("cargo", &["build"]);
            cargo.args(self.workspace());
            cargo.args(programs.iter().map(|name| format!("--bin={name}")));
            // Naming these here too lets them compile beside the programs.
            let integration_tests = tests.iter().filter(|target| target.kind == TargetKind::Test);
            cargo.args(integration_tests.map(|target| format!("--test={}", target.name)));
            commands.push(cargo);
        }
        for selection in self.test_selections() {
            let mut cargo = self.command("cargo", &["test", "--no-run"]);
            cargo.args(selection);
            commands.push(cargo);
        }
        commands
    }
}

/// Compiles the end-to-end tests as the default tier does, which shows if one of them needs slow code. It shares
/// everything below them with Clippy's full build.
fn without_slow_code() -> Command {
    let mut cargo = command("cargo", &["build", "--workspace", "--test=e2e", "--bin=tidegate-stage"]);
    cargo.arg(format!("--features={FEATURES_PACKAGE}/lint")).env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    cargo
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
    fn read(&mut self, messages: impl BufRead) -> Result<()> {
        for line in messages.lines() {
            // A procedural macro can print other lines between the messages.
            let Ok(message) = serde_json::from_str::<Value>(&line?) else { continue };
            // A library and its unit tests give the same diagnostics.
            if let Some(text) = message["message"]["rendered"].as_str()
                && self.diagnostics.insert(text.to_owned())
            {
                eprint!("{text}");
            }
            if message["package_id"].as_str().is_some_and(|id| id.starts_with("registry+")) {
                let files = message["filenames"].as_array().into_iter().flatten().chain([&message["out_dir"]]);
                self.third_party_files.extend(files.filter_map(Value::as_str).map(PathBuf::from));
            }
        }
        Ok(())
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
        let mut build = Build::default();
        build.read(messages.as_bytes()).unwrap();
        assert_eq!(build.third_party_files, ["out/libring-1.rlib", "build/ring-2/out"].map(PathBuf::from));
        assert_eq!(build.diagnostics.len(), 1);
    }
}
