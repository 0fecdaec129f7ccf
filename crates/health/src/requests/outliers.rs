//! Outlier detection: ejects individual endpoints that perform worse than their siblings on real requests, while their
//! region keeps serving.
//!
//! The failure thresholds, ejection time and retries are defined in `stats` and `passive`. An outlier's errors count towards no
//! region or provider verdict, and are excluded from the region's passive health statistics.
//!
//! An endpoint is an outlier if its failure rate exceeds its siblings' by five standard deviations. While the service
//! is already Degraded in the region, the region is evaluated as a whole.
//!
//! If only one edge is busy in the region, it must have a verdict on the endpoint, which is then Degraded. This does not
//! apply with session affinity, where one user's errors all reach one endpoint.
//!
//! A Degraded outlier returns early if all of its siblings are unhealthy, or if they fail most requests and about as
//! many as it did. Any outlier does if they answer no request for a few seconds, except in a TCP service.
//!
//! At most half of a region's endpoints, 16 per service and region, and 256 in all are removed as single outliers.
//! Beyond that, the region is evaluated as a whole.

use super::passive::{OBSERVATION_TIME, aged, wake_to_age};
use super::stats::{EDGES_MIN, EdgeStats, EndpointStats, OUTAGE_RATE, RegionStats};
use crate::inputs::Inputs;
use crate::votes::panel::EndpointVotes;
use crate::votes::tally::VoteOutcome;
use std::collections::BTreeMap;
use tidegate_domain::{EndpointIx, Health, Outlier, PassiveFailure, RegionIx, ServiceIx, TrafficStats};

/// The endpoints of one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct Siblings {
    all: u32,
    /// Endpoints reported as bad by edges or as failing by probers.
    unhealthy: u32,
    /// Those of them that only probers report.
    dead: u32,
}

impl Siblings {
    /// Whether, for one unhealthy endpoint, most of the others are healthy.
    ///
    /// Removing an endpoint that fails nearly every request costs no capacity, so dead siblings do not prevent that.
    fn mostly_healthy(self, endpoint: &EdgeStats) -> bool {
        let ignored = if endpoint.rate() >= OUTAGE_RATE { self.dead } else { 0 };
        (self.all - self.unhealthy) * 2 > (self.all - ignored).saturating_sub(1)
    }
}

