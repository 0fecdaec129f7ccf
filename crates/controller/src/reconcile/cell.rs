//! Keeps a cell's stored state, and the fleet and intents that follow from it, in step with the other cells.
//!
//! Other cells act on what this one reports: an owner grants to another cell the quota that this one has returned. A
//! report must therefore survive a crash, and agree with the plan. So the state is written in the same transaction as
//! the plan that was made under it, and only stored states are sent to other cells.
//!
//! The head is the record in the global store that holds the configuration and the members. A cell adopts a head by
//! storing it in its own state.

use crate::observe::cells::pool_resource;
use crate::observe::wants::WantInputs;
use crate::protocol::effect::{CommandReply, Denial, DenialKind, Effect, HeadProposal};
use crate::protocol::input::Now;
use crate::reconcile::cell_requests::describe;
use crate::reconcile::{approval, cell_drills, reload};
use crate::state::change::{ConfigSwitch, ProposedChange, Requester, StateChange, ValidatedConfig};
use crate::state::context::Context;
use crate::state::current::{ActiveConfig, own_part};
use crate::storage::journal::event;
use crate::storage::keys;
use crate::storage::outbox::Outbox;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_cells::global::GlobalError;
use tidegate_cells::{Acknowledged, Author, CellState, Facts, Head, Phase, codec};
use tidegate_domain::{AutomationSwitch, CycleReport, Intents, Millis, Mono, PlannerState};
use tidegate_store::record::{Event, EventKind, NamedIntents};

/// A cell that has just joined holds back its first plan until it has quota, without which it would shed traffic. The
/// owners that grant quota may not have started, so it waits at most this long.
const FIRST_PLAN_WAIT: Millis = Millis(15_000);
/// Delay before a head whose adoption failed is tried again.
const ADOPTION_RETRY: Millis = Millis(1_000);
/// A caller is answered this long after its change was committed, even if this cell has not applied it.
const ADOPTION_TIMEOUT: Millis = Millis(5_000);

/// Maximum lifts, approvals and evictions journalled with one head. A transaction has a limited number of operations, and the plan
/// and the cell's state need some too.
const HEAD_EVENTS_MAX: usize = 8;

/// A change of the head that this server has proposed.
#[derive(Debug)]
struct Proposal {
    number: u64,
    requester: Requester,
    answer: CommandReply,
    config: Option<ValidatedConfig>,
    committed: Option<CommittedHead>,
}

/// The head that a proposal has become.
#[derive(Debug)]
struct CommittedHead {
    head: Head,
    /// When the global store confirmed it.
    at: Mono,
}

/// An attempt to adopt the head with this sequence.
#[derive(Debug, Clone, Copy)]
struct AdoptionAttempt {
    sequence: u64,
    at: Mono,
}

/// The names of this server and of its cell.
#[derive(Debug)]
pub(crate) struct CellIdentity {
    pub(crate) cell: String,
    pub(crate) server: String,
}

#[derive(Debug, Default)]
pub(crate) struct CellSync {
    /// `None` unless this server was given the name of a cell.
    pub(crate) identity: Option<CellIdentity>,
    proposal: Option<Proposal>,
    last_attempt: Option<AdoptionAttempt>,
    first_plan_due: Option<Mono>,
}

impl CellSync {
    pub(crate) fn is_proposing(&self) -> bool {
        self.proposal.is_some()
    }

    pub(crate) fn propose(
        &mut self,
        state: Arc<CellState>,
        agreeing: BTreeSet<String>,
        proposed: ProposedChange,
        requester: Requester,
        answer: CommandReply,
        out: &mut Outbox,
    ) {
        let ProposedChange { change, config } = proposed;
        let number = out.next_number();
        let documents = config.as_ref().map(documents_of);
        out.push(Effect::CommitHead(Box::new(HeadProposal { number, state, agreeing, change, documents })));
        self.proposal = Some(Proposal { number, requester, answer, config, committed: None });
    }

