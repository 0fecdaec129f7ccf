//! The archive: a directory of immutable files, each holding one segment of the journal.
//!
//! A file is a [backup stream](crate::record::BackupWriter) compressed with zstd. It holds the segment's entries, the
//! rollouts that began in it, and every blob that they refer to, so it can be verified and replayed by itself. Its name
//! gives the chain's hash before and after the segment. Every server therefore gives a segment the same name, and the
//! history that follows a restore never overwrites the history that the restore abandoned.

use crate::record::{
    BackupError, BackupHeader, BackupPart, BackupReader, BackupWriter, BlobHash, ChainLink, Decision, Entry, EntryBody,
    RecordError, Rollout, base_of, decode_entry, decode_rollout, encode_entry, encode_rollout, input_values, parts_of,
    verify_chain_from,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file that names the newest segment, so that the loss of the last files is noticed without the store.
const NEWEST: &str = "newest";
/// Takes the place of the software version in the stream's header, so that files do not depend on their writer.
const FORMAT: &str = "archive 1";
const ENTRY: &str = "entry";
const ROLLOUT: &str = "rollout";
/// Prefix of files that are being written.
const PARTIAL: &str = ".partial-";
/// A partial file of this age was left by a crash. A younger one may belong to a server that shares the directory.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// A point in the journal. Its text form is `SEQUENCE-DECISION-HASH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    pub link: ChainLink,
    /// ID of the last decision up to here, or 0.
    pub decision: u64,
}

impl Position {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (sequence, rest) = text.split_once('-')?;
        let (decision, hex) = rest.split_once('-')?;
        let link = ChainLink { sequence: sequence.parse().ok()?, hash: BlobHash::parse(hex)?.0 };
        let position = Self { link, decision: decision.parse().ok()? };
        // Only the exact text that `Display` writes is accepted, so that a position has one name.
        (position.to_string() == text).then_some(position)
    }

    /// The position after `entry`, which follows this one.
    #[must_use]
    pub fn advanced(self, entry: &Entry) -> Self {
        Self { link: entry.link(), decision: decision_in(entry).map_or(self.decision, |decision| decision.id) }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012}-{}-{}", self.link.sequence, self.decision, BlobHash(self.link.hash))
    }
}

/// The extent of a segment: the entries after one position and up to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Span {
    pub after: Position,
    pub last: Position,
}

impl Span {
    #[must_use]
    pub fn file_name(&self) -> String {
        format!("{}_{}.zst", self.after, self.last)
    }

    #[must_use]
    pub fn from_file_name(name: &str) -> Option<Self> {
        let (after, last) = name.strip_suffix(".zst")?.split_once('_')?;
        let span = Self { after: Position::parse(after)?, last: Position::parse(last)? };
        (span.after.link.sequence < span.last.link.sequence).then_some(span)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entries {} to {}", self.after.link.sequence + 1, self.last.link.sequence)
    }
}

/// The decision that an entry records, if it is not an event.
#[must_use]
pub fn decision_in(entry: &Entry) -> Option<&Decision> {
    match &entry.body {
        EntryBody::Decision(decision) => Some(decision),
        EntryBody::Event(_) => None,
    }
}

/// The contents of one file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Segment {
    pub entries: Vec<Entry>,
    pub rollouts: Vec<Rollout>,
    pub blobs: BTreeMap<BlobHash, Vec<u8>>,
}

impl Segment {
    pub fn decisions(&self) -> impl Iterator<Item = &Decision> {
        self.entries.iter().filter_map(decision_in)
    }

    #[must_use]
    pub fn blob(&self, hash: BlobHash) -> Option<Vec<u8>> {
        self.blobs.get(&hash).cloned()
    }

    fn encode(&self, out: impl Write) -> io::Result<()> {
        let at = self.entries.last().map(|entry| entry.at).unwrap_or_default();
        let out = BufWriter::new(zstd::Encoder::new(out, zstd::DEFAULT_COMPRESSION_LEVEL)?);
        let mut out = BackupWriter::begin(out, &BackupHeader { at, version: FORMAT.to_owned() })?;
        let entries = self.entries.iter().map(|entry| (ENTRY, encode_entry(entry)));
        let rollouts = self.rollouts.iter().map(|rollout| (ROLLOUT, encode_rollout(rollout)));
        for (kind, bytes) in entries.chain(rollouts) {
            out.part(&BackupPart::Keys(vec![(kind.to_owned(), bytes)]))?;
        }
        for bytes in self.blobs.values() {
            out.part(&BackupPart::Blob(bytes.clone()))?;
        }
        let buffered = out.end()?;
        let compressor = buffered.into_inner()?;
        compressor.finish()?;
        Ok(())
    }

