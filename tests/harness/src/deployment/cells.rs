//! A deployment whose proxies and users are inside the providers. Each provider has a cell with its own etcd and a
//! member of Consul, or a server and a member of one stretched etcd, or both during a migration.

use super::{DeploymentOptions, TestDeployment};
use crate::cells::fleet::{Revision, group};
use crate::cells::{CELLS, MAIN, PROVIDERS, STRETCHED};
use crate::consul::{Consul, ConsulHost};
use crate::etcd::Etcd;
use crate::network::{Site, is_within};
use crate::process::{ProcessSpec, output};
use crate::relay::Delays;
use crate::server_api::Split;
use crate::timeline::{Icon, Timeline};
use crate::topology::{CELL_RATE, ControlPlane, Proxy, Topology};
use crate::wait::{until_every, wait_for_listener};
use crate::{fleet_dir, programs};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;
use tidegate_api::Cells;
use tokio::process::Command;

/// Time allowed for anything that a scenario waits for.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Short, because benchmarks measure how long the waits for cells take.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STOP_GRACE: Duration = Duration::from_secs(5);
/// The key prefix of every store until it is restored.
const PREFIX: &str = "/tidegate";

#[derive(Debug, Default)]
pub(crate) struct CellStores {
    /// The global store, unless that is the stretched etcd.
    pub consul: Option<Consul>,
    /// The value of `--store` for each server.
    pub own: [String; STRETCHED.end],
    /// Added to the global store's key prefix.
    pub global_suffix: &'static str,
}

/// Delays all packets between sites that are not in the same provider.
pub(super) fn delays(sites: &[Site], round_trip_ms: u64) -> Delays {
    let provider = |i: usize| sites[i].0.split('/').next();
    let pairs = (0..sites.len()).flat_map(|a| (0..sites.len()).map(move |b| (a, b)));
    let apart = pairs.filter(|(a, b)| provider(*a) != provider(*b));
    let one_way = apart.map(|pair| (pair, Duration::from_millis(round_trip_ms) / 2)).collect();
    Delays { one_way, jitter_percent: super::JITTER_PERCENT }
}

impl TestDeployment {
    /// Starts the fleet of the cell scenarios, and waits until requests flow in every provider.
    pub async fn open_cells(options: DeploymentOptions, timeline: &Timeline) -> Result<Self> {
        let is_stretched = matches!(options.servers, ControlPlane::Cells { is_stretched: true, .. });
        let options = DeploymentOptions { rate: CELL_RATE, subscribers: 0, edges: true, ..options };
        let mut this = Self::prepare(options, Revision::BOTH.config()?, timeline)?;
        ensure!(this.network.name() != "loopback", "cells need network namespaces: run as root, without --loopback");
        let (revision, servers) =
            if is_stretched { (Revision::STRETCHED, STRETCHED) } else { (Revision::CELLS, CELLS) };
        fleet_dir::write(&this.paths.file("fleet"), &revision.documents(&this.topology)?)?;
        this.start_backends(None)?;
        this.start_references()?;
        if is_stretched {
            this.etcd = Some(this.start_store(STRETCHED)?);
            this.move_store_leader(0).await?;
        } else {
            let stores = this.start_cell_stores()?;
            let host = |i| ConsulHost { ip: this.server_ip(i), prefix: this.network.prefix(PROVIDERS[i]) };
            let hosts: Vec<ConsulHost> = CELLS.map(host).collect();
            this.cells.consul = Some(Consul::on_hosts(&this.paths.work, &hosts, &serde_json::json!({})).await?);
            try_join_all(stores.iter().map(Etcd::leader)).await?;
        }
        for i in servers.clone() {
            this.start_server(i, !is_stretched)?;
            if is_stretched {
                // The first server becomes leader because it starts first.
                this.await_server(i).await?;
            }
        }
        this.server.select(servers.start);
        this.point_probers_at(servers.clone()).await?;
        this.start_groups(servers).await?;
        timeline.log(Icon::Passed, "everything is running, and requests are flowing in every provider");
        Ok(this)
    }

