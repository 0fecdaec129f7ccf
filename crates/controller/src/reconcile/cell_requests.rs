//! Operators' requests in a fleet with cells: denies, lifts, evictions, and changes to the cells themselves.

use crate::observe::cells::CELL_REACHABLE_WITHIN;
use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::{GivenApproval, Now};
use crate::reconcile::approval;
use crate::reconcile::rollouts::Rollouts;
use crate::state::change::{CommandAction, Requester, StateChange, ValidatedConfig};
use crate::state::context::Context;
use crate::state::current::{ActiveConfig, own_part};
use crate::storage::keys;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_cells::{CellState, Configuration, HeadChange, Phase};
use tidegate_domain::{ClassIx, Deny, Fleet, Jurisdiction};
use tidegate_store::record::EventKind;

/// Maximum classes named in the answer to a deny.
const EFFECTS_MAX: usize = 20;

fn own_cell<'a>(cx: Context<'a>) -> Result<&'a CellState, Denial> {
    let remedy = "without cells, narrow a class's permitted countries in the configuration";
    let no_cells = || Denial::new(DenialKind::BadRequest, "the fleet has no cells", remedy);
    cx.current.own_cell().map(|cell| &**cell).ok_or_else(no_cells)
}

/// Refuses requests while the cell publishes nothing.
pub(crate) fn check_active(cx: Context) -> Result<(), Denial> {
    let Some(cell) = cx.current.cell.as_ref().filter(|cell| !cell.may_publish()) else { return Ok(()) };
    let why = match cell.phase {
        Phase::Undeclared => format!("the committed configuration has no cell `{}`", cell.name),
        Phase::Joining | Phase::Active | Phase::Standalone => format!("cell {} has not finished joining", cell.name),
    };
    Err(Denial::new(DenialKind::NotReady, why, "send the request to another cell; `tidegate cells` shows the cause"))
}

fn check_global_store(cx: Context) -> Result<(), Denial> {
    if cx.observed.cells.global_store_answers {
        return Ok(());
    }
    let why = "this cell cannot reach the global store, which must commit the change";
    let remedy = "nothing was changed; try another cell. Denies and drains work without it";
    Err(Denial::new(DenialKind::GlobalStore, why, remedy))
}

/// For example `DE for payroll/eu`.
pub(crate) fn describe(Deny { country, scope }: &Deny) -> String {
    scope.as_ref().map_or(country.to_string(), |scope| format!("{country} for {scope}"))
}

pub(crate) fn request_deny(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    country: &str,
    scope: Option<String>,
    dry_run: bool,
    now: Now,
) -> Result<CommandAction, Denial> {
    let cell = own_cell(cx)?;
    let whole = &live.whole;
    // A deny of a misspelt country would be reported as enforced and protect nothing, so the fleet must have the
    // country.
    let known = whole.regions.iter().map(|r| r.jurisdiction).chain(whole.groups.iter().map(|g| g.jurisdiction));
    let known: BTreeSet<Jurisdiction> = known.collect();
    let found = known.iter().find(|known| known.as_str().eq_ignore_ascii_case(country));
    let country = *found.ok_or_else(|| Denial::unknown_name("region or client group in", country, known.iter()))?;
    let deny = Deny { country, scope };
    let classes = || (0..whole.classes.len()).map(ClassIx::from);
    if let Some(scope) = &deny.scope
        && !classes().any(|class| deny.covers(whole, class))
    {
        return Err(Denial::unknown_name("service or class", scope, classes().map(|class| whole.class_name(class))));
    }
    if let Some((id, ..)) = cell.denies().find(|(.., active)| *active == deny) {
        return Ok(CommandAction::unchanged(format!("deny {id} of {} is already active", describe(&deny))));
    }
    let (next, id) = cell.with_deny(&deny, &requester.author(), now.wall).map_err(|full| {
        Denial::new(DenialKind::Cells, full.to_string(), "move them into the configuration, then lift them")
    })?;
    let messages = effects(whole, &live.fleet, &own_part(whole, &live.mask, Some(&next)), &deny);
    if dry_run {
        return Ok(CommandAction::Reply(CommandReply::unchanged(messages)));
    }
    let events =
        vec![requester.event(EventKind::CellChanged { message: format!("deny {id} forbids {}", describe(&deny)) })];
    let change = StateChange { cell: Some(Arc::new(next)), events, is_narrowing: true, ..StateChange::default() };
    Ok(CommandAction::Persist(Box::new(change), CommandReply::applied(0, messages)))
}

