//! Hands the two connections of an accepted WebSocket over from their HTTP sessions to a [`Pipe`].
//!
//! Envoy differs in these cases:
//!
//! | Case | Envoy | `edge-proxy` |
//! |---|---|---|
//! | One side of a WebSocket resets its connection | Closes the other in order | Resets the other |
//! | A WebSocket is silent for its route's `idleTimeout` | Closes it up to about a second later | Closes it then |

use super::attempt::{Admission, Attempt};
use super::pipe::{Pipe, PipeEnd, PipeKind};
use super::{Client, RequestContext};
use crate::access_log::{Entry, HttpFields};
use crate::model::Action;
use crate::transport::Transport;
use crate::upstream;
use bytes::Bytes;
use pingora::protocols::Stream;
use pingora::protocols::http::v1::server::HttpSession;
use std::time::Duration;
use tidegate_proto::reason;

/// The backend's side of an open WebSocket.
pub(super) struct Tunnel {
    pub(super) backend: Stream,
    /// Bytes that arrived together with the backend's 101.
    pub(super) early_bytes: Bytes,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) attempt: Attempt,
    pub(super) _admission: Admission,
}

impl Tunnel {
    /// Copies bytes in both directions until either side closes, and then logs the WebSocket.
    pub(super) async fn relay(
        self: Box<Self>,
        client: &Client,
        mut session: HttpSession,
        action: Option<&Action>,
        context: &RequestContext<'_>,
    ) {
        let Self { backend, early_bytes, idle_timeout, attempt, _admission } = *self;
        let head = context.listener.access_log.is_some().then(|| session.req_header().clone());
        let http = HttpFields { head: head.as_ref(), status: 101, grpc_status: None };
        let entry = client.entry(action, context, http);
        let Some(client_early) = upstream::buffered(session.read_body_bytes()).await else {
            return Entry { reason: Some(reason::CLIENT_RESET), ..entry }.write(&client.shared.access_logs);
        };
        let Some(to_client) = Transport::from_stream(session.into_inner()) else { return };
        let Some(to_backend) = Transport::from_stream(backend) else { return };
        let client_end = PipeEnd { transport: to_client, early_bytes: client_early };
        let backend_end = PipeEnd { transport: to_backend, early_bytes };
        let pipe = Pipe { shared: &client.shared, attempt: &attempt, idle_timeout, kind: PipeKind::WebSocket };
        pipe.run(client_end, backend_end, entry).await;
    }
}
