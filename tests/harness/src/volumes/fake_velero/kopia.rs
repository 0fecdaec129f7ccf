//! Which files Velero's uploader, Kopia, copies with its default policy, and how it writes them back.
//!
//! Like Kopia, this keeps no hard links, extended attributes, special files or names that are not UTF-8. Unlike
//! Kopia, it keeps no symbolic links, modes or times either, and takes a line of `.kopiaignore` only as a name in the
//! same directory.

use anyhow::Result;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;

/// The start of a valid `CACHEDIR.TAG`, from the Cache Directory Tagging Specification.
const CACHE_SIGNATURE: &[u8] = b"Signature: 8a477f597d28d172789f06886806bc55";
const BLOCK_BYTES: usize = 4_096;

/// The contents of a volume, by path.
#[derive(Debug, Clone, Default)]
pub(super) struct Tree {
    pub directories: Vec<String>,
    pub files: BTreeMap<String, Bytes>,
    pub modified: BTreeMap<String, SystemTime>,
}

impl Tree {
    /// Reads the volume at `root`. A file whose size and modification time are as in `previous` is not read again.
    pub(super) fn read(root: &Path, previous: &Self) -> Result<Self> {
        let mut tree = Self::default();
        tree.add_directory(root, "", previous)?;
        Ok(tree)
    }

    /// `prefix` is the directory's path with a final slash, or empty for the root.
    fn add_directory(&mut self, root: &Path, prefix: &str, previous: &Self) -> Result<()> {
        let dir = root.join(prefix);
        self.directories.push(prefix.to_owned());
        if fs::read(dir.join("CACHEDIR.TAG")).is_ok_and(|tag| tag.starts_with(CACHE_SIGNATURE)) {
            return Ok(());
        }
        let ignored = fs::read_to_string(dir.join(".kopiaignore")).unwrap_or_default();
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if ignored.lines().any(|line| line == name) {
                continue;
            }
            let path = format!("{prefix}{name}");
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                self.add_directory(root, &format!("{path}/"), previous)?;
            } else if metadata.is_file() {
                let bytes = match previous.unchanged(&path, &metadata) {
                    Some(bytes) => bytes,
                    None => Bytes::from(fs::read(entry.path())?),
                };
                self.modified.insert(path.clone(), metadata.modified()?);
                self.files.insert(path, bytes);
            }
        }
        Ok(())
    }

    /// The contents of a file, if it seems not to have changed since.
    fn unchanged(&self, path: &str, now: &Metadata) -> Option<Bytes> {
        let bytes = self.files.get(path)?;
        let is_same = bytes.len() as u64 == now.len() && self.modified.get(path).copied() == now.modified().ok();
        is_same.then(|| bytes.clone())
    }

    pub(super) fn size(&self) -> usize {
        self.files.values().map(Bytes::len).sum()
    }

    /// Creates the volume at `root`. With `is_sparse`, every block of zeros becomes a hole.
    pub(super) fn write(&self, root: &Path, is_sparse: bool) -> Result<()> {
        for directory in &self.directories {
            fs::create_dir_all(root.join(directory))?;
        }
        for (path, bytes) in &self.files {
            let file = File::create(root.join(path))?;
            file.set_len(bytes.len() as u64)?;
            for (number, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
                let is_hole = is_sparse && block.iter().all(|byte| *byte == 0);
                if !is_hole {
                    file.write_all_at(block, (number * BLOCK_BYTES) as u64)?;
                }
            }
        }
        Ok(())
    }
}
