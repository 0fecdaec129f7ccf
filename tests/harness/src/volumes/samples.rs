//! One file of each kind that a copy may lose or change, and what became of it.

use crate::process::output;
use anyhow::{Result, ensure};
use nix::sys::stat::Mode;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use tokio::process::Command;

const CONTENT: &str = "sample";
/// As long as [`CONTENT`].
const CHANGED_CONTENT: &str = "SAMPLE";
const LATIN_1_NAME: &[u8] = b"caf\xe9";
const HOLE_BYTES: usize = 2 << 20;
/// Neither the standard library nor `nix` has extended attributes. Unlike `user.`, this namespace works on any tmpfs.
const SET_ATTRIBUTE: &str = "import os, sys; os.setxattr(sys.argv[1], 'trusted.sample', b'1')";
const LIST_ATTRIBUTES: &str = "import os, sys; print(os.listxattr(sys.argv[1]))";

pub(super) struct Finding {
    /// Words with which the preview and the docs name the kind.
    pub kind: &'static str,
    pub is_preserved: bool,
}

/// Creates the samples in `volume`, before its first backup.
pub(super) async fn create(volume: &Path) -> Result<()> {
    for dir in ["nested", "cache"] {
        fs::create_dir(volume.join(dir))?;
    }
    for file in ["nested/linked", "cache/entry", "ignored", "labelled", "touched"] {
        fs::write(volume.join(file), CONTENT)?;
    }
    fs::write(volume.join(OsStr::from_bytes(LATIN_1_NAME)), CONTENT)?;
    fs::hard_link(volume.join("nested/linked"), volume.join("link"))?;
    fs::write(volume.join("cache/CACHEDIR.TAG"), "Signature: 8a477f597d28d172789f06886806bc55\n")?;
    fs::write(volume.join(".kopiaignore"), "ignored\n")?;
    File::create(volume.join("sparse"))?.write_all_at(CONTENT.as_bytes(), HOLE_BYTES as u64)?;
    nix::unistd::mkfifo(&volume.join("pipe"), Mode::S_IRWXU)?;
    python(SET_ATTRIBUTE, &volume.join("labelled")).await.map(drop)
}

/// Changes a file that has been backed up, and keeps its size and modification time.
pub(super) fn change_unnoticeably(volume: &Path) -> Result<()> {
    let path = volume.join("touched");
    // It is prepared outside the volume, because a backup could see its new time otherwise.
    let replacement = volume.with_file_name("replacement");
    fs::write(&replacement, CHANGED_CONTENT)?;
    File::options().write(true).open(&replacement)?.set_modified(path.metadata()?.modified()?)?;
    Ok(fs::rename(replacement, path)?)
}

/// Examines a copy of the volume. Fails if it lacks data that every copy must have.
pub(super) async fn examine(volume: &Path) -> Result<[Finding; 8]> {
    let has = |file: &str, content: &[u8]| fs::read(volume.join(file)).is_ok_and(|found| found == content);
    for file in ["nested/linked", "link", "labelled"] {
        ensure!(has(file, CONTENT.as_bytes()), "`{file}` is missing or has changed");
    }
    let mut sparse_content = vec![0; HOLE_BYTES];
    sparse_content.extend_from_slice(CONTENT.as_bytes());
    ensure!(has("sparse", &sparse_content), "`sparse` is missing or has changed");

    let sparse_bytes = volume.join("sparse").metadata()?.blocks() * 512;
    let attributes = python(LIST_ATTRIBUTES, &volume.join("labelled")).await?;
    Ok([
        Finding { kind: "sparse", is_preserved: sparse_bytes < HOLE_BYTES as u64 / 2 },
        Finding { kind: "hard links", is_preserved: volume.join("link").metadata()?.nlink() == 2 },
        Finding { kind: "cachedir.tag", is_preserved: has("cache/entry", CONTENT.as_bytes()) },
        Finding { kind: ".kopiaignore", is_preserved: has("ignored", CONTENT.as_bytes()) },
        Finding { kind: "extended attributes", is_preserved: attributes.contains("trusted.sample") },
        Finding { kind: "named pipes", is_preserved: volume.join("pipe").exists() },
        Finding { kind: "not valid utf-8", is_preserved: volume.join(OsStr::from_bytes(LATIN_1_NAME)).exists() },
        Finding { kind: "modification time", is_preserved: has("touched", CHANGED_CONTENT.as_bytes()) },
    ])
}

async fn python(script: &str, file: &Path) -> Result<String> {
    output(Command::new("python3").args(["-c", script]).arg(file)).await
}
