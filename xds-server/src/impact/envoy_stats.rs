//! Receives the request statistics that Envoy exports over OTLP. See [`tidegate_translate::request_stats`].
//!
//! An export has the changes since the previous one, and goes to any one server.
//!
//! Envoy reports a gRPC error with HTTP status 200 only among its tries. So while the tries of a class with HTTP/2
//! endpoints are failing, and more of them than of its requests, they replace its figures. The charts lack these
//! errors.

use super::tracker::ImpactTracker;
use std::sync::Arc;
use tidegate_identity::{ComponentRole, expect};
use tidegate_proto::otlp::metrics_service_server::{MetricsService, MetricsServiceServer};
use tidegate_proto::otlp::{AggregationTemporality, ExportMetricsServiceRequest, ExportMetricsServiceResponse, Metric};
use tidegate_proto::v1::RequestRow;
use tidegate_translate::request_stats::{
    CHANGING_LISTENERS, CLIENT_ERRORS, COMPLETED, DURATION, FAILED, LISTENER_CLIENT_ERRORS, LISTENER_REDIRECTS,
    NODE_HEADER, REDIRECTS, listener_statistic, split_name,
};
use tidegate_xds::server::PeerInfo;
use tonic::{Request, Response, Status};

/// Maximum size of an export. A larger one is refused.
const EXPORT_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct EnvoyStats(pub(super) Arc<ImpactTracker>);

pub(crate) fn envoy_stats_service(tracker: Arc<ImpactTracker>) -> MetricsServiceServer<EnvoyStats> {
    MetricsServiceServer::new(EnvoyStats(tracker)).max_decoding_message_size(EXPORT_BYTES_MAX)
}

#[tonic::async_trait]
impl MetricsService for EnvoyStats {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        let proven = request.extensions().get::<PeerInfo>().and_then(|peer| peer.identity.as_deref());
        expect(proven, ComponentRole::Edge, None).map_err(|error| Status::permission_denied(error.to_string()))?;
        let scopes = request.get_ref().resource_metrics.iter().flat_map(|resource| &resource.scope_metrics);
        let node = request
            .metadata()
            .get(NODE_HEADER)
            .and_then(|id| std::str::from_utf8(id.as_bytes()).ok())
            .unwrap_or_default();
        let metrics = scopes.flat_map(|scope| &scope.metrics);
        if let Some(count) = metrics.clone().filter_map(changing_listeners).reduce(u64::saturating_add) {
            self.0.record_changing_listeners(node, count);
        }
        self.0.record_statistics(node, metrics.filter_map(row).collect());
        Ok(Response::new(ExportMetricsServiceResponse {}))
    }
}

/// The counts in one statistic. A listener's have no class. `None` for any other statistic, and for a running total.
fn row(metric: &Metric) -> Option<RequestRow> {
    let (class, statistic) = split_name(&metric.name).or_else(|| Some(("", listener_statistic(&metric.name)?)))?;
    let mut row = RequestRow { class: class.to_owned(), ..RequestRow::default() };
    match statistic {
        COMPLETED => row.requests = counter(metric)?,
        FAILED => row.failed = counter(metric)?,
        REDIRECTS | LISTENER_REDIRECTS => row.redirects = counter(metric)?,
        CLIENT_ERRORS | LISTENER_CLIENT_ERRORS => row.client_errors = counter(metric)?,
        DURATION => {
            let histogram = metric.histogram.as_ref().filter(|found| is_delta(found.aggregation_temporality))?;
            let point = histogram.data_points.first()?;
            row.timed = point.count;
            // The cast saturates.
            row.took_ms = point.sum.round() as u64;
        }
        _ => return None,
    }
    Some(row)
}

fn changing_listeners(metric: &Metric) -> Option<u64> {
    if !CHANGING_LISTENERS.contains(&metric.name.as_str()) {
        return None;
    }
    u64::try_from(metric.gauge.as_ref()?.data_points.first()?.as_int).ok()
}

fn counter(metric: &Metric) -> Option<u64> {
    let sum = metric.sum.as_ref().filter(|found| is_delta(found.aggregation_temporality))?;
    u64::try_from(sum.data_points.first()?.as_int).ok()
}

fn is_delta(temporality: i32) -> bool {
    temporality == AggregationTemporality::Delta as i32
}
