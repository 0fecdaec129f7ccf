//! Records a finished request in the metrics and in the access log.

use super::{Client, Ending, RequestContext};
use crate::access_log::{Destination, Entry, HttpFields};
use crate::model::Action;
use http::{HeaderMap, HeaderName, header};
use pingora::http::RequestHeader;
use pingora::protocols::http::ServerSession;

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

impl Client {
    pub(super) fn count(&self, session: &ServerSession, action: Option<&Action>, context: &RequestContext<'_>) {
        // A withdrawn edge answers its health URL with 503, which must not look like failing traffic.
        let is_health_check = matches!(action, Some(Action::Direct(response)) if response.refusal().is_none());
        // The answer to a preflight looks the same, but is traffic.
        if is_health_check && !context.has_cors_policy {
            return;
        }
        let class = action.and_then(Action::class).unwrap_or("-");
        let status = status(session);
        let meters = context.destination.as_ref().map(|to| &to.cluster.localities[to.locality].meters.class);
        let took = context.began.elapsed();
        if let Some(meters) = meters {
            meters.duration.observe(took.as_secs_f64());
        }
        // The edge's own 4xx, as for an upload that its client stalls, says nothing about the endpoint that was tried.
        let is_own_refusal = context.reason.is_some() && status < 500;
        let destination = if is_own_refusal { None } else { context.destination.as_ref() };
        match destination {
            Some(destination) => destination.finished().statuses.add(status),
            None => self.shared.metrics.client_requests.own_statuses.add(status),
        }
        // A request whose client left before any response neither succeeds nor fails, unless it was overdue.
        if (status != 0 || context.is_broken_off) && action.and_then(Action::class).is_some() {
            // The duration of a stream is how long its client stayed, which is not latency.
            let is_timed = matches!(action, Some(Action::Forward(route)) if !route.is_for_streams());
            let latency = context.stream_began.unwrap_or(took);
            let took = if is_timed && status != 0 && context.reason.is_none() { Some(latency) } else { None };
            let is_grpc_failure =
                is_grpc(session.req_header()) && stated_grpc_status(session, context).is_some_and(is_server_fault);
            let is_failed = status >= 500 || is_grpc_failure || context.is_broken_off;
            let last_try = destination.map(Destination::finished);
            self.shared.metrics.client_requests.count(class, last_try, is_failed, took);
        }
        // The destination's meters save a lookup by label.
        match meters {
            Some(meters) if meters.name == class => meters.answered(status),
            Some(_) | None => self.shared.metrics.answered(class, status),
        }
    }

    pub(super) fn log(
        &self,
        session: &ServerSession,
        action: Option<&Action>,
        context: &RequestContext<'_>,
        ending: &Ending,
    ) {
        if context.listener.access_log.is_none() {
            return;
        }
        let head = session.req_header();
        let status = status(session);
        let stated = || stated_grpc_status(session, context);
        let grpc_status = if is_grpc(head) { Some(stated().unwrap_or(implied_grpc_status(status))) } else { None };
        let refusal = match action {
            Some(Action::Direct(response)) => response.refusal(),
            _ => None,
        };
        let cut = match ending {
            Ending::Aborted(reason) => Some(*reason),
            Ending::Complete | Ending::Upgraded(_) => None,
        };
        let entry = Entry {
            reason: refusal.or(context.reason).or(cut),
            bytes_received: session.body_bytes_read() as u64,
            bytes_sent: session.body_bytes_sent() as u64,
            ..self.entry(action, context, HttpFields { head: Some(head), status, grpc_status })
        };
        entry.write(&self.shared.access_logs);
    }

    /// The fields of a request's entry that do not depend on how it ends.
    pub(super) fn entry<'a>(
        &'a self,
        action: Option<&'a Action>,
        context: &'a RequestContext<'_>,
        http: HttpFields<'a>,
    ) -> Entry<'a> {
        Entry {
            listener: context.listener,
            peer: &self.peer,
            began: context.began,
            client: context.client_address,
            class: action.and_then(Action::class),
            destination: context.destination.as_ref(),
            reason: None,
            bytes_received: 0,
            bytes_sent: 0,
            added_headers: Some(&context.request_headers),
            http: Some(http),
        }
    }
}

/// The status that the client got, or 0. A 100 Continue is not the request's response.
fn status(session: &ServerSession) -> u16 {
    session.response_written().map(|head| head.status.as_u16()).filter(|status| *status != 100).unwrap_or(0)
}

pub(super) fn is_grpc(head: &RequestHeader) -> bool {
    let Some(content_type) = head.headers.get(header::CONTENT_TYPE) else { return false };
    matches!(content_type.as_bytes().strip_prefix(b"application/grpc"), Some([] | [b'+' | b';', ..]))
}

pub(super) fn grpc_status(headers: &HeaderMap) -> Option<u32> {
    headers.get(&GRPC_STATUS)?.to_str().ok()?.parse().ok()
}

/// A call that fails at once has its status in the headers, and no trailers.
fn stated_grpc_status(session: &ServerSession, context: &RequestContext<'_>) -> Option<u32> {
    context.grpc_status.or_else(|| grpc_status(&session.response_written()?.headers))
}

/// Whether a gRPC status corresponds to an HTTP status of 500 or more: UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED,
/// INTERNAL, UNAVAILABLE or DATA_LOSS.
fn is_server_fault(grpc_status: u32) -> bool {
    matches!(grpc_status, 2 | 4 | 12..=15)
}

/// The status that a gRPC client derives from a response without `grpc-status`.
fn implied_grpc_status(http_status: u16) -> u32 {
    match http_status {
        400 => 13,             // INTERNAL
        401 => 16,             // UNAUTHENTICATED
        403 => 7,              // PERMISSION_DENIED
        404 => 12,             // UNIMPLEMENTED
        429 | 502..=504 => 14, // UNAVAILABLE
        _ => 2,                // UNKNOWN
    }
}
