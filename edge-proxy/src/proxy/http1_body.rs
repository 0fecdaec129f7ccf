//! Writes a response body to an HTTP/1 client within a time limit.
//!
//! Pingora's own write timeout reads the clock for every write, and starts a thread that wakes every 10 ms. Here only a
//! write that has to wait gets a timer.

use pingora::prelude::tokio_timeout;
use pingora::protocols::http::v1::server::HttpSession;
use pingora::{ErrorType, OrErr, Result};
use std::time::Duration;

/// Writes a part of the body. `end` means that it is the last.
pub(super) async fn write(session: &mut HttpSession, data: &[u8], end: bool, limit: Option<Duration>) -> Result<()> {
    // An empty chunk would end the body.
    if !data.is_empty() {
        let written = match limit {
            Some(limit) => {
                let in_time = tokio_timeout(limit, session.write_body(data)).await;
                in_time.or_err(ErrorType::WriteTimedout, "the client stopped reading")?
            }
            None => session.write_body(data).await,
        };
        written?;
    }
    if end {
        session.finish_body().await?;
    }
    Ok(())
}
