//! Content-addressed blobs, and chunking of values too large for one blob.
//!
//! A *leaf* is a blob that holds bytes of the value. A value that needs several also gets a *manifest*, which lists
//! their hashes. The *root* is the manifest or, for a small value, its only leaf. The root can also be a *delta*,
//! which holds the changes from another value, its *base*.

use crate::record::codec::{RecordError, bad};
use crate::record::patch;
use prost::Message;
use std::fmt;
use tidegate_proto::record as w;

/// The largest stored blob in bytes.
pub const BLOB_MAX: usize = 512 * 1024;
/// Payload of one leaf, leaving space for its frame.
const LEAF_MAX: usize = BLOB_MAX - 16;
/// The largest value that may be chunked, in bytes. Bounds a reader's memory use.
pub const VALUE_MAX: usize = 1 << 30;
/// The most deltas between a value and its checkpoint. A reader fetches them one after another.
pub const DELTAS_MAX: usize = 64;

/// SHA-256 of a stored blob.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BlobHash(pub [u8; 32]);
impl BlobHash {
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(sha256(bytes))
    }
    /// Parses 64 hexadecimal digits.
    #[must_use]
    pub fn parse(digits: &str) -> Option<Self> {
        hex::decode(digits).ok()?.try_into().ok().map(Self)
    }
}
impl fmt::Display for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}
impl fmt::Debug for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlobHash({self})")
    }
}

#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes).as_ref());
    out
}

/// A value as blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunked {
    /// The hash that identifies the whole value.
    pub root: BlobHash,
    /// Blobs to store, chunks before the root.
    pub blobs: Vec<(BlobHash, Vec<u8>)>,
}

/// Why a value could not be chunked or reassembled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlobError {
    /// A blob is not in the store. Nothing was changed.
    #[error("blob {0} is missing")]
    Missing(BlobHash),
    /// A blob's bytes do not hash to its name: the store is damaged. Nothing was changed; do not retry.
    #[error("blob {0} is damaged: its contents do not match its hash")]
    Damaged(BlobHash),
    /// The bytes are not a valid blob. Nothing was changed; do not retry.
    #[error("blob {hash} cannot be read: {error}")]
    Unreadable { hash: BlobHash, error: RecordError },
    /// The value is larger than [`VALUE_MAX`]. Nothing was changed; do not retry.
    #[error("a value of {0} bytes is too large to store as blobs")]
    TooLarge(u64),
}

fn leaf(bytes: &[u8]) -> (BlobHash, Vec<u8>) {
    let blob = w::Blob { kind: Some(w::blob::Kind::Leaf(bytes.to_vec())) }.encode_to_vec();
    (BlobHash::of(&blob), blob)
}

/// Splits up to [`VALUE_MAX`] bytes into blobs of at most [`BLOB_MAX`]. Equal bytes give equal blobs.
pub fn chunk(bytes: &[u8]) -> Result<Chunked, BlobError> {
    if bytes.len() > VALUE_MAX {
        return Err(BlobError::TooLarge(bytes.len() as u64));
    }
    if bytes.len() <= LEAF_MAX {
        let (root, blob) = leaf(bytes);
        return Ok(Chunked { root, blobs: vec![(root, blob)] });
    }
    let mut blobs: Vec<_> = bytes.chunks(LEAF_MAX).map(leaf).collect();
    let parts = blobs.iter().flat_map(|(hash, _)| hash.0).collect();
    let manifest = w::Manifest { length: bytes.len() as u64, parts };
    let root = w::Blob { kind: Some(w::blob::Kind::Manifest(manifest)) }.encode_to_vec();
    let hash = BlobHash::of(&root);
    blobs.push((hash, root));
    Ok(Chunked { root: hash, blobs })
}

/// The values that a delta depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeltaLinks {
    /// `None` in a checkpoint.
    pub(crate) base: Option<BlobHash>,
    /// The roots that the rebuilt value refers to.
    pub(crate) uses: Vec<BlobHash>,
}

impl DeltaLinks {
    fn read(hash: BlobHash, delta: &w::Delta) -> Result<Self, BlobError> {
        let root = |bytes: &Vec<u8>| match <[u8; 32]>::try_from(bytes.as_slice()) {
            Ok(root) => Ok(BlobHash(root)),
            Err(_) => Err(BlobError::Unreadable { hash, error: bad("Delta", "a root that is not 32 bytes long") }),
        };
        let base = delta.base.as_ref().map(root).transpose()?;
        let uses = delta.uses.iter().map(root).collect::<Result<_, _>>()?;
        Ok(Self { base, uses })
    }
}

/// Makes a delta of a stored patch. `None` if it does not fit in one blob.
pub(crate) fn delta(links: &DeltaLinks, patch: Vec<u8>) -> Option<Chunked> {
    let base = links.base.map(|base| base.0.to_vec());
    let uses = links.uses.iter().map(|root| root.0.to_vec()).collect();
    let blob = w::Blob { kind: Some(w::blob::Kind::Delta(w::Delta { base, uses, patch })) }.encode_to_vec();
    if blob.len() > BLOB_MAX {
        return None;
    }
    let root = BlobHash::of(&blob);
    Some(Chunked { root, blobs: vec![(root, blob)] })
}

