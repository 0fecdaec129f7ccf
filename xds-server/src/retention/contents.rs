//! Reads history from the store together with the blobs that it refers to.

use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use tidegate_controller::history;
use tidegate_store::archive::{Position, Segment, Span, decision_in};
use tidegate_store::record::{BlobError, Entry, Rollout, base_of, input_values, parts_of, verify_chain_from};
use tidegate_store::{BlobHash, Store};

/// Entries read at a time.
const PAGE: usize = 256;
/// Entries whose inputs are fetched together, because the store may be far away.
const PREFETCH: usize = 32;

type Blobs = BTreeMap<BlobHash, Vec<u8>>;

/// One journal entry and what belongs to it.
pub(super) struct Item {
    pub(super) entry: Entry,
    /// The position after the entry.
    pub(super) position: Position,
    /// The rollout whose ID is the entry's sequence.
    pub(super) rollout: Option<Rollout>,
    /// The blobs that it refers to and no earlier item did.
    pub(super) blobs: Blobs,
}

/// Collects the blobs that history refers to, and reads each value once.
#[derive(Debug, Default)]
pub(super) struct References {
    pub(super) hashes: BTreeSet<BlobHash>,
}

impl References {
    /// Visits the entries after `from` and up to the sequence `last`, verifying the chain.
    pub(super) fn walk(
        &mut self,
        store: &dyn Store,
        mut from: Position,
        last: u64,
        mut visit: impl FnMut(Item) -> ControlFlow<()>,
    ) -> Result<()> {
        while from.link.sequence < last {
            let after = from.link.sequence;
            let page = history::entries(store, after, last, PAGE)?;
            ensure!(!page.is_empty(), "the journal's entries after {after} are missing");
            let end = verify_chain_from(from.link, &page)?.sequence;
            let mut rollouts = history::rollouts(store, after + 1..=end)?;
            for entries in page.chunks(PREFETCH) {
                let mut fetched = Blobs::new();
                fetch(store, entries.iter().filter_map(decision_in).map(|decision| decision.input), &mut fetched)?;
                for entry in entries {
                    let rollout = rollouts.remove(&entry.sequence);
                    let mut blobs = Blobs::new();
                    if let Some(decision) = decision_in(entry) {
                        blobs.extend(fetched.remove_entry(&decision.input));
                        let added = self.add_input(store, decision.input, &mut blobs);
                        added.with_context(|| format!("the input of decision {} cannot be read", decision.id))?;
                    }
                    if let Some(rollout) = &rollout {
                        self.add_rollout(store, rollout, &mut blobs)?;
                    }
                    from = from.advanced(entry);
                    if visit(Item { entry: entry.clone(), position: from, rollout, blobs }).is_break() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds the blobs of a chunked value, unless it was added before. Their contents go to `blobs`. Such a value is
    /// stored as a `root` blob that lists its parts, or that names its base, which is added too.
    pub(super) fn add_value(&mut self, store: &dyn Store, root: BlobHash, blobs: &mut Blobs) -> Result<()> {
        let mut next = Some(root);
        while let Some(version) = next
            && !self.hashes.contains(&version)
        {
            fetch(store, [version], blobs)?;
            let parts = parts_of(version, |hash| blobs.get(&hash).cloned())?;
            fetch(store, parts.iter().copied(), blobs)?;
            if let Some(part) = parts.iter().find(|part| !blobs.contains_key(part)) {
                return Err(BlobError::Missing(*part).into());
            }
            self.hashes.extend(parts);
            next = base_of(version, |hash| blobs.get(&hash).cloned())?;
        }
        Ok(())
    }

    /// Like [`Self::add_value`], for a decision's input and the values that it refers to.
    pub(super) fn add_input(&mut self, store: &dyn Store, root: BlobHash, blobs: &mut Blobs) -> Result<()> {
        if self.hashes.contains(&root) {
            return Ok(());
        }
        self.add_value(store, root, blobs)?;
        let values = input_values(root, |hash| blobs.get(&hash).cloned())?;
        values.into_iter().try_for_each(|value| self.add_value(store, value, blobs))
    }

    /// Adds a rollout's documents and its canary's plan. A row can be written without them, for a configuration that
    /// never took effect.
    pub(super) fn add_rollout(&mut self, store: &dyn Store, rollout: &Rollout, blobs: &mut Blobs) -> Result<()> {
        for root in rollout.plan.into_iter().chain([rollout.documents]) {
            match self.add_value(store, root, blobs) {
                Err(error) if error.downcast_ref() == Some(&BlobError::Missing(root)) => {}
                added => added.with_context(|| format!("rollout {} cannot be read", rollout.id))?,
            }
        }
        Ok(())
    }
}

/// Adds those of the wanted blobs that the store has.
fn fetch(store: &dyn Store, wanted: impl IntoIterator<Item = BlobHash>, blobs: &mut Blobs) -> Result<()> {
    let wanted: Vec<BlobHash> = wanted.into_iter().filter(|hash| !blobs.contains_key(hash)).collect();
    if !wanted.is_empty() {
        let found = store.get_blobs(&wanted)?;
        blobs.extend(wanted.into_iter().zip(found).filter_map(|(hash, bytes)| Some((hash, bytes?))));
    }
    Ok(())
}

/// Reads a sealed segment from the store.
pub(super) fn segment(store: &dyn Store, span: Span) -> Result<Segment> {
    let mut segment = Segment::default();
    let mut end = span.after;
    References::default().walk(store, span.after, span.last.link.sequence, |item| {
        end = item.position;
        segment.entries.push(item.entry);
        segment.rollouts.extend(item.rollout);
        segment.blobs.extend(item.blobs);
        ControlFlow::Continue(())
    })?;
    ensure!(end == span.last, "{span} changed in the store after they were sealed");
    Ok(segment)
}
