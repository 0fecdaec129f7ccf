//! Keeps a cell's stored state, and the fleet and intents that follow from it, in step with the other cells.
//!
//! The state is written in the same transaction as the plan that was made under it. Only stored states are sent to
//! other cells.

use crate::observe::cells::pool_resource;
use crate::observe::wants::WantInputs;
use crate::protocol::effect::{CommandReply, Denial, DenialKind, Effect, HeadProposal};
use crate::protocol::input::Now;
use crate::reconcile::cell_requests::describe;
use crate::reconcile::reload;
use crate::state::change::{ConfigSwitch, Requester, StateChange, ValidatedConfig};
use crate::state::context::Context;
use crate::state::current::{ActiveConfig, own_part};
use crate::storage::journal::event;
use crate::storage::keys;
use crate::storage::outbox::Outbox;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_cells::global::GlobalError;
use tidegate_cells::{Author, CellState, Facts, Head, HeadChange, Phase, codec};
use tidegate_domain::{AutomationSwitch, CycleReport, Millis, Mono};
use tidegate_store::record::{Event, EventKind, NamedIntents};

/// A first plan waits at most this long for quota, because the other cells may not have started.
const FIRST_PLAN_WAIT: Millis = Millis(15_000);
/// Delay before a head whose adoption failed is tried again.
const ADOPTION_RETRY: Millis = Millis(1_000);
/// A caller is answered this long after its change was committed, even if this cell has not applied it.
const ADOPTION_TIMEOUT: Millis = Millis(5_000);

/// A change of the head that this server has proposed.
#[derive(Debug)]
struct Proposal {
    number: u64,
    requester: Requester,
    answer: CommandReply,
    config: Option<ValidatedConfig>,
    /// Its head, and when the global store confirmed it.
    committed: Option<(Head, Mono)>,
}

#[derive(Debug, Default)]
pub(crate) struct CellSync {
    /// The names of this server's cell and of the server.
    pub(crate) names: Option<(String, String)>,
    proposal: Option<Proposal>,
    /// The head that was last tried, and when.
    tried: Option<(u64, Mono)>,
    first_plan_due: Option<Mono>,
}

impl CellSync {
    pub(crate) fn is_proposing(&self) -> bool {
        self.proposal.is_some()
    }

    pub(crate) fn propose(
        &mut self,
        state: Arc<CellState>,
        agreeing: std::collections::BTreeSet<String>,
        (change, config): (HeadChange, Option<ValidatedConfig>),
        (requester, answer): (Requester, CommandReply),
        out: &mut Outbox,
    ) {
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
                proposal.committed = Some((*head, now.mono));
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
        Some((self.proposal.take()?.requester, Denial::new(kind, error.to_string(), remedy)))
    }

    /// Answers the caller of a committed change once `cell` has adopted it.
    pub(crate) fn answer(&mut self, cell: &CellState, out: &mut Outbox, now: Now) {
        let Some((head, at)) = self.proposal.as_ref().and_then(|proposal| proposal.committed.as_ref()) else { return };
        let is_adopted = !cell.is_behind(head);
        let is_late = *at + ADOPTION_TIMEOUT <= now.mono;
        if let Some(Proposal { requester, mut answer, .. }) = self.proposal.take_if(|_| is_adopted || is_late) {
            answer.messages.extend((!is_adopted).then(|| "committed, but this cell has not applied it yet".to_owned()));
            requester.grant(answer, out);
        }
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
        cx.current.own_cell()?;
        let observed = &cx.observed.cells;
        if cell.own.version.incarnation == 0 && observed.may_be_running(&cell.name, now.mono) {
            return None;
        }
        // A canary's edge follows a plan of its own.
        let acknowledged =
            observed.acknowledged.clone().filter(|(at, _)| *at == cx.decisions.generation && !has_canary);
        let facts = Facts {
            leader: self.names.as_ref()?.1.clone(),
            resources: resources(cx, live, cell, report, now),
            acknowledged: acknowledged.map(|(_, acknowledged)| acknowledged),
            silent: observed.silent(cell, &live.fleet, &cx.current.state, now.mono),
            layouts: observed.layouts.clone(),
            wall: now.wall,
        };
        let mut next = cell.advance(&observed.inbox, &facts);
        if next.phase == Phase::Active && !next.has_planned {
            let is_due = *self.first_plan_due.get_or_insert(now.mono + FIRST_PLAN_WAIT) <= now.mono;
            let has_pods = !cx.observed.clusters.are_awaited(&live.fleet, now.mono);
            next.has_planned = is_due || (has_pods && cell.phase == Phase::Active && next.has_enough_quota());
        } else {
            self.first_plan_due = None;
        }
        let next = without_orphans(next, live, now);
        (next != **cell).then(|| StateChange { cell: Some(Arc::new(next)), ..StateChange::default() })
    }