/// Describes what a deny does to each class that may use the country now.
fn effects(whole: &Fleet, before: &Fleet, after: &Fleet, deny: &Deny) -> Vec<String> {
    let loses =
        |class: &ClassIx| before.classes[class.at()].permitted.contains(deny.country) && deny.covers(whole, *class);
    let mut losers: Vec<ClassIx> = (0..whole.classes.len()).map(ClassIx::from).filter(loses).collect();
    // The list may be cut short, so the classes whose requests will fail come first.
    losers.sort_by_cached_key(|class| !remaining_regions(*class, whole, after).is_empty());
    let mut effects: Vec<String> = losers.into_iter().map(|class| effect_on(class, whole, after, deny)).collect();
    if effects.len() > EFFECTS_MAX {
        let more = effects.len() - EFFECTS_MAX;
        effects.truncate(EFFECTS_MAX);
        effects.push(format!("and {more} more classes"));
    }
    effects
}

/// The names of the regions that can still serve a class once the fleet is restricted to `after`.
fn remaining_regions(class: ClassIx, whole: &Fleet, after: &Fleet) -> BTreeSet<String> {
    let service = whole.classes[class.at()].service;
    let hosts = whole.endpoints.iter().filter(|e| e.service == service && after.permits(class, e.region));
    hosts.map(|e| whole.regions[e.region.at()].name.to_string()).collect()
}

/// Describes the regions that a class keeps under a deny, and the client groups whose edges will refuse it.
fn effect_on(class: ClassIx, whole: &Fleet, after: &Fleet, deny: &Deny) -> String {
    let remaining = remaining_regions(class, whole, after);
    let regions = if remaining.is_empty() {
        "has NO region left, so its requests will fail".to_owned()
    } else {
        format!("may still use {}", Vec::from_iter(remaining).join(", "))
    };
    let groups_in_country: Vec<&str> =
        whole.groups.iter().filter(|g| g.jurisdiction == deny.country).map(|g| g.name.as_str()).collect();
    let refused = if groups_in_country.is_empty() {
        String::new()
    } else {
        format!("; edges of {} will refuse it", groups_in_country.join(", "))
    };
    format!("{} {regions}{refused}", whole.class_name(class))
}

pub(crate) fn request_lift(
    cx: Context,
    rollouts: &Rollouts,
    live: &ActiveConfig,
    requester: &Requester,
    id: String,
    given: Option<GivenApproval>,
) -> Result<CommandAction, Denial> {
    let found = own_cell(cx)?.denies().find(|(active, ..)| *active == id).map(|(.., deny)| deny);
    let unknown =
        || Denial::new(DenialKind::NotFound, format!("deny {id} is not active"), "`tidegate cells` lists the denies");
    let deny = found.ok_or_else(unknown)?;
    let widening = format!("deny {id} of {} is lifted", describe(&deny));
    let message = format!("WIDENS: {widening}");
    let approval = approval::check(&live.whole, rollouts, vec![widening], given)?.map(approval::shortened);
    check_global_store(cx)?;
    let change = HeadChange::Lift { deny: id, author: requester.author(), approval };
    Ok(CommandAction::propose(change, None, CommandReply::applied(0, vec![message])))
}

/// Evicts a silent cell. That frees its quota for the others, so a cell that is still heard is refused: its edges may
/// be using that quota.
pub(crate) fn request_evict(
    cx: Context,
    requester: &Requester,
    name: String,
    now: Now,
) -> Result<CommandAction, Denial> {
    let cell = own_cell(cx)?;
    let is_member = cell.others().any(|(other, _)| other == name);
    if name == cell.name || (is_member && cx.observed.cells.silence(&name, now.mono) < CELL_REACHABLE_WITHIN) {
        let why = format!("cell {name} is not silent, so its edges may be running");
        return Err(Denial::new(DenialKind::Cells, why, "stop its edges and servers first, then ask another cell"));
    }
    if !is_member {
        if cell.head.declares(&name) {
            return Ok(CommandAction::unchanged(format!("cell {name} is already evicted, or has never started")));
        }
        return Err(Denial::unknown_name("cell", &name, cell.head.configuration.cells.keys()));
    }
    check_global_store(cx)?;
    let message =
        format!("cell {name} is evicted: its quota is free, and nothing waits for it; it joins again when it returns");
    let change = HeadChange::Evict { cell: name, author: requester.author() };
    Ok(CommandAction::propose(change, None, CommandReply::applied(0, vec![message])))
}

