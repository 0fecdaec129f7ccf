//! Reads history across the cut, the position up to which the journal is pruned: older entries from this server's
//! archive, and newer ones from the store.

use super::{Retention, state};
use crate::runtime::lock;
use anyhow::Result;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use tidegate_controller::history::{self, SLICE_MAX, VerifiedPage};
use tidegate_store::archive::{ArchiveError, Segment, Span};
use tidegate_store::record::Decision;
use tidegate_store::{BlobHash, Store};

/// The file that was read last, because a client pages through it.
#[derive(Debug)]
pub(super) struct CachedFile {
    span: Span,
    /// Size and modification time.
    stamp: (u64, SystemTime),
    segment: Arc<Segment>,
}

/// Where the blobs of a decision's input are.
pub(crate) type BlobSource<'a> = Box<dyn Fn(BlobHash) -> Option<Vec<u8>> + 'a>;

/// A file's size and modification time, which show whether it has changed since it was cached.
fn file_stamp(path: &Path) -> Option<(u64, SystemTime)> {
    let metadata = path.metadata().ok()?;
    let modified = metadata.modified().ok()?;
    Some((metadata.len(), modified))
}

impl Retention {
    fn read(&self, span: Span) -> Result<Arc<Segment>, ArchiveError> {
        let stamp = file_stamp(&self.archive.path(span));
        if let Some(cached) = lock(&self.cached).as_ref().filter(|c| c.span == span && Some(c.stamp) == stamp) {
            return Ok(Arc::clone(&cached.segment));
        }
        let segment = Arc::new(self.archive.read(span)?);
        *lock(&self.cached) = stamp.map(|stamp| CachedFile { span, stamp, segment: Arc::clone(&segment) });
        Ok(segment)
    }

    /// Returns the verified page after the entry `after`. A missing or damaged archive file is reported in the page as
    /// a break in the hash chain, and the next page continues after it. Any other I/O error fails the call.
    pub(crate) fn verified_page(&self, store: &dyn Store, after: u64, limit: usize) -> Result<VerifiedPage> {
        let cut = state::cut(store)?;
        // A page is verified from the link (sequence number and hash) of the entry before it. At the cut that entry is
        // pruned from the store, so the link that the cut recorded is used.
        if after == cut.link.sequence {
            return Ok(history::verified_page_from(store, after, Some(cut.link), limit)?);
        }
        let archived_span = if after < cut.link.sequence {
            let spans = self.archive.chain(cut)?;
            spans.into_iter().find(|span| after < span.last.link.sequence)
        } else {
            None
        };
        let Some(span) = archived_span else {
            return Ok(history::verified_page(store, after, limit)?);
        };
        let (entries, chain_error) = match self.read(span) {
            Ok(segment) => {
                let page = segment.entries.iter().filter(|entry| entry.sequence > after);
                (page.take(limit.clamp(1, SLICE_MAX)).cloned().collect(), None)
            }
            Err(error @ ArchiveError::Io { .. }) => return Err(error.into()),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        let next = Some(entries.last().map_or(span.last.link.sequence, |entry| entry.sequence));
        Ok(VerifiedPage { entries, chain_error, next })
    }

    /// The archived segment that holds the first decision after the ID `after`, or `None` if that is not pruned.
    fn segment_after(&self, store: &dyn Store, after: u64) -> Result<Option<Arc<Segment>>> {
        let cut = state::cut(store)?;
        if after >= cut.decision {
            return Ok(None);
        }
        let spans = self.archive.chain(cut)?;
        let Some(span) = spans.into_iter().find(|span| after < span.last.decision) else { return Ok(None) };
        Ok(Some(self.read(span)?))
    }

    /// Returns up to `limit` decisions after the ID `after`, or `None` if the next one is not pruned.
    pub(crate) fn archived_decisions(
        &self,
        store: &dyn Store,
        after: u64,
        limit: usize,
    ) -> Result<Option<Vec<Decision>>> {
        let Some(segment) = self.segment_after(store, after)? else { return Ok(None) };
        let page = segment.decisions().filter(|decision| decision.id > after);
        Ok(Some(page.take(limit.clamp(1, SLICE_MAX)).cloned().collect()))
    }

    /// Finds a decision in the store, or else in the archive.
    pub(crate) fn decision<'a>(&self, store: &'a dyn Store, id: u64) -> Result<Option<(Decision, BlobSource<'a>)>> {
        let stored = history::decision(store, id)?;
        // A decision from before the cut can be in both places: the store keeps it while live state refers to it, and
        // then until garbage collection deletes it. The store's copy is used if the archive cannot be read.
        let archived = match self.segment_after(store, id.saturating_sub(1)) {
            Err(_) if stored.is_some() => None,
            archived => archived?,
        };
        let Some(segment) = archived else {
            let blobs: BlobSource<'a> = Box::new(move |hash| store.get_blob(hash).ok().flatten());
            return Ok(stored.map(|decision| (decision, blobs)));
        };
        let decision = segment.decisions().find(|decision| decision.id == id).cloned();
        let blobs: BlobSource<'a> = Box::new(move |hash| segment.blob(hash));
        Ok(decision.map(|decision| (decision, blobs)))
    }
}
