//! Remembers the regions in which the latest requests of a class all failed.
//!
//! Proxies soon eject such a region and send it almost nothing, and a standby gets nothing at all. The traffic window
//! then forgets the failures, although nothing has shown that they ended. This record lasts until a request succeeds,
//! or until probes fail there too. It informs the readiness model, and moves no traffic.
//!
//! An outage's failures can be reported after its end: a request hangs until its timeout, or a proxy was cut off from
//! the servers. Such failures are left out.

use crate::observe::names::NameIndex;
use crate::observe::sample::Site;
use crate::protocol::input::{ClassLoad, RegionLoad};
use std::collections::BTreeMap;
use tidegate_domain::{Fleet, Millis, Mono, TargetState, VantageReport};

/// A comparison with the probes visits every vote, so it is not made in every cycle.
const COMPARE_INTERVAL: Millis = Millis(500);
/// How long a request may hang after an outage. This is twice the default timeout of a route.
const HANG_MAX: Millis = Millis(30_000);

/// The failures of a class in a region, at any proxy, since a request last succeeded there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingSite {
    /// `service/class`.
    pub class: String,
    pub region: String,
    pub errors: u64,
    pub first_error: Mono,
    pub last_error: Mono,
}

#[derive(Debug, Default)]
pub(crate) struct FailingSites {
    by_class: BTreeMap<String, Vec<FailingSite>>,
    /// When probes last showed an outage, for each site that has had one.
    outages: BTreeMap<Site, Mono>,
    compared_at: Mono,
}

/// The probe results for one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct ProbeCounts {
    seen: u32,
    failing: u32,
}

impl ProbeCounts {
    fn show_outage(self) -> bool {
        self.failing > 0 && self.failing * 2 >= self.seen
    }
}

impl FailingSites {
    /// Takes in one row of `class`, whose interval ended at `until`. The fleet must have the class and the region, which
    /// bounds the entries.
    pub(crate) fn record(&mut self, names: &NameIndex, class: &ClassLoad, load: &RegionLoad, until: Mono) {
        if load.errors == 0 || !self.belongs_to_outage(names, class, load, until) {
            self.count(&class.class, load, until);
        }
    }

    fn belongs_to_outage(&self, names: &NameIndex, class: &ClassLoad, load: &RegionLoad, until: Mono) -> bool {
        let site = site_of(names, &class.class, &load.region);
        let Some(outage_seen) = site.and_then(|site| self.outages.get(&site)) else { return false };
        let since_outage = until.since(*outage_seen);
        let overlaps_outage = since_outage <= class.interval;
        // Envoy also reports a failed connection as an error without a request, so this excuse must end.
        let may_have_hung = load.issued == 0 && since_outage <= HANG_MAX;
        overlaps_outage || may_have_hung
    }

    fn count(&mut self, class: &str, load: &RegionLoad, at: Mono) {
        let successful = load.successful.unwrap_or(load.issued.saturating_sub(load.errors));
        if successful > 0 {
            if let Some(sites) = self.by_class.get_mut(class) {
                sites.retain(|site| site.region != load.region);
            }
            return;
        }
        if load.errors == 0 {
            return;
        }
        let sites = self.by_class.entry(class.to_owned()).or_default();
        if let Some(site) = sites.iter_mut().find(|site| site.region == load.region) {
            site.errors = site.errors.saturating_add(load.errors);
            site.last_error = at;
        } else {
            let region = load.region.clone();
            let class = class.to_owned();
            sites.push(FailingSite { class, region, errors: load.errors, first_error: at, last_error: at });
        }
    }

    /// Forgets the failures that probes see too. Those are an outage, whose end the probes will show. The region may get
    /// no request afterwards, and would otherwise be doubted for ever. `suspects` are the sites where any probe fails.
    pub(crate) fn forget_outages(
        &mut self,
        fleet: &Fleet,
        names: &NameIndex,
        reports: &[Option<VantageReport>],
        suspects: impl Iterator<Item = Site>,
        now: Mono,
    ) {
        if now.since(self.compared_at) < COMPARE_INTERVAL {
            return;
        }
        self.compared_at = now;
        for (site, counts) in probe_counts(fleet, suspects, reports, now) {
            if counts.show_outage() {
                self.outages.insert(site, now);
            }
        }
        let is_remembered = |failing: &FailingSite| {
            site_of(names, &failing.class, &failing.region).is_some_and(|site| self.outages.get(&site) != Some(&now))
        };
        self.by_class.retain(|_, sites| {
            sites.retain(is_remembered);
            !sites.is_empty()
        });
    }

    /// Drops what holds indexes of the old fleet. Outages that go on are seen again at the next comparison.
    pub(crate) fn reindex(&mut self) {
        self.outages.clear();
    }

    pub(crate) fn all(&self) -> Vec<FailingSite> {
        self.by_class.values().flatten().cloned().collect()
    }
}

fn site_of(names: &NameIndex, class: &str, region: &str) -> Option<Site> {
    names.service_of(class).zip(names.region(region))
}

