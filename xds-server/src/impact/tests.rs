//! Tests of the counts from each kind of proxy, and of what survives a restart.

use super::archive::ChartArchive;
use super::envoy_stats::EnvoyStats;
use super::{ImpactTracker, Period, Selection};
use crate::cluster::RemoteRequests;
use crate::runtime::lock;
use crate::service_history::ServiceHistory;
use anyhow::Result;
use prost::Message;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use tidegate_api::{Impact, RequestFigures, ServiceSample, UnhealthySubject};
use tidegate_controller::{ClassLoad, Now, RegionLoad};
use tidegate_domain::{Fleet, Millis, Mono, UpstreamProtocol, Wall};
use tidegate_proto::otlp::ExportMetricsServiceRequest;
use tidegate_proto::otlp::metrics_service_server::MetricsService;
use tidegate_proto::requests::{FEATURE_METADATA, FEATURE_STATISTICS, METADATA_KEY};
use tidegate_proto::v1::RequestRow;
use tidegate_xds::server::PeerInfo;

const REGION: &str = "aws/eu-central-1";

fn at(seconds: u64) -> Now {
    let elapsed = Millis(seconds * 1_000);
    Now { mono: Mono(0) + Millis(1_000_000) + elapsed, wall: Wall(1_800_000_000_000) + elapsed }
}

fn fleet() -> Result<Arc<Fleet>> {
    Ok(crate::tests::example()?.fleet.into())
}

/// The load report for 20 requests that succeeded after 34 failed tries.
fn retried_load(class: &str) -> Vec<ClassLoad> {
    let region = RegionLoad {
        region: REGION.to_owned(),
        issued: 54,
        errors: 34,
        open: 0,
        timed: 0,
        took: Millis(0),
        successful: Some(20),
        judgement: None,
    };
    vec![ClassLoad { class: class.to_owned(), interval: Millis(1_000), dropped: 0, regions: vec![region] }]
}

fn record_text(tracker: &ImpactTracker, text: &str) {
    tracker.record_metadata("edge", &BTreeMap::from([(METADATA_KEY.to_owned(), text.to_owned())]));
}

fn report(tracker: &ImpactTracker, now: Now) -> Result<Impact> {
    tracker.advance(&*fleet()?, Vec::new(), now);
    Ok(tracker.report(Period::Minute, Selection::BUSY, now.mono))
}

/// Requests, failures and tries.
fn numbers(figures: RequestFigures) -> [u64; 3] {
    [figures.requests, figures.failed, figures.tries]
}

#[test]
fn edge_requests_count_once_and_include_those_that_no_endpoint_took() -> Result<()> {
    let tracker = ImpactTracker::new(at(0));
    tracker.record_tries(&[FEATURE_METADATA.to_owned()], &retried_load("payroll/eu"));
    record_text(
        &tracker,
        &format!("payroll/eu\t{REGION}\t20\t0\t20\t240\t0\t0\t0\t0\t0\tlater\npayroll/open\t\t5\t5\t0\t0\t0\t0\n"),
    );
    record_text(&tracker, "gone/all\t\t9\t9\t0\t0\t0\t0\npayroll/eu\tno/where\tmany\n");
    let impact = report(&tracker, at(1))?;
    assert_eq!(numbers(impact.fleet), [25, 5, 0]);
    assert_eq!(impact.fleet.success_bps, Some(8_000));
    assert_eq!(impact.fleet.mean_latency_ms, Some(12));
    assert_eq!(impact.classes[0].name, "payroll/open");
    assert!(impact.classes[0].is_outage());
    assert_eq!(numbers(impact.regions[0].figures), [20, 0, 0]);
    assert_eq!(tracker.failing_services(at(1).mono).len(), 1);

    assert!(tracker.failing_services(at(20).mono).is_empty());
    assert_eq!(tracker.services_with_errors(at(20).mono).len(), 1);
    assert_eq!(report(&tracker, at(20))?.fleet.requests, 25);
    assert_eq!(report(&tracker, at(61))?.fleet.success_bps, None);
    Ok(())
}

