//! The `ProberFeed` client: streams the target list from one server at a time and caches it on disk.
//!
//! Plaintext is only allowed on loopback unless explicitly enabled. An invalid list is neither used nor cached.

use crate::targets;
use backon::BackoffBuilder;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::probe::{LIST_BYTES_MAX, ProbeList};
use tidegate_domain::Name;
use tidegate_identity::{Identity, check_url, explain_tls_error};
use tidegate_proto::v1::prober_feed_client::ProberFeedClient;
use tidegate_proto::v1::{TargetList, WatchTargets};
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Keep-alive interval and timeout. A silent server failure is noticed after twice this.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

pub(crate) struct TargetFeed {
    pub(crate) vantage: Name,
    pub(crate) servers: Vec<Server>,
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) lists: watch::Sender<Option<Arc<ProbeList>>>,
}

/// A server's endpoint and this prober's client identity.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    endpoint: Endpoint,
    identity: Option<Arc<Identity>>,
}

impl Server {
    /// Parses a server address. Plaintext requires loopback or `insecure`.
    pub(crate) fn new(address: &str, identity: Option<&Arc<Identity>>, insecure: bool) -> anyhow::Result<Self> {
        let uri = check_url(&format!("--server {address}"), address, identity.is_some(), insecure)?;
        let endpoint = Endpoint::from(uri)
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        Ok(Self { endpoint, identity: identity.cloned() })
    }

    pub(crate) fn uri(&self) -> &http::Uri {
        self.endpoint.uri()
    }

    /// Opens a new connection with the current certificates.
    pub(crate) async fn connect(&self) -> anyhow::Result<Channel> {
        Ok(tidegate_identity::connect(self.endpoint.clone(), self.identity.as_deref()).await?)
    }
}

/// Endless retry delays, from 200 ms to 5 s with jitter.
pub(crate) fn backoff() -> impl Iterator<Item = Duration> {
    let builder = backon::ExponentialBuilder::default().with_jitter().without_max_times();
    builder.with_min_delay(Duration::from_millis(200)).with_max_delay(Duration::from_secs(5)).build()
}

impl TargetFeed {
    /// Follows the feed forever, moving to the next server when a stream ends.
    pub(crate) async fn run(self) {
        let mut delays = backoff();
        let mut attempt = 0;
        loop {
            let server = &self.servers[attempt % self.servers.len()];
            let (was_open, error) = self.follow(server).await;
            if was_open {
                delays = backoff();
            }
            let error = explain_tls_error(&format!("{error:#}"));
            tracing::warn!(server = %server.uri(), error, "target feed ended; keeping the current list");
            attempt += 1;
            tokio::time::sleep(delays.next().unwrap_or(CONNECT_TIMEOUT)).await;
        }
    }

    /// Validates and caches a list on another thread. A large one would hold up the probes.
    async fn accept(&self, wire: TargetList) -> anyhow::Result<ProbeList> {
        let current = self.lists.borrow().clone();
        let folder = self.state_dir.clone();
        let accept = move || targets::accept(current.as_deref(), wire, folder.as_deref());
        Ok(tokio::task::spawn_blocking(accept).await??)
    }

    /// Follows one server's stream. Returns whether it opened and why it ended.
    async fn follow(&self, server: &Server) -> (bool, anyhow::Error) {
        let have_revision = self.lists.borrow().as_ref().map(|list| list.revision.0.to_vec()).unwrap_or_default();
        let only = self.servers.len() == 1;
        let watch = WatchTargets { vantage: self.vantage.to_string(), have_revision, only, sweeps: true };
        let opened = async {
            let mut client = ProberFeedClient::new(server.connect().await?).max_decoding_message_size(LIST_BYTES_MAX);
            anyhow::Ok(client.watch(watch).await?.into_inner())
        };
        let mut stream = match opened.await {
            Ok(stream) => stream,
            Err(error) => return (false, error),
        };
        tracing::info!(server = %server.uri(), "following the target feed");
        loop {
            match stream.message().await {
                Ok(Some(wire)) => match self.accept(wire).await {
                    Ok(list) => {
                        self.lists.send_replace(Some(Arc::new(list)));
                    }
                    Err(error) => tracing::error!(%error, "new target list rejected; keeping the current one"),
                },
                Ok(None) => return (true, anyhow::anyhow!("the server ended the stream")),
                Err(status) => return (true, status.into()),
            }
        }
    }
}
