//! Builds the release packages: a tarball, a Debian package and an OCI image archive.
//!
//! Each package has all eight programs, and the first two add man pages and the deployment files. None needs Docker.
//! `SOURCE_DATE_EPOCH` sets the time of the files, and `DEBFULLNAME` and `DEBEMAIL` set the maintainer. Even a purge
//! keeps `/etc/tidegate` and `/var/lib/tidegate*`.

mod deb;
mod image;
mod licenses;
mod tarball;

use crate::programs::PROGRAMS;
use crate::shell::{output, root};
use crate::{install, run, setup};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The directories that are installed in `share/tidegate`.
const SHARED: [&str; 11] = [
    "config/examples",
    "config/policy",
    "config/schemas",
    "deploy/alertmanager",
    "deploy/envoy",
    "deploy/grafana",
    "deploy/helm",
    "deploy/kubernetes",
    "deploy/mysql-example",
    "deploy/postgresql-example",
    "deploy/prometheus",
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Build only this format. May be repeated.
    #[arg(long, value_name = "FORMAT")]
    only: Vec<Format>,
    /// Package the programs in this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Output directory. Defaults to target/package.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Skip compression, which takes most of the time. The tarball's name then ends in `.tar`.
    #[arg(long)]
    no_compress: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
enum Format {
    Tarball,
    Deb,
    Image,
    /// The image's files as a directory, for the Containerfile. Not built by default.
    Rootfs,
}

impl Format {
    /// The Debian packages whose tools or files this format needs.
    fn needs(self) -> &'static [&'static str] {
        match self {
            Self::Tarball => &["binutils"],
            Self::Deb => &["binutils", "dpkg-dev"],
            Self::Image | Self::Rootfs => &["binutils", "ca-certificates"],
        }
    }
}

pub(crate) fn package(options: Options) -> Result<()> {
    let mut formats = options.only;
    if formats.is_empty() {
        formats = vec![Format::Tarball, Format::Deb, Format::Image];
    }
    formats.sort();
    formats.dedup();
    setup::debian_packages(&formats.iter().flat_map(|format| format.needs()).copied().collect::<Vec<_>>(), false)?;
    let programs = match options.programs {
        Some(dir) => std::path::absolute(dir)?,
        None => install::optimised_dir(&PROGRAMS)?,
    };
    PROGRAMS.iter().try_for_each(|name| check_version(&programs.join(name)))?;
    let out = std::path::absolute(options.out.unwrap_or_else(|| root().join(run::target_dir()).join("package")))?;

    let staging = Staging::new(&out, !options.no_compress)?;
    staging.add_programs(&programs)?;
    if formats.contains(&Format::Tarball) || formats.contains(&Format::Deb) {
        staging.add_support_files()?;
    }
    let build = |format: &Format| {
        eprintln!("package: building the {}", format!("{format:?}").to_lowercase());
        match format {
            Format::Tarball => tarball::build(&staging),
            Format::Deb => deb::build(&staging),
            Format::Image => image::build(&staging),
            Format::Rootfs => image::rootfs(&staging),
        }
    };
    // Earlier packages are replaced only after every new one has been built.
    for name in formats.iter().map(build).collect::<Result<Vec<_>>>()? {
        let path = out.join(&name);
        if path.is_dir() {
            fs::remove_dir_all(&path)?;
        }
        fs::rename(staging.dir.join(name), &path).with_context(|| path.display().to_string())?;
        println!("{}", path.display());
    }
    write_checksums(&out)
}

/// Writes an image of static programs for tests into `out`. `files` are the programs, each with its path in the image.
pub(crate) fn test_image(name: &str, version: &str, files: &[(PathBuf, String)], out: &Path) -> Result<()> {
    let staging = Staging::new(out, false)?;
    for (from, to) in files {
        staging.run("install", &["-D", &from.to_string_lossy(), &format!("rootfs/{to}")])?;
    }
    fs::create_dir(staging.dir.join("rootfs/tmp"))?;
    let file = image::build_plain(&staging, name, version)?;
    Ok(fs::rename(staging.dir.join(&file), out.join(file))?)
}

fn check_version(program: &Path) -> Result<()> {
    let shown = program.display();
    let hint = "build all programs from this checkout, or omit --programs";
    ensure!(program.is_file(), "{shown} does not exist: {hint}");
    let reported = output(&program.to_string_lossy(), &["--version"])?;
    let reported = reported.trim();
    ensure!(reported.split(' ').any(|word| word == VERSION), "{shown} reports `{reported}`, not {VERSION}: {hint}");
    Ok(())
}

/// Covers every package of this version, including those from earlier runs with `--only`.
fn write_checksums(out: &Path) -> Result<()> {
    let prefixes = [format!("tidegate-{VERSION}-"), format!("tidegate_{}_", deb::version())];
    let mut packages = file_names(out)?;
    packages.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)) && out.join(name).is_file());
    if packages.is_empty() {
        return Ok(());
    }
    let sums = run_in(out, "sha256sum", &packages.iter().map(String::as_str).collect::<Vec<_>>())?;
    write(&out.join("SHA256SUMS"), sums)
}

