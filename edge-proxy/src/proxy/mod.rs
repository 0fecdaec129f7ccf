//! Serves HTTP requests: validates and routes each one, then forwards it or responds locally.
//!
//! A request goes only to endpoints of its class's cluster, and is never sent twice if that could execute it twice.
//! Pingora supplies the HTTP sessions and the connection pool. Its ready-made proxy loop is not used, because that
//! cannot time out or cancel one attempt, and it loses WebSockets whose backend responds very quickly.

mod attempt;
pub(crate) mod connection;
mod exchange;
mod forward;
mod headers;
mod request;

use crate::model::{Action, DirectResponse, HttpSettings};
use crate::shared::Shared;
use crate::upstream::Pool;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use forward::{Forwarding, Tunnel};
use http::header;
use pingora::apps::{HttpServerApp, HttpServerOptions, ReusedHttpStream};
use pingora::http::ResponseHeader;
use pingora::protocols::http::v2::server::{H2Options, default_h2_options};
use pingora::protocols::http::{ReusableHttpStream, ServerSession};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidegate_proto::refusal;
use tokio::sync::watch;

/// The HTTP proxy behind one listener.
pub(crate) struct ListenerProxy {
    shared: Arc<Shared>,
    pool: Arc<Pool>,
    pub(crate) settings: ArcSwap<HttpSettings>,
    options: HttpServerOptions,
}

/// A response that the edge sends because it cannot forward a request.
#[derive(Debug, PartialEq, Eq)]
struct LocalReply {
    status: u16,
    /// The edge's own reason for refusing the request. `None` if a backend failed.
    refusal: Option<&'static str>,
    message: Cow<'static, str>,
}

impl LocalReply {
    fn refusal(status: u16, reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        Self { status, refusal: Some(reason), message: message.into() }
    }

    fn malformed(message: &'static str) -> Self {
        Self::refusal(400, "malformed", message)
    }

    fn failure(status: u16, message: &'static str) -> Self {
        Self { status, refusal: None, message: message.into() }
    }

    fn response(&self) -> DirectResponse {
        let retry_after = (self.status == 503).then_some(("retry-after", refusal::RETRY_AFTER_SECONDS));
        let headers = self.refusal.map(|reason| (refusal::HEADER, reason)).into_iter().chain(retry_after);
        DirectResponse {
            class: None,
            status: self.status,
            headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: format!("{}: {}.\n", self.status, self.message).into(),
        }
    }
}

/// How a response ended.
enum Ending {
    Complete,
    /// The client left, or the backend failed in the middle of its response.
    Aborted,
    /// Both sides switched to the WebSocket protocol.
    Upgraded(Box<Tunnel>),
}

impl ListenerProxy {
    pub(crate) fn new(shared: Arc<Shared>, pool: Arc<Pool>, settings: HttpSettings) -> Self {
        let mut options = HttpServerOptions::default();
        options.h2c = true;
        options.h2_idle_timeout = Some(connection::IDLE_MAX);
        Self { shared, pool, settings: ArcSwap::from_pointee(settings), options }
    }

    /// Responds to a request whose head has been read. Returns the connection if another HTTP/1 request may follow.
    async fn serve_request(
        &self,
        mut session: ServerSession,
        stopping: &watch::Receiver<bool>,
    ) -> Option<ReusableHttpStream> {
        if *stopping.borrow() {
            session.set_keepalive(None);
        }
        let action = self.route(&mut session);
        let class = action.as_ref().ok().and_then(Action::class).unwrap_or("-");
        let ending = match &action {
            Ok(Action::Forward(route)) => match Forwarding::run(self, &mut session, route).await {
                Ok(ending) => ending,
                Err(reply) => self.reply(&mut session, class, &reply).await,
            },
            Ok(Action::Direct(response)) => {
                let reason = response.headers.iter().find(|(name, _)| name == refusal::HEADER);
                self.count_refusal(class, reason.map_or("direct", |(_, reason)| reason));
                self.respond(&mut session, response).await
            }
            Err(reply) => self.reply(&mut session, class, reply).await,
        };
        let status = session.response_written().map(|head| head.status.as_u16()).filter(|status| *status != 100);
        self.shared.metrics.answered(class, status.unwrap_or(0));
        let is_body_unread = !session.is_body_done();
        match (ending, session) {
            (Ending::Upgraded(tunnel), ServerSession::H1(session)) => {
                tunnel.relay(&self.shared, session).await;
            }
            (Ending::Complete, ServerSession::H1(session)) if is_body_unread => {
                connection::close_gently(session.into_inner()).await;
            }
            (Ending::Complete, session) => return session.finish().await.ok()?,
            (Ending::Aborted | Ending::Upgraded(_), mut session) => session.shutdown().await,
        }
        None
    }

    fn route(&self, session: &mut ServerSession) -> Result<Action, LocalReply> {
        request::normalise(session).inspect_err(|_| session.set_keepalive(None))?;
        let (table, head) = (self.shared.table.load(), session.req_header());
        let routes = table.routes.get(&self.settings.load().routes);
        let action = routes.and_then(|routes| routes.find(request::host(head), head.uri.path(), &request::View(head)));
        action.cloned().ok_or_else(|| LocalReply::refusal(404, "no-route", "no route has this host"))
    }

    fn count_refusal(&self, class: &str, reason: &str) {
        self.shared.metrics.refusals.with_label_values(&[class, reason]).inc();
    }

    async fn reply(&self, session: &mut ServerSession, class: &str, reply: &LocalReply) -> Ending {
        if let Some(reason) = reply.refusal {
            self.count_refusal(class, reason);
        }
        self.respond(session, &reply.response()).await
    }

    async fn respond(&self, session: &mut ServerSession, response: &DirectResponse) -> Ending {
        self.close_if_draining(session);
        let write = async {
            let mut head = ResponseHeader::build(response.status, Some(response.headers.len() + 4))?;
            for (name, value) in &response.headers {
                head.insert_header(name.clone(), value)?;
            }
            head.insert_header(header::CONTENT_TYPE, "text/plain; charset=utf-8")?;
            head.insert_header(header::CONTENT_LENGTH, response.body.len())?;
            let is_head = session.req_header().method == http::Method::HEAD;
            session.set_write_timeout(Some(exchange::STREAM_IDLE_MAX));
            session.write_response_header(Box::new(head)).await?;
            session.write_response_body(if is_head { Bytes::new() } else { response.body.clone() }, true).await
        };
        if write.await.is_ok() { Ending::Complete } else { Ending::Aborted }
    }

    /// Makes the next response say `Connection: close` if the edge is shutting down.
    fn close_if_draining(&self, session: &mut ServerSession) {
        if self.shared.draining.load(Ordering::Relaxed) {
            session.set_keepalive(None);
        }
    }
}

/// Pingora calls this for each stream of an HTTP/2 connection.
#[async_trait]
impl HttpServerApp for ListenerProxy {
    async fn process_new_http(
        self: &Arc<Self>,
        session: ServerSession,
        stopping: &watch::Receiver<bool>,
    ) -> Option<ReusedHttpStream> {
        if session.is_http2() {
            self.serve_request(session, stopping).await;
        }
        None
    }

    fn h2_options(&self) -> Option<H2Options> {
        let mut options = default_h2_options();
        options.max_header_list_size(connection::HEAD_MAX as u32).max_concurrent_streams(1_024);
        // The default window of 64 KiB would limit an upload to that much per round trip.
        options.initial_window_size(1 << 20).initial_connection_window_size(4 << 20);
        Some(options)
    }

    fn server_options(&self) -> Option<&HttpServerOptions> {
        Some(&self.options)
    }
}
