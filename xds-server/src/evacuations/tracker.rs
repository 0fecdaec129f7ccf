//! The leader's rounds: from an observation to the evacuations, and to what must be stored, moved and journaled.

use super::Inventory;
use super::drains::{self, DrainRules};
use super::holder::{Classes, Holder, Identity, Sighting};
use super::ledger::Ledger;
use super::proxies::{Connected, DrainTraffic, ProxyEvidence, ProxyWatch};
use super::record::{Narrowing, Record};
use super::switchovers::{self, DueSwitchover};
use super::{residency, storage};
use crate::cells::render::Snapshot as Cells;
use crate::cluster::Peers;
use crate::runtime::EvacuationsById;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_api::evacuations::{
    EvacuationItem, EvacuationResult, ItemAction, ItemAttestation, ItemKind, ItemState, RESIDENCY,
};
use tidegate_api::{ApiError, Code};
use tidegate_controller::{DrainPhase, DrainProgress, Model, Now, keys};
use tidegate_domain::{Drain, Fleet, MemberId, MemberSet, Millis, Mono, Permitted, Scope};
use tidegate_store::record::{CountryUse, UseKind};
use tidegate_store::{OPS_MAX, Op, Store, StoreError};

/// The most holders that one round stores. The first inventory of a large fleet takes several rounds.
const HOLDER_WRITES_MAX: usize = 5 * OPS_MAX;
/// While no evacuation changes, the known proxies are stored at most at this rate. Sidecars come and go all the time.
const PROXY_BYTES_PER_SECOND: u64 = 500;

/// The inputs of one round.
pub(crate) struct Observation<'a> {
    pub(crate) model: Arc<Model>,
    pub(crate) holders: Vec<Holder>,
    pub(crate) peers: &'a Peers,
    pub(crate) evidence: &'a dyn ProxyEvidence,
    /// By database: why a drain's last switchover was refused.
    pub(crate) refusals: BTreeMap<String, String>,
    pub(crate) now: Now,
}

/// The results of one round, besides the evacuations.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) inventory: Inventory,
    /// By database: the members that its coordinator must take out.
    pub(crate) evicted: BTreeMap<String, MemberSet>,
    /// For the residency report: each use with its class.
    pub(crate) uses: Vec<(String, CountryUse)>,
}

/// The state that the store has.
#[derive(Debug, Default)]
struct Saved {
    /// The outline of each record.
    records: BTreeMap<String, Record>,
    proxies: Vec<u8>,
    proxies_at: Mono,
}

/// Writes that are due.
#[derive(Debug)]
pub(crate) struct Writes {
    pub(crate) batches: Vec<Vec<Op>>,
    holders: Vec<String>,
    saved: Saved,
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    pub(crate) term: u64,
    pub(crate) ledger: Ledger,
    proxies: ProxyWatch,
    /// By ID.
    records: BTreeMap<String, Record>,
    /// The fleet of the last round.
    fleet: Option<Arc<Fleet>>,
    saved: Saved,
}

impl Tracker {
    /// Continues where the previous leader stopped. Blocks.
    pub(crate) fn load(store: &dyn Store, term: u64, now: Mono) -> Result<Self, StoreError> {
        let storage::Stored { records, holders, proxies } = storage::read(store)?;
        let outlines = records.iter().map(|(id, record)| (id.clone(), record.outline())).collect();
        Ok(Self {
            term,
            ledger: Ledger::of(holders),
            proxies: ProxyWatch::resume(&proxies, now),
            records,
            fleet: None,
            saved: Saved { records: outlines, proxies, proxies_at: Mono(0) },
        })
    }

    pub(crate) fn evacuations(&self) -> EvacuationsById {
        self.records.iter().map(|(id, record)| (id.clone(), Arc::new(record.evacuation.clone()))).collect()
    }

    /// Whether some evacuation has an item that is moving.
    pub(crate) fn is_busy(&self) -> bool {
        self.records.values().any(|record| record.evacuation.result == EvacuationResult::Moving)
    }

