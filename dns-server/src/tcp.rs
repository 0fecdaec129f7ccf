//! Answers queries over TCP (RFC 7766), with limits on the number of connections and on their idle time.

use crate::metrics::GaugeGuard;
use crate::responder::Responder;
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tidegate_dns::Transport;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_stream::{StreamExt, StreamMap};

/// The time in which a client must send its next query and take the response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// No real query is longer. A longer one closes its connection.
const QUERY_MAX: usize = 4_096;
/// The pause after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves all `listeners` until it is dropped.
///
/// At the limit, a new connection closes the oldest. If it were refused instead, a few idle connections could lock out
/// every resolver.
pub(crate) async fn serve(listeners: Vec<TcpListener>, responder: Arc<Responder>, limit: NonZeroUsize) {
    let mut incoming: StreamMap<usize, _> = listeners.into_iter().map(TcpListenerStream::new).enumerate().collect();
    let mut tasks = JoinSet::new();
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    while let Some((_, accepted)) = incoming.next().await {
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a TCP connection; keep --max-tcp-connections below `ulimit -n`");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while tasks.try_join_next().is_some() {}
        open.retain(|task| !task.is_finished());
        if open.len() >= limit.get()
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            responder.metrics.tcp_evicted.inc();
        }
        open.push_back(tasks.spawn(serve_connection(stream, Arc::clone(&responder))));
    }
}

/// Ends with the error that closed the connection. It is not logged, because any client can cause one.
async fn serve_connection(stream: TcpStream, responder: Arc<Responder>) -> io::Result<()> {
    let _open = GaugeGuard::new(&responder.metrics.tcp_connections);
    let source = stream.peer_addr()?.ip();
    stream.set_nodelay(true)?;
    let mut stream = BufStream::new(stream);
    loop {
        timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, source, &responder)).await??;
    }
}

async fn exchange(stream: &mut BufStream<TcpStream>, source: IpAddr, responder: &Responder) -> io::Result<()> {
    let length = usize::from(stream.read_u16().await?);
    if length > QUERY_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    let mut response = Vec::new();
    responder.respond(&message, source, Transport::Tcp, &mut response);
    if response.is_empty() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    stream.write_u16(response.len() as u16).await?;
    stream.write_all(&response).await?;
    stream.flush().await
}
