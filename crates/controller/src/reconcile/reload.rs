//! Validates a new configuration and applies it atomically, either to all edges or to a canary edge first.

use crate::observe::canary;
use crate::observe::config_diff::{self, ChangedItem};
use crate::policy::lifted_denials;
use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::{Candidate, ConnectedEdge, Now, ReloadCommand, RolloutMode};
use crate::reconcile::rollouts::Rollouts;
use crate::reconcile::{approval, cell_requests, modes, widening};
use crate::state::change::{CommandAction, ConfigSwitch, Requester, StateChange, ValidatedConfig};
use crate::state::context::Context;
use crate::state::current::{ActiveConfig, own_part};
use crate::state::intents::REASON_MAX;
use crate::state::stages::{self, CanaryEvent};
use crate::storage::journal::{clip, event};
use crate::storage::persist;
use std::sync::Arc;
use tidegate_cells::Approval;
use tidegate_domain::RolloutStage::Complete;
use tidegate_domain::{Fleet, Millis, PolicyMask, Principal, Revision};
use tidegate_planner::DeclaredGap;
use tidegate_store::record::{Event, EventKind, NamedIntents, Rollout};

/// Maximum ended drains listed in the journal. The reply lists all of them.
const NAMED_MAX: usize = 8;
/// Minimum requests in the window for a change to count as exercised. This many must fail before a canary is rolled
/// back.
const MIN_EXERCISING_REQUESTS: u64 = 5;
/// Maximum unexercised changes listed.
const UNEXERCISED_MAX: usize = 8;
/// Maximum lines of changes in a rollout row, and bytes per line. The row must fit in one store value.
const CHANGES_MAX: usize = 64;
const CHANGE_MAX: usize = 300;
/// Maximum bytes of a rollout's author. Every caller's name fits, because a canary is promoted under that name.
const SUBJECT_MAX: usize = 400;
/// Proxies have found a restarted server by this time. It is Envoy's longest default delay between attempts.
const RECONNECT_TIME: Millis = Millis(30_000);

fn evaluate_policy(candidate: &Candidate) -> Result<Arc<PolicyMask>, Denial> {
    let outcome = candidate.bundle.mask(&candidate.fleet, None);
    if !outcome.errors.is_empty() {
        let remedy = "fix the policy; the current configuration stays active";
        let details = outcome.errors.iter().map(|e| format!("{} to {}: {}", e.class, e.country, e.message)).collect();
        return Err(Denial { details, ..Denial::new(DenialKind::BadRequest, "the policy failed to evaluate", remedy) });
    }
    Ok(Arc::new(outcome.mask))
}

/// Builds a warning about changes that the canary will not exercise.
fn warning(edge: &str, untried: &[&str]) -> Option<String> {
    if untried.is_empty() {
        return None;
    }
    let named = &untried[..untried.len().min(UNEXERCISED_MAX)];
    let more = untried.len() - named.len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    Some(format!("not tried: edge {edge} has too few requests for {}{more}", named.join(", ")))
}

