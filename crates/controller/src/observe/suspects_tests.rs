//! Tests of the choice and the pacing of suspects.

use super::*;
use crate::observe::fixtures::{at, class_load, region_load, sampled_fleet};
use crate::protocol::input::EndpointLoad;
use tidegate_domain::{ClassIx, VantageHealth};

struct Fixture {
    fleet: Fleet,
    state: PlannerState,
    reports: Vec<Option<VantageReport>>,
    suspects: Suspects,
}

impl Fixture {
    fn new(swept: usize) -> Self {
        let fleet = sampled_fleet(swept);
        let reports = vec![None; fleet.vantages.len()];
        Self { suspects: Suspects::of(&fleet), state: PlannerState::default(), reports, fleet }
    }

    /// Records a load report with one error in the site of the swept endpoints. `rows` are (endpoint, issued, errors).
    fn load(&mut self, ms: u64, rows: &[(u32, u64, u64)]) {
        let fleet = &self.fleet;
        let swept = &fleet.endpoints[0];
        let class: ClassIx = fleet.services[swept.service.at()].classes[0];
        let region = fleet.regions[swept.region.at()].name.to_string();
        let classes = [class_load(&fleet.class_name(class), region_load(&region, 100, 1))];
        let row = |&(endpoint, issued, errors): &(u32, u64, u64)| EndpointLoad {
            endpoint: EndpointIx(endpoint),
            issued,
            errors,
            is_failing: false,
        };
        let endpoints = EndpointLoads { revision: fleet.revision, rows: rows.iter().map(row).collect() };
        self.suspects.record_load(fleet, &self.state, &NameIndex::of(fleet), &classes, &endpoints, at(ms));
    }

    fn requests(&mut self, ms: u64) -> Vec<ProbeRequest> {
        self.suspects.take_due(&self.fleet, &self.state, &self.reports, at(ms))
    }

    /// The endpoints that the first prober is sent.
    fn sent(&mut self, ms: u64) -> Vec<u32> {
        let first = self.requests(ms).into_iter().next();
        first.into_iter().flat_map(|request| request.endpoints).map(|endpoint| endpoint.0).collect()
    }
}

#[test]
fn one_failed_connection_makes_a_swept_endpoint_a_suspect() {
    let mut server = Fixture::new(3);
    server.load(0, &[(0, 50, 1), (1, 50, 0), (2, 0, 1), (3, 1, 1)]);
    assert_eq!(server.sent(0), [2, 0], "the likely one is first, and the sampled one is left out");
}

#[test]
fn errors_without_endpoint_detail_make_the_whole_site_suspect() {
    let mut server = Fixture::new(3);
    server.load(0, &[]);
    assert_eq!(server.sent(0), [0, 1, 2]);
}

#[test]
fn repeated_suspicion_is_delayed_and_sent_once() {
    let mut server = Fixture::new(3);
    server.load(0, &[(1, 1, 1)]);
    assert_eq!(server.sent(0), [1]);
    server.load(500, &[(1, 1, 1)]);
    server.load(600, &[(1, 50, 1)]);
    assert!(server.sent(1_000).is_empty());
    assert_eq!(server.sent(REPEAT_AFTER.0), [1]);
    assert!(server.sent(10_000).is_empty());
}

#[test]
fn suspects_are_limited_in_rate_and_number() {
    let mut server = Fixture::new(QUEUED_MAX + 50);
    server.load(0, &[]);
    assert_eq!(server.sent(0).len(), SENT_MAX);
    assert!(server.sent(999).is_empty());
    let last = (QUEUED_MAX + 49) as u32;
    server.load(999, &[(last, 1, 1)]);
    assert_eq!(server.sent(1_000)[0], last, "a likely failure overtakes the queue");
    let rest: usize = (2..20).map(|second| server.sent(second * 1_000).len()).sum();
    assert_eq!(2 * SENT_MAX + rest, QUEUED_MAX + 1);
}

#[test]
fn region_that_is_down_has_no_suspects() {
    let mut server = Fixture::new(3);
    server.load(0, &[(0, 1, 1)]);
    server.state.regions = vec![(Health::Down, at(0)); server.fleet.regions.len()];
    assert!(server.requests(0).is_empty());
}

#[test]
fn failure_seen_by_one_prober_goes_to_the_others() {
    let mut server = Fixture::new(3);
    let mut others = assigned(&server.fleet, server.fleet.endpoints[0].region);
    let witness = others.remove(0);
    server.reports[witness.at()] = Some(VantageReport {
        vantage: witness,
        incarnation: 1,
        sequence: 1,
        revision: server.fleet.revision,
        arrived: at(0),
        local_health: VantageHealth::default(),
        targets: vec![TargetState::Failing],
        rtt: Vec::new(),
        causes: Vec::new(),
    });
    server.suspects.record_probe_failures(&[EndpointIx(0)], at(0));
    let requests = server.requests(0);
    let asked: Vec<VantageIx> = requests.iter().filter_map(|request| server.fleet.vantage(&request.vantage)).collect();
    assert_eq!(asked, others);
}

#[test]
fn waiting_suspect_follows_its_endpoint_into_a_new_configuration() {
    let mut server = Fixture::new(3);
    server.load(0, &[(0, 1, 1)]);
    let old = server.fleet.clone();
    server.fleet.endpoints.swap(0, 2);
    server.suspects.reindex(Some(&old), &server.fleet);
    assert_eq!(server.sent(0), [2]);
}
