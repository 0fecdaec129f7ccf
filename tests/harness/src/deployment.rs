//! A running test deployment: backends, reference hosts, probers, servers, proxies, subscribers and load. Processes are
//! started, killed and restarted by location, so an outage takes down everything located there.

mod cells;
mod clusters;
mod connect_timeout;
mod control;
pub mod dns;
mod machines;
mod payslips;
mod scrape;
mod volumes;

use crate::backend::{self, BASELINE_PROXY, BackendSpec};
use crate::envoy;
use crate::etcd::Etcd;
use crate::fleet_dir::{self, FleetConfig};
use crate::load::{LoadSpec, LoadTarget};
use crate::network::{Interconnect, Network, Site, is_within};
use crate::process::{Process, ProcessSpec, output};
use crate::programs::{self, Secrets};
use crate::raw::{AttemptCounts, AttemptsLine, LineWriter};
use crate::relay::{Delays, LatencyMatrix};
use crate::run_metadata::{RUN_FILE, RunMetadata};
use crate::server_api::{ApiClient, EventLog};
use crate::subscribers::SubscriberSpec;
use crate::testbed::BaseTestbed;
use crate::timeline::{Icon, Timeline};
use crate::tls::{Certificates, SIDECAR};
use crate::topology::{ControlPlane, Groups, Layout, OUTSIDE, Proxy, Region, Sites, Topology, lay_out};
use crate::wait::{until_some, wait_for_listener};
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Fleet, Reach};
use tokio::io::AsyncWriteExt;

/// Fixed seed, so that the same packets get the same loss and jitter.
const SEED: u64 = 1;
/// Processing time per request.
const SERVICE_MS: u64 = 10;

/// Components and settings of a deployment.
#[derive(Debug, Clone)]
pub struct DeploymentOptions {
    /// Directory for raw files.
    pub runs: PathBuf,
    /// Use loopback addresses even if namespaces are available.
    pub loopback: bool,
    /// Run servers, probers and the proxies that they configure. Without them only the baseline Envoy runs.
    pub control: bool,
    /// Placement of the servers.
    pub servers: ControlPlane,
    /// Run the baseline Envoy.
    pub baseline: bool,
    /// Run Tidegate's edges in addition to Envoy.
    pub edges: bool,
    /// Number of synthetic subscribers.
    pub subscribers: usize,
    /// All subscribers connect to the first server initially.
    pub same_first_server: bool,
    /// Requests per second per proxy.
    pub rate: u64,
    /// Emulated latency and loss, with one site per region.
    pub links: Option<LinkEmulation>,
    /// Shorten the settle and dwell times so that a benchmark recovers quickly. Neither affects failover.
    pub fast_recovery: bool,
    /// Use HTTPS from clients, and mTLS from proxies and probers to backends.
    pub tls: bool,
    /// Put every client group's proxies in its provider, and add the sites of a private DNS.
    pub dns: bool,
    /// More flags for each etcd member.
    pub etcd_flags: &'static [&'static str],
    /// More sites for the network, such as the hosts of a database.
    pub more_sites: Vec<Site>,
    /// The `--drain-time-s` of an Envoy outside the providers.
    pub envoy_drain_s: u32,
}

impl Default for DeploymentOptions {
    /// One server with its probers, an Envoy, edges and two subscribers, in namespaces if they are available.
    fn default() -> Self {
        Self {
            runs: PathBuf::new(),
            loopback: false,
            control: true,
            servers: ControlPlane::Single,
            baseline: false,
            edges: true,
            subscribers: 2,
            same_first_server: false,
            rate: ControlPlane::Single.rate(),
            links: None,
            fast_recovery: false,
            tls: false,
            dns: false,
            etcd_flags: &[],
            more_sites: Vec::new(),
            envoy_drain_s: 1,
        }
    }
}