    pub(crate) fn round(&mut self, observation: Observation<'_>) -> Round {
        let Observation { model, mut holders, peers, evidence, refusals, now } = observation;
        let classes = Classes::new(&model.fleet, &model.mask);
        let mut record = self.records.remove(RESIDENCY).unwrap_or_default();
        self.note_narrowing(&mut record, &model.fleet, now);
        self.ledger.update(&mut holders, &classes);

        let connected = peers.connected();
        let drains = &model.intents.drains;
        let progress = Vec::from_iter(drains.iter().map(|drain| model.drain_progress(drain, &connected, now.mono)));
        let traffic = Vec::from_iter(drains.iter().zip(&progress).map(|(drain, at)| self.traffic(&model, drain, at)));
        // Until the first plan for a new fleet is committed, an acknowledgement shows nothing of it.
        let is_planned = model.plan.as_ref().is_some_and(|plan| plan.fleet == model.fleet.revision);
        let generation = model.generation + u64::from(!is_planned);
        self.proxies.begin(now);
        peers.for_each_stream(|stream| self.proxies.observe(Connected::of(&stream, generation), evidence, now));
        self.proxies.end(&traffic, evidence, now.mono);

        let mut earlier = std::mem::take(&mut self.records);
        let mut due_switchovers = Vec::new();
        for ((drain, progress), traffic) in drains.iter().zip(&progress).zip(&traffic) {
            let record = earlier.remove(&drain.id.to_string()).unwrap_or_default();
            let round = DrainRound { model: &model, drain, progress, holders: &holders, refusals: &refusals };
            let record = round.update(
                Record { has_traffic_left: traffic.has_left, ..record },
                self.proxies.drain_items(traffic),
                now,
            );
            due_switchovers.extend(round.due_switchovers(&record));
            self.records.insert(drain.id.to_string(), record);
        }

        if !record.narrowing.names.is_empty() && peers.progress(generation).is_complete() {
            record.narrowing.acknowledged_ms.get_or_insert(now.wall.0);
        }
        self.update_residency(&mut record, &model, &holders, &classes, now);
        let mut uses = report_uses(&record, &holders);
        uses.extend(
            self.proxies.unproxied(&model.fleet).into_iter().map(|(class, why)| (class, unknown_requests(why))),
        );
        self.records.insert(RESIDENCY.to_owned(), record);
        let evicted = evicted(&holders, &classes);
        Round { inventory: Inventory { model: Arc::clone(&model), holders, due_switchovers }, evicted, uses }
    }

    fn traffic(&self, model: &Model, drain: &Drain, progress: &DrainProgress) -> DrainTraffic {
        let had_left = self.records.get(&drain.id.to_string()).is_some_and(|record| record.has_traffic_left);
        let group = match drain.scope {
            Scope::Edge(edge) => Some(model.fleet.ingress.edges[edge.at()].group.to_string()),
            Scope::Provider(_) | Scope::Region(_) | Scope::Endpoint(_) => None,
        };
        DrainTraffic { id: drain.id, group, had_left, has_left: had_left || progress.phase == DrainPhase::Done }
    }

    /// Starts a narrowing if some class has lost a country since the last round, also under another leader.
    fn note_narrowing(&mut self, record: &mut Record, fleet: &Arc<Fleet>, now: Now) {
        let before = self.fleet.replace(Arc::clone(fleet));
        if before.as_ref().is_some_and(|before| Arc::ptr_eq(before, fleet)) {
            return;
        }
        let stored_basis = std::mem::replace(&mut record.basis, basis(fleet));
        let classes: BTreeSet<String> = match &before {
            Some(before) => tidegate_config::restore_limits(before, fleet).classes().into_iter().cloned().collect(),
            None if stored_basis.is_empty() || stored_basis == record.basis => return,
            // The previous leader stopped before it stored what had changed.
            None => restricted_classes(fleet).map(|(name, _)| name).collect(),
        };
        if classes.is_empty() {
            return;
        }
        self.proxies.narrow(&classes, now);
        let earlier = before.as_ref().unwrap_or(fleet);
        for (index, name) in earlier.ingress.names.iter().enumerate() {
            let is_narrowed = name.classes.iter().any(|class| classes.contains(&earlier.class_name(*class)));
            if is_narrowed && before.as_ref().is_none_or(|before| before.loses_an_edge(index.into(), fleet)) {
                record.narrowing.names.insert(name.name.clone());
            }
        }
        // An attestation of something in an unknown country was about the countries that were permitted then.
        let is_located = |id: &str| self.ledger.get(id).is_some_and(|holder| holder.country.is_some());
        record.evacuation.items.retain(|item| {
            let is_outdated = !is_located(&item.id) && item.classes.iter().any(|class| classes.contains(class));
            item.state != ItemState::Gone || (item.action.is_some() && !is_outdated)
        });
        record.narrowing.classes.extend(classes);
        record.narrowing.acknowledged_ms = None;
    }

