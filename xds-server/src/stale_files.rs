//! Finds out whether a reload would undo a narrowing of residency that its files never had.
//!
//! `config apply` changes the store and leaves the server's directory as it was. A later reload of that directory would
//! permit the country again, although nobody decided so. Files do not say how old they are, and they may have been
//! edited in other places. So the server remembers what each source held when it was last read, and compares the reload
//! with the revisions that were applied since. If it does not know the source, it compares with the whole history,
//! and with the record of narrowings, which outlasts that.
//!
//! You need no flag to take back a narrowing that the same directory had when the server last started or reloaded it.
//! With `--dir`, that holds for the files that your token last reloaded on the same running server. The store remembers
//! narrowings after their history is pruned, unless they predate 0.3.0.

mod narrowings;

pub(crate) use narrowings::NarrowingRecorder;

use crate::runtime::lock;
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use tidegate_config::Loaded;
use tidegate_controller::policy::{Bundle, lifted_denials};
use tidegate_controller::{Candidate, Model, persist};
use tidegate_domain::{ClassIx, Fleet, Jurisdiction, Permitted, PolicyMask, RolloutStage};
use tidegate_store::Store;
use tidegate_store::record::Rollout;

/// Maximum earlier configurations that one reload is compared with, because each must be parsed.
const COMPARED_MAX: usize = 64;

/// The origin of a reload's files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// This server's `--config`.
    Directory,
    /// A request from the holder of a token, by subject.
    SentBy(String),
}

/// A fleet with the answers of its policy.
#[derive(Debug, Clone)]
pub(crate) struct Residency {
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) mask: Arc<PolicyMask>,
}

impl Residency {
    /// Evaluates the candidate's policy. Blocks.
    pub(crate) fn of(candidate: &Candidate) -> Self {
        let mask = candidate.bundle.mask(&candidate.fleet, None).mask;
        Self { fleet: Arc::clone(&candidate.fleet), mask: Arc::new(mask) }
    }

    pub(crate) fn active_in(model: &Model) -> Self {
        Self { fleet: Arc::clone(&model.whole_fleet), mask: Arc::clone(&model.mask) }
    }

    /// A revision does not cover the policy, so the bundles are compared too.
    fn is_same_as(&self, other: &Self) -> bool {
        self.fleet.revision == other.fleet.revision && self.mask.bundle == other.mask.bundle
    }

    /// `None` if the policy does not compile.
    fn of_files(loaded: Loaded) -> Option<Self> {
        let mask = Bundle::compile(loaded.policy).ok()?.mask(&loaded.fleet, None).mask;
        Some(Self { fleet: Arc::new(loaded.fleet), mask: Arc::new(mask) })
    }

    /// Describes everything that this permits and `active` does not.
    ///
    /// A diff has one line for all the countries that a class gains, and such lines cannot be matched between two
    /// configurations. So each of `countries` gets a line of its own here.
    fn beyond(&self, active: &Self, countries: &BTreeSet<Jurisdiction>) -> BTreeSet<String> {
        let before = permitted_by_class(&active.fleet);
        let mut found = BTreeSet::from_iter(tidegate_config::compare(&active.fleet, &self.fleet).widenings);
        for (class, after) in permitted_by_class(&self.fleet) {
            let Some(before) = before.get(&class) else { continue };
            let added = countries.iter().filter(|country| after.contains(**country) && !before.contains(**country));
            found.extend(added.map(|country| format!("{class}: now permitted in {country} too")));
        }
        found.extend(lifted_denials((&active.fleet, &active.mask), (&self.fleet, &self.mask)));
        found
    }

    /// The countries that its classes, regions and client groups name.
    fn countries(&self) -> BTreeSet<Jurisdiction> {
        let mut all: BTreeSet<_> = self.fleet.regions.iter().map(|region| region.jurisdiction).collect();
        all.extend(self.fleet.groups.iter().map(|group| group.jurisdiction));
        for class in &self.fleet.classes {
            if let Permitted::Only(countries) = &class.permitted {
                all.extend(countries);
            }
        }
        all
    }
}

fn permitted_by_class(fleet: &Fleet) -> BTreeMap<String, &Permitted> {
    let classes = fleet.classes.iter().enumerate();
    classes.map(|(index, class)| (fleet.class_name(ClassIx::from(index)), &class.permitted)).collect()
}

