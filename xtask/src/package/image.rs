//! The container image: one layer with the programs, this machine's C libraries and the public CA certificates.
//!
//! The image has no shell, takes a program's name as its command, and runs as user 65532. Its root file system can be
//! read-only, with a volume at `/var/lib/tidegate` for state. Rebuild it to update its C library and CA certificates.
//! Without Rust, you can build it from the `Containerfile`, but that, Docker and Podman are untested.

use super::{Staging, VERSION, file_names};
use crate::programs::PROGRAMS;
use crate::setup::PUBLIC_CAS;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The user and group id.
const USER: u32 = 65532;
/// Belongs to [`USER`], so that a new volume mounted there is writable.
const HOME: &str = "var/lib/tidegate";
const MEDIA: &str = "application/vnd.oci.image";

/// What an image has besides its files.
struct Image<'a> {
    name: &'a str,
    version: &'a str,
    /// The user, the command and other defaults of its containers.
    defaults: Value,
}

/// Builds Tidegate's image.
pub(super) fn build(staging: &Staging) -> Result<String> {
    add_files(staging, "rootfs")?;
    staging.tar(0, &["-cf", "layer", "-C", "rootfs", &format!("--exclude=./{HOME}"), "."])?;
    staging.tar(USER, &["-rf", "layer", "-C", "rootfs", &format!("./{HOME}")])?;
    // Keep in step with the Containerfile.
    let defaults = json!({
        "User": format!("{USER}:{USER}"),
        "Env": ["PATH=/usr/bin"],
        "WorkingDir": format!("/{HOME}"),
        "Cmd": ["tidegate", "--help"],
        "Labels": {
            "org.opencontainers.image.title": "Tidegate",
            "org.opencontainers.image.version": VERSION,
            "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
        },
    });
    archive(staging, &Image { name: "tidegate", version: VERSION, defaults })
}

/// Builds an image that has only the files in the directory `rootfs`, and runs as root.
pub(super) fn build_plain(staging: &Staging, name: &str, version: &str) -> Result<String> {
    staging.normalize_modes("rootfs")?;
    staging.tar(0, &["-cf", "layer", "-C", "rootfs", "."])?;
    archive(staging, &Image { name, version, defaults: json!({}) })
}

/// Turns the file `layer` into an archive in the OCI image layout.
fn archive(staging: &Staging, image: &Image<'_>) -> Result<String> {
    let Image { name, version, defaults } = image;
    fs::create_dir_all(staging.dir.join("oci/blobs/sha256"))?;
    let diff_id = digest(staging, "layer")?;
    let layer = if staging.compress {
        let file = staging.gzip("layer")?;
        add_blob(staging, &file, &digest(staging, &file)?, "layer.v1.tar+gzip")?
    } else {
        add_blob(staging, "layer", &diff_id, "layer.v1.tar")?
    };
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => bail!("cannot build an image on {other}: use the Containerfile"),
    };
    let created = staging.date("+%FT%TZ")?;
    let config = json!({
        "created": created,
        "architecture": architecture,
        "os": "linux",
        "config": defaults,
        "rootfs": { "type": "layers", "diff_ids": [diff_id] },
        "history": [{ "created": created, "created_by": "cargo xtask package" }],
    });
    let config = add_json(staging, &config, "config.v1+json")?;
    let media_type = format!("{MEDIA}.manifest.v1+json");
    let manifest = json!({ "schemaVersion": 2, "mediaType": media_type, "config": config, "layers": [layer] });
    let mut manifest = add_json(staging, &manifest, "manifest.v1+json")?;
    manifest["platform"] = json!({ "architecture": architecture, "os": "linux" });
    manifest["annotations"] = json!({
        "io.containerd.image.name": format!("docker.io/library/{name}:{version}"),
        "org.opencontainers.image.ref.name": version,
    });
    let index = json!({ "schemaVersion": 2, "mediaType": format!("{MEDIA}.index.v1+json"), "manifests": [manifest] });
    staging.write("oci/index.json", index.to_string())?;
    staging.write("oci/oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string())?;
    // `docker load` reads this file instead of the index, unless Docker keeps its images in containerd.
    let path = |blob: &Value| blob_path(blob["digest"].as_str().unwrap_or_default());
    let tag = format!("{name}:{version}");
    let docker = json!([{ "Config": path(&config), "RepoTags": [tag], "Layers": [path(&layer)] }]);
    staging.write("oci/manifest.json", docker.to_string())?;
    staging.normalize_modes("oci")?;
    let file = format!("{name}-{version}-oci.tar");
    staging.tar(0, &["-cf", &file, "-C", "oci", "oci-layout", "index.json", "manifest.json", "blobs"])?;
    Ok(file)
}

pub(super) fn rootfs(staging: &Staging) -> Result<String> {
    let dir = format!("tidegate-{VERSION}-rootfs");
    add_files(staging, &dir).map(|()| dir)
}

