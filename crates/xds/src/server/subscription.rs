//! State of one resource type on one stream: what is subscribed, sent and rejected, and the difference from a table.
//! Ordering between types is handled by [`super::StreamState`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::resource::Resource;
use super::snapshot::Table;

// Markers that take the place of a content hash. `Resource::content` is never below 2.
/// The client holds no version of the resource.
const NOT_HELD: u64 = 0;
/// The client holds the resource at an unknown version.
const UNKNOWN_VERSION: u64 = 1;
/// Bytes allowed for the protobuf key and length in front of a removed name.
const NAME_FRAMING_BYTES: usize = 4;

/// A set of positions.
#[derive(Debug, Default, Clone)]
pub(crate) struct Bits(Vec<u64>);

impl Bits {
    fn new(len: usize) -> Self {
        Self(vec![0; len.div_ceil(64)])
    }

    pub(crate) fn get(&self, at: usize) -> bool {
        self.0.get(at / 64).is_some_and(|w| (w >> (at % 64)) & 1 == 1)
    }

    /// The positions in the set, ascending.
    fn positions(&self) -> impl Iterator<Item = usize> {
        let used_words = self.0.iter().enumerate().filter(|(_, word)| **word != 0);
        used_words.flat_map(|(index, _)| index * 64..(index + 1) * 64).filter(|at| self.get(*at))
    }

    fn set(&mut self, at: usize, on: bool) {
        if let Some(word) = self.0.get_mut(at / 64) {
            *word = (*word & !(1 << (at % 64))) | (u64::from(on) << (at % 64));
        }
    }
}

/// State of a name that is not in the table. Kept only while one of the first three fields is true.
#[derive(Debug, Default)]
struct MissingName {
    /// Subscribed by name.
    named: bool,
    /// The client may hold it.
    held: bool,
    /// The client must be notified that the resource does not exist.
    needs_response: bool,
    /// The client rejected the removal, which is not retried until the table changes.
    removal_rejection: Option<Arc<Rejection>>,
}

/// The details of a NACK.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) message: String,
    pub(crate) at_ms: u64,
}

/// How far the published form of a resource has got towards the client.
#[derive(Debug)]
pub(crate) enum Delivery {
    NotSent,
    Sent,
    Accepted,
    Rejected(Arc<Rejection>),
}

/// The status of one subscribed name.
#[derive(Debug)]
pub(crate) struct ResourceStatus {
    pub(crate) name: Arc<str>,
    /// `None` if nothing is published under the name.
    pub(crate) resource: Option<Arc<Resource>>,
    pub(crate) delivery: Delivery,
}

/// A resource that the client rejected.
#[derive(Debug)]
struct Rejected {
    rejection: Arc<Rejection>,
    content: u64,
    /// The client has never accepted any version, so resources that depend on it must wait.
    is_first_version: bool,
}

/// A resource in an outstanding response.
#[derive(Debug, Clone)]
pub(crate) struct SentEntry {
    pub(crate) name: Arc<str>,
    pub(crate) version: Arc<str>,
    content: u64,
    /// The client has accepted no earlier version.
    is_first_version: bool,
}

/// The one response that may be un-ACKed.
#[derive(Debug)]
pub(crate) struct Outstanding {
    pub(crate) nonce: u64,
    /// The generation that the response was made from.
    pub(crate) tag: u64,
    /// The number of that publication in this process.
    pub(crate) seq: u64,
    pub(crate) entries: Vec<SentEntry>,
    /// Names removed that the client may have held.
    pub(crate) removed: Vec<Arc<str>>,
    /// This response left nothing of its publication unsent.
    pub(crate) complete: bool,
}

/// Limits on the next response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseAllowance {
    pub(crate) adds: bool,
    pub(crate) removals: bool,
    pub(crate) bytes_max: usize,
}

/// Positions to add and names to remove.
#[derive(Debug, Default)]
pub(crate) struct Difference {
    pub(crate) adds: Vec<u32>,
    pub(crate) removed: Vec<Arc<str>>,
    pub(crate) complete: bool,
}

