//! Keeps compiled third-party crates outside the checkout, as one archive that is named after its checksum.
//!
//! Cargo keeps each compiled crate in `build/NAME/HASH`. The hash covers the Rust compiler, the crate's version, its
//! features and its profile, so Cargo ignores an outdated one. The workspace's crates are never cached, because Cargo
//! judges them by file times, which say nothing in another checkout.

use crate::shell::output;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// Cargo's record of how it compiled each crate, as a pattern for `tar`.
const FINGERPRINTS: &str = "build/*/*/fingerprint";
const ARCHIVE_PREFIX: &str = "crates-";
/// Lists the entries of the archive. A copy in the build directory shows that the archive has been restored there.
const CONTENTS: &str = "cached-crates.txt";

pub(super) struct Cache {
    dir: PathBuf,
    /// Cargo's directory for the profile, such as `target/debug`.
    build_dir: PathBuf,
}

impl Cache {
    pub(super) fn new(dir: PathBuf, build_dir: PathBuf) -> Self {
        Self { dir, build_dir }
    }

    /// Unpacks the archive into a fresh build directory. A missing or damaged archive only costs time.
    pub(super) fn restore(&self) -> Result<()> {
        if self.build_dir.join(CONTENTS).exists() || self.build_dir.join("xds-server").exists() {
            eprintln!("cache: not needed, because this checkout has been built before");
            return Ok(());
        }
        let _lock = self.lock();
        let is_intact = |archive: &PathBuf| self.name_for(archive).is_ok_and(|name| name == *archive);
        let Some(archive) = self.archives().into_iter().find(is_intact) else {
            eprintln!("cache: {} is empty, outdated or damaged, so every crate is compiled", self.dir.display());
            return Ok(());
        };
        fs::create_dir_all(&self.build_dir)?;
        // Cargo trusts a file only if it has a fingerprint. Those come last, in case the disk fills or the run is killed.
        self.tar(&archive, &["--extract", "--no-wildcards-match-slash", "--exclude", FINGERPRINTS, "build"])?;
        self.tar(&archive, &["--extract", "--wildcards", FINGERPRINTS, CONTENTS])?;
        eprintln!("cache: restored {}", archive.display());
        Ok(())
    }

    /// Replaces the archive, unless the build used exactly the crates that were restored or saved before.
    pub(super) fn save(&self, third_party_files: &[PathBuf]) -> Result<()> {
        let contents = self.entries_of(third_party_files).join("\n");
        let list = self.build_dir.join(CONTENTS);
        let _lock = self.lock()?;
        let outdated = self.archives();
        if !outdated.is_empty() && fs::read_to_string(&list).is_ok_and(|before| before == contents) {
            return Ok(());
        }
        outdated.iter().try_for_each(fs::remove_file)?;
        fs::write(&list, contents)?;
        let partial = self.dir.join(format!("{ARCHIVE_PREFIX}partial.tar"));
        // Cargo compares file times to the nanosecond, which only this format keeps.
        let packed =
            self.tar(&partial, &["--create", "--format=posix", CONTENTS, "--files-from", &list.to_string_lossy()]);
        if packed.is_err() {
            // The disk may be full, and the tests need space too.
            let _ = fs::remove_file(&partial);
            return packed;
        }
        Ok(fs::rename(&partial, self.name_for(&partial)?)?)
    }

    /// Keeps other runs away until the file is dropped.
    fn lock(&self) -> Result<File> {
        fs::create_dir_all(&self.dir).with_context(|| self.dir.display().to_string())?;
        let dir = File::open(&self.dir)?;
        dir.lock()?;
        Ok(dir)
    }

    fn archives(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let is_archive = |name: &str| name.starts_with(ARCHIVE_PREFIX) && name.ends_with(".tar");
        entries.filter(|entry| is_archive(&entry.file_name().to_string_lossy())).map(|entry| entry.path()).collect()
    }

    /// The path that an archive with this content must have. Cargo's hashes omit the C compiler and library, and another
    /// Cargo may arrange its files differently, so this covers their versions too.
    fn name_for(&self, archive: &Path) -> Result<PathBuf> {
        let script = r#"(cksum < "$0"; cargo --version; cc --version; ldd --version) | cksum"#;
        let printed = output("sh", &["-c", script, &archive.to_string_lossy()])?;
        let checksum = printed.split(' ').next().unwrap_or_default();
        Ok(self.dir.join(format!("{ARCHIVE_PREFIX}{checksum}.tar")))
    }

    fn tar(&self, archive: &Path, args: &[&str]) -> Result<()> {
        let paths = ["--file", &archive.to_string_lossy(), "--directory", &self.build_dir.to_string_lossy()];
        output("tar", &[&paths, args].concat()).map(drop)
    }

    /// The directories `build/NAME/HASH` that hold `files`, as sorted relative paths.
    fn entries_of(&self, files: &[PathBuf]) -> Vec<String> {
        let relative = files.iter().filter_map(|file| file.strip_prefix(&self.build_dir).ok());
        let dirs: BTreeSet<PathBuf> = relative.map(|file| file.iter().take(3).collect()).collect();
        dirs.iter().map(|dir| dir.display().to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    const THEIRS: [&str; 3] =
        ["build/ring/a1/out/libring-a1.rlib", "build/ring/b2/out", "build/ring/a1/fingerprint/lib"];
    const OURS: &str = "build/tidegate/c3/out/libtidegate-c3.rlib";

    fn checkout(home: &TempDir, name: &str) -> Cache {
        Cache::new(home.path().join("cache"), home.path().join(name))
    }

    fn build_and_save(cache: &Cache) {
        for file in THEIRS.into_iter().chain([OURS]) {
            let path = cache.build_dir.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, file).unwrap();
        }
        cache.save(&[cache.build_dir.join(THEIRS[0]), cache.build_dir.join(THEIRS[1])]).unwrap();
    }

    #[test]
    fn another_checkout_gets_only_third_party_crates_with_their_times() {
        let home = tempfile::tempdir().unwrap();
        let first = checkout(&home, "first");
        first.restore().unwrap();
        build_and_save(&first);
        let second = checkout(&home, "second");
        second.restore().unwrap();
        for file in THEIRS {
            let modified = |cache: &Cache| cache.build_dir.join(file).metadata().unwrap().modified().unwrap();
            assert_eq!(modified(&first), modified(&second));
        }
        assert!(!second.build_dir.join(OURS).exists());
    }

    #[test]
    fn damaged_archive_is_ignored_and_then_replaced() {
        let home = tempfile::tempdir().unwrap();
        build_and_save(&checkout(&home, "first"));
        let second = checkout(&home, "second");
        let archive = second.archives().remove(0);
        let mut bytes = fs::read(&archive).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(archive, bytes).unwrap();
        second.restore().unwrap();
        assert!(!second.build_dir.exists());

        build_and_save(&second);
        let third = checkout(&home, "third");
        third.restore().unwrap();
        assert!(third.build_dir.join(THEIRS[0]).exists());
    }
}
