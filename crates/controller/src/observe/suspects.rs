//! Chooses the swept endpoints that probers should check at once, because proxies or one prober see them fail.
//!
//! A suspicion moves no traffic. It only brings forward the probes from which a quorum forms, so one error is enough.

use crate::observe::names::NameIndex;
use crate::observe::sample::Site;
use crate::observe::target_mapping::TargetMapping;
use crate::protocol::effect::ProbeRequest;
use crate::protocol::input::{ClassLoad, EndpointLoads};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    EndpointIx, Fleet, Health, Millis, Mono, PlannerState, RegionIx, TargetState, VantageIx, VantageReport,
};
use tidegate_planner::health::assigned;

/// Maximum endpoints sent to the probers in one [`RATE_PERIOD`].
const SENT_MAX: usize = 200;
const RATE_PERIOD: Millis = Millis(1_000);
/// Maximum endpoints in each queue. Further ones are left to the next load report, or to the sweep.
const QUEUED_MAX: usize = 1_000;
/// Minimum time between two requests for one endpoint. A suspicion within it is delayed rather than dropped: the
/// endpoint may have died just after its probe, and a proxy that has ejected it reports nothing more.
const REPEAT_AFTER: Millis = Millis(2_000);

/// Endpoints that wait to be sent, each at most once.
#[derive(Debug, Default)]
struct SuspectQueue {
    by_due_time: BTreeSet<(Mono, EndpointIx)>,
    members: BTreeSet<EndpointIx>,
}

impl SuspectQueue {
    fn is_full(&self) -> bool {
        self.members.len() >= QUEUED_MAX
    }

    fn push(&mut self, endpoint: EndpointIx, sent: &BTreeMap<EndpointIx, Mono>, now: Mono) {
        if !self.is_full() && self.members.insert(endpoint) {
            let due = sent.get(&endpoint).map_or(now, |at| now.max(*at + REPEAT_AFTER));
            self.by_due_time.insert((due, endpoint));
        }
    }

    fn pop_due(&mut self, now: Mono) -> Option<EndpointIx> {
        self.by_due_time.first().filter(|(due, _)| *due <= now)?;
        let (_, endpoint) = self.by_due_time.pop_first()?;
        self.members.remove(&endpoint);
        Some(endpoint)
    }
}

/// Indexed by the current fleet.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// The swept endpoints of each site.
    swept: BTreeMap<Site, Vec<EndpointIx>>,
    /// By region: the vantages that probe it.
    probers: Vec<Vec<VantageIx>>,
    /// Endpoints that failed a probe, or at least half of a proxy's requests.
    likely: SuspectQueue,
    /// Endpoints with occasional errors, or in a site with errors. A large fleet always has many, and they must not
    /// delay the others.
    possible: SuspectQueue,
    /// When each endpoint was last sent, if that was recently.
    sent: BTreeMap<EndpointIx, Mono>,
    period_start: Mono,
    sent_in_period: usize,
}

impl Suspects {
    pub(crate) fn of(fleet: &Fleet) -> Self {
        let mut suspects = Self::default();
        if !fleet.probing.has_sweep() {
            return suspects;
        }
        for (index, endpoint) in fleet.endpoints.iter().enumerate() {
            if fleet.probing.is_swept(index.into()) {
                suspects.swept.entry((endpoint.service, endpoint.region)).or_default().push(index.into());
            }
        }
        suspects.probers = (0..fleet.regions.len()).map(|region| assigned(fleet, region.into())).collect();
        suspects
    }

    /// Switches to the fleet `new`. Waiting suspects stay, because a proxy that has ejected one reports nothing more.
    pub(crate) fn reindex(&mut self, old: Option<&Fleet>, new: &Fleet) {
        let before = std::mem::replace(self, Self::of(new));
        let Some(old) = old else { return };
        if before.likely.members.is_empty() && before.possible.members.is_empty() {
            return;
        }
        let mapping = TargetMapping::between(old, new);
        for (waiting, queue) in [(before.likely, &mut self.likely), (before.possible, &mut self.possible)] {
            for (due, endpoint) in waiting.by_due_time {
                if let Some(endpoint) = mapping.endpoint(endpoint).filter(|at| new.probing.is_swept(*at)) {
                    queue.push(endpoint, &self.sent, due);
                }
            }
        }
    }

