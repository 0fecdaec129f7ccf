//! The tarball, laid out for `/usr/local`.

use super::{Staging, VERSION};
use anyhow::Result;

pub(super) fn build(staging: &Staging) -> Result<String> {
    let name = format!("tidegate-{VERSION}-linux-{}", std::env::consts::ARCH);
    staging.run("cp", &["-R", "--link", "usr", &name])?;
    staging.add_units(&name, "/usr/local/bin")?;
    // Below /usr/local, zsh searches only this directory.
    let zsh = staging.dir.join(&name).join("share/zsh");
    std::fs::rename(zsh.join("vendor-completions"), zsh.join("site-functions"))?;
    staging.normalize_modes(&name)?;
    let archive = format!("{name}.tar");
    staging.tar(0, &["-cf", &archive, &name])?;
    staging.gzip(&archive)
}
