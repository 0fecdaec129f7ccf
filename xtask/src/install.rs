//! `cargo xtask install`: builds optimised programs together, and copies them to where `cargo install` would put them.
//!
//! `cargo install` resolves the features of each program by itself, and so compiles most dependencies once per program.
//! One build of all of them compiles each dependency once.

use crate::package::PROGRAMS;
use crate::run::target_dir;
use crate::setup;
use crate::shell::{root, run};
use anyhow::{Context, Result};
use clap::builder::PossibleValuesParser;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const TUTORIAL_PROGRAMS: [&str; 4] = ["tidegate", "xds-server", "health-prober", "edge-proxy"];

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

    setup::debian_packages(&["build-essential", "cmake"], false)?;
    let mut build = vec!["build", "--release", "--locked"];
    let programs: BTreeSet<&str> = options.programs.iter().map(String::as_str).collect();
    for program in &programs {
        build.extend(["--package", program]);
    }
    run("cargo", &build).context("the programs do not build")?;

    copy_programs(&programs, &root().join(target_dir()).join("release"), &bin)?;
    println!("installed in {}: {}", bin.display(), Vec::from_iter(programs).join(", "));
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|dir| dir == bin) {
        println!("that directory is not on your PATH: add it to run the programs by name");
    }
    Ok(())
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
fn copy_programs(programs: &BTreeSet<&str>, from: &Path, to: &Path) -> Result<()> {
    let copied = programs.iter().try_for_each(|program| {
        let copy = fs::copy(from.join(program), staging_path(to, program));
        copy.map(drop).with_context(|| format!("cannot copy {program} to {}; nothing was installed", to.display()))
    });
    if copied.is_err() {
        for program in programs {
            let _ = fs::remove_file(staging_path(to, program));
        }
        return copied;
    }
    for program in programs {
        fs::rename(staging_path(to, program), to.join(program)).with_context(|| format!("cannot replace {program}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_replaced_together_or_not_at_all() {
        let built = tempfile::tempdir().unwrap();
        let bin = tempfile::tempdir().unwrap();
        let programs = BTreeSet::from(["a", "b"]);
        let installed = || fs::read_to_string(bin.path().join("a")).unwrap();
        fs::write(bin.path().join("a"), "old").unwrap();
        fs::write(built.path().join("a"), "new").unwrap();

        let error = copy_programs(&programs, built.path(), bin.path()).unwrap_err();
        assert!(error.to_string().contains("cannot copy b"), "{error}");
        assert_eq!((installed().as_str(), fs::read_dir(bin.path()).unwrap().count()), ("old", 1));

        fs::write(built.path().join("b"), "new").unwrap();
        copy_programs(&programs, built.path(), bin.path()).unwrap();
        assert_eq!((installed().as_str(), fs::read_dir(bin.path()).unwrap().count()), ("new", 2));
    }
}