    /// Suspects the endpoints that one prober began to see failing.
    pub(crate) fn record_probe_failures(&mut self, endpoints: &[EndpointIx], now: Mono) {
        for endpoint in endpoints {
            self.likely.push(*endpoint, &self.sent, now);
        }
    }

    /// Suspects the endpoints that have errors in a load report. If a site has errors and none of its endpoints does,
    /// the proxy gives no detail or the report was cut short, and all the site's endpoints are suspected.
    pub(crate) fn record_load(
        &mut self,
        fleet: &Fleet,
        state: &PlannerState,
        names: &NameIndex,
        classes: &[ClassLoad],
        endpoints: &EndpointLoads,
        now: Mono,
    ) {
        if self.swept.is_empty() {
            return;
        }
        let rows = if endpoints.revision == fleet.revision { endpoints.rows.as_slice() } else { &[] };
        let mut explained_sites = BTreeSet::new();
        for row in rows.iter().filter(|row| row.errors > 0) {
            let Some(endpoint) = fleet.endpoints.get(row.endpoint.at()) else { continue };
            explained_sites.insert((endpoint.service, endpoint.region));
            if !fleet.probing.is_swept(row.endpoint) || is_region_down(state, endpoint.region) {
                continue;
            }
            // A failed connection may count as an error without counting as an issued request.
            let mostly_fails = row.errors.saturating_mul(2) >= row.issued;
            let queue = if mostly_fails { &mut self.likely } else { &mut self.possible };
            queue.push(row.endpoint, &self.sent, now);
        }
        for class in classes {
            for load in class.regions.iter().filter(|load| load.errors > 0) {
                let Some((service, region)) = names.service_of(&class.class).zip(names.region(&load.region)) else {
                    continue;
                };
                let site = (service, region);
                if self.possible.is_full() || explained_sites.contains(&site) || is_region_down(state, region) {
                    continue;
                }
                for endpoint in self.swept.get(&site).into_iter().flatten() {
                    self.possible.push(*endpoint, &self.sent, now);
                }
            }
        }
    }

    /// Takes the suspects that are due and within the rate limit. Each goes to those of its probers that do not report
    /// it as failing yet. A withheld failure is not in `reports`, so its prober is asked too.
    pub(crate) fn take_due(
        &mut self,
        fleet: &Fleet,
        state: &PlannerState,
        reports: &[Option<VantageReport>],
        now: Mono,
    ) -> Vec<ProbeRequest> {
        if now.since(self.period_start) >= RATE_PERIOD {
            self.period_start = now;
            self.sent_in_period = 0;
            self.sent.retain(|_, at| now < *at + REPEAT_AFTER);
        }
        let mut by_vantage: BTreeMap<VantageIx, Vec<EndpointIx>> = BTreeMap::new();
        while self.sent_in_period < SENT_MAX {
            let Some(endpoint) = self.likely.pop_due(now).or_else(|| self.possible.pop_due(now)) else { break };
            let region = fleet.endpoints[endpoint.at()].region;
            // An endpoint may be in both queues.
            let was_just_sent = self.sent.get(&endpoint).is_some_and(|at| now < *at + REPEAT_AFTER);
            if was_just_sent || is_region_down(state, region) {
                continue;
            }
            let mut is_sent = false;
            for vantage in &self.probers[region.at()] {
                let seen = reports[vantage.at()].as_ref().and_then(|report| report.targets.get(endpoint.at()));
                if seen != Some(&TargetState::Failing) {
                    by_vantage.entry(*vantage).or_default().push(endpoint);
                    is_sent = true;
                }
            }
            if is_sent {
                self.sent.insert(endpoint, now);
                self.sent_in_period += 1;
            }
        }
        let mut requests = Vec::new();
        for (vantage, endpoints) in by_vantage {
            let vantage = fleet.vantages[vantage.at()].name.clone();
            requests.push(ProbeRequest { vantage, revision: fleet.revision, endpoints });
        }
        requests
    }
}

/// A region that is Down has lost all its traffic, so probes of its swept endpoints would change nothing.
pub(crate) fn is_region_down(state: &PlannerState, region: RegionIx) -> bool {
    state.regions.get(region.at()).is_some_and(|(health, _)| *health == Health::Down)
}

#[cfg(test)]
#[path = "suspects_tests.rs"]
mod tests;
