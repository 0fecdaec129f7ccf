//! The Debian package, built from the templates in `deploy/debian`.

use super::{Staging, VERSION};
use crate::programs::PROGRAMS;
use crate::shell::root;
use anyhow::{Context, Result};
use std::{env, fs};

const DOC: &str = "deb/usr/share/doc/tidegate";

/// Debian sorts a pre-release before its release only if a tilde separates it.
pub(super) fn version() -> String {
    VERSION.replace('-', "~")
}

pub(super) fn build(staging: &Staging) -> Result<String> {
    fs::create_dir_all(staging.dir.join("deb/etc/tidegate"))?;
    staging.run("cp", &["-R", "--link", "usr", "deb"])?;
    let architecture = staging.run("dpkg", &["--print-architecture"])?.trim().to_owned();
    let name = env::var("DEBFULLNAME").unwrap_or_else(|_| "Tidegate maintainers".into());
    let email = env::var("DEBEMAIL").unwrap_or_else(|_| "maintainers@tidegate.invalid".into());
    let mut values = vec![
        ("@VERSION@", version()),
        ("@ARCHITECTURE@", architecture.clone()),
        ("@MAINTAINER@", format!("{name} <{email}>")),
        ("@DATE@", staging.date("--rfc-email")?),
        ("@LIBRARIES@", library_dependencies(staging)?),
    ];
    // The systemd units are written into the package's tree, and start the programs from where it installs them.
    let staged_prefix = "deb/usr";
    let installed_bin = "/usr/bin";
    let unit_names = staging.add_units(staged_prefix, installed_bin)?;
    values.push(("@UNITS@", unit_names.join(" ")));

    // The copyright file refers to Debian's own copy of the licence.
    fs::remove_file(staging.dir.join(DOC).join("LICENSE"))?;
    render(staging, "copyright", DOC, &values)?;
    render(staging, "changelog", DOC, &values)?;
    for file in ["changelog", "CHANGELOG.md"] {
        // gzip refuses a file with several hard links unless it is forced.
        staging.run("gzip", &["-9", "--no-name", "--force", &format!("{DOC}/{file}")])?;
    }

    let sizes = staging.run("find", &["deb", "-type", "f", "-printf", "%s\n"])?;
    let kibibytes: u64 = sizes.lines().filter_map(|size| size.parse::<u64>().ok()).map(|n| n.div_ceil(1024)).sum();
    values.push(("@SIZE@", kibibytes.to_string()));
    let sums = staging.run("sh", &["-c", "cd deb && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum"])?;
    staging.write("deb/DEBIAN/md5sums", sums)?;
    render(staging, "control", "deb/DEBIAN", &values)?;
    for script in ["postinst", "prerm", "postrm"] {
        render(staging, script, "deb/DEBIAN", &values)?;
        staging.run("chmod", &["u+x", &format!("deb/DEBIAN/{script}")])?;
    }
    staging.normalize_modes("deb")?;

    let file = format!("tidegate_{}_{architecture}.deb", version());
    let epoch = format!("SOURCE_DATE_EPOCH={}", staging.epoch);
    let compression = if staging.compress { "-Zxz" } else { "-Znone" };
    staging.run("env", &[&epoch, "dpkg-deb", "--root-owner-group", compression, "--build", "deb", &file])?;
    Ok(file)
}

fn render(staging: &Staging, name: &str, dir: &str, values: &[(&str, String)]) -> Result<()> {
    let template = root().join("deploy/debian").join(name);
    let text = fs::read_to_string(&template).with_context(|| template.display().to_string())?;
    staging.write(&format!("{dir}/{name}"), values.iter().fold(text, |text, (key, value)| text.replace(key, value)))
}

/// The packages and minimum versions that provide the symbols which the programs use.
fn library_dependencies(staging: &Staging) -> Result<String> {
    // dpkg-shlibdeps runs only in a source package.
    staging.write("debian/control", "Source: tidegate\n\nPackage: tidegate\nArchitecture: any\n")?;
    let programs = PROGRAMS.map(|name| format!("usr/bin/{name}"));
    // A compiler from outside Debian brings its own libgcc_s, which belongs to no package. Users will run the programs
    // with Debian's libraries, so those are searched first.
    let multiarch = staging.run("dpkg-architecture", &["--query", "DEB_HOST_MULTIARCH"])?;
    let search_first = format!("-l/lib/{}", multiarch.trim());
    let mut args = vec!["-O", &search_first];
    args.extend(programs.iter().map(String::as_str));
    let found = staging.run("dpkg-shlibdeps", &args)?;
    let depends = found.lines().find_map(|line| line.strip_prefix("shlibs:Depends="));
    Ok(depends.context("dpkg-shlibdeps found no libraries: build the programs for glibc")?.to_owned())
}