impl DeploymentOptions {
    fn interconnect(&self, sites: &[Site], topology: &Topology, fleet: &Fleet) -> Result<Interconnect> {
        let relay = |delays, loss_bps| Interconnect::Relay { delays, loss_bps, seed: SEED };
        Ok(match (&self.links, self.servers) {
            (Some(links), _) => relay(links.delays(sites, topology, fleet)?, links.loss_bps),
            (None, ControlPlane::Cells { round_trip_ms: ms @ 1.., .. }) => relay(cells::delays(sites, ms), 0),
            (None, _) if self.loopback => Interconnect::Loopback,
            (None, _) => Interconnect::Bridge,
        })
    }
}

/// Emulated link latency and loss.
#[derive(Debug, Clone, PartialEq)]
pub struct LinkEmulation {
    /// CSV of round-trip times.
    pub matrix: PathBuf,
    /// Maps fleet regions to matrix rows where the names differ.
    pub names: BTreeMap<String, String>,
    /// UDP packet loss, in basis points.
    pub loss_bps: u32,
    /// Whether each region keeps only its first endpoint. Every probe opens a connection, and one thread relays all
    /// their packets, so the number of endpoints decides how much processor time the emulation needs.
    pub single_endpoints: bool,
}

/// Maximum jitter, as a percentage of a link's delay.
const JITTER_PERCENT: u32 = 5;

impl LinkEmulation {
    /// One-way delays between all pairs of `sites`, indexed in their order.
    fn delays(&self, sites: &[Site], topology: &Topology, fleet: &Fleet) -> Result<Delays> {
        let matrix = LatencyMatrix::read(&self.matrix)?;
        let row = |site: &str| {
            let region = topology.row_of(site, fleet);
            let region = region.with_context(|| format!("no region of the fleet is located at `{site}`"))?;
            Ok::<_, anyhow::Error>(self.names.get(&region).cloned().unwrap_or(region))
        };
        for name in self.names.keys() {
            let known = fleet.regions.iter().any(|r| r.name.to_string() == *name);
            ensure!(known, "--link-name: the fleet has no region `{name}`");
        }
        let rows = sites.iter().map(|(site, _)| row(site)).collect::<Result<Vec<String>>>()?;
        let mut delays = Delays { jitter_percent: JITTER_PERCENT, ..Delays::default() };
        for (a, from) in rows.iter().enumerate() {
            for (b, to) in rows.iter().enumerate().filter(|(b, _)| *b != a) {
                delays.one_way.insert((a, b), matrix.one_way(from, to)?);
            }
        }
        Ok(delays)
    }
}

#[derive(Debug)]
pub struct TestDeployment {
    pub topology: Topology,
    /// The fleet configuration that the server starts with. `policy` holds its policy files.
    pub(crate) fleet: Fleet,
    pub(crate) policy: Vec<(String, String)>,
    pub options: DeploymentOptions,
    pub server: ApiClient,
    /// Present when there are several servers.
    pub(crate) etcd: Option<Etcd>,
    pub(crate) cells: cells::CellStores,
    pub event_log: Arc<EventLog>,
    pub(crate) secrets: Secrets,
    pub envoy: Option<PathBuf>,
    running: BTreeMap<String, Process>,
    /// Cluster agents that start after the server.
    pub(crate) agents: Vec<ProcessSpec>,
    tasks: tokio::task::JoinSet<()>,
    /// Attempt counts by proxy, shared by the periodic reader and the readings taken at marks.
    pub(crate) counts: BTreeMap<String, SharedHostCounts>,
    // Declared last, so that its resources are cleaned up after everything else is dropped.
    testbed: BaseTestbed,
}

impl Deref for TestDeployment {
    type Target = BaseTestbed;
    fn deref(&self) -> &BaseTestbed {
        &self.testbed
    }
}