    /// Returns the request to refuse, if the commit failed.
    pub(crate) fn on_commit(
        &mut self,
        number: u64,
        result: Result<Box<Head>, GlobalError>,
        now: Now,
    ) -> Option<(Requester, Denial)> {
        let proposal = self.proposal.as_mut().filter(|proposal| proposal.number == number)?;
        let error = match result {
            Ok(head) => {
                proposal.committed = Some(CommittedHead { head: *head, at: now.mono });
                return None;
            }
            Err(error) => error,
        };
        let (kind, remedy) = match error {
            GlobalError::Raced => (DenialKind::Raced, "nothing was changed; check the configuration, then try again"),
            GlobalError::Restored(_) => {
                (DenialKind::GlobalStore, "nothing was changed; wait for that cell, or evict it")
            }
            GlobalError::UnknownOutcome(_) => {
                (DenialKind::GlobalStore, "it may have been committed: check `tidegate cells`")
            }
            GlobalError::Store(_) | GlobalError::Decode(_) | GlobalError::Empty => {
                (DenialKind::GlobalStore, "nothing was changed; try another cell")
            }
        };
        let failed = self.proposal.take()?;
        Some((failed.requester, Denial::new(kind, error.to_string(), remedy)))
    }

    /// Answers the caller of a committed change once `cell` has adopted it.
    pub(crate) fn answer(&mut self, cell: &CellState, out: &mut Outbox, now: Now) {
        let Some(committed) = self.committed() else { return };
        let is_adopted = !cell.is_behind(&committed.head);
        let is_late = committed.at + ADOPTION_TIMEOUT <= now.mono;
        if !is_adopted && !is_late {
            return;
        }
        let Some(Proposal { requester, mut answer, .. }) = self.proposal.take() else { return };
        if !is_adopted {
            answer.messages.push("committed, but this cell has not applied it yet".to_owned());
        }
        requester.grant(answer, out);
    }

    fn committed(&self) -> Option<&CommittedHead> {
        self.proposal.as_ref()?.committed.as_ref()
    }

    /// The change that the global store, the other cells or this cell's edges call for, if there is one.
    pub(crate) fn next_change(
        &mut self,
        cx: Context,
        report: &CycleReport,
        has_canary: bool,
        now: Now,
    ) -> Option<StateChange> {
        let cell = cx.current.cell.as_ref()?;
        let live = cx.current.live.as_ref()?;
        if let Some(adoption) = self.adoption(cx, cell, live, report, now) {
            return Some(adoption);
        }
        // Servers that run the whole fleet have nothing to exchange with other cells.
        cx.current.own_cell()?;
        let observed = &cx.observed.cells;
        // The cell is about to choose an incarnation, which would replace that of any servers that still run under its
        // name. It waits until the other cells no longer hear such servers.
        if cell.own.version.incarnation == 0 && observed.may_be_running(&cell.name, now.mono) {
            return None;
        }
        // An acknowledgement confirms denies and returns quota, so it must mean that every edge runs the newest plan. A
        // canary's edge runs a plan of its own, so nothing counts as acknowledged while there is one.
        let acknowledged = match &observed.acknowledged {
            Some((generation, acknowledged)) if *generation == cx.decisions.generation && !has_canary => {
                let has_cached_answers = cx.observed.resolver_caches.may_hold_withdrawn_answers();
                Some(Acknowledged { has_cached_answers, ..acknowledged.clone() })
            }
            Some(_) | None => None,
        };
        let facts = Facts {
            leader: self.identity.as_ref()?.server.clone(),
            resources: resources(cx, live, cell, report, now),
            acknowledged,
            silent: observed.silent(cell, &live.fleet, &cx.current.state, now.mono),
            layouts: observed.layouts.clone(),
            wall: now.wall,
        };
        let mut next = cell.advance(&observed.inbox, &facts);
        if next.phase == Phase::Active && !next.has_planned {
            let deadline = *self.first_plan_due.get_or_insert(now.mono + FIRST_PLAN_WAIT);
            let is_due = deadline <= now.mono;
            let has_pods = !cx.observed.clusters.are_awaited(&live.fleet, now.mono);
            let is_ready = has_pods && cell.phase == Phase::Active && next.has_enough_quota();
            next.has_planned = is_due || is_ready;
        } else {
            self.first_plan_due = None;
        }
        let next = without_orphans(next, live, now);
        (next != **cell).then(|| StateChange { cell: Some(Arc::new(next)), ..StateChange::default() })
    }

