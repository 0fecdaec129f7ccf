//! Serves HTTP requests: validates and routes each one, then forwards it or responds locally.
//!
//! A request goes only to endpoints of its class's cluster, and is never sent twice if that could execute it twice.
//! Pingora supplies the HTTP sessions. Its ready-made proxy loop is not used, because that
//! cannot time out or cancel one attempt, and it loses WebSockets whose backend responds very quickly.

pub(crate) mod attempt;
mod blame;
pub(crate) mod connection;
mod cors;
mod exchange;
mod forward;
mod headers;
mod http1_write;
mod judged;
mod limits;
pub(crate) mod pipe;
mod private_connection;
mod record;
mod reply;
mod request;
mod tunnel;

pub(crate) use reply::LocalReply;

use crate::accept::Peer;
use crate::access_log::Destination;
use crate::added_headers::AddedHeaders;
use crate::backend_checks::{CheckedHosts, FindHosts};
use crate::model::{Action, DirectResponse, HttpSettings, Protocol, Redirect, ServiceListener};
use crate::shared::Shared;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use forward::Forwarding;
use headers::ForwardedClient;
use http::{HeaderName, HeaderValue, header};
use pingora::apps::{HttpServerApp, HttpServerOptions, ReusedHttpStream};
use pingora::http::ResponseHeader;
use pingora::protocols::http::v2::server::{H2Options, default_h2_options};
use pingora::protocols::http::{ReusableHttpStream, ServerSession};
use private_connection::PrivateSlot;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tidegate_proto::backend_check;
use tidegate_proto::reason;
use tokio::sync::watch;
use tunnel::Tunnel;

/// One client's connection to an HTTP listener.
pub(crate) struct Client {
    shared: Arc<Shared>,
    listener: Arc<ArcSwap<ServiceListener>>,
    /// The listener's settings when the connection was accepted.
    accepted: Arc<HttpSettings>,
    peer: Peer,
    /// The connection is beyond its client's limit, so only a health URL is served on it.
    is_excess: bool,
    options: HttpServerOptions,
    /// Set on an HTTP/2 connection. Pingora sends GOAWAY when the value changes.
    go_away: Option<watch::Sender<bool>>,
    private_connection: PrivateSlot,
}

/// The facts about one request that its head does not hold.
struct RequestContext<'a> {
    listener: &'a ServiceListener,
    settings: &'a HttpSettings,
    /// Name of the route configuration for this peer.
    routes: &'a str,
    /// Whether the peer is a trusted hop.
    trusted: bool,
    /// The peer's address, or the one that a trusted hop reports.
    client_address: IpAddr,
    /// A trusted hop reports something that is no address, so `client_address` is the hop's.
    is_client_unnamed: bool,
    /// The connection may also carry the requests of other users: it is a gateway's, or uses HTTP/2.
    may_mix_users: bool,
    /// When the head had been read.
    began: Instant,
    request_headers: AddedHeaders,
    /// Added to the response, whether a backend or the edge sends it.
    response_headers: Vec<(HeaderName, HeaderValue)>,
    /// Whether the request's route has a CORS policy.
    has_cors_policy: bool,
    /// Where the last attempt went.
    destination: Option<Destination>,
    /// Why the edge responded in place of a backend.
    reason: Option<&'static str>,
    /// The backend cut a response that is no stream, or kept its client waiting until it left.
    is_broken_off: bool,
    /// If the response is a stream, the time until its headers arrived.
    stream_began: Option<Duration>,
    /// The status with which a backend ended a gRPC call.
    grpc_status: Option<u32>,
}