impl TestDeployment {
    /// Starts the shipped example fleet and waits until it responds.
    pub async fn open(options: DeploymentOptions, timeline: &Timeline) -> Result<Self> {
        let mut config = fleet_dir::example()?;
        if options.links.as_ref().is_some_and(|links| links.single_endpoints) {
            let mut regions = std::collections::BTreeSet::new();
            config.fleet.endpoints.retain(|endpoint| regions.insert(endpoint.region));
        }
        let mut deployment = Self::prepare(options, config.clone(), timeline)?;
        deployment.start_all(&config, timeline).await?;
        Ok(deployment)
    }

    /// Sets up the network without starting any process.
    pub fn prepare(options: DeploymentOptions, config: FleetConfig, timeline: &Timeline) -> Result<Self> {
        std::fs::create_dir_all(&options.runs)?;
        let site_per = if options.links.is_some() { Sites::Region } else { Sites::Provider };
        let has_cells = matches!(options.servers, ControlPlane::Cells { .. });
        let groups = if has_cells || options.dns { None } else { Some(Groups::of(&config.fleet)?) };
        let layout = Layout { groups, site_per, control: options.servers };
        // Sites do not depend on the kind of network; only addresses do.
        let draft = lay_out(&config.fleet, &Network::Loopback { slot: 0 }, &layout)?;
        let mut sites: Vec<Site> = draft.sites().into_iter().collect();
        if options.dns {
            sites.extend(crate::dns::hierarchy::sites());
        }
        sites.extend(options.more_sites.iter().cloned());
        let interconnect = options.interconnect(&sites, &draft, &config.fleet)?;
        let testbed = BaseTestbed::open(&sites, interconnect)?;
        let mut topology = lay_out(&config.fleet, &testbed.network, &layout)?;
        timeline.log(Icon::Note, &describe_network(&options, sites.len(), testbed.loopback_reason.as_deref()));
        let envoy = envoy::find();
        let enabled = |p: &&Proxy| match p.name.as_str() {
            BASELINE_PROXY => false,
            "envoy" => envoy.is_some(),
            _ => options.edges,
        };
        let steered = topology.proxies.iter().filter(enabled);
        let mut loads: BTreeMap<String, u64> = BTreeMap::new();
        for proxy in steered.filter(|_| !config.keep_demand) {
            *loads.entry(proxy.group.clone()).or_default() += options.rate;
        }
        let mut fleet = fleet_dir::adapt_to_topology(config.fleet, &topology, &loads);
        if options.fast_recovery {
            fleet_dir::shorten_recovery(&mut fleet);
            fleet_dir::concentrate(&mut fleet, &topology);
        }
        if options.tls {
            let certificates = Certificates::generate(testbed.paths.file("tls"), &[&topology.host, payslips::DOMAIN])?;
            for service in &mut fleet.services {
                certificates.secure(service);
            }
            topology.tls = Some(certificates);
        }
        let secrets = programs::secrets(&testbed.paths)?;
        let apis: Vec<_> = topology.servers.iter().map(|s| s.api).collect();
        let server = ApiClient::new(&apis, &secrets.token)?;
        let event_log = EventLog::create(&options.runs.join("server.jsonl"), topology.providers())?;
        Ok(Self {
            topology,
            fleet,
            policy: config.policy,
            options,
            server,
            etcd: None,
            cells: cells::CellStores::default(),
            event_log: Arc::new(event_log),
            secrets,
            envoy,
            running: BTreeMap::new(),
            agents: Vec::new(),
            tasks: tokio::task::JoinSet::new(),
            counts: BTreeMap::new(),
            testbed,
        })
    }

    /// Adds the gRPC service and its sidecar, and starts the service's backends. Call before [`Self::start_all`].
    pub(crate) fn add_grpc_service(&mut self) -> Result<()> {
        self.policy.push(payslips::add_service(&self.fleet, &self.testbed.network, &mut self.topology)?);
        for name in payslips::REGIONS {
            let region = self.region(name)?;
            let mut spec = self.backend_spec(&region);
            spec.endpoints.retain(|endpoint, _| endpoint.starts_with(payslips::SERVICE));
            self.start_with_spec(&format!("backend {name}"), &region.site, "backend", &spec)?;
        }
        Ok(())
    }

