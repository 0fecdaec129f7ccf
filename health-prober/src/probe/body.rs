//! Reads the rest of a user path's response, because a backend can send 200 and then close or hang.
//!
//! Envoy reports such a request as a success, so in a fleet of Envoys only this probe can show the fault.
//!
//! A body fails only if it demonstrably stops before its end. One that is large, slow or not understood passes, so that a
//! distant prober agrees with a near one.

#[cfg(test)]
mod tests;

use httparse::{EMPTY_HEADER, Response, Status};
use std::io::ErrorKind;
use std::time::Duration;
use tidegate_detector::probe::ProbeResult;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout};

/// A response passes once this many of its bytes have arrived.
const READ_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 128;
const LINE_END: &[u8] = b"\r\n";

/// What the bytes received so far say about the end of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The response has ended, or there is no end that the probe could wait for.
    Done,
    /// The backend owes more bytes.
    Unfinished,
    /// The response declares no length, so it ends when the connection does.
    UntilClose,
}

/// Reads a successful response that begins with `received`. It has hung if nothing arrives for `limit`.
///
/// A body that is still arriving after `limit` passes, so this takes at most twice that time.
pub(super) async fn check<S>(stream: &mut S, received: &mut Vec<u8>, limit: Duration) -> ProbeResult
where
    S: AsyncRead + Unpin,
{
    let deadline = Instant::now() + limit;
    while received.len() < READ_MAX && Instant::now() < deadline {
        let result_if_closed = match progress(received) {
            Progress::Done => break,
            Progress::Unfinished => ProbeResult::Protocol,
            Progress::UntilClose => ProbeResult::Ok,
        };
        match timeout(limit, stream.read_buf(received)).await {
            Err(_) => return ProbeResult::Timeout,
            Ok(Ok(0)) => return result_if_closed,
            // Many TLS servers close without `close_notify`.
            Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => return result_if_closed,
            Ok(Err(_)) => return ProbeResult::Protocol,
            Ok(Ok(_)) => {}
        }
    }
    ProbeResult::Ok
}

/// Follows RFC 9112, section 6.3. `received` begins with the final status line.
pub(crate) fn progress(received: &[u8]) -> Progress {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut response = Response::new(&mut headers);
    let body = match response.parse(received) {
        Ok(Status::Complete(head_length)) => &received[head_length..],
        Ok(Status::Partial) => return Progress::Unfinished,
        Err(_) => return Progress::Done,
    };
    let is_event_stream = header(&response, "content-type").is_some_and(|kind| kind.starts_with("text/event-stream"));
    if response.code == Some(204) || is_event_stream {
        return Progress::Done;
    }
    if let Some(codings) = header(&response, "transfer-encoding") {
        return if codings.ends_with("chunked") { chunked_progress(body) } else { Progress::UntilClose };
    }
    let Some(length) = header(&response, "content-length") else { return Progress::UntilClose };
    match length.parse::<usize>() {
        Ok(length) if body.len() < length => Progress::Unfinished,
        Ok(_) | Err(_) => Progress::Done,
    }
}

/// The last value of a header, in lower case.
fn header(response: &Response<'_, '_>, name: &str) -> Option<String> {
    let found = response.headers.iter().rfind(|header| header.name.eq_ignore_ascii_case(name))?;
    Some(String::from_utf8_lossy(found.value).to_ascii_lowercase())
}

fn chunked_progress(mut body: &[u8]) -> Progress {
    loop {
        let (size_line_length, size) = match httparse::parse_chunk_size(body) {
            Ok(Status::Complete((_, 0))) | Err(_) => return Progress::Done,
            Ok(Status::Complete(chunk)) => chunk,
            Ok(Status::Partial) => return Progress::Unfinished,
        };
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let chunk_length = size.saturating_add(size_line_length + LINE_END.len());
        let Some(rest) = body.get(chunk_length..) else { return Progress::Unfinished };
        body = rest;
    }
}