pub(crate) fn request_reload(
    cx: Context,
    rollouts: &Rollouts,
    live: &ActiveConfig,
    requester: &Requester,
    command: ReloadCommand,
    now: Now,
) -> Result<CommandAction, Denial> {
    let mask = evaluate_policy(&command.candidate)?;
    check_comparison(&command, live)?;
    let ReloadCommand { yes_remove, accept_gap, accept_refusals, dry_run, unattended, .. } = command;
    let whole = Arc::clone(&command.candidate.fleet);
    let fleet = own_part(&whole, &mask, cx.current.cell.as_deref());
    if fleet.has_same_configuration(&live.fleet) && mask == live.mask {
        // Released CLIs choose the exit code of a dry run by the words "hold already".
        let message = format!("nothing to change: revision {} and its policy hold already", fleet.revision);
        return Ok(CommandAction::unchanged(message));
    }
    modes::check_change(cx, &live.fleet, &fleet)?;
    let needs_head = needs_head(live, &whole);
    if needs_head {
        cell_requests::check_configuration(cx, &live.whole, &whole, dry_run)?;
    }
    let mut changed = config_diff::between(&live.fleet, &fleet);
    let edge = canary_edge(cx, rollouts, &live.fleet, &fleet, &changed, &command.mode, now)?;
    let other_sidecars = config_diff::sidecars(&live.fleet, &fleet)
        .into_iter()
        .filter(|(name, changed)| *changed && *name != edge.profile);
    changed.extend(other_sidecars.map(|(what, _)| ChangedItem { what, exercised_by: None }));
    let stranded = super::stranded::warnings(cx, live, &fleet, &mask, now);
    let gaps = tidegate_planner::declared_gaps(&whole, &mask);
    let lifted = lifted_denials((&live.whole, &live.mask), (&whole, &mask));
    let widens: Vec<String> = lifted.iter().map(|message| format!("WIDENS {message}")).collect();
    if unattended {
        check_unattended(live, &widens, &stranded, &gaps)?;
    }
    check_flags(&command, &stranded, &gaps)?;
    let Candidate { bundle, sources, .. } = command.candidate;
    let needing_approval =
        approval::changes_needing_approval((&live.whole, &live.mask), (&whole, &mask), &command.widenings);
    // A dry run applies nothing. The I/O task uses one to validate a change before it asks for a second admin.
    let approval =
        if dry_run { None } else { approval::check(&live.whole, rollouts, needing_approval, command.approval)? };
    let new_policy = Vec::from_iter(policy_change(&live.mask, &mask));
    let changes = [widens.clone(), new_policy, command.changes].concat();
    let row = new_rollout(cx, live, &fleet.revision, &sources, requester, &changes, now)?;
    let row = Rollout { edge: edge.name, group: edge.group, ..row };
    let widenings = [command.widenings, lifted].concat();
    // A denial that a change from the new policy to the old would lift is one that the new policy adds.
    let policy_narrows = !lifted_denials((&whole, &mask), (&live.whole, &live.mask)).is_empty();
    let is_narrowing = command.is_narrowing || policy_narrows;
    let config_change =
        ConfigSwitch { live: ActiveConfig { fleet, whole, bundle, mask, gaps: Arc::new(gaps) }, documents: sources };
    let validated = ValidatedConfig {
        config_change,
        row,
        yes_remove,
        accept_gap,
        accept_refusals,
        widenings,
        is_narrowing,
        approval,
    };
    let (change, mut answer) = apply_config_change(cx, live, requester, validated.clone(), now);
    answer.messages.extend(modes::preview(cx, live, &change, now));
    answer.messages.extend(widens.into_iter().chain(stranded));
    for (id, _, deny) in cx.current.cell.iter().flat_map(|cell| cell.denies()) {
        let deny = cell_requests::describe(&deny);
        answer.messages.push(format!("deny {id} of {deny} stays active; the previewed shares ignore it"));
    }
    let has_canary = !validated.row.edge.is_empty();
    if has_canary {
        answer.messages.insert(0, format!("proxy {} tries it first", validated.row.edge));
        if edge.has_own_routes {
            answer
                .messages
                .push(format!("not tried: edge {} takes no listeners or routes from Tidegate", validated.row.edge));
        }
        answer.messages.extend(warning(&validated.row.edge, &unexercised(cx, &changed, &validated.row.edge, now)));
    }
    if dry_run {
        return Ok(CommandAction::Reply(CommandReply::unchanged(answer.messages)));
    }
    if has_canary {
        Ok(CommandAction::Canary(Box::new((validated, change)), answer))
    } else if needs_head {
        Ok(cell_requests::propose_configuration(validated, requester, answer))
    } else {
        Ok(CommandAction::Persist(Box::new(change), answer))
    }
}