/// What may be waiting to be sent. A publication usually changes few resources, and this saves each stream from
/// comparing all the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unsent {
    Nothing,
    /// Everything of the previous table was sent, so resources can be due only at [`Table::changed_positions`].
    TableChanges,
    /// Any resource can be due.
    Unknown,
}

/// The state of one type on one stream.
#[derive(Debug)]
pub(crate) struct Subscription {
    table: Arc<Table>,
    /// By table position: the content hash that the client holds, [`NOT_HELD`] or [`UNKNOWN_VERSION`].
    held: Vec<u64>,
    /// Positions that are subscribed by name.
    named: Bits,
    /// Positions to send again even if unchanged.
    resend: Bits,
    wildcard: bool,
    missing: BTreeMap<Arc<str>, MissingName>,
    rejected: BTreeMap<Arc<str>, Rejected>,
    /// The last NACK named specific resources, so an ACK of others does not clear it.
    rejected_by_name: bool,
    /// A new wildcard has had no response yet. It gets one even if that is empty.
    unanswered: bool,
    unsent: Unsent,
    pub(crate) outstanding: Option<Outstanding>,
}

impl Subscription {
    pub(crate) fn new(table: &Arc<Table>) -> Self {
        let len = table.names.len();
        Self {
            table: Arc::clone(table),
            held: vec![NOT_HELD; len],
            named: Bits::new(len),
            resend: Bits::new(len),
            wildcard: false,
            missing: BTreeMap::new(),
            rejected: BTreeMap::new(),
            rejected_by_name: false,
            unanswered: false,
            unsent: Unsent::Unknown,
            outstanding: None,
        }
    }

    fn wanted(&self, at: usize) -> bool {
        self.wildcard || self.named.get(at)
    }

    /// The positions that the subscription covers, ascending. A few names cost little, however large the table is.
    fn wanted_positions(&self) -> impl Iterator<Item = usize> {
        let all = self.wildcard.then_some(0..self.held.len());
        let named = (!self.wildcard).then(|| self.named.positions());
        all.into_iter().flatten().chain(named.into_iter().flatten())
    }

    pub(crate) fn is_wildcard(&self) -> bool {
        self.wildcard
    }