    /// Starts everything in order and waits until it responds.
    pub async fn start_all(&mut self, config: &FleetConfig, timeline: &Timeline) -> Result<()> {
        self.start_backends(config.machines)?;
        self.start_references()?;
        if self.options.control {
            self.start_control(&config.server_flags, timeline).await?;
        }
        self.start_proxies(timeline).await?;
        if self.options.tls && self.options.baseline {
            self.await_derived_connect_timeout(timeline).await?;
        }
        if self.options.control && self.options.subscribers > 0 {
            let spec = SubscriberSpec {
                timeouts: None,
                servers: self.topology.servers.iter().map(|s| s.ads).collect(),
                together: self.options.same_first_server,
                count: self.options.subscribers,
                groups: self.groups(),
                raw: self.options.runs.join("subscribers.jsonl"),
                traffic: self.options.runs.join("traffic.jsonl"),
            };
            self.start_with_spec("subscribers", OUTSIDE, "subscribers", &spec)?;
            self.await_edges().await?;
        }
        self.start_load("load", OUTSIDE, self.proxies()).await?;
        self.watch_attempts()
    }

    pub(crate) fn start_references(&mut self) -> Result<()> {
        for (name, at) in self.topology.references.clone() {
            self.start_helper(&format!("reference {name}"), OUTSIDE, &["reference", &at.to_string()])?;
        }
        Ok(())
    }

    fn groups(&self) -> Vec<String> {
        let groups: BTreeSet<String> = self.topology.proxies.iter().map(|proxy| proxy.group.clone()).collect();
        groups.into_iter().collect()
    }

    pub(crate) fn start_backends(&mut self, machines: Option<&str>) -> Result<()> {
        for region in self.topology.regions.clone() {
            let mut spec = self.backend_spec(&region);
            let listed =
                |name: &str| self.fleet.endpoints.iter().any(|e| e.name.as_str() == name && !e.is_discovered());
            spec.endpoints.retain(|name, _| listed(name));
            if machines == Some(&region.name) {
                self.start_machines(&region.site, &spec)?;
            } else if !spec.endpoints.is_empty() {
                self.start_with_spec(&format!("backend {}", region.name), &region.site, "backend", &spec)?;
            }
        }
        Ok(())
    }

    pub(crate) fn backend_spec(&self, region: &Region) -> BackendSpec {
        let rps = region.capacity_milli_rps / 1000;
        BackendSpec {
            classes: self.topology.classes.iter().map(|c| (c.name.clone(), c.permitted.clone())).collect(),
            // A request occupies a worker for 11 ms. Provide just enough workers for the declared capacity.
            workers: usize::try_from((rps * (SERVICE_MS + 1)).div_ceil(1000)).unwrap_or(1).max(1),
            service_ms: SERVICE_MS,
            raw: self.options.runs.join(format!("backend-{}.jsonl", region.name.replace('/', "-"))),
            control: self.control_socket(&region.name),
            region: region.name.clone(),
            jurisdiction: region.jurisdiction.clone(),
            endpoints: region.endpoints.clone(),
            gateway_of: None,
            calls: Vec::new(),
            tls: self.topology.tls.clone(),
        }
    }

    fn control_socket(&self, region: &str) -> PathBuf {
        self.paths.file(&format!("{}.sock", region.replace('/', "-")))
    }

