//! A running test deployment: backends, reference hosts, probers, servers, proxies, subscribers and load. Processes are
//! started, killed and restarted by location, so an outage takes down everything located there.

mod clusters;
mod control;
mod machines;

use crate::backend::{self, ANCHOR, BackendSpec};
use crate::envoy;
use crate::etcd::Etcd;
use crate::fleet_dir::{self, Shipped};
use crate::ledger::{Slot, home};
use crate::load::{LoadSpec, Target};
use crate::network::{Joined, Network, Site, stands_at};
use crate::process::{Recipe, Running, accepts, until};
use crate::programs::{self, Paths, Secrets};
use crate::raw::{Count, Lines, Tries};
use crate::relay::{Delays, Matrix};
use crate::server_api::{Feed, Server};
use crate::subscribers::SubscriberSpec;
use crate::summary::{RUN_FILE, RunFacts};
use crate::timeline::{Icon, Timeline};
use crate::topology::{ControlPlane, Groups, Layout, OUTSIDE, Proxy, Region, Sites, Topology, lay_out};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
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
pub(crate) struct Options {
    /// Directory for raw files.
    pub runs: PathBuf,
    /// Use loopback addresses even if namespaces are available.
    pub loopback: bool,
    /// Run servers, probers and steered proxies. Without them only the baseline Envoy runs.
    pub control: bool,
    /// Placement of the servers.
    pub servers: ControlPlane,
    /// Run the baseline Envoy.
    pub anchor: bool,
    /// Run Tidegate's edges in addition to Envoy.
    pub edges: bool,
    /// Number of synthetic subscribers.
    pub subscribers: usize,
    /// All subscribers connect to the first server initially.
    pub together: bool,
    /// Requests per second per proxy.
    pub rate: u64,
    /// Emulated latency and loss, with one site per region.
    pub links: Option<Links>,
    /// Shorten the settle and dwell times so that a benchmark recovers quickly. Neither affects failover.
    pub hasty: bool,
}

/// Emulated link latency and loss.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Links {
    /// CSV of round-trip times.
    pub matrix: PathBuf,
    /// Maps fleet regions to matrix rows where the names differ.
    pub names: BTreeMap<String, String>,
    /// UDP packet loss, in basis points.
    pub loss_bps: u32,
}

/// Maximum jitter, as a percentage of a link's delay.
const JITTER_PER_CENT: u32 = 5;

impl Links {
    /// One-way delays between all pairs of `sites`, indexed in their order.
    fn delays(&self, sites: &[Site], topology: &Topology, fleet: &Fleet) -> anyhow::Result<Delays> {
        let matrix = Matrix::read(&self.matrix)?;
        let row = |site: &str| {
            let region = topology.row_of(site, fleet);
            let region = region.ok_or_else(|| anyhow::anyhow!("no region of the fleet is located at `{site}`"))?;
            Ok::<_, anyhow::Error>(self.names.get(&region).cloned().unwrap_or(region))
        };
        for name in self.names.keys() {
            let known = fleet.regions.iter().any(|r| r.name.to_string() == *name);
            anyhow::ensure!(known, "--link-name: the fleet has no region `{name}`");
        }
        let rows = sites.iter().map(|(site, _)| row(site)).collect::<anyhow::Result<Vec<String>>>()?;
        let mut delays = Delays { jitter_per_cent: JITTER_PER_CENT, ..Delays::default() };
        for (a, from) in rows.iter().enumerate() {
            for (b, to) in rows.iter().enumerate().filter(|(b, _)| *b != a) {
                delays.ways.insert((a, b), matrix.one_way(from, to)?);
            }
        }
        Ok(delays)
    }
}

/// A running deployment.
#[derive(Debug)]
pub(crate) struct Cast {
    pub topology: Topology,
    pub network: Arc<Network>,
    /// The fleet configuration that the server starts with. `policy` holds its policy files.
    pub fleet: Fleet,
    pub policy: Vec<(String, String)>,
    pub paths: Paths,
    pub options: Options,
    pub server: Server,
    /// Present when there are several servers.
    pub etcd: Option<Etcd>,
    pub feed: Arc<Feed>,
    pub secrets: Secrets,
    pub envoy: Option<PathBuf>,
    running: BTreeMap<String, Running>,
    /// Cluster agents that start after the server.
    agents: Vec<Recipe>,
    tasks: tokio::task::JoinSet<()>,
    /// Attempt counts by proxy, shared by the periodic reader and the readings taken at marks.
    pub counts: BTreeMap<String, Counts>,
    // Declared last, so that its resources are cleaned up after everything else is dropped.
    slot: Arc<Slot>,
}

