//! Applies a route's CORS policy to a request and its response.

use super::{RequestContext, request};
use crate::model::{Action, DirectResponse, RouteTable};
use bytes::Bytes;
use http::header;
use pingora::http::{RequestHeader, ResponseHeader};
use std::sync::Arc;

/// Notes the CORS headers of the response, and returns the answer if the request is a preflight. It runs before any
/// limit or token is checked, so that a page can read those refusals.
pub(super) fn apply(routes: &RouteTable, head: &RequestHeader, context: &mut RequestContext<'_>) -> Option<Action> {
    if !routes.has_cors {
        return None;
    }
    let table = routes.host(request::host(head))?.cors.as_ref()?;
    let response = table.response(&head.method, head.raw_path(), &head.headers)?;
    context.has_cors_policy = true;
    context.response_headers.extend(response.headers);
    if !response.is_preflight {
        return None;
    }
    let answer = DirectResponse {
        class: None,
        status: 200,
        headers: Vec::new(),
        body: Bytes::new(),
        checks: Default::default(),
    };
    Some(Action::Direct(Arc::new(answer)))
}

/// Removes the access that a backend gives. The policy alone decides, so a backend cannot admit another origin.
pub(super) fn remove_grants(head: &mut ResponseHeader) {
    head.remove_header(&header::ACCESS_CONTROL_ALLOW_ORIGIN);
    head.remove_header(&header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
    head.remove_header(&header::ACCESS_CONTROL_EXPOSE_HEADERS);
}
