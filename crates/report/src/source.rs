//! Gets journal entries from an archive or from a server's pages, and ties a document to the journal by its head.

use crate::findings::Findings;
use crate::period::Period;
use crate::reader::{JournalReader, Source};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use std::path::Path;
use tidegate_api::residency::{JournalHead, JournalPage};
use tidegate_store::archive::{Archive, ArchiveError, Segment};
use tidegate_store::record::{BlobHash, RecordError, decode_entry};

/// The length of a SHA-256 hash in hexadecimal.
const HASH_DIGITS: usize = 64;

/// Reads an archive directory, or the history that ends with one of its files. A missing or damaged file becomes a
/// finding, so that the rest is still reported.
pub fn read_archive(path: &Path, period: Period) -> Result<Findings, ArchiveError> {
    let (archive, end) = Archive::open(path)?;
    let head = JournalHead { sequence: end.link.sequence, hash: hex::encode(end.link.hash) };
    let mut reader = JournalReader::new(period, head);
    for span in archive.chain(end)? {
        match archive.read(span) {
            Ok(segment) => reader.read(segment),
            Err(error @ ArchiveError::Io { .. }) => return Err(error),
            Err(error) => reader.skip(error.to_string()),
        }
    }
    let mut findings = reader.finish(Source::Archive);
    findings.fleet.source = format!("archive {}", path.display());
    Ok(findings)
}

/// Why a server's page cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    #[error("a page of the journal is not Base64: {0}")]
    Encoding(#[from] base64::DecodeError),
    #[error("an entry of the journal cannot be read: {0}")]
    Entry(#[from] RecordError),
}

pub fn decode_page(page: &JournalPage) -> Result<Segment, PageError> {
    let mut segment = Segment::default();
    for text in &page.entries {
        segment.entries.push(decode_entry(&STANDARD.decode(text)?)?);
    }
    for text in &page.blobs {
        let bytes = STANDARD.decode(text)?;
        segment.blobs.insert(BlobHash::of(&bytes), bytes);
    }
    Ok(segment)
}

/// The journal head that a report names, in any of its formats.
#[must_use]
pub fn head_in(document: &[u8]) -> Option<JournalHead> {
    #[derive(Deserialize)]
    struct JsonReport {
        journal: JournalHead,
    }
    if let Ok(report) = serde_json::from_slice::<JsonReport>(document) {
        return Some(report.journal);
    }
    let (_, rest) = std::str::from_utf8(document).ok()?.split_once(JournalHead::LABEL)?;
    let (sequence, rest) = rest.split_once(':')?;
    let hash = rest.get(..HASH_DIGITS)?;
    BlobHash::parse(hash)?;
    Some(JournalHead { sequence: sequence.parse().ok()?, hash: hash.to_owned() })
}

/// Why an archive does not confirm a head.
#[derive(Debug, thiserror::Error)]
pub enum HeadCheckError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("the archive ends at entry {end}, before the report's entry {head}: it is an older copy, or was cut short")]
    EndsEarlier { end: u64, head: u64 },
    #[error("entry {0} of the archive has another hash than in the report: the two have different histories")]
    OtherHistory(u64),
}

/// Checks that the archive holds every entry up to `head`, unaltered.
pub fn check_head(path: &Path, head: &JournalHead) -> Result<(), HeadCheckError> {
    let (archive, end) = Archive::open(path)?;
    for span in archive.chain(end)? {
        let segment = archive.read(span)?;
        if let Some(entry) = segment.entries.iter().find(|entry| entry.sequence == head.sequence) {
            let is_same = hex::encode(entry.link().hash) == head.hash;
            return if is_same { Ok(()) } else { Err(HeadCheckError::OtherHistory(head.sequence)) };
        }
    }
    Err(HeadCheckError::EndsEarlier { end: end.link.sequence, head: head.sequence })
}
