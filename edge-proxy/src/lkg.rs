//! The last known good state on disk.
//!
//! The file holds a magic line, the body's SHA-256 in hex, and the body. It is written to a temporary name, synced and
//! renamed. A file with a wrong hash, format, client group or content is moved aside for inspection, and the edge
//! starts empty.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use prost::Message;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tidegate_process::file::{Mode, replace_file};

const MAGIC: &[u8] = b"tidegate-edge-state/1\n";
const FILE: &str = "last-known-good";
/// Length of a SHA-256 in hex.
const HASH_LENGTH: usize = 64;

/// One resource as it was sent.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SavedResource {
    #[prost(string, tag = "1")]
    pub(crate) type_url: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) version: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SavedState {
    /// The client group it was sent to. Another group's state would have different residency rules.
    #[prost(string, tag = "1")]
    pub(crate) group: String,
    #[prost(uint64, tag = "2")]
    pub(crate) wall_ms: u64,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) generation: Option<u64>,
    #[prost(string, tag = "4")]
    pub(crate) server: String,
    #[prost(message, repeated, tag = "5")]
    pub(crate) resources: Vec<SavedResource>,
}

impl SavedState {
    pub(crate) fn good_at(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.wall_ms)
    }
}

/// Why the state on disk is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("cannot be read: {0}")]
    Io(#[from] std::io::Error),
    #[error("has an unknown format or version")]
    Format,
    #[error("is damaged: its checksum does not match")]
    Hash,
    #[error("cannot be decoded: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("belongs to client group `{found}`, not to `{wanted}`")]
    Group { found: String, wanted: String },
}

fn hash(body: &[u8]) -> String {
    hex::encode(digest(&SHA256, body))
}

pub(crate) fn encode(state: &SavedState) -> Vec<u8> {
    let body = state.encode_to_vec();
    [MAGIC, hash(&body).as_bytes(), b"\n", &body].concat()
}

pub(crate) fn decode(bytes: &[u8], group: &str) -> Result<SavedState, LoadError> {
    let rest = bytes.strip_prefix(MAGIC).ok_or(LoadError::Format)?;
    if rest.len() <= HASH_LENGTH || rest[HASH_LENGTH] != b'\n' {
        return Err(LoadError::Format);
    }
    let stored_hash = &rest[..HASH_LENGTH];
    let body = &rest[HASH_LENGTH + 1..];
    if hash(body).as_bytes() != stored_hash {
        return Err(LoadError::Hash);
    }
    let saved = SavedState::decode(body)?;
    if saved.group != group {
        return Err(LoadError::Group { found: saved.group, wanted: group.to_owned() });
    }
    Ok(saved)
}

/// Reads the state of `group`, if there is one.
pub(crate) fn load(directory: &Path, group: &str) -> Result<Option<SavedState>, LoadError> {
    match fs::read(directory.join(FILE)) {
        Ok(bytes) => decode(&bytes, group).map(Some),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Moves an unusable file aside and returns its new path.
pub(crate) fn set_aside(directory: &Path) -> std::io::Result<PathBuf> {
    let stamp = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_millis());
    let aside = directory.join(format!("{FILE}.refused-{stamp}"));
    fs::rename(directory.join(FILE), &aside)?;
    Ok(aside)
}

/// Replaces the state atomically: even after a crash, either the old or the new file is there.
pub(crate) fn store(directory: &Path, state: &SavedState) -> std::io::Result<()> {
    replace_file(&directory.join(FILE), encode(state), Mode::DEFAULT)
}

/// Ensures that no restart uses the saved state. This needs no free space.
pub(crate) fn discard(directory: &Path) -> std::io::Result<()> {
    let path = directory.join(FILE);
    if !path.try_exists()? {
        return Ok(());
    }
    if fs::remove_file(&path).is_err() {
        // A directory that has lost its write permission may still hold a writable file.
        return File::create(path)?.sync_all();
    }
    // Even if this fails, only a power cut could bring the file back.
    let _ = File::open(directory).and_then(|directory| directory.sync_all());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> SavedState {
        let resource = |name: &str| SavedResource {
            type_url: "type".into(),
            name: name.into(),
            version: "1".into(),
            value: Bytes::from_static(b"content"),
        };
        SavedState {
            group: "edge-de".into(),
            wall_ms: 5,
            generation: Some(7),
            server: "gate-1".into(),
            resources: vec![resource("a"), resource("b")],
        }
    }

    #[test]
    fn saved_state_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        assert!(load(directory.path(), "edge-de").unwrap().is_none());
        store(directory.path(), &state()).unwrap();
        assert_eq!(load(directory.path(), "edge-de").unwrap(), Some(state()));
        let newer = SavedState { generation: Some(8), ..state() };
        store(directory.path(), &newer).unwrap();
        assert_eq!(load(directory.path(), "edge-de").unwrap(), Some(newer));
    }

    #[test]
    fn every_damaged_byte_and_every_truncation_is_refused() {
        let whole = encode(&state());
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert!(decode(&damaged, "edge-de").is_err(), "byte {at} changed");
            assert!(decode(&whole[..at], "edge-de").is_err(), "cut at {at}");
        }
    }

    #[test]
    fn another_groups_state_is_refused_and_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        store(directory.path(), &state()).unwrap();
        let error = load(directory.path(), "edge-us").unwrap_err();
        assert_eq!(error.to_string(), "belongs to client group `edge-de`, not to `edge-us`");
        let aside = set_aside(directory.path()).unwrap();
        assert!(aside.exists());
        assert!(load(directory.path(), "edge-us").unwrap().is_none());
    }
}