/// Refuses a change that lacks `--yes-remove` or `--accept-gap`, with the reasons for both at once.
fn check_flags(command: &ReloadCommand, stranded: &[String], gaps: &[DeclaredGap]) -> Result<(), Denial> {
    let mut reasons = Vec::new();
    let mut details = Vec::new();
    let lacks_yes_remove = !command.removals.is_empty() && !command.yes_remove;
    if lacks_yes_remove {
        reasons.push("the new configuration removes too much".to_owned());
        details.extend_from_slice(&command.removals);
    }
    if !gaps.is_empty() && !command.accept_gap {
        let revision = command.candidate.fleet.revision;
        reasons.push(format!("revision {revision} has no authorised plan for {} possible outages", gaps.len()));
        details.extend_from_slice(stranded);
        details.extend(gaps.iter().map(|gap| gap.message.clone()));
    }
    if !command.stopped_writes.is_empty() && !command.accept_gap {
        reasons.push("a database would stop taking writes".to_owned());
        details.extend_from_slice(&command.stopped_writes);
    }
    let lacks_accept_gap = !command.accept_gap && (!gaps.is_empty() || !command.stopped_writes.is_empty());
    let (kind, remedy) = match (lacks_yes_remove, lacks_accept_gap) {
        (false, false) => return Ok(()),
        (true, false) => (DenialKind::Removes, "if this is intended, pass --yes-remove"),
        (true, true) => (DenialKind::Removes, "if all of this is intended, pass --yes-remove and --accept-gap"),
        (false, true) if gaps.is_empty() => {
            (DenialKind::Gap, "add members in permitted countries first, or accept the gap with --accept-gap")
        }
        (false, true) => (
            DenialKind::Gap,
            "add capacity or a permitted region for these classes, or accept the gap with --accept-gap",
        ),
    };
    details.extend_from_slice(&command.evacuated);
    Err(Denial { details, ..Denial::new(kind, reasons.join(", and "), remedy) })
}

/// Refuses a change that needs an admin's review. A gap that the active configuration has was accepted before.
fn check_unattended(
    live: &ActiveConfig,
    widens: &[String],
    stranded: &[String],
    gaps: &[DeclaredGap],
) -> Result<(), Denial> {
    let opened =
        gaps.iter().filter(|gap| !live.gaps.contains(gap)).map(|gap| format!("not protected: {}", gap.message));
    let details: Vec<String> = widens.iter().chain(stranded).cloned().chain(opened).collect();
    if details.is_empty() {
        return Ok(());
    }
    let why = if widens.is_empty() { "it leaves a class unprotected" } else { "it widens residency" };
    Err(Denial { details, ..Denial::new(DenialKind::Gap, why, "an admin must approve it") })
}

/// Whether the change from `live` to `new` must be committed in the global store.
pub(crate) fn needs_head(live: &ActiveConfig, new: &Fleet) -> bool {
    !live.whole.cells.is_empty() || !new.cells.is_empty()
}

/// Prepares a configuration that another cell has checked and committed.
pub(super) fn committed_elsewhere(
    cx: Context,
    live: &ActiveConfig,
    candidate: Candidate,
    requester: &Requester,
    approval: Option<Approval>,
    now: Now,
) -> Result<ValidatedConfig, Denial> {
    let Candidate { fleet: whole, bundle, sources } = candidate;
    let mask = Arc::new(bundle.mask(&whole, None).mask);
    let fleet = own_part(&whole, &mask, cx.current.cell.as_deref());
    let gaps = Arc::new(tidegate_planner::declared_gaps(&whole, &mask));
    let row = new_rollout(cx, live, &whole.revision, &sources, requester, &[], now)?;
    let row = Rollout { why: "another cell committed it".to_owned(), ..row };
    let config_change = ConfigSwitch { live: ActiveConfig { fleet, whole, bundle, mask, gaps }, documents: sources };
    let widenings = widening::between(live, &config_change.live);
    // Every change that a cell makes without a request may use the store's reserve, so a narrowing needs no mark.
    let is_narrowing = false;
    Ok(ValidatedConfig {
        config_change,
        row,
        yes_remove: false,
        accept_gap: false,
        accept_refusals: false,
        widenings,
        is_narrowing,
        approval,
    })
}

