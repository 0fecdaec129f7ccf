//! Leaves the measurements that had no effect out of a large fleet's recorded input.
//!
//! Round trips and request counts differ in every cycle and all over the fleet, so they would be most of every delta.

use tidegate_domain::{CycleInput, CycleOutput, Health, TrafficStats};

/// A decision with more moves is stored as it is. It may be a failover, which must not wait for a second cycle.
const MOVES_MAX: usize = 32;

/// Removes round trips, and the traffic of services without a problem. The planner runs again on the rest, and
/// `input` changes only if that gives exactly `output`.
pub(crate) fn drop_unused_measurements(input: &mut CycleInput, output: &CycleOutput) {
    if !input.fleet.probing.has_sweep() || output.report.moves.len() > MOVES_MAX {
        return;
    }
    let mut reduced = input.clone();
    reduced.view.traffic = traffic_with_problems(input, output);
    // Costs are explained by the round trips, even if the plan did not depend on them.
    if input.fleet.economics.is_none() {
        for report in reduced.view.reports.iter_mut().flatten() {
            report.rtt.clear();
        }
    }
    if reduced.view != input.view && tidegate_planner::cycle(&reduced) == *output {
        *input = reduced;
    }
}

/// All rows of the services that have errors or failing endpoints, or whose traffic was diverted.
fn traffic_with_problems(input: &CycleInput, output: &CycleOutput) -> Vec<TrafficStats> {
    let mut has_problem = vec![false; input.fleet.services.len()];
    for row in input.view.traffic.iter().filter(|row| row.errors > 0) {
        has_problem[row.service.at()] = true;
    }
    for state in [&input.state, &output.state] {
        for (endpoint, verdict) in input.fleet.endpoints.iter().zip(&state.endpoints) {
            has_problem[endpoint.service.at()] |= matches!(verdict.health, Health::Degraded | Health::Down);
        }
        for failure in &state.passive_failures {
            has_problem[failure.service.at()] = true;
        }
        for diversion in &state.diversions {
            has_problem[diversion.service.at()] = true;
        }
    }
    input.view.traffic.iter().filter(|row| has_problem[row.service.at()]).copied().collect()
}