/// Returns the current outliers.
///
/// INVARIANT: a new ejection needs all of these (test `ejection_requires_all_outlier_conditions`):
/// - At least two edges and most of those that used the endpoint report it, or the region's only edge has a verdict.
/// - The difference is far beyond chance.
/// - Most siblings are healthy.
pub(crate) fn evaluate(
    inputs: &Inputs<'_>,
    regions: &RegionStats,
    endpoint_stats: &EndpointStats,
    counts: &[EndpointVotes],
    failures: &[PassiveFailure],
) -> Vec<Outlier> {
    let Inputs { fleet, view, before, now, .. } = *inputs;
    if endpoint_stats.is_empty() && before.outliers.is_empty() {
        return Vec::new();
    }
    // If probers also see it failing, they will see it recover too, so it need not wait out an ejection.
    let is_dead = |endpoint: EndpointIx| {
        let Some(votes) = counts.get(endpoint.at()).map(|c| c.outside_region) else { return true };
        votes.is_strong() || (votes == VoteOutcome::Unconfirmed && inputs.was(endpoint.at()).health == Health::Down)
    };
    // The statistics still hold the errors of an outage whose end the probers have seen.
    let has_just_recovered = |endpoint: EndpointIx| {
        let was = inputs.was(endpoint.at());
        let is_new_verdict = was.health == Health::Healthy && now < was.since + TrafficStats::WINDOW;
        (is_new_verdict || was.health == Health::Down) && counts[endpoint.at()].outside_region == VoteOutcome::Healthy
    };
    let previous = before.outliers.iter().filter(|o| !is_dead(o.endpoint));
    // Every ejection that ends does so before new ones are decided. Otherwise its endpoint would count as unhealthy now
    // and as healthy in a repeated evaluation, which would then eject a sibling.
    let mut found: BTreeMap<EndpointIx, PassiveFailure> =
        previous.filter_map(|o| Some((o.endpoint, aged(o.failure, now)?))).collect();
    for (endpoint, ejection) in &mut found {
        if view.needed_outliers.contains(endpoint) || is_no_worse_than_site(inputs, ejection, regions) {
            ejection.health = Health::Healthy;
        }
    }
    // If every endpoint is unhealthy, one that serves some requests is better than none.
    let before_returns = siblings(inputs, endpoint_stats, &found, counts);
    for ejection in found.values_mut().filter(|ejection| ejection.health == Health::Degraded) {
        if before_returns.get(&(ejection.service, ejection.region)).is_none_or(|s| s.unhealthy >= s.all) {
            ejection.health = Health::Healthy;
        }
    }
    // An ejection leaves these counts unchanged, because a reported endpoint already counts as unhealthy.
    let siblings = siblings(inputs, endpoint_stats, &found, counts);
    for (endpoint, sum) in endpoint_stats.iter().filter(|(e, _)| !is_dead(**e)) {
        let Some(config) = fleet.endpoints.get(endpoint.at()) else { continue };
        let site = (config.service, config.region);
        let Some(rest) = regions.get(&site) else { continue };
        let is_sticky = fleet.services[config.service.at()].upstream.affinity.is_some();
        let has_witnesses = sum.edges >= EDGES_MIN || (rest.edges == 1 && !is_sticky);
        if !has_witnesses {
            continue;
        }
        let Some(report) = sum.problem() else { continue };
        let siblings_healthy = siblings.get(&site).is_some_and(|s| s.mostly_healthy(sum));
        // Where all endpoints have errors, chance makes one look worse now and then.
        let is_shared = failures.iter().any(|f| (f.service, f.region) == site && f.health != Health::Healthy);
        let is_outdated = !found.contains_key(endpoint) && has_just_recovered(*endpoint);
        let is_needed = view.needed_outliers.contains(endpoint);
        if is_shared || is_outdated || is_needed || !siblings_healthy || !is_worse(sum, rest) {
            continue;
        }
        let failure = report.merge(found.get(endpoint), config.service, config.region, sum, now);
        found.insert(*endpoint, failure);
    }
    let mut outliers = Vec::new();
    for (endpoint, failure) in found {
        wake_to_age(inputs, &failure);
        outliers.push(Outlier { endpoint, failure });
    }
    outliers
}

/// Whether the siblings of a Degraded outlier now fail most of their requests, and about as many as it did.
fn is_no_worse_than_site(inputs: &Inputs<'_>, ejection: &PassiveFailure, regions: &RegionStats) -> bool {
    let rate_min = ejection.rate.clamp(TrafficStats::FAILING_RATE, OUTAGE_RATE);
    let site_fails = regions.get(&(ejection.service, ejection.region)).is_some_and(|sum| sum.rate() >= rate_min);
    if ejection.health != Health::Degraded || !site_fails {
        return false;
    }
    // At first, the site's statistics may still hold the outlier's own errors.
    let measured_at = ejection.since + OBSERVATION_TIME;
    inputs.wake_at(measured_at);
    measured_at <= inputs.now
}

/// Whether the siblings are healthy and chance does not explain the difference from this endpoint.
fn is_worse(sum: &EdgeStats, rest: &EdgeStats) -> bool {
    rest.is_healthy() && TrafficStats::is_high_outlier((sum.issued, sum.errors), (rest.issued, rest.errors))
}

/// Sibling counts for each service and region with a current or previous outlier.
fn siblings(
    inputs: &Inputs<'_>,
    endpoint_stats: &EndpointStats,
    found: &BTreeMap<EndpointIx, PassiveFailure>,
    counts: &[EndpointVotes],
) -> BTreeMap<(ServiceIx, RegionIx), Siblings> {
    let named = endpoint_stats.keys().chain(found.keys()).filter_map(|e| inputs.fleet.endpoints.get(e.at()));
    let mut all: BTreeMap<(ServiceIx, RegionIx), Siblings> =
        named.map(|e| ((e.service, e.region), Siblings::default())).collect();
    for (&(service, region), site) in &mut all {
        for endpoint in inputs.endpoints_at(service, region).map(EndpointIx::from) {
            let ejected = found.get(&endpoint).is_some_and(|b| b.health != Health::Healthy);
            let down = counts[endpoint.at()].outside_region.is_down();
            site.all += 1;
            let is_reported = ejected || endpoint_stats.contains_key(&endpoint);
            site.unhealthy += u32::from(down || is_reported);
            site.dead += u32::from(down && !is_reported);
        }
    }
    all
}
