//! One cell's stored state, and its transitions: joining, adopting a head, operators' changes, and merging gossip.
//!
//! Wherever the code asks `rules.has(..)`, the answer is true outside this crate's tests. The other branch is the
//! mistake that the rule prevents.

mod clusters;
mod quotas;

use crate::gossip::{Inbox, Message};
use crate::head::{Author, Head, HeadChange, Lift, Member};
use crate::intents::{DENIES_MAX, SharedSetFull};
use crate::quota::{Quota, Resource};
use crate::report::{Confirmed, Report};
use crate::rules::{Rule, Rules};
use crate::shared::{Body, Record, SharedSet};
use crate::version::Version;
use crate::workers::Layout;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Deny, Jurisdiction, Wall};
use tidegate_store::record::NamedIntents;

/// The shared set is compacted once this many entries have ended.
const COMPACT_AFTER: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The fleet has no cells, so these servers own everything.
    Standalone,
    /// The cell is new, restored or evicted, so it may lack a deny or hold quotas that have been granted to others. It
    /// publishes nothing until it has heard every other cell.
    Joining,
    Active,
    /// The head's configuration has no cell of this name. It publishes nothing.
    Undeclared,
}

/// The edges have acknowledged the plan that was made under the stored state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Acknowledged {
    /// The drains that are done.
    pub drains: BTreeSet<u64>,
    pub missing_edges: Vec<String>,
    /// Resolvers may still give out a DNS answer that the plan has withdrawn. Quota is returned meanwhile, because it
    /// depends only on the edges, but no new configuration or deny is confirmed.
    pub has_cached_answers: bool,
}

/// The leader's observations, under the stored state's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    pub leader: String,
    pub resources: BTreeMap<String, Resource>,
    pub acknowledged: Option<Acknowledged>,
    /// The cells that count as silent. Their quota stays reserved, but owners may lend their margin against it.
    pub silent: BTreeSet<String>,
    /// By worker: the layout last read from the global store.
    pub layouts: Option<BTreeMap<String, Layout>>,
    pub wall: Wall,
}

/// Which cells have confirmed a change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Enforcement {
    pub enforced: bool,
    pub confirmed: Vec<String>,
    pub waiting_for: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellState {
    pub name: String,
    pub phase: Phase,
    /// The stored plan was made after the cell joined. An older one may ignore a deny or a quota, so it is not
    /// published.
    pub has_planned: bool,
    pub head: Head,
    pub own: Report,
    /// The newest report of each other cell that is neither evicted nor removed.
    pub peers: BTreeMap<String, Report>,
    pub shared: SharedSet,
    /// By worker.
    pub layouts: BTreeMap<String, Layout>,
    /// The incarnation of the cell's own store, which a restore raises.
    store_incarnation: u64,
    /// The highest incarnation that this cell is known to have had before its current one. Above 0, it may have made
    /// grants that it does not remember.
    former_incarnation: u64,
    #[serde(skip)]
    pub rules: Rules,
}

impl CellState {
    /// Returns the state to run with: the `stored` one, or a new one if there is none. If the cell's store has been
    /// restored since, the stored state is outdated, so the cell joins again.
    #[must_use]
    pub fn load(stored: Option<Self>, name: &str, has_cells: bool, store_incarnation: u64) -> Self {
        let mut state = stored.unwrap_or_else(|| Self {
            name: name.to_owned(),
            phase: if has_cells { Phase::Joining } else { Phase::Standalone },
            has_planned: false,
            head: Head::default(),
            own: Report::default(),
            peers: BTreeMap::new(),
            shared: SharedSet::default(),
            layouts: BTreeMap::new(),
            store_incarnation,
            former_incarnation: 0,
            rules: Rules::default(),
        });
        let is_restored = state.store_incarnation != store_incarnation;
        state.store_incarnation = store_incarnation;
        if is_restored && has_cells {
            state.rejoin(0);
            state.own.recovering = true;
        }
        state
    }

    /// Whether the stored plan may be published.
    #[must_use]
    pub fn may_publish(&self) -> bool {
        self.phase == Phase::Standalone || (self.phase == Phase::Active && self.has_planned)
    }

