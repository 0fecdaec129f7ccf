//! Envoy's access log, with the fields and words that `edge-proxy` writes.
//!
//! Envoy describes an outcome in its own terms, so CEL expressions translate them. An expression that reads a missing
//! attribute gives null. Released versions of `edge-proxy` accept only one logger without a filter.

use envoy_types::pb::envoy::config::accesslog::v3::{AccessLog, access_log};
use serde_json::{Value, json};
use tidegate_proto::extensions::ACCESS_LOG_TYPE;
use tidegate_proto::{reason, refusal};
use tidegate_xds::message;
use tidegate_xds::typed_struct;

/// The first URI of the client's certificate, or else its first DNS name.
const CLIENT_IDENTITY: &str = "%TYPED_CEL(has(connection.uri_san_peer_certificate) \
    ? connection.uri_san_peer_certificate : connection.dns_san_peer_certificate)%";

/// Patterns for the start of Envoy's response code details, and their reasons. The first that matches applies.
const HTTP_FAILURES: [(&str, &str); 13] = [
    ("upstream_reset.*overflow", "overflow"),
    ("upstream_reset.*connection_(failure|timeout)", reason::CONNECT_FAILED),
    ("upstream_reset", reason::BACKEND_RESET),
    ("response_timeout|upstream_per_try_timeout", reason::TIMEOUT),
    ("stream_idle_timeout|request_header_timeout", reason::IDLE_TIMEOUT),
    ("downstream_remote_disconnect|http2.remote_re", reason::CLIENT_RESET),
    ("downstream_local_disconnect", reason::DRAINED),
    ("http[12][.]|path_normalization|missing_|invalid_", reason::MALFORMED),
    ("no_healthy_upstream|cluster_not_found", "no-place"),
    ("route_not_found", "no-route"),
    ("request_payload_too_large", "too-large"),
    ("upgrade_failed", "upgrade"),
    ("jwt_authn_access_denied", "token"),
];

/// Bits of Envoy's response flags, and their reasons for a TCP session. The first that is set applies.
const TCP_FAILURES: [(u32, &str); 5] = [
    (0x2, "no-place"),              // UH
    (0x80, "overflow"),             // UO
    (0x200_0000, "no-place"),       // NC
    (0x20, reason::CONNECT_FAILED), // UF
    (0x10, reason::BACKEND_RESET),  // UR
];

/// One line of JSON for each request.
pub(crate) fn http(path: &str, listener: &str) -> AccessLog {
    let mut format = common_fields(listener, "%METADATA(ROUTE:tidegate:class)%", &http_reason());
    let fields = [
        ("method", "%REQ(:METHOD)%"),
        ("host", "%REQ(:AUTHORITY)%"),
        // The query may hold a token or personal data.
        ("path", "%PATH(NQ:PATH)%"),
        ("status", "%RESPONSE_CODE%"),
        ("grpc_status", "%GRPC_STATUS_NUMBER%"),
        ("request_id", "%REQ(X-REQUEST-ID)%"),
        ("traceparent", "%REQ(TRACEPARENT)%"),
    ];
    for (key, value) in fields {
        format[key] = value.into();
    }
    file_log(path, &format)
}

/// One line of JSON for each session of a TCP service.
pub(crate) fn tcp(path: &str, listener: &str, class: &str) -> AccessLog {
    // CEL has no bit operators.
    let cases = TCP_FAILURES.map(|(bit, reason)| format!("response.flags / {bit} % 2 == 1 ? '{reason}' : "));
    file_log(path, &common_fields(listener, class, &format!("{}null", cases.concat())))
}

/// The expression for a request's reason. It is Envoy's own detail if there is no word for that.
fn http_reason() -> String {
    let details = "response.code_details";
    let header = refusal::HEADER;
    // Envoy reports the end of every WebSocket as a reset of the side that closed it.
    let is_closed_websocket =
        format!("has(response.code) && response.code == 101 && {details} != 'stream_idle_timeout'");
    let went_well = format!("{details} == 'via_upstream' || {is_closed_websocket} ? null : ");
    // A backend may send the header too, so it counts only if Envoy made the response.
    let is_refusal = format!("'{header}' in response.headers && !has(upstream.address)");
    let refused = format!("has(response.headers) && {is_refusal} ? response.headers['{header}'] : ");
    let failed = HTTP_FAILURES.map(|(pattern, reason)| format!("{details}.matches('^({pattern})') ? '{reason}' : "));
    let answered = format!("{details} in ['direct_response', 'cors_response'] ? null : ");
    format!("{went_well}{refused}{answered}{}{details}", failed.concat())
}

fn common_fields(listener: &str, class: &str, reason: &str) -> Value {
    json!({
        "time": "%START_TIME(%Y-%m-%dT%H:%M:%S.%3fZ)%",
        "listener": listener,
        "client": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
        "client_identity": CLIENT_IDENTITY,
        "class": class,
        "region": "%UPSTREAM_METADATA(tidegate:region)%",
        "country": "%UPSTREAM_METADATA(tidegate:jurisdiction)%",
        "endpoint": "%UPSTREAM_REMOTE_ADDRESS%",
        "duration_ms": "%DURATION%",
        "bytes_received": "%BYTES_RECEIVED%",
        "bytes_sent": "%BYTES_SENT%",
        "reason": format!("%TYPED_CEL({reason})%"),
    })
}

fn file_log(path: &str, format: &Value) -> AccessLog {
    let config = json!({ "path": path, "log_format": { "json_format": format } });
    let config_type = Some(access_log::ConfigType::TypedConfig(typed_struct::encode(ACCESS_LOG_TYPE, &config)));
    message!(AccessLog { name: "envoy.access_loggers.file".to_owned(), config_type, filter: None })
}
