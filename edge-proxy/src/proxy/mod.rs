//! Serves HTTP requests: validates and routes each one, then forwards it or responds locally.
//!
//! A request goes only to endpoints of its class's cluster, and is never sent twice if that could execute it twice.
//! Pingora supplies the HTTP sessions. Its ready-made proxy loop is not used, because that
//! cannot time out or cancel one attempt, and it loses WebSockets whose backend responds very quickly.

pub(crate) mod attempt;
pub(crate) mod connection;
mod exchange;
mod forward;
mod headers;
mod request;

use crate::accept::Peer;
use crate::access_log::{self, Destination};
use crate::model::{Action, DirectResponse, HttpSettings, Protocol, Redirect, ServiceListener};
use crate::shared::Shared;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use forward::{Forwarding, Tunnel};
use http::{HeaderName, HeaderValue, header};
use pingora::apps::{HttpServerApp, HttpServerOptions, ReusedHttpStream};
use pingora::http::ResponseHeader;
use pingora::protocols::http::v2::server::{H2Options, default_h2_options};
use pingora::protocols::http::{ReusableHttpStream, ServerSession};
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;
use tidegate_proto::refusal;
use tokio::sync::watch;

/// One client's connection to an HTTP listener.
pub(crate) struct Client {
    shared: Arc<Shared>,
    listener: Arc<ArcSwap<ServiceListener>>,
    /// The listener's settings when the connection was accepted.
    accepted: Arc<HttpSettings>,
    peer: Peer,
    options: HttpServerOptions,
    /// Set on an HTTP/2 connection. Pingora sends GOAWAY when the value changes.
    go_away: Option<watch::Sender<bool>>,
}