    fn server_ip(&self, i: usize) -> Ipv4Addr {
        if let IpAddr::V4(ip) = self.topology.servers[i].api.ip() { ip } else { Ipv4Addr::UNSPECIFIED }
    }

    /// Starts an etcd with a member next to each of `servers`, and makes it their store.
    fn start_store(&mut self, servers: Range<usize>) -> Result<Etcd> {
        let dir = self.paths.file(&format!("etcd-{}", servers.start));
        std::fs::create_dir(&dir)?;
        let sites = servers.clone().map(|i| (self.topology.servers[i].site.clone(), self.server_ip(i)));
        let etcd = self.configure_etcd(&Vec::from_iter(sites), &dir)?;
        for (member, (i, spec)) in servers.zip(etcd.process_specs()).enumerate() {
            self.start(&ProcessSpec { name: format!("etcd {}", group(i)), ..spec })?;
            self.cells.own[i] = etcd.store_url_preferring(member, PREFIX);
        }
        Ok(etcd)
    }

    pub(crate) fn start_cell_stores(&mut self) -> Result<Vec<Etcd>> {
        CELLS.map(|i| self.start_store(i..i + 1)).collect()
    }

    /// The value of `--global-store` that lists the member next to server `i` first.
    pub(crate) fn global_store(&self, i: usize) -> String {
        let (member, prefix) = (i % PROVIDERS.len(), format!("{PREFIX}{}", self.cells.global_suffix));
        match &self.cells.consul {
            Some(consul) => consul.store_url_preferring(member, &prefix),
            None => self.cells.own[STRETCHED.start + member].clone(),
        }
    }

    pub(crate) fn start_server(&mut self, i: usize, in_cell: bool) -> Result<()> {
        let store = Some(self.cells.own[i].clone());
        let mut spec = programs::server(&self.paths, &self.secrets, &self.topology.servers[i], store)?;
        if in_cell {
            let cell = PROVIDERS.get(i).unwrap_or(&MAIN);
            spec.args.extend([format!("--cell={cell}"), format!("--global-store={}", self.global_store(i))]);
        }
        self.start(&spec)
    }

    pub(crate) async fn stop_servers(&mut self, servers: Range<usize>) {
        self.remove(servers.map(|i| self.topology.servers[i].name.clone()).collect()).await;
    }

    /// Stops processes for good.
    async fn remove(&mut self, names: Vec<String>) {
        self.stop(&names, STOP_GRACE).await;
        self.running.retain(|name, _| !names.contains(name));
    }

    /// The topology with only the servers of the cell of server `i`.
    fn seen_from(&self, i: usize) -> Topology {
        let own = if CELLS.contains(&i) { i..i + 1 } else { STRETCHED };
        let mut servers = self.topology.servers[own].to_vec();
        servers.sort_by_key(|server| server.site != self.topology.servers[i].site);
        Topology { servers, ..self.topology.clone() }
    }

    /// Starts or restarts each provider's probers for its one of `servers`. Waits until all servers hear all probers.
    pub(crate) async fn point_probers_at(&mut self, servers: Range<usize>) -> Result<()> {
        // One prober of each provider keeps running.
        for n in [1, 2] {
            let name = |i: usize| format!("{}-{n}", PROVIDERS[i % PROVIDERS.len()]);
            let were_running = self.running.contains_key(&format!("prober {}", name(0)));
            self.remove(servers.clone().map(|i| format!("prober {}", name(i))).collect()).await;
            for i in servers.clone() {
                let vantage = self.topology.vantages.iter().find(|v| v.name == name(i)).context("no such prober")?;
                let (spec, metrics) =
                    (programs::prober(&self.paths, &self.seen_from(i), &self.secrets, vantage)?, vantage.metrics());
                self.start(&spec)?;
                wait_for_listener(&spec.name, metrics, TIMEOUT).await?;
            }
            if were_running || n == 2 {
                self.await_healthy(servers.clone()).await?;
            }
        }
        Ok(())
    }

