//! Compares injected provider API outages with those the server detects.

use crate::detection::{Detection, after_or_never};
use crate::faults::{FaultTarget, PlannedFault};
use crate::scenario::{Expect, FaultKind};
use crate::units::{MILLI, Nanos, SECOND};
use std::collections::BTreeSet;
use tidegate_domain::{Fleet, HealthCheck, ProviderIx};

/// An outage may still be detected this long after it ends.
const LAG: Nanos = 15 * SECOND;

/// Time for a detection to clear: the healthy streak, one probe in flight, `upAfter` and report delivery.
fn clear_time(fleet: &Fleet, provider: ProviderIx) -> Nanos {
    let healthy_streak_ms =
        |check: &HealthCheck| check.interval.0 * (u64::from(check.healthy_after) + 1) + check.timeout.0;
    let probing = fleet.apis.iter().find(|a| a.provider == provider).map_or(0, |a| healthy_streak_ms(&a.check));
    (probing + fleet.rules.up_after.0) * MILLI + 3 * SECOND
}

#[derive(Debug)]
struct ApiOutage {
    provider: ProviderIx,
    from: Nanos,
    to: Nanos,
    found: Option<Nanos>,
    /// How long the detection may outlast the outage.
    clear_time: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct ApiChecker {
    outages: Vec<ApiOutage>,
    /// Providers whose API the server currently considers impaired.
    found: BTreeSet<ProviderIx>,
    /// Current false positives. Each counts once for as long as it lasts.
    false_positives: BTreeSet<ProviderIx>,
    false_alarms: u64,
}

impl ApiChecker {
    pub(crate) fn new(fleet: &Fleet, faults: &[PlannedFault], end: Nanos) -> Self {
        let outage = |f: &PlannedFault| match (f.fault.what, f.target) {
            (FaultKind::Api, FaultTarget::Provider(provider)) => {
                let clear_time = clear_time(fleet, provider);
                Some(ApiOutage { provider, from: f.begins, to: f.ends.min(end), found: None, clear_time })
            }
            _ => None,
        };
        Self { outages: faults.iter().filter_map(outage).collect(), ..Self::default() }
    }

    /// Records the providers whose API is now considered impaired.
    pub(crate) fn observe(&mut self, found: BTreeSet<ProviderIx>, now: Nanos) {
        self.false_positives.retain(|provider| found.contains(provider));
        for provider in &found {
            let grace = |t: &ApiOutage| if self.found.contains(provider) { t.clear_time } else { LAG };
            let own = self.outages.iter_mut().filter(|t| t.provider == *provider);
            let mut matching = own.filter(|t| (t.from..t.to + grace(t)).contains(&now)).peekable();
            if matching.peek().is_none() && self.false_positives.insert(*provider) {
                self.false_alarms += 1;
            }
            matching.for_each(|outage| outage.found = outage.found.or(Some(now)));
        }
        self.found = found;
    }

    /// The duration and detection time of each outage.
    pub(crate) fn outages(&self) -> Vec<Detection> {
        self.outages.iter().map(|outage| Detection::between(outage.from, outage.to, outage.found)).collect()
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        if let Some(most) = expect.false_api_outages.filter(|most| self.false_alarms > *most) {
            out.push(format!("{} healthy APIs were reported impaired, expected at most {most}", self.false_alarms));
        }
        let Some(limit) = expect.api_detected_within else { return out };
        for (outage, detection) in self.outages.iter().zip(self.outages()).filter(|(_, d)| d.is_late(limit.0)) {
            let after = after_or_never(detection.found);
            let (name, at) = (&fleet.providers[outage.provider.at()].name, outage.from / SECOND);
            let ms = limit.0 / MILLI;
            out.push(format!("the API outage of {name} at {at} s was detected {after}, expected within {ms} ms"));
        }
        out
    }
}
