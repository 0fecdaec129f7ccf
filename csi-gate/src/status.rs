//! Checks the node's setup, and reports it to a server.
//!
//! A standby cluster mounts no managed volume. Without these reports, a mistake there would first show after a move
//! has stopped the source. One that keeps the reports from arriving, such as a wrong `--server`, shows as silence.

use crate::driver::Driver;
use crate::gate::Gate;
use crate::peers::Peers;
use std::sync::Arc;
use std::time::Duration;
use tidegate_identity::explain_tls_error;
use tidegate_proto::v1::CsiGateStatus;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval while there is a problem or the server does not answer, so that a repair shows soon.
const RETRY: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(crate) struct Reporter {
    pub(crate) gate: Arc<Gate>,
    pub(crate) driver: Driver,
    pub(crate) peers: Arc<Peers>,
    pub(crate) process_id: u64,
}

impl Reporter {
    /// Why this gate would refuse a managed volume, or never be asked about one. Empty if it finds no reason.
    async fn problem(&self) -> &'static str {
        let directory = &self.gate.directory;
        let driver_name = timeout(CALL_TIMEOUT, self.driver.name()).await;
        if !matches!(driver_name, Ok(Some(_))) {
            "the CSI driver does not answer; check --driver"
        } else if !directory.is_registered() {
            "the kubelet has never called it; register its --listen socket instead of the driver's"
        } else if !directory.watchdog_is_alive() {
            "no watchdog is running; start `csi-gate watchdog` with the same --state-dir"
        } else if self.gate.index.is_denied() {
            "it may not watch volumes and claims; bind its account to the ClusterRole tidegate-csi-gate"
        } else {
            ""
        }
    }

    /// Reports to the server at `url` until the process ends.
    pub(crate) async fn run(self, url: String) {
        let mut is_failing = false;
        loop {
            let status = CsiGateStatus {
                cluster: self.peers.cluster.clone(),
                node: self.gate.node.clone(),
                process_id: self.process_id,
                problem: self.problem().await.to_owned(),
            };
            let error = self.peers.report(&url, &status, CALL_TIMEOUT).await.err();
            if let Some(error) = &error
                && !is_failing
            {
                tracing::warn!(url, error = %explain_tls_error(error.message()), "cannot report to the server");
            }
            is_failing = error.is_some();
            let is_settled = !is_failing && status.problem.is_empty();
            sleep(if is_settled { INTERVAL } else { RETRY }).await;
        }
    }
}