    /// The subscribed names, with `*` for a wildcard.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let published = self.table.names.iter().enumerate().filter(|(at, _)| self.named.get(*at)).map(|(_, name)| name);
        let missing = self.missing.iter().filter(|(_, entry)| entry.named).map(|(name, _)| name);
        published.chain(missing).map(|name| &**name).chain(self.wildcard.then_some("*"))
    }

    /// The names that are subscribed, but not in the table.
    pub(crate) fn missing_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.missing.iter().filter(|(_, entry)| entry.named).map(|(name, _)| name)
    }

    /// The published resources that the subscription covers.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.wanted_positions().map(|at| &self.table.resources[at])
    }

    fn is_up_to_date(&self, at: usize) -> bool {
        self.held[at] == self.table.resources[at].content()
    }

    /// Positions of the resources that were sent in their published form.
    pub(crate) fn up_to_date(&self) -> Vec<u32> {
        (0..self.held.len()).filter(|&at| self.is_up_to_date(at)).map(|at| at as u32).collect()
    }

    /// Whether the client may hold any version of the resource.
    pub(crate) fn holds(&self, name: &str) -> bool {
        match self.table.position(name) {
            Some(at) => self.held[at] != NOT_HELD,
            None => self.missing.get(name).is_some_and(|entry| entry.held),
        }
    }

    /// Whether the client may hold the resource, and its change or removal has not been sent.
    pub(crate) fn holds_outdated(&self, name: &str) -> bool {
        let is_up_to_date = self.table.position(name).is_some_and(|at| self.is_up_to_date(at));
        !is_up_to_date && self.holds(name)
    }

    /// The status of every subscribed resource, then of the names that are not published.
    pub(crate) fn statuses(&self) -> Vec<ResourceStatus> {
        let in_flight: BTreeSet<&str> = self.outstanding.iter().flat_map(|o| &o.entries).map(|e| &*e.name).collect();
        let published = self.wanted_positions().map(|at| {
            let resource = &self.table.resources[at];
            let delivery =
                match self.rejected.get(resource.name()).filter(|rejected| rejected.content == resource.content()) {
                    Some(rejected) => Delivery::Rejected(Arc::clone(&rejected.rejection)),
                    None if !self.is_up_to_date(at) => Delivery::NotSent,
                    None if in_flight.contains(&**resource.name()) => Delivery::Sent,
                    None => Delivery::Accepted,
                };
            ResourceStatus { name: Arc::clone(resource.name()), resource: Some(Arc::clone(resource)), delivery }
        });
        let missing = self.missing.iter().map(|(name, entry)| {
            let delivery = entry.removal_rejection.clone().map_or(Delivery::NotSent, Delivery::Rejected);
            ResourceStatus { name: Arc::clone(name), resource: None, delivery }
        });
        published.chain(missing).collect()
    }

    /// Number of tracked names that are in no table and not held by the client, which a hostile client could grow
    /// without bound. Held names are excluded: they are due for removal, and the request limit bounds how many can be
    /// claimed.
    pub(crate) fn unknown_len(&self) -> usize {
        self.missing.values().filter(|entry| !entry.held).count()
    }

    pub(crate) fn subscribe(&mut self, names: &[impl AsRef<str>]) {
        if names.is_empty() {
            return;
        }
        for name in names {
            self.add_name(name.as_ref());
        }
        self.assume_outstanding_delivered();
    }

    fn add_name(&mut self, name: &str) {
        self.unsent = Unsent::Unknown;
        if name == "*" {
            self.unanswered |= !self.wildcard;
            self.wildcard = true;
        } else if let Some(at) = self.table.position(name) {
            // Resend on a repeated subscription even if unchanged. A client warming a cluster relies on this.
            let again = self.held[at] != NOT_HELD;
            self.resend.set(at, again);
            self.named.set(at, true);
        } else {
            let entry = self.missing.entry(name.into()).or_default();
            entry.named = true;
            entry.needs_response = true;
        }
    }

    fn assume_outstanding_delivered(&mut self) {
        let Some(outstanding) = self.outstanding.take() else { return };
        for entry in &outstanding.entries {
            self.assume_delivered(&entry.name);
        }
        self.outstanding = Some(outstanding);
    }

    /// Marks a resource of the in-flight response as possibly held, if it is subscribed. The client may have
    /// unsubscribed from it, which cleared the mark, and subscribed again before the response arrived. It would then
    /// hold a copy whose removal was never sent.
    pub(crate) fn assume_delivered(&mut self, name: &Arc<str>) {
        self.unsent = Unsent::Unknown;
        match self.table.position(name) {
            Some(at) if self.wanted(at) && self.held[at] == NOT_HELD => self.held[at] = UNKNOWN_VERSION,
            None if self.wildcard || self.missing.get(name).is_some_and(|missing| missing.named) => {
                self.missing.entry(Arc::clone(name)).or_default().held = true;
            }
            _ => {}
        }
    }

    pub(crate) fn unsubscribe(&mut self, name: &str) {
        self.unsent = Unsent::Unknown;
        if name == "*" {
            self.wildcard = false;
            self.unanswered = false;
            for at in 0..self.held.len() {
                self.forget_unwanted(at);
            }
            self.missing.retain(|_, entry| entry.named);
        } else if let Some(at) = self.table.position(name) {
            let was_named = self.named.get(at);
            self.named.set(at, false);
            if was_named && self.wildcard {
                // The wildcard still covers it, but the client has dropped its copy, so resend it.
                self.resend.set(at, true);
            }
            self.forget_unwanted(at);
        } else if let Some(entry) = self.missing.get_mut(name) {
            let was_named = entry.named;
            entry.named = false;
            // Under a wildcard, a name that was requested still needs a response, and a pending removal is still sent.
            entry.needs_response = was_named && self.wildcard;
            let removal_is_pending = entry.held && self.wildcard;
            if !entry.needs_response && !removal_is_pending {
                self.missing.remove(name);
            }
        }
    }

    fn forget_unwanted(&mut self, at: usize) {
        if !self.wanted(at) {
            self.held[at] = NOT_HELD;
            self.resend.set(at, false);
            self.rejected.remove(&self.table.names[at]);
        }
    }

    /// Records a version from `initial_resource_versions` in the first request of the type.
    pub(crate) fn record_initial_version(&mut self, name: &str, version: &str) {
        if let Some(at) = self.table.position(name) {
            if self.wanted(at) {
                let resource = &self.table.resources[at];
                self.held[at] =
                    if resource.version().as_ref() == version { resource.content() } else { UNKNOWN_VERSION };
            }
        } else if let Some(entry) = self.missing.get_mut(name) {
            entry.held = true;
        } else if self.wildcard {
            self.missing.insert(name.into(), MissingName { held: true, ..MissingName::default() });
        }
    }

    /// Moves to another table, carrying over what is known by name.
    pub(crate) fn rebase(&mut self, table: &Arc<Table>) {
        if Arc::ptr_eq(&self.table, table) {
            return;
        }
        let only_changes_are_due = self.unsent == Unsent::Nothing && table.follows(&self.table);
        self.unsent = if only_changes_are_due { Unsent::TableChanges } else { Unsent::Unknown };
        let old = std::mem::replace(&mut self.table, Arc::clone(table));
        for entry in self.missing.values_mut() {
            entry.removal_rejection = None;
        }
        if !Arc::ptr_eq(&old.names, &table.names) {
            self.reindex(&old);
        }
        // A rejection ends when its resource is removed or changes. The exception is a resource of which no version was
        // ever accepted: it stays marked while newer versions are tried, so that those count as first versions too.
        self.rejected.retain(|name, rejected| {
            let Some(content) = table.content(name) else { return false };
            content == rejected.content || rejected.is_first_version
        });
    }

    /// Rejections that apply to the table's current content.
    fn current_rejections(&self) -> impl Iterator<Item = (&Arc<str>, &Rejected)> {
        self.rejected.iter().filter(|(name, rejected)| self.table.content(name) == Some(rejected.content))
    }

    /// Moves the state from the positions of `old` to those of the current table. Names that have left the table move
    /// into `missing`, and names that have joined it move out.
    fn reindex(&mut self, old: &Table) {
        let len = self.table.names.len();
        let held = std::mem::replace(&mut self.held, vec![NOT_HELD; len]);
        let named = std::mem::replace(&mut self.named, Bits::new(len));
        let resend = std::mem::replace(&mut self.resend, Bits::new(len));
        for (old_at, name) in old.names.iter().enumerate() {
            if let Some(at) = self.table.position(name) {
                self.held[at] = held[old_at];
                self.named.set(at, named.get(old_at));
                self.resend.set(at, resend.get(old_at));
            } else if named.get(old_at) || held[old_at] != NOT_HELD {
                let named = named.get(old_at);
                let held = held[old_at] != NOT_HELD;
                self.missing.insert(
                    Arc::clone(name),
                    MissingName { named, held, needs_response: !held, removal_rejection: None },
                );
            }
        }
        let table = &self.table;
        let all_held = &mut self.held;
        let all_named = &mut self.named;
        self.missing.retain(|name, entry| match table.position(name) {
            None => true,
            Some(at) => {
                all_named.set(at, entry.named);
                // The client may still hold what was there before; it is sent the new one in any case.
                all_held[at] = if entry.held { UNKNOWN_VERSION } else { NOT_HELD };
                false
            }
        });
    }

    /// Sends a resource again, if the client holds it.
    pub(crate) fn resend_held(&mut self, name: &str) {
        if let Some(at) = self.table.position(name)
            && self.wanted(at)
            && self.held[at] != NOT_HELD
        {
            self.resend.set(at, true);
            self.unsent = Unsent::Unknown;
        }
    }

    fn is_due(&self, at: usize) -> bool {
        self.wanted(at) && (!self.is_up_to_date(at) || self.resend.get(at))
    }

    /// The positions of the resources that wait to be sent, ascending.
    fn due_positions(&self) -> impl Iterator<Item = usize> {
        let changed = (self.unsent == Unsent::TableChanges).then(|| self.table.changed_positions());
        let wanted = (self.unsent == Unsent::Unknown).then(|| self.wanted_positions());
        let candidates = changed.into_iter().flatten().copied().chain(wanted.into_iter().flatten());
        candidates.filter(move |at| self.is_due(*at))
    }

    fn may_have_unsent(&self) -> bool {
        self.unsent != Unsent::Nothing
    }

    /// Whether a resource waits to be sent.
    pub(crate) fn adds_pending(&self) -> bool {
        self.due_positions().next().is_some()
    }

    /// Whether a resource waits to be sent, or for its ACK or NACK.
    pub(crate) fn has_unanswered_adds(&self) -> bool {
        let in_flight = self.outstanding.as_ref().is_some_and(|response| !response.entries.is_empty());
        in_flight || self.adds_pending()
    }

    /// Like [`Self::has_unanswered_adds`], but only for resources of which the client has no earlier version.
    pub(crate) fn has_unanswered_first_versions(&self) -> bool {
        let in_flight =
            self.outstanding.iter().flat_map(|response| &response.entries).any(|entry| entry.is_first_version);
        in_flight || self.due_positions().any(|at| self.held[at] == NOT_HELD)
    }

    /// Whether a removal of something that the client holds waits to be sent.
    pub(crate) fn removals_pending(&self) -> bool {
        self.may_have_unsent() && self.missing.values().any(|entry| entry.held && entry.removal_rejection.is_none())
    }

    fn answers_pending(&self) -> bool {
        self.may_have_unsent() && self.missing.values().any(|entry| entry.needs_response && !entry.held)
    }

    /// Drops everything that is due except resources, for a protocol that cannot say that a resource does not exist.
    pub(crate) fn skip_removals(&mut self) {
        self.unanswered = false;
        self.missing.retain(|_, entry| {
            entry.held = false;
            entry.needs_response = false;
            entry.named
        });
    }

    /// Whether anything is waiting to be sent. Caches a negative result.
    pub(crate) fn pending(&mut self) -> bool {
        let pending = self.unanswered || self.adds_pending() || self.removals_pending() || self.answers_pending();
        if !pending {
            self.unsent = Unsent::Nothing;
        }
        pending
    }

    /// Whether it is already known that nothing waits to be sent, and that nothing is missing or rejected.
    pub(crate) fn is_settled(&self) -> bool {
        !self.may_have_unsent() && !self.unanswered && self.missing.is_empty() && self.rejected.is_empty()
    }

    /// Whether a new wildcard waits for its first response.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.unanswered
    }

    pub(crate) fn has_rejected(&self) -> bool {
        self.current_rejections().next().is_some()
            || self.missing.values().any(|entry| entry.removal_rejection.is_some())
    }

    /// Names that the client rejected and of which it has no earlier version.
    pub(crate) fn rejected_first_versions(&self) -> Vec<Arc<str>> {
        self.current_rejections()
            .filter(|(_, rejected)| rejected.is_first_version)
            .map(|(n, _)| Arc::clone(n))
            .collect()
    }

    /// Computes what can go into a response now. `waits` holds a resource back.
    pub(crate) fn difference(&self, allowed: ResponseAllowance, waits: impl Fn(&Resource) -> bool) -> Difference {
        let mut difference = Difference { complete: true, ..Difference::default() };
        if !self.may_have_unsent() {
            return difference;
        }
        let mut bytes = 0;
        for (name, entry) in &self.missing {
            if entry.removal_rejection.is_some() {
                difference.complete = false;
                continue;
            }
            let due = if entry.held { allowed.removals } else { entry.needs_response };
            let len = name.len() + NAME_FRAMING_BYTES;
            if due && bytes + len <= allowed.bytes_max {
                bytes += len;
                difference.removed.push(Arc::clone(name));
            } else if entry.held || entry.needs_response {
                difference.complete = false;
            }
        }
        for at in self.due_positions() {
            let resource = &self.table.resources[at];
            let len = resource.encoded().len();
            // The first entry always fits, or a large resource would never be sent.
            let fits =
                bytes + len <= allowed.bytes_max || (difference.adds.is_empty() && difference.removed.is_empty());
            if allowed.adds && fits && !waits(resource) {
                bytes += len;
                difference.adds.push(at as u32);
            } else {
                difference.complete = false;
            }
        }
        difference
    }

    /// Marks the difference as sent. Returns its resources, and the removed names that the client may have held.
    pub(crate) fn mark_sent(&mut self, difference: &Difference) -> (Vec<SentEntry>, Vec<Arc<str>>) {
        let mut removed = Vec::new();
        self.unanswered = false;
        if difference.complete {
            self.unsent = Unsent::Nothing;
        }
        for name in &difference.removed {
            if let Some(entry) = self.missing.get_mut(name) {
                if entry.held {
                    removed.push(Arc::clone(name));
                }
                entry.held = false;
                entry.needs_response = false;
                if !entry.named {
                    self.missing.remove(name);
                }
            }
        }
        let mut entries = Vec::with_capacity(difference.adds.len());
        for &at in &difference.adds {
            let at = at as usize;
            let resource = &self.table.resources[at];
            let never_accepted = self.rejected.get(resource.name()).is_some_and(|rejected| rejected.is_first_version);
            entries.push(SentEntry {
                name: Arc::clone(resource.name()),
                version: Arc::clone(resource.version()),
                content: resource.content(),
                is_first_version: self.held[at] == NOT_HELD || never_accepted,
            });
            self.held[at] = resource.content();
            self.resend.set(at, false);
        }
        (entries, removed)
    }

    pub(crate) fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// Records an ACK of these entries.
    pub(crate) fn accept(&mut self, entries: &[SentEntry]) {
        for entry in entries {
            self.rejected.remove(&entry.name);
        }
        // A NACK that named no resource marked its whole response as rejected. Those resources are not sent again while
        // they are unchanged, so no ACK would ever cover them, and any later ACK clears their marks instead.
        if !self.rejected_by_name {
            let table = &self.table;
            self.rejected.retain(|name, rejected| table.content(name) != Some(rejected.content));
        }
    }

    /// Records a NACK of the resources named in the error message, or of all if it names none. They are not resent
    /// until their content changes.
    ///
    /// With `resend_others`, the unnamed resources are resent without the rejected ones, because the client may have
    /// stopped at the first error. This terminates, since each NACK leaves fewer.
    pub(crate) fn reject(
        &mut self,
        outstanding: &Outstanding,
        message: &str,
        rejection: &Arc<Rejection>,
        resend_others: bool,
    ) {
        self.unsent = Unsent::Unknown;
        let entries = &outstanding.entries;
        let removed = &outstanding.removed;
        let names = entries.iter().map(|e| &e.name).chain(removed);
        let by_name = names.into_iter().any(|name| mentions(message, name));
        self.rejected_by_name = by_name;
        let affected = |name: &str| !by_name || mentions(message, name);
        for entry in entries.iter().filter(|e| affected(&e.name)) {
            // If newer content is already pending, it gets its own ACK or NACK.
            if self.table.content(&entry.name) == Some(entry.content) {
                let rejected = Rejected {
                    rejection: Arc::clone(rejection),
                    content: entry.content,
                    is_first_version: entry.is_first_version,
                };
                self.rejected.insert(Arc::clone(&entry.name), rejected);
            }
        }
        for entry in entries.iter().filter(|e| resend_others && !affected(&e.name)) {
            self.resend_held(&entry.name);
        }
        for name in removed.iter().filter(|name| affected(name)) {
            let named = self.missing.get(name).is_some_and(|entry| entry.named);
            if self.table.position(name).is_none() && (self.wildcard || named) {
                let entry = self.missing.entry(Arc::clone(name)).or_default();
                entry.held = true;
                entry.removal_rejection = Some(Arc::clone(rejection));
            }
        }
    }
}