/// A response that the edge sends because it cannot forward a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LocalReply {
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
        let reason = self.refusal.map(|reason| (refusal::HEADER, reason));
        let challenge = (self.status == 401).then_some(("www-authenticate", "Bearer error=\"invalid_token\""));
        let headers = reason.into_iter().chain(retry_after).chain(challenge);
        DirectResponse {
            class: None,
            status: self.status,
            headers: headers
                .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
                .collect(),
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

impl Client {
    pub(crate) fn new(
        shared: Arc<Shared>,
        listener: Arc<ArcSwap<ServiceListener>>,
        accepted: Arc<HttpSettings>,
        peer: Peer,
    ) -> Self {
        let mut options = HttpServerOptions::default();
        options.h2_idle_timeout = Some(accepted.idle_timeout);
        Self { shared, listener, accepted, peer, options, go_away: None }
    }

    /// The listener's latest settings. If it has become a TCP listener, this connection is about to be closed.
    fn settings(&self) -> (Arc<ServiceListener>, Arc<HttpSettings>) {
        let listener = self.listener.load_full();
        let settings = match &listener.protocol {
            Protocol::Http(latest) => Arc::clone(latest),
            Protocol::Tcp(_) => Arc::clone(&self.accepted),
        };
        (listener, settings)
    }

    /// Responds to a request whose head has been read. Returns the connection if another HTTP/1 request may follow.
    async fn serve_request(
        &self,
        mut session: ServerSession,
        listener: &ServiceListener,
        settings: &HttpSettings,
    ) -> Option<ReusableHttpStream> {
        let trusted_routes = settings.trusted_routes(self.peer.address);
        let trusted = trusted_routes.is_some();
        let log = listener.access_log.as_ref().map(|path| {
            let client = if trusted { headers::forwarded_client(session.req_header()) } else { None };
            (path, SystemTime::now(), client.unwrap_or(self.peer.address).to_string())
        });
        let action = self.route(&mut session, settings, trusted_routes.unwrap_or(&settings.routes));
        let class = action.as_ref().ok().and_then(Action::class);
        let (ending, destination) = self.act(&mut session, &action, class.unwrap_or("-"), trusted).await;
        // A 100 Continue is not the request's response.
        let status = session.response_written().map(|head| head.status.as_u16()).filter(|status| *status != 100);
        // A withdrawn edge answers its health URL with 503, which must not look like failing traffic.
        let is_health_check = matches!(&action, Ok(Action::Direct(response)) if response.refusal().is_none());
        if !is_health_check {
            self.shared.metrics.answered(class.unwrap_or("-"), status.unwrap_or(0));
        }
        // A WebSocket is logged when it opens, since it may stay open for days.
        if let Some((path, began, client)) = log {
            let entry = access_log::entry(began, &listener.name, &client, class, destination.as_ref());
            self.shared.access_logs.write(path, &with_request(entry, &session, status));
        }
        let is_body_unread = !session.is_body_done();
        match (ending, session) {
            (Ending::Upgraded(tunnel), ServerSession::H1(session)) => {
                Box::pin(tunnel.relay(&self.shared, session)).await
            }
            (Ending::Complete, ServerSession::H1(session)) if is_body_unread => {
                connection::close_gently(session.into_inner()).await;
            }
            (Ending::Complete, session) => return session.finish().await.ok()?,
            (Ending::Aborted | Ending::Upgraded(_), mut session) => session.shutdown().await,
        }
        None
    }

    async fn act(
        &self,
        session: &mut ServerSession,
        action: &Result<Action, LocalReply>,
        class: &str,
        trusted: bool,
    ) -> (Ending, Option<Destination>) {
        let mut destination = None;
        let response = match action {
            Ok(Action::Forward(route)) => {
                let mut forwarding = Forwarding::new(self, route);
                let ended = forwarding.run(session, trusted).await;
                destination = forwarding.destination;
                match ended {
                    Ok(ending) => return (ending, destination),
                    Err(reply) => self.reply(class, &reply),
                }
            }
            Ok(Action::Direct(response)) => {
                if let Some(reason) = response.refusal() {
                    self.count_refusal(class, reason);
                }
                DirectResponse::clone(response)
            }
            Ok(Action::Redirect(to)) => self.redirect(session, to, trusted),
            Err(reply) => self.reply(class, reply),
        };
        (Box::pin(self.respond(session, &response)).await, destination)
    }

    fn route(&self, session: &mut ServerSession, settings: &HttpSettings, routes: &str) -> Result<Action, LocalReply> {
        request::normalise(session, settings.default_host.as_deref()).inspect_err(|_| session.set_keepalive(None))?;
        let table = self.shared.table.load();
        let no_route = || LocalReply::refusal(404, "no-route", "no route has this host");
        let routes = table.routes.get(routes).ok_or_else(no_route)?;
        if routes.recycles {
            self.recycle(session);
        }
        let head = session.req_header();
        let host = routes.host(request::host(head)).ok_or_else(no_route)?;
        let verifier = host.token_verifier.as_ref().and_then(|name| settings.token_verifiers.get(name));
        let claims = match verifier {
            Some(verifier) => request::claims(head, verifier)?,
            None => Value::Null,
        };
        let view = request::View { head, peer: &self.peer, claims };
        host.find(head.uri.path(), &view).cloned().ok_or_else(no_route)
    }

    fn redirect(&self, session: &ServerSession, to: &Redirect, trusted: bool) -> DirectResponse {
        let Ok(location) = HeaderValue::try_from(headers::location(session.req_header(), to, &self.peer, trusted))
        else {
            return LocalReply::malformed("the path is malformed").response();
        };
        let is_location_removed = to.headers.remove.contains(&header::LOCATION);
        let location = if is_location_removed { None } else { Some((header::LOCATION, location)) };
        let headers = location.into_iter().chain(to.headers.add.iter().cloned()).collect();
        DirectResponse { class: None, status: to.status, headers, body: Bytes::new() }
    }

    fn count_refusal(&self, class: &str, reason: &str) {
        self.shared.metrics.refusals.with_label_values(&[class, reason]).inc();
    }

    fn reply(&self, class: &str, reply: &LocalReply) -> DirectResponse {
        if let Some(reason) = reply.refusal {
            self.count_refusal(class, reason);
        }
        reply.response()
    }

    async fn respond(&self, session: &mut ServerSession, response: &DirectResponse) -> Ending {
        self.close_if_draining(session);
        let write = async {
            let mut head = ResponseHeader::build(response.status, Some(response.headers.len() + 4))?;
            for (name, value) in &response.headers {
                head.append_header(name.clone(), value)?;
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

    /// Ends the connection once its open requests are answered, so that the client resolves the edge's name again.
    fn recycle(&self, session: &mut ServerSession) {
        match &self.go_away {
            Some(go_away) => {
                go_away.send_replace(true);
            }
            None => session.set_keepalive(None),
        }
    }

    /// Makes the next response say `Connection: close` if the edge is shutting down.
    fn close_if_draining(&self, session: &mut ServerSession) {
        if self.shared.draining.load(Ordering::Relaxed) {
            session.set_keepalive(None);
        }
    }
}

/// Adds the HTTP fields to an access log entry. The query is left out, because it may hold personal data or tokens.
fn with_request(mut entry: Value, session: &ServerSession, status: Option<u16>) -> Value {
    let head = session.req_header();
    entry["method"] = head.method.as_str().into();
    entry["path"] = head.uri.path().into();
    entry["status"] = status.unwrap_or(0).into();
    for (key, name) in [("host", "host"), ("request_id", "x-request-id"), ("traceparent", "traceparent")] {
        entry[key] = head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())).into();
    }
    entry
}

/// Pingora calls this for each stream of an HTTP/2 connection.
#[async_trait]
impl HttpServerApp for Client {
    async fn process_new_http(
        self: &Arc<Self>,
        session: ServerSession,
        _stopping: &watch::Receiver<bool>,
    ) -> Option<ReusedHttpStream> {
        let (listener, settings) = self.settings();
        self.serve_request(session, &listener, &settings).await;
        None
    }

    fn h2_options(&self) -> Option<H2Options> {
        let mut options = default_h2_options();
        options.max_header_list_size(self.accepted.head_max as u32).max_concurrent_streams(1_024);
        // The default window of 64 KiB would limit an upload to that much per round trip.
        options.initial_window_size(1 << 20).initial_connection_window_size(4 << 20);
        Some(options)
    }

    fn server_options(&self) -> Option<&HttpServerOptions> {
        Some(&self.options)
    }
}