/// The files of one source when they were last read.
#[derive(Debug, Clone)]
struct LastRead {
    files: Residency,
    /// They permitted nothing that the active configuration forbade.
    was_current: bool,
    /// The ID of the newest rollout at that time, or 0.
    rollout: u64,
}

/// The permissions that a reload would bring back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UndoneNarrowing {
    /// An earlier revision that had them.
    pub(crate) earlier: String,
    pub(crate) permissions: Vec<String>,
}

/// The last read of each source. It is held only in memory, because a replaced server may have other files.
#[derive(Debug, Default)]
pub(crate) struct ReloadSources(Mutex<BTreeMap<Source, LastRead>>);

impl ReloadSources {
    /// Reads the server's directory at startup. `rollout` is the ID of the newest rollout. Blocks.
    pub(crate) fn read_directory(&self, dir: &Path, active: &Candidate, rollout: u64) {
        let Ok(loaded) = tidegate_config::load_dir(dir).and_then(|files| files.succeeding(&active.fleet)) else {
            return;
        };
        let Some(files) = Residency::of_files(loaded.or_bundle_of(active.bundle.files())) else { return };
        let was_current = files.beyond(&Residency::of(active), &files.countries()).is_empty();
        lock(&self.0).insert(Source::Directory, LastRead { files, was_current, rollout });
    }

    /// Records that the files of `source` are the active configuration, as of the rollout with this ID.
    pub(crate) fn record_applied(&self, source: Source, files: Residency, rollout: u64) {
        lock(&self.0).insert(source, LastRead { files, was_current: true, rollout });
    }

    /// Finds the narrowing that replacing `active` with `files` would undo. Blocks.
    pub(crate) fn undone_narrowing(
        &self,
        store: &dyn Store,
        source: &Source,
        active: &Residency,
        files: &Residency,
    ) -> Result<Option<UndoneNarrowing>> {
        let countries = files.countries();
        let widenings = files.beyond(active, &countries);
        if widenings.is_empty() {
            return Ok(None);
        }
        let brought_back_from = |earlier: &Residency| {
            let permissions: Vec<_> = earlier.beyond(active, &countries).intersection(&widenings).cloned().collect();
            let earlier = earlier.fleet.revision.to_string();
            (!permissions.is_empty()).then_some(UndoneNarrowing { earlier, permissions })
        };
        let last_read = lock(&self.0).get(source).cloned();
        let current_read = last_read.as_ref().filter(|read| read.was_current);
        let history = applied_since(persist::rollouts(store)?, current_read.map_or(0, |read| read.rollout));
        // Files that were never applied are no proof of a narrowing: they may have been edited before a restart.
        let was_replaced = |read: &LastRead| {
            let revision = read.files.fleet.revision;
            revision != active.fleet.revision && history.iter().any(|rollout| rollout.from == revision)
        };
        if let Some(read) = &last_read
            && (read.was_current || was_replaced(read))
            && let Some(undone) = brought_back_from(&read.files)
        {
            return Ok(Some(undone));
        }
        for rollout in &history {
            let documents = persist::documents_of(store, rollout.documents)?;
            let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
            // This version may reject the files of an earlier one.
            let earlier = tidegate_config::load_documents(texts.collect()).ok().and_then(Residency::of_files);
            if let Some(undone) = earlier.as_ref().and_then(brought_back_from) {
                return Ok(Some(undone));
            }
        }
        // A source that was current has had every earlier narrowing, and may take those back.
        if current_read.is_some() { Ok(None) } else { narrowings::undone_by(store, &widenings) }
    }
}

/// Selects the completed rollouts from the ID `first` on, newest first, and one for each set of documents. If `all`
/// lacks that ID, the store was emptied or pruned since, and every rollout is selected.
fn applied_since(all: Vec<Rollout>, first: u64) -> Vec<Rollout> {
    let start = all.iter().position(|rollout| rollout.id == first).unwrap_or(0);
    let mut documents = BTreeSet::new();
    let applied = all.into_iter().skip(start).rev().filter(|rollout| rollout.stage == RolloutStage::Complete);
    applied.filter(|rollout| documents.insert(rollout.documents)).take(COMPARED_MAX).collect()
}