/// Whether the error message contains `name` as a whole word.
fn mentions(message: &str, name: &str) -> bool {
    let is_name_char = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '-' || c == '_' || c == '/');
    message.match_indices(name).any(|(at, _)| {
        let before = message[..at].chars().next_back();
        let after = message[at + name.len()..].chars().next();
        !is_name_char(before) && !is_name_char(after)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TypeUrl;
    use crate::server::snapshot::{Snapshot, Variant};

    /// Replaces `current` as a publication does, with one resource for each value. Returns the new table.
    fn publish(current: &mut Snapshot, values: [&str; 3]) -> Arc<Table> {
        let variant = Variant::new("de");
        let mut builder = Snapshot::builder();
        for (name, value) in ["a", "b", "c"].into_iter().zip(values) {
            builder.insert(&variant, Resource::from_any_bytes(TypeUrl::Eds, name, value.as_bytes()).unwrap());
        }
        let mut next = builder.build();
        next.reconcile(current);
        *current = next;
        Arc::clone(&current.variants[&variant][TypeUrl::Eds.index()])
    }

    /// Marks what is due as sent, and returns its positions.
    fn send(subscription: &mut Subscription) -> Vec<u32> {
        let allowed = ResponseAllowance { adds: true, removals: true, bytes_max: usize::MAX };
        let difference = subscription.difference(allowed, |_| false);
        subscription.mark_sent(&difference);
        difference.adds
    }

    #[test]
    fn changes_of_a_skipped_or_unsent_table_are_sent_with_the_next() {
        let mut current = Snapshot::default();
        let mut subscription = Subscription::new(&publish(&mut current, ["1", "1", "1"]));
        subscription.subscribe(&["*"]);
        assert_eq!(send(&mut subscription), [0, 1, 2]);

        subscription.rebase(&publish(&mut current, ["1", "2", "1"]));
        assert_eq!(subscription.unsent, Unsent::TableChanges);
        assert_eq!(send(&mut subscription), [1]);

        publish(&mut current, ["2", "2", "1"]);
        subscription.rebase(&publish(&mut current, ["2", "2", "2"]));
        assert_eq!(send(&mut subscription), [0, 2], "the stream never saw the table that changed `a`");

        subscription.rebase(&publish(&mut current, ["3", "2", "2"]));
        subscription.rebase(&publish(&mut current, ["3", "3", "2"]));
        assert_eq!(send(&mut subscription), [0, 1], "the change of `a` had not been sent");
    }

    #[test]
    fn a_name_is_found_only_as_a_word() {
        assert!(mentions("Error adding/updating cluster(s) pay-1: bad", "pay-1"));
        assert!(!mentions("Error adding/updating cluster(s) pay-12: bad", "pay-1"));
        assert!(!mentions("", "pay-1"));
    }

    #[test]
    fn bit_set_handles_word_boundaries() {
        let mut bits = Bits::new(130);
        for at in [0, 63, 64, 129] {
            bits.set(at, true);
        }
        bits.set(63, false);
        assert_eq!((0..140).filter(|&at| bits.get(at)).collect::<Vec<_>>(), [0, 64, 129]);
        assert_eq!(bits.positions().collect::<Vec<_>>(), [0, 64, 129]);
    }
}