    /// The lowest generation for its next plan. Edges refuse a generation below the one that they hold, and a store
    /// that was wiped has forgotten which that is. So generations resume at the time of joining, in tenths of a second,
    /// as they do after a restore.
    #[must_use]
    pub fn generation_min(&self) -> u64 {
        if self.own.recovering { self.own.version.incarnation / 100 } else { 0 }
    }

    /// The message for other cells. `None` unless this is a cell of the fleet that has chosen its incarnation.
    #[must_use]
    pub fn message(&self) -> Option<Message> {
        let is_member = matches!(self.phase, Phase::Joining | Phase::Active) && self.own.version.incarnation > 0;
        let reports = self.peers.clone().into_iter().chain([(self.name.clone(), self.own.clone())]);
        is_member.then(|| Message { reports: reports.collect(), shared: self.shared.clone() })
    }

    /// The other cells that may have edges, each with its last report.
    pub fn others(&self) -> impl Iterator<Item = (&str, Option<&Report>)> + Clone {
        let members = self.head.members.iter().filter(|(_, member)| member.evicted.is_none()).map(|(name, _)| name);
        let names: BTreeSet<&String> = members.chain(self.peers.keys()).filter(|name| **name != self.name).collect();
        Vec::from_iter(names).into_iter().map(|name| (name.as_str(), self.peers.get(name)))
    }

    /// The report of this cell or of another.
    #[must_use]
    pub fn report_of(&self, cell: &str) -> Option<&Report> {
        if cell == self.name { Some(&self.own) } else { self.peers.get(cell) }
    }

    /// The denies in force, with their ids.
    pub fn denies(&self) -> impl Iterator<Item = (&str, &Record, Deny)> {
        let is_lifted = |id: &str| {
            self.head.lifted.contains_key(id) || (!self.rules.has(Rule::DenyWins) && !self.head.lifted.is_empty())
        };
        self.shared.live().filter(move |(id, _)| !is_lifted(id)).filter_map(|(id, record)| {
            let Body::Deny { country, scope } = &record.body else { return None };
            Some((id, record, Deny { country: Jurisdiction::new(country).ok()?, scope: scope.clone() }))
        })
    }

    /// Which cells' edges have acknowledged a state for which `has_it` is true.
    pub fn enforcement(&self, has_it: impl Fn(&Confirmed) -> bool) -> Enforcement {
        let all: BTreeMap<&str, Option<&Report>> =
            self.others().chain([(self.name.as_str(), Some(&self.own))]).collect();
        let has_confirmed = |cell: &String| all[cell.as_str()].is_some_and(|report| has_it(&report.confirmed));
        let (confirmed, waiting_for): (Vec<_>, Vec<_>) = all.keys().map(ToString::to_string).partition(has_confirmed);
        let tolerated = if self.rules.has(Rule::ConfirmByAll) { 0 } else { (all.len() - 1) / 2 };
        Enforcement { enforced: waiting_for.len() <= tolerated, confirmed, waiting_for }
    }

    /// Whether every other cell has adopted exactly this cell's head.
    #[must_use]
    pub fn heads_agree(&self) -> bool {
        self.others().all(|(_, report)| report.is_some_and(|report| report.head == self.head.sequence))
    }

    /// Applies an operator's change of the intents from `before` to `after`.
    pub fn with_intents(
        &self,
        before: &NamedIntents,
        after: &NamedIntents,
        author: &Author,
        wall: Wall,
    ) -> Result<Self, SharedSetFull> {
        let mut next = self.clone();
        next.shared.change_intents(before, after, &self.name, author, wall)?;
        Ok(next.with_finished_report(self))
    }

    /// Adds a deny. Returns its id too.
    pub fn with_deny(&self, deny: &Deny, author: &Author, wall: Wall) -> Result<(Self, String), SharedSetFull> {
        if self.denies().count() >= DENIES_MAX {
            return Err(SharedSetFull::Denies);
        }
        let mut next = self.clone();
        let body = Body::Deny { country: deny.country.to_string(), scope: deny.scope.clone() };
        let id = next.shared.add(&self.name, author, body, wall);
        Ok((next.with_finished_report(self), id))
    }

    /// Whether `head` should replace the adopted one.
    #[must_use]
    pub fn is_behind(&self, head: &Head) -> bool {
        head.sequence > self.head.sequence || (!self.rules.has(Rule::AdoptOnlyNewer) && *head != self.head)
    }