    pub(crate) async fn start_proxies(&mut self, timeline: &Timeline) -> Result<()> {
        for proxy in self.proxies() {
            match (proxy.name.as_str(), self.envoy.clone()) {
                (BASELINE_PROXY, Some(envoy)) => {
                    let shares = self.baseline_shares().await;
                    let bootstrap = envoy::baseline_bootstrap(&self.topology, &proxy, &shares);
                    let path = self.paths.file("anchor.json");
                    std::fs::write(&path, serde_json::to_vec_pretty(&bootstrap)?)?;
                    self.start_envoy(&envoy, &proxy, &path, 2)?;
                }
                ("envoy" | SIDECAR, Some(envoy)) => {
                    self.start_steered_envoy(&envoy, &self.topology.clone(), &proxy).await?;
                }
                ("envoy" | BASELINE_PROXY, None) => continue,
                _ => self.start(&programs::edge(&self.paths, &self.topology, &proxy)?)?,
            }
            let what = format!("{} on {}", proxy.name, proxy.address);
            if let Err(e) = wait_for_listener(&what, proxy.address, Duration::from_secs(60)).await {
                bail!("{e}\n{}", self.log_tail(&proxy.name));
            }
        }
        if self.envoy.is_none() {
            timeline.log(Icon::Note, "Envoy was not found, so it is left out. `cargo xtask setup` installs it");
        }
        Ok(())
    }

    /// Starts a proxy that runs inside a provider: an Envoy or an `edge-proxy`, as its name says.
    async fn start_proxy_of_group(&mut self, topology: &Topology, proxy: &Proxy) -> Result<()> {
        match self.envoy.clone() {
            Some(envoy) if proxy.name.starts_with("envoy") => self.start_steered_envoy(&envoy, topology, proxy).await,
            _ => self.start(&programs::edge(&self.paths, topology, proxy)?),
        }
    }

    /// Starts an Envoy that the servers of `topology` configure.
    async fn start_steered_envoy(&mut self, envoy: &Path, topology: &Topology, proxy: &Proxy) -> Result<()> {
        let path = self.paths.file(&format!("{}.yaml", proxy.name));
        let mut tidegate = tokio::process::Command::new(self.paths.program("tidegate")?);
        std::fs::write(&path, output(tidegate.args(programs::bootstrap(topology, proxy))).await?)?;
        self.start_envoy(envoy, proxy, &path, if proxy.name == SIDECAR { 3 } else { 1 })
    }

    fn start_envoy(&mut self, envoy: &Path, proxy: &Proxy, bootstrap: &Path, base_id: u32) -> Result<()> {
        let id = base_id + u32::from(self.slot.number) * 10;
        // Cell scenarios change the permitted countries under load, so they need the documented drain time.
        let drain_s = if proxy.provider.is_some() { envoy::DOCUMENTED_DRAIN_S } else { self.options.envoy_drain_s };
        let args = envoy::arguments(bootstrap, id, drain_s);
        self.start(&self.paths.process(&proxy.name, &proxy.site(), envoy.to_owned(), args))
    }

    /// The proxies that run in this deployment.
    pub(crate) fn proxies(&self) -> Vec<Proxy> {
        let enabled = |p: &&Proxy| match p.name.as_str() {
            BASELINE_PROXY => self.options.baseline && self.envoy.is_some(),
            "envoy" | SIDECAR => self.options.control && self.envoy.is_some(),
            _ => self.options.control && self.options.edges,
        };
        let has_demand = |p: &&Proxy| !self.topology.class_shares(p).is_empty();
        self.topology.proxies.iter().filter(enabled).filter(has_demand).cloned().collect()
    }

    /// The split that Tidegate serves before any fault, or a split by capacity if there is no server.
    async fn baseline_shares(&self) -> envoy::Shares {
        let mut shares = envoy::shares_by_capacity(&self.topology);
        let group = self.topology.proxy(BASELINE_PROXY).map(|p| p.group.clone());
        if let Ok((_, splits)) = self.server.splits().await {
            for split in splits.into_iter().filter(|s| Some(&s.group) == group.as_ref() && s.serving == "routed") {
                let class = split.class.rsplit('/').next().unwrap_or("").to_owned();
                shares.insert(class, split.shares);
            }
        }
        shares
    }

