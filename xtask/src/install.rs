//! `cargo xtask install`: builds optimised programs together, and copies them to `~/.cargo/bin`.
//!
//! `cargo install` resolves the features of each program by itself, and so compiles most dependencies once per program.
//! One build of all of them compiles each dependency once. Only `edge-proxy` is built apart, with link-time
//! optimisation. Packages and benchmarks get their programs from here too.
//!
//! Cargo does not record what `xtask` installs, so remove those programs by deleting them, or replace them with
//! `cargo install --force`. The programs need no files from the checkout.
//!
//! `PROGRAM --write-manual ~/.local/share` writes man pages and completions. For zsh, add
//! `~/.local/share/zsh/vendor-completions` to `fpath`.

use crate::programs::PROGRAMS;
use crate::run::target_dir;
use crate::setup;
use crate::shell::{command, root};
use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

pub(crate) const TUTORIAL_PROGRAMS: [&str; 4] = ["tidegate", "xds-server", "health-prober", "edge-proxy"];
/// The harness of the benchmarks. It is the only program here that is not named like its package.
pub(crate) const STAGE: &str = "tidegate-stage";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The programs to install. The tutorial needs the default ones.
    #[arg(value_parser = PossibleValuesParser::new(PROGRAMS), default_values = TUTORIAL_PROGRAMS)]
    programs: Vec<String>,
    /// Install into DIR/bin. Defaults to Cargo's home, usually ~/.cargo.
    #[arg(long, value_name = "DIR", env = "CARGO_INSTALL_ROOT")]
    root: Option<PathBuf>,
}

pub(crate) fn install(options: &Options) -> Result<()> {
    let prefix = match &options.root {
        Some(dir) => std::path::absolute(dir)?,
        None => cargo_home()?,
    };
    // The build takes many minutes, so a directory that cannot be written is reported first.
    let bin = prefix.join("bin");
    check_writable(&bin).with_context(|| format!("cannot write to {}: choose another --root", bin.display()))?;

    let programs = build_optimised(&options.programs)?;
    copy_programs(&programs, &bin)?;
    println!("installed in {}: {}", bin.display(), Vec::from_iter(programs.into_keys()).join(", "));
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|dir| dir == bin) {
        println!("that directory is not on your PATH: add it to run the programs by name");
    }
    Ok(())
}

/// Builds optimised programs, and returns a directory with all of them, where they can find each other.
///
/// It is not one of Cargo's directories. The programs there are hard links into its cache, and a build replaces them.
pub(crate) fn optimised_dir(programs: &[&str]) -> Result<PathBuf> {
    let files = build_optimised(programs)?;
    let dir = root().join(target_dir()).join("optimised");
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    copy_programs(&files, &dir)?;
    Ok(dir)
}

fn build_optimised(programs: &[impl AsRef<str>]) -> Result<BTreeMap<String, PathBuf>> {
    setup::compilers()?;
    let mut files = BTreeMap::new();
    for (profile, programs) in by_profile(programs) {
        files.extend(build(profile, &programs)?);
    }
    Ok(files)
}

/// Groups programs by the Cargo profile that they are shipped with.
fn by_profile(programs: &[impl AsRef<str>]) -> BTreeMap<&'static str, Vec<&str>> {
    let mut groups: BTreeMap<&'static str, Vec<&str>> = BTreeMap::new();
    for program in programs {
        let program = program.as_ref();
        let profile = if program == "edge-proxy" { "edge" } else { "release" };
        groups.entry(profile).or_default().push(program);
    }
    groups
}

/// Builds the programs, and returns the file of each. Cargo reports the files, because its configuration can move them.
pub(crate) fn build(profile: &str, programs: &[impl AsRef<str>]) -> Result<BTreeMap<String, PathBuf>> {
    let mut cargo =
        command("cargo", &["build", "--profile", profile, "--locked", "--message-format=json-render-diagnostics"]);
    for program in programs {
        match program.as_ref() {
            STAGE => cargo.args(["--package", "tidegate-benches", "--features=tidegate-benches/slow"]),
            package => cargo.args(["--package", package]),
        };
    }
    let built = cargo.stderr(Stdio::inherit()).output().context("`cargo` could not be started")?;
    ensure!(built.status.success(), "the programs do not build");
    let mut files = BTreeMap::new();
    for message in serde_json::Deserializer::from_slice(&built.stdout).into_iter::<Value>() {
        let message = message?;
        if let Some(name) = message["target"]["name"].as_str()
            && let Some(file) = message["executable"].as_str()
        {
            files.insert(name.to_owned(), PathBuf::from(file));
        }
    }
    for program in programs.iter().map(AsRef::as_ref) {
        ensure!(files.contains_key(program), "cargo did not build {program}");
    }
    Ok(files)
}

fn cargo_home() -> Result<PathBuf> {
    if let Some(home) = std::env::var_os("CARGO_HOME") {
        return Ok(home.into());
    }
    let home = std::env::home_dir().context("you have no home directory: name another one with --root")?;
    Ok(home.join(".cargo"))
}

fn check_writable(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    let probe = staging_path(dir, "tidegate");
    fs::write(&probe, "")?;
    fs::remove_file(probe)
}

fn staging_path(dir: &Path, program: &str) -> PathBuf {
    dir.join(format!(".{program}.installing"))
}

/// Copies all programs beside their final names before it renames any. A full disk then leaves the old versions in place,
/// and a program that is running can be replaced.
fn copy_programs(programs: &BTreeMap<String, PathBuf>, to: &Path) -> Result<()> {
    let copied = programs.iter().try_for_each(|(program, file)| {
        let copy = fs::copy(file, staging_path(to, program));
        copy.map(drop).with_context(|| format!("cannot copy {program} to {}; nothing was installed", to.display()))
    });
    if copied.is_err() {
        for program in programs.keys() {
            let _ = fs::remove_file(staging_path(to, program));
        }
        return copied;
    }
    for program in programs.keys() {
        fs::rename(staging_path(to, program), to.join(program)).with_context(|| format!("cannot replace {program}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_program_is_built_once_and_no_build_is_empty() {
        let groups = by_profile(&["tidegate", "edge-proxy", "xds-server"]);
        assert_eq!(groups["edge"], ["edge-proxy"]);
        assert_eq!(groups["release"], ["tidegate", "xds-server"]);
        // Without a package, Cargo would build every default member of the workspace.
        assert_eq!(by_profile(&["edge-proxy"]).len(), 1);
    }

    #[test]
    fn programs_are_replaced_together_or_not_at_all() {
        let built = tempfile::tempdir().unwrap();
        let bin = tempfile::tempdir().unwrap();
        let programs = BTreeMap::from(["a", "b"].map(|name| (name.to_owned(), built.path().join(name))));
        let installed = || fs::read_to_string(bin.path().join("a")).unwrap();
        fs::write(bin.path().join("a"), "old").unwrap();
        fs::write(built.path().join("a"), "new").unwrap();

        let error = copy_programs(&programs, bin.path()).unwrap_err();
        assert!(error.to_string().contains("cannot copy b"), "{error}");
        assert_eq!((installed().as_str(), fs::read_dir(bin.path()).unwrap().count()), ("old", 1));

        fs::write(built.path().join("b"), "new").unwrap();
        copy_programs(&programs, bin.path()).unwrap();
        assert_eq!((installed().as_str(), fs::read_dir(bin.path()).unwrap().count()), ("new", 2));
    }
}
