//! Writes a response to an HTTP/1 client within a time limit.
//!
//! Pingora's own write timeout covers neither a response's head nor the final flush. A client that pipelines requests
//! and reads nothing would therefore hold a request open for ever.

use pingora::prelude::tokio_timeout;
use pingora::protocols::http::HttpTask;
use pingora::protocols::http::v1::server::HttpSession;
use pingora::{ErrorType, OrErr, Result};
use std::time::Duration;

/// Writes one part of a response.
pub(super) async fn task(session: &mut HttpSession, task: HttpTask) -> Result<()> {
    match task {
        HttpTask::Header(head, false) => session.write_response_header(head).await,
        HttpTask::Body(Some(data), end) => body(session, &data, end).await,
        other => session.response_duplex_vec(vec![other]).await.map(drop),
    }
}

/// Writes a part of the body. `end` means that it is the last.
pub(super) async fn body(session: &mut HttpSession, data: &[u8], end: bool) -> Result<()> {
    // An empty chunk would end the body.
    if !data.is_empty() {
        session.write_body(data).await?;
    }
    if end {
        session.finish_body().await?;
    }
    Ok(())
}

/// Fails if `write` takes longer than `limit`. Only a write that has to wait gets a timer.
pub(super) async fn within(limit: Option<Duration>, write: impl Future<Output = Result<()>>) -> Result<()> {
    let Some(limit) = limit else { return write.await };
    let in_time = tokio_timeout(limit, write).await;
    in_time.or_err(ErrorType::WriteTimedout, "the client stopped reading")?
}

#[cfg(test)]
mod tests {
    use super::*;
    use pingora::http::ResponseHeader;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn head_that_the_client_does_not_read_ends_at_the_limit() {
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let mut session = HttpSession::new(Box::new(server));
        session.read_request().await.unwrap();
        let mut head = ResponseHeader::build(204, None).unwrap();
        head.insert_header("x-padding", "x".repeat(100)).unwrap();

        let write = task(&mut session, HttpTask::Header(Box::new(head), true));
        let error = within(Some(Duration::from_millis(10)), write).await.unwrap_err();
        assert_eq!(error.etype, ErrorType::WriteTimedout);
    }
}
