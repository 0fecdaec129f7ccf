//! The stream to one server, reopened for as long as the agent runs.

use crate::Key;
use crate::desired::Desired;
use crate::reports::{Encoder, Snapshot};
use anyhow::{Context, bail};
use backon::{BackoffBuilder, ExponentialBuilder};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_identity::{Identity, explain_tls_error};
use tidegate_kubernetes::{ApiHealth, Client};
use tidegate_proto::v1::ClusterReport;
use tidegate_proto::v1::cluster_agents_client::ClusterAgentsClient;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The HTTP/2 keep-alive interval and its timeout, so a server that vanishes is noticed after twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Servers expect a report every second. This is shorter, to allow for scheduling delay.
const HEARTBEAT: Duration = Duration::from_millis(900);
const DESIRED_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Link {
    pub(crate) index: usize,
    pub(crate) endpoint: Endpoint,
    pub(crate) cluster: String,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) client: Client,
    pub(crate) desired: watch::Sender<Desired>,
    pub(crate) snapshots: watch::Receiver<Arc<Snapshot>>,
}

impl Link {
    pub(crate) async fn run(self) {
        // Jitter adds up to the whole delay again.
        let backoff = ExponentialBuilder::new()
            .with_min_delay(RETRY_MIN / 2)
            .with_max_delay(RETRY_MAX / 2)
            .with_jitter()
            .without_max_times();
        let mut delays = backoff.build();
        let mut last_logged_error = String::new();
        loop {
            let started = Instant::now();
            let Err(error) = self.sync().await;
            self.desired.send_modify(|desired| desired.disconnect(self.index));
            // A stream that lasted this long had connected, so this is a new outage.
            if started.elapsed() > 2 * CONNECT_TIMEOUT {
                delays = backoff.build();
                last_logged_error = String::new();
            }
            let error = explain_tls_error(&format!("{error:#}"));
            if error != last_logged_error {
                tracing::warn!(server = %self.endpoint.uri(), error, "no stream to the server; retrying");
                last_logged_error = error;
            }
            sleep(delays.next().unwrap_or(RETRY_MAX)).await;
        }
    }

    /// Waits until the API's health meets `condition`, and returns the cluster's ID.
    async fn cluster_id_when(&self, condition: impl Fn(&ApiHealth) -> bool) -> String {
        while !condition(&self.client.health()) {
            sleep(RETRY_MIN).await;
        }
        self.client.health().cluster_id.clone()
    }

    async fn sync(&self) -> anyhow::Result<Infallible> {
        // The stream's metadata carries the cluster's ID, so wait for the first check of the API, whatever its result.
        let id = self.cluster_id_when(|health| health.answered.is_some() || !health.error.is_empty()).await;
        let endpoint = self.endpoint.clone().http2_keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
        let connecting = tidegate_identity::connect(endpoint.keep_alive_while_idle(true), self.identity.as_deref());
        let channel = timeout(CONNECT_TIMEOUT, connecting).await.context("connecting")??;
        // One slot: a slow server gets fewer, merged reports instead of a backlog.
        let (reports, outgoing) = mpsc::channel(1);
        // The workloads in this server's latest desired state. `None` until it has sent one.
        let (listed, listed_changes) = watch::channel(None);
        tokio::select! {
            error = self.receive(channel, &id, outgoing, listed) => error,
            _ = self.cluster_id_when(|health| health.cluster_id != id) => bail!("the cluster's ID must be sent again"),
            never = self.send(reports, listed_changes) => match never {},
        }
    }

    async fn receive(
        &self,
        channel: Channel,
        cluster_id: &str,
        outgoing: mpsc::Receiver<ClusterReport>,
        listed: watch::Sender<Option<BTreeSet<Key>>>,
    ) -> anyhow::Result<Infallible> {
        let mut client = ClusterAgentsClient::new(channel).max_decoding_message_size(DESIRED_BYTES_MAX);
        let mut request = tonic::Request::new(ReceiverStream::new(outgoing));
        request.metadata_mut().insert("tidegate-cluster-id", cluster_id.parse()?);
        let mut states = client.sync(request).await?.into_inner();
        while let Some(state) = states.message().await? {
            let keys = state.workloads.iter().map(|w| (w.namespace.clone(), w.deployment.clone())).collect();
            let previous_keys = listed.send_replace(Some(keys));
            if previous_keys.is_none() {
                tracing::info!(server = %self.endpoint.uri(), term = state.term, "connected");
            }
            self.desired.send_modify(|desired| desired.receive(self.index, state));
        }
        bail!("the server ended the stream")
    }

    async fn send(
        &self,
        reports: mpsc::Sender<ClusterReport>,
        mut listed: watch::Receiver<Option<BTreeSet<Key>>>,
    ) -> Infallible {
        let mut snapshots = self.snapshots.clone();
        let mut encoder = Encoder::default();
        let mut heartbeat_due = tokio::time::Instant::now();
        loop {
            if let Some(keys) = listed.borrow_and_update().as_ref() {
                encoder.server_lists(keys);
            }
            let snapshot = Arc::clone(&snapshots.borrow_and_update());
            let heartbeat = tokio::time::Instant::now() >= heartbeat_due;
            for report in encoder.encode(&snapshot, heartbeat) {
                // The receiving half reports why the stream closed.
                let Ok(slot) = reports.reserve().await else { std::future::pending().await };
                let health = self.client.health();
                slot.send(ClusterReport {
                    cluster: self.cluster.clone(),
                    agent_version: env!("CARGO_PKG_VERSION").to_owned(),
                    api_age_ms: health.answered.map(|at| at.elapsed().as_millis() as u64),
                    api_error: health.error.clone(),
                    uptime_ms: self.client.uptime_ms(),
                    ..report
                });
                heartbeat_due = tokio::time::Instant::now() + HEARTBEAT;
            }
            tokio::select! {
                Ok(()) = snapshots.changed() => {}
                Ok(()) = listed.changed() => {}
                () = tokio::time::sleep_until(heartbeat_due) => {}
            }
        }
    }
}
