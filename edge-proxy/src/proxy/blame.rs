//! Decides whether a backend is to blame for a response that began, and then ended early.
//!
//! A timeout also ends a long download, and clients leave for reasons of their own. So only a closed connection or a
//! long silence counts against the backend.

use super::exchange::Stop;
use crate::model::Forward;
use crate::retry::Failure;
use http::header;
use pingora::http::ResponseHeader;
use std::time::Duration;

/// A backend that was silent for less than this was still sending.
const SENDING_GAP_MAX: Duration = Duration::from_millis(500);
/// One that was silent for this long has hung. Many clients give up long before the route's timeout.
const HUNG_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    Backend,
    /// The backend was working.
    Other,
    /// The backend may have paused or hung.
    Unknown,
}

impl Blame {
    /// `silence` is how long the backend had sent nothing. `silence_max` is `None` if it may pause for any time.
    pub(super) fn of(stop: Stop, silence: Duration, silence_max: Option<Duration>) -> Self {
        if matches!(stop, Stop::EndpointDown | Stop::Backend(Failure::Connect | Failure::Reset)) {
            return Self::Backend;
        }
        match silence_max {
            Some(limit) if silence >= limit => Self::Backend,
            Some(_) if silence >= SENDING_GAP_MAX => Self::Unknown,
            Some(_) | None => Self::Other,
        }
    }
}

/// Whether a response may stay open for days. Its endpoint is then judged by its start, and its duration is no latency.
pub(super) fn is_stream(route: &Forward, is_message_stream: bool) -> bool {
    route.is_for_streams() || (is_message_stream && route.timeout.is_none())
}

/// The silence after which a response on this route has hung. `None` if the route lets responses take any time.
pub(super) fn silence_max(route: &Forward) -> Option<Duration> {
    let limit = HUNG_AFTER.min(route.timeout? / 2);
    Some(route.idle_timeout.map_or(limit, |idle_timeout| idle_timeout.min(limit)))
}

/// Whether the response is a stream of events or messages, in which a pause of any length is normal.
pub(super) fn is_message_stream(head: &ResponseHeader) -> bool {
    let Some(content_type) = head.headers.get(header::CONTENT_TYPE) else { return false };
    let content_type = content_type.as_bytes();
    let starts_with =
        |name: &[u8]| content_type.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
    starts_with(b"text/event-stream") || starts_with(b"application/grpc")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_decides_whether_the_client_or_a_timeout_ended_the_response() {
        let limit = Some(Duration::from_secs(8));
        for stop in [Stop::Client, Stop::Deadline, Stop::Idle] {
            assert_eq!(Blame::of(stop, Duration::from_millis(20), limit), Blame::Other);
            assert_eq!(Blame::of(stop, Duration::from_secs(2), limit), Blame::Unknown);
            assert_eq!(Blame::of(stop, Duration::from_secs(8), limit), Blame::Backend);
            assert_eq!(Blame::of(stop, Duration::from_secs(600), None), Blame::Other);
        }
        assert_eq!(Blame::of(Stop::Backend(Failure::Reset), Duration::ZERO, None), Blame::Backend);
    }
}
