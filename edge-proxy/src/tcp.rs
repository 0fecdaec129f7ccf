//! Relays a TCP service's connections to endpoints that are picked like those of requests.

use crate::accept::Peer;
use crate::access_log::{Destination, Entry};
use crate::balance::{Cluster, PickError, TriedUpstreams};
use crate::model::{ServiceListener, TcpSettings};
use crate::proxy::attempt::{Admission, Attempt};
use crate::proxy::pipe::{Pipe, PipeKind};
use crate::shared::Shared;
use crate::transport::Transport;
use crate::upstream::open_transport;
use tidegate_balance::{Access, Client, Failure, Kind, Request};
use tidegate_proto::reason;
use tokio::time::timeout;

/// Closes the client's connection at once if the class is not served from here, is shed, or has no endpoint.
pub(crate) async fn serve(
    shared: &Shared,
    listener: &ServiceListener,
    tcp: &TcpSettings,
    client: Transport,
    peer: &Peer,
) {
    let entry = Entry { class: Some(&tcp.cluster), ..Entry::new(listener, peer) };
    let mut destination = None;
    let opened = open(shared, tcp, peer, &mut destination).await;
    let last_try = destination.as_ref().map(Destination::finished);
    shared.metrics.client_requests.count(&tcp.cluster, last_try, opened.is_err(), None);
    let entry = Entry { destination: destination.as_ref(), ..entry };
    match opened {
        Ok(Session { backend, attempt, _admission }) => {
            let pipe = Pipe { shared, attempt: &attempt, idle_timeout: tcp.idle_timeout, kind: PipeKind::Tcp };
            pipe.run(client.into(), backend.into(), entry).await;
        }
        Err(reason) => Entry { reason: Some(reason), ..entry }.write(&shared.access_logs),
    }
}

/// The backend's side of a session.
struct Session {
    backend: Transport,
    attempt: Attempt,
    /// The session counts against the cluster's request limit until this is dropped.
    _admission: Admission,
}

/// Connects to a backend. Fails with the access log's reason.
async fn open(
    shared: &Shared,
    tcp: &TcpSettings,
    peer: &Peer,
    destination: &mut Option<Destination>,
) -> Result<Session, &'static str> {
    let latest_cluster = || shared.cluster(&tcp.cluster).ok_or("no-place");
    let admission = Admission::take(shared, latest_cluster()?, false).map_err(|refusal| refusal.reason)?;
    let mut tried = TriedUpstreams::default();
    // Only connecting is judged, so all sessions are of one kind.
    let request = Request { kind: Kind::of("CONNECT", ""), client: Client::of(peer.address), access: Access::Read };
    for _ in 0..tcp.attempts {
        let pick = |cluster: &Cluster, now| cluster.pick(&request, &tried, now);
        let mut attempt =
            Attempt::begin(shared, latest_cluster()?, request, true, None, pick).map_err(|error| match error {
                PickError::Empty => "no-place",
                PickError::Full => "overflow",
            })?;
        *destination = Some(attempt.destination());
        let connecting = open_transport(&attempt.cluster, &attempt.host);
        if let Ok(Some(backend)) = timeout(attempt.cluster.spec.connect_timeout, connecting).await {
            attempt.headers_received(shared);
            attempt.succeeded(shared);
            return Ok(Session { backend, attempt, _admission: admission });
        }
        attempt.failed(shared, Failure::Refused);
        attempt.add_to(&mut tried);
    }
    Err(reason::CONNECT_FAILED)
}
