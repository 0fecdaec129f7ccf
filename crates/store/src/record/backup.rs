//! The backup file format: a header, blobs, keys with their values, and a trailing hash.
//!
//! Format 1 is the line `tidegate backup 1` followed by frames. A frame is one letter, a four-byte big-endian length,
//! and the body. `H`: the creation time as eight big-endian bytes of milliseconds since 1970, then the software
//! version. `B`: a blob. `K`: keys and values, each preceded by a four-byte big-endian length. `E`, the last frame:
//! SHA-256 of all preceding bytes.

use aws_lc_rs::digest::{Context, SHA256};
use std::io::{self, Read, Write};
use tidegate_domain::Wall;

const MAGIC: &[u8] = b"tidegate backup ";
const FORMAT: &[u8] = b"1\n";
/// Maximum frame size. A frame holds at most one transaction's worth of keys.
const FRAME_MAX: usize = 4 * 1024 * 1024;

/// Why a backup cannot be read. Only I/O errors are worth retrying.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it is not a Tidegate store backup")]
    Foreign,
    #[error("it was written by a newer Tidegate: use that version")]
    Newer,
    #[error("it is truncated: make a new backup, or use an older one")]
    Truncated,
    #[error("it is damaged ({0}): use another copy")]
    Damaged(&'static str),
    /// A disk or network error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupHeader {
    /// When it was made.
    pub at: Wall,
    /// Version of the program that made it.
    pub version: String,
}

/// One frame of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupPart {
    Blob(Vec<u8>),
    /// Keys and their values, in order.
    Keys(Vec<(String, Vec<u8>)>),
}

/// Writes a backup, part by part.
pub struct BackupWriter<W> {
    out: W,
    hash: Context,
}
impl<W> std::fmt::Debug for BackupWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupWriter").finish_non_exhaustive()
    }
}

impl<W: Write> BackupWriter<W> {
    /// Writes the header.
    pub fn begin(out: W, head: &BackupHeader) -> io::Result<Self> {
        let mut writer = Self { out, hash: Context::new(&SHA256) };
        writer.bytes(MAGIC)?;
        writer.bytes(FORMAT)?;
        writer.frame(b'H', &[&head.at.0.to_be_bytes(), head.version.as_bytes()].concat())?;
        Ok(writer)
    }
    fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.out.write_all(bytes)
    }
    fn frame(&mut self, kind: u8, body: &[u8]) -> io::Result<()> {
        self.bytes(&[kind])?;
        self.bytes(&length(body)?)?;
        self.bytes(body)
    }
    /// Appends a part of at most 4 MiB.
    pub fn part(&mut self, part: &BackupPart) -> io::Result<()> {
        match part {
            BackupPart::Blob(bytes) => self.frame(b'B', bytes),
            BackupPart::Keys(keys) => {
                let mut body = Vec::new();
                for part in keys.iter().flat_map(|(key, value)| [key.as_bytes(), value]) {
                    body.extend(length(part)?);
                    body.extend_from_slice(part);
                }
                self.frame(b'K', &body)
            }
        }
    }
    /// Writes the trailing hash. Without it, readers report the backup as truncated.
    pub fn end(self) -> io::Result<W> {
        let Self { mut out, hash } = self;
        let hash = hash.finish();
        out.write_all(b"E")?;
        out.write_all(&length(hash.as_ref())?)?;
        out.write_all(hash.as_ref())?;
        out.flush()?;
        Ok(out)
    }
}

fn length(bytes: &[u8]) -> io::Result<[u8; 4]> {
    match u32::try_from(bytes.len()) {
        Ok(length) if bytes.len() <= FRAME_MAX => Ok(length.to_be_bytes()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "a part of a backup is too large")),
    }
}

/// Reads a backup part by part. The data is verified only once [`Self::part`] has returned `None`.
pub struct BackupReader<R> {
    input: R,
    hash: Context,
    head: BackupHeader,
    ended: bool,
}
impl<R> std::fmt::Debug for BackupReader<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupReader").field("head", &self.head).finish_non_exhaustive()
    }
}