    /// The change that adopts a newer head, if there is one: the one last read from the global store, or the one that
    /// this server has just committed.
    fn adoption(
        &mut self,
        cx: Context,
        cell: &CellState,
        live: &ActiveConfig,
        report: &CycleReport,
        now: Now,
    ) -> Option<StateChange> {
        let polled = cx.observed.cells.head.as_ref();
        let committed = self.committed().map(|committed| &committed.head);
        let head = polled.into_iter().chain(committed).max_by_key(|head| head.sequence)?;
        if !cell.is_behind(head) || self.was_just_tried(head, now) {
            return None;
        }
        let head = head.clone();
        let mut change = StateChange::default();
        if cell.runs_configuration_of(&head) && !has_documents(&head, &cx.current.documents) {
            change = self.switch_to_configuration_of(&head, cx, live, now)?;
        }
        self.last_attempt = Some(AdoptionAttempt { sequence: head.sequence, at: now.mono });
        let limits = match &change.config_change {
            Some(switch) if cell.phase == Phase::Standalone => founding_limits(cx, &switch.live, cell, report, now),
            Some(_) | None => BTreeMap::new(),
        };
        let mut next = cell.with_head(head.clone(), &limits);
        if cell.phase == Phase::Standalone && next.phase == Phase::Active {
            // These servers become the first cell. A cell takes its intents from the shared set, so the drains and
            // pauses that are active would end unless they were copied there.
            let intents = NamedIntents::of(&cx.current.intents, &live.fleet);
            next = next.with_intents(&NamedIntents::default(), &intents, &head.configuration.author, now.wall).ok()?;
        }
        change.events.extend(head_events(cell, &next));
        Some(StateChange { cell: Some(Arc::new(next)), ..change })
    }

    fn was_just_tried(&self, head: &Head, now: Now) -> bool {
        self.last_attempt.is_some_and(|last| last.sequence == head.sequence && now.mono < last.at + ADOPTION_RETRY)
    }

    /// The change that applies the configuration of `head`. `None` while this server does not have its documents.
    fn switch_to_configuration_of(
        &self,
        head: &Head,
        cx: Context,
        live: &ActiveConfig,
        now: Now,
    ) -> Option<StateChange> {
        let Author { by, reason } = head.configuration.author.clone();
        let description = format!("the configuration {}", head.configuration.revision);
        let requester = Requester { ticket: None, by, reason, description };
        let proposed = self.proposal.as_ref().and_then(|proposal| proposal.config.as_ref());
        let config = match proposed {
            Some(own) if has_documents(head, &own.config_change.documents) => own.clone(),
            Some(_) | None => {
                let candidate = cx.observed.cells.head_candidate.as_ref()?;
                if !has_documents(head, &candidate.sources) {
                    return None;
                }
                let approval = head.configuration.approval.clone();
                reload::committed_elsewhere(cx, live, candidate.clone(), &requester, approval, now).ok()?
            }
        };
        let is_canary = !config.row.edge.is_empty();
        let (applied, answer) = reload::apply_config_change(cx, live, &requester, config, now);
        Some(StateChange { reply: is_canary.then_some((requester, answer)), ..applied })
    }
}

/// Whether the configuration of `head` consists of these documents.
fn has_documents(head: &Head, documents: &[(String, Vec<u8>)]) -> bool {
    codec::digest(&keys::encode_documents(documents)) == head.configuration.documents
}