/// How a response ended.
enum Ending {
    Complete,
    /// The response is missing or incomplete, for this [`reason`].
    Aborted(&'static str),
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
        Self {
            shared,
            listener,
            accepted,
            peer,
            is_excess: false,
            options,
            go_away: None,
            private_connection: PrivateSlot::default(),
        }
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
        let forwarded_client = if trusted {
            headers::forwarded_client(session.req_header(), settings.chained_hops())
        } else {
            ForwardedClient::Absent
        };
        let client_address = match forwarded_client {
            ForwardedClient::Address(address) => address,
            ForwardedClient::Absent | ForwardedClient::Unnamed => self.peer.address,
        };
        let mut context = RequestContext {
            listener,
            settings,
            routes: trusted_routes.unwrap_or(&settings.routes),
            trusted,
            client_address,
            is_client_unnamed: forwarded_client == ForwardedClient::Unnamed,
            may_mix_users: trusted || session.is_http2() || private_connection::is_forwarded(session.req_header()),
            began: Instant::now(),
            request_headers: AddedHeaders::default(),
            response_headers: Vec::new(),
            has_cors_policy: false,
            destination: None,
            reason: None,
            is_broken_off: false,
            stream_began: None,
            grpc_status: None,
        };
        let action = self.route(&mut session, &mut context);
        let ending = self.act(&mut session, &action, &mut context).await;
        let action = action.as_ref().ok();
        self.count(&session, action, &context);
        if !matches!(ending, Ending::Upgraded(_)) {
            self.log(&session, action, &context, &ending);
        }
        let is_body_unread = !session.is_body_done();
        match (ending, session) {
            (Ending::Upgraded(tunnel), ServerSession::H1(session)) => {
                Box::pin(tunnel.relay(self, session, action, &context)).await
            }
            (Ending::Complete, ServerSession::H1(session)) if is_body_unread => {
                connection::close_gently(session.into_inner()).await;
            }
            (Ending::Complete, session) => return session.finish().await.ok()?,
            (Ending::Aborted(_) | Ending::Upgraded(_), session) => Box::pin(connection::abort(session)).await,
        }
        None
    }

    /// Decides what happens to a request.
    fn route(&self, session: &mut ServerSession, context: &mut RequestContext<'_>) -> Result<Action, LocalReply> {
        let settings = context.settings;
        headers::check_count(session)?;
        request::normalise(session, settings).inspect_err(|_| session.set_keepalive(None))?;
        headers::remove_other_upgrades(session.req_header_mut());
        if !context.trusted {
            headers::remove_forwarding(session.req_header_mut(), &settings.forwarding_headers);
        }
        let table = self.shared.table.load();
        let no_route = || LocalReply::refusal(404, "no-route", "no route has this host");
        let routes = table.routes.get(context.routes).ok_or_else(no_route)?;
        let preflight = cors::apply(routes, session.req_header(), context);
        if routes.recycles {
            self.recycle(session);
        }
        self.check_client(session, routes, context)?;
        if let Some(answer) = preflight {
            return Ok(answer);
        }
        let head = session.req_header();
        let host = routes.host(request::host(head)).ok_or_else(no_route)?;
        let verifiers = if settings.discovers_tokens { &*table.token_verifiers } else { &settings.token_verifiers };
        let verifier = host.token_verifier.as_ref().and_then(|name| verifiers.get(name));
        if host.token_verifier.is_some() && verifier.is_none() {
            // Routes and keys arrive separately. Going on would treat a token as absent, which may widen its class.
            return Err(LocalReply::refusal(403, "token", "this host's token keys have not arrived yet"));
        }
        let tokens = request::tokens(head, verifier)?;
        let view = request::View { head, peer: &self.peer, tokens };
        let action = host.find(head.uri.path(), &view).ok_or_else(no_route)?;
        Ok(action.clone())
    }

    /// Forwards the request, or responds to it.
    async fn act(
        &self,
        session: &mut ServerSession,
        action: &Result<Action, LocalReply>,
        context: &mut RequestContext<'_>,
    ) -> Ending {
        let class = action.as_ref().ok().and_then(Action::class).unwrap_or("-");
        if let Err(reply) = self.check_class_rate(class, context) {
            let response = self.reply(class, &reply, context);
            return Box::pin(self.respond(session, &response, &context.response_headers)).await;
        }
        let response = match action {
            Ok(Action::Forward(route)) => {
                let ended = Forwarding::new(self, route, context).run(session).await;
                match ended {
                    Ok(ending) => return ending,
                    Err(reply) => self.reply(class, &reply, context),
                }
            }
            Ok(Action::Direct(response)) if self.is_isolated(response) => {
                let body = Bytes::from(format!("{}\n", backend_check::ISOLATED));
                DirectResponse { status: 503, body, ..DirectResponse::clone(response) }
            }
            Ok(Action::Direct(response)) => {
                if let Some(reason) = response.refusal() {
                    self.count_refusal(class, reason);
                }
                context.response_headers.extend(self.backend_results(response));
                DirectResponse::clone(response)
            }
            Ok(Action::Redirect(to)) => self.redirect(session, to, context.trusted),
            Err(reply) => self.reply(class, reply, context),
        };
        Box::pin(self.respond(session, &response, &context.response_headers)).await
    }

