//! Records Tidegate's own account of an episode: its problems, its status and its weights.

use super::causes::{Diagnosis, DiagnosisLog};
use crate::server_api::ApiClient;
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_api::Status;
use tidegate_api::problems::Problems;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The baseline's are empty.
#[derive(Debug, Default)]
pub(super) struct Reports {
    pub diagnoses: Vec<Diagnosis>,
    /// The seconds in which `status` said `ok`, since the clients began.
    pub ok_seconds: BTreeSet<u64>,
    /// How often the regions' weights changed.
    pub weight_moves: usize,
}

/// Polls the server. Dropping it stops the polling.
#[derive(Debug)]
pub(super) struct ReportPoller {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<Reports>>,
}

impl ReportPoller {
    pub(super) fn start(api: ApiClient, began: Instant) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self { stop, task: tokio::spawn(poll(api, began, stopped)) }
    }

    /// Fails if the server never answered, which would otherwise count as reporting nothing wrong.
    pub(super) async fn finish(self) -> Result<Reports> {
        drop(self.stop);
        self.task.await?
    }
}

async fn poll(api: ApiClient, began: Instant, mut stopped: oneshot::Receiver<()>) -> Result<Reports> {
    let mut log = DiagnosisLog::default();
    let mut ok_seconds = BTreeSet::new();
    let mut weights: Vec<Vec<BTreeMap<String, u64>>> = Vec::new();
    while timeout(POLL_INTERVAL, &mut stopped).await.is_err() {
        let responses = tokio::try_join!(
            api.get::<Problems>("/v1/problems"),
            api.get::<Status>("/v1/status?quick=true"),
            api.splits()
        );
        // An event may have killed the server.
        let Ok((problems, status, (_, splits))) = responses else { continue };
        let second = began.elapsed().as_secs();
        log.record(second, problems.problems);
        if status.summary == "ok" {
            ok_seconds.insert(second);
        }
        weights.push(splits.into_iter().map(|split| split.shares).collect());
    }
    ensure!(!weights.is_empty(), "the server never reported its problems, status and splits");
    weights.dedup();
    Ok(Reports { diagnoses: log.diagnoses, ok_seconds, weight_moves: weights.len() - 1 })
}
