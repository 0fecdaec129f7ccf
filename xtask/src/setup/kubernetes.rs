//! Installs Kubernetes from conda-forge, and a container runtime from Debian, under `target/tools`.

use super::{PYTHON, apt, unpack_debian};
use crate::shell::{run, succeeds, tools};
use anyhow::{Context, Result};
use std::fs;

const VERSION: &str = "1.34.3";
const PACKAGES: [&str; 3] = ["kubernetes-server", "kubernetes-node", "kubernetes-client"];
const RUNTIME_PACKAGES: [&str; 4] = ["containerd", "runc", "busybox-static", "containernetworking-plugins"];
/// Written last, so that an interrupted installation is repeated.
const MARKER: &str = "installed.txt";

const RATTLER: &str = "py-rattler==0.30.0";
const RATTLER_SCRIPT: &str = "\
import asyncio, sys
from rattler import VirtualPackage, install, solve
async def main(prefix, specs):
    records = await solve(['conda-forge'], specs, virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=prefix, show_progress=False)
asyncio.run(main(sys.argv[1], sys.argv[2:]))
";

/// Checks for the pinned version, and prints a line if it is missing.
pub(super) fn is_missing() -> bool {
    let missing = !fs::read_to_string(tools().join("kubernetes").join(MARKER)).is_ok_and(|found| found == VERSION);
    if missing {
        eprintln!("missing: Kubernetes {VERSION} (conda-forge): tests and the demo run real control planes");
    }
    missing
}

/// Checks for the container runtime, and prints a line if it is missing. Only root can run it, so only root needs it.
pub(super) fn runtime_is_missing() -> bool {
    let usable = succeeds("sh", &["-c", "[ $(id -u) = 0 ] && command -v apt-get"]);
    let missing = usable && !tools().join("container-runtime").join(MARKER).exists();
    if missing {
        eprintln!("missing: {} (Debian, unpacked only): `pods-move` runs real pods", RUNTIME_PACKAGES.join(", "));
    }
    missing
}

/// Uses micromamba if it is on PATH, and otherwise py-rattler from PyPI.
pub(super) fn install() -> Result<()> {
    let dir = tools().join("kubernetes");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    let prefix = dir.to_string_lossy();
    let specs = PACKAGES.map(|package| format!("{package}=={VERSION}"));
    let specs = specs.each_ref().map(String::as_str);
    let installed = if succeeds("micromamba", &["--version"]) {
        let create = ["create", "--yes", "--quiet", "--override-channels", "-c", "conda-forge", "--prefix", &prefix];
        run("micromamba", &[&create[..], &specs].concat())
    } else {
        with_rattler(&prefix, &specs)
    };
    installed.context("cannot install Kubernetes (is conda-forge reachable?)")?;
    Ok(fs::write(dir.join(MARKER), VERSION)?)
}

fn with_rattler(prefix: &str, specs: &[&str]) -> Result<()> {
    if !succeeds(PYTHON, &["-m", "pip", "--version"]) {
        eprintln!("missing: pip (Debian package python3-pip): installs the conda client py-rattler");
        apt(&["python3-pip"])?;
    }
    let dir = tools().join("py-rattler");
    let (library, script) = (dir.to_string_lossy(), dir.join("install_packages.py"));
    run(PYTHON, &["-m", "pip", "install", "--quiet", "--upgrade", "--target", &library, RATTLER])?;
    // Python imports from the script's own directory.
    fs::write(&script, RATTLER_SCRIPT)?;
    run(PYTHON, &[&[&*script.to_string_lossy(), prefix], specs].concat())?;
    Ok(fs::remove_dir_all(&dir)?)
}

pub(super) fn install_runtime() -> Result<()> {
    let dir = tools().join("container-runtime");
    for package in unpack_debian(&RUNTIME_PACKAGES, &dir)? {
        fs::remove_file(package)?;
    }
    Ok(fs::write(dir.join(MARKER), RUNTIME_PACKAGES.join("\n"))?)
}
