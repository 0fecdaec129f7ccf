//! The shared keys and their file: parsing, permission checks and change detection.
//!
//! A file that group or others can read is rejected.

use aws_lc_rs::aead::{CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tidegate_process::secret::{self, SecretError};

/// Maximum keys in a ring. A rotation needs two.
const KEYS_MAX: usize = 8;

/// Reason a keyring was rejected. Nothing changed; fix the file before retrying.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    #[error("the keyring holds no key; write one line of 64 hexadecimal digits (32 random bytes)")]
    Empty,
    #[error("line {line} of the keyring is not a key: expected 64 hexadecimal digits")]
    Line {
        /// Counted from 1.
        line: usize,
    },
    /// More keys than a rotation needs.
    #[error("the keyring holds over {max} keys")]
    TooMany { max: usize },
    /// A key is duplicated, or two keys have the same short ID.
    #[error("line {line} of the keyring repeats a key")]
    Repeated {
        /// Counted from 1.
        line: usize,
    },
    #[error("{path} may be read by others (mode {mode:04o}); run `chmod 600 {path}`")]
    Mode {
        path: String,
        /// Its permission bits.
        mode: u32,
    },
    #[error("{path} cannot be read: {source}")]
    Io { path: String, source: std::io::Error },
}

/// Shared keys. The first encrypts; all can decrypt. To rotate, append the new key everywhere, then move it to the
/// front everywhere, then remove the old one.
pub struct Keyring {
    keys: Vec<(u32, LessSafeKey)>,
}
impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keys.iter().map(|(id, _)| format!("{id:08x}"))).finish()
    }
}

/// Decodes exactly `N` bytes of hexadecimal.
pub(crate) fn decode_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

impl Keyring {
    /// Parses a keyring: one to eight distinct keys of 64 hexadecimal digits, one per line. `#` starts a comment.
    pub fn parse(text: &str) -> Result<Self, KeyringError> {
        let mut keys: Vec<(u32, LessSafeKey)> = Vec::new();
        for (at, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or("").trim();
            if line.is_empty() {
                continue;
            }
            let bytes = decode_hex(line).ok_or(KeyringError::Line { line: at + 1 })?;
            let (id, key) = key_of(&bytes).ok_or(KeyringError::Line { line: at + 1 })?;
            if keys.iter().any(|(known, _)| *known == id) {
                return Err(KeyringError::Repeated { line: at + 1 });
            }
            if keys.len() == KEYS_MAX {
                return Err(KeyringError::TooMany { max: KEYS_MAX });
            }
            keys.push((id, key));
        }
        if keys.is_empty() { Err(KeyringError::Empty) } else { Ok(Self { keys }) }
    }

    /// The IDs of the keys. They are not secret: every datagram carries one.
    pub fn ids(&self) -> impl Iterator<Item = u32> {
        self.keys().map(|(id, _)| id)
    }

    /// The key that seals, and its id.
    pub(crate) fn sealing(&self) -> Option<(u32, &LessSafeKey)> {
        self.keys().next()
    }

    /// All keys with their ids; the first one seals.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (u32, &LessSafeKey)> {
        self.keys.iter().map(|(id, key)| (*id, key))
    }
}

/// The key and its id, which is the first four bytes of a hash of the key.
fn key_of(bytes: &[u8; 32]) -> Option<(u32, LessSafeKey)> {
    let hash = digest(&SHA256, &[b"tidegate gossip key".as_slice(), bytes].concat());
    let id = hash.as_ref().iter().take(4).fold(0_u32, |id, b| id << 8 | u32::from(*b));
    Some((id, LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, bytes).ok()?)))
}

/// File metadata that changes however the file is edited or replaced. The mode is included because some kernels' file
/// timestamps are too coarse to show an immediate `chmod`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    length: u64,
    mode: u32,
    changed: (i64, i64),
}
impl FileStamp {
    /// Returns `None` if the file does not exist. An unreadable file has a stamp too, so it is reported only once.
    fn of(path: &Path) -> Option<Self> {
        let metadata = std::fs::metadata(path).ok()?;
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        Some(Self { inode: metadata.ino(), length: metadata.len(), mode: metadata.mode(), changed })
    }
}

/// A keyring file that may change while the program runs.
#[derive(Debug)]
pub struct KeyFile {
    path: PathBuf,
    /// `None` if the file did not exist.
    stamp: Option<FileStamp>,
}

impl KeyFile {
    /// Reads the file for the first time, rejecting it if it has group or other permission bits.
    pub fn open(path: &Path) -> Result<(Self, Keyring), KeyringError> {
        // The stamp is taken first, so a write during the read shows at the next poll.
        let stamp = FileStamp::of(path);
        let text = read_text(path)?;
        let keyring = Keyring::parse(&text)?;
        Ok((Self { path: path.to_owned(), stamp }, keyring))
    }

    /// Returns the file's validated text, to send to a joining prober.
    pub fn text(path: &Path) -> Result<String, KeyringError> {
        let text = read_text(path)?;
        Keyring::parse(&text).map(|_| text)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Rereads the file if it has changed. Each version is reported once, valid or not. Blocks on disk I/O.
    pub fn reload_if_changed(&mut self) -> Option<Result<Keyring, KeyringError>> {
        let stamp = FileStamp::of(&self.path);
        if stamp == self.stamp {
            return None;
        }
        self.stamp = stamp;
        Some(read_text(&self.path).and_then(|text| Keyring::parse(&text)))
    }
}

fn read_text(path: &Path) -> Result<String, KeyringError> {
    secret::read(path).map_err(|error| match error {
        SecretError::Unreadable { error, .. } => KeyringError::Io { path: path.display().to_string(), source: error },
        SecretError::Exposed { mode, .. } => KeyringError::Mode { path: path.display().to_string(), mode },
    })
}
