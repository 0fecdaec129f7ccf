//! Starts and monitors a test deployment's control plane: the probers, and either one server with a local store or
//! several on etcd.

use super::TestDeployment;
use crate::clock::now_ns;
use crate::etcd::Etcd;
use crate::fleet_dir;
use crate::network::is_within;
use crate::programs;
use crate::raw::ServerLine;
use crate::timeline::{Icon, Timeline};
use crate::topology::ControlPlane;
use crate::wait::until_some;
use anyhow::{Context, Result, bail};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

/// The servers' key prefix in etcd.
const PREFIX: &str = "/tidegate";
/// Time allowed for a control plane component to start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

impl TestDeployment {
    pub(crate) async fn start_control(&mut self, flags: &[String], timeline: &Timeline) -> Result<()> {
        let documents = fleet_dir::documents(&self.fleet, &self.policy)?;
        fleet_dir::write(&self.paths.file("fleet"), &documents)?;
        if self.options.servers == ControlPlane::EachProvider {
            self.start_etcd().await?;
        }
        for (i, at) in self.topology.servers.clone().iter().enumerate() {
            let store = self.etcd.as_ref().map(|etcd| etcd.store_url_preferring(i, PREFIX));
            let mut spec = programs::server(&self.paths, &self.secrets, at, store)?;
            spec.args.extend_from_slice(flags);
            self.start(&spec)?;
            // The first server becomes leader because it starts first.
            self.await_server(i).await?;
            let server = self.server.at(i);
            self.tasks.spawn(server.follow(Arc::clone(&self.event_log)));
        }
        self.start_agents().await?;
        for vantage in self.topology.vantages.clone() {
            self.start(&programs::prober(&self.paths, &self.topology, &self.secrets, &vantage)?)?;
        }
        self.await_probers(timeline).await
    }

    /// Starts one etcd member next to each server. Returns the store's URL.
    pub(super) async fn start_etcd(&mut self) -> Result<String> {
        let ip = |at: IpAddr| if let IpAddr::V4(ip) = at { ip } else { Ipv4Addr::UNSPECIFIED };
        let sites: Vec<_> = self.topology.servers.iter().map(|s| (s.site.clone(), ip(s.api.ip()))).collect();
        let mut etcd = self.configure_etcd(&sites, &self.paths.work)?;
        for flag in self.options.etcd_flags {
            etcd.add_flag(flag);
        }
        for spec in etcd.process_specs() {
            self.start(&spec)?;
        }
        etcd.leader().await?;
        let url = etcd.store_url_preferring(0, PREFIX);
        self.etcd = Some(etcd);
        Ok(url)
    }

    /// Waits until server `i` responds and there is a leader.
    pub(crate) async fn await_server(&self, i: usize) -> Result<()> {
        let (server, name) = (self.server.at(i), &self.topology.servers[i].name);
        let what = format!("the operator API of {name}");
        let ready = until_some(&what, STARTUP_TIMEOUT, || async {
            let status = server.status().await.ok()?;
            status.leader.is_none_or(|d| !d.name.is_empty()).then_some(())
        });
        ready.await.map_err(|e| anyhow::anyhow!("{e}\n{}", self.log_tail(name)))
    }

    /// Waits until every server receives reports from all probers and serves the leader's committed plan.
    async fn await_probers(&self, timeline: &Timeline) -> Result<()> {
        let mut plans = Vec::new();
        for (i, at) in self.topology.servers.iter().enumerate() {
            let server = self.server.at(i);
            let all = until_some("all probers reporting and a plan committed", Duration::from_secs(60), || async {
                let s = server.status().await.ok()?;
                let all_reporting = s.vantages_eligible == s.vantages_configured && s.vantages_configured > 0;
                (all_reporting && s.generation > 0 && s.unhealthy.is_empty()).then_some(s)
            });
            match all.await {
                Ok(status) => plans.push(status),
                Err(e) => {
                    let seen = server.status().await.map(|s| format!("{s:?}")).unwrap_or_default();
                    bail!("{e}\n{seen}\n{}", self.log_tail(&at.name));
                }
            }
        }
        let Some(status) = plans.pop() else { return Ok(()) };
        let (n, generation) = (status.vantages_eligible, status.generation);
        timeline.log(Icon::Seen, &format!("{n} probers are reporting, and routing plan {generation} is active"));
        if let Some(leader) = status.leader.filter(|_| self.topology.servers.len() > 1) {
            timeline.note(&format!(
                "{} servers share an etcd; {} is the leader",
                self.topology.servers.len(),
                leader.name
            ));
        }
        Ok(())
    }

