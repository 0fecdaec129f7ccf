//! Immutable snapshots: a sorted table of resources per variant and type. Identical content is interned, and unchanged
//! tables are reused between publications.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use super::request::Protocol;
use super::resource::Resource;
use crate::TypeUrl;

/// Name of the resource set that a subscriber is served, such as its client group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Variant(Arc<str>);

impl Variant {
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// How many concatenations a table keeps for streams that ask for the same set.
const CONCATENATIONS_MAX: usize = 8;

/// Up to this many resources are sent as one frame each. More are joined into a single frame.
const FRAMES_MAX: usize = 3;

/// A list of positions, and the protocol's entries at these joined into one buffer.
type Concatenation = (Protocol, Vec<u32>, Bytes);

/// Copies the resources' entries into one buffer.
pub(crate) fn join<'a>(resources: impl IntoIterator<Item = &'a Arc<Resource>>, protocol: Protocol) -> Bytes {
    let entries: Vec<&[u8]> = resources.into_iter().map(|resource| &resource.entry(protocol)[..]).collect();
    entries.concat().into()
}

/// All resources of one type in one variant, by name. Streams keep positions into `names`.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) names: Arc<[Arc<str>]>,
    pub(crate) resources: Vec<Arc<Resource>>,
    concatenations: Mutex<Vec<Concatenation>>,
}

impl Table {
    fn new(map: &ByName) -> Self {
        let names = map.keys().cloned().collect();
        Self { names, resources: map.values().cloned().collect(), concatenations: Mutex::default() }
    }

    pub(crate) fn empty() -> Arc<Self> {
        Arc::new(Self::new(&BTreeMap::new()))
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.names.binary_search_by(|n| n.as_ref().cmp(name)).ok()
    }

    pub(crate) fn content(&self, name: &str) -> Option<u64> {
        self.position(name).map(|p| self.resources[p].content())
    }

    /// The entries at `positions`, in at most three shared buffers.
    pub(crate) fn entries(&self, positions: &[u32], protocol: Protocol) -> Vec<Bytes> {
        if positions.len() > FRAMES_MAX {
            return vec![self.concatenated(positions, protocol)];
        }
        positions.iter().map(|&p| self.resources[p as usize].entry(protocol).clone()).collect()
    }

    /// The entries at `positions` in one buffer, shared by all streams that ask for the same list.
    pub(crate) fn concatenated(&self, positions: &[u32], protocol: Protocol) -> Bytes {
        let mut cache = self.concatenations.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, _, bytes)) = cache.iter().find(|(of, key, _)| *of == protocol && key == positions) {
            return bytes.clone();
        }
        let bytes = join(positions.iter().map(|&p| &self.resources[p as usize]), protocol);
        if cache.len() == CONCATENATIONS_MAX {
            cache.remove(0);
        }
        cache.push((protocol, positions.to_vec(), bytes.clone()));
        bytes
    }

    /// Returns `old` if the content is equal, otherwise this table. Equal names and resources are shared with `old`.
    fn reconciled(self: Arc<Self>, old: &Arc<Self>) -> Arc<Self> {
        let same_names = self.names == old.names;
        if same_names && self.resources.iter().zip(&old.resources).all(|(a, b)| a.content() == b.content()) {
            return Arc::clone(old);
        }
        let share = |r: &Arc<Resource>| match old.position(r.name()) {
            Some(p) if old.resources[p].content() == r.content() => Arc::clone(&old.resources[p]),
            _ => Arc::clone(r),
        };
        Arc::new(Self {
            names: if same_names { Arc::clone(&old.names) } else { Arc::clone(&self.names) },
            resources: self.resources.iter().map(share).collect(),
            concatenations: Mutex::default(),
        })
    }
}

pub(crate) type Tables = [Arc<Table>; TypeUrl::COUNT];

/// By node and the variant that it was admitted to: the variant that it is served instead.
type Overrides = BTreeMap<Arc<str>, BTreeMap<Variant, Variant>>;

/// An immutable, consistent set of resources for every variant.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub(crate) variants: BTreeMap<Variant, Tables>,
    overrides: Overrides,
}

impl Snapshot {
    #[must_use]
    pub fn builder() -> SnapshotBuilder {
        SnapshotBuilder::default()
    }

    /// The variant served to `node`: its override, or else `admitted`.
    #[must_use]
    pub fn served<'a>(&'a self, node: &str, admitted: &'a Variant) -> &'a Variant {
        self.overrides.get(node).and_then(|served| served.get(admitted)).unwrap_or(admitted)
    }

    /// The resources of a variant and type, by name.
    pub fn resources(&self, variant: &Variant, type_url: TypeUrl) -> impl Iterator<Item = &Arc<Resource>> {
        self.variants.get(variant).into_iter().flat_map(move |t| t[type_url.index()].resources.iter())
    }

