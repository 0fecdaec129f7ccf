//! Appends lines to one access log, which is a file, a pipe or standard output.

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, FileTypeExt, OpenOptionsExt};

/// Fails for a pipe without a reader, where a plain `open` would wait for one.
pub(crate) fn open(path: &str) -> io::Result<File> {
    // Under systemd, standard output is a socket, which cannot be opened by its path.
    if path == "/dev/stdout" {
        return io::stdout().as_fd().try_clone_to_owned().map(File::from);
    }
    let file = OpenOptions::new().append(true).create(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
    // Writes must wait for a slow reader, or they would cut lines.
    fcntl(&file, FcntlArg::F_SETFL(OFlag::O_APPEND))?;
    Ok(file)
}

#[derive(Default)]
pub(super) struct LogFile {
    /// A pipe stays open, because its reader takes a close for the end of the log.
    pipe: Option<File>,
    /// The last write succeeded. Otherwise a full disk may have cut a line, perhaps in an earlier process.
    is_whole: bool,
}

impl LogFile {
    pub(super) fn holds_pipe(&self) -> bool {
        self.pipe.is_some()
    }

    pub(super) fn append(&mut self, path: &str, lines: &[u8]) -> io::Result<()> {
        let was_whole = std::mem::take(&mut self.is_whole);
        // Opening a file for each batch follows log rotation without a signal.
        let mut file = match self.pipe.take() {
            Some(pipe) => pipe,
            None => open(path)?,
        };
        let metadata = file.metadata()?;
        if !was_whole && metadata.is_file() && ends_within_line(path, metadata.len()) {
            file.write_all(b"\n")?;
        }
        file.write_all(lines)?;
        self.is_whole = true;
        if metadata.file_type().is_fifo() {
            self.pipe = Some(file);
        }
        Ok(())
    }
}

/// False if the file cannot be read.
fn ends_within_line(path: &str, length: u64) -> bool {
    let Some(last_at) = length.checked_sub(1) else { return false };
    let mut last = [0_u8];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut last, last_at));
    read.is_ok() && last[0] != b'\n'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_after_a_cut_one_starts_on_its_own_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        for (before, after) in [("", "{}\n"), ("{}\n", "{}\n{}\n"), ("{\"ti", "{\"ti\n{}\n")] {
            std::fs::write(&path, before).unwrap();
            LogFile::default().append(path.to_str().unwrap(), b"{}\n").unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after);
        }
    }
}