/// `None` if `root` is not a delta.
pub(crate) fn links_of(
    root: BlobHash,
    get: &impl Fn(BlobHash) -> Option<Vec<u8>>,
) -> Result<Option<DeltaLinks>, BlobError> {
    match fetch(root, get)? {
        w::blob::Kind::Delta(delta) => DeltaLinks::read(root, &delta).map(Some),
        w::blob::Kind::Leaf(_) | w::blob::Kind::Manifest(_) => Ok(None),
    }
}

/// Returns the root of the value that this one is a change of, if any. It must be retained as long as this one is, and
/// may have a base of its own.
pub fn base_of(root: BlobHash, get: impl Fn(BlobHash) -> Option<Vec<u8>>) -> Result<Option<BlobHash>, BlobError> {
    Ok(links_of(root, &get)?.and_then(|links| links.base))
}

fn fetch(hash: BlobHash, get: &impl Fn(BlobHash) -> Option<Vec<u8>>) -> Result<w::blob::Kind, BlobError> {
    let bytes = get(hash).ok_or(BlobError::Missing(hash))?;
    if BlobHash::of(&bytes) != hash {
        return Err(BlobError::Damaged(hash));
    }
    let unreadable = |error| BlobError::Unreadable { hash, error };
    let blob = w::Blob::decode(bytes.as_slice()).map_err(|e| unreadable(RecordError::Malformed(e.to_string())))?;
    if blob.encode_to_vec() != bytes {
        return Err(unreadable(RecordError::NotCanonical));
    }
    blob.kind.ok_or_else(|| unreadable(RecordError::Kind { expected: "blob" }))
}

/// Returns the hashes of a value's own blobs, including its root. All must be retained as long as the value is, and so
/// must its [base](base_of).
pub fn parts_of(root: BlobHash, get: impl Fn(BlobHash) -> Option<Vec<u8>>) -> Result<Vec<BlobHash>, BlobError> {
    match fetch(root, &get)? {
        w::blob::Kind::Leaf(_) | w::blob::Kind::Delta(_) => Ok(vec![root]),
        w::blob::Kind::Manifest(manifest) => {
            let mut parts = split_parts(root, &manifest)?;
            parts.push(root);
            Ok(parts)
        }
    }
}

fn split_parts(root: BlobHash, w::Manifest { length, parts }: &w::Manifest) -> Result<Vec<BlobHash>, BlobError> {
    if *length > VALUE_MAX as u64 {
        return Err(BlobError::TooLarge(*length));
    }
    let (hashes, rest) = parts.as_chunks::<32>();
    if !rest.is_empty() || hashes.len() as u64 != length.div_ceil(LEAF_MAX as u64) {
        let error = bad("Manifest.parts", format_args!("{} bytes", parts.len()));
        return Err(BlobError::Unreadable { hash: root, error });
    }
    Ok(hashes.iter().copied().map(BlobHash).collect())
}

/// Reassembles the value with hash `root`, verifying every hash.
pub fn assemble(root: BlobHash, get: impl Fn(BlobHash) -> Option<Vec<u8>>) -> Result<Vec<u8>, BlobError> {
    // The newest first.
    let mut patches = Vec::new();
    let mut next = root;
    let mut value = loop {
        let delta = match fetch(next, &get)? {
            w::blob::Kind::Leaf(bytes) => break bytes,
            w::blob::Kind::Manifest(manifest) => break join_parts(next, &manifest, &get)?,
            w::blob::Kind::Delta(delta) => delta,
        };
        let base = DeltaLinks::read(next, &delta)?.base;
        patches.push((next, delta.patch));
        let Some(base) = base else { break Vec::new() };
        if patches.len() > DELTAS_MAX {
            let error = bad("Delta.base", format_args!("a chain of more than {DELTAS_MAX} deltas"));
            return Err(BlobError::Unreadable { hash: root, error });
        }
        next = base;
    };
    for (hash, stored) in patches.into_iter().rev() {
        value = patch::apply(&value, &stored, VALUE_MAX).map_err(|error| BlobError::Unreadable { hash, error })?;
    }
    Ok(value)
}

fn join_parts(
    root: BlobHash,
    manifest: &w::Manifest,
    get: &impl Fn(BlobHash) -> Option<Vec<u8>>,
) -> Result<Vec<u8>, BlobError> {
    let mut value = Vec::new();
    for part in split_parts(root, manifest)? {
        match fetch(part, get)? {
            w::blob::Kind::Leaf(bytes) => value.extend_from_slice(&bytes),
            w::blob::Kind::Manifest(_) | w::blob::Kind::Delta(_) => {
                let error = RecordError::Kind { expected: "leaf" };
                return Err(BlobError::Unreadable { hash: part, error });
            }
        }
    }
    if value.len() as u64 == manifest.length {
        Ok(value)
    } else {
        let error = bad("Manifest.length", manifest.length);
        Err(BlobError::Unreadable { hash: root, error })
    }
}