impl Cast {
    /// Sets up the network, starts everything in order and waits until it responds.
    pub(crate) async fn open(options: Options, shipped: Shipped, timeline: &Timeline) -> anyhow::Result<Self> {
        let mut cast = Self::prepare(options, shipped.clone(), timeline)?;
        cast.start_all(&shipped, timeline).await?;
        Ok(cast)
    }

    /// Sets up the network without starting any process.
    pub(crate) fn prepare(options: Options, shipped: Shipped, timeline: &Timeline) -> anyhow::Result<Self> {
        let slot = Arc::new(Slot::take(&home())?);
        let work = home().join(format!("slot-{}.d", slot.number));
        let _ = std::fs::remove_dir_all(&work);
        std::fs::create_dir_all(work.join("logs"))?;
        std::fs::create_dir_all(&options.runs)?;
        let bin = std::env::current_exe()?.parent().map(Path::to_path_buf).unwrap_or_default();
        let paths = Paths { work, bin };
        let by = if options.links.is_some() { Sites::Region } else { Sites::Provider };
        let layout = Layout { groups: Groups::of(&shipped.fleet)?, by, control: options.servers };
        // Sites do not depend on the kind of network; only addresses do.
        let draft = lay_out(&shipped.fleet, &Network::Loopback { slot: slot.number }, &layout)?;
        let sites: Vec<Site> = draft.sites().into_iter().collect();
        let joined = match &options.links {
            Some(links) => Joined::Relay {
                delays: links.delays(&sites, &draft, &shipped.fleet)?,
                loss_bps: links.loss_bps,
                seed: SEED,
            },
            None if options.loopback => Joined::Loopback,
            None => Joined::Bridge,
        };
        let (network, why) = Network::open(&slot, &sites, joined)?;
        let topology = lay_out(&shipped.fleet, &network, &layout)?;
        for (site, lasts) in topology.sites() {
            network.give(&site, &lasts)?;
        }
        timeline.say(Icon::Note, &joined_in_words(&options, sites.len(), why.as_deref()));
        let envoy = envoy::find(std::env::var_os("TIDEGATE_ENVOY").map(PathBuf::from).as_deref());
        let stands = |p: &&Proxy| match p.name.as_str() {
            ANCHOR => false,
            "envoy" => envoy.is_some(),
            _ => options.edges,
        };
        let steered = topology.proxies.iter().filter(stands);
        let mut loads: BTreeMap<String, u64> = BTreeMap::new();
        for proxy in steered.filter(|_| !shipped.keep_demand) {
            *loads.entry(proxy.group.clone()).or_default() += options.rate;
        }
        let mut fleet = fleet_dir::at_home(shipped.fleet, &topology, &loads);
        if options.hasty {
            fleet_dir::hasten(&mut fleet);
            fleet_dir::concentrate(&mut fleet, &topology);
        }
        let secrets = programs::secrets(&paths)?;
        let apis: Vec<_> = topology.servers.iter().map(|s| s.api).collect();
        let server = Server::new(&apis, &secrets.token)?;
        let feed = Feed::to(&options.runs.join("server.jsonl"), topology.providers())?;
        Ok(Self {
            topology,
            network: Arc::new(network),
            fleet,
            policy: shipped.policy,
            paths,
            options,
            server,
            etcd: None,
            feed: Arc::new(feed),
            secrets,
            envoy,
            running: BTreeMap::new(),
            agents: Vec::new(),
            tasks: tokio::task::JoinSet::new(),
            counts: BTreeMap::new(),
            slot,
        })
    }

