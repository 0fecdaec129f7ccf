//! Polls the bundle server. Every server downloads and verifies the bundle, so that a wrong key or token shows before
//! that server leads. Only the leader applies it.
//!
//! Requests carry `If-None-Match`, so an unchanged bundle is not downloaded again. After a failure, the delay starts at
//! 0.5 s and doubles up to `--bundle-interval`, with jitter.
//!
//! Redirects are followed, except from HTTPS to HTTP, and `HTTPS_PROXY` and `NO_PROXY` apply. Long polling is not
//! supported.

use super::bundle::{SIZE_MAX, VerifiedBundle};
use super::signature::Verifier;
use super::{Basis, Flags, Opa, Refusal, backoff};
use crate::runtime::outbound::{self, Service};
use crate::runtime::{clock, lock};
use anyhow::{Context, Result, anyhow, ensure};
use reqwest::StatusCode;
use reqwest::header::{ETAG, HeaderValue, IF_NONE_MATCH};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::ApiError;
use tidegate_controller::Model;
use tokio::time::{sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 5;
/// Interval between checks for a new leader or configuration.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Commits a bundle as a change of the configuration.
#[tonic::async_trait]
pub(crate) trait BundleApplier: Send + Sync {
    /// Applies `bundle` to the configuration of `model`, unless it needs an admin's approval.
    async fn apply_unattended(&self, model: &Arc<Model>, bundle: &VerifiedBundle) -> Result<(), Box<ApiError>>;
}

/// An archive as the bundle server sent it.
struct Download {
    etag: Option<HeaderValue>,
    archive: Arc<[u8]>,
}

pub(crate) struct Poller {
    opa: Arc<Opa>,
    applier: Arc<dyn BundleApplier>,
    server: Service,
    verifier: Verifier,
    interval: Duration,
    /// The last download, even if it was invalid. It is verified at each poll, because the key file may have changed.
    last_download: Option<Download>,
}

impl Poller {
    /// Returns `None` if the flags name no bundle server.
    pub(crate) fn new(opa: Arc<Opa>, flags: &Flags, applier: Arc<dyn BundleApplier>) -> Option<Self> {
        let server = flags.bundle_server()?;
        Some(Self {
            opa,
            applier,
            server,
            verifier: flags.verifier(),
            interval: flags.bundle_interval,
            last_download: None,
        })
    }

    pub(super) async fn run(mut self) {
        let models = self.opa.deps.model.clone();
        let interval = self.interval;
        let situation = || models.latest().map(|model| (model.is_leader, Basis::of(&model)));
        let mut delays = backoff(interval);
        loop {
            let before = situation();
            let delay = if self.poll().await {
                delays = backoff(interval);
                interval
            } else {
                delays.next().unwrap_or(interval)
            };
            // A new leader or configuration may let the bundle be applied, so it ends the delay.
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
        let before = std::mem::replace(&mut lock(&self.opa.bundle).error, error.clone());
        if before != error
            && let Some(error) = &error
        {
            tracing::warn!("{error}");
        }
        error.is_none()
    }

    async fn update(&mut self) -> Result<()> {
        let url = outbound::shown(&self.server.url).to_owned();
        let archive = self.download().await.with_context(|| format!("cannot download the policy bundle {url}"))?;
        let verifier = self.verifier.clone();
        let opened =
            tokio::task::spawn_blocking(move || VerifiedBundle::open(&archive, &verifier).map(Arc::new)).await?;
        {
            let mut state = lock(&self.opa.bundle);
            state.offered = opened.as_ref().ok().cloned();
            state.downloaded = Some(clock::wall());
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
        if let Some(Download { etag: Some(etag), .. }) = &self.last_download {
            request = request.header(IF_NONE_MATCH, etag);
        }
        let mut response = outbound::send(request).await?;
        if response.status() != StatusCode::NOT_MODIFIED {
            let mut body = Vec::new();
            while let Some(chunk) = response.chunk().await.map_err(outbound::transport_error)? {
                ensure!(body.len() + chunk.len() <= SIZE_MAX, "it exceeds the limit of {} MiB", SIZE_MAX >> 20);
                body.extend_from_slice(&chunk);
            }
            self.last_download = Some(Download { etag: response.headers().get(ETAG).cloned(), archive: body.into() });
        }
        let download = self.last_download.as_ref().context("HTTP 304 Not Modified, although it was never sent")?;
        Ok(Arc::clone(&download.archive))
    }

    async fn apply(&self, bundle: &Arc<VerifiedBundle>) -> Result<()> {
        let Some(model) = self.opa.deps.model.latest() else { return Ok(()) };
        if model.mask.bundle == bundle.hash {
            lock(&self.opa.bundle).refusal = None;
            return Ok(());
        }
        // Any change would end an operator's canary, so the bundle waits until that is over.
        let is_canary = model.rollout.as_ref().is_some_and(|rollout| rollout.stage.is_canary());
        let is_refused = lock(&self.opa.bundle).refusal(&model).is_some();
        if !model.is_leader || model.plan.is_none() || is_canary || is_refused {
            return Ok(());
        }
        match self.applier.apply_unattended(&model, bundle).await {
            Ok(()) => Ok(()),
            Err(error) if error.retry => Err(anyhow!(error.message)),
            Err(error) => {
                let refusal = Refusal { bundle: bundle.hash, basis: Basis::of(&model), error: *error };
                lock(&self.opa.bundle).refusal = Some(refusal);
                Ok(())
            }
        }
    }
}
