//! Refuses what a fleet that observes cannot do, and previews a change of mode.

use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::{Now, OperatorCommand};
use crate::reconcile::transaction::describe_move;
use crate::state::change::StateChange;
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use tidegate_domain::{Bps, ClassSplit, CycleInput, Fleet, Mode, Plan, PoolIx, Serving};

/// The most lines of one kind in a preview.
const LINES_MAX: usize = 50;

pub(crate) fn check_command(fleet: &Fleet, command: &OperatorCommand) -> Result<(), Denial> {
    let is_drill = matches!(command, OperatorCommand::Drill(_));
    let moves_traffic = is_drill || matches!(command, OperatorCommand::Drain(_));
    if !moves_traffic || !fleet.is_observing() {
        return Ok(());
    }
    let kind = if is_drill { DenialKind::Drill } else { DenialKind::Unsafe };
    let remedy = "preview the loss with `tidegate plan --lose LOCATION`, or apply `mode: failover` in Rules";
    Err(Denial::new(kind, "the fleet only observes, so Tidegate moves nothing", remedy))
}

/// Refuses to begin observing during a drain or drill, which nothing would carry out any more.
pub(super) fn check_change(cx: Context, old: &Fleet, new: &Fleet) -> Result<(), Denial> {
    if old.is_observing() || !new.is_observing() || cx.current.intents.drains.is_empty() {
        return Ok(());
    }
    let why = "`mode: observe` would abandon an active drain or drill";
    Err(Denial::new(DenialKind::BadRequest, why, "end it first; `tidegate status` lists it"))
}

/// Describes what `change` does first, if it changes the mode.
pub(super) fn preview(cx: Context, live: &ActiveConfig, change: &StateChange, now: Now) -> Vec<String> {
    let from = live.fleet.rules.mode;
    let to = change.config_change.as_ref().map_or(from, |switch| switch.live.fleet.rules.mode);
    if from == to {
        return Vec::new();
    }
    let effect = match to {
        Mode::Observe => "Tidegate writes nothing more, and replicas stay as they are",
        Mode::Failover => "Tidegate acts on outages, drains and residency, and only reports cost and carbon moves",
        Mode::Full => "Tidegate also moves for cost and carbon, once `minDwell` allows it",
    };
    let mut lines = vec![format!("mode {to} replaces {from}: {effect}")];
    if to == Mode::Observe {
        return lines;
    }
    let (input, _) = cx.cycle_input(live, change, now);
    let fleet = &*input.fleet;
    let output = tidegate_planner::cycle(&input);
    let Some(plan) = &output.state.plan else { return lines };
    append(&mut lines, fleet.pools().filter_map(|(pool, _)| describe_unmanaged(&input, plan, pool)));
    append(&mut lines, fleet.pools().filter_map(|(pool, _)| describe_write(&input, plan, pool)));
    if from == Mode::Observe {
        append(&mut lines, plan.splits.iter().filter_map(|split| describe_route(fleet, split)));
    }
    append(&mut lines, output.report.moves.iter().map(|made| format!("the first plan {}", describe_move(fleet, made))));
    lines
}

fn append(lines: &mut Vec<String>, mut more: impl Iterator<Item = String>) {
    lines.extend(more.by_ref().take(LINES_MAX));
    let omitted = more.count();
    if omitted > 0 {
        lines.push(format!("and {omitted} more"));
    }
}

fn describe_unmanaged(input: &CycleInput, plan: &Plan, pool: PoolIx) -> Option<String> {
    let observed = input.view.pods.pools.get(pool.at())?;
    let name = input.fleet.pool_name(pool);
    if !tidegate_planner::is_forbidden(&input.fleet, &input.mask, pool) {
        return (!observed.fresh).then(|| format!("no current report: {name} last had {} ready", observed.ready));
    }
    let pods = observed.running.max(observed.ready);
    let outcome = match plan.replicas_of(pool) {
        Some(_) => "Tidegate scales them to zero",
        None => "proxies avoid them, and an alarm stays until you remove them",
    };
    (pods > 0).then(|| format!("forbidden pods: {name} has {pods}; {outcome}"))
}

fn describe_write(input: &CycleInput, plan: &Plan, pool: PoolIx) -> Option<String> {
    let observed = input.view.pods.pools.get(pool.at())?;
    let found = observed.scaled_count();
    let wanted = plan.replicas_of(pool).filter(|wanted| *wanted != found)?;
    let field = if observed.autoscaler_min.is_some() { "the autoscaler's minimum" } else { "the replicas" };
    Some(format!("first write: {field} of {}, from {found} to {wanted}", input.fleet.pool_name(pool)))
}

fn describe_route(fleet: &Fleet, split: &ClassSplit) -> Option<String> {
    let Serving::Routed { shed } = split.serving else { return None };
    let mut parts: Vec<String> = split
        .weights
        .iter()
        .map(|weight| format!("{} {}", fleet.regions[weight.region.at()].name, weight.share))
        .collect();
    if shed > Bps::ZERO {
        parts.push(format!("no capacity for {shed} of the demand"));
    }
    let group = &fleet.groups[split.group.at()].name;
    Some(format!("first route: {} for {group}: {}", fleet.class_name(split.class), parts.join(", ")))
}