    /// Starts everything in order and waits until it responds.
    pub(crate) async fn start_all(&mut self, shipped: &Shipped, timeline: &Timeline) -> anyhow::Result<()> {
        self.start_backends(shipped.machines)?;
        for (name, at) in self.topology.references.clone() {
            self.own(&format!("reference {name}"), OUTSIDE, &["reference", &at.to_string()])?;
        }
        if self.options.control {
            self.start_control(&shipped.server_flags, timeline).await?;
        }
        self.start_proxies(timeline).await?;
        if self.options.control && self.options.subscribers > 0 {
            let spec = SubscriberSpec {
                servers: self.topology.servers.iter().map(|s| s.ads).collect(),
                together: self.options.together,
                count: self.options.subscribers,
                groups: self.groups(),
                raw: self.options.runs.join("subscribers.jsonl"),
                traffic: self.options.runs.join("traffic.jsonl"),
            };
            self.own_spec("subscribers", OUTSIDE, "subscribers", &spec)?;
            self.await_edges().await?;
        }
        self.start_load().await?;
        self.watch_tries()
    }

    fn groups(&self) -> Vec<String> {
        let mut out: Vec<String> = self.topology.proxies.iter().map(|p| p.group.clone()).collect();
        out.sort();
        out.dedup();
        out
    }

    fn start_backends(&mut self, machines: Option<&str>) -> anyhow::Result<()> {
        for region in self.topology.regions.clone() {
            let mut spec = self.backend_spec(&region);
            let listed =
                |name: &str| self.fleet.endpoints.iter().any(|e| e.name.as_str() == name && !e.is_discovered());
            spec.endpoints.retain(|name, _| listed(name));
            if machines == Some(&region.name) {
                self.start_machines(&region.site, &spec)?;
            } else if !spec.endpoints.is_empty() {
                self.own_spec(&format!("backend {}", region.name), &region.site, "backend", &spec)?;
            }
        }
        Ok(())
    }

    pub(crate) fn backend_spec(&self, region: &Region) -> BackendSpec {
        let rps = region.capacity_milli_rps / 1000;
        BackendSpec {
            classes: self.topology.classes.iter().map(|c| (c.name.clone(), c.permitted.clone())).collect(),
            // A 10 ms sleep takes about 11 ms. Provide just enough workers for the declared capacity.
            workers: usize::try_from((rps * (SERVICE_MS + 1)).div_ceil(1000)).unwrap_or(1).max(1),
            service_ms: SERVICE_MS,
            raw: self.options.runs.join(format!("backend-{}.jsonl", region.name.replace('/', "-"))),
            control: self.control_of(&region.name),
            region: region.name.clone(),
            jurisdiction: region.jurisdiction.clone(),
            endpoints: region.endpoints.clone(),
            gateway_of: None,
        }
    }

    fn control_of(&self, region: &str) -> PathBuf {
        self.paths.file(&format!("{}.sock", region.replace('/', "-")))
    }

    async fn start_proxies(&mut self, timeline: &Timeline) -> anyhow::Result<()> {
        for proxy in self.proxies() {
            match (proxy.name.as_str(), self.envoy.clone()) {
                (ANCHOR, Some(envoy)) => {
                    let shares = self.anchor_shares().await;
                    let bootstrap = envoy::anchor_bootstrap(&self.topology, &proxy, &shares);
                    let path = self.paths.file("anchor.json");
                    std::fs::write(&path, serde_json::to_vec_pretty(&bootstrap)?)?;
                    self.start_envoy(&envoy, &proxy, &path, 2)?;
                }
                ("envoy", Some(envoy)) => {
                    let path = self.paths.file("envoy.yaml");
                    let words = programs::bootstrap(&self.topology, &proxy);
                    let program = self.paths.program("tidegate")?;
                    let out = tokio::process::Command::new(program).args(words).output().await?;
                    let said = String::from_utf8_lossy(&out.stderr);
                    anyhow::ensure!(out.status.success(), "tidegate bootstrap envoy: {said}");
                    std::fs::write(&path, out.stdout)?;
                    self.start_envoy(&envoy, &proxy, &path, 1)?;
                }
                ("envoy" | ANCHOR, None) => continue,
                _ => self.start(&programs::edge(&self.paths, &self.topology, &proxy)?)?,
            }
            let what = format!("{} on {}", proxy.name, proxy.address);
            if let Err(e) = accepts(&what, proxy.address, Duration::from_secs(60)).await {
                anyhow::bail!("{e}\n{}", self.last_words(&proxy.name));
            }
        }
        if self.envoy.is_none() {
            timeline.say(Icon::Note, "Envoy not found: running without the steered and the baseline Envoy");
        }
        Ok(())
    }