    /// Resets all server and etcd connections in a provider that returns errors, in both directions. A server outside
    /// all providers is unaffected.
    pub(crate) fn refuse_control(&self, provider: &str, on: bool) -> Result<()> {
        let Ok(i) = self.server_in(provider) else { return Ok(()) };
        let at = &self.topology.servers[i];
        let ports = [at.api.port(), at.ads.port(), crate::etcd::CLIENT_PORT, crate::etcd::PEER_PORT];
        self.network.reset_connections(provider, &ports, on)
    }

    /// Index of the server in a provider.
    pub(crate) fn server_in(&self, provider: &str) -> Result<usize> {
        let found = self.topology.servers.iter().position(|s| is_within(&s.site, provider));
        found.ok_or_else(|| anyhow::anyhow!("no server runs in {provider}"))
    }

    /// Index of the leader, according to the server currently queried.
    pub async fn leader(&self) -> Result<usize> {
        let Some(leader) = self.server.status().await?.leader else { return Ok(0) };
        let found = self.topology.servers.iter().position(|s| s.name == leader.name);
        found.context("there is no leader")
    }

    /// Directs further queries to a server that is neither located in `dead` nor listed in `killed`.
    pub(crate) fn query_live_server(&self, dead: &[String], killed: &[String]) {
        let is_live =
            |location: &str, name: &String| !dead.iter().any(|d| is_within(location, d)) && !killed.contains(name);
        if let Some(i) = self.topology.servers.iter().position(|s| is_live(&s.site, &s.name)) {
            self.server.select(i);
        }
    }

    pub(crate) fn store(&self) -> Result<&Etcd> {
        self.etcd.as_ref().context("this deployment has no etcd")
    }

    /// Moves etcd leadership to the member next to server `i`. Records and returns its location.
    pub(crate) async fn move_store_leader(&self, i: usize) -> Result<String> {
        self.store()?.move_leader(i).await?;
        let location = self.topology.servers[i].site.clone();
        self.event_log.write(&ServerLine::StoreLeader { t_ns: now_ns(), place: location.clone() });
        Ok(location)
    }

    /// Index of the server next to the etcd leader.
    pub async fn store_leader(&self) -> Result<usize> {
        self.store()?.leader().await
    }

    /// Process names of the etcd members, in server order.
    pub(crate) fn store_members(&self) -> Vec<String> {
        self.etcd.iter().flat_map(Etcd::process_specs).map(|r| r.name).collect()
    }

    /// Waits until etcd agrees on a leader and all servers see all probers and agree on generation and leader. Returns
    /// the leader's name.
    pub(crate) async fn await_control_healthy(&self, limit: Duration) -> Result<String> {
        until_some("etcd is healthy", limit, || async { self.store().ok()?.agrees().await.then_some(()) }).await?;
        let servers: Vec<_> = (0..self.topology.servers.len()).map(|i| self.server.at(i)).collect();
        let healthy = until_some("all servers are healthy", limit, || async {
            let all = futures::future::join_all(servers.iter().map(|server| server.status())).await;
            let all: Vec<_> = all.into_iter().map(|s| s.ok()).collect::<Option<_>>()?;
            let all_healthy = all.iter().all(|s| s.vantages_eligible == s.vantages_configured && s.store == "ok");
            let agreed = all.windows(2).all(|w| {
                let leader = |s: &tidegate_api::Status| s.leader.as_ref().map(|d| d.name.clone());
                w[0].generation == w[1].generation && leader(&w[0]) == leader(&w[1])
            });
            let active_leader = all.iter().filter_map(|s| s.leader.as_ref()).find(|d| d.here)?;
            (all_healthy && agreed).then(|| active_leader.name.clone())
        });
        healthy.await
    }
}
