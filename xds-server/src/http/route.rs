//! One row of the route table, and the check that runs before its handler.

use super::auth::Caller;
use super::extract::whole_body;
use super::{HttpError, task_failed};
use crate::app::App;
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use futures::StreamExt;
use std::sync::Arc;
use tidegate_api::access::Needs;
use tidegate_api::tokens::Role;
use tidegate_controller::Input;

/// The largest body of a request that needs no token.
const PUBLIC_BODY_MAX: usize = 64 << 10;

/// A method and path, with the role that they need and their handler.
pub(crate) struct Route {
    #[cfg_attr(not(any(test, feature = "openapi")), expect(dead_code, reason = "the handler has its own method"))]
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) needs: Needs,
    handler: MethodRouter<Arc<App>>,
}

impl Route {
    pub(super) fn get<H: Handler<T, Arc<App>>, T: 'static>(path: &'static str, needs: Needs, handler: H) -> Self {
        Self { method: Method::GET, path, needs, handler: routing::get(handler) }
    }

    pub(super) fn post<H: Handler<T, Arc<App>>, T: 'static>(path: &'static str, needs: Needs, handler: H) -> Self {
        Self { method: Method::POST, path, needs, handler: routing::post(handler) }
    }

    /// Lets the handler finish even if the client disconnects. A handler needs this if it stores a change first and
    /// audits it afterwards.
    pub(super) fn uninterrupted(mut self) -> Self {
        self.handler = self.handler.route_layer(middleware::from_fn(run_to_end));
        self
    }
}

async fn run_to_end(request: Request, next: Next) -> Result<Response, HttpError> {
    Ok(tokio::spawn(next.run(request)).await.map_err(|error| task_failed(&error))?)
}

/// Routes each row to its handler, behind the check of its role.
pub(super) fn router(app: &Arc<App>, routes: Vec<Route>) -> Router<Arc<App>> {
    let mut router = Router::new();
    for Route { path, needs, mut handler, .. } in routes {
        if let Some(least_role) = needs.least_role() {
            // A client that polls with the wrong token would fill the journal with refused reads.
            let is_audited = needs != Needs::Read(Role::Viewer);
            let check = RoleCheck { app: Arc::clone(app), least_role, path, is_audited };
            handler = handler.route_layer(middleware::from_fn_with_state(check, admit));
        } else {
            handler = handler.route_layer(DefaultBodyLimit::max(PUBLIC_BODY_MAX));
        }
        router = router.route(path, handler);
    }
    router
}

#[derive(Clone)]
struct RoleCheck {
    app: Arc<App>,
    least_role: Role,
    /// The route's pattern. Unlike the request's path, it contains no text from the caller.
    path: &'static str,
    /// Whether a refusal is journaled.
    is_audited: bool,
}

impl RoleCheck {
    /// The sender of a request, if it has the role now.
    async fn caller(&self, parts: &Parts) -> Result<Caller, HttpError> {
        let caller = Caller::authenticate(&self.app, parts)?;
        let what = format!("{} {}", parts.method, self.path);
        if let Err(error) = caller.needs(self.least_role, &what) {
            if self.is_audited {
                let by = caller.subject.clone();
                let refusal = Input::Refused { by, reason: String::new(), request: what, why: error.message.clone() };
                let _ = self.app.inputs.send(refusal).await;
            }
            return Err(error.into());
        }
        Ok(caller)
    }
}

/// Authenticates a request and checks its role, whether or not the handler asks for the caller.
async fn admit(State(check): State<RoleCheck>, request: Request, next: Next) -> Result<Response, HttpError> {
    let (mut parts, mut body) = request.into_parts();
    let mut caller = check.caller(&parts).await?;
    if parts.method == Method::POST {
        // A client can delay its body for as long as it likes, and its credential or role may end meanwhile.
        body = whole_body(Request::from_parts(parts.clone(), body)).await?;
        caller = check.caller(&parts).await?;
    }

    let credentials = parts.clone();
    parts.extensions.insert(caller);
    let response = next.run(Request::from_parts(parts, body)).await;
    Ok(response.map(|body| end_with_credential(check.app, credentials, body)))
}

/// Ends a streamed response once its credential has expired or is revoked. Otherwise a client that follows the events
/// would keep reading for as long as it stays connected.
fn end_with_credential(app: Arc<App>, credentials: Parts, body: Body) -> Body {
    if HttpBody::size_hint(&body).exact().is_some() {
        return body;
    }
    let is_valid = move || Caller::authenticate(&app, &credentials).is_ok();
    Body::from_stream(body.into_data_stream().take_while(move |_| std::future::ready(is_valid())))
}