    /// Writes the run's metadata. Call before the first scenario.
    pub(crate) fn write_metadata(&self, scenarios: &[&str]) -> Result<()> {
        let metadata = RunMetadata {
            version: 2,
            envoy_version: self.envoy.as_deref().and_then(envoy::version).unwrap_or_default(),
            topology: self.topology.clone(),
            proxies: self.proxies().into_iter().map(|p| p.name).collect(),
            subscribers: if self.options.control { self.subscribers() } else { 0 },
            scenarios: scenarios.iter().map(|s| (*s).to_owned()).collect(),
        };
        std::fs::write(self.options.runs.join(RUN_FILE), serde_json::to_vec_pretty(&metadata)?)?;
        Ok(())
    }

    /// Starts a load generator for `proxies`. Its `name` begins with `load`.
    pub(crate) async fn start_load(&mut self, name: &str, site: &str, proxies: Vec<Proxy>) -> Result<()> {
        let streams = self.fleet.services[0].routes.iter().any(|route| route.prefix == "/stream");
        let targets = proxies.into_iter().map(|p| {
            let (mut parts, grpc) = (self.topology.class_shares(&p), p.name == SIDECAR);
            // The gRPC service has only the classes that are permitted at its sidecar.
            parts.retain(|part| !(grpc && part.refused));
            // Use the least restricted class, so that residency rules never end the stream.
            let widest = parts.iter().filter(|x| !x.refused).max_by_key(|x| {
                self.topology.class(&x.class).map_or(0, |c| if c.permitted.is_empty() { 99 } else { c.permitted.len() })
            });
            LoadTarget {
                stream_class: widest.filter(|_| streams && !grpc).map(|x| x.class.clone()).unwrap_or_default(),
                name: p.name,
                address: p.address,
                host: if grpc { payslips::DOMAIN.to_owned() } else { self.topology.host.clone() },
                rate: if grpc { payslips::RATE } else { self.options.rate },
                tls: self.topology.tls.clone().filter(|_| !grpc),
                grpc,
                parts,
            }
        });
        let spec = LoadSpec { proxies: targets.collect(), raw: self.options.runs.join(format!("{name}.jsonl")) };
        self.start_with_spec(name, site, "load", &spec)?;
        let has_requests = || async { std::fs::metadata(&spec.raw).is_ok_and(|file| file.len() > 2_000).then_some(()) };
        until_some("the first requests", Duration::from_secs(10), has_requests).await
    }

    /// Polls each proxy's upstream attempt counters five times a second.
    fn watch_attempts(&mut self) -> Result<()> {
        // Attempts to pod addresses cannot be attributed to a provider, and listing thousands of hosts would stall
        // Envoy.
        if self.fleet.kubernetes.clusters.iter().any(|cluster| cluster.reach == Reach::Pods) {
            return Ok(());
        }
        let lines = Arc::new(LineWriter::append(&self.options.runs.join("proxies.jsonl"))?);
        let http = crate::http_client(Duration::from_millis(800))?;
        for proxy in self.proxies() {
            let (topology, lines, http) = (self.topology.clone(), Arc::clone(&lines), http.clone());
            let counts = SharedHostCounts::default();
            self.counts.insert(proxy.name.clone(), Arc::clone(&counts));
            self.tasks.spawn(async move {
                let mut ticks = crate::clock::ticks(Duration::from_millis(200));
                loop {
                    ticks.tick().await;
                    read_attempts(&http, &topology, &proxy, &counts, &lines).await;
                }
            });
        }
        Ok(())
    }

    /// Runs a hidden subcommand of `tidegate-stage`, such as a backend or the load generator.
    fn start_helper(&mut self, name: &str, location: &str, args: &[&str]) -> Result<()> {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        self.start(&self.paths.process(name, location, self.paths.program("tidegate-stage")?, args))
    }

