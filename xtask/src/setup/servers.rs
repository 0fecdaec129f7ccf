//! Debian's etcd, Prometheus, PostgreSQL and haproxy. They are unpacked into `target/tools`, because installing their
//! packages would start and enable system services.

use super::debian;
use crate::shell::{run, succeeds, tools};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// PostgreSQL refuses to run as root, so root's tests run it as this user.
const POSTGRES_USER: &str = "postgres";
/// Holds PostgreSQL for checkouts that its user cannot enter, such as one in root's home directory.
const SHARED_POSTGRESQL: &str = "/var/cache/tidegate-tools/postgresql";
/// Written last, so that an interrupted unpacking is repeated.
const MARKER: &str = "installed.txt";

/// Programs that need no library beyond the C library.
pub(super) struct Server {
    packages: &'static [&'static str],
    programs: &'static [&'static str],
    /// Files that a program reads from a fixed path, relative to `/`.
    system_files: &'static [&'static str],
    why: &'static str,
}

pub(super) const ETCD: Server = Server {
    packages: &["etcd-server", "etcd-client"],
    programs: &["etcd", "etcdctl"],
    system_files: &[],
    why: "tests and the demo kill and pause the members of a real etcd",
};
pub(super) const PROMETHEUS: Server = Server {
    packages: &["prometheus", "prometheus-alertmanager"],
    programs: &["prometheus", "promtool", "prometheus-alertmanager"],
    system_files: &["usr/share/prometheus/alertmanager/default.tmpl", "usr/share/prometheus/alertmanager/email.tmpl"],
    why: "tests check the shipped alert rules, fire them, and send them through Alertmanager",
};

impl Server {
    pub(super) fn ensure(&self, dry_run: bool) -> Result<()> {
        if self.programs.iter().all(|program| succeeds("sh", &["-c", &format!("command -v {program}")])) {
            return Ok(());
        }
        let programs = self.programs.join(", ");
        eprintln!("missing: {programs} (Debian, unpacked only): {}", self.why);
        if dry_run {
            return Ok(());
        }
        ensure!(debian::has_apt(), "apt-get is not here: put {programs} on PATH yourself");
        let mut packages = self.packages.to_vec();
        // From Debian 13 on, `promtool` has a package of its own.
        let dependencies = debian::dependencies(packages[0])?;
        packages.extend(dependencies.iter().map(String::as_str).filter(|name| self.programs.contains(name)));
        let dir = tools().join(format!("{}-debian", self.programs[0]));
        unpack_afresh(&packages, &dir)?;
        for file in self.system_files {
            let fixed_path = format!("/{file}");
            if dir.join(file).exists() && !Path::new(&fixed_path).exists() {
                let source = dir.join(file).display().to_string();
                let copied = debian::run_as_root("install", &["-D", "--mode=644", &source, &fixed_path]);
                copied.with_context(|| format!("have root copy {source} to {fixed_path}, and try again"))?;
            }
        }
        for program in self.programs {
            fs::rename(dir.join("usr/bin").join(program), tools().join(program))
                .with_context(|| format!("the packages have no {program}"))?;
        }
        Ok(())
    }
}

pub(super) fn haproxy(dry_run: bool) -> Result<()> {
    let name = "haproxy";
    if succeeds(name, &["-v"]) {
        return Ok(());
    }
    eprintln!("missing: {name} (Debian, unpacked only, with its libraries): a baseline that Tidegate is compared with");
    if dry_run {
        return Ok(());
    }
    ensure!(debian::has_apt(), "apt-get is not here: put {name} on PATH yourself");
    debian::install_libraries_of(&[name])?;
    let dir = tools().join(format!("{name}-debian"));
    unpack_afresh(&[name], &dir)?;
    fs::rename(dir.join("usr/sbin").join(name), tools().join(name))?;
    remove(&dir)
}

pub(super) fn postgresql(dry_run: bool) -> Result<()> {
    if debian::is_root() && !succeeds("id", &[POSTGRES_USER]) {
        eprintln!("missing: the system user {POSTGRES_USER}: PostgreSQL refuses to run as root");
        if !dry_run {
            run("useradd", &["--system", "--user-group", "--shell", "/usr/sbin/nologin", POSTGRES_USER])?;
        }
    }
    let in_tools = tools().join("postgresql-debian");
    if in_tools.join(MARKER).exists() || std::env::var_os("TIDEGATE_POSTGRES_BIN").is_some() {
        return Ok(());
    }
    // Downloading may need root to update the package lists, so another user makes do with an installed version.
    if !debian::is_root() && succeeds("sh", &["-c", "ls /usr/lib/postgresql/*/bin/postgres"]) {
        return Ok(());
    }
    eprintln!("missing: PostgreSQL (Debian, unpacked only): tests and the demo kill the primaries of real databases");
    if dry_run {
        return Ok(());
    }
    ensure!(
        debian::has_apt(),
        "apt-get is not here: set TIDEGATE_POSTGRES_BIN to the directory of PostgreSQL's programs"
    );
    fs::create_dir_all(tools())?;
    if !debian::is_root() || is_open_to_all(&tools())? {
        return unpack_postgresql(&in_tools);
    }
    let shared = PathBuf::from(SHARED_POSTGRESQL);
    eprintln!("setup: the user {POSTGRES_USER} cannot enter this checkout, so PostgreSQL goes to {SHARED_POSTGRESQL}");
    if !shared.join(MARKER).exists() {
        unpack_postgresql(&shared)?;
    }
    remove(&in_tools)?;
    Ok(symlink(shared, in_tools)?)
}

fn unpack_postgresql(dir: &Path) -> Result<()> {
    let dependencies = debian::dependencies("postgresql")?;
    let version = dependencies.iter().find_map(|name| name.strip_prefix("postgresql-")?.parse::<u32>().ok());
    let version = version.context("the package `postgresql` names no version: set TIDEGATE_POSTGRES_BIN")?;
    let server = format!("postgresql-{version}");
    let client = format!("postgresql-client-{version}");
    debian::install_libraries_of(&[&server, &client])?;
    unpack_afresh(&[&server, &client], dir)?;
    Ok(fs::write(dir.join(MARKER), server)?)
}

fn unpack_afresh(packages: &[&str], dir: &Path) -> Result<()> {
    remove(dir)?;
    Ok(debian::unpack(packages, dir)?.iter().try_for_each(fs::remove_file)?)
}

/// Removes a directory or a link, if there is one.
fn remove(dir: &Path) -> Result<()> {
    if dir.symlink_metadata().is_ok() {
        fs::remove_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    Ok(())
}

/// Whether every user may enter `dir` and the directories above it.
fn is_open_to_all(dir: &Path) -> Result<bool> {
    for ancestor in dir.canonicalize()?.ancestors() {
        if ancestor.metadata()?.permissions().mode() & 0o001 == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