pub(super) fn propose_configuration(
    config: ValidatedConfig,
    requester: &Requester,
    answer: CommandReply,
) -> CommandAction {
    let documents = keys::encode_documents(&config.config_change.documents);
    let mut configuration = Configuration::of(&config.config_change.live.whole, &documents, requester.author());
    configuration.approval.clone_from(&config.approval);
    CommandAction::propose(HeadChange::Configure(configuration), Some(config), answer)
}

/// Refuses a configuration under which two cells could serve one client group, or a cell's edges would be forgotten.
pub(super) fn check_configuration(cx: Context, old: &Fleet, new: &Fleet, dry_run: bool) -> Result<(), Denial> {
    let refuse = |why: String, remedy: &str| Err(Denial::new(DenialKind::Cells, why, remedy));
    let Some(cell) = cx.current.cell.as_deref() else {
        let why = "the configuration declares cells, but this server belongs to none".to_owned();
        return refuse(why, "restart all its servers with --cell NAME and --global-store URL first");
    };
    if !new.cells.is_empty() && new.cell(&cell.name).is_none() {
        let remedy = if old.cells.is_empty() {
            "declare it with all present client groups"
        } else {
            "apply it at a cell that stays"
        };
        return refuse(format!("the configuration has no cell `{}`, which this server belongs to", cell.name), remedy);
    }
    // Cells adopt a configuration at different times. If a group changed its cell, both could serve it meanwhile.
    let cell_of = |fleet: &Fleet, group| {
        let owner = fleet.cells.iter().find(|other| other.groups.contains(group));
        owner.map_or(cell.name.clone(), |owner| owner.name.to_string())
    };
    for group in old.groups.iter().map(|group| &group.name).filter(|group| new.group(group).is_some()) {
        let from = cell_of(old, group);
        let to = cell_of(new, group);
        if from != to {
            let remedy = "declare a new client group in the other cell, replace the edges, then remove the old group";
            return refuse(format!("client group {group} would move from cell {from} to cell {to}"), remedy);
        }
    }
    // Nothing waits for a removed cell, and its quota goes to others. So it must have no client groups, and have
    // confirmed under the present configuration that its edges use no quota.
    for (name, report) in cell.others().filter(|(name, _)| new.cell(name).is_none()) {
        let is_idle = report.is_some_and(|report| {
            report.confirmed.revised == cell.head.revised && report.quotas.values().all(|quota| quota.held == 0)
        });
        if !is_idle || old.cell(name).is_some_and(|removed| !removed.groups.is_empty()) {
            let remedy = "first remove its client groups and hand over its regions, and wait until `tidegate cells` shows no quota for it; or evict it";
            return refuse(format!("cell {name} would be removed while its edges may still send traffic"), remedy);
        }
    }
    if new.cells.is_empty() && cell.denies().next().is_some() {
        let remedy = "narrow the permitted countries in the configuration, then lift the denies";
        return refuse("removing the last cell would end the active denies".to_owned(), remedy);
    }
    // A deny names its service or class. After a rename it would cover nothing, and so end without a lift.
    let applies = |deny: &Deny, fleet: &Fleet| (0..fleet.classes.len()).any(|class| deny.covers(fleet, class.into()));
    if let Some((id, _, deny)) = cell.denies().find(|(.., deny)| applies(deny, old) && !applies(deny, new)) {
        let remedy = "keep its service and class, or lift it first; before a rename, deny the country for all services";
        return refuse(format!("deny {id} of {} would cover nothing", describe(&deny)), remedy);
    }
    if dry_run { Ok(()) } else { check_global_store(cx) }
}
