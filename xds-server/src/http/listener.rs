//! Opens the operator API's port before the server has started.
//!
//! An unavailable store blocks startup, which is when operators need an answer. Until then every request gets a
//! not-ready error. These requests are unauthenticated, so only the log names the store's members.

use super::{Assets, HttpError, console, forward, router};
use crate::app::App;
use anyhow::{Context, Result};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tidegate_api::{ApiError, Code};
use tidegate_identity::{Identity, Listener, Peer, PortProtocol};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

/// The API listener. Routes to the full API once it is ready.
#[derive(Clone)]
pub(crate) struct ApiListener {
    assets: &'static Assets,
    api: Arc<OnceLock<StartedApi>>,
}

/// The API of a server that has started.
struct StartedApi {
    app: Arc<App>,
    router: Router,
}

impl ApiListener {
    pub(crate) fn new(assets: &'static Assets) -> Self {
        Self { assets, api: Arc::default() }
    }

    /// Serves until `ending` is cancelled. `plain_too` accepts plaintext as well as TLS.
    pub(crate) async fn serve(
        self,
        address: SocketAddr,
        plain_too: bool,
        identity: Option<Arc<Identity>>,
        ending: CancellationToken,
    ) -> Result<()> {
        let listener = Listener::bind(address, PortProtocol::Http, identity.as_ref(), plain_too).await;
        let listener = listener.map_err(|error| anyhow::anyhow!("API {error}"))?;
        let service = self.routes().into_make_service_with_connect_info::<Peer>();
        axum::serve(listener, service).with_graceful_shutdown(ending.cancelled_owned()).await.context("the API ended")
    }

    /// Starts routing requests to the full API.
    pub(crate) fn open(&self, app: &Arc<App>) {
        tracing::info!(address = %app.flags.api, tokens = app.tokens.load().count(), "operator API");
        let forwarding = from_fn_with_state(Arc::clone(app), forward::to_leader);
        let router = router(Arc::clone(app), self.assets).layer(forwarding);
        self.api.get_or_init(|| StartedApi { app: Arc::clone(app), router });
    }

    /// `None` until the server has started.
    pub(super) fn app(&self) -> Option<&Arc<App>> {
        self.api.get().map(|api| &api.app)
    }

    pub(crate) fn routes(self) -> Router {
        console::routes(&self.assets.console, Self::app).fallback(dispatch).with_state(self)
    }
}

async fn dispatch(State(ApiListener { api, .. }): State<ApiListener>, request: Request) -> Response {
    if let Some(api) = api.get() {
        // The console of another server asks whether this one is alive. No other path is open to other origins.
        let is_liveness_check = request.uri().path() == "/healthz";
        let mut response = api.router.clone().oneshot(request).await.into_response();
        if is_liveness_check {
            response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        }
        return response;
    }
    let why = "the server has not opened its store yet; see its log for the cause";
    let remedy = "bring the store back, or try another server";
    HttpError::from(ApiError::new(Code::NotReady, why, remedy).retryable()).into_response()
}
