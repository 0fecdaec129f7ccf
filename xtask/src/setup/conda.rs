//! Installs pinned programs from conda-forge under `target/tools`.

use super::{PYTHON, ensure_pip};
use crate::shell::{run, succeeds, tools};
use anyhow::{Context, Result};
use std::fs;

/// Written last, so that an interrupted installation is repeated.
const MARKER: &str = "installed.txt";

const RATTLER: &str = "py-rattler==0.30.2";
const RATTLER_SCRIPT: &str = "\
import asyncio, sys
from rattler import VirtualPackage, install, solve
async def main(prefix, specs):
    records = await solve(['conda-forge'], specs, virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=prefix, show_progress=False)
asyncio.run(main(sys.argv[1], sys.argv[2:]))
";

/// Packages of one version that are installed together in `target/tools/<name>`.
pub(super) struct Environment {
    name: &'static str,
    packages: &'static [&'static str],
    version: &'static str,
    purpose: &'static str,
}

pub(super) const KUBERNETES: Environment = Environment {
    name: "kubernetes",
    packages: &["kubernetes-server", "kubernetes-node", "kubernetes-client"],
    version: "1.34.3",
    purpose: "tests and the demo run real control planes",
};
pub(super) const MYSQL: Environment = Environment {
    name: "mysql",
    packages: &["mysql-server"],
    version: "9.6.0",
    purpose: "tests and the demo kill the primaries of real replication groups",
};
pub(super) const MYSQL_OLDEST: Environment = Environment {
    name: "mysql-8.4",
    packages: &["mysql-server", "mysql-client"],
    version: "8.4.2",
    purpose: "slow tests run the example on the oldest supported version, and upgrade from it",
};
pub(super) const POSTGRESQL: Environment = Environment {
    name: "postgresql",
    packages: &["postgresql"],
    version: "18.6",
    purpose: "tests run the newest supported version beside Debian's",
};
pub(super) const CONSUL: Environment = Environment {
    name: "consul",
    packages: &["consul"],
    version: "1.7.3",
    purpose: "tests use it as the global store",
};
pub(super) const SEAWEEDFS: Environment = Environment {
    name: "seaweedfs",
    packages: &["seaweedfs"],
    version: "4.18",
    purpose: "the volume scenarios keep backups in its S3 server",
};
pub(super) const TRAEFIK: Environment = Environment {
    name: "traefik",
    packages: &["traefik"],
    version: "3.7.1",
    purpose: "a slow test puts it in front of the proxies",
};
pub(super) const NGINX: Environment = Environment {
    name: "nginx-conda",
    packages: &["nginx"],
    version: "1.31.1",
    purpose: "`bench edge` compares with it, and a slow test signs in through it",
};
pub(super) const HELM: Environment =
    Environment { name: "helm", packages: &["kubernetes-helm"], version: "4.2.0", purpose: "tests install the charts" };
pub(super) const NODE: Environment = Environment {
    name: "node",
    packages: &["nodejs"],
    version: "26.10.0",
    purpose: "builds, checks and tests the web console",
};
pub(super) const PYTHON_FOR_APPS: Environment = Environment {
    name: "python",
    packages: &["python"],
    version: "3.15.1",
    purpose: "runs the applications that tests put behind the proxies",
};
pub(super) const NEXTEST: Environment =
    Environment { name: "nextest", packages: &["cargo-nextest"], version: "0.9.132", purpose: "runs the tests" };
pub(super) const DENY: Environment =
    Environment { name: "deny", packages: &["cargo-deny"], version: "0.19.0", purpose: "checks licences" };

impl Environment {
    /// Installs the pinned version if it is missing. Uses micromamba if it is on PATH, and otherwise py-rattler.
    pub(super) fn ensure(&self, dry_run: bool) -> Result<()> {
        let Self { name, packages, version, purpose } = self;
        let dir = tools().join(name);
        if fs::read_to_string(dir.join(MARKER)).is_ok_and(|found| found == *version) {
            return Ok(());
        }
        eprintln!("missing: {} {version} (conda-forge): {purpose}", packages.join(", "));
        if dry_run {
            return Ok(());
        }
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        let prefix = dir.to_string_lossy();
        let specs: Vec<String> = packages.iter().map(|package| format!("{package}=={version}")).collect();
        let specs: Vec<&str> = specs.iter().map(String::as_str).collect();
        let installed = if succeeds("micromamba", &["--version"]) {
            let create =
                ["create", "--yes", "--quiet", "--override-channels", "-c", "conda-forge", "--prefix", &prefix];
            run("micromamba", &[&create[..], &specs].concat())
        } else {
            with_rattler(&prefix, &specs)
        };
        installed.with_context(|| format!("cannot install {} (is conda-forge reachable?)", packages.join(", ")))?;
        Ok(fs::write(dir.join(MARKER), version)?)
    }
}

fn with_rattler(prefix: &str, specs: &[&str]) -> Result<()> {
    ensure_pip()?;
    let dir = tools().join("py-rattler");
    let library = dir.to_string_lossy();
    let script = dir.join("install_packages.py");
    run(PYTHON, &["-m", "pip", "install", "--quiet", "--upgrade", "--target", &library, RATTLER])?;
    // Python imports from the script's own directory.
    fs::write(&script, RATTLER_SCRIPT)?;
    run(PYTHON, &[&[&*script.to_string_lossy(), prefix], specs].concat())?;
    Ok(fs::remove_dir_all(&dir)?)
}