    /// Waits until each of `servers` hears all probers, has a plan, and sees nothing unhealthy.
    pub async fn await_healthy(&self, servers: Range<usize>) -> Result<()> {
        let is_healthy = async |i: usize| {
            let s = self.server.at(i).status().await?;
            let hears_all = s.vantages_eligible == s.vantages_configured;
            // On a busy host the whole service can count as slow, which moves no traffic.
            let all_up = s.unhealthy.iter().all(|subject| subject.what.starts_with("service "));
            ensure!(hears_all && s.generation > 0 && all_up, "{}: {s:?}", self.topology.servers[i].name);
            Ok(())
        };
        try_join_all(servers.map(|i| until_every(POLL_INTERVAL, "all is healthy", TIMEOUT, move || is_healthy(i))))
            .await
            .map(drop)
    }

    /// The proxies of the client group next to server `i`. Envoy is left out if it is not installed.
    pub(crate) fn proxies_of(&self, i: usize) -> Vec<Proxy> {
        let runs = |proxy: &&Proxy| proxy.group == group(i) && (self.envoy.is_some() || proxy.name.starts_with("edge"));
        self.topology.proxies.iter().filter(runs).cloned().collect()
    }

    /// Starts the proxies of the client groups next to `servers`, and their users once the proxies have routes.
    pub(crate) async fn start_groups(&mut self, servers: Range<usize>) -> Result<()> {
        for i in servers.clone() {
            let topology = self.seen_from(i);
            for proxy in self.proxies_of(i) {
                self.start_proxy_of_group(&topology, &proxy).await?;
            }
        }
        let is_whole = |split: &Split| split.serving == "routed" && split.shed_bps == 0;
        self.await_routes("the proxies have routes", servers.clone(), |splits| splits.iter().all(is_whole)).await?;
        for i in servers.clone() {
            for proxy in self.proxies_of(i) {
                wait_for_listener(&proxy.name, proxy.address, TIMEOUT).await?;
            }
        }
        for i in servers {
            let site = self.topology.servers[i].site.clone();
            self.start_load(&format!("load-{}", group(i)), &site, self.proxies_of(i)).await?;
        }
        Ok(())
    }

    /// Stops the users of the client groups next to `servers`, and then their proxies.
    pub(crate) async fn stop_groups(&mut self, servers: Range<usize>) {
        let loads: Vec<String> = servers.clone().map(|i| format!("load-{}", group(i))).collect();
        self.end_loads(|name| loads.iter().any(|load| load == name)).await;
        self.remove(servers.flat_map(|i| self.proxies_of(i)).map(|proxy| proxy.name).chain(loads).collect()).await;
    }

    /// Drops all packets between `provider` and the rest, apart from those of the harness, which acts as its operator.
    pub fn isolate(&self, provider: &str) -> Result<()> {
        self.network.drop_between(provider, &self.addresses_outside(provider))
    }

    fn addresses_outside(&self, provider: &str) -> Vec<Ipv4Addr> {
        let elsewhere = self.topology.sites().into_iter().filter(|(site, _)| !is_within(site, provider));
        elsewhere.flat_map(|(_, octets)| octets).map(|last| self.network.address(last)).collect()
    }

    /// Cuts cell `i` off from the other cells' servers and members of Consul. Requests and probes still pass.
    pub(crate) fn isolate_control(&self, i: usize) -> Result<()> {
        let ports = [&crate::consul::DEFAULT_PORTS[..], &[self.topology.servers[i].ads.port()]].concat();
        self.network.drop_ports_between(PROVIDERS[i], &self.addresses_outside(PROVIDERS[i]), &ports)
    }