/// Counts the current probe results for each of `sites`.
fn probe_counts(
    fleet: &Fleet,
    sites: impl Iterator<Item = Site>,
    reports: &[Option<VantageReport>],
    now: Mono,
) -> BTreeMap<Site, ProbeCounts> {
    let is_current = |report: &&VantageReport| {
        report.revision == fleet.revision && now.since(report.arrived) <= fleet.rules.report_max_age
    };
    let current: Vec<&VantageReport> = reports.iter().flatten().filter(is_current).collect();
    let mut all = sites.map(|site| (site, ProbeCounts::default())).collect::<BTreeMap<_, _>>();
    if all.is_empty() {
        return all;
    }
    for (index, endpoint) in fleet.endpoints.iter().enumerate() {
        let Some(counts) = all.get_mut(&(endpoint.service, endpoint.region)) else { continue };
        for state in current.iter().filter_map(|report| report.targets.get(index)) {
            counts.seen += u32::from(*state != TargetState::Unseen);
            counts.failing += u32::from(*state == TargetState::Failing);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;
    use tidegate_domain::{ClassIx, VantageHealth, VantageIx};

    /// The first endpoint's site in an example fleet. Times are in seconds.
    struct Scene {
        fleet: Fleet,
        sites: FailingSites,
    }

    impl Scene {
        fn new() -> Self {
            let fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
            Self { fleet, sites: FailingSites::default() }
        }

        fn probe(&mut self, state: TargetState, at: u64) {
            let fleet = &self.fleet;
            let now = Mono(0) + Millis(at * 1_000);
            let report = VantageReport {
                vantage: VantageIx(0),
                incarnation: 1,
                sequence: 1,
                revision: fleet.revision,
                arrived: now,
                local_health: VantageHealth::default(),
                targets: vec![state; fleet.targets()],
                rtt: Vec::new(),
                causes: Vec::new(),
            };
            let suspects = fleet.endpoints.iter().map(|endpoint| (endpoint.service, endpoint.region));
            self.sites.forget_outages(fleet, &NameIndex::of(fleet), &[Some(report)], suspects, now);
        }

        fn report(&mut self, seconds: Range<u64>, issued: u64, errors: u64) {
            let fleet = &self.fleet;
            let region = fleet.regions[fleet.endpoints[0].region.at()].name.to_string();
            let load = RegionLoad { region, issued, errors, successful: Some(0), ..RegionLoad::default() };
            let interval = Millis((seconds.end - seconds.start) * 1_000);
            let class = ClassLoad { class: fleet.class_name(ClassIx(0)), interval, dropped: 0, regions: Vec::new() };
            self.sites.record(&NameIndex::of(fleet), &class, &load, Mono(0) + Millis(seconds.end * 1_000));
        }

        fn errors(&self) -> u64 {
            self.sites.all().iter().map(|site| site.errors).sum()
        }
    }

    #[test]
    fn failures_are_forgotten_only_if_probes_fail_too() {
        for (state, remembered) in [(TargetState::Ok, 9), (TargetState::Unseen, 9), (TargetState::Failing, 0)] {
            let mut scene = Scene::new();
            scene.report(0..1, 9, 9);
            scene.probe(state, 1);
            assert_eq!(scene.errors(), remembered, "{state:?}");
        }
    }

    #[test]
    fn late_failures_of_an_outage_do_not_count() {
        let mut scene = Scene::new();
        scene.probe(TargetState::Failing, 10);
        scene.probe(TargetState::Ok, 11);

        scene.report(8..14, 6, 5);
        assert_eq!(scene.errors(), 0, "a proxy that was cut off has reported late");
        scene.report(15..16, 1, 0);
        scene.report(23..24, 0, 1);
        assert_eq!(scene.errors(), 0, "a request has hung since the outage");

        scene.report(30..31, 1, 1);
        scene.probe(TargetState::Ok, 33);
        assert_eq!(scene.errors(), 1, "a new request has failed");
    }

    #[test]
    fn envoys_failed_connections_count_again_after_an_outage() {
        let mut scene = Scene::new();
        scene.probe(TargetState::Failing, 10);
        scene.probe(TargetState::Ok, 11);

        scene.report(40..41, 0, 4);
        scene.probe(TargetState::Ok, 42);
        assert_eq!(scene.errors(), 4);
    }

    fn report(sites: &mut FailingSites, errors: u64, successful: u64) -> Vec<u64> {
        let issued = errors + successful;
        let region = "gcp/a".to_owned();
        let load = RegionLoad { region, issued, errors, successful: Some(successful), ..RegionLoad::default() };
        sites.count("shop/eu", &load, Mono(0));
        sites.all().iter().map(|site| site.errors).collect()
    }

    #[test]
    fn failures_add_up_across_silence_until_a_request_succeeds() {
        let mut sites = FailingSites::default();
        assert_eq!(report(&mut sites, 4, 0), [4]);
        assert_eq!(report(&mut sites, 1, 0), [5]);
        assert_eq!(report(&mut sites, 0, 0), [5]);
        assert!(report(&mut sites, 9, 1).is_empty());
    }
}
