//! The mounts and processes of a pod, found from the path at which the kubelet publishes one of its volumes.

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The source of a cover in the mount table, and the name of an empty file in it.
const COVER: &str = "tidegate-fence";
/// The kubelet's description of a volume, beside the target path. It reads this file to unpublish.
pub(crate) const VOLUME_DATA: &str = "vol_data.json";
const NONE: Option<&str> = None;

/// `KUBELET_DIR/pods/UID/volumes/kubernetes.io~csi/VOLUME/mount`. No other path is ever covered.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Target(String);

impl TryFrom<String> for Target {
    type Error = String;

    fn try_from(path: String) -> Result<Self, String> {
        let is_uid = |uid: &str| uid.len() >= 32 && uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        match path.split('/').collect::<Vec<_>>()[..] {
            ["", .., "pods", uid, "volumes", "kubernetes.io~csi", volume, "mount"]
                if is_uid(uid) && !matches!(volume, "" | "." | "..") =>
            {
                Ok(Self(path))
            }
            _ => Err(format!("{path} is not the path of a pod's volume")),
        }
    }
}

impl Target {
    pub(crate) fn path(&self) -> &Path {
        Path::new(&self.0)
    }

    fn ancestor(&self, levels: usize) -> &Path {
        self.path().ancestors().nth(levels).unwrap_or(self.path())
    }

    pub(crate) fn directory(&self) -> &Path {
        self.ancestor(1)
    }

    pub(crate) fn pod_uid(&self) -> &str {
        // Counting from the end: `mount`, the volume, `kubernetes.io~csi`, `volumes`, and then the UID.
        self.0.rsplit('/').nth(4).unwrap_or(&self.0)
    }

    pub(crate) fn is_mounted(&self) -> bool {
        let (Ok(directory), Ok(table)) = (self.directory().canonicalize(), mount_table()) else { return false };
        table.iter().any(|(path, _)| *path == directory.join("mount"))
    }

    pub(crate) fn is_covered(&self) -> bool {
        self.directory().join(COVER).exists()
    }