/// The size of each resource under `new`, for servers that have run the whole fleet and become its first cell. Their
/// edges may be using any of it, so they start with all of each region's safe capacity and each pool's ready pods as
/// quota.
fn founding_limits(
    cx: Context,
    new: &ActiveConfig,
    cell: &CellState,
    report: &CycleReport,
    now: Now,
) -> BTreeMap<String, u64> {
    // Pods, demand and the planner's state are indexed by the old fleet, so they are looked up again or left out.
    let mut view = cx.whole_view(&Intents::default(), now);
    view.pods = cx.observed.clusters.view(&new.fleet, now.mono);
    view.measured_demand = Vec::new();
    let planner = &PlannerState::default();
    let inputs =
        WantInputs { fleet: &new.fleet, whole: &new.whole, mask: &new.mask, planner, report, view: &view, cell };
    let mut limits: BTreeMap<String, u64> =
        inputs.resources().into_iter().map(|(name, resource)| (name, resource.limit.unwrap_or(0))).collect();
    for ((pool, _), observed) in new.fleet.pools().zip(&view.pods.pools) {
        if let Some(limit) = limits.get_mut(&pool_resource(&new.fleet, pool)) {
            *limit = u64::from(observed.ready);
        }
    }
    limits
}

fn documents_of(config: &ValidatedConfig) -> Vec<u8> {
    keys::encode_documents(&config.config_change.documents)
}

fn resources(
    cx: Context,
    live: &ActiveConfig,
    cell: &CellState,
    report: &CycleReport,
    now: Now,
) -> BTreeMap<String, tidegate_cells::Resource> {
    let planner = &*cx.current.state;
    let view = &cx.whole_view(&cx.current.intents, now);
    WantInputs { fleet: &live.fleet, whole: &live.whole, mask: &live.mask, planner, report, view, cell }.resources()
}

/// Ends the intents whose location has left the fleet. A cell with another head may still route to that location and
/// need its drain, so this waits until all cells have the same head.
fn without_orphans(cell: CellState, live: &ActiveConfig, now: Now) -> CellState {
    let all = cell.shared.intents();
    let (resolved, _) = all.resolve(&live.fleet);
    let known = NamedIntents::of(&resolved, &live.fleet);
    let count = |intents: &NamedIntents| intents.drains.len() + intents.restores.len() + intents.api_overrides.len();
    if cell.phase != Phase::Active || count(&known) == count(&all) || !cell.heads_agree() {
        return cell;
    }
    let author = Author { by: "server".to_owned(), reason: "the configuration no longer has its location".to_owned() };
    cell.with_intents(&all, &known, &author, now.wall).unwrap_or(cell)
}

/// Makes the cell's state, the intents and the fleet of `change` agree. An operator's change of the intents enters the
/// shared set; otherwise the intents and the denied countries follow the state.
pub(crate) fn complete(cx: Context, change: &mut StateChange, now: Now) -> Result<(), Denial> {
    let Some(live) = &cx.current.live else { return Ok(()) };
    if change.cell.is_none()
        && let Some(cell) = cx.current.own_cell()
        && let Some(intents) = &change.intents
    {
        let before = NamedIntents::of(&cx.current.intents, &live.fleet);
        let after = NamedIntents::of(intents, &live.fleet);
        let next = cell.with_intents(&before, &after, &author_of(change), now.wall).map_err(|full| {
            Denial::new(
                DenialKind::Cells,
                full.to_string(),
                "bring that cell back, or evict it; restores and denies still work",
            )
        })?;
        change.cell = Some(Arc::new(next));
    }
    let Some(cell) = change.cell.as_deref() else { return Ok(()) };
    let denies = |cell: &CellState| cell.denies().map(|(.., deny)| deny).collect::<Vec<_>>();
    // Denied countries are removed from the fleet that the planner sees. When the denies change, the same configuration
    // is therefore applied again, to derive that fleet once more.
    let denies_changed = || cx.current.cell.as_deref().is_none_or(|before| denies(before) != denies(cell));
    if change.config_change.is_none() && denies_changed() {
        change.config_change = Some(ConfigSwitch { live: live.clone(), documents: cx.current.documents.clone() });
    }
    if let Some(ConfigSwitch { live: new, .. }) = &mut change.config_change {
        new.fleet = own_part(&new.whole, &new.mask, Some(cell));
    }
    if cell.phase != Phase::Standalone {
        let fleet = change.config_change.as_ref().map_or(&live.fleet, |switch| &switch.live.fleet);
        let (intents, _) = cell.shared.intents().resolve(fleet);
        let needs_write = change.config_change.is_some() || intents != cx.current.intents;
        change.intents = needs_write.then_some(intents);
    }
    Ok(())
}

