//! Sets up the real prober state machine for the simulation.

use anyhow::Result;
use std::sync::Arc;
use tidegate_detector::probe::{Assignment, Event, ProbeList, Prober, Tuning, build_target_list};
use tidegate_domain::{Fleet, Mono, VantageIx};

/// Creates a prober with the list that a server would send it, and returns that list too.
pub(crate) fn new_prober(fleet: &Fleet, vantage: VantageIx, now: Mono) -> Result<(Prober, Arc<ProbeList>)> {
    let (regions, apis) = tidegate_planner::health::probe_assignments(fleet, vantage);
    let assignment = Assignment { regions, apis };
    let list = Arc::new(ProbeList::try_from(&build_target_list(fleet, &assignment, &[], &Default::default()))?);
    let mut prober = Prober::new(Tuning::default());
    // The first tick repeats any immediate effects.
    let _ = prober.handle(Event::List(Arc::clone(&list)), now);
    Ok((prober, list))
}

/// The fleet's index of the target at `position` in a prober's list and in its gossiped reports.
pub(crate) fn target_at(fleet: &Fleet, position: usize) -> usize {
    let sample = &fleet.probing.sample;
    if !fleet.probing.has_sweep() {
        return position;
    }
    match sample.get(position) {
        Some(endpoint) => endpoint.at(),
        None => fleet.endpoints.len() + position - sample.len(),
    }
}
