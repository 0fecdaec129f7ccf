//! Builds the programs of the suite `interop` from the Go modules that `tests/interop` pins, into `target/tools/interop`.
//! Also installs Keycloak and nginx.

use crate::shell::{output, run, run_with, succeeds, tools};
use crate::{package, setup};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;

/// The directories in `tests/interop`. Each has a `go.mod` that names its programs as tools.
const MODULES: [&str; 6] = ["velero", "csi-snapshotter", "csi-provisioner", "csi-registrar", "csi-sanity", "thanos"];
/// Without debug information, the programs compile and link faster. Without its tag, Thanos panics at the first write.
const BUILD_FLAGS: [&str; 4] = ["-trimpath", "-ldflags=-s -w", "-gcflags=all=-dwarf=false", "-tags=slicelabels"];
/// The programs that run in pods, each with its directory in the image.
const IN_IMAGE: [(&str, &str); 6] = [
    ("velero", "."),
    ("velero-plugin-for-aws", "velero-plugins"),
    ("snapshot-controller", "."),
    ("csi-snapshotter", "."),
    ("csi-provisioner", "."),
    ("csi-node-driver-registrar", "."),
];
const VELERO: &str = "github.com/vmware-tanzu/velero";
const SNAPSHOT_CLIENT: &str = "github.com/kubernetes-csi/external-snapshotter/client/v8";
const KEYCLOAK_VERSION: &str = "26.7.3";
const KEYCLOAK_SHA256: &str = "77657f30b7e90d70f727712ce1c967f430fd6a5e9f458d32d8c6df0635345f47";
const MAVEN_COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy";

pub(super) fn install() -> Result<()> {
    ensure!(succeeds("go", &["version"]), "the suite `interop` needs Go 1.27 or later: install it, and add it to PATH");
    keycloak()?;
    setup::nginx()?;
    eprintln!("interop: building Velero, the CSI sidecars, csi-sanity and Thanos. Only the first time is slow");
    let out = tools().join("interop");
    let bin = out.join("bin");
    for module in MODULES {
        let dir = format!("tests/interop/{module}");
        let args = [&["install", "-C", &dir], &BUILD_FLAGS[..], &["tool"]].concat();
        run_with("go", &args, &[("CGO_ENABLED", "0"), ("GOBIN", &bin.to_string_lossy())])?;
    }
    fs::write(out.join("crds.yaml"), crds()?)?;
    let files = IN_IMAGE.map(|(name, dir)| (bin.join(name), format!("{dir}/{name}")));
    package::test_image("tidegate-interop", "1", &files, &out)
}

/// Unpacks Keycloak from Maven Central into `target/tools/keycloak`.
fn keycloak() -> Result<()> {
    let home = tools().join("keycloak");
    let marker = home.join("installed.txt");
    if fs::read_to_string(&marker).is_ok_and(|version| version == KEYCLOAK_VERSION) {
        return Ok(());
    }
    ensure!(succeeds("mvn", &["--version"]), "the suite `interop` needs Maven 3.10 and Java 25 or later: install both");
    if home.exists() {
        fs::remove_dir_all(&home)?;
    }
    let dir = home.display().to_string();
    let artifact = format!("-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz");
    run("mvn", &["--batch-mode", "--quiet", MAVEN_COPY, &artifact, &format!("-DoutputDirectory={dir}")])?;
    let archive = format!("{dir}/keycloak-quarkus-dist-{KEYCLOAK_VERSION}.tar.gz");
    let sum = output("sha256sum", &[&archive])?;
    ensure!(sum.starts_with(KEYCLOAK_SHA256), "{archive} does not have the pinned SHA-256; check Maven's mirror");
    run("tar", &["-xzf", &archive, "-C", &dir, "--strip-components=1"])?;
    fs::remove_file(archive)?;
    Ok(fs::write(marker, KEYCLOAK_VERSION)?)
}

/// The CRDs of Velero and of the snapshot controller, as YAML documents.
fn crds() -> Result<String> {
    let velero = source_dir("velero", VELERO)?;
    let snapshots = source_dir("csi-snapshotter", SNAPSHOT_CLIENT)?;
    let mut documents = Vec::new();
    for (dir, group) in [
        (velero.join("config/crd/v1/bases"), "velero.io"),
        (velero.join("config/crd/v2alpha1/bases"), "velero.io"),
        (snapshots.join("config/crd"), "snapshot.storage.k8s.io"),
    ] {
        for entry in fs::read_dir(&dir).with_context(|| dir.display().to_string())? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(group) {
                documents.push(fs::read_to_string(entry.path())?);
            }
        }
    }
    Ok(documents.join("---\n"))
}

/// Where Go keeps the version of `dependency` that one of [`MODULES`] pins.
fn source_dir(module: &str, dependency: &str) -> Result<PathBuf> {
    let printed = output("go", &["list", "-C", &format!("tests/interop/{module}"), "-m", "-f={{.Dir}}", dependency])?;
    Ok(PathBuf::from(printed.trim()))
}
