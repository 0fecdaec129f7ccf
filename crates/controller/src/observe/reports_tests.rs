//! Tests of the reports of a fleet with a sweep.

use super::*;
use crate::observe::fixtures::{at, sampled_fleet};
use crate::observe::report_parts::{BATCH_DELAY, SWEEP_TTL};
use tidegate_domain::TargetState::{Failing, Unseen};
use tidegate_domain::{Health, ProbeFailure, Revision};

/// The number of swept endpoints, and so the index of the first sampled one.
const SWEPT: usize = 3;
const HEALTHY: TargetState = TargetState::Ok;

/// A server's reports, and the first vantage, which sends them.
struct Fixture {
    fleet: Fleet,
    reports: Reports,
    sequence: u64,
    stream: u64,
}

impl Fixture {
    fn new() -> Self {
        let fleet = sampled_fleet(SWEPT);
        let mut reports = Reports::default();
        reports.reindex(None, &fleet);
        Self { fleet, reports, sequence: 0, stream: 1 }
    }

    fn healthy_report(&mut self) -> IncomingReport {
        self.sequence += 1;
        let count = self.fleet.targets() - SWEPT;
        IncomingReport {
            is_signed: false,
            vantage: self.fleet.vantages[0].name.to_string(),
            incarnation: 1,
            sequence: self.sequence,
            revision: self.fleet.revision.short(),
            local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
            targets: vec![HEALTHY; count],
            rtt: vec![RttClass(4); count],
            causes: Vec::new(),
        }
    }

    /// Returns whether the report needs a cycle.
    fn gossip(&mut self, ms: u64, edit: impl FnOnce(&mut IncomingReport)) -> bool {
        let mut report = self.healthy_report();
        edit(&mut report);
        self.reports.record(&self.fleet, report, at(ms)).unwrap()
    }

    fn message(&self, is_complete: bool, results: &[(u32, TargetState)]) -> IncomingSweep {
        let with_cause = |&(endpoint, state): &(u32, TargetState)| {
            (endpoint, state, (state == Failing).then_some(ProbeFailure::Refused))
        };
        IncomingSweep {
            vantage: self.fleet.vantages[0].name.to_string(),
            stream: self.stream,
            revision: self.fleet.revision,
            is_complete,
            results: results.iter().map(with_cause).collect(),
        }
    }

    /// Returns the failures that need a cycle.
    fn sweep(&mut self, ms: u64, is_complete: bool, results: &[(u32, TargetState)]) -> Vec<EndpointIx> {
        let message = self.message(is_complete, results);
        self.reports.record_sweep(&self.fleet, &message, |_| false, at(ms))
    }

    /// Prepares a cycle at `ms` in which every region has had `health` since `since_ms`. Returns the lasting faults.
    fn follow(&mut self, ms: u64, health: Health, since_ms: u64) -> Vec<EndpointIx> {
        self.sweep(ms, false, &[]);
        let regions = vec![(health, at(since_ms)); self.fleet.regions.len()];
        let state = PlannerState { regions, ..PlannerState::default() };
        self.reports.follow_outages(&self.fleet, &state, at(ms))
    }

    /// Notes a request to the first vantage to probe these suspects.
    fn request(&mut self, ms: u64, endpoints: &[u32]) {
        let vantage = self.fleet.vantages[0].name.clone();
        let endpoints = endpoints.iter().copied().map(EndpointIx).collect();
        let request = ProbeRequest { vantage, revision: self.fleet.revision, endpoints };
        self.reports.note_request(&self.fleet, &request, at(ms));
    }

    /// A server whose regions are Down from 60 s to 100 s. Endpoint 0 failed long before, 1 just before, and 2 meanwhile.
    fn after_outage() -> Self {
        let mut server = Self::new();
        server.gossip(0, |_| {});
        server.sweep(0, true, &[(0, Failing)]);
        server.sweep(59_000, false, &[(1, Failing)]);
        server.sweep(70_000, false, &[(2, Failing)]);
        assert!(server.follow(99_000, Health::Down, 60_000).is_empty());
        assert!(server.follow(100_000, Health::Healthy, 100_000).is_empty());
        server
    }

    /// The report that a cycle would read.
    fn planned(&mut self, ms: u64) -> VantageReport {
        self.reports.merge_due(&self.fleet, at(ms));
        self.reports.newest[0].clone().unwrap()
    }
}