    fn decode(file: File) -> Result<Self, String> {
        let unreadable = |error: BackupError| match error {
            BackupError::Foreign => "it is not an archive file".to_owned(),
            BackupError::Truncated => "it is truncated".to_owned(),
            BackupError::Damaged(what) => what.to_owned(),
            BackupError::Newer | BackupError::Io(_) => error.to_string(),
        };
        let undecodable = |error: RecordError| error.to_string();
        let decompressor = zstd::Decoder::new(file).map_err(|e| e.to_string())?;
        let mut reader = BackupReader::begin(decompressor).map_err(unreadable)?;
        if reader.head().version != FORMAT {
            return Err(format!("its format is {:?}, and this version reads {FORMAT:?}", reader.head().version));
        }
        let mut segment = Self::default();
        while let Some(part) = reader.part().map_err(unreadable)? {
            match part {
                BackupPart::Blob(bytes) => {
                    segment.blobs.insert(BlobHash::of(&bytes), bytes);
                }
                BackupPart::Keys(rows) => {
                    for (kind, bytes) in rows {
                        match kind.as_str() {
                            ENTRY => segment.entries.push(decode_entry(&bytes).map_err(undecodable)?),
                            ROLLOUT => segment.rollouts.push(decode_rollout(&bytes).map_err(undecodable)?),
                            _ => return Err(format!("it has a row of the unknown kind {kind:?}")),
                        }
                    }
                }
            }
        }
        Ok(segment)
    }

    /// Checks that the entries are exactly those of `span`, and that every decision's input is complete.
    fn verify(&self, span: Span) -> Result<(), String> {
        let link = verify_chain_from(span.after.link, &self.entries).map_err(|broken| broken.to_string())?;
        let decision = self.decisions().last().map_or(span.after.decision, |decision| decision.id);
        if (Position { link, decision }) != span.last {
            return Err("its last entry is not the one that its name gives".to_owned());
        }
        let mut checked = BTreeSet::new();
        for Decision { id, input, .. } in self.decisions() {
            let incomplete = |why: &dyn fmt::Display| format!("the input of decision {id} is incomplete: {why}");
            let mut values = input_values(*input, |hash| self.blob(hash)).map_err(|error| incomplete(&error))?;
            while let Some(root) = values.pop() {
                // Decisions share their fleet, mask and bases, so each is checked only once.
                let is_new = checked.insert(root);
                if !is_new {
                    continue;
                }
                let parts = parts_of(root, |hash| self.blob(hash)).map_err(|error| incomplete(&error))?;
                if let Some(part) = parts.iter().find(|part| !self.blobs.contains_key(part)) {
                    return Err(incomplete(&format_args!("blob {part} is missing")));
                }
                values.extend(base_of(root, |hash| self.blob(hash)).map_err(|error| incomplete(&error))?);
            }
        }
        Ok(())
    }
}

/// Why the archive cannot be read or written. The store was not changed.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("{entries} are missing from the archive {dir}: copy their files from another server's archive or a backup")]
    Missing { dir: PathBuf, entries: String },
    #[error("the archive file {file}, which holds {entries}, is damaged or was altered: {why}")]
    Damaged { file: PathBuf, entries: String, why: String },
    #[error("{0} is missing or invalid, so the archive's end is unknown: restore it, or name the last archive file")]
    NoEnd(PathBuf),
    #[error("the archive {path} cannot be used: {error}")]
    Io { path: PathBuf, error: io::Error },
}

/// An archive directory, which is created with its first file.
#[derive(Debug, Clone)]
pub struct Archive {
    dir: PathBuf,
}