#[test]
fn tries_are_marked_and_reach_other_servers() -> Result<()> {
    let tracker = ImpactTracker::new(at(0));
    tracker.record_tries(&[], &retried_load("payroll/eu"));
    let rows = tracker.advance(&*fleet()?, Vec::new(), at(1)).own_rows;
    let other = ImpactTracker::new(at(0));
    let relayed = other.advance(&*fleet()?, vec![RemoteRequests { at: at(1).mono, rows }], at(2));
    assert!(relayed.own_rows.is_empty(), "a server must not send counts back");
    assert_eq!(numbers(other.fleet_now(at(2).mono)), [54, 34, 54]);
    Ok(())
}

/// Envoy 1.40 sent these bytes for four requests to each cluster. Those to `payroll/eu` succeeded, some on a retry, and
/// `payroll/open` had no endpoints.
#[tokio::test]
async fn envoy_statistics_replace_its_tries_except_in_regions() -> Result<()> {
    let export = ExportMetricsServiceRequest::decode(&include_bytes!("../../golden/envoy-export")[..])?;
    let tracker = Arc::new(ImpactTracker::new(at(0)));
    let service = EnvoyStats(Arc::clone(&tracker));
    tracker.record_tries(&[FEATURE_STATISTICS.to_owned()], &retried_load("payroll/eu"));
    assert_eq!(numbers(report(&tracker, at(1))?.fleet), [0, 0, 0], "the statistics are not due yet");
    assert_eq!(numbers(report(&tracker, at(12))?.fleet), [54, 34, 54], "they are overdue");

    let mut from_prober = tonic::Request::new(export.clone());
    from_prober.extensions_mut().insert(PeerInfo { address: None, identity: Some("prober/aws-1".to_owned()) });
    assert!(service.export(from_prober).await.is_err());
    service.export(tonic::Request::new(export)).await?;
    let impact = report(&tracker, at(13))?;
    assert_eq!(numbers(impact.fleet), [8, 4, 0]);
    assert_eq!(impact.fleet.mean_latency_ms, None, "the service has a route for streams");
    assert_eq!(numbers(impact.regions[0].figures), [54, 34, 54]);
    Ok(())
}

#[test]
fn grpc_errors_that_only_envoys_tries_show_make_a_service_fail() -> Result<()> {
    let figures = |protocol: UpstreamProtocol, failed_responses: u64| -> Result<RequestFigures> {
        let mut fleet = Fleet::clone(&*fleet()?);
        for service in &mut fleet.services {
            service.upstream.protocol = Some(protocol);
        }
        let tracker = ImpactTracker::new(at(0));
        tracker.record_tries(&[FEATURE_STATISTICS.to_owned()], &retried_load("payroll/eu"));
        let class = "payroll/eu".to_owned();
        let exported = RequestRow { class, requests: 54, failed: failed_responses, ..RequestRow::default() };
        tracker.record_statistics("edge", vec![exported]);
        tracker.advance(&fleet, Vec::new(), at(1));
        let failing = tracker.failing_services(at(1).mono);
        Ok(failing.first().map(|line| line.figures).unwrap_or_default())
    };
    assert_eq!(numbers(figures(UpstreamProtocol::Http2, 0)?), [54, 34, 54]);
    assert_eq!(numbers(figures(UpstreamProtocol::Http2, 50)?), [54, 50, 0], "tries lack Envoy's own 503");
    assert_eq!(numbers(figures(UpstreamProtocol::Http1, 0)?), [0, 0, 0], "gRPC needs HTTP/2");
    Ok(())
}

struct Server {
    tracker: Arc<ImpactTracker>,
    shares: Arc<ServiceHistory>,
    archive: ChartArchive,
}

