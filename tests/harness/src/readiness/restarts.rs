//! Restarts the parts of a healthy fleet one after another, and records every loss that is called unprotected.

use super::config::{CLASS, FleetKind};
use super::faults::STOP_GRACE;
use super::fleet::{POLL_INTERVAL, ReadinessFleet, TIMEOUT};
use super::prediction::Prediction;
use crate::network::is_within;
use crate::server_api::ApiClient;
use crate::topology::OUTSIDE;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::time::Duration;
use tidegate_api::Protection;

/// Evidence from before a restart stays fresh for a moment, so "protected" does not show at once that the part is back.
const START_TIME: Duration = Duration::from_secs(3);
/// After the last restart, a false alarm that waits out its grace period would appear within this time.
const FINAL_WATCH: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum Restart {
    /// Stops the process with this name by SIGTERM, and starts it again.
    Process(&'static str),
    /// Rolls out a new image in the receiver.
    Rollout,
    ApiServer,
    /// Restarts the database member with this index, with its PostgreSQL.
    Standby(usize),
}

fn restarts(kind: FleetKind) -> Vec<Restart> {
    use Restart::{ApiServer, Process, Rollout, Standby};
    match kind {
        FleetKind::Servers => {
            let servers = ["server-gcp", "server-azure", "server-aws"];
            let store = ["etcd aws", "etcd azure", "etcd gcp"];
            let others = ["prober azure-1", "prober gcp-1", "edge"];
            [servers, store, others].concat().into_iter().map(Process).collect()
        }
        FleetKind::Cluster => vec![Rollout, Process("agent gcp-de-1"), ApiServer, Process("server-1")],
        FleetKind::Database => vec![Standby(1), Standby(2), Process("server-1")],
        FleetKind::Dns => ["dns-azure", "dns-gcp", "edge-nl-azure", "server-1"].map(Process).to_vec(),
        FleetKind::Volumes | FleetKind::Drill => vec![Process("server-1")],
    }
}

/// What `status` said while the parts of one fleet restarted.
#[derive(Debug, Default)]
pub struct RestartOutcome {
    pub restarts: usize,
    /// The number of times that a server's status was read.
    pub readings: usize,
    /// The first prediction of each false alarm, by its loss and the restart during which it appeared.
    pub alarms: BTreeMap<String, String>,
}

impl fmt::Display for RestartOutcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} false alarms in {} restarts", self.alarms.len(), self.restarts)?;
        for (when, prediction) in &self.alarms {
            write!(out, "\n! {when}: {prediction}")?;
        }
        Ok(())
    }
}

/// Runs the restarts on a new fleet, with raw files in `runs`. Fails if it is not protected again after each.
pub async fn restart_every_part(kind: FleetKind, runs: &Path) -> Result<RestartOutcome> {
    let mut fleet = ReadinessFleet::start(kind, runs).await?;
    let mut outcome = RestartOutcome::default();
    match restart_all(&mut fleet, &mut outcome).await {
        Ok(()) => Ok(outcome),
        Err(error) => Err(error.context(format!("{outcome}\n{}", fleet.diagnostics().await))),
    }
}

async fn restart_all(fleet: &mut ReadinessFleet, outcome: &mut RestartOutcome) -> Result<()> {
    fleet.await_protected(TIMEOUT).await?;
    let count = fleet.deployment.topology.servers.len();
    let servers: Vec<ApiClient> = (0..count).map(|index| fleet.deployment.server.at(index)).collect();
    for restart in restarts(fleet.kind) {
        let during = format!("the restart of {restart:?}");
        tokio::select! {
            result = fleet.restart(restart) => result.context(during.clone())?,
            never = watch(&servers, &during, outcome) => match never {},
        }
        outcome.restarts += 1;
    }
    let _ = tokio::time::timeout(FINAL_WATCH, watch(&servers, "the time after the restarts", outcome)).await;
    Ok(())
}

/// Reads the status of every server until it is cancelled.
async fn watch(servers: &[ApiClient], during: &str, outcome: &mut RestartOutcome) -> Infallible {
    loop {
        for server in servers {
            let Ok(status) = server.status().await else { continue };
            outcome.readings += 1;
            // The proxy and a single server run outside the clouds, so that location really is unprotected.
            let in_clouds = status.losses.iter().filter(|loss| !is_within(&loss.location, OUTSIDE));
            for loss in in_clouds.filter(|loss| loss.protection == Protection::Unprotected) {
                let prediction = Prediction::of(server, &status, &loss.location).await;
                let text = format!("{prediction}  `status` said {:?}", status.unprotected);
                outcome.alarms.entry(format!("{} during {during}", loss.location)).or_insert(text);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl ReadinessFleet {
    /// Returns when the part is back, as a rolling deploy waits before it takes the next one.
    async fn restart(&mut self, restart: Restart) -> Result<()> {
        match restart {
            Restart::Process(name) => {
                let names = self.processes(&[name])?;
                self.deployment.stop(&names, STOP_GRACE).await;
                self.deployment.restart(&names)?;
            }
            Restart::Rollout => {
                self.kubectl(&format!("-n payroll set image deployment/{CLASS} app=registry.invalid/next:2")).await?;
                self.kubectl(&format!("-n payroll rollout status deployment/{CLASS} --timeout=90s")).await?;
            }
            Restart::ApiServer => {
                let receiver = self.clusters.last_mut().context("the fleet has no cluster")?;
                receiver.control_plane.restart_api_server().await?;
            }
            Restart::Standby(index) => {
                let database = self.database_mut()?;
                database.members[index].stop().await;
                database.members[index].start()?;
                database.steady().await?;
            }
        }
        tokio::time::sleep(START_TIME).await;
        if self.deployment.etcd.is_some() {
            self.deployment.await_control_healthy(TIMEOUT).await?;
        }
        self.await_protected(TIMEOUT).await
    }
}