    /// Shares everything unchanged with `old`. Returns the number of new or changed resources and of removed ones,
    /// counting shared tables once.
    pub(crate) fn reconcile(&mut self, old: &Snapshot) -> (usize, usize) {
        let mut changed = 0;
        let mut removed = 0;
        let empty = empty_tables();
        // Variants that shared a table before and after share the reconciled one too.
        let mut done: Vec<ReconciledTable> = Vec::new();
        for (variant, tables) in &mut self.variants {
            let before = old.variants.get(variant).unwrap_or(&empty);
            for (table, old_table) in tables.iter_mut().zip(before) {
                let known =
                    done.iter().find(|known| Arc::ptr_eq(&known.new, table) && Arc::ptr_eq(&known.old, old_table));
                if let Some(known) = known {
                    *table = Arc::clone(&known.result);
                    continue;
                }
                let reconciled = Arc::clone(table).reconciled(old_table);
                done.push(ReconciledTable {
                    new: Arc::clone(table),
                    old: Arc::clone(old_table),
                    result: Arc::clone(&reconciled),
                });
                *table = reconciled;
                if !Arc::ptr_eq(table, old_table) {
                    let updated = table.resources.iter().filter(|r| old_table.content(r.name()) != Some(r.content()));
                    changed += updated.count();
                    removed += old_table.names.iter().filter(|n| table.position(n).is_none()).count();
                }
            }
        }
        (changed, removed)
    }
}

/// The `result` of [`Table::reconciled`] for one pair of tables.
struct ReconciledTable {
    new: Arc<Table>,
    old: Arc<Table>,
    result: Arc<Table>,
}

pub(crate) fn empty_tables() -> Tables {
    std::array::from_fn(|_| Table::empty())
}

type ByName = BTreeMap<Arc<str>, Arc<Resource>>;

/// Collects resources. Identical resources are stored once across variants.
#[derive(Debug, Default)]
pub struct SnapshotBuilder {
    variants: BTreeMap<Variant, [ByName; TypeUrl::COUNT]>,
    override_node: Overrides,
    /// By type, name and version.
    interned: BTreeMap<(TypeUrl, Arc<str>, Arc<str>), Arc<Resource>>,
}

impl SnapshotBuilder {
    /// Declares a variant, which may stay empty. A variant without declaration or resource is not served.
    pub fn variant(&mut self, variant: &Variant) -> &mut Self {
        self.variants.entry(variant.clone()).or_default();
        self
    }

    /// Serves `node` this `variant` instead of `admitted`, while this snapshot is active. A client chooses its own node
    /// id, so one that was admitted to another variant is unaffected.
    pub fn override_node(&mut self, node: &str, admitted: &Variant, variant: &Variant) -> &mut Self {
        self.override_node.entry(node.into()).or_default().insert(admitted.clone(), variant.clone());
        self.variant(variant)
    }

    /// Puts a resource into a variant; a second one of the same type and name replaces the first.
    pub fn insert(&mut self, variant: &Variant, resource: Resource) -> &mut Self {
        let key = (resource.type_url(), Arc::clone(resource.name()), Arc::clone(resource.version()));
        let resource = Arc::clone(self.interned.entry(key).or_insert_with(|| Arc::new(resource)));
        self.insert_shared(variant, resource)
    }

    /// Puts an already shared resource into a variant.
    pub fn insert_shared(&mut self, variant: &Variant, resource: Arc<Resource>) -> &mut Self {
        let types = self.variants.entry(variant.clone()).or_default();
        types[resource.type_url().index()].insert(Arc::clone(resource.name()), resource);
        self
    }

    /// Builds the snapshot. Variants with equal tables share them.
    #[must_use]
    pub fn build(self) -> Snapshot {
        let mut built: [Vec<Arc<Table>>; TypeUrl::COUNT] = Default::default();
        let mut variants = BTreeMap::new();
        for (variant, types) in self.variants {
            let tables = std::array::from_fn(|t| {
                let table = Table::new(&types[t]);
                let same = |o: &&Arc<Table>| o.names == table.names && o.resources == table.resources;
                if let Some(old) = built[t].iter().find(same) {
                    return Arc::clone(old);
                }
                let table = Arc::new(table);
                built[t].push(Arc::clone(&table));
                table
            });
            variants.insert(variant, tables);
        }
        Snapshot { variants, overrides: self.override_node }
    }
}

/// A snapshot as it was published.
#[derive(Debug)]
pub struct Published {
    pub snapshot: Snapshot,
    /// The caller's generation, sent as `system_version_info`.
    pub tag: u64,
    /// Position in this process's order of publications, from 1.
    pub seq: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn eds(name: &str, value: &str) -> Resource {
        Resource::from_any_bytes(TypeUrl::Eds, name, value.as_bytes()).unwrap()
    }

    #[test]
    fn identical_content_is_held_once() {
        let (de, us) = (Variant::new("de"), Variant::new("us"));
        let mut builder = Snapshot::builder();
        builder.insert(&de, eds("a", "1")).insert(&us, eds("a", "1")).insert(&us, eds("b", "1"));
        let snapshot = builder.build();
        let first = |v| Arc::clone(snapshot.resources(v, TypeUrl::Eds).next().unwrap());
        assert!(Arc::ptr_eq(&first(&de), &first(&us)));
    }

    #[test]
    fn unchanged_tables_and_resources_are_shared_between_publications() {
        let de = Variant::new("de");
        let make = |b: &str| {
            let mut builder = Snapshot::builder();
            builder.insert(&de, eds("a", "1")).insert(&de, eds("b", b));
            builder.build()
        };
        let old = make("1");
        let (mut same, mut other) = (make("1"), make("2"));
        assert_eq!(same.reconcile(&old), (0, 0));
        assert!(Arc::ptr_eq(&same.variants[&de][1], &old.variants[&de][1]));
        assert_eq!(other.reconcile(&old), (1, 0));
        let (new, was) = (&other.variants[&de][1], &old.variants[&de][1]);
        assert!(Arc::ptr_eq(&new.names, &was.names));
        assert!(Arc::ptr_eq(&new.resources[0], &was.resources[0]));
    }
}
