//! Chooses the endpoints that a large fleet probes at the full rate, and validates its probe budget.
//!
//! The sample is part of the revision, because reports are indexed by it. Servers rebuild a fleet from its stored
//! files, so a change to these rules changes the revision of every large fleet.
//!
//! The sample has every workload, and 16 listed endpoints of each region, spread over services and hosts. It prefers
//! fast health checks. If it would take more than half of the budget or exceed 4,000 targets, it shrinks to as few as 5
//! for each region. A budget that then leaves nothing for the sweep is an error.

use super::{PartialFleet, last_of};
use crate::diagnostic::{Severity, Sink};
use crate::raw::Raw;
use tidegate_domain::{Endpoint, EndpointIx, Fleet, HealthCheck, Millis, Probing};

/// The sample has this many listed endpoints of each region, if the budget allows.
const PER_REGION_MAX: usize = 16;
/// With fewer, a few unrelated failures could look like the loss of a region.
const PER_REGION_MIN: usize = 5;
/// Checks that find a failure within this time, as the default check does, suit the sample equally well.
const FAST_ENOUGH: Millis = Millis(2_500);
const BUDGET_MAX: u32 = 1_000_000;
const BUDGET_KEY: &str = "spec.probeBudget";

pub(super) fn lower(raw: &Raw, built: &PartialFleet, sink: &mut Sink) -> Probing {
    let fleet = &built.fleet;
    let mut probing = Probing { budget: stated_budget(raw, sink), sample: Vec::new() };
    if built.incomplete || fleet.targets() <= HealthCheck::TARGETS_MAX {
        return probing;
    }
    // The listed endpoints alone were counted before any was converted. Placements have added more since.
    if fleet.endpoints.len() > Probing::ENDPOINTS_MAX {
        let what = format!(
            "{} endpoints, counting each workload once for each cluster, exceed the limit of {}",
            fleet.endpoints.len(),
            Probing::ENDPOINTS_MAX
        );
        sink.fleet_wide(Severity::Error, last_of(raw, "Service"), "", what, "split the fleet");
        return probing;
    }
    let budget = probing.budget_or_default();
    probing.sample = choose(fleet, budget);
    let targets = full_rate_targets(fleet, &probing.sample);
    let probes = fleet.full_rate_probes(&probing.sample);
    if targets > HealthCheck::TARGETS_MAX {
        let what = format!(
            "a prober supports at most {} targets at the full rate, and this fleet needs {targets}: up to \
             {PER_REGION_MIN} listed endpoints of each region, each workload in each cluster, the provider APIs and \
             the edges' addresses",
            HealthCheck::TARGETS_MAX
        );
        let hint = "list fewer clusters per Placement, declare a load balancer instead of the edges behind it, or \
                    split the fleet";
        sink.fleet_wide(Severity::Error, None, "", what, hint);
    } else if probes >= budget {
        let noun = if budget == 1 { "probe" } else { "probes" };
        let what = format!(
            "a budget of {budget} {noun} per second leaves nothing for the sweep, because the smallest sample needs \
             {probes}"
        );
        let hint = format!(
            "set `probeBudget` in the Rules document to {} or more, so that half is left for the sweep, or raise the \
             health checks' `interval`",
            probes.saturating_mul(2)
        );
        let position = raw.rules.first().map(|doc| {
            let line = doc.spec.probe_budget.as_ref().map_or(doc.name.line, |stated| stated.line);
            (&doc.src, line)
        });
        sink.fleet_wide(Severity::Error, position, BUDGET_KEY, what, &hint);
    }
    probing
}

/// Returns `None` if the budget is omitted, and also if it is invalid, which is reported.
fn stated_budget(raw: &Raw, sink: &mut Sink) -> Option<u32> {
    let doc = raw.rules.first()?;
    let stated = doc.spec.probe_budget.as_ref()?;
    if !(1..=BUDGET_MAX).contains(&stated.value) {
        let what = format!("{} probes per second is out of range", stated.value);
        sink.error(&doc.src, stated.line, BUDGET_KEY, what, &format!("write 1 to {BUDGET_MAX}"));
        return None;
    }
    Some(stated.value)
}

fn full_rate_targets(fleet: &Fleet, sample: &[EndpointIx]) -> usize {
    fleet.targets() - fleet.endpoints.len() + sample.len()
}

/// The largest sample that fits in a report and takes at most half of the budget, or else the smallest one.
///
/// The cost is that for a prober of all regions. The planner may assign it fewer, which leaves more for its sweep.
fn choose(fleet: &Fleet, budget: u32) -> Vec<EndpointIx> {
    let mut discovered = Vec::new();
    let mut listed_by_region: Vec<Vec<Candidate>> = vec![Vec::new(); fleet.regions.len()];
    for (index, endpoint) in fleet.endpoints.iter().enumerate() {
        if endpoint.is_discovered() {
            discovered.push(EndpointIx::from(index));
        } else {
            listed_by_region[endpoint.region.at()].push(Candidate::new(fleet, index.into()));
        }
    }
    let preferred: Vec<Vec<EndpointIx>> = listed_by_region.into_iter().map(best_of_region).collect();
    let mut sample = Vec::new();
    for per_region in (PER_REGION_MIN..=PER_REGION_MAX).rev() {
        sample.clone_from(&discovered);
        for endpoints in &preferred {
            sample.extend(endpoints.iter().take(per_region).copied());
        }
        let fits_report = full_rate_targets(fleet, &sample) <= HealthCheck::TARGETS_MAX;
        if fits_report && fleet.full_rate_probes(&sample) <= budget / 2 {
            break;
        }
    }
    sample.sort_unstable();
    sample
}

/// A listed endpoint that may join its region's sample.
#[derive(Clone)]
struct Candidate<'a> {
    index: EndpointIx,
    endpoint: &'a Endpoint,
    rank: Rank,
}

/// The lowest rank is chosen next, and the first field counts most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The chosen endpoints with the same service, plus those with the same host. Keeping this low prevents one bad
    /// service or host from looking like the loss of the region.
    overlap: usize,
    /// A slow check in the sample would delay the verdict on the whole region.
    detection_time: Millis,
    /// It depends only on the endpoint itself, so adding or removing others rarely changes the choice.
    hash: u64,
}

impl<'a> Candidate<'a> {
    fn new(fleet: &'a Fleet, index: EndpointIx) -> Self {
        let endpoint = &fleet.endpoints[index.at()];
        let service = &fleet.services[endpoint.service.at()];
        // The endpoint's own name is left out, because it may be derived from its position in a list.
        let identity = format!("{} {}:{}", service.name, endpoint.host, endpoint.port);
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, identity.as_bytes());
        let hash = u64::from_be_bytes(std::array::from_fn(|i| digest.as_ref()[i]));
        let detection_time = service.check.full_rate_detection_time().max(FAST_ENOUGH);
        Self { index, endpoint, rank: Rank { overlap: 0, detection_time, hash } }
    }
}

/// Up to [`PER_REGION_MAX`] of one region's endpoints, the best first.
fn best_of_region(mut candidates: Vec<Candidate>) -> Vec<EndpointIx> {
    let mut best = Vec::new();
    while best.len() < PER_REGION_MAX {
        let Some(next) = (0..candidates.len()).min_by_key(|i| candidates[*i].rank) else { break };
        let chosen = candidates.swap_remove(next);
        for other in &mut candidates {
            other.rank.overlap += usize::from(other.endpoint.service == chosen.endpoint.service);
            other.rank.overlap += usize::from(other.endpoint.host == chosen.endpoint.host);
        }
        best.push(chosen.index);
    }
    best
}
