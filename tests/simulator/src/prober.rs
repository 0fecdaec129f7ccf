//! Sets up the real prober state machine for the simulation.

use crate::world::sweeps::Sweep;
use anyhow::Result;
use std::sync::Arc;
use tidegate_detector::probe::{Assignment, Event, ProbeList, Prober, Tuning, build_target_list};
use tidegate_domain::{Fleet, Mono, VantageIx};

/// Creates a prober with the list that a server would send it, and its sweep if that list has one.
pub(crate) fn new_prober(fleet: &Fleet, vantage: VantageIx, now: Mono) -> Result<(Prober, Option<Sweep>)> {
    let (regions, apis) = tidegate_planner::health::probe_assignments(fleet, vantage);
    let assignment = Assignment { regions, apis };
    let list = ProbeList::try_from(&build_target_list(fleet, &assignment, &[], &Default::default()))?;
    let sweep = Sweep::new(fleet.vantages[vantage.at()].name.as_str(), &list);
    let mut prober = Prober::new(Tuning::default());
    // The first tick repeats any immediate effects.
    let _ = prober.handle(Event::List(Arc::new(list)), now);
    Ok((prober, sweep))
}
