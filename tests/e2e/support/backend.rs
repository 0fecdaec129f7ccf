//! A test backend that answers every request with its region's name and counts it. It can be made to hang, or to delay
//! or fail everything except health checks.

use anyhow::Result;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// One listening address of a region.
#[derive(Debug)]
pub struct Backend {
    pub address: SocketAddr,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    region: String,
    served: AtomicU64,
    hanging: AtomicBool,
    /// The status of error responses, or 0 while requests succeed.
    error_status: AtomicU16,
    delay_ms: AtomicU64,
}

impl Backend {
    /// Listens on `address`. Use port 0 for a free port, or the previous address to restart a backend.
    pub async fn start(region: &str, address: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let state = Arc::new(State { region: region.to_owned(), ..State::default() });
        let shared = Arc::clone(&state);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve_connection(stream, Arc::clone(&shared)));
                // Results are ignored, because a client disconnect affects only its own connection.
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, state, task })
    }

    /// Makes the backend accept connections and requests but never respond.
    pub fn hang(&self) {
        self.state.hanging.store(true, Ordering::Relaxed);
    }

    /// Makes the backend return 503 for everything except health checks.
    pub fn fail_requests(&self) {
        self.fail_requests_with(503);
    }

    /// Like [`Self::fail_requests`], with another status.
    pub fn fail_requests_with(&self, status: u16) {
        self.state.error_status.store(status, Ordering::Relaxed);
    }

    /// Makes every successful request take this long, except health checks.
    pub fn delay_requests(&self, delay_ms: u64) {
        self.state.delay_ms.store(delay_ms, Ordering::Relaxed);
    }

    /// Undoes [`Self::fail_requests`].
    pub fn serve_requests(&self) {
        self.state.error_status.store(0, Ordering::Relaxed);
    }

    /// Requests answered so far, excluding health checks.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.state.served.load(Ordering::Relaxed)
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve_connection(mut stream: TcpStream, state: Arc<State>) -> Result<()> {
    let State { region, served, hanging, error_status, delay_ms } = &*state;
    let mut buffer = Vec::new();
    let mut chunk = [0_u8; 4096];
    loop {
        while !buffer.windows(4).any(|w| w == b"\r\n\r\n") {
            let n = stream.read(&mut chunk).await?;
            if n == 0 || buffer.len() > 65_536 {
                return Ok(());
            }
            buffer.extend_from_slice(&chunk[..n]);
        }
        let health = buffer.starts_with(b"GET /healthz");
        buffer.clear();
        if hanging.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        if !health {
            served.fetch_add(1, Ordering::Relaxed);
        }
        let error = if health { 0 } else { error_status.load(Ordering::Relaxed) };
        let delay = Duration::from_millis(delay_ms.load(Ordering::Relaxed));
        if !health && error == 0 && !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let status = if error == 0 { "200 OK".to_owned() } else { format!("{error} Error") };
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{region}", region.len());
        stream.write_all(head.as_bytes()).await?;
    }
}
