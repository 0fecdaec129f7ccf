//! Installs Debian packages, or only unpacks them.

use crate::shell::{command, output, run, succeeds};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;

pub(super) fn is_root() -> bool {
    output("id", &["-u"]).is_ok_and(|id| id.trim() == "0")
}

pub(super) fn has_apt() -> bool {
    succeeds("apt-get", &["--version"])
}

/// Installs tools and libraries. Use [`unpack`] for a server, because installing its package enables a system service.
pub(super) fn install(packages: &[&str]) -> Result<()> {
    let names = packages.join(" ");
    ensure!(has_apt(), "apt-get is not here: install these with your system's own package manager: {names}");
    let install = [&["install", "-y", "-qq", "--no-install-recommends"], packages].concat();
    let installed = update_lists().and_then(|()| apt_get_as_root(&install));
    installed.with_context(|| {
        format!("cannot install what is missing: have root run `apt-get install {names}`, and try again")
    })
}

fn update_lists() -> Result<()> {
    apt_get_as_root(&["update", "-qq"])
}

fn apt_get_as_root(args: &[&str]) -> Result<()> {
    run_as_root("env", &[&["DEBIAN_FRONTEND=noninteractive", "apt-get"], args].concat())
}

pub(super) fn run_as_root(program: &str, args: &[&str]) -> Result<()> {
    if is_root() { run(program, args) } else { run("sudo", &[&[program], args].concat()) }
}

/// The packages that `package` depends on directly.
pub(super) fn dependencies(package: &str) -> Result<Vec<String>> {
    let query = ["LC_ALL=C", "apt-cache", "depends", "--important", package];
    let listed = match output("env", &query) {
        Ok(listed) if listed.contains("Depends: ") => listed,
        // A new machine has no package lists yet.
        Ok(_) | Err(_) => update_lists().and_then(|()| output("env", &query))?,
    };
    Ok(listed.lines().filter_map(|line| line.trim().strip_prefix("Depends: ")).map(str::to_owned).collect())
}

/// Installs the libraries that the programs of `packages` need when they are only unpacked.
pub(super) fn install_libraries_of(packages: &[&str]) -> Result<()> {
    let mut missing = Vec::new();
    for package in packages {
        missing.extend(dependencies(package)?);
    }
    // Installing a library that is already there would upgrade it.
    missing.retain(|name| (name.starts_with("lib") || name == "tzdata") && !is_installed(name));
    if missing.is_empty() {
        return Ok(());
    }
    install(&missing.iter().map(String::as_str).collect::<Vec<_>>())
}

/// dpkg also lists a package that was removed but not purged.
fn is_installed(package: &str) -> bool {
    let states = output("dpkg-query", &["--show", "--showformat=${db:Status-Status}\n", package]);
    states.is_ok_and(|states| states.lines().any(|state| state == "installed"))
}

/// Unpacks packages into `dir` without installing them, so that no service starts. Returns the package files.
pub(super) fn unpack(packages: &[&str], dir: &Path) -> Result<Vec<String>> {
    fs::create_dir_all(dir)?;
    // The package lists may be missing, or name a version that the mirror no longer has.
    if download(packages, dir).is_err() {
        let downloaded = update_lists().and_then(|()| download(packages, dir));
        downloaded.with_context(|| format!("cannot download the Debian packages {}", packages.join(" ")))?;
    }
    let files = fs::read_dir(dir)?.filter_map(|e| e.ok().map(|e| e.path()));
    let files = files.filter(|p| p.extension().is_some_and(|e| e == "deb"));
    let mut files: Vec<String> = files.map(|p| p.to_string_lossy().into_owned()).collect();
    files.sort();
    for file in &files {
        run("dpkg-deb", &["--extract", file, &dir.to_string_lossy()])?;
    }
    Ok(files)
}

fn download(packages: &[&str], dir: &Path) -> Result<()> {
    let result = command("apt-get", &["download", "-qq"]).args(packages).current_dir(dir).output()?;
    ensure!(result.status.success(), "{}", String::from_utf8_lossy(&result.stderr).trim());
    Ok(())
}