    fn is_isolated(&self, response: &DirectResponse) -> bool {
        let ids = &response.checks.required_ids;
        !ids.is_empty() && self.shared.backend_checks.have_all_failed(ids) && self.shared.origin().server.is_none()
    }

    fn backend_results(&self, response: &DirectResponse) -> Option<(HeaderName, HeaderValue)> {
        if response.checks.reported.is_empty() {
            return None;
        }
        let shared = Arc::clone(&self.shared);
        let find_hosts: FindHosts = Arc::new(move |check| {
            let cluster = shared.cluster(&check.cluster)?;
            let localities = cluster.localities.iter().filter(|locality| *locality.region == *check.region);
            let hosts = localities.flat_map(|locality| &locality.hosts).take(backend_check::HOSTS);
            let hostnames = hosts.map(|host| (host.address, cluster.hostname(host).to_owned())).collect();
            Some(CheckedHosts { spec: Arc::clone(&cluster.spec), hostnames })
        });
        let results = self.shared.backend_checks.results(&response.checks.reported, &find_hosts);
        Some((HeaderName::from_static(backend_check::HEADER), HeaderValue::try_from(results).ok()?))
    }

    fn redirect(&self, session: &ServerSession, to: &Redirect, trusted: bool) -> DirectResponse {
        let Ok(location) = HeaderValue::try_from(headers::location(session.req_header(), to, &self.peer, trusted))
        else {
            return LocalReply::malformed("the path is malformed").response();
        };
        let is_location_removed = to.headers.remove.contains(&header::LOCATION);
        let location = if is_location_removed { None } else { Some((header::LOCATION, location)) };
        let headers = location.into_iter().chain(to.headers.add.iter().cloned()).collect();
        DirectResponse { class: None, status: to.status, headers, body: Bytes::new(), checks: Default::default() }
    }

    fn count_refusal(&self, class: &str, reason: &str) {
        self.shared.metrics.refusals.with_label_values(&[class, reason]).inc();
    }

    fn reply(&self, class: &str, reply: &LocalReply, context: &mut RequestContext<'_>) -> DirectResponse {
        context.reason = Some(reply.reason);
        if reply.is_refusal {
            self.count_refusal(class, reply.reason);
        }
        reply.response()
    }

    async fn respond(
        &self,
        session: &mut ServerSession,
        response: &DirectResponse,
        added_headers: &[(HeaderName, HeaderValue)],
    ) -> Ending {
        self.close_if_draining(session);
        let write = async {
            let mut head = ResponseHeader::build(response.status, Some(response.headers.len() + 4))?;
            for (name, value) in response.headers.iter().chain(added_headers) {
                head.append_header(name.clone(), value)?;
            }
            head.insert_header(header::CONTENT_TYPE, "text/plain; charset=utf-8")?;
            head.insert_header(header::CONTENT_LENGTH, response.body.len())?;
            let is_head = session.req_header().method == http::Method::HEAD;
            let body = if is_head { Bytes::new() } else { response.body.clone() };
            session.write_response_header(Box::new(head)).await?;
            if let ServerSession::H1(http1) = &mut *session {
                return http1_write::body(http1, &body, true).await;
            }
            session.write_response_body(body, true).await
        };
        let written = http1_write::within(Some(exchange::STREAM_IDLE_MAX), write).await;
        if written.is_ok() { Ending::Complete } else { Ending::Aborted(reason::CLIENT_RESET) }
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

/// Builds a large future in its allocation. `Box::pin` would build it on the stack, and copy all its kilobytes.
fn on_heap<F: Future>(start: impl FnOnce() -> F) -> Pin<Box<F>> {
    let space = Box::new_uninit();
    Box::into_pin(Box::write(space, start()))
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
        on_heap(|| self.serve_request(session, &listener, &settings)).await;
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