    fn start_envoy(&mut self, envoy: &Path, proxy: &Proxy, bootstrap: &Path, base_id: u32) -> anyhow::Result<()> {
        let id = base_id + u32::from(self.slot.number) * 10;
        self.start(&Recipe {
            name: proxy.name.clone(),
            place: proxy.name.clone(),
            program: envoy.to_path_buf(),
            args: envoy::arguments(bootstrap, id),
            env: Vec::new(),
            log: self.paths.log(&proxy.name),
        })
    }

    /// The proxies that run in this deployment.
    pub(crate) fn proxies(&self) -> Vec<Proxy> {
        let stands = |p: &&Proxy| match p.name.as_str() {
            ANCHOR => self.options.anchor && self.envoy.is_some(),
            "envoy" => self.options.control && self.envoy.is_some(),
            _ => self.options.control && self.options.edges,
        };
        let has_demand = |p: &&Proxy| !self.topology.parts(p).is_empty();
        self.topology.proxies.iter().filter(stands).filter(has_demand).cloned().collect()
    }

    /// The split that Tidegate serves before any fault, or a split by capacity if there is no server.
    async fn anchor_shares(&self) -> envoy::Shares {
        let mut shares = envoy::shares_by_capacity(&self.topology);
        let group = self.topology.proxy(ANCHOR).map(|p| p.group.clone());
        if let Ok((_, splits)) = self.server.splits().await {
            for split in splits.into_iter().filter(|s| Some(&s.group) == group.as_ref() && s.serving == "routed") {
                let class = split.class.rsplit('/').next().unwrap_or("").to_owned();
                shares.insert(class, split.shares);
            }
        }
        shares
    }

    /// Writes the run's metadata. Call before the first scenario.
    pub(crate) fn write_facts(&mut self, stories: &[&str]) -> anyhow::Result<()> {
        let facts = RunFacts {
            version: 2,
            envoy_version: self.envoy.as_deref().and_then(envoy::version).unwrap_or_default(),
            topology: self.topology.clone(),
            proxies: self.proxies().into_iter().map(|p| p.name).collect(),
            subscribers: if self.options.control { self.subscribers() } else { 0 },
            stories: stories.iter().map(|s| (*s).to_owned()).collect(),
        };
        std::fs::write(self.options.runs.join(RUN_FILE), serde_json::to_vec_pretty(&facts)?)?;
        Ok(())
    }

    async fn start_load(&mut self) -> anyhow::Result<()> {
        let streams = self.fleet.services[0].routes.iter().any(|route| route.prefix == "/stream");
        let targets = self.proxies().into_iter().map(|p| {
            let parts = self.topology.parts(&p);
            // Use the least restricted class, so that residency rules never end the stream.
            let widest = parts.iter().filter(|x| !x.refused).max_by_key(|x| {
                self.topology.class(&x.class).map_or(0, |c| if c.permitted.is_empty() { 99 } else { c.permitted.len() })
            });
            Target {
                stream_class: widest.filter(|_| streams).map(|x| x.class.clone()).unwrap_or_default(),
                name: p.name,
                address: p.address,
                host: self.topology.host.clone(),
                rate: self.options.rate,
                parts,
            }
        });
        let spec = LoadSpec { proxies: targets.collect(), raw: self.options.runs.join("load.jsonl") };
        self.own_spec("load", OUTSIDE, "load", &spec)?;
        let raw = self.options.runs.join("load.jsonl");
        let flows = || {
            let raw = raw.clone();
            async move { std::fs::metadata(&raw).is_ok_and(|m| m.len() > 2_000).then_some(()) }
        };
        until("the first requests", Duration::from_secs(10), flows).await
    }