    fn update_residency(
        &self,
        record: &mut Record,
        model: &Model,
        holders: &[Holder],
        classes: &Classes<'_>,
        now: Now,
    ) {
        let mut items = self.proxies.narrowing_items();
        items.extend(residency::dns_items(&record.narrowing, &model.fleet, now.wall));
        if !record.narrowing.classes.is_empty() {
            items.extend(Cells::of(model).map(|cells| cells.narrowing_items()).unwrap_or_default());
        }
        let mut permitted = BTreeSet::new();
        for holder in holders.iter().filter(|holder| holder.sighting != Sighting::Empty) {
            match residency::item(holder, classes) {
                Some(item) => items.push(item),
                None => _ = permitted.insert(holder.identity.id.as_str()),
            }
        }
        RESIDENCY.clone_into(&mut record.evacuation.id);
        "everything in a forbidden country".clone_into(&mut record.evacuation.title);
        record.update(items, |id| permitted.contains(id), now.wall);
        let mut traffic = record.evacuation.items.iter().filter(|item| is_traffic(item.kind));
        if !traffic.any(EvacuationItem::is_unfinished) {
            record.narrowing = Narrowing::default();
        }
    }

    /// What an admin states by taking `action` on these items. Fails unless all of them allow it.
    pub(crate) fn statements(
        &self,
        id: &str,
        action: ItemAction,
        items: &[String],
    ) -> Result<Vec<String>, Box<ApiError>> {
        let list = "`tidegate evacuation show` lists the items, and what can be done about each";
        let not_found = |what: String| Box::new(ApiError::new(Code::NotFound, what, list));
        let record = self.records.get(id).ok_or_else(|| not_found(format!("there is no evacuation `{id}`")))?;
        let statement = |name: &String| {
            let item =
                record.item(name).ok_or_else(|| not_found(format!("the evacuation {id} has no item `{name}`")))?;
            if item.action != Some(action) || action == ItemAction::ConfirmRestore {
                let verb = if action == ItemAction::Attest { "attested" } else { "confirmed" };
                let why = format!(
                    "{name} cannot be {verb}, and nothing was changed; it is {}: {}",
                    item.state.as_str(),
                    item.detail
                );
                return Err(Box::new(ApiError::new(Code::BadRequest, why, list)));
            }
            // Whatever follows a semicolon is advice to the admin.
            let finding = item.detail.split("; ").next().unwrap_or_default();
            Ok(match action {
                ItemAction::Attest => format!("{name} is gone, or is no concern (Tidegate had found: {finding})"),
                ItemAction::Confirm | ItemAction::ConfirmRestore => format!("{name} may be taken out of its database"),
            })
        };
        items.iter().map(statement).collect()
    }

    /// Call it once the [`Self::statements`] are journaled.
    pub(crate) fn act(&mut self, id: &str, action: ItemAction, items: &[String], attestation: &ItemAttestation) {
        let Some(record) = self.records.get_mut(id) else { return };
        for item in items {
            match action {
                ItemAction::Confirm | ItemAction::ConfirmRestore => self.ledger.confirm(item),
                ItemAction::Attest => {
                    record.attest(item, attestation);
                    self.proxies.attest(item, id.parse().ok());
                }
            }
        }
    }

