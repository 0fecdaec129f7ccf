//! The part of Envoy's bootstrap that sends the servers what clients saw.
//!
//! Envoy's load reports count each retry as a request, and omit requests to a cluster without healthy hosts. A few
//! statistics of each cluster count every request once, by its final response. Envoy's metrics service would send all
//! statistics of all clusters at every flush. Its OpenTelemetry sink can drop the others, so that one is used.

use serde_json::{Value, json};

/// Name of the cluster through which the statistics reach the servers. It is not the ADS cluster, because a server
/// that refuses them would be ejected from that cluster.
pub const STATS_CLUSTER: &str = "tidegate_stats";
/// The last part of the name of a cluster's counter of finished requests.
pub const COMPLETED: &str = "upstream_rq_completed";
/// The same for those that ended with a status of 500 or more, including Envoy's own.
pub const FAILED: &str = "upstream_rq_5xx";
/// The same for those that ended with a 3xx status, and with a 4xx status.
pub const REDIRECTS: &str = "upstream_rq_3xx";
pub const CLIENT_ERRORS: &str = "upstream_rq_4xx";
/// A listener's counters of these statuses, which also include Envoy's own responses.
pub const LISTENER_REDIRECTS: &str = "downstream_rq_3xx";
pub const LISTENER_CLIENT_ERRORS: &str = "downstream_rq_4xx";
/// The gRPC metadata in which an export names its node.
pub const NODE_HEADER: &str = "tidegate-node";
/// The same for the histogram of milliseconds to the end of a backend's response, with retries.
pub const DURATION: &str = "upstream_rq_time";

/// Envoy's gauges of the listeners that are being replaced. While one is above 0, streams may follow older routes.
pub const CHANGING_LISTENERS: [&str; 3] = [
    "listener_manager.total_listeners_warming",
    "listener_manager.total_listeners_draining",
    "listener_manager.total_filter_chains_draining",
];

const SINK: &str = "type.googleapis.com/envoy.extensions.stat_sinks.open_telemetry.v3.SinkConfig";
const NAME_INPUT: &str = "type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatFullNameMatchInput";

/// Splits the name of a cluster's statistic, such as `cluster.payroll/eu.upstream_rq_5xx`, into cluster and last part.
#[must_use]
pub fn split_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("cluster.")?.rsplit_once('.')
}

/// The last part of the name of a listener's statistic, if that listener routes to classes.
#[must_use]
pub fn listener_statistic(name: &str) -> Option<&str> {
    let (listener, statistic) = name.strip_prefix("http.")?.rsplit_once('.')?;
    if ["admin", "inbound"].contains(&listener) { None } else { Some(statistic) }
}

/// An entry of `stats_sinks`.
pub(crate) fn sink(node_id: &str) -> Value {
    // The clusters of classes have a slash. Their names may have dots, so this also matches statistics such as
    // `cluster.payroll/eu.retry.upstream_rq_5xx`. Servers ignore those, because there is no class `payroll/eu.retry`.
    let of_clusters = format!(r"cluster\..+/.+\.({COMPLETED}|{REDIRECTS}|{CLIENT_ERRORS}|{FAILED}|{DURATION})");
    let of_listeners = format!(r"http\..+\.({LISTENER_REDIRECTS}|{LISTENER_CLIENT_ERRORS})");
    // Envoy limits the size of each regular expression.
    let mut wanted = vec![name_matches(&of_clusters), name_matches(&of_listeners)];
    wanted.extend(CHANGING_LISTENERS.map(name_matches));
    let is_wanted = json!({ "or_matcher": { "predicate": wanted } });
    let drop_others = json!({
        "predicate": { "not_matcher": is_wanted },
        "on_match": { "action": { "name": "drop", "typed_config": { "@type": format!("{SINK}.DropAction") } } },
    });
    json!({
        "name": "envoy.stat_sinks.open_telemetry",
        "typed_config": {
            "@type": SINK,
            "grpc_service": {
                "envoy_grpc": { "cluster_name": STATS_CLUSTER },
                // Envoy reads `%` as the start of a variable.
                "initial_metadata": [{ "key": NODE_HEADER, "value": node_id.replace('%', "%%") }],
                // Only an export that no server has counted is sent again.
                "retry_policy": { "retry_on": "connect-failure,refused-stream", "num_retries": 2 },
            },
            "report_counters_as_deltas": true,
            "report_histograms_as_deltas": true,
            "emit_tags_as_attributes": false,
            "use_tag_extracted_name": false,
            "custom_metric_conversions": { "matcher_list": { "matchers": [drop_others] } },
        },
    })
}

fn name_matches(regex: &str) -> Value {
    json!({ "single_predicate": {
        "input": { "name": "name", "typed_config": { "@type": NAME_INPUT } },
        "value_match": { "safe_regex": { "google_re2": {}, "regex": regex } },
    } })
}
