//! Values of the access log's `reason` for requests and sessions that failed. A refusal is logged with the value of
//! [`crate::refusal::HEADER`] instead.

/// No backend took the connection.
pub const CONNECT_FAILED: &str = "connect-failed";
/// The backend closed or reset its connection before the end of its response.
pub const BACKEND_RESET: &str = "backend-reset";
/// The client closed or reset its connection before the end of the response.
pub const CLIENT_RESET: &str = "client-reset";
/// The route's timeout or its per-try timeout expired.
pub const TIMEOUT: &str = "timeout";
/// Nothing was sent for too long, or the request's headers did not arrive in time.
pub const IDLE_TIMEOUT: &str = "idle-timeout";
/// The proxy ended it: for a shutdown, a changed listener, or a region that is no longer permitted.
pub const DRAINED: &str = "drained";
/// The proxy closed a silent stream, because its endpoint is down.
pub const ENDPOINT_DOWN: &str = "endpoint-down";
/// The request is not valid HTTP, or its headers exceed a limit.
pub const MALFORMED: &str = "malformed";