    fn adoption(
        &mut self,
        cx: Context,
        cell: &CellState,
        live: &ActiveConfig,
        report: &CycleReport,
        now: Now,
    ) -> Option<StateChange> {
        let polled = cx.observed.cells.head.as_ref();
        let committed = self.proposal.as_ref().and_then(|proposal| proposal.committed.as_ref());
        let heads = polled.map(|(head, _)| head).into_iter().chain(committed.map(|(head, _)| head));
        let head = heads.max_by_key(|head| head.sequence).filter(|head| cell.is_behind(head))?;
        if self.tried.is_some_and(|(sequence, at)| sequence == head.sequence && now.mono < at + ADOPTION_RETRY) {
            return None;
        }
        let is_of_head = |documents: &[u8]| codec::digest(documents) == head.configuration.documents;
        let mut change = StateChange::default();
        if cell.runs_configuration_of(head) && !is_of_head(&keys::encode_documents(&cx.current.documents)) {
            let Author { by, reason } = head.configuration.author.clone();
            let description = format!("the configuration {}", head.configuration.revision);
            let requester = Requester { ticket: None, by, reason, description };
            let own = self.proposal.as_ref().and_then(|proposal| proposal.config.as_ref());
            let config = match own.filter(|config| is_of_head(&documents_of(config))) {
                Some(own) => own.clone(),
                None => {
                    let candidate = polled?.1.clone().filter(|c| is_of_head(&keys::encode_documents(&c.sources)))?;
                    reload::committed_elsewhere(cx, live, candidate, &requester, now).ok()?
                }
            };
            let is_canary = !config.row.edge.is_empty();
            let (applied, answer) = reload::apply_config_change(cx, live, &requester, config, now);
            change = StateChange { reply: is_canary.then_some((requester, answer)), ..applied };
        }
        self.tried = Some((head.sequence, now.mono));
        let mut limits = BTreeMap::new();
        if let (Phase::Standalone, Some(ConfigSwitch { live: new, .. })) = (cell.phase, &change.config_change) {
            let mut view = cx.whole_view(&Default::default(), now);
            (view.pods, view.measured_demand) = (cx.observed.clusters.view(&new.fleet, now.mono), Vec::new());
            let fleet = &*new.fleet;
            let whole = &*new.whole;
            let mask = &*new.mask;
            let planner = &Default::default();
            let resources = WantInputs { fleet, whole, mask, planner, report, view: &view, cell }.resources();
            limits.extend(resources.into_iter().map(|(name, resource)| (name, resource.limit.unwrap_or(0))));
            for (pool, observed) in fleet.pools().zip(&view.pods.pools) {
                let name = pool_resource(fleet, pool.0);
                limits.entry(name).and_modify(|limit| *limit = u64::from(observed.ready));
            }
        }
        let mut next = cell.with_head(head.clone(), &limits);
        if (cell.phase, next.phase) == (Phase::Standalone, Phase::Active) {
            let intents = NamedIntents::of(&cx.current.intents, &live.fleet);
            next = next.with_intents(&NamedIntents::default(), &intents, &head.configuration.author, now.wall).ok()?;
        }
        change.events.extend(head_events(cell, &next));
        Some(StateChange { cell: Some(Arc::new(next)), ..change })
    }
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

/// Ends the intents whose location has left the fleet, once no cell runs a configuration that has it.
fn without_orphans(cell: CellState, live: &ActiveConfig, now: Now) -> CellState {
    let all = cell.shared.intents();
    let known = NamedIntents::of(&all.resolve(&live.fleet).0, &live.fleet);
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
    if let (Some(cell), None, Some(intents)) = (cx.current.own_cell(), &change.cell, &change.intents) {
        let before = NamedIntents::of(&cx.current.intents, &live.fleet);
        let after = NamedIntents::of(intents, &live.fleet);
        let expiry = || Author { by: "expiry".to_owned(), reason: String::new() };
        let author = change.reply.as_ref().map_or_else(expiry, |(requester, _)| requester.author());
        let next = cell.with_intents(&before, &after, &author, now.wall).map_err(|full| {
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
    if change.config_change.is_none() && cx.current.cell.as_deref().is_none_or(|before| denies(before) != denies(cell))
    {
        change.config_change = Some(ConfigSwitch { live: live.clone(), documents: cx.current.documents.clone() });
    }
    if let Some(ConfigSwitch { live: new, .. }) = &mut change.config_change {
        new.fleet = own_part(&new.whole, Some(cell));
    }
    if cell.phase != Phase::Standalone {
        let fleet = change.config_change.as_ref().map_or(&live.fleet, |switch| &switch.live.fleet);
        let (intents, _) = cell.shared.intents().resolve(fleet);
        change.intents = (change.config_change.is_some() || intents != cx.current.intents).then_some(intents);
    }
    Ok(())
}

fn changed(Author { by, reason }: &Author, message: String) -> Event {
    event(by, reason, EventKind::CellChanged { message })
}

/// The lifts and evictions that a new head brings.
fn head_events(before: &CellState, after: &CellState) -> Vec<Event> {
    let lifts = before.denies().filter_map(|(id, _, deny)| {
        Some(changed(&after.head.lifted.get(id)?.author, format!("WIDENS: deny {id} of {} is lifted", describe(&deny))))
    });
    let evictions = after.head.members.iter().filter(|(cell, member)| before.head.members.get(*cell) != Some(member));
    let evictions = evictions
        .filter_map(|(cell, member)| Some(changed(member.evicted.as_ref()?, format!("cell {cell} is evicted"))));
    // The rest of the transaction needs room too.
    lifts.chain(evictions).take(8).collect()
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
    for (id, record, deny) in
        after.denies().filter(|(id, record, _)| !old.contains_key(id) && record.cell != after.name)
    {
        note(&record.author, format!("deny {id} forbids {} (from cell {})", describe(&deny), record.cell));
    }
    let begun = new.iter().filter(|(id, _)| !old.contains_key(*id)).map(|(_, record)| (*record, *record, "begins"));
    let ended = old.iter().filter_map(|(id, record)| Some((*record, after.shared.end_of(id)?, "ends")));
    for (entry, cause, verb) in begun.chain(ended).filter(|(_, cause, _)| cause.cell != after.name) {
        if let Some(intent) = entry.body.intent().as_ref().and_then(describe_intent) {
            note(&cause.author, format!("{intent} {verb} (from cell {})", cause.cell));
        }
    }
}

/// `None` for the waiver that a restore leaves.
fn describe_intent(intent: &NamedIntents) -> Option<String> {
    let drain = intent.drains.first().map(|drain| format!("drain #{} of {}", drain.id, drain.location));
    let api = intent.api_overrides.first().map(|api| format!("an override for the API of {}", api.provider));
    let others = [
        (intent.automation.safety != AutomationSwitch::On, "a pause of safety moves"),
        (intent.automation.economic != AutomationSwitch::On, "a pause of economic moves"),
        (intent.ramps_paused, "a pause of the ramps"),
        (intent.ramps_aborted_until.is_some(), "an abort of the ramps"),
    ];
    drain.or(api).or_else(|| others.into_iter().find(|(applies, _)| *applies).map(|(_, text)| text.to_owned()))
}
