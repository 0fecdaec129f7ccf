//! Sets aside the symptoms of services that are impaired everywhere.
//!
//! If probes time out in all regions together, endpoints stay unknown for up to 10 s before they go down.
//!
//! In a fleet with a sweep, more than 16 services that are impaired everywhere are listed as one finding. While a
//! service is impaired everywhere, a region loses traffic only if 90% of its requests fail, or half of them after two
//! minutes.

use super::slowdown::{self, Extent, Probed};
use super::stats::{ERRORS_MIN, EdgeStats, EndpointStats, RegionStats};
use crate::inputs::Inputs;
use crate::votes::panel::EndpointVotes;
use crate::votes::tally::VoteOutcome;
use std::collections::BTreeMap;
use tidegate_domain::{Fleet, RegionIx, ServiceIx, SharedSlowdown, TrafficStats};

/// Discards the timeouts, slow votes and edges' problems of each service that is impaired everywhere. Returns those
/// slowdowns.
///
/// INVARIANT: a shared slowdown makes no region Degraded (test `shared_stalls_during_a_drain_and_restore_move_nothing`).
pub(crate) fn discard(
    inputs: &Inputs<'_>,
    sums: &mut RegionStats,
    endpoint_stats: &mut EndpointStats,
    counts: &mut [EndpointVotes],
) -> Vec<SharedSlowdown> {
    let Inputs { fleet, now, .. } = *inputs;
    let state = |i: usize| {
        let responds = matches!(counts[i].outside_region, VoteOutcome::Healthy | VoteOutcome::Slow);
        (!counts[i].idle).then_some(Probed { responds, is_suspect: !counts[i].all_healthy })
    };
    let voted_slow = fleet.endpoints.iter().zip(&*counts).filter(|(_, c)| c.outside_region == VoteOutcome::Slow);
    let sites = sums.iter().filter(|(_, sum)| sum.has_first_signs()).map(|((service, _), _)| *service);
    let outliers = endpoint_stats.keys().filter_map(|e| Some(fleet.endpoints.get(e.at())?.service));
    let first_signs = voted_slow.map(|(e, _)| e.service).chain(sites).chain(outliers).collect();
    let slowdowns = slowdown::evaluate(inputs, state, &measured_extents(fleet, sums), &first_signs);
    for i in &slowdowns.stalled {
        counts[*i].excuse_timeouts();
    }
    if slowdowns.services.is_empty() {
        return Vec::new();
    }
    let active = |service| {
        let at = slowdowns.services.binary_search_by_key(&service, |s| s.service).ok()?;
        Some(slowdowns.services[at]).filter(|s| s.until > now)
    };
    for ((service, _), sum) in sums {
        // Lasting errors of a few percent elsewhere must not hide a region that fails most requests.
        let applies = |s: SharedSlowdown| {
            s.stalled_until > now || now < s.since + slowdown::PARTIAL_MAX || sum.rate() < TrafficStats::FAILING_RATE
        };
        sum.is_excused = active(*service).is_some_and(applies);
    }
    for (endpoint, sum) in endpoint_stats {
        sum.is_excused = fleet.endpoints.get(endpoint.at()).is_some_and(|e| active(e.service).is_some());
    }
    for (endpoint, count) in fleet.endpoints.iter().zip(counts) {
        for outcome in [&mut count.outside_region, &mut count.outside_provider] {
            if *outcome == VoteOutcome::Slow && active(endpoint.service).is_some() {
                *outcome = VoteOutcome::Healthy;
            }
        }
    }
    slowdowns.services
}

/// The extent of each service's errors at the edges.
fn measured_extents(fleet: &Fleet, sums: &RegionStats) -> BTreeMap<ServiceIx, Extent> {
    let sums: Vec<_> = sums.iter().collect();
    let extent = |own: &[(&(ServiceIx, RegionIx), &EdgeStats)]| {
        let is_affected = |sum: &EdgeStats| sum.errors >= ERRORS_MIN && !sum.is_healthy();
        let regions: Vec<_> = own.iter().map(|((_, region), sum)| (*region, is_affected(sum))).collect();
        let ((service, _), _) = own[0];
        (*service, slowdown::measured(fleet, &regions))
    };
    sums.chunk_by(|((service, _), _), ((next_service, _), _)| service == next_service).map(extent).collect()
}