impl Archive {
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Opens an archive without its store and returns its end. `path` is the directory, or the file to end with.
    pub fn open(path: &Path) -> Result<(Self, Position), ArchiveError> {
        let named = path.file_name().and_then(|name| Span::from_file_name(name.to_str()?));
        if let Some((span, dir)) = named.zip(path.parent()) {
            return Ok((Self::new(Path::new(".").join(dir)), span.last));
        }
        let archive = Self::new(path);
        fs::read_dir(path).map_err(|error| archive.io_error(error))?;
        let newest = archive.newest().ok_or_else(|| ArchiveError::NoEnd(path.join(NEWEST)))?;
        Ok((archive, newest.last))
    }

    #[must_use]
    pub fn path(&self, span: Span) -> PathBuf {
        self.dir.join(span.file_name())
    }

    fn io_error(&self, error: io::Error) -> ArchiveError {
        ArchiveError::Io { path: self.dir.clone(), error }
    }

    /// The spans of all files, ordered by their last entry.
    pub fn files(&self) -> Result<Vec<Span>, ArchiveError> {
        let names = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            listed => listed.and_then(|files| files.map(|file| Ok(file?.file_name())).collect::<io::Result<Vec<_>>>()),
        };
        let names = names.map_err(|error| self.io_error(error))?;
        let mut spans: Vec<Span> = names.iter().filter_map(|name| Span::from_file_name(name.to_str()?)).collect();
        spans.sort_by_key(|span| (span.last.link.sequence, span.last.link.hash));
        Ok(spans)
    }

    /// Follows the hashes back from `end`, and returns consecutive spans from the journal's first entry. Where files
    /// are missing, one span covers the gap, and reading it fails.
    pub fn chain(&self, mut end: Position) -> Result<Vec<Span>, ArchiveError> {
        let files = self.files()?;
        let mut chain = Vec::new();
        while end.link.sequence > 0 {
            let ending_earlier = files.partition_point(|file| file.last.link.sequence < end.link.sequence);
            let (earlier, rest) = files.split_at(ending_earlier);
            let gap = Span { after: earlier.last().map(|file| file.last).unwrap_or_default(), last: end };
            let span = rest.iter().find(|file| file.last == end).copied().unwrap_or(gap);
            chain.push(span);
            end = span.after;
        }
        chain.reverse();
        Ok(chain)
    }

    /// Reads and verifies one file.
    pub fn read(&self, span: Span) -> Result<Segment, ArchiveError> {
        let path = self.path(span);
        let entries = span.to_string();
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(ArchiveError::Missing { dir: self.dir.clone(), entries });
            }
            Err(error) => return Err(ArchiveError::Io { path, error }),
        };
        let verified = Segment::decode(file).and_then(|segment| segment.verify(span).map(|()| segment));
        verified.map_err(|why| ArchiveError::Damaged { file: path, entries, why })
    }

    /// Makes sure that the file of `span` is on disk and reads back as `segment`. Replaces it if it differs.
    pub fn ensure(&self, span: Span, segment: &Segment) -> Result<(), ArchiveError> {
        let is_stored = || self.read(span).map(|stored| stored == *segment);
        if is_stored().unwrap_or(false) {
            // Its writer may have crashed before syncing the directory, or someone may have copied it here.
            return sync(&self.path(span)).and_then(|()| sync(&self.dir)).map_err(|error| self.io_error(error));
        }
        self.replace(&span.file_name(), |file| segment.encode(file)).map_err(|error| self.io_error(error))?;
        if !is_stored()? {
            return Err(self.io_error(io::Error::other("a new file reads back differently")));
        }
        Ok(())
    }

    fn newest(&self) -> Option<Span> {
        Span::from_file_name(fs::read_to_string(self.dir.join(NEWEST)).ok()?.trim_end())
    }

    /// Records `span` as the end of the archive.
    pub fn set_newest(&self, span: Span) -> Result<(), ArchiveError> {
        if self.newest() == Some(span) {
            return Ok(());
        }
        self.replace(NEWEST, |file| writeln!(file, "{}", span.file_name())).map_err(|error| self.io_error(error))
    }

    /// Writes a file atomically and durably, for the owner only. A failure leaves no partial file. The temporary
    /// name is random, so that writers who share the directory do not collide.
    fn replace(&self, name: &str, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        self.create_directory()?;
        self.remove_abandoned_files()?;
        let mut partial = tempfile::Builder::new().prefix(PARTIAL).tempfile_in(&self.dir)?;
        write(partial.as_file_mut())?;
        partial.as_file().sync_all()?;
        partial.persist(self.dir.join(name))?;
        sync(&self.dir)
    }

    /// Creates the directory and its missing ancestors. The parent of each new directory is synced, so that the new
    /// entry survives a crash.
    fn create_directory(&self) -> io::Result<()> {
        let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
        let missing = self.dir.ancestors().take_while(is_missing).count();
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let absolute = self.dir.canonicalize()?;
        for parent in absolute.ancestors().skip(1).take(missing) {
            sync(parent)?;
        }
        Ok(())
    }

    /// Removes the partial files that crashes left behind.
    fn remove_abandoned_files(&self) -> io::Result<()> {
        for file in fs::read_dir(&self.dir)?.flatten() {
            let is_partial = file.file_name().to_string_lossy().starts_with(PARTIAL);
            if is_partial && age(&file).is_some_and(|age| age > ABANDONED_AFTER) {
                let _ = fs::remove_file(file.path());
            }
        }
        Ok(())
    }
}