/// Rejects a reload that was compared with an outdated revision or policy.
fn check_comparison(command: &ReloadCommand, live: &ActiveConfig) -> Result<(), Denial> {
    let from = command.from;
    let active = live.fleet.revision;
    if from != active {
        let why = format!("revision {active} was applied meanwhile; this one was compared with {from}");
        return Err(Denial::new(DenialKind::Raced, why, "check the current configuration, then try again"));
    }
    if command.from_policy.is_some_and(|policy| policy != live.mask.bundle) {
        let why = "another policy was applied meanwhile";
        return Err(Denial::new(DenialKind::Raced, why, "check the current configuration, then try again"));
    }
    Ok(())
}

/// Chooses the canary edge. An empty name means that all edges get the configuration at once.
fn canary_edge(
    cx: Context,
    rollouts: &Rollouts,
    old: &Fleet,
    new: &Fleet,
    changed: &[ChangedItem],
    mode: &RolloutMode,
    now: Now,
) -> Result<ConnectedEdge, Denial> {
    let RolloutMode::Canary { named, edges } = mode else { return Ok(ConnectedEdge::default()) };
    if let Some(canary) = &rollouts.canary {
        let Rollout { id, to, edge, .. } = &canary.config.row;
        let why = format!("edge {edge} is trying configuration {to} (rollout {id})");
        let remedy = "wait until `tidegate config history` shows its end, or end it with `tidegate config rollback --reason WHY`";
        return Err(Denial::new(DenialKind::CanaryRunning, why, remedy));
    }
    // A canary would give a proxy routes while the fleet observes.
    let observes = old.is_observing() || new.is_observing();
    if observes || (named.is_none() && edges.is_empty() && has_no_proxies(cx, old, now)) {
        return Ok(ConnectedEdge::default());
    }
    let stats = |edge: &str| cx.observed.window.request_stats(edge, now.mono);
    let untried = |edge: &str| unexercised(cx, changed, edge, now).len();
    // Clients are leaving these edges, and the fall in their traffic would roll the canary back.
    let recycling = cx.current.state.plan.as_ref().map_or(&[][..], |plan| plan.dns.recycling.as_slice());
    let is_losing_clients =
        |edge: &ConnectedEdge| old.ingress.edge(&edge.group).is_some_and(|e| recycling.contains(&e));
    let mut candidates = edges.clone();
    if named.is_none() && !edges.iter().all(is_losing_clients) {
        candidates.retain(|edge| !is_losing_clients(edge));
    }
    canary::choose(old, new, named.as_deref(), &candidates, stats, untried).cloned()
}

/// Whether no proxy has reported of late, although one would have had the time. Another cell's proxies never report here.
fn has_no_proxies(cx: Context, fleet: &Fleet, now: Now) -> bool {
    let uptime = now.mono.since(cx.observed.cells.since);
    let groups = cx.observed.loads.reporting_groups(&cx.observed.names, now.mono);
    fleet.cells.is_empty() && uptime >= RECONNECT_TIME && groups.is_empty()
}

/// Returns the changes that a canary on `edge` would not exercise.
fn unexercised<'a>(cx: Context, changed: &'a [ChangedItem], edge: &str, now: Now) -> Vec<&'a str> {
    let too_few = |which| cx.observed.window.issued(edge, which, now.mono) < MIN_EXERCISING_REQUESTS;
    changed.iter().filter(|c| c.exercised_by.is_none_or(too_few)).map(|c| c.what.as_str()).collect()
}

/// The history's line for a new policy, which a comparison of fleets does not show. It shortens hashes like revisions.
fn policy_change(old: &PolicyMask, new: &PolicyMask) -> Option<String> {
    (old.bundle != new.bundle).then(|| format!("policy: {} -> {}", Revision(old.bundle), Revision(new.bundle)))
}