    /// Runs `tidegate` against the cell of server `i`, and returns its standard output.
    pub async fn tidegate(&self, i: usize, args: &[&str]) -> Result<String> {
        let apis = self.seen_from(i).servers.into_iter().map(|server| server.api);
        let mut command = Command::from(self.paths.cli(apis, &self.secrets.token_file)?);
        output(command.current_dir(&self.paths.work).args(args).arg("--insecure-plaintext")).await
    }

    /// Runs a command of `xds-server` that works on a store, such as a restore.
    pub(crate) async fn store_command(&self, args: &[&str]) -> Result<()> {
        let mut command = Command::new(self.paths.program("xds-server")?);
        output(command.current_dir(&self.paths.work).args(args).arg("--insecure-plaintext")).await.map(drop)
    }

    pub(crate) async fn cells_at(&self, i: usize) -> Result<Cells> {
        self.server.at(i).get("/v1/cells").await
    }

    /// Waits until what each of `servers` says about the cells satisfies `holds`.
    pub async fn await_cells(&self, what: &str, servers: Range<usize>, holds: impl Fn(&Cells) -> bool) -> Result<()> {
        let check = async |i: usize| {
            let view = self.cells_at(i).await?;
            ensure!(holds(&view), "{:?}", Cells { quotas: Vec::new(), ..view });
            Ok(())
        };
        try_join_all(servers.map(|i| until_every(POLL_INTERVAL, what, TIMEOUT, move || check(i)))).await.map(drop)
    }

    /// Waits until the cells of `servers` agree on everything, and report it enforced.
    pub async fn await_converged(&self, servers: Range<usize>) -> Result<()> {
        self.await_cells("all cells have the same state, and enforce it", servers, |view| {
            let agrees = view.cells.iter().all(|c| c.state == "active" && c.in_sync && c.revision == view.revision);
            agrees && view.enforcement.enforced && view.denies.iter().all(|deny| deny.enforcement.enforced)
        })
        .await
    }

    /// Waits until the splits of the client group next to each of `servers` satisfy `holds`, and its proxies have
    /// acknowledged them.
    pub(crate) async fn await_routes(
        &self,
        what: &str,
        servers: Range<usize>,
        holds: impl Fn(&[Split]) -> bool,
    ) -> Result<()> {
        let check = async |i: usize| {
            let (server, group) = (self.server.at(i), group(i));
            let (generation, mut splits) = server.splits().await?;
            splits.retain(|split| split.group == group);
            ensure!(!splits.is_empty() && holds(&splits), "{group}: {splits:?}");
            let listed = server.edges().await?;
            let is_synced = |proxy: &Proxy| listed.edges.iter().any(|e| e.node == proxy.name && e.state == "synced");
            ensure!(listed.generation == generation && self.proxies_of(i).iter().all(is_synced), "{listed:?}");
            Ok(())
        };
        try_join_all(servers.map(|i| until_every(POLL_INTERVAL, what, TIMEOUT, move || check(i)))).await.map(drop)
    }

    /// Waits until the proxies next to `servers` send traffic to each of `locations`.
    pub async fn await_using(&self, servers: Range<usize>, locations: &[&str]) -> Result<()> {
        let what = format!("traffic goes to {}", locations.join(" and "));
        self.await_routes(&what, servers, |splits| locations.iter().all(|location| uses(splits, location))).await
    }

    /// Waits until the proxies next to `servers` have routes for every class that avoid all of `locations`.
    pub async fn await_avoiding(&self, servers: Range<usize>, locations: &[&str]) -> Result<()> {
        let what = format!("traffic has left {}", locations.join(" and "));
        self.await_routes(&what, servers, |splits| {
            splits.iter().all(|split| split.serving == "routed") && !locations.iter().any(|at| uses(splits, at))
        })
        .await
    }
}

fn uses(splits: &[Split], location: &str) -> bool {
    splits.iter().flat_map(|split| split.shares.keys()).any(|region| is_within(region, location))
}