    /// Polls each proxy's upstream attempt counters five times a second.
    fn watch_tries(&mut self) -> anyhow::Result<()> {
        // Attempts to pod addresses cannot be attributed to a provider, and listing thousands of hosts would stall
        // Envoy.
        if self.fleet.kubernetes.clusters.iter().any(|cluster| cluster.reach == Reach::Pods) {
            return Ok(());
        }
        let lines = Arc::new(Lines::append(&self.options.runs.join("proxies.jsonl"))?);
        let http = reqwest::Client::builder().timeout(Duration::from_millis(800)).no_proxy().build()?;
        for proxy in self.proxies() {
            let (topology, lines, http) = (self.topology.clone(), Arc::clone(&lines), http.clone());
            let counts = Counts::default();
            self.counts.insert(proxy.name.clone(), Arc::clone(&counts));
            self.tasks.spawn(async move {
                let mut ticks = tokio::time::interval(Duration::from_millis(200));
                ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
                loop {
                    ticks.tick().await;
                    read_tries(&http, &topology, &proxy, &counts, &lines).await;
                }
            });
        }
        Ok(())
    }

    fn own(&mut self, name: &str, place: &str, args: &[&str]) -> anyhow::Result<()> {
        let program = std::env::current_exe()?;
        self.start(&Recipe {
            name: name.to_owned(),
            place: place.to_owned(),
            program,
            args: args.iter().map(|a| (*a).to_owned()).collect(),
            env: Vec::new(),
            log: self.paths.log(name),
        })
    }

    fn own_spec<T: serde::Serialize>(&mut self, name: &str, place: &str, verb: &str, spec: &T) -> anyhow::Result<()> {
        let path = self.paths.file(&format!("{}.json", name.replace(['/', ' '], "-")));
        std::fs::write(&path, serde_json::to_vec_pretty(spec)?)?;
        self.own(name, place, &[verb, &path.display().to_string()])
    }

    fn start(&mut self, recipe: &Recipe) -> anyhow::Result<()> {
        let running = recipe.start(&self.network, &self.slot)?;
        self.running.insert(recipe.name.clone(), running);
        Ok(())
    }

    /// Waits until all edges and subscribers have acknowledged the newest plan.
    pub(crate) async fn await_edges(&self) -> anyhow::Result<()> {
        let expected = self.subscribers();
        until("all edges and subscribers synced", Duration::from_secs(30), || async {
            let s = self.server.status().await.ok()?;
            (u64::from(s.edges) >= expected && s.edges == s.edges_acked).then_some(())
        })
        .await
    }

    /// Number of edges and synthetic subscribers that should be connected.
    pub(crate) fn subscribers(&self) -> u64 {
        let edges = self.proxies().iter().filter(|p| p.name != ANCHOR).count();
        (edges + self.options.subscribers) as u64
    }

    fn last_words(&self, name: &str) -> String {
        self.running.get(name).map(Running::last_words).unwrap_or_default()
    }