    fn start_with_spec(&mut self, name: &str, location: &str, verb: &str, spec: &impl Serialize) -> Result<()> {
        let path = self.paths.file(&format!("{}.json", name.replace(['/', ' '], "-")));
        std::fs::write(&path, serde_json::to_vec_pretty(spec)?)?;
        self.start_helper(name, location, &[verb, &path.display().to_string()])
    }

    fn start(&mut self, process_spec: &ProcessSpec) -> Result<()> {
        let running = self.spawn(process_spec)?;
        self.running.insert(process_spec.name.clone(), running);
        Ok(())
    }

    /// Waits until all edges and subscribers have acknowledged the newest plan.
    pub async fn await_edges(&self) -> Result<()> {
        let expected = self.subscribers();
        until_some("all edges and subscribers synced", Duration::from_secs(30), || async {
            let s = self.server.status().await.ok()?;
            (u64::from(s.edges) >= expected && s.edges == s.edges_acked).then_some(())
        })
        .await
    }

    /// Number of edges and synthetic subscribers that should be connected.
    pub(crate) fn subscribers(&self) -> u64 {
        let edges = self.proxies().iter().filter(|p| p.name != BASELINE_PROXY).count();
        (edges + self.options.subscribers) as u64
    }

    fn log_tail(&self, name: &str) -> String {
        self.running.get(name).map(Process::log_tail).unwrap_or_default()
    }

    /// Names of the processes at `location`.
    pub fn processes_at(&self, location: &str) -> Vec<String> {
        self.running.values().filter(|r| is_within(&r.spec.site, location)).map(|r| r.spec.name.clone()).collect()
    }
    pub fn signal(&self, names: &[String], signal: Signal) {
        names.iter().filter_map(|name| self.running.get(name)).for_each(|process| process.signal_if_running(signal));
    }
    /// Signals every process, including the load generator, to simulate a pause of the whole host.
    pub(crate) fn signal_all(&self, signal: Signal) {
        self.running.values().for_each(|r| r.signal_if_running(signal));
    }
    /// Sends SIGKILL to all of `names` before waiting for any of them.
    pub async fn kill(&mut self, names: &[String]) {
        self.signal(names, Signal::SIGKILL);
        for name in names {
            if let Some(running) = self.running.get_mut(name) {
                running.kill().await;
            }
        }
    }
    /// Sends SIGTERM and starts the replacement immediately, as in an upgrade. The old process drains its streams
    /// meanwhile.
    pub(crate) fn replace(&mut self, name: &str, grace: Duration) -> Result<()> {
        let Some(mut old) = self.running.remove(name) else { return Ok(()) };
        let process_spec = old.spec.clone();
        old.signal_if_running(Signal::SIGTERM);
        self.tasks.spawn(async move { old.stop(grace).await });
        self.start(&process_spec)
    }
    /// Sends SIGTERM to all of `names` and waits for them to exit.
    pub(crate) async fn stop(&mut self, names: &[String], grace: Duration) {
        self.signal(names, Signal::SIGTERM);
        for name in names {
            if let Some(running) = self.running.get_mut(name) {
                running.stop(grace).await;
            }
        }
    }
    /// Restarts processes that were killed or have exited.
    pub(crate) fn restart(&mut self, names: &[String]) -> Result<()> {
        for name in names {
            if let Some(process_spec) = self.running.get(name).map(|r| r.spec.clone()) {
                self.start(&process_spec)?;
            }
        }
        Ok(())
    }
    /// Sends a command to every backend of a provider or region.
    pub(crate) async fn send_command(&self, location: &str, text: &str) -> Result<()> {
        for region in self.topology.regions.iter().filter(|r| r.provider == location || r.name == location) {
            backend::send_command(&self.control_socket(&region.name), text).await?;
        }
        Ok(())
    }
    /// Sets the request rate of one proxy, or of `all`.
    pub(crate) async fn set_rate(&mut self, target: &str, rate: u64) -> Result<()> {
        let stdin = self.running.get_mut("load").and_then(|r| r.stdin.as_mut());
        let stdin = stdin.context("the load generator is not running")?;
        stdin.write_all(format!("rate {target} {rate}\n").as_bytes()).await?;
        Ok(stdin.flush().await?)
    }
    /// Describes processes that exited unexpectedly, with their last log lines.
    pub(crate) fn unexpected_exits(&mut self, killed: &[String]) -> Vec<String> {
        let mut out = Vec::new();
        for (name, running) in self.running.iter_mut().filter(|(n, _)| !killed.contains(n)) {
            if let Some(status) = running.exit_status() {
                out.push(format!("{name} exited unexpectedly ({status}): {}", running.log_tail()));
            }
        }
        out
    }
    /// Closes the standard input of these load generators, which tells them to flush their output and exit.
    async fn end_loads(&mut self, ends: impl Fn(&str) -> bool) {
        let loads = self.running.values_mut().filter(|load| ends(&load.spec.name));
        futures::future::join_all(loads.map(|load| {
            load.stdin = None;
            load.wait_for_exit(Duration::from_secs(7))
        }))
        .await;
    }
    /// Stops all processes in order.
    pub async fn close(mut self) {
        self.tasks.abort_all();
        self.end_loads(|name| name.starts_with("load")).await;
        for running in self.running.values_mut() {
            running.signal_if_running(Signal::SIGCONT);
            running.signal_if_running(Signal::SIGTERM);
        }
        for running in self.running.values_mut() {
            running.stop(Duration::from_millis(1_500)).await;
        }
    }
    /// The processor time of the running processes so far, summed by the first word of their names.
    pub fn cpu_seconds(&self) -> BTreeMap<String, f64> {
        let mut by_kind = BTreeMap::new();
        for (name, process) in &self.running {
            let Ok(seconds) = process.cpu_seconds() else { continue };
            let kind = name.split(' ').next().unwrap_or(name);
            *by_kind.entry(kind.to_owned()).or_insert(0.0) += seconds;
        }
        by_kind
    }
    /// The processes, by name.
    pub(crate) fn running(&self) -> &BTreeMap<String, Process> {
        &self.running
    }
    /// Pid of a running process, for display.
    pub fn pid(&self, name: &str) -> Option<u32> {
        self.running.get(name).and_then(Process::pid)
    }
}

