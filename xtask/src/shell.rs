//! Runs other programs, printing what is run; a failure names the command.

use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The repository's root.
pub(crate) fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.parent().map_or(here.clone(), PathBuf::from)
}

/// The directory where `setup` puts the tools that it does not install system-wide.
pub(crate) fn tools() -> PathBuf {
    root().join("target/tools")
}

/// Whether this is one of the variables cargo sets for the package it runs.
fn is_of_package(name: &str) -> bool {
    ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|of| name.starts_with(of))
}

/// A command that runs in the repository root with our tools first on its PATH.
pub(crate) fn command(program: &str, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    let path = std::env::var("PATH").unwrap_or_default();
    let tools = tools().display().to_string();
    // Node.js comes with its own `openssl` and `zstd`, which no other program should find.
    let node = if program == "npm" { format!("{tools}/node/bin:") } else { String::new() };
    let path = format!("{node}{tools}:{tools}/nextest/bin:{tools}/deny/bin:{tools}/helm/bin:{path}:/usr/sbin:/sbin");
    command.args(args).current_dir(root()).env("PATH", path);
    // Remove cargo's package variables. Some build scripts read them, which would force a rebuild on every
    // switch between `cargo build` and `cargo xtask`.
    let own = std::env::vars_os().map(|(name, _)| name);
    for name in own.filter(|name| is_of_package(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

/// Runs a program and fails if it does.
pub(crate) fn run(program: &str, args: &[&str]) -> Result<()> {
    run_with(program, args, &[])
}

/// Like `run`, with extra environment variables.
pub(crate) fn run_with(program: &str, args: &[&str], env: &[(&str, &str)]) -> Result<()> {
    run_command(command(program, args).envs(env.iter().copied()))
}

/// Like `run`, for a prepared command.
pub(crate) fn run_command(command: &mut Command) -> Result<()> {
    eprintln!("$ {}", line_of(command));
    let status = command.status().with_context(|| not_started(command))?;
    if !status.success() {
        bail!("`{}` failed: {status}", line_of(command));
    }
    Ok(())
}

fn line_of(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

fn not_started(command: &Command) -> String {
    format!("`{}` could not be started", command.get_program().display())
}

/// Whether the program runs and exits successfully. Prints nothing.
pub(crate) fn succeeds(program: &str, args: &[&str]) -> bool {
    command(program, args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Runs a program and returns its standard output.
pub(crate) fn output(program: &str, args: &[&str]) -> Result<String> {
    output_of(&mut command(program, args))
}

/// Like `output`, for a prepared command.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let out = command.output().with_context(|| not_started(command))?;
    if !out.status.success() {
        bail!("`{}` failed: {}", line_of(command), String::from_utf8_lossy(&out.stderr));
    }
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}