#[test]
fn sample_votes_without_a_sweep_stream() {
    let mut server = Fixture::new();
    let fail_first = |report: &mut IncomingReport| {
        report.targets[0] = Failing;
        report.causes = vec![(0, ProbeFailure::Tls)];
    };
    assert!(server.gossip(0, fail_first));
    let report = server.planned(0);
    assert_eq!(report.targets.len(), server.fleet.targets());
    assert_eq!(report.targets[..5], [Unseen, Unseen, Unseen, Failing, HEALTHY]);
    assert_eq!(report.rtt[2..4], [NOT_MEASURED, RttClass(4)]);
    assert_eq!(report.cause(SWEPT), Some(ProbeFailure::Tls));
    assert_eq!(not_eligible(&server.fleet, Some(&report), at(0)), None);
}

#[test]
fn swept_results_from_before_the_first_gossip_are_in_the_first_report() {
    let mut server = Fixture::new();
    server.sweep(0, true, &[(1, Failing)]);
    server.reports.merge_due(&server.fleet, at(0));
    assert_eq!(server.reports.newest[0], None, "a sweep alone casts no vote");
    server.gossip(100, |_| {});
    let report = server.planned(100);
    assert_eq!((report.targets[1], report.cause(1)), (Failing, Some(ProbeFailure::Refused)));
}

#[test]
fn repeats_round_trips_and_first_results_are_batched() {
    let mut server = Fixture::new();
    server.sweep(0, true, &[]);
    server.gossip(0, |_| {});
    server.reports.share(at(0));
    let snapshot = server.reports.snapshot();
    assert!(!server.gossip(50, |_| {}));
    assert!(!server.gossip(100, |report| report.rtt[0] = RttClass(5)));
    assert!(server.sweep(100, false, &[(0, HEALTHY)]).is_empty());
    server.reports.share(at(100));
    assert!(Arc::ptr_eq(&snapshot, &server.reports.snapshot()));

    let early = server.planned(1_000);
    assert_eq!((early.arrived, early.targets[0], early.rtt[SWEPT]), (at(100), Unseen, RttClass(4)));
    let late = server.planned(100 + BATCH_DELAY.0);
    assert_eq!((late.targets[0], late.rtt[SWEPT]), (HEALTHY, RttClass(5)));
}

#[test]
fn batch_ends_at_the_same_time_whenever_its_first_result_arrived() {
    for arrived in [0, 100, BATCH_DELAY.0 - 1] {
        let mut server = Fixture::new();
        server.sweep(0, true, &[]);
        server.gossip(0, |_| {});
        server.sweep(arrived, false, &[(0, HEALTHY)]);
        assert_eq!(server.planned(BATCH_DELAY.0 - 1).targets[0], Unseen);
        assert_eq!(server.planned(BATCH_DELAY.0).targets[0], HEALTHY);
    }
}

#[test]
fn swept_failure_needs_a_cycle_unless_its_region_is_down() {
    let mut server = Fixture::new();
    server.gossip(0, |_| {});
    assert_eq!(server.sweep(0, true, &[(0, Failing)]), [EndpointIx(0)]);
    assert!(server.sweep(10, true, &[(0, Failing)]).is_empty(), "it is no longer new");
    let message = server.message(false, &[(1, Failing)]);
    assert!(server.reports.record_sweep(&server.fleet, &message, |_| true, at(20)).is_empty());
    assert_eq!(server.planned(20).targets[..2], [Failing, Failing], "the next regular cycle sees it");
}

#[test]
fn results_of_a_silent_stream_expire_and_return_with_it() {
    let mut server = Fixture::new();
    server.sweep(0, true, &[(0, Failing)]);
    server.gossip(0, |_| {});
    assert_eq!(server.planned(SWEEP_TTL.0).targets[0], Failing);
    let expired = server.planned(SWEEP_TTL.0 + 1);
    assert_eq!((expired.targets[0], expired.cause(0), expired.targets[SWEPT]), (Unseen, None, HEALTHY));
    server.sweep(SWEEP_TTL.0 + 2, false, &[]);
    assert_eq!(server.planned(SWEEP_TTL.0 + 2).targets[0], Failing);
}

#[test]
fn messages_of_a_replaced_stream_are_ignored() {
    let mut server = Fixture::new();
    server.gossip(0, |_| {});
    server.sweep(0, true, &[(0, Failing)]);
    server.stream = 2;
    server.sweep(10, true, &[(1, HEALTHY)]);
    server.stream = 1;
    server.sweep(20, false, &[(2, Failing)]);
    server.sweep(30, true, &[(2, Failing)]);
    assert_eq!(server.planned(30).targets[..SWEPT], [Unseen, HEALTHY, Unseen]);
}

