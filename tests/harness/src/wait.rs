//! Waits for a condition by polling it, with a time limit.

use anyhow::Result;
use std::net::SocketAddr;
use std::time::Duration;
pub use tidegate_wait::{until, until_every, until_some};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Waits until a connection to `address` opens.
pub async fn wait_for_listener(what: &str, address: SocketAddr, limit: Duration) -> Result<()> {
    until_some(what, limit, || async move {
        let attempt = timeout(Duration::from_millis(500), TcpStream::connect(address)).await;
        matches!(attempt, Ok(Ok(_))).then_some(())
    })
    .await
}
