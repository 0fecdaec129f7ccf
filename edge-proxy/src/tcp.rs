//! Relays a TCP service's connections to endpoints that are picked like those of requests.

use crate::accept::Peer;
use crate::access_log::{self, Destination};
use crate::balance::{Outcome, TriedUpstreams};
use crate::model::{ServiceListener, TcpSettings};
use crate::proxy::attempt::{Admission, Attempt, RESIDENCY_CHECK_INTERVAL};
use crate::shared::Shared;
use crate::transport::{Transport, flush_both};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use tokio::io::{copy_bidirectional, join, split};
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectReader;

/// Closes the client's connection at once if the class is not served from here, is shed, or has no endpoint.
pub(crate) async fn serve(
    shared: &Shared,
    listener: &ServiceListener,
    tcp: &TcpSettings,
    client: Transport,
    peer: &Peer,
) {
    let began = SystemTime::now();
    let mut destination = None;
    // The connection counts against the cluster's request limit until `admission` is dropped.
    let admission = shared.cluster(&tcp.cluster).and_then(|cluster| Admission::take(shared, cluster, false).ok());
    if admission.is_some()
        && let Some((attempt, backend)) = connect(shared, tcp, &mut destination).await
    {
        relay(shared, &attempt, tcp.idle_timeout, client, backend).await;
    }
    if let Some(path) = &listener.access_log {
        let entry = access_log::entry(
            began,
            &listener.name,
            &peer.address.to_string(),
            Some(&tcp.cluster),
            destination.as_ref(),
        );
        shared.access_logs.write(path, &entry);
    }
}

async fn connect(
    shared: &Shared,
    tcp: &TcpSettings,
    destination: &mut Option<Destination>,
) -> Option<(Attempt, Transport)> {
    let mut tried = TriedUpstreams::default();
    for _ in 0..tcp.attempts {
        let cluster = shared.cluster(&tcp.cluster)?;
        let (locality, host) = cluster.pick(&tried, shared.now_ms()).ok()?;
        let mut attempt = Attempt::begin(shared, cluster, locality, host, true, None);
        *destination = Some(attempt.destination());
        if let Ok(Some(backend)) = timeout(attempt.cluster.spec.connect_timeout, attempt.connect()).await {
            attempt.headers_received(shared);
            attempt.ended(shared, Outcome::Good);
            return Some((attempt, backend));
        }
        attempt.failed(shared);
        attempt.add_to(&mut tried);
    }
    None
}

/// Copies bytes until both sides have closed, nothing moves for `idle_timeout`, or the region becomes forbidden.
async fn relay(
    shared: &Shared,
    attempt: &Attempt,
    idle_timeout: Option<Duration>,
    client: Transport,
    backend: Transport,
) {
    let active_ms = AtomicU64::new(shared.now_ms());
    // Wraps a connection so that each read from it updates `active_ms`.
    let watched = |transport: Transport| {
        let (reader, writer) = split(transport);
        join(InspectReader::new(reader, |_: &[u8]| active_ms.store(shared.now_ms(), Ordering::Relaxed)), writer)
    };
    let mut client = watched(client);
    let mut backend = watched(backend);
    let idle = || Duration::from_millis(shared.now_ms().saturating_sub(active_ms.load(Ordering::Relaxed)));
    let must_end = async {
        while attempt.is_permitted(shared) && idle_timeout.is_none_or(|limit| idle() < limit) {
            sleep(RESIDENCY_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        _ = copy_bidirectional(&mut client, &mut backend) => {}
        () = must_end => return,
    }
    flush_both(&mut client, &mut backend).await;
}
