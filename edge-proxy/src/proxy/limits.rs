//! Refuses the requests that a listener's address lists or limits do not permit. That happens before a request reaches
//! a cluster, so load reports show it neither as demand nor as a failure.

use super::{Client, LocalReply, RequestContext, request};
use crate::model::{Action, FieldName, RequestHeaders, RouteTable};
use http::{HeaderValue, header};
use pingora::protocols::http::ServerSession;
use tidegate_proto::limits::{ADDRESS, CLASS_RATE, CLIENT_CONNECTIONS, CLIENT_RATE, RETRY_AFTER_SECONDS};

/// Every health URL starts with this.
const HEALTH_PREFIX: &str = "/.tidegate/";

impl Client {
    /// Marks the connection as one beyond its client's limit.
    pub(crate) fn into_excess(self) -> Self {
        Self { is_excess: true, ..self }
    }

    /// Applies the address lists and the client's limits to a normalised request.
    pub(super) fn check_client(
        &self,
        session: &mut ServerSession,
        routes: &RouteTable,
        context: &RequestContext<'_>,
    ) -> Result<(), LocalReply> {
        if self.is_excess {
            self.recycle(session);
        }
        // Probers and DNS providers take a refusal for a dead edge, and their addresses are often not known.
        if is_health_check(session, routes) {
            return Ok(());
        }
        if context.is_client_unnamed && context.listener.limits.has_lists() {
            return Err(LocalReply::refusal(403, ADDRESS, "the last entry of X-Forwarded-For is not an address"));
        }
        if !context.listener.limits.permits(context.client_address) {
            return Err(LocalReply::refusal(403, ADDRESS, "this address may not use this listener"));
        }
        if self.is_excess {
            return Err(too_many(CLIENT_CONNECTIONS, "this address has too many open connections"));
        }
        if !self.shared.limiter.admits_client(context.listener, context.client_address, context.began) {
            return Err(too_many(CLIENT_RATE, "this address sends too many requests. Try again in a second"));
        }
        Ok(())
    }

    pub(super) fn check_class_rate(&self, class: &str, context: &RequestContext<'_>) -> Result<(), LocalReply> {
        if !self.shared.limiter.admits_class(context.listener, class, context.began) {
            return Err(too_many(CLASS_RATE, "this class gets too many requests. Try again in a second"));
        }
        Ok(())
    }
}

fn too_many(reason: &'static str, message: &'static str) -> LocalReply {
    let seconds = HeaderValue::from_static(RETRY_AFTER_SECONDS);
    LocalReply::refusal(429, reason, message).with_header(header::RETRY_AFTER, seconds)
}

/// A group without a public address forwards the same paths to backends, so the path alone does not decide.
fn is_health_check(session: &ServerSession, routes: &RouteTable) -> bool {
    let head = session.req_header();
    let path = head.uri.path();
    if !path.starts_with(HEALTH_PREFIX) {
        return false;
    }
    let action = routes.host(request::host(head)).and_then(|host| host.find(path, &NoHeaders));
    matches!(action, Some(Action::Direct(response)) if response.refusal().is_none())
}

/// The routes of the health URLs come first, and match only the path.
struct NoHeaders;

impl RequestHeaders for NoHeaders {
    fn any_value(&self, _name: &FieldName, _predicate: &mut dyn FnMut(&[u8]) -> bool) -> Option<bool> {
        None
    }
}