fn add_files(staging: &Staging, root: &str) -> Result<()> {
    for dir in ["tmp", "usr/share/doc", HOME] {
        fs::create_dir_all(staging.dir.join(root).join(dir))?;
    }
    staging.run("cp", &["-R", "--link", "--parents", "usr/bin", root])?;
    for name in ["LICENSE", "THIRD-PARTY-LICENSES"] {
        let file = format!("usr/share/doc/tidegate/{name}");
        staging.copy(&staging.dir.join(&file), &format!("{root}/{file}"))?;
    }
    let mut files = place_libraries(&list_libraries(staging)?)?;
    for name in ["libc6", "libgcc-s1", "ca-certificates"] {
        let notice = PathBuf::from(format!("/usr/share/doc/{name}/copyright"));
        files.insert(notice.clone(), notice);
    }
    for (in_image, file) in files.into_iter().filter(|(_, file)| file.exists()) {
        let copy = format!("{root}{}", in_image.display());
        staging.copy(&file, &copy)?;
        fs::set_permissions(staging.dir.join(copy), file.metadata()?.permissions())?;
    }
    // This machine's own bundle is not used, because it may include private CAs.
    let mut certificates = String::new();
    for name in file_names(Path::new(PUBLIC_CAS))? {
        certificates += fs::read_to_string(Path::new(PUBLIC_CAS).join(name))?.trim_end();
        certificates.push('\n');
    }
    let users = format!("root:x:0:0::/:/sbin/nologin\ntidegate:x:{USER}:{USER}::/{HOME}:/sbin/nologin\n");
    for (file, text) in [
        ("ssl/certs/ca-certificates.crt", certificates),
        ("passwd", users),
        ("group", format!("root:x:0:\ntidegate:x:{USER}:\n")),
        ("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n".to_owned()),
    ] {
        staging.write(&format!("{root}/etc/{file}"), text)?;
    }
    staging.normalize_modes(root)?;
    staging.run("chmod", &["1777", &format!("{root}/tmp")]).map(drop)
}

/// What `ldd` prints about every program.
fn list_libraries(staging: &Staging) -> Result<String> {
    let mut all = String::new();
    for name in PROGRAMS {
        let listed = staging.run("ldd", &[&format!("usr/bin/{name}")])?;
        ensure!(!listed.contains("not found"), "{name} needs a library that this machine lacks:\n{listed}");
        all += &listed;
        all.push('\n');
    }
    Ok(all)
}

/// Maps paths in the image to the dynamic loader and the libraries that `ldd` has `listed`.
///
/// This machine may find a library through its own settings, such as that of a newer GCC. The image has no such
/// settings, so every library goes beside the C library, where the loader always looks.
fn place_libraries(listed: &str) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let mut paths = listed.split_whitespace().map(Path::new).filter(|path| path.is_absolute());
    let libc =
        paths.find(|path| path.ends_with("libc.so.6")).context("ldd lists no libc.so.6: use the Containerfile")?;
    let mut files = BTreeMap::new();
    for line in listed.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [loader, .., file, _address] if loader.starts_with('/') => files.insert(loader.into(), file.into()),
            [loader, _address] if loader.starts_with('/') => files.insert(loader.into(), loader.into()),
            [name, "=>", file, _address] => files.insert(libc.with_file_name(name), file.into()),
            _ => continue,
        };
    }
    // Before version 2.34, glibc loads these to resolve a name, and ldd does not list them.
    for name in ["libnss_dns.so.2", "libnss_files.so.2", "libresolv.so.2"] {
        files.insert(libc.with_file_name(name), libc.with_file_name(name));
    }
    Ok(files)
}

fn digest(staging: &Staging, file: &str) -> Result<String> {
    Ok(format!("sha256:{:.64}", staging.run("sha256sum", &[file])?))
}

fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

/// Moves a file into the layout and returns its descriptor.
fn add_blob(staging: &Staging, file: &str, digest: &str, kind: &str) -> Result<Value> {
    let blob = staging.dir.join("oci").join(blob_path(digest));
    fs::rename(staging.dir.join(file), &blob)?;
    Ok(json!({ "mediaType": format!("{MEDIA}.{kind}"), "digest": digest, "size": blob.metadata()?.len() }))
}

fn add_json(staging: &Staging, document: &Value, kind: &str) -> Result<Value> {
    staging.write("blob", document.to_string())?;
    add_blob(staging, "blob", &digest(staging, "blob")?, kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_of_another_compiler_goes_beside_the_c_library() {
        let listed = "linux-vdso.so.1 (0x1)
            libgcc_s.so.1 => /opt/compiler/lib/libgcc_s.so.1 (0x2)
            libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x3)
            /lib64/ld-linux-x86-64.so.2 (0x4)";
        let files = place_libraries(listed).unwrap();
        let source = |in_image: &str| files[Path::new(in_image)].to_str().unwrap();
        assert_eq!(source("/lib/x86_64-linux-gnu/libgcc_s.so.1"), "/opt/compiler/lib/libgcc_s.so.1");
        assert_eq!(source("/lib/x86_64-linux-gnu/libc.so.6"), "/lib/x86_64-linux-gnu/libc.so.6");
        assert_eq!(source("/lib64/ld-linux-x86-64.so.2"), "/lib64/ld-linux-x86-64.so.2");
    }
}
