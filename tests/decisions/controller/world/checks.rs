//! Invariant checks. Each returns a description of the violation.

use super::World;
use super::store::SimulatedStore;
use tidegate_domain::*;
use tidegate_store::record::*;

/// Checks that the published plan is the committed one.
pub fn publish(store: &SimulatedStore, generation: u64, plan: &Plan) -> Result<(), String> {
    let committed = store.committed().ok_or("published, and nothing is committed")?;
    if committed.generation != generation {
        return Err(format!("published generation {generation}, committed is {}", committed.generation));
    }
    if committed.plan != *plan { Err("published another plan than the committed one".to_owned()) } else { Ok(()) }
}

/// Checks that generations never decrease. A restarted server may republish the same one.
pub fn generation_is_monotonic(last: Option<u64>, next: u64) -> Result<(), String> {
    match last {
        Some(last) if next < last => Err(format!("generation {next} after {last}")),
        _ => Ok(()),
    }
}

/// I6: no weight or spill outside the permitted set, and no route or DNS answer for a group in a forbidden country.
pub fn permitted(fleet: &Fleet, plan: &Plan) -> Result<(), String> {
    for split in &plan.splits {
        let regions = split.weights.iter().map(|w| w.region).chain(split.spill.iter().flatten().copied());
        for region in regions {
            if !fleet.permits(split.class, region) || !fleet.permits_group(split.class, split.group) {
                let (class, location) = (fleet.class_name(split.class), &fleet.regions[region.at()].name);
                return Err(format!("I6: {class} at {location} for {}", fleet.groups[split.group.at()].name));
            }
        }
    }
    for planned in &plan.dns.names {
        if planned.edges.iter().any(|edge| edge.is_offered() && !fleet.is_eligible(planned.name, edge.edge)) {
            return Err(format!("I6: {} leads to a forbidden edge", fleet.ingress.names[planned.name.at()].name));
        }
    }
    Ok(())
}

/// Checks that the journal is one chain up to the stored end, and returns its entries.
pub fn journal(store: &SimulatedStore) -> Result<Vec<Entry>, String> {
    let entries = store.entries();
    let end = verify_chain_from(ChainLink::default(), &entries).map_err(|e| e.to_string())?;
    let mismatch = || format!("the chain ends at {}, which is not the stored journal end", end.sequence);
    (end == store.end()).then_some(entries).ok_or_else(mismatch)
}

/// I12: every decision replays to the same bytes, decisions are consecutive, and each names the events since the last.
pub fn replays(store: &SimulatedStore, run: impl Fn(&CycleInput) -> CycleOutput) -> Result<usize, String> {
    let (mut count, mut last) = (0, (0, 0));
    for entry in journal(store)? {
        let EntryBody::Decision(decision) = entry.body else { continue };
        let outcome = replay(&decision, |hash| store.store.get_blob(hash).unwrap(), tidegate_planner::VERSION, &run)
            .map_err(|e| e.to_string())?;
        if !outcome.same {
            return Err(format!("I12: decision {} replays to other bytes", decision.id));
        }
        let (first, to) = decision.input_range;
        if first != last.1 + 1 || to + 1 != entry.sequence || decision.parent_generation != last.0 {
            let range = decision.input_range;
            return Err(format!("decision {} at {} names {range:?} after {last:?}", decision.id, entry.sequence));
        }
        last = (decision.generation, entry.sequence);
        count += 1;
    }
    Ok(count)
}

/// Runs all checks. All writes must have been answered.
pub fn all_invariants(world: &World) -> Result<usize, String> {
    let count = replays(&world.sim_store, tidegate_planner::cycle)?;
    if let (Some(last), Some(committed)) = (world.published.last(), world.sim_store.committed())
        && last.generation > committed.generation
    {
        return Err(format!("published {} is ahead of the committed {}", last.generation, committed.generation));
    }
    let mut ids: Vec<u64> = Vec::new();
    for entry in world.sim_store.entries() {
        if let EntryBody::Event(Event { kind: EventKind::DrainRequested { id, location, .. }, .. }) = entry.body {
            ids.push(id);
            let active = world.sim_store.intents().unwrap_or_default();
            if active.drains.iter().any(|d| d.id == id && d.location != location) {
                return Err(format!("drain #{id} names two locations"));
            }
        }
    }
    if ids.windows(2).any(|w| w[0] > w[1] && !ids[..ids.len() - 1].contains(&w[1])) {
        return Err(format!("drain ids decrease: {ids:?}"));
    }
    Ok(count)
}