/// A working directory, removed on drop. Its `usr` holds the files that the formats share. Each format builds its
/// package here and returns the file name.
struct Staging {
    dir: PathBuf,
    compress: bool,
    /// The time of every packaged file, in Unix seconds, so that the same input gives the same bytes.
    epoch: u64,
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Staging {
    fn new(out: &Path, compress: bool) -> Result<Self> {
        let epoch = match std::env::var("SOURCE_DATE_EPOCH") {
            Ok(epoch) => epoch,
            Err(_) => output("git", &["log", "-1", "--format=%ct"]).or_else(|_| output("date", &["+%s"]))?,
        };
        let epoch = epoch.trim().parse().context("SOURCE_DATE_EPOCH must be a Unix time in seconds")?;
        let dir = out.join(format!(".staging-{}", std::process::id()));
        // A killed run with the same process id may have left it.
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(dir.join("usr/bin")).with_context(|| format!("cannot write to {}", out.display()))?;
        Ok(Self { dir, compress, epoch })
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<String> {
        run_in(&self.dir, program, args)
    }

    fn write(&self, path: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        write(&self.dir.join(path), contents)
    }

    fn copy(&self, from: &Path, to: &str) -> Result<()> {
        self.write(to, fs::read(from).with_context(|| from.display().to_string())?)
    }

    fn add_programs(&self, programs: &Path) -> Result<()> {
        for name in PROGRAMS {
            let from = programs.join(name);
            let to = format!("usr/bin/{name}");
            self.run("strip", &["--remove-section=.comment", "-o", &to, &from.to_string_lossy()])?;
        }
        self.copy(&root().join("LICENSE"), "usr/share/doc/tidegate/LICENSE")?;
        self.write("usr/share/doc/tidegate/THIRD-PARTY-LICENSES", licenses::third_party()?)
    }

    fn add_support_files(&self) -> Result<()> {
        for name in PROGRAMS {
            self.run(&format!("usr/bin/{name}"), &["--write-manual", "usr/share"])?;
        }
        self.run("gzip", &["-9", "--no-name", "--recursive", "usr/share/man"])?;
        self.copy(&root().join("CHANGELOG.md"), "usr/share/doc/tidegate/CHANGELOG.md")?;
        fs::create_dir(self.dir.join("usr/share/tidegate"))?;
        for dir in SHARED {
            // Examples and charts share files through symbolic links, which would break when a user copies one.
            self.run("cp", &["-R", "--dereference", &root().join(dir).to_string_lossy(), "usr/share/tidegate"])?;
        }
        // `tidegate dev` keeps its keys and tokens in a hidden directory of the example that it ran.
        self.run("find", &["usr/share/tidegate", "-name", ".*", "-prune", "-exec", "rm", "-r", "{}", "+"])?;
        self.copy(&root().join("deploy/systemd/tidegate.sysusers"), "usr/lib/sysusers.d/tidegate.conf")
    }

    /// Writes the systemd units below `prefix`, for programs that are installed in `bin`. Returns their names.
    fn add_units(&self, prefix: &str, bin: &str) -> Result<Vec<String>> {
        let dir = root().join("deploy/systemd");
        let mut units = file_names(&dir)?;
        units.retain(|name| name.ends_with(".service"));
        for unit in &units {
            let text = PROGRAMS.iter().fold(fs::read_to_string(dir.join(unit))?, |text, name| {
                text.replace(&format!("=/usr/bin/{name} "), &format!("={bin}/{name} "))
            });
            self.write(&format!("{prefix}/lib/systemd/system/{unit}"), text)?;
        }
        Ok(units)
    }

    /// Makes the modes below `dir` independent of the umask.
    fn normalize_modes(&self, dir: &str) -> Result<()> {
        self.run("chmod", &["-R", "u=rwX,go=rX,a-s", dir]).map(drop)
    }

    /// Runs tar so that the order, times and owner of the entries do not depend on this machine.
    fn tar(&self, owner: u32, args: &[&str]) -> Result<()> {
        let fixed = format!("--sort=name --numeric-owner --owner={owner} --group={owner} --mtime=@{}", self.epoch);
        self.run("tar", &[&fixed.split(' ').collect::<Vec<_>>(), args].concat()).map(drop)
    }

    /// Compresses a file unless compression is off. Returns its name afterwards.
    fn gzip(&self, file: &str) -> Result<String> {
        if !self.compress {
            return Ok(file.to_owned());
        }
        self.run("gzip", &["--no-name", file]).map(|_| format!("{file}.gz"))
    }

    fn date(&self, format: &str) -> Result<String> {
        Ok(output("date", &["--utc", &format!("--date=@{}", self.epoch), format])?.trim().to_owned())
    }
}

fn run_in(dir: &Path, program: &str, args: &[&str]) -> Result<String> {
    output("env", &[&["--chdir", &dir.to_string_lossy(), program], args].concat())
}

fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, contents).with_context(|| path.display().to_string())
}

/// The sorted names of a directory's entries.
fn file_names(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir).with_context(|| dir.display().to_string())?;
    let mut names =
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect::<Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}