fn author_of(change: &StateChange) -> Author {
    if let Some((requester, _)) = &change.reply {
        return requester.author();
    }
    let expiry = || Author { by: "expiry".to_owned(), reason: String::new() };
    change.ended_drill.as_ref().and_then(cell_drills::author_of_end).unwrap_or_else(expiry)
}

fn changed(Author { by, reason }: &Author, message: String) -> Event {
    event(by, reason, EventKind::CellChanged { message })
}

/// The lifts and evictions that a new head brings.
fn head_events(before: &CellState, after: &CellState) -> Vec<Event> {
    let mut events = Vec::new();
    for (id, _, deny) in before.denies() {
        if let Some(lift) = after.head.lifted.get(id) {
            events.push(changed(&lift.author, format!("WIDENS: deny {id} of {} is lifted", describe(&deny))));
            events.extend(lift.approval.as_ref().map(approval::event));
        }
    }
    for (cell, member) in &after.head.members {
        if let Some(author) = &member.evicted
            && before.head.members.get(cell) != Some(member)
        {
            events.push(changed(author, format!("cell {cell} is evicted")));
        }
    }
    events.truncate(HEAD_EVENTS_MAX);
    events
}

/// Journals this cell's new phase, and what operators of other cells have done.
pub(crate) fn announce(before: &CellState, after: &CellState, out: &mut Outbox, now: Now) {
    let mut note =
        |Author { by, reason }: &Author, message| out.note(now, by, reason, EventKind::CellChanged { message });
    if before.phase != after.phase {
        let what = match after.phase {
            Phase::Standalone => "runs the whole fleet",
            Phase::Joining => "joins again, and publishes nothing until it has heard every other cell",
            Phase::Active => "has joined",
            Phase::Undeclared => "is not in the committed configuration, and publishes nothing",
        };
        note(&Author { by: "server".to_owned(), reason: String::new() }, format!("cell {} {what}", after.name));
    }
    if before.shared == after.shared {
        return;
    }
    let old: BTreeMap<_, _> = before.shared.live().collect();
    let new: BTreeMap<_, _> = after.shared.live().collect();
    for (id, record, deny) in after.denies() {
        if !old.contains_key(id) && record.cell != after.name {
            note(&record.author, format!("deny {id} forbids {} (from cell {})", describe(&deny), record.cell));
        }
    }
    // Each item is an entry, the record that began or ended it, and the verb for that.
    let begun = new.iter().filter(|(id, _)| !old.contains_key(*id)).map(|(_, record)| (*record, *record, "begins"));
    let ended = old.iter().filter_map(|(id, record)| Some((*record, after.shared.end_of(id)?, "ends")));
    for (entry, cause, verb) in begun.chain(ended).filter(|(_, cause, _)| cause.cell != after.name) {
        if let Some(intent) = entry.body.intent().as_ref().and_then(describe_intent) {
            note(&cause.author, format!("{intent} {verb} (from cell {})", cause.cell));
        }
    }
}

/// Names the one intent of an entry in the shared set. `None` for the waiver of the dwell time that a restore leaves.
fn describe_intent(intent: &NamedIntents) -> Option<String> {
    if let Some(drain) = intent.drains.first() {
        return Some(format!("drain #{} of {}", drain.id, drain.location));
    }
    if let Some(api) = intent.api_overrides.first() {
        return Some(format!("an override for the API of {}", api.provider));
    }
    let text = if intent.automation.safety != AutomationSwitch::On {
        "a pause of safety moves"
    } else if intent.automation.economic != AutomationSwitch::On {
        "a pause of economic moves"
    } else if intent.ramps_paused {
        "a pause of the ramps"
    } else if intent.ramps_aborted_until.is_some() {
        "an abort of the ramps"
    } else {
        return None;
    };
    Some(text.to_owned())
}