impl Server {
    fn start(home: &Path, now: Now) -> Self {
        let tracker = Arc::new(ImpactTracker::new(now));
        let shares = Arc::new(ServiceHistory::default());
        let archive = ChartArchive::new(&home.join("charts"), "one", Arc::clone(&tracker), Arc::clone(&shares));
        archive.restore();
        Self { tracker, shares, archive }
    }

    /// Records one point and one sample, and saves them.
    fn save_traffic(&mut self, seconds: u64) -> Result<()> {
        let now = at(seconds);
        record_text(&self.tracker, "payroll/eu\t\t7\t7\t0\t0\t0\t0\n");
        let points = self.tracker.advance(&*fleet()?, Vec::new(), now).points;
        let pods = vec![tidegate_api::RegionPods { region: REGION.to_owned(), ready: seconds as u32, wanted: 1 }];
        self.shares.record(vec![("payroll".to_owned(), ServiceSample { at_ms: now.wall.0, shares: Vec::new(), pods })]);
        self.archive.save(points, &[], now);
        Ok(())
    }

    fn aws_down_ms(&self, for_ms: u64, now: Now) -> u64 {
        lock(&self.tracker.earlier_outages).duration_ms("provider aws", "down", for_ms, now.wall)
    }
}

#[test]
fn charts_survive_restarts_and_a_torn_line() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut first = Server::start(home.path(), at(0));
    first.save_traffic(10)?;
    first.save_traffic(20)?;
    let mut file = std::fs::File::options().append(true).open(home.path().join("charts/one.jsonl"))?;
    file.write_all(b"{\"requests\":{\"serv\xff")?;

    let mut second = Server::start(home.path(), at(30));
    assert_eq!(second.tracker.history(Some("payroll")), first.tracker.history(Some("payroll")));
    assert_eq!(second.shares.of("payroll"), first.shares.of("payroll"));
    second.save_traffic(40)?;

    let third = Server::start(home.path(), at(50));
    assert_eq!(third.tracker.history(None).len(), 3);
    assert_eq!(third.shares.of("payroll").len(), 3);
    Ok(())
}

#[test]
fn unwritable_charts_are_reported_until_their_directories_can_be_created() -> Result<()> {
    let home = tempfile::tempdir()?;
    let obstacle = home.path().join("data");
    std::fs::write(&obstacle, "")?;
    let mut server = Server::start(&obstacle.join("tidegate"), at(0));
    server.save_traffic(10)?;
    assert!(server.tracker.check().is_some_and(|condition| condition.evidence.contains("one.jsonl")));

    std::fs::remove_file(&obstacle)?;
    server.archive.save(Vec::new(), &[], at(400));
    assert!(server.tracker.check().is_none());
    assert!(obstacle.join("tidegate/charts/one.jsonl").exists());
    Ok(())
}

#[test]
fn outage_keeps_its_start_across_a_short_restart() -> Result<()> {
    let home = tempfile::tempdir()?;
    let down = UnhealthySubject {
        what: "provider aws".to_owned(),
        health: "down".to_owned(),
        for_ms: 150_000,
        ..UnhealthySubject::default()
    };
    Server::start(home.path(), at(0)).archive.save(Vec::new(), &[down], at(200));

    // This process ends before its verdict returns.
    Server::start(home.path(), at(202)).archive.save(Vec::new(), &[], at(203));
    let mut restarted = Server::start(home.path(), at(203));
    assert_eq!(restarted.aws_down_ms(27_000, at(230)), 180_000);
    assert_eq!(restarted.aws_down_ms(27_000, at(400)), 27_000, "a later outage is a new one");
    assert_eq!(Server::start(home.path(), at(2_000)).aws_down_ms(5_000, at(2_010)), 5_000, "the record is too old");

    restarted.archive.save(Vec::new(), &[], at(300));
    assert_eq!(Server::start(home.path(), at(301)).aws_down_ms(5_000, at(310)), 5_000, "it had recovered");
    Ok(())
}
