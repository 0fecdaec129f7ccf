//! The connection to the API, and the check that it answers.

use arc_swap::ArcSwap;
use kube::config::{KubeConfigOptions, Kubeconfig};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// While the cluster's ID is unknown, it is requested once in this many checks.
const ID_RETRY_TICKS: u64 = 30;
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// No usable credentials were found.
#[derive(Debug, thiserror::Error)]
#[error("no Kubernetes credentials: {0}. Run in a pod with a service account, or pass --kubeconfig and --context")]
pub struct ConnectError(String);

impl ConnectError {
    /// The cause, without the hint at an agent's flags.
    #[must_use]
    pub fn cause(&self) -> &str {
        &self.0
    }
}

/// Why the API failed its check, as a phrase that follows its URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
struct LivenessError(String);

/// The outcome of the periodic check.
#[derive(Debug, Clone, Default)]
pub struct ApiHealth {
    /// The UID of the namespace `kube-system`, which identifies the cluster; empty until it could be read.
    pub cluster_id: String,
    /// The last successful check.
    pub answered: Option<Instant>,
    /// Why the latest check failed, with the fix; empty if it succeeded.
    pub error: String,
}

/// A client of one cluster's API. Clones share connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) kube: kube::Client,
    url: String,
    health: Arc<ArcSwap<ApiHealth>>,
    created: Instant,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("url", &self.url).finish_non_exhaustive()
    }
}

fn get(path: &'static str) -> http::Request<Vec<u8>> {
    let mut request = http::Request::new(Vec::new());
    *request.uri_mut() = http::Uri::from_static(path);
    request
}

impl Client {
    /// Reads the given kubeconfig, or else the default one or the pod's service account. Sends no request.
    pub async fn new(kubeconfig: Option<&Path>, context: Option<&str>) -> Result<Self, ConnectError> {
        let failed = |error: &dyn std::fmt::Display| ConnectError(error.to_string());
        let options = KubeConfigOptions { context: context.map(str::to_owned), ..KubeConfigOptions::default() };
        let mut config = match (kubeconfig, context) {
            (Some(path), _) => {
                let file = Kubeconfig::read_from(path).map_err(|e| failed(&e))?;
                kube::Config::from_custom_kubeconfig(file, &options).await.map_err(|e| failed(&e))?
            }
            (None, Some(_)) => kube::Config::from_kubeconfig(&options).await.map_err(|e| failed(&e))?,
            (None, None) => kube::Config::infer().await.map_err(|e| failed(&e))?,
        };
        // Hidden retries would send a write long after a newer one was decided.
        config.default_retry = false;
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        let url = config.cluster_url.to_string();
        let kube = kube::Client::try_from(config).map_err(|e| failed(&e))?;
        Ok(Self { kube, url, health: Arc::default(), created: Instant::now() })
    }

    /// Milliseconds since the client was created: the clock by which reports date their rehearsals.
    #[must_use]
    pub fn uptime_ms(&self) -> u64 {
        self.created.elapsed().as_millis() as u64
    }

    /// The latest result of [`Self::monitor`].
    #[must_use]
    pub fn health(&self) -> Arc<ApiHealth> {
        self.health.load_full()
    }

    /// Checks the API every second, because a dead watch looks like a quiet one. Never returns.
    pub async fn monitor(self) {
        let mut ticks = tokio::time::interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for tick in 0..=u64::MAX {
            ticks.tick().await;
            let before = self.health();
            // The ID is read again after every outage, and now and then while it is unknown.
            let id_due =
                !before.error.is_empty() || (before.cluster_id.is_empty() && tick.is_multiple_of(ID_RETRY_TICKS));
            let health = match self.check().await {
                Ok(()) => {
                    let id = if id_due { self.cluster_id().await } else { None };
                    let cluster_id = id.unwrap_or_else(|| before.cluster_id.clone());
                    ApiHealth { answered: Some(Instant::now()), error: String::new(), cluster_id }
                }
                Err(reason) => ApiHealth {
                    answered: before.answered,
                    cluster_id: before.cluster_id.clone(),
                    error: format!("the Kubernetes API at {} {reason}", self.url),
                },
            };
            let was_answering = before.answered.is_some() && before.error.is_empty();
            if health.error.is_empty() && !was_answering {
                tracing::info!(url = self.url, "the Kubernetes API answers");
            } else if health.error != before.error {
                tracing::warn!("{}", health.error);
            }
            self.health.store(Arc::new(health));
        }
    }

    async fn cluster_id(&self) -> Option<String> {
        let request = get("/api/v1/namespaces/kube-system");
        let namespace: serde_json::Value = timeout(CHECK_TIMEOUT, self.kube.request(request)).await.ok()?.ok()?;
        namespace["metadata"]["uid"].as_str().map(str::to_owned)
    }

    /// `/livez` covers etcd, which `/version` does not, and every authenticated user may read it.
    async fn check(&self) -> Result<(), LivenessError> {
        const REACH: &str = "check the control plane and the agent's network path to it";
        match timeout(CHECK_TIMEOUT, self.kube.request_text(get("/livez"))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(kube::Error::Api(status))) => Err(LivenessError(match status.code {
                401 => "rejects the agent's credentials: renew its token or kubeconfig".to_owned(),
                403 => "denies `get /livez`: apply the ClusterRole of deploy/kubernetes/rbac.yaml".to_owned(),
                code => format!("answers /livez with status {code}: check the API server and its etcd"),
            })),
            Ok(Err(error)) => {
                let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
                let cause = causes.last().unwrap_or(&error).to_string();
                let fix = if cause.contains("certificate") {
                    "check the API server's certificate and the CA in the kubeconfig"
                } else {
                    REACH
                };
                Err(LivenessError(format!("is unreachable ({cause}): {fix}")))
            }
            Err(_) => Err(LivenessError(format!("does not answer in time: {REACH}"))),
        }
    }
}
