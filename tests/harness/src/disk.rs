//! A small mounted file system for disk-full tests.

use crate::{skip, skip_unsupported};
use anyhow::Result;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A tmpfs small enough to fill. Unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk {
    at: PathBuf,
}

impl SmallDisk {
    /// Mounts `mebibytes` at `at`. If that fails, skips the test and returns `None`.
    pub fn mount(at: &Path, mebibytes: u32) -> Result<Option<Self>> {
        fs::create_dir_all(at)?;
        let root = nix::unistd::geteuid().is_root();
        let options = format!("size={mebibytes}m,mode=0700");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "tidegate-test"]).arg(at);
        let refused = match mount.output() {
            _ if !root => "mounting needs root".to_owned(),
            Ok(out) if out.status.success() => return Ok(Some(Self { at: at.to_owned() })),
            Ok(out) => String::from_utf8_lossy(&out.stderr).trim().to_owned(),
            Err(error) => error.to_string(),
        };
        // No setup step can grant the mount capability to root in an unprivileged container.
        let forbidden = ["permission denied", "not permitted"].iter().any(|w| refused.to_lowercase().contains(w));
        let reason = format!("a small file system could not be mounted: {refused}");
        if !root || forbidden {
            skip_unsupported(&reason)?;
        } else {
            skip(&reason)?;
        }
        Ok(None)
    }

    /// Writes until the disk is full or `limit` bytes are written. Returns the number written.
    pub fn fill(&self, name: &str, limit: u64) -> Result<u64> {
        let mut file = fs::File::create(self.at.join(name))?;
        let mut written = 0;
        // Small blocks fill the space that large ones leave.
        for block in [vec![7_u8; 64 * 1024], vec![7_u8; 512]] {
            while written < limit {
                match file.write(&block) {
                    Ok(n) => written += n as u64,
                    Err(error) if error.kind() == std::io::ErrorKind::StorageFull => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(written)
    }

    /// Removes what [`Self::fill`] wrote.
    pub fn free(&self, name: &str) -> Result<()> {
        Ok(fs::remove_file(self.at.join(name))?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because the server may still have files open.
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}