fn describe_network(options: &DeploymentOptions, sites: usize, loopback: Option<&str>) -> String {
    match (loopback, &options.links) {
        (Some(why), _) => format!("running on loopback addresses ({why})"),
        (None, None) => format!("running in {sites} network namespaces, joined by a bridge"),
        (None, Some(links)) => {
            let (file, loss) = (links.matrix.display(), f64::from(links.loss_bps) / 100.0);
            format!("running in {sites} network namespaces, link delays from {file}, {loss} % UDP packet loss")
        }
    }
}

/// Per-host counters of one proxy.
pub(crate) type SharedHostCounts = Arc<tokio::sync::Mutex<envoy::HostCounts>>;

/// Reads a proxy's counters once and records them with the time the response completed.
pub(crate) async fn read_attempts(
    http: &reqwest::Client,
    topology: &Topology,
    proxy: &Proxy,
    counts: &SharedHostCounts,
    lines: &LineWriter,
) {
    // Hold the lock across the request so that readings are applied in order.
    let mut counts = counts.lock().await;
    let envoy = !proxy.name.starts_with("edge");
    let path = if envoy { "clusters" } else { "metrics" };
    let Ok(response) = http.get(format!("http://{}/{path}", proxy.admin)).send().await else { return };
    let Ok(text) = response.text().await else { return };
    let t_ns = crate::clock::now_ns();
    let tries = if envoy { counts.read(&text, topology) } else { programs::edge_attempts(&text, topology) };
    for (provider, AttemptCounts { tries, begun }) in tries {
        lines.write(&AttemptsLine { t_ns, proxy: proxy.name.clone(), provider, tries, begun });
    }
}