    /// Names of the processes at `place`.
    pub(crate) fn at(&self, place: &str) -> Vec<String> {
        self.running.values().filter(|r| stands_at(&r.recipe.place, place)).map(|r| r.recipe.name.clone()).collect()
    }
    pub(crate) fn signal(&self, name: &str, signal: Signal) {
        if let Some(running) = self.running.get(name) {
            running.signal(signal);
        }
    }
    /// Signals every process, including the load generator, to simulate a pause of the whole host.
    pub(crate) fn signal_all(&self, signal: Signal) {
        self.running.values().for_each(|r| r.signal(signal));
    }
    /// Sends SIGKILL to all of `names` before waiting for any of them.
    pub(crate) async fn kill(&mut self, names: &[String]) {
        for name in names {
            self.signal(name, Signal::SIGKILL);
        }
        for name in names {
            if let Some(running) = self.running.get_mut(name) {
                running.kill().await;
            }
        }
    }
    /// Sends SIGTERM and starts the replacement immediately, as in an upgrade. The old process drains its streams
    /// meanwhile.
    pub(crate) fn succeed(&mut self, name: &str, grace: Duration) -> anyhow::Result<()> {
        let Some(mut old) = self.running.remove(name) else { return Ok(()) };
        let recipe = old.recipe.clone();
        old.signal(Signal::SIGTERM);
        self.tasks.spawn(async move { old.end(grace).await });
        self.start(&recipe)
    }
    /// Sends SIGTERM to all of `names` and waits for them to exit.
    pub(crate) async fn end(&mut self, names: &[String], grace: Duration) {
        for name in names {
            self.signal(name, Signal::SIGTERM);
        }
        for name in names {
            if let Some(running) = self.running.get_mut(name) {
                running.end(grace).await;
            }
        }
    }
    /// Restarts processes that were killed or have exited.
    pub(crate) fn again(&mut self, names: &[String]) -> anyhow::Result<()> {
        for name in names {
            if let Some(recipe) = self.running.get(name).map(|r| r.recipe.clone()) {
                self.start(&recipe)?;
            }
        }
        Ok(())
    }
    /// Sends a command to every backend of a provider or region.
    pub(crate) async fn order(&self, place: &str, text: &str) -> anyhow::Result<()> {
        for region in self.topology.regions.iter().filter(|r| r.provider == place || r.name == place) {
            backend::order(&self.control_of(&region.name), text).await?;
        }
        Ok(())
    }
    /// Sets the request rate of one proxy, or of `all`.
    pub(crate) async fn pace(&mut self, who: &str, rate: u64) -> anyhow::Result<()> {
        let stdin = self.running.get_mut("load").and_then(|r| r.stdin.as_mut());
        let stdin = stdin.ok_or_else(|| anyhow::anyhow!("the load generator is not running"))?;
        stdin.write_all(format!("rate {who} {rate}\n").as_bytes()).await?;
        Ok(stdin.flush().await?)
    }
    /// Describes processes that exited unexpectedly, with their last log lines.
    pub(crate) fn strays(&mut self, killed: &[String]) -> Vec<String> {
        let mut out = Vec::new();
        for (name, running) in self.running.iter_mut().filter(|(n, _)| !killed.contains(n)) {
            if let Some(status) = running.ended() {
                out.push(format!("{name} exited unexpectedly ({status}): {}", running.last_words()));
            }
        }
        out
    }
    /// Stops all processes in order.
    pub(crate) async fn close(mut self) {
        self.tasks.abort_all();
        if let Some(load) = self.running.get_mut("load") {
            // Closing stdin tells the load generator to flush its output and exit.
            load.stdin = None;
            load.gone(Duration::from_secs(7)).await;
        }
        for running in self.running.values_mut() {
            running.signal(Signal::SIGCONT);
            running.signal(Signal::SIGTERM);
        }
        for running in self.running.values_mut() {
            running.end(Duration::from_millis(1_500)).await;
        }
    }
    /// Pid of a running process, for display.
    pub(crate) fn pid(&self, name: &str) -> Option<u32> {
        self.running.get(name).and_then(Running::pid)
    }
}

fn joined_in_words(options: &Options, sites: usize, loopback: Option<&str>) -> String {
    match (loopback, &options.links) {
        (Some(why), _) => format!("loopback addresses ({why}); packets cannot be dropped here"),
        (None, None) => format!("{sites} network namespaces, joined by a bridge"),
        (None, Some(links)) => {
            let (file, loss) = (links.matrix.display(), f64::from(links.loss_bps) / 100.0);
            format!("{sites} network namespaces, link delays from {file}, {loss} % UDP packet loss")
        }
    }
}

/// Per-host counters of one proxy.
pub(crate) type Counts = Arc<tokio::sync::Mutex<envoy::HostCounts>>;

/// Reads a proxy's counters once and records them with the time the response completed.
pub(crate) async fn read_tries(
    http: &reqwest::Client,
    topology: &Topology,
    proxy: &Proxy,
    counts: &Counts,
    lines: &Lines,
) {
    // Hold the lock across the request so that readings are applied in order.
    let mut counts = counts.lock().await;
    let envoy = !proxy.name.starts_with("edge");
    let path = if envoy { "clusters" } else { "metrics" };
    let Ok(answer) = http.get(format!("http://{}/{path}", proxy.admin)).send().await else { return };
    let Ok(text) = answer.text().await else { return };
    let t_ns = crate::clock::now_ns();
    let tries = if envoy { counts.read(&text, topology) } else { programs::edge_tries(&text, topology) };
    for (provider, Count { tries, begun }) in tries {
        lines.write(&Tries { t_ns, proxy: proxy.name.clone(), provider, tries, begun });
    }
}
