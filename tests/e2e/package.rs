//! `cargo xtask package`: packages the debug programs, then unpacks and runs each format in a temporary directory.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use tidegate_e2e::{program, skip_unsupported};

const PROGRAMS: [&str; 8] = [
    "tidegate",
    "xds-server",
    "health-prober",
    "edge-proxy",
    "cluster-agent",
    "csi-gate",
    "replica-agent",
    "dns-server",
];
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Runs a shell command in `dir`, and returns its standard output.
fn sh(dir: &Path, script: &str) -> Result<String> {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH")?);
    let out = Command::new("sh").args(["-ec", script]).current_dir(dir).env("PATH", path).output()?;
    let stdout = String::from_utf8(out.stdout)?;
    ensure!(out.status.success(), "`{script}` failed: {stdout}{}", String::from_utf8_lossy(&out.stderr));
    Ok(stdout)
}

fn package(dir: &Path, programs: &Path) -> Result<String> {
    let (xtask, programs) = (program("xtask")?, programs.display());
    // The packaged modes must not depend on the umask.
    sh(dir, &format!("umask 077; '{}' package --no-compress --programs '{programs}' --out out", xtask.display()))
}

#[test]
fn every_format_unpacks_and_runs() -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        return skip_unsupported("installing into a temporary root directory needs root");
    }
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    package(dir, &program("tidegate")?.with_file_name(""))?;
    let sums = fs::read_to_string(dir.join("out/SHA256SUMS"))?;
    assert_eq!((sums.lines().count(), fs::read_dir(dir.join("out"))?.count()), (3, 4), "{sums}");
    assert!(sums.contains(&sh(&dir.join("out"), "sha256sum *.deb")?), "{sums}");

    sh(dir, "mkdir local; tar -xf out/*-linux-*.tar -C local --strip-components 1")?;
    check_installation(&dir.join("local"), "/usr/local/bin/", "site-functions").context("the tarball")?;
    check_deb(dir).context("the Debian package")?;
    check_image(dir).context("the image")
}

#[test]
fn missing_program_is_named_and_nothing_is_written() -> Result<()> {
    let dir = tempfile::tempdir()?;
    std::os::unix::fs::symlink(program("tidegate")?, dir.path().join("tidegate"))?;
    let error = package(dir.path(), dir.path()).unwrap_err().to_string();
    assert!(error.contains("xds-server does not exist"), "{error}");
    assert!(!dir.path().join("out").exists());
    Ok(())
}

/// Checks the files below a prefix such as `/usr`. The units must run the programs from `bin`.
fn check_installation(prefix: &Path, bin: &str, zsh: &str) -> Result<()> {
    for name in PROGRAMS {
        assert_eq!(sh(prefix, &format!("bin/{name} --version"))?.trim(), format!("{name} {VERSION}"));
        assert!(sh(prefix, &format!("zcat share/man/man1/{name}.1.gz"))?.contains(".SH SYNOPSIS"));
        let completions =
            format!("bash-completion/completions/{name} zsh/{zsh}/_{name} fish/vendor_completions.d/{name}.fish");
        sh(&prefix.join("share"), &format!("ls {completions}"))?;
    }
    assert!(sh(prefix, "zcat share/man/man1/tidegate-drain.1.gz")?.contains("reason"));
    assert!(sh(prefix, "cat share/doc/tidegate/THIRD-PARTY-LICENSES")?.contains("\npingora-core "));
    sh(&prefix.join("share/tidegate"), "ls prometheus/alerts.yml policy/*.rego grafana/*/*.json helm/*/Chart.yaml")?;
    sh(prefix, "bin/tidegate config check share/tidegate/examples/payroll-kubernetes")?;
    assert_eq!(sh(prefix, "find . -type l -o ! -perm -444 -o -perm /022 -o ! -uid 0")?, "");

    let commands = sh(prefix, "sed -n 's/^ExecStart=//p' lib/systemd/system/*.service | grep -v '^/usr/bin/etcd '")?;
    assert_eq!(commands.lines().count(), 8, "{commands}");
    for command in commands.lines() {
        let words = command.strip_prefix(bin).with_context(|| format!("`{command}` is not in {bin}"))?.split(' ');
        let verbs: Vec<_> = words.clone().take_while(|word| !word.starts_with(['-', '$'])).collect();
        let help = sh(prefix, &format!("bin/{} --help", verbs.join(" ")))?;
        for flag in words.filter(|word| word.starts_with("--")) {
            assert!(help.contains(&format!("{flag} ")), "`{command}` has the unknown flag {flag}");
        }
    }
    Ok(())
}

