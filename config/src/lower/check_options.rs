//! A health check's own port, headers and expected statuses.

use super::text::port;
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, HeaderSpec, HealthCheckSpec};
use tidegate_domain::{CheckOptions, Header, UserPath};

const HEADERS_KEY: &str = "spec.healthCheck.http.httpHeaders";
const STATUSES_KEY: &str = "spec.healthCheck.http.expectedStatuses";

pub(super) fn lower(spec: &HealthCheckSpec, src: &Src, sink: &mut Sink) -> CheckOptions {
    let mut options = CheckOptions::default();
    if let Some(tcp) = &spec.tcp {
        options.port = own_port(tcp.value.port.as_ref(), "tcp", src, sink);
    }
    if let Some(grpc) = &spec.grpc {
        options.port = own_port(grpc.value.port.as_ref(), "grpc", src, sink);
    }
    if let Some(At { value: http, .. }) = &spec.http {
        options.port = own_port(http.port.as_ref(), "http", src, sink);
        options.headers = headers(&http.http_headers, src, sink);
        if let Some(listed) = &http.expected_statuses {
            options.expected_statuses = statuses(listed, src, sink);
        }
    }
    options
}

fn own_port(stated: Option<&At<u16>>, kind: &str, src: &Src, sink: &mut Sink) -> Option<u16> {
    Some(port(stated?, src, &format!("spec.healthCheck.{kind}.port"), sink))
}

fn headers(specs: &[HeaderSpec], src: &Src, sink: &mut Sink) -> Vec<Header> {
    if let Some(excess) = specs.get(CheckOptions::HEADERS_MAX) {
        let hint = format!("list at most {}", CheckOptions::HEADERS_MAX);
        sink.error(src, excess.name.line, HEADERS_KEY, "there are too many headers", &hint);
    }
    let mut headers: Vec<Header> = Vec::new();
    for (i, spec) in specs.iter().enumerate() {
        let name = spec.name.value.to_ascii_lowercase();
        let name_key = format!("{HEADERS_KEY}[{i}].name");
        if !CheckOptions::is_header_name(&name) {
            let what = format!("a probe cannot add the header `{}`", spec.name.value);
            let hint = "write a valid header name that a probe does not send by itself; set the host with `host`";
            sink.error(src, spec.name.line, &name_key, what, hint);
        } else if headers.iter().any(|earlier| earlier.name == name) {
            sink.error(src, spec.name.line, &name_key, format!("`{name}` is listed twice"), "remove one of them");
        }
        if !UserPath::is_header_value(&spec.value.value) {
            let hint = "write 1 to 1,024 visible ASCII characters, with spaces only between them";
            sink.error(src, spec.value.line, &format!("{HEADERS_KEY}[{i}].value"), "the value cannot be sent", hint);
        }
        headers.push(Header { name, value: spec.value.value.clone() });
    }
    headers
}

fn statuses(listed: &At<Vec<At<u16>>>, src: &Src, sink: &mut Sink) -> Vec<u16> {
    if listed.value.is_empty() {
        sink.error(src, listed.line, STATUSES_KEY, "no probe could pass", "list a status, or omit the key");
    }
    for status in listed.value.iter().filter(|status| !CheckOptions::STATUSES.contains(&status.value)) {
        let what = format!("{} is not a final HTTP status", status.value);
        sink.error(src, status.line, STATUSES_KEY, what, "list statuses from 200 to 599");
    }
    let mut codes: Vec<u16> = listed.value.iter().map(|status| status.value).collect();
    codes.sort_unstable();
    codes.dedup();
    codes
}