impl<R: Read> BackupReader<R> {
    /// Reads the header.
    pub fn begin(mut input: R) -> Result<Self, BackupError> {
        let mut first = [0; MAGIC.len() + FORMAT.len()];
        let read = fill(&mut input, &mut first)?;
        let format = first[..read].strip_prefix(MAGIC).ok_or(BackupError::Foreign)?;
        match format {
            FORMAT => {}
            _ if read < first.len() => return Err(BackupError::Truncated),
            _ => return Err(BackupError::Newer),
        }
        let mut hash = Context::new(&SHA256);
        hash.update(&first);
        let mut reader = Self { input, hash, head: BackupHeader { at: Wall(0), version: String::new() }, ended: false };
        let (kind, body) = reader.frame()?;
        if kind != b'H' {
            return Err(BackupError::Damaged("invalid header"));
        }
        let (at, version) = body.split_first_chunk::<8>().ok_or(BackupError::Damaged("invalid header"))?;
        let version = String::from_utf8(version.to_vec()).map_err(|_| BackupError::Damaged("invalid header"))?;
        reader.head = BackupHeader { at: Wall(i64::from_be_bytes(*at)), version };
        Ok(reader)
    }
    #[must_use]
    pub fn head(&self) -> &BackupHeader {
        &self.head
    }
    fn frame(&mut self) -> Result<(u8, Vec<u8>), BackupError> {
        let mut begin = [0; 5];
        if fill(&mut self.input, &mut begin)? < begin.len() {
            return Err(BackupError::Truncated);
        }
        let [kind, length @ ..] = begin;
        let length = u32::from_be_bytes(length) as usize;
        if length > FRAME_MAX {
            return Err(BackupError::Damaged("oversized frame"));
        }
        let mut body = vec![0; length];
        if fill(&mut self.input, &mut body)? < length {
            return Err(BackupError::Truncated);
        }
        if kind != b'E' {
            self.hash.update(&begin);
            self.hash.update(&body);
        }
        Ok((kind, body))
    }
    /// Returns the next part, or `None` at the end once the hash is verified. Trailing data is an error.
    pub fn part(&mut self) -> Result<Option<BackupPart>, BackupError> {
        if self.ended {
            return Ok(None);
        }
        match self.frame()? {
            (b'B', body) => Ok(Some(BackupPart::Blob(body))),
            (b'K', body) => {
                let rows = keys(&body).ok_or(BackupError::Damaged("invalid keys"))?;
                Ok(Some(BackupPart::Keys(rows)))
            }
            (b'E', hash) => {
                if self.hash.clone().finish().as_ref() != hash {
                    return Err(BackupError::Damaged("hash mismatch"));
                }
                if fill(&mut self.input, &mut [0])? > 0 {
                    return Err(BackupError::Damaged("trailing data"));
                }
                self.ended = true;
                Ok(None)
            }
            _ => Err(BackupError::Damaged("unknown frame kind")),
        }
    }
}

/// Parses the body of a `K` frame.
fn keys(mut body: &[u8]) -> Option<Vec<(String, Vec<u8>)>> {
    let mut part = || -> Option<Vec<u8>> {
        let (length, rest) = body.split_first_chunk::<4>()?;
        let (part, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        body = rest;
        Some(part.to_vec())
    };
    let mut keys = Vec::new();
    while let Some(key) = part() {
        let key = String::from_utf8(key).ok()?;
        let value = part()?;
        keys.push((key, value));
    }
    body.is_empty().then_some(keys)
}

/// Reads until `into` is full or the input ends, and returns the number of bytes read.
fn fill(input: &mut impl Read, into: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while read < into.len() {
        match input.read(&mut into[read..]) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup() -> Vec<u8> {
        let head = BackupHeader { at: Wall(1_700_000_000_000), version: "0.1.0".to_owned() };
        let mut out = BackupWriter::begin(Vec::new(), &head).unwrap();
        for part in parts() {
            out.part(&part).unwrap();
        }
        out.end().unwrap()
    }
    fn parts() -> [BackupPart; 2] {
        let keys = vec![("a".to_owned(), vec![1, 2]), ("b/1".to_owned(), Vec::new())];
        [BackupPart::Blob(b"body".to_vec()), BackupPart::Keys(keys)]
    }
    fn read(bytes: &[u8]) -> Result<Vec<BackupPart>, BackupError> {
        let mut reader = BackupReader::begin(bytes)?;
        let mut found = Vec::new();
        while let Some(part) = reader.part()? {
            found.push(part);
        }
        Ok(found)
    }

    #[test]
    fn format_matches_golden_bytes() {
        let hex = hex::encode(backup());
        assert_eq!(hex, include_str!("../../tests/store/record/golden_backup.txt").trim());
    }
    #[test]
    fn backup_round_trips() {
        assert_eq!(read(&backup()).unwrap(), parts());
    }
    #[test]
    fn any_truncation_or_corruption_is_detected() {
        let whole = backup();
        for cut in 0..whole.len() {
            assert!(read(&whole[..cut]).is_err(), "cut at {cut}");
            let mut changed = whole.clone();
            changed[cut] ^= 1;
            assert!(read(&changed).is_err(), "changed at {cut}");
        }
        assert!(matches!(read(&[whole.as_slice(), b"x"].concat()), Err(BackupError::Damaged(_))));
        assert!(matches!(read(b"SQLite format 3\0 and so on"), Err(BackupError::Foreign)));
        let newer = [b"tidegate backup 2\n", &whole[18..]].concat();
        assert!(matches!(read(&newer), Err(BackupError::Newer)));
    }
}
