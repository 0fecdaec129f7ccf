//! Calls to the servers and to witnesses: the agents of other clusters, which confirm a lease while no server answers.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_identity::{Identity, check_url, connect, connect_to_cluster, explain_tls_error};
use tidegate_proto::v1::csi_gates_client::CsiGatesClient;
use tidegate_proto::v1::volume_leases_client::VolumeLeasesClient;
use tidegate_proto::v1::volume_witness_client::VolumeWitnessClient;
use tidegate_proto::v1::{CsiGateStatus, LeaseGrant, LeaseRequest};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// How long a server may be silent before the next one is called too.
const HEDGE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) cluster: String,
    pub(crate) servers: Vec<String>,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) insecure_plaintext: bool,
    /// The server that answered last.
    pub(crate) preferred: AtomicUsize,
    /// By peer and URL. A call takes its channel out and returns it on success, so a dead connection is never used twice.
    pub(crate) idle: Mutex<HashMap<String, Channel>>,
}

impl Peers {
    /// Calls the agent of the cluster `witness`, or else a server.
    async fn call<T, F>(&self, witness: Option<&str>, url: &str, call: impl Fn(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let key = format!("{} {url}", witness.unwrap_or_default());
        let cached = idle().remove(&key);
        let channel = match cached {
            Some(channel) => channel,
            None => {
                let uri = check_url(url, url, self.identity.is_some(), self.insecure_plaintext);
                let uri = uri.map_err(|error| Status::unavailable(error.to_string()))?;
                let connected = match witness {
                    Some(cluster) => connect_to_cluster(cluster, uri.into(), self.identity.as_deref()).await,
                    None => connect(uri.into(), self.identity.as_deref()).await,
                };
                connected.map_err(|error| Status::unavailable(error.to_string()))?
            }
        };
        let response = call(channel.clone()).await?;
        idle().insert(key, channel);
        Ok(response.into_inner())
    }

    /// Returns the first success or `FAILED_PRECONDITION` of any server, or else `UNAVAILABLE`.
    async fn any_server<T, F>(&self, limit: Duration, call: impl Fn(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let count = self.servers.len();
        let first = self.preferred.load(Ordering::Relaxed);
        let call = &call;
        let attempt = |index: usize| async move { (index, self.call(None, &self.servers[index], call).await) };
        let mut calls = FuturesUnordered::new();
        let mut started = 0;
        let mut error = "no answer in time".to_owned();
        // Short enough that every server has been called within the first half of the time limit.
        let hedge = HEDGE_MAX.min(limit / (2 * count as u32));
        let mut expired = std::pin::pin!(sleep(limit));
        while started < count || !calls.is_empty() {
            if started < count {
                calls.push(attempt((first + started) % count));
                started += 1;
            }
            tokio::select! {
                biased;
                Some((index, result)) = calls.next() => match result {
                    Err(status) if status.code() != Code::FailedPrecondition => {
                        error = format!("{}: {}", self.servers[index], explain_tls_error(status.message()));
                    }
                    answer => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return answer;
                    }
                },
                () = &mut expired => break,
                () = sleep(hedge), if started < count => {}
            }
        }
        Err(Status::unavailable(error))
    }

    pub(crate) async fn renew(&self, request: &LeaseRequest, limit: Duration) -> Result<LeaseGrant, Status> {
        self.any_server(limit, |channel| async { VolumeLeasesClient::new(channel).renew(request.clone()).await }).await
    }

    pub(crate) async fn release(&self, request: &LeaseRequest, limit: Duration) -> Result<(), Status> {
        let call = |channel| async { VolumeLeasesClient::new(channel).release(request.clone()).await };
        self.any_server(limit, call).await.map(drop)
    }

    /// Sends `status` to the server at `url`.
    pub(crate) async fn report(&self, url: &str, status: &CsiGateStatus, limit: Duration) -> Result<(), Status> {
        let call = |channel| async { CsiGatesClient::new(channel).report(status.clone()).await };
        match timeout(limit, self.call(None, url, call)).await {
            Ok(result) => result.map(drop),
            Err(_) => Err(Status::unavailable("no answer in time")),
        }
    }

    /// Whether there are witnesses, and all of them confirm.
    pub(crate) async fn confirm(
        &self,
        witnesses: &BTreeMap<String, String>,
        request: &LeaseRequest,
        limit: Duration,
    ) -> bool {
        let call = |channel| async { VolumeWitnessClient::new(channel).confirm(request.clone()).await };
        let calls: Vec<_> = witnesses.iter().map(|(name, url)| self.call(Some(name), url, call)).collect();
        !calls.is_empty() && matches!(timeout(limit, futures::future::try_join_all(calls)).await, Ok(Ok(_)))
    }
}
