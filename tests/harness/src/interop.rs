//! Finds what `cargo xtask test --suite interop` builds from the Go modules in `tests/interop`.

use crate::paths::tools;
use anyhow::{Context, Result};
use std::path::PathBuf;

/// The image in [`image_archive`]. It has Velero, its plugin for AWS and the CSI sidecars in its root directory.
pub(crate) const IMAGE: &str = "docker.io/library/tidegate-interop:1";

fn installed(name: &str) -> Result<PathBuf> {
    let path = Some(tools().join("interop").join(name)).filter(|path| path.exists());
    path.with_context(|| format!("`{name}` is not built: run `cargo xtask test --suite interop`, which needs Go"))
}

/// The path of one of the programs.
pub fn program(name: &str) -> Result<PathBuf> {
    installed(&format!("bin/{name}"))
}

/// The path of an OCI archive.
pub fn image_archive() -> Result<PathBuf> {
    installed("tidegate-interop-1-oci.tar")
}

/// The CRDs of Velero and of the snapshot controller.
pub(crate) fn crds() -> Result<String> {
    Ok(std::fs::read_to_string(installed("crds.yaml")?)?)
}