    /// The proxies come first: the record's basis says that they know of the last narrowing.
    pub(crate) fn due_writes(&self, now: Mono) -> Writes {
        let records: BTreeMap<String, Record> =
            self.records.iter().map(|(id, record)| (id.clone(), record.outline())).collect();
        let ids: BTreeSet<&String> = records.keys().chain(self.saved.records.keys()).collect();
        let changed = Vec::from_iter(ids.into_iter().filter(|id| records.get(*id) != self.saved.records.get(*id)));
        let mut batches = Vec::new();

        let mut saved =
            Saved { records: BTreeMap::new(), proxies: self.saved.proxies.clone(), proxies_at: self.saved.proxies_at };
        let pause = Millis(saved.proxies.len() as u64 * 1_000 / PROXY_BYTES_PER_SECOND);
        if !changed.is_empty() || now.since(saved.proxies_at) >= pause {
            saved.proxies = self.proxies.saved();
        }
        if saved.proxies != self.saved.proxies {
            saved.proxies_at = now;
            batches.push(vec![Op::put(keys::UNCONFIRMED_NARROWINGS, saved.proxies.clone())]);
        }

        let holders = Vec::from_iter(self.ledger.unsaved.iter().take(HOLDER_WRITES_MAX).cloned());
        for ids in holders.chunks(OPS_MAX) {
            batches.push(ids.iter().map(|id| storage::holder_op(id, self.ledger.get(id))).collect());
        }
        batches.extend(changed.into_iter().map(|id| storage::record_ops(id, self.records.get(id))));
        Writes { batches, holders, saved: Saved { records, ..saved } }
    }

    pub(crate) fn mark_saved(&mut self, writes: Writes) {
        for id in &writes.holders {
            self.ledger.unsaved.remove(id);
        }
        self.saved = writes.saved;
    }
}

/// One drain in one round.
struct DrainRound<'a> {
    model: &'a Model,
    drain: &'a Drain,
    progress: &'a DrainProgress,
    holders: &'a [Holder],
    refusals: &'a BTreeMap<String, String>,
}

impl DrainRound<'_> {
    fn update(&self, mut record: Record, proxies: Vec<EvacuationItem>, now: Now) -> Record {
        let Self { model, drain, .. } = *self;
        let rules = DrainRules::new(model, drain, &record, self.refusals);
        let mut items = drains::traffic_items(self.progress);
        items.extend(proxies.into_iter().map(|item| EvacuationItem { classes: Vec::new(), ..item }));
        items.extend(Cells::of(model).map(|cells| cells.drain_items(drain)).unwrap_or_default());
        items.extend(self.holders.iter().filter_map(|holder| rules.item(holder)));
        let outside = self.holders.iter().filter(|holder| switchovers::is_primary(holder) && !rules.is_inside(holder));
        let moved =
            Vec::from_iter(outside.filter_map(|holder| Some(holder.identity.member.as_ref()?.database.clone())));
        record.moved_databases.extend(moved);

        let noun = if drain.drill { "drill" } else { "drain" };
        let service = drain.service.map(|service| format!(" for {}", model.fleet.services[service.at()].name));
        record.evacuation.id = drain.id.to_string();
        record.evacuation.title =
            format!("the {noun} of {}{}", drain.scope.name(&model.fleet), service.unwrap_or_default());
        record.update(items, |_| false, now.wall);
        record
    }

    /// A switchover ends every session, so it waits until the traffic has gone and the Jobs there have ended.
    fn due_switchovers(&self, record: &Record) -> Vec<DueSwitchover> {
        let moving = |kind| {
            record.evacuation.items.iter().filter(move |item| item.kind == kind && item.state == ItemState::Moving)
        };
        let has_no_weight = matches!(self.progress.phase, DrainPhase::Emptying | DrainPhase::Done);
        let is_due = self.drain.break_glass || (has_no_weight && moving(ItemKind::Runs).next().is_none());
        if !is_due {
            return Vec::new();
        }
        let primaries = moving(ItemKind::DatabaseMember);
        primaries.filter_map(|item| DueSwitchover::of(&item.id, self.model, self.drain, self.holders)).collect()
    }
}

