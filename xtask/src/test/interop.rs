//! Builds the programs of the suite `interop` from the Go modules that `tests/interop` pins, into `target/tools/interop`.

use crate::package;
use crate::shell::{output, run_with, succeeds, tools};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// The directories in `tests/interop`. Each has a `go.mod` that names its programs as tools.
const MODULES: [&str; 6] = ["velero", "csi-snapshotter", "csi-provisioner", "csi-registrar", "csi-sanity", "thanos"];
/// Without debug information, the programs compile and link faster.
const BUILD_FLAGS: [&str; 3] = ["-trimpath", "-ldflags=-s -w", "-gcflags=all=-dwarf=false"];
/// The programs that run in pods, each with its directory in the image.
const IN_IMAGE: [(&str, &str); 6] = [
    ("velero", "."),
    ("velero-plugin-for-aws", "velero-plugins"),
    ("snapshot-controller", "."),
    ("csi-snapshotter", "."),
    ("csi-provisioner", "."),
    ("csi-node-driver-registrar", "."),
];
const SNAPSHOT_CLIENT: &str = "github.com/kubernetes-csi/external-snapshotter/client/v8";

pub(super) fn install() -> Result<()> {
    ensure!(succeeds("go", &["version"]), "the suite `interop` needs Go 1.26 or later: install it, and add it to PATH");
    eprintln!("interop: building Velero, the CSI sidecars, csi-sanity and Thanos. Only the first time is slow");
    let out = tools().join("interop");
    let bin = out.join("bin");
    for module in MODULES {
        let dir = format!("tests/interop/{module}");
        let args = [&["install", "-C", &dir], &BUILD_FLAGS[..], &["tool"]].concat();
        run_with("go", &args, &[("CGO_ENABLED", "0"), ("GOBIN", &bin.to_string_lossy())])?;
    }
    fs::write(out.join("crds.yaml"), crds(&bin)?)?;
    let files = IN_IMAGE.map(|(name, dir)| (bin.join(name), format!("{dir}/{name}")));
    package::test_image("tidegate-interop", "1", &files, &out)
}

/// The CRDs of Velero and of the snapshot controller, as YAML documents.
fn crds(bin: &Path) -> Result<String> {
    let velero = bin.join("velero");
    let mut documents = vec![output(&velero.to_string_lossy(), &["install", "--crds-only", "--dry-run", "-o=yaml"])?];
    let module = output("go", &["list", "-C", "tests/interop/csi-snapshotter", "-m", "-f={{.Dir}}", SNAPSHOT_CLIENT])?;
    let dir = PathBuf::from(module.trim()).join("config/crd");
    for resource in ["volumesnapshotclasses", "volumesnapshotcontents", "volumesnapshots"] {
        let path = dir.join(format!("snapshot.storage.k8s.io_{resource}.yaml"));
        documents.push(fs::read_to_string(&path).with_context(|| path.display().to_string())?);
    }
    Ok(documents.join("---\n"))
}