/// The row of a rollout that goes to all edges at once.
fn new_rollout(
    cx: Context,
    live: &ActiveConfig,
    to: &Revision,
    documents: &[(String, Vec<u8>)],
    requester: &Requester,
    changes: &[String],
    now: Now,
) -> Result<Rollout, Denial> {
    let too_long = || {
        let why = format!("the configuration exceeds the limit of {} GiB", tidegate_store::record::VALUE_MAX >> 30);
        Denial::new(DenialKind::BadRequest, why, "split the fleet, or shorten its files")
    };
    let omitted = changes.len().saturating_sub(CHANGES_MAX);
    let mut changes: Vec<String> = changes.iter().take(CHANGES_MAX).map(|c| clip(c, CHANGE_MAX)).collect();
    if omitted > 0 {
        changes.push(format!("and {omitted} more"));
    }
    Ok(Rollout {
        // The journal sequence grows with every persisted rollout, so ids are unique.
        id: cx.journal.end.sequence + 1,
        at: now.wall,
        by: Principal(clip(&requester.by, SUBJECT_MAX)),
        reason: clip(&requester.reason, REASON_MAX),
        from: live.fleet.revision,
        to: *to,
        documents: persist::root_of(documents).ok_or_else(too_long)?,
        changes,
        edge: String::new(),
        group: String::new(),
        decision: 0,
        sequence: 0,
        plan: None,
        stage: Complete,
        why: String::new(),
        ended: Some(now.wall),
    })
}

/// Builds the change that applies a configuration to all edges, and its reply.
pub(super) fn apply_config_change(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    validated: ValidatedConfig,
    now: Now,
) -> (StateChange, CommandReply) {
    let widened = widening::events(&validated, requester, None);
    let ValidatedConfig { config_change, row, yes_remove, accept_gap, is_narrowing, .. } = validated;
    let from = live.fleet.revision;
    let to = config_change.live.fleet.revision;
    let gaps: Vec<String> = config_change.live.gaps.iter().map(|gap| gap.message.clone()).collect();
    // A revision does not cover the policy, so it stays the same when only the policy changes.
    let headline = if to == from {
        format!("a new policy replaces the old one in revision {to}")
    } else {
        format!("revision {to} replaces {from}")
    };
    let mut messages = vec![headline];
    messages.extend(gaps.iter().map(|f| format!("not protected: {f}")));
    let named = NamedIntents::of(&cx.current.intents, &live.fleet);
    let (intents, gone) = named.resolve(&config_change.live.fleet);
    messages.extend(gone.iter().map(|id| format!("drain #{id} ends: its location was removed")));
    let kind = EventKind::ConfigReloaded { from, to, yes_remove, accept_gap, gaps };
    let mut events = vec![requester.event(kind)];
    events.extend(widened);
    let ended = named.drains.into_iter().filter(|d| gone.contains(&d.id)).take(NAMED_MAX);
    events.extend(ended.map(|d| {
        let kind = EventKind::DrainExpired { id: d.id, location: d.location, service: d.service };
        event(&requester.by, "the new configuration no longer has its location", kind)
    }));
    let answer = CommandReply::applied(row.id, messages);
    let change = StateChange {
        config_change: Some(config_change),
        intents: Some(intents),
        rollout: Some(Rollout { stage: Complete, ended: Some(now.wall), ..row }),
        events,
        is_narrowing,
        ..StateChange::default()
    };
    (change, answer)
}

/// Promotes a canary to all edges, once it has passed.
pub(crate) fn promotion(cx: Context, rollouts: &Rollouts, now: Now) -> Option<(Requester, CommandAction)> {
    let passed = rollouts.canary.as_ref().filter(|canary| canary.passes)?;
    let mut validated = passed.config.clone();
    let live = cx.current.live.as_ref()?;
    let Rollout { by, reason, to, .. } = &validated.row;
    let description = format!("the configuration {to}");
    let requester = Requester { ticket: None, by: by.0.clone(), reason: reason.clone(), description };
    validated.row.why =
        stages::next(validated.row.stage, CanaryEvent::Healthy).map_or("", |step| step.message).to_owned();
    let Rollout { id, to, edge, why: message, decision, .. } = validated.row.clone();
    if needs_head(live, &validated.config_change.live.whole) {
        let action = cell_requests::propose_configuration(validated, &requester, CommandReply::applied(id, Vec::new()));
        return Some((requester, action));
    }
    let (mut change, answer) = apply_config_change(cx, live, &requester, validated, now);
    let kind = EventKind::RolloutMoved { id, to, edge, stage: Complete, message };
    change.events.push(Event { decision: Some(decision), ..event("server", "", kind) });
    Some((requester, CommandAction::Persist(Box::new(change), answer)))
}