    /// The pod's `subPath` mounts of this volume, and whether each is a cover.
    fn subpaths(&self) -> io::Result<Vec<(PathBuf, bool)>> {
        let volume = self.directory().file_name().unwrap_or_default();
        let pod_directory = self.ancestor(4);
        match pod_directory.join("volume-subpaths").join(volume).canonicalize() {
            Ok(root) => Ok(mount_table()?.into_iter().filter(|(path, _)| path.starts_with(&root)).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Makes the volume an empty, read-only directory for containers that start from now on. Returns whether it changed
    /// anything. `scratch` is a directory for a temporary mount.
    ///
    /// Nothing is mounted on the volume itself: that would propagate to the staging path, or to the directory that the
    /// driver has bound, and a backup could find it empty. So the cover is on the target's parent, and `subPath` mounts
    /// are replaced. The kubelet creates those again whenever it starts a container.
    pub(crate) fn cover(&self, scratch: &Path) -> io::Result<bool> {
        let subpaths: Vec<_> = self.subpaths()?.into_iter().filter(|(_, is_cover)| !is_cover).collect();
        let covered = self.is_covered();
        if covered && subpaths.is_empty() {
            return Ok(false);
        }
        let source = scratch.join(format!("cover.{}", std::process::id()));
        fs::create_dir_all(&source)?;
        mount(Some(COVER), &source, Some("tmpfs"), MsFlags::empty(), Some("size=64k,mode=755"))?;
        let bind = |from: &Path, to: &Path| mount(Some(from), to, NONE, MsFlags::MS_BIND, NONE);
        // A closure, so that the temporary mount is removed below even after an error.
        let result = (|| {
            fs::create_dir(source.join("mount"))?;
            fs::write(source.join(COVER), "")?;
            if let Ok(data) = fs::read(self.directory().join(VOLUME_DATA)) {
                fs::write(source.join(VOLUME_DATA), data)?;
            }
            // Make the whole file system read-only. A container runtime could drop that flag from a single mount.
            mount(NONE, &source, NONE, MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY, NONE)?;
            if !covered {
                bind(&source, self.directory())?;
            }
            for (path, _) in subpaths.iter().rev() {
                detach(path)?;
                bind(&source.join(if path.is_dir() { "mount" } else { COVER }), path)?;
            }
            Ok(true)
        })();
        detach(&source)?;
        fs::remove_dir(&source)?;
        result
    }

    /// Removes all covers. The proxy and the watchdog may each have added one.
    pub(crate) fn uncover(&self) -> io::Result<()> {
        if self.is_covered() {
            self.subpaths()?.iter().filter(|(_, is_cover)| *is_cover).try_for_each(|(path, _)| detach(path))?;
        }
        while self.is_covered() {
            detach(self.directory())?;
        }
        Ok(())
    }
}

fn detach(path: &Path) -> io::Result<()> {
    Ok(umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?)
}

/// Every mount point, and whether it is a cover.
fn mount_table() -> io::Result<Vec<(PathBuf, bool)>> {
    let entry = |line: &str| {
        let mut fields = line.split(' ');
        let source = fields.next()?;
        let path = fields.next()?;
        // The table writes a space as `\040`.
        Some((path.replace("\\040", " ").into(), source == COVER))
    };
    Ok(String::from_utf8_lossy(&fs::read("/proc/self/mounts")?).lines().filter_map(entry).collect())
}

/// Whether the text of `/proc/PID/cgroup` names the pod, in the form of the cgroupfs or the systemd driver. Only one
/// component is compared, because paths are relative to the reader's cgroup namespace.
fn is_in_pod(cgroups: &str, uid: &str) -> bool {
    let plain = format!("pod{uid}");
    let slice = format!("-pod{}.slice", uid.replace('-', "_"));
    cgroups.split(['/', ':', '\n']).any(|name| name == plain || name.ends_with(&slice))
}

/// Reads a file of a process or thread. It is empty if that has exited.
fn read_proc(path: &Path) -> io::Result<String> {
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(_) if !path.exists() => Ok(String::new()),
        Err(error) => Err(error),
    }
}

/// The processes of these pods that still have a thread, each with its pod's UID.
pub(crate) fn processes<'a>(uids: &[&'a str]) -> io::Result<Vec<(Pid, &'a str)>> {
    let mut found = Vec::new();
    if uids.is_empty() {
        return Ok(found);
    }
    let pod_of = |cgroups: &str| uids.iter().copied().find(|uid| is_in_pod(cgroups, uid));
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // In cgroup v1, a main thread that has exited shows the root cgroup while the other threads run on.
        let cgroups = read_proc(&entry.path().join("cgroup"))?;
        if cgroups.contains("pod") && pod_of(&cgroups).is_none() {
            continue;
        }
        for thread in fs::read_dir(entry.path().join("task")).into_iter().flatten().flatten() {
            let Some(uid) = pod_of(&read_proc(&thread.path().join("cgroup"))?) else { continue };
            let stat = read_proc(&thread.path().join("stat"))?;
            // The state follows the name in parentheses. `Z` (zombie) and `X` (dead) have exited.
            let is_alive = stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with(['Z', 'X']));
            if is_alive {
                found.push((Pid::from_raw(pid), uid));
                break;
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UID: &str = "0b1c2d3e-0000-4000-8000-123456789abc";

    #[test]
    fn pod_cgroup_is_recognised_with_either_driver_and_from_a_cgroup_namespace() {
        let slice = format!("kubepods-burstable-pod{}.slice", UID.replace('-', "_"));
        for cgroups in [
            format!("5:pids:/kubepods/besteffort/pod{UID}/abc\n0::/\n"),
            format!("0::/../../pod{UID}\n"),
            format!("0::/kubepods.slice/kubepods-burstable.slice/{slice}/cri-containerd-abc.scope\n"),
            format!("0::/../../{slice}/crio-abc.scope\n"),
            format!("4:memory:/system.slice/containerd.service/{slice}:cri-containerd:abc\n"),
        ] {
            assert!(is_in_pod(&cgroups, UID), "{cgroups}");
            assert!(!is_in_pod(&cgroups, &UID[..35]), "{cgroups}");
        }
    }

    #[test]
    fn only_the_path_of_a_pod_volume_is_a_target() {
        let target = |uid, volume| Target::try_from(format!("/k/pods/{uid}/volumes/kubernetes.io~csi/{volume}/mount"));
        assert_eq!(target(UID, "pv").unwrap().pod_uid(), UID);
        assert!(target("", "pv").is_err() && target(UID, "..").is_err() && target(UID, "a/b").is_err());
    }
}
