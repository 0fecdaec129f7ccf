//! Loses a cloud, and checks from outside whether the failover worked.

use super::LOST;
use super::config::{FleetKind, PODS, RATE};
use super::fleet::{PROXY, ReadinessFleet};
use crate::backend::CLASS_HEADER;
use crate::clock::now_ns;
use crate::databases::ALL_PROCESSES;
use crate::deployment::dns::{EU_CLASS, RESERVE};
use crate::dns::query::resolve;
use crate::dns::{hierarchy, host_of, name_of};
use crate::network::is_within;
use crate::raw::{RequestOutcome, SentRequest};
use crate::server_api::ApiClient;
use anyhow::{Context, Result, anyhow, ensure};
use nix::sys::signal::Signal;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Requests and writes must have succeeded in this much of the recent past.
const RECENT: Duration = Duration::from_secs(2);

/// How the lost cloud's processes fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LossMode {
    Killed,
    /// Their connections stay open, and nothing answers.
    Frozen,
}

fn recent_ns() -> u64 {
    now_ns().saturating_sub(RECENT.as_nanos() as u64)
}

impl ReadinessFleet {
    /// Checks that the lost cloud has traffic, without which its loss would test nothing.
    pub(super) async fn check_lost_cloud_serves(&self) -> Result<()> {
        let (_, splits) = self.deployment.server.splits().await?;
        let serves = splits.iter().flat_map(|split| split.shares.keys()).any(|region| is_within(region, LOST));
        ensure!(serves, "{LOST} has no traffic: {splits:?}");
        Ok(())
    }

    pub(super) async fn lose_cloud(&mut self, mode: LossMode) -> Result<()> {
        let victims = self.deployment.processes_at(LOST);
        match mode {
            LossMode::Killed => self.deployment.kill(&victims).await,
            LossMode::Frozen => self.deployment.signal(&victims, Signal::SIGSTOP),
        }
        if let Some(loaded) = &mut self.database {
            let primary = &mut loaded.database.members[0];
            match mode {
                LossMode::Killed => primary.kill(ALL_PROCESSES).await,
                LossMode::Frozen => primary.signal(ALL_PROCESSES, Signal::SIGSTOP),
            }
        }
        if let Some(volumes) = &self.volumes {
            volumes.cut_off_holder(&self.deployment)?;
        }
        Ok(())
    }

    /// Succeeds if everything that the lost cloud did is done elsewhere.
    pub(super) async fn check_failed_over(&self) -> Result<()> {
        if let Some(volumes) = &self.volumes {
            return volumes.check_moved(&self.deployment).await;
        }
        if self.kind == FleetKind::Dns {
            return self.check_clients_moved().await;
        }
        if let Some(receiver) = self.clusters.last() {
            // A fake gateway answers every request as long as it has one pod, so requests prove no capacity.
            let (_, ready) = receiver.replicas().await?;
            ensure!(ready >= PODS, "{} has {ready} of {PODS} pods", receiver.name);
        }
        if let Some(loaded) = &self.database {
            let is_written = loaded.load.acks().last().is_some_and(|ack| ack.member != 0 && ack.acked_ns > recent_ns());
            ensure!(is_written, "no other database member accepts writes");
        }
        self.check_routes_moved().await?;
        self.check_recent_requests()
    }

    /// Retries can hide a dead cloud from clients, so the routes must have left it too.
    pub(super) async fn check_routes_moved(&self) -> Result<()> {
        let mut result = Err(anyhow!("no server survives"));
        for (index, server) in self.deployment.topology.servers.iter().enumerate() {
            if result.is_err() && !is_within(&server.site, LOST) {
                result = check_routes_at(&self.deployment.server.at(index)).await.context(server.name.clone());
            }
        }
        result
    }

    fn check_recent_requests(&self) -> Result<()> {
        let since_ns = recent_ns();
        let mut recent: Vec<SentRequest> = self.requests()?;
        recent.retain(|request| request.t_done_ns > since_ns);
        ensure!(recent.len() as u64 >= RATE, "only {} requests ended in {RECENT:?}", recent.len());
        let unserved = recent.iter().filter(|request| request.outcome != RequestOutcome::Ok).count();
        ensure!(unserved == 0, "{unserved} of the last {} requests were not served", recent.len());
        if self.clusters.is_empty() {
            // Requests from before the loss would make one survivor look like two.
            let lost_endpoints = format!("payroll-{LOST}-");
            let is_early = recent.iter().any(|request| request.endpoint.starts_with(&lost_endpoints));
            ensure!(!is_early, "{LOST} served some of the recent requests");
            // The backends can serve more than their regions declare. A real region would be overloaded by all of it.
            let is_shared = recent.iter().any(|request| request.endpoint != recent[0].endpoint);
            ensure!(is_shared, "{} serves every request, which exceeds its safe limit", recent[0].endpoint);
        }
        Ok(())
    }

    async fn check_clients_moved(&self) -> Result<()> {
        let mut result = Err(anyhow!("no DNS server survives"));
        for server in hierarchy::dns_servers(&self.deployment.network) {
            if result.is_err() && !is_within(&server.site, LOST) {
                result = self.request_through_dns(server.address).await.context(server.name);
            }
        }
        result
    }

    /// Resolves an EU name at `server`. Every address must be that of the permitted edge, and serve a request.
    async fn request_through_dns(&self, server: Ipv4Addr) -> Result<()> {
        let answer = resolve(server, &name_of(EU_CLASS)).await?;
        ensure!(!answer.addresses.is_empty(), "the answer is empty");
        let http = crate::http_client(RECENT)?;
        for address in answer.addresses {
            let proxy = self.deployment.topology.proxies.iter().find(|proxy| proxy.address.ip() == address);
            let proxy = proxy.with_context(|| format!("{address} is no proxy's address"))?;
            ensure!(proxy.group == RESERVE.name, "the answer leads to {}", proxy.group);
            let request = http.get(format!("http://{}/", proxy.address));
            request
                .header("host", host_of(EU_CLASS))
                .header(CLASS_HEADER, EU_CLASS)
                .send()
                .await?
                .error_for_status()?;
        }
        Ok(())
    }
}

async fn check_routes_at(server: &ApiClient) -> Result<()> {
    let (generation, splits) = server.splits().await?;
    ensure!(!splits.is_empty(), "it has no plan");
    for split in &splits {
        let has_left = !split.shares.keys().any(|region| is_within(region, LOST));
        ensure!(has_left && split.serving == "routed" && split.shed_bps == 0, "{split:?}");
    }
    let listed = server.edges().await?;
    let is_synced = listed.edges.iter().any(|edge| edge.node == PROXY && edge.state == "synced");
    ensure!(listed.generation == generation && is_synced, "the proxy does not have plan {generation}");
    Ok(())
}
