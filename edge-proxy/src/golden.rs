//! Golden bytes of the edge's own formats: the state on disk, and the load report with its latency metric. After an
//! intended change, run `UPDATE_GOLDEN=1 cargo test -p edge-proxy golden`, and bump the format version if older
//! components could not read it.

use crate::lkg::{self, SavedResource, SavedState};
use crate::metrics::Metrics;
use crate::shared::Shared;
use bytes::Bytes;
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsResponse;
use prost::Message;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidegate_xds::client::{LoadReportState, LoadSource, NodeIdentity};
use tidegate_xds::message;

/// Asserts that `actual` equals the golden `file`, and returns its bytes.
fn golden(file: &str, actual: &[u8]) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(file);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, actual).unwrap();
    }
    let expected = std::fs::read(&path).unwrap();
    assert_eq!(Bytes::copy_from_slice(actual), Bytes::copy_from_slice(&expected), "{file}");
    expected
}

/// An upgraded edge must start from an older state file while all servers are down.
#[test]
fn saved_state_matches_golden_bytes() {
    let resource = |type_url: &str, name: &str, version: &str, value: &'static [u8]| SavedResource {
        type_url: type_url.to_owned(),
        name: name.to_owned(),
        version: version.to_owned(),
        value: Bytes::from_static(value),
    };
    let saved = SavedState {
        group: "edge-de".to_owned(),
        wall_ms: 1_790_000_000_000,
        generation: Some(7),
        server: "gate-1".to_owned(),
        resources: vec![
            resource("type.googleapis.com/envoy.config.cluster.v3.Cluster", "payroll/eu", "12", &[0, 255, 10, 13]),
            resource("type.googleapis.com/envoy.config.route.v3.RouteConfiguration", "public", "", b""),
        ],
    };
    let bare = SavedState { generation: None, server: String::new(), resources: Vec::new(), ..saved.clone() };
    for (file, saved) in [("last-known-good", saved), ("last-known-good-bare", bare)] {
        let folder = tempfile::tempdir().unwrap();
        lkg::store(folder.path(), &saved).unwrap();
        let path = folder.path().join("last-known-good");
        let expected = golden(file, &std::fs::read(&path).unwrap());
        std::fs::write(&path, expected).unwrap();
        assert_eq!(lkg::load(folder.path(), "edge-de").unwrap(), Some(saved), "{file}");
    }
}

/// The server tests in `tidegate-xds` read the same files. A server that does not request endpoints gets the format
/// from before per-endpoint reports.
#[test]
fn load_report_matches_golden_bytes() {
    let shared = Shared::new(Arc::new(Metrics::new().unwrap()));
    let locality = shared.metrics.loads.locality("payroll/eu", "aws/eu-central-1", "a");
    let host = locality.host("192.0.2.7:8080".parse().unwrap());
    for end in [Some(true), Some(true), Some(false), None] {
        locality.begin(&host);
        locality.end(&host, end);
    }
    locality.begin(&host);
    locality.answered(20);
    locality.answered(410);
    // A second reading would leave the endpoint out as idle.
    let totals = shared.totals();
    for (file, report_endpoint_granularity) in [("load-report", false), ("load-report-endpoints", true)] {
        let mut reporter = LoadReportState::new(NodeIdentity::default());
        let settings = message!(LoadStatsResponse { send_all_clusters: true, report_endpoint_granularity });
        reporter.on_response(settings);
        let report = reporter.report(totals.clone(), Duration::from_millis(1_250));
        golden(file, &report.encode_to_vec());
    }
}
