//! Finds and starts Debian's DNS programs.
//!
//! `cargo xtask setup` only unpacks their packages, because installing them would start services. The programs expect
//! their libraries and modules in `/usr`, so each gets a mount namespace in which the unpacked files overlay it.

use crate::paths::{Paths, on_path, tools};
use crate::process::ProcessSpec;
use anyhow::{Context, Result};
use std::path::PathBuf;

/// Overlays `/usr` with the packages that are unpacked in `$0`, and then runs its arguments.
const OVERLAY_SCRIPT: &str = r#"for dir in usr/lib usr/share; do
  [ -d "$0/$dir" ] || continue
  (cd "$0" && mount -n -t overlay overlay -o "ro,lowerdir=$dir:/$dir" "/$dir") || exit
done
exec "$@""#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsProgram {
    /// A resolver. It also serves the root and the parent zone.
    Unbound,
    Bind,
    KnotResolver,
    Gdnsd,
    Dnsperf,
    Zonemaster,
}

impl DnsProgram {
    /// The caching resolvers.
    pub const RESOLVERS: [Self; 3] = [Self::Unbound, Self::Bind, Self::KnotResolver];

    /// Its Debian package, which is also its name in logs and results.
    #[must_use]
    pub fn package(self) -> &'static str {
        match self {
            Self::Unbound => "unbound",
            Self::Bind => "bind9",
            Self::KnotResolver => "knot-resolver",
            Self::Gdnsd => "gdnsd",
            Self::Dnsperf => "dnsperf",
            Self::Zonemaster => "zonemaster-cli",
        }
    }

    fn path_in_package(self) -> &'static str {
        match self {
            Self::Unbound => "usr/sbin/unbound",
            Self::Bind => "usr/sbin/named",
            Self::KnotResolver => "usr/sbin/kresd",
            Self::Gdnsd => "usr/sbin/gdnsd",
            Self::Dnsperf => "usr/bin/dnsperf",
            Self::Zonemaster => "usr/bin/zonemaster-cli",
        }
    }

    /// The directory in which the package is unpacked, if it is complete.
    fn unpacked(self) -> Option<PathBuf> {
        let dir = tools().join("dns").join(self.package());
        dir.join("installed.txt").exists().then_some(dir)
    }

    fn installed(self) -> Option<PathBuf> {
        on_path(self.path_in_package().rsplit('/').next()?)
    }

    /// Says which of `programs` is missing, if one is.
    #[must_use]
    pub fn missing(programs: &[Self]) -> Option<String> {
        let missing = programs.iter().find(|program| program.unpacked().is_none() && program.installed().is_none())?;
        Some(format!("{} is missing: run `cargo xtask setup` as root on Debian", missing.package()))
    }

    /// A process of this program. The unpacked one is preferred, because AppArmor may keep an installed one from
    /// reading the run's files.
    pub fn process(self, paths: &Paths, name: &str, site: &str, args: &[&str]) -> Result<ProcessSpec> {
        let args = args.iter().map(|arg| (*arg).to_owned());
        let Some(dir) = self.unpacked() else {
            let program = self.installed().with_context(|| format!("{} is missing", self.package()))?;
            return Ok(paths.process(name, site, program, args.collect()));
        };
        let mut all = ["--mount", "sh", "-c", OVERLAY_SCRIPT].map(str::to_owned).to_vec();
        all.push(dir.display().to_string());
        all.push(dir.join(self.path_in_package()).display().to_string());
        all.extend(args);
        Ok(paths.process(name, site, "unshare".into(), all))
    }
}
