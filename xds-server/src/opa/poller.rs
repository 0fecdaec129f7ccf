//! Polls the bundle server. Every server downloads and verifies the bundle, so that a wrong key or token shows before
//! that server leads. Only the leader applies it.

use super::bundle::{SIZE_MAX, VerifiedBundle};
use super::{Basis, Refusal, backoff};
use crate::app::App;
use crate::http;
use crate::runtime::outbound::{self, Service};
use crate::runtime::{clock, lock};
use anyhow::{Context, Result, anyhow, ensure};
use reqwest::StatusCode;
use reqwest::header::{ETAG, HeaderValue, IF_NONE_MATCH};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 5;
/// Interval between checks for a new leader or configuration.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Poller {
    app: Arc<App>,
    server: Service,
    /// The last download, even if it was invalid. It is verified at each poll, because the key file may have changed.
    archive: Option<(Option<HeaderValue>, Arc<[u8]>)>,
}

impl Poller {
    pub(crate) fn new(app: Arc<App>, server: Service) -> Self {
        Self { app, server, archive: None }
    }

    pub(super) async fn run(mut self) {
        let app = Arc::clone(&self.app);
        let interval = self.app.flags.opa.bundle_interval;
        let situation = || app.model.load().as_deref().map(|model| (model.is_leader, Basis::of(model)));
        let mut delays = backoff(interval);
        loop {
            let before = situation();
            let delay = if self.poll().await {
                delays = backoff(interval);
                interval
            } else {
                delays.next().unwrap_or(interval)
            };
            let changed = async {
                while situation() == before {
                    sleep(WATCH_INTERVAL).await;
                }
            };
            let _ = timeout(delay, changed).await;
        }
    }

    /// Polls once, and records the result. Returns whether it succeeded.
    pub(crate) async fn poll(&mut self) -> bool {
        let error = self.update().await.err().map(|error| format!("{error:#}"));
        let before = std::mem::replace(&mut lock(&self.app.opa.bundle).error, error.clone());
        if let Some(error) = error.as_ref().filter(|_| before != error) {
            tracing::warn!("{error}");
        }
        error.is_none()
    }

    async fn update(&mut self) -> Result<()> {
        let url = outbound::shown(&self.server.url).to_owned();
        let archive = self.download().await.with_context(|| format!("cannot download the policy bundle {url}"))?;
        let verifier = self.app.flags.opa.verifier();
        let opened =
            tokio::task::spawn_blocking(move || VerifiedBundle::open(&archive, &verifier).map(Arc::new)).await?;
        {
            let mut state = lock(&self.app.opa.bundle);
            (state.offered, state.downloaded) = (opened.as_ref().ok().cloned(), Some(clock::wall()));
        }
        let bundle = opened.with_context(|| format!("the policy bundle {url} is invalid"))?;
        self.apply(&bundle).await.with_context(|| format!("the policy bundle {url} cannot be applied yet"))
    }

    async fn download(&mut self) -> Result<Arc<[u8]>> {
        // Object stores redirect. The token is not sent on to another host.
        let redirects = reqwest::redirect::Policy::limited(REDIRECTS_MAX);
        let http = self.server.client().await?.redirect(redirects).referer(false);
        let http = http.https_only(self.server.url.scheme() == "https").timeout(REQUEST_TIMEOUT).build()?;
        let mut request = http.get(self.server.url.clone()).header("prefer", "modes=snapshot");
        if let Some((Some(etag), _)) = &self.archive {
            request = request.header(IF_NONE_MATCH, etag);
        }
        let mut response = outbound::send(request).await?;
        if response.status() != StatusCode::NOT_MODIFIED {
            let mut body = Vec::new();
            while let Some(chunk) = response.chunk().await.map_err(outbound::transport_error)? {
                ensure!(body.len() + chunk.len() <= SIZE_MAX, "it exceeds the limit of {} MiB", SIZE_MAX >> 20);
                body.extend_from_slice(&chunk);
            }
            self.archive = Some((response.headers().get(ETAG).cloned(), body.into()));
        }
        Ok(Arc::clone(&self.archive.as_ref().context("HTTP 304 Not Modified, although it was never sent")?.1))
    }

    async fn apply(&self, bundle: &Arc<VerifiedBundle>) -> Result<()> {
        let Some(model) = self.app.model.load_full() else { return Ok(()) };
        if model.mask.bundle == bundle.hash {
            lock(&self.app.opa.bundle).refusal = None;
            return Ok(());
        }
        // Any change would end an operator's canary.
        let is_canary = model.rollout.as_ref().is_some_and(|rollout| rollout.stage.is_canary());
        let is_refused = lock(&self.app.opa.bundle).refusal(&model).is_some();
        if !model.is_leader || model.plan.is_none() || is_canary || is_refused {
            return Ok(());
        }
        match http::apply_bundle_unattended(&self.app, &model, bundle).await {
            Ok(()) => Ok(()),
            Err(error) if error.retry => Err(anyhow!(error.message)),
            Err(error) => {
                let refusal = Refusal { bundle: bundle.hash, basis: Basis::of(&model), error: *error };
                lock(&self.app.opa.bundle).refusal = Some(refusal);
                Ok(())
            }
        }
    }
}