fn check_deb(dir: &Path) -> Result<()> {
    let depends = sh(dir, "dpkg-deb --field out/*.deb Depends")?;
    assert!(depends.contains("libc6 (>= 2."), "{depends}");
    // The root has no other package, and no shell for the maintainer scripts.
    let dpkg = |args: &str| {
        let flags = "--log=dpkg.log --force-depends --force-script-chrootless --force-unsafe-io";
        sh(dir, &format!("dpkg --root=\"$PWD/root\" {flags} {args}"))
    };
    let root = dir.join("root");
    sh(dir, "mkdir -p root/var/lib/dpkg/updates root/var/lib/dpkg/info; touch root/var/lib/dpkg/status")?;
    dpkg("--install out/*.deb")?;
    check_installation(&root.join("usr"), "/usr/bin/", "vendor-completions")?;
    assert!(!root.join("etc/systemd").exists(), "no unit is enabled");

    let wants = "etc/systemd/system/multi-user.target.wants";
    let unit = root.join("usr/lib/systemd/system/tidegate-xds-server.service");
    sh(&root, &format!("mkdir -p {wants} var/lib/tidegate; ln -s '{}' {wants}", unit.display()))?;
    sh(&root, "echo key > etc/tidegate/gossip.key; echo store > var/lib/tidegate/store")?;
    let printed = dpkg("--purge tidegate")?;
    assert!(printed.contains("/var/lib/tidegate."), "{printed}");
    assert_eq!(sh(&root, "cat etc/tidegate/gossip.key var/lib/tidegate/store")?, "key\nstore\n");
    assert!(fs::read_to_string(root.join("etc/passwd"))?.contains("tidegate:x:"));
    assert_eq!(sh(&root, &format!("ls {wants}"))?, "");
    assert!(!root.join("usr/bin/tidegate").exists());
    Ok(())
}

fn check_image(dir: &Path) -> Result<()> {
    sh(dir, &format!("mkdir oci rootfs; tar -xf out/tidegate-{VERSION}-oci.tar -C oci"))?;
    let blob = |descriptor: &Value| -> Result<String> {
        let digest = descriptor["digest"].as_str().and_then(|d| d.strip_prefix("sha256:")).context("no digest")?;
        let path = format!("oci/blobs/sha256/{digest}");
        assert!(sh(dir, &format!("sha256sum {path}"))?.starts_with(digest));
        assert_eq!(descriptor["size"], dir.join(&path).metadata()?.len());
        Ok(path)
    };
    let json = |path: &str| -> Result<Value> { Ok(serde_json::from_slice(&fs::read(dir.join(path))?)?) };
    let image = &json("oci/index.json")?["manifests"][0];
    assert_eq!(image["annotations"]["io.containerd.image.name"], format!("docker.io/library/tidegate:{VERSION}"));
    let manifest = json(&blob(image)?)?;
    let (config, layer) = (json(&blob(&manifest["config"])?)?, &manifest["layers"][0]);
    assert_eq!(config["rootfs"]["diff_ids"][0], layer["digest"]);
    assert_eq!(config["config"]["User"], "65532:65532");

    sh(dir, &format!("tar -xf {} -C rootfs", blob(layer)?))?;
    for name in PROGRAMS {
        let version = sh(dir, &format!("chroot --userspec=65532:65532 rootfs /usr/bin/{name} --version"))?;
        assert_eq!(version.trim(), format!("{name} {VERSION}"));
    }
    assert_eq!(dir.join("rootfs/var/lib/tidegate").metadata()?.uid(), 65532);
    assert!(fs::read_to_string(dir.join("rootfs/etc/ssl/certs/ca-certificates.crt"))?.contains("BEGIN CERTIFICATE"));

    let containerfile = include_str!("../../Containerfile");
    for (instruction, pointer) in [("USER", "/User"), ("ENV", "/Env/0"), ("WORKDIR", "/WorkingDir")] {
        let value = config["config"].pointer(pointer).and_then(Value::as_str).context(pointer)?;
        assert!(containerfile.contains(&format!("\n{instruction} {value}\n")), "the Containerfile lacks {value}");
    }
    Ok(())
}