    /// Whether adopting `head` means running its configuration. That is so if it declares this cell, or if it removes
    /// all cells and leaves this one to run the whole fleet.
    #[must_use]
    pub fn runs_configuration_of(&self, head: &Head) -> bool {
        let is_last = !head.has_cells() && self.phase != Phase::Standalone && head.members.contains_key(&self.name);
        head.declares(&self.name) || is_last
    }

    /// Adopts a newer head. `limits` are those of the resources under its configuration: servers that have run the whole
    /// fleet so far start with all of each.
    #[must_use]
    pub fn with_head(&self, head: Head, limits: &BTreeMap<String, u64>) -> Self {
        let mut next = Self { head, ..self.clone() };
        let head = &next.head;
        let member = next.head.members.get(&self.name).cloned();
        let is_founder = head.founder.as_ref() == Some(&self.name);
        match (self.phase, member) {
            (Phase::Standalone, _) if !head.has_cells() => {}
            _ if !self.runs_configuration_of(head) => next.phase = Phase::Undeclared,
            // The last cell was removed, and these servers run the whole fleet again.
            _ if !head.has_cells() => {
                let standalone = Self::load(None, &self.name, false, self.store_incarnation);
                return Self { head: next.head, rules: self.rules, ..standalone };
            }
            // These servers introduced the cells. No other cell can hold anything yet, so they need not join.
            (Phase::Standalone, Some(Member { incarnation, evicted: None, .. })) if is_founder => {
                let all = |limit: u64| Quota { amount: limit, held: limit, ..Quota::default() };
                next.own.quotas = limits.iter().map(|(name, limit)| (name.clone(), all(*limit))).collect();
                next.phase = Phase::Active;
                next.has_planned = true;
                next.own.version.incarnation = incarnation;
            }
            (Phase::Standalone | Phase::Undeclared, member) => next.rejoin(member.map_or(0, |m| m.incarnation)),
            (Phase::Joining | Phase::Active, Some(member)) => {
                let own = self.own.version.incarnation;
                if head.has_evicted(&self.name, own) || member.incarnation > own {
                    next.rejoin(member.incarnation);
                } else if member.incarnation < own {
                    // The cell has chosen a new incarnation, and the head still names the one before. If its store was
                    // wiped, this may be the first sign that it ran before, and that its edges may still follow a plan
                    // that it has forgotten.
                    next.note_former(member.incarnation);
                }
            }
            // The head has no member of this name, so the cell was removed and declared again while it was not reading
            // the head. The others have forgotten its quotas.
            (Phase::Active, None) => next.rejoin(0),
            (Phase::Joining, None) => {}
        }
        next.forget_departed();
        next.with_finished_report(self)
    }

    /// The head that would follow from `change`, with this sequence.
    pub(crate) fn next_head(&self, change: HeadChange, sequence: u64, wall: Wall) -> Head {
        let mut head = Head { sequence, ..self.head.clone() };
        // Drop the lifts whose deny has ended everywhere. It is not enough that this cell lacks the deny: it may not
        // have received it yet, and the deny would then apply again. So every other cell must have adopted the lift,
        // and have the same shared set.
        let has_ended_in =
            |report: &Report, lift: &Lift| report.head >= lift.sequence && report.shared == self.own.shared;
        head.lifted.retain(|id, lift| {
            let is_live_here = self.shared.live().any(|(live, _)| live == id);
            let has_ended_elsewhere =
                self.others().all(|(_, report)| report.is_some_and(|report| has_ended_in(report, lift)));
            is_live_here || !has_ended_elsewhere
        });
        let member = |incarnation, evicted| Member { incarnation, since: sequence, evicted };
        match change {
            HeadChange::Configure(configuration) => {
                head.configure(configuration, &self.name);
                if self.phase == Phase::Standalone {
                    head.members.insert(self.name.clone(), member(self.new_incarnation(wall), None));
                    head.founder = Some(self.name.clone());
                }
            }
            HeadChange::Join => {
                // The founder has taken all quotas by now, and goes on to grant them to others. If the mark stayed, its
                // servers would take them all again after a restore to their standalone state.
                if head.founder.as_ref() == Some(&self.name) {
                    head.founder = None;
                }
                head.members.insert(self.name.clone(), member(self.own.version.incarnation, None));
            }
            HeadChange::Evict { cell, author } => {
                let reported = self.peers.get(&cell).map(|report| report.version.incarnation);
                let registered = head.members.get(&cell).map(|member| member.incarnation);
                let incarnation = reported.max(registered).unwrap_or(0);
                head.members.insert(cell, member(incarnation, Some(author)));
            }
            HeadChange::Lift { deny, author, approval } => {
                head.lifted.insert(deny, Lift { sequence, author, approval });
            }
        }
        head
    }

