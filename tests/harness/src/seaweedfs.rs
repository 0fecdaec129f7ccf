//! Starts SeaweedFS, a real S3 server. It needs root, and a network namespace with no route out of the run's network.

use crate::paths::{Paths, tools};
use crate::process::ProcessSpec;
use anyhow::{Context, Result};
use std::path::PathBuf;

const SERVER_FLAGS: &str = "server -master.telemetry=false -master.raftHashicorp -master.electionTimeout=500ms \
    -master.volumeSizeLimitMB=256 -volume.max=100 -volume.minFreeSpace=100MiB";

/// The server's parts call each other through sockets with fixed names in /tmp, so two servers on one machine would
/// write into each other's volumes. The program is run from its directory, which may be below /tmp.
const WITH_OWN_TMP: &str = r#"cd "${0%/*}" && mount -t tmpfs none /tmp && exec ./weed "$@""#;

pub fn program() -> Result<PathBuf> {
    let path = Some(tools().join("seaweedfs/bin/weed")).filter(|path| path.is_file());
    path.context("SeaweedFS is missing: run `cargo xtask setup`")
}

/// A master and a volume server in one process, with further `flags` that are separated by spaces.
pub fn server(paths: &Paths, name: &str, site: &str, flags: &str) -> Result<ProcessSpec> {
    let program = program()?.display().to_string();
    let prefix = ["--mount", "sh", "-c", WITH_OWN_TMP, &program];
    let args = prefix.into_iter().chain(SERVER_FLAGS.split(' ')).chain(flags.split(' ')).map(str::to_owned).collect();
    Ok(paths.process(name, site, "unshare".into(), args))
}