fn is_traffic(kind: ItemKind) -> bool {
    matches!(kind, ItemKind::DnsAnswers | ItemKind::Requests | ItemKind::Proxies | ItemKind::Cell)
}

fn restricted_classes(fleet: &Fleet) -> impl Iterator<Item = (String, &Permitted)> {
    let all = fleet.classes.iter().enumerate().map(|(index, class)| (fleet.class_name(index.into()), &class.permitted));
    all.filter(|(_, permitted)| **permitted != Permitted::Anywhere)
}

fn basis(fleet: &Fleet) -> String {
    let line = |(name, permitted): (String, &Permitted)| match permitted {
        Permitted::Only(countries) => countries.iter().fold(name, |line, country| format!("{line} {country}")),
        Permitted::Anywhere => name,
    };
    storage::short_hash(&Vec::from_iter(restricted_classes(fleet).map(line)).join("\n"))
}

fn evicted(holders: &[Holder], classes: &Classes<'_>) -> BTreeMap<String, MemberSet> {
    let mut all: BTreeMap<String, MemberSet> = BTreeMap::new();
    let evicted = holders.iter().filter(|holder| residency::is_evicted(holder, classes));
    for member in evicted.filter_map(|holder| holder.identity.member.as_ref()) {
        let members = all.entry(member.database.clone()).or_default();
        *members = members.union(MemberSet::only(MemberId(member.number)));
    }
    all
}

fn unknown_requests(name: String) -> CountryUse {
    CountryUse { kind: UseKind::Requests, country: None, is_foreign_node: false, name }
}

/// The uses of every holder that is not attested, and one for each other item of residency that is not gone.
fn report_uses(record: &Record, holders: &[Holder]) -> Vec<(String, CountryUse)> {
    let items: BTreeMap<&str, &EvacuationItem> =
        record.evacuation.items.iter().map(|item| (item.id.as_str(), item)).collect();
    let mut all = Vec::new();
    for holder in holders {
        let item = items.get(holder.identity.id.as_str());
        if item.is_some_and(|item| item.attestation.is_some() && item.action.is_some()) {
            continue;
        }
        for class in &holder.identity.classes {
            all.extend(holder.uses.iter().map(|used| (class.clone(), used.clone())));
        }
        let Some(item) = item.filter(|item| item.state != ItemState::Gone) else { continue };
        for class in &item.classes {
            let is_successor = !holder.identity.classes.contains(class);
            let doubt = || CountryUse { country: None, name: item.detail.clone(), ..listed_use(&holder.identity) };
            let used = if is_successor { Some(doubt()) } else { remembered_use(holder) };
            all.extend(used.map(|used| (class.clone(), used)));
        }
    }
    for item in items.values().filter(|item| is_traffic(item.kind) && item.state != ItemState::Gone) {
        all.extend(item.classes.iter().map(|class| (class.clone(), unknown_requests(item.detail.clone()))));
    }
    all
}

/// The use of a holder that the configuration does not show. A copy is known to be there. Pods only may be.
fn remembered_use(holder: &Holder) -> Option<CountryUse> {
    let is_configured = !matches!(
        holder.sighting,
        Sighting::Former | Sighting::Receiver { .. } | Sighting::Member { is_configured: false, .. }
    );
    (!is_configured).then(|| listed_use(&holder.identity))
}

fn listed_use(identity: &Identity) -> CountryUse {
    let kind = match identity.kind {
        ItemKind::Pods | ItemKind::Runs => UseKind::Pods,
        ItemKind::DatabaseMember | ItemKind::LogReceiver => UseKind::Database,
        ItemKind::Volumes => UseKind::Volume,
        ItemKind::Backups => UseKind::Backup,
        ItemKind::DnsAnswers | ItemKind::Requests | ItemKind::Proxies | ItemKind::Cell => UseKind::Requests,
    };
    let country = if identity.keeps_data() { identity.country.clone() } else { None };
    CountryUse {
        kind,
        country,
        is_foreign_node: false,
        name: format!("{}, which the configuration does not list", identity.name),
    }
}