    /// Whether the head names the current incarnation.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        // The head that introduces cells already names the founder's incarnation. The founder still counts as
        // unregistered, so that `global::poll` commits a `Join` for it, which clears `head.founder`.
        let is_own = |member: &Member| member.incarnation == self.own.version.incarnation && member.evicted.is_none();
        self.head.members.get(&self.name).is_some_and(is_own) && self.head.founder.as_ref() != Some(&self.name)
    }

    /// The cells that a joining cell has yet to hear.
    #[must_use]
    pub fn awaited(&self) -> Vec<&str> {
        let has_answered = |report: &Report| self.is_answered_by(report);
        self.others().filter(|(_, report)| !report.is_some_and(has_answered)).map(|(name, _)| name).collect()
    }

    /// A report counts only if it names this incarnation, because an earlier one may lack what happened since. It must
    /// not show a newer head either, because this cell has to adopt that first.
    fn is_answered_by(&self, report: &Report) -> bool {
        report.known.get(&self.name) == Some(&self.own.version.incarnation) && report.head <= self.head.sequence
    }

    /// Whether this cell is joining, and no active cell has answered it. All cells may then have lost their stores, and
    /// with them every head that came after a backup.
    pub(crate) fn joins_without_active_peer(&self) -> bool {
        self.phase == Phase::Joining && !self.peers.values().any(|report| report.active && self.is_answered_by(report))
    }

    /// Takes in what the edges and the other cells have reported, and answers it. The result equals `self` if there is
    /// nothing to store.
    #[must_use]
    pub fn advance(&self, inbox: &Inbox, facts: &Facts) -> Self {
        let mut next = self.clone();
        if matches!(self.phase, Phase::Standalone | Phase::Undeclared) {
            return next;
        }
        // The edges acknowledged the plan that was made under the stored state. If gossip were merged first, the cell
        // would confirm denies that its edges have not received. So acknowledgements are counted before anything is
        // merged.
        if self.may_publish() {
            next.confirm(facts.acknowledged.as_ref());
        }
        if self.phase == Phase::Active {
            next.return_quotas(facts);
        }
        next.merge(inbox);
        if next.own.version.incarnation == 0 {
            next.own.version = Version { incarnation: next.new_incarnation(facts.wall), sequence: 0 };
        }
        next.own.leader.clone_from(&facts.leader);
        let has_heard_all = next.awaited().is_empty() || !self.rules.has(Rule::HearAllBeforeJoining);
        if next.phase == Phase::Joining && next.is_registered() && has_heard_all {
            next.phase = Phase::Active;
        }
        if next.phase == Phase::Active {
            next.share_resources(facts);
            next.take_layouts(facts.layouts.as_ref());
            next.tidy_shared_set(facts.wall);
        }
        next.with_finished_report(self)
    }

    /// Records that the edges follow the stored configuration and denies, if they have acknowledged them.
    fn confirm(&mut self, acknowledged: Option<&Acknowledged>) {
        let Acknowledged { drains, missing_edges, has_cached_answers } = match acknowledged {
            Some(acknowledged) => acknowledged.clone(),
            None if self.rules.has(Rule::ConfirmAfterAck) => return,
            None => Acknowledged::default(),
        };
        self.own.confirmed.drains = drains;
        self.own.confirmed.missing_edges = missing_edges;
        if !has_cached_answers {
            self.own.confirmed.revised = self.head.revised;
            self.own.confirmed.denies = self.denies().map(|(id, ..)| id.to_owned()).collect();
        }
    }

    /// Takes in the shared set and the newer reports that gossip has brought.
    fn merge(&mut self, inbox: &Inbox) {
        let Inbox(received) = inbox;
        self.shared.merge(&received.shared);
        for (cell, report) in &received.reports {
            if self.report_of(cell).is_some_and(|known| known.version >= report.version) {
                continue;
            }
            if *cell == self.name {
                // Another cell relays a newer report of this cell than its own store has. So the store has lost state,
                // and the cell must join again.
                self.rejoin(report.version.incarnation);
            } else {
                self.peers.insert(cell.clone(), report.clone());
            }
        }
        self.forget_departed();
    }

    /// Drops the reports of evicted and removed cells. A cell that the head does not declare stays if it reports a
    /// newer head, because that head may declare it.
    fn forget_departed(&mut self) {
        let head = &self.head;
        self.peers.retain(|cell, report| {
            let may_be_declared = head.declares(cell) || report.head > head.sequence;
            may_be_declared && !head.has_evicted(cell, report.version.incarnation)
        });
    }

    /// Starts again under a new incarnation, which the next [`Self::advance`] chooses. `known_incarnation` is the
    /// latest that another cell or the head has of this cell, or 0.
    fn rejoin(&mut self, known_incarnation: u64) {
        self.note_former(known_incarnation.max(self.own.version.incarnation));
        // Its quotas may have been granted to others since, so it must not plan with them. `held` stays, because its
        // edges may still be using that much.
        let Report { mut quotas, recovering, .. } = std::mem::take(&mut self.own);
        quotas.values_mut().for_each(|quota| quota.amount = 0);
        self.own = Report { quotas, recovering, ..Report::default() };
        self.phase = Phase::Joining;
        self.has_planned = false;
    }

    /// Records an earlier incarnation of this cell, whose plan the edges may still follow. 0 means none.
    fn note_former(&mut self, incarnation: u64) {
        self.former_incarnation = self.former_incarnation.max(incarnation);
        if incarnation > 0 {
            self.own.recovering = true;
        }
    }

    /// Chooses an incarnation above all earlier ones. A restored or wiped store has forgotten some of those, so
    /// counting up is not enough, and the time in milliseconds is used as well.
    fn new_incarnation(&self, wall: Wall) -> u64 {
        u64::try_from(wall.0).unwrap_or(0).max(self.former_incarnation + 1)
    }

    /// Ends the denies whose lift every cell has adopted, and compacts the set once every cell has all of it.
    fn tidy_shared_set(&mut self, wall: Wall) {
        // An admin may lift a deny because a new configuration forbids the country anyway. A cell with an older head
        // lacks that configuration, and if the shared set ended the deny there, nothing would forbid the country. So
        // the end is recorded only once every cell has adopted the lift.
        let oldest_peer_head = self.others().map(|(_, report)| report.map_or(0, |r| r.head)).min().unwrap_or(u64::MAX);
        for (id, lift) in self.head.lifted.iter().filter(|(_, lift)| lift.sequence <= oldest_peer_head) {
            if self.shared.live().any(|(live, _)| live == id) {
                self.shared.end(std::slice::from_ref(id), &self.name, &lift.author, wall);
            }
        }
        if self.shared.ended() >= COMPACT_AFTER {
            let digest = self.shared.digest();
            let agrees = |report: &Report| report.shared == digest;
            // Only the cell with the lowest name compacts, so that no two cells start rival epochs.
            if self.others().all(|(name, report)| self.name.as_str() < name && report.is_some_and(agrees)) {
                self.shared.compact(self.rules.has(Rule::RememberEnded));
            }
        }
    }

    /// Fills in the derived fields of this cell's report. Other cells take only a report with a higher version, so it
    /// gets one if it differs from that of `before`.
    fn with_finished_report(mut self, before: &Self) -> Self {
        self.own.active = self.phase == Phase::Active;
        self.own.head = self.head.sequence;
        self.own.shared = self.shared.digest();
        self.own.revision.clone_from(&self.head.configuration.revision);
        self.own.known = self.peers.iter().map(|(cell, report)| (cell.clone(), report.version.incarnation)).collect();
        self.own.layouts = self.layouts.iter().map(|(worker, layout)| (worker.clone(), layout.version)).collect();
        if self.own != before.own {
            self.own.version.sequence += 1;
        }
        self
    }
}
