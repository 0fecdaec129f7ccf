//! Checks whether a problem follows the traffic. Before each step away from a gray region, the error rate that edges
//! see at the receivers is compared with that at the origin. The receivers are recorded, so that detection can
//! tell later whether the problem moved with the traffic.
//!
//! Passive health check failures themselves are detected in `tidegate-health`, which records no new one when every
//! measured region has errors.

use crate::context::{LocationStatus, PlanningContext};
use crate::draft::Draft;
use crate::draft::ledger::{ChangedRegions, changed};
use crate::health::ERRORS_MIN;
use std::collections::BTreeMap;
use tidegate_domain::{Bps, Diversion, Health, PassiveFailure, RegionIx, ServiceIx, TrafficStats};

/// Describes a receiver that shows at least half of the origin's excess error rate.
///
/// INVARIANT: no step of a drain, or away from a gray region, goes to such a receiver while the origin is failing
/// passive checks or recently was (test `no_step_goes_to_a_receiver_with_half_the_error_rate`).
pub(crate) fn follows(cx: &PlanningContext, split: usize, losses: &[RegionIx], gains: &[RegionIx]) -> Option<String> {
    let service = cx.service_of(split);
    // A failure that has ended still counts while it is stored, because its endpoints recover later than that. A Down
    // region is evacuated at once, unless it is too large for that.
    let by_steps = |f: &PassiveFailure| {
        f.health != Health::Down || cx.location_of(cx.backend_of(split), f.region).status == LocationStatus::Degraded
    };
    let is_origin = |f: &&PassiveFailure| by_steps(f) && losses.contains(&f.region);
    let origins: Vec<&PassiveFailure> = cx.passive_failures(service).iter().filter(is_origin).collect();
    errors_follow(cx, service, &origins, gains)
}

/// The regions that took over traffic from regions failing passive checks, in this cycle or earlier. An entry is
/// dropped once its failure and any followed failure are gone.
pub(crate) fn diversions(cx: &PlanningContext, draft: &Draft) -> Vec<Diversion> {
    let origin_fails = |d: &Diversion| cx.passive_failures(d.service).iter().any(|f| f.region == d.from);
    let followed_failures = &cx.q.health.followed_failures;
    let followed =
        |d: &Diversion| followed_failures.binary_search_by_key(&(d.service, d.from), |f| (f.service, f.from)).is_ok();
    let earlier = cx.q.state.diversions.iter().filter(|d| origin_fails(d) || followed(d));
    let mut all: BTreeMap<_, Diversion> = earlier.map(|d| ((d.service, d.from, d.to), *d)).collect();
    for split in cx.sequence.iter().copied() {
        let service = cx.service_of(split);
        let failures = cx.passive_failures(service);
        if failures.is_empty() || !draft.changed(split) || draft.fresh[split] {
            continue;
        }
        let ChangedRegions { gains, losses } = changed(draft.before.row(split), draft.now.row(split));
        let is_origin_failure = |f: &&PassiveFailure| f.health != Health::Healthy && losses.contains(&f.region);
        for from in failures.iter().filter(is_origin_failure).map(|f| f.region) {
            for to in gains.iter().copied() {
                let now = cx.q.now;
                let new =
                    || Diversion { service, from, to, since: now, at: now, baseline: error_rate(cx, service, to) };
                all.entry((service, from, to)).or_insert_with(new).at = now;
            }
        }
    }
    let mut all: Vec<Diversion> = all.into_values().collect();
    all.sort_unstable();
    all
}

/// The sums of the edges' statistics for one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct Measured {
    issued: u64,
    errors: u64,
}

impl Measured {
    fn of(cx: &PlanningContext, service: ServiceIx, region: RegionIx) -> Self {
        let mut sum = Self::default();
        for row in cx.q.view.traffic.iter().filter(|t| (t.service, t.region) == (service, region)) {
            sum.issued = sum.issued.saturating_add(row.issued);
            sum.errors = sum.errors.saturating_add(row.errors);
        }
        sum
    }
}

/// The error rate that edges see in a region.
fn error_rate(cx: &PlanningContext, service: ServiceIx, region: RegionIx) -> Bps {
    let Measured { issued, errors } = Measured::of(cx, service, region);
    if issued == 0 { Bps::ZERO } else { TrafficStats::rate(issued, errors) }
}

/// Describes a receiver whose error rate is at least half that of the worst origin.
fn errors_follow(
    cx: &PlanningContext,
    service: ServiceIx,
    origins: &[&PassiveFailure],
    gains: &[RegionIx],
) -> Option<String> {
    let origin = origins.iter().max_by_key(|f| f.rate)?;
    let rates = gains.iter().filter_map(|region| {
        let Measured { issued, errors } = Measured::of(cx, service, *region);
        (errors >= ERRORS_MIN).then(|| (*region, TrafficStats::rate(issued, errors)))
    });
    let (receiver, rate) = rates.max_by_key(|(_, rate)| *rate)?;
    if rate.get().saturating_mul(2) < origin.rate.get() {
        return None;
    }
    let to = &cx.q.fleet.regions[receiver.at()].name;
    let from = &cx.q.fleet.regions[origin.region.at()].name;
    let rate = percent(rate);
    let before = percent(origin.rate);
    Some(format!("the problem follows the traffic: {rate} of the requests fail in {to}, {before} failed in {from}"))
}

/// Formats a share with exactly two decimals: `12.30 %`.
fn percent(part: Bps) -> String {
    format!("{}.{:02} %", part.get() / 100, part.get() % 100)
}
