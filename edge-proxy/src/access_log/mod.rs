//! Access logs: one line of JSON for each request, WebSocket or TCP session.
//!
//! Envoy's log differs in these cases:
//!
//! - A failure without a `reason` of ours, or a reply from an operator's filter. Envoy: `reason` is Envoy's response
//!   code detail. `edge-proxy`: does not occur.
//! - A refused gRPC call. Envoy: `status` is 200. `edge-proxy`: `status` is the refusal's.
//! - A WebSocket is reset or drained. Envoy: `reason` is null. `edge-proxy`: names the cause.
//! - A TCP session is reset by the client, idle or drained. Envoy: `reason` is null. `edge-proxy`: names the cause.
//! - An HTTP/2 request that cannot be parsed. Envoy: logged. `edge-proxy`: not logged.
//! - A request with a fragment (`#…`). Envoy: `path` includes it. `edge-proxy`: `path` does not.
//! - An address list closes a TCP connection. Envoy: not logged. `edge-proxy`: logged, as is a connection that
//!   `clientLimits.connections` closes.
//! - The disk is too slow, or a pipe's reader stalls. Envoy: buffers lines in memory. A stalled pipe stops the other
//!   logs too. `edge-proxy`: buffers 16 MiB for each log, then drops and counts its lines. Other logs go on.
//! - A full disk cuts a line. Envoy: joins the next line to it. `edge-proxy`: starts the next on a new line.
//! - A change names a log in a missing directory. Envoy: rejects the listener, and keeps the previous one.
//!   `edge-proxy`: the same, also for a pipe without a reader.
//! - The directory is missing when the proxy starts. Envoy: does not open the listener, although `/ready` returns 200.
//!   Create the directory and restart Envoy. `edge-proxy`: serves, and drops and counts lines until the directory
//!   exists.

mod entry;
mod file;
mod writer;

pub(crate) use entry::{Destination, Entry, HttpFields};
pub(crate) use file::open;
pub(crate) use writer::AccessLogs;