#[test]
fn new_revision_keeps_swept_failures_and_maps_old_gossip() {
    let mut server = Fixture::new();
    server.gossip(0, |_| {});
    server.sweep(0, true, &[(0, Failing), (1, HEALTHY)]);
    let mut old_report = server.healthy_report();
    old_report.targets[0] = Failing;

    let old = server.fleet.clone();
    server.fleet.revision = Revision([7; 32]);
    server.fleet.endpoints.swap(0, 1);
    server.fleet.endpoints.swap(SWEPT, SWEPT + 1);
    server.reports.reindex(Some(&old), &server.fleet);
    assert_eq!(server.planned(10).targets[..2], [HEALTHY, Failing]);
    assert_eq!(server.reports.record(&server.fleet, old_report, at(20)), Ok(true));
    assert_eq!(server.planned(20).targets[..5], [HEALTHY, Failing, Unseen, HEALTHY, Failing]);
}

#[test]
fn report_longer_than_the_sample_is_discarded() {
    let mut server = Fixture::new();
    let mut report = server.healthy_report();
    report.targets.push(HEALTHY);
    assert_eq!(server.reports.record(&server.fleet, report, at(0)), Err(DiscardReason::Absurd));
}

#[test]
fn only_failures_from_before_an_outage_count_when_the_region_returns() {
    let mut server = Fixture::after_outage();
    let report = server.planned(100_000);
    assert_eq!(report.targets[..SWEPT], [Failing, Unseen, Unseen]);
    assert_eq!((report.cause(0), report.cause(1)), (Some(ProbeFailure::Refused), None));

    server.stream = 2;
    server.sweep(100_500, true, &[(0, Failing), (1, Failing), (2, HEALTHY)]);
    assert_eq!(server.planned(100_500).targets[..SWEPT], [Failing, Unseen, HEALTHY]);
}

#[test]
fn failure_counts_again_after_a_round_of_rechecks_in_which_none_ended() {
    let mut server = Fixture::after_outage();
    // The sweep is left one probe a second, so it needs 12 s for three rechecks, and 8 s for two.
    server.fleet.probing.budget = Some(1);
    assert!(server.follow(111_000, Health::Healthy, 100_000).is_empty());
    server.sweep(111_000, false, &[(1, HEALTHY)]);
    assert!(server.follow(118_000, Health::Healthy, 100_000).is_empty());
    assert_eq!(server.follow(200_000, Health::Healthy, 100_000), [EndpointIx(2)]);
    assert_eq!(server.planned(200_000).targets[..SWEPT], [Failing, HEALTHY, Failing]);
}

#[test]
fn withheld_failure_of_a_suspect_counts_only_if_it_outlasts_new_probes() {
    let mut server = Fixture::after_outage();
    // A round of rechecks then takes longer than this test.
    server.fleet.probing.budget = Some(1);
    server.request(100_000, &[1, 2]);
    assert!(server.follow(101_000, Health::Healthy, 100_000).is_empty());
    assert_eq!(server.planned(101_000).targets[..SWEPT], [Failing, Unseen, Unseen]);

    server.sweep(101_500, false, &[(1, HEALTHY)]);
    server.request(106_000, &[2]);
    assert_eq!(server.follow(107_000, Health::Healthy, 100_000), [EndpointIx(2)]);
    assert_eq!(server.planned(107_000).targets[..SWEPT], [Failing, HEALTHY, Failing]);
}

#[test]
fn request_is_forgotten_in_another_outage_and_with_a_new_stream() {
    let mut server = Fixture::after_outage();
    server.fleet.probing.budget = Some(1);
    server.request(100_000, &[1]);
    server.follow(101_000, Health::Down, 101_000);
    assert!(server.follow(110_000, Health::Healthy, 110_000).is_empty());

    server.request(110_000, &[1]);
    server.stream = 2;
    server.sweep(111_000, true, &[(0, Failing), (1, Failing), (2, Failing)]);
    assert!(server.follow(117_000, Health::Healthy, 110_000).is_empty());
}

#[test]
fn withheld_failures_follow_their_endpoints_into_a_new_revision() {
    let mut server = Fixture::after_outage();
    let old = server.fleet.clone();
    server.fleet.revision = Revision([7; 32]);
    server.fleet.endpoints.swap(0, 2);
    server.reports.reindex(Some(&old), &server.fleet);
    assert_eq!(server.planned(100_000).targets[..SWEPT], [Unseen, Unseen, Failing]);
}