/// The time since the file was last modified, if that is known.
fn age(file: &fs::DirEntry) -> Option<Duration> {
    let modified = file.metadata().and_then(|metadata| metadata.modified()).ok()?;
    modified.elapsed().ok()
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Event, EventKind};
    use tidegate_domain::{Principal, Wall};

    /// A segment of three events by `who`.
    fn segment(after: Position, who: &str) -> (Span, Segment) {
        let mut last = after;
        let mut segment = Segment::default();
        for _ in 0..3 {
            let subject = Principal(who.to_owned());
            let kind = EventKind::RampsPaused;
            let body = EntryBody::Event(Event { subject, reason: String::new(), kind, decision: None });
            let entry = Entry::following(&last.link, Wall(7), body);
            last = last.advanced(&entry);
            segment.entries.push(entry);
        }
        (Span { after, last }, segment)
    }

    #[test]
    fn file_names_are_stable_and_parsed_strictly() {
        let last = Position { link: ChainLink { sequence: 258, hash: [0xab; 32] }, decision: 9 };
        let name = format!("000000000000-0-{}_000000000258-9-{}.zst", "0".repeat(64), "ab".repeat(32));
        let span = Span { after: Position::default(), last };
        assert_eq!((span.file_name(), Span::from_file_name(&name)), (name.clone(), Some(span)));
        for other in [name.replace("ab", "AB"), name.replace("258", "000"), format!("{name}.bak"), "é_é.zst".into()] {
            assert_eq!(Span::from_file_name(&other), None, "{other}");
        }
    }

    #[test]
    fn altered_file_is_reported_and_then_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::new(dir.path().join("a/b"));
        let (span, original) = segment(Position::default(), "anna");
        archive.ensure(span, &original).unwrap();
        let whole = fs::read(archive.path(span)).unwrap();
        let mut forged = Vec::new();
        segment(Position::default(), "bob").1.encode(&mut forged).unwrap();
        let truncated = (0..whole.len()).map(|cut| whole[..cut].to_vec());
        for bytes in truncated.chain([forged, [&whole[..], b"x"].concat()]) {
            fs::write(archive.path(span), bytes).unwrap();
            let error = archive.read(span).unwrap_err().to_string();
            assert!(error.contains("entries 1 to 3, is damaged or was altered"), "{error}");
        }
        archive.ensure(span, &original).unwrap();
        assert_eq!(archive.read(span).unwrap(), original);
    }

    #[test]
    fn chain_follows_one_branch_and_covers_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::new(dir.path());
        let first = segment(Position::default(), "anna");
        let abandoned = segment(first.0.last, "bob");
        let second = segment(first.0.last, "anna");
        let third = segment(second.0.last, "anna");
        for (span, segment) in [&first, &abandoned, &second, &third] {
            archive.ensure(*span, segment).unwrap();
        }
        assert_eq!(archive.chain(abandoned.0.last).unwrap(), [first.0, abandoned.0]);
        fs::remove_file(archive.path(second.0)).unwrap();
        assert_eq!(archive.chain(third.0.last).unwrap(), [first.0, second.0, third.0]);
        let error = archive.read(second.0).unwrap_err().to_string();
        assert!(error.starts_with("entries 4 to 6 are missing from the archive"), "{error}");
    }
}
