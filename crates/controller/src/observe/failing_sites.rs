//! Remembers the regions in which the latest requests of a class all failed.
//!
//! Proxies soon eject such a region and send it almost nothing, and a standby gets nothing at all. The traffic window
//! then forgets the failures, although nothing has shown that they ended. This record lasts until a request succeeds,
//! or until probes fail there too. It informs the readiness model, and moves no traffic.

use crate::observe::names::NameIndex;
use crate::protocol::input::RegionLoad;
use std::collections::BTreeMap;
use tidegate_domain::{Fleet, Millis, Mono, RegionIx, ServiceIx, TargetState, VantageReport};

/// A comparison with the probes visits every vote, so it is not made in every cycle.
const COMPARE_INTERVAL: Millis = Millis(500);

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
    compared_at: Mono,
}

/// The probe results for one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct ProbeCounts {
    seen: u32,
    failing: u32,
}

impl FailingSites {
    /// Takes in one row of a load report. The fleet must have the class and the region, which bounds the entries.
    pub(crate) fn record(&mut self, class: &str, load: &RegionLoad, at: Mono) {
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
    /// no request afterwards, and would otherwise be doubted for ever.
    pub(crate) fn forget_outages(
        &mut self,
        fleet: &Fleet,
        names: &NameIndex,
        reports: &[Option<VantageReport>],
        now: Mono,
    ) {
        if self.by_class.is_empty() || now.since(self.compared_at) < COMPARE_INTERVAL {
            return;
        }
        self.compared_at = now;
        let key_of = |site: &FailingSite| names.service_of(&site.class).zip(names.region(&site.region));
        let probes = probe_counts(fleet, self.by_class.values().flatten().filter_map(key_of), reports, now);
        let is_remembered = |site: &FailingSite| {
            let Some(key) = key_of(site) else { return false };
            probes.get(&key).is_none_or(|counts| counts.failing == 0 || counts.failing * 2 < counts.seen)
        };
        self.by_class.retain(|_, sites| {
            sites.retain(is_remembered);
            !sites.is_empty()
        });
    }

    pub(crate) fn all(&self) -> Vec<FailingSite> {
        self.by_class.values().flatten().cloned().collect()
    }
}

/// Counts the current probe results for each of `sites`.
fn probe_counts(
    fleet: &Fleet,
    sites: impl Iterator<Item = (ServiceIx, RegionIx)>,
    reports: &[Option<VantageReport>],
    now: Mono,
) -> BTreeMap<(ServiceIx, RegionIx), ProbeCounts> {
    let is_current = |report: &&VantageReport| {
        report.revision == fleet.revision && now.since(report.arrived) <= fleet.rules.report_max_age
    };
    let current: Vec<&VantageReport> = reports.iter().flatten().filter(is_current).collect();
    let mut all = sites.map(|site| (site, ProbeCounts::default())).collect::<BTreeMap<_, _>>();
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
    use tidegate_domain::{ClassIx, VantageHealth, VantageIx};

    #[test]
    fn failures_are_forgotten_only_if_probes_fail_too() {
        let fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
        let region = fleet.regions[fleet.endpoints[0].region.at()].name.to_string();
        let load = RegionLoad { region, issued: 9, errors: 9, ..RegionLoad::default() };
        let now = Mono(0) + COMPARE_INTERVAL;
        for (state, remembered) in [(TargetState::Ok, 1), (TargetState::Unseen, 1), (TargetState::Failing, 0)] {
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
            let mut sites = FailingSites::default();
            sites.record(&fleet.class_name(ClassIx(0)), &load, now);
            sites.forget_outages(&fleet, &NameIndex::of(&fleet), &[Some(report)], now);
            assert_eq!(sites.all().len(), remembered, "{state:?}");
        }
    }

    fn report(sites: &mut FailingSites, errors: u64, successful: u64) -> Vec<u64> {
        let issued = errors + successful;
        let region = "gcp/a".to_owned();
        let load = RegionLoad { region, issued, errors, successful: Some(successful), ..RegionLoad::default() };
        sites.record("shop/eu", &load, Mono(0));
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
