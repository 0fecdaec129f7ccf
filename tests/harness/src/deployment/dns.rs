//! A deployment whose clients find their edges through DNS. Each of three clouds has backends, a prober, an Envoy, an
//! `edge-proxy` and a `dns-server`. The private DNS is outside them. So are one `xds-server` and a further prober,
//! unless the control plane has [three sites](ThreeSites).

pub mod fleet;
mod three_sites;
pub mod traffic;

pub use fleet::{EU_CLASS, EdgeGroup, FORBIDDEN, PRIMARY, RESERVE};
pub use three_sites::ThreeSites;
pub use traffic::Traffic;

use super::{DeploymentOptions, TestDeployment};
use crate::clock::now_ns;
use crate::dns::gdnsd::{self, PolledGroup, PolledName, RoutingPolicy};
use crate::dns::hierarchy::{self, NameServer, RESOLVERS_SITE};
use crate::dns::query::resolve;
use crate::dns::recording::{Outage, RecordedEdge};
use crate::dns::{Answer, DnsProgram, Recording, ZONE, name_of};
use crate::fleet_builder;
use crate::network::{Interconnect, is_within};
use crate::process::{Process, ProcessSpec, log_tails};
use crate::testbed::BaseTestbed;
use crate::timeline::Timeline;
use crate::topology::{ControlPlane, Proxy};
use crate::wait::{until, wait_for_listener};
use crate::{fleet_dir, programs};
use anyhow::{Context, Result, ensure};
use fleet::{GROUPS, LISTENER_PORT, OPEN_CLASS};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;
use tidegate_api::{Dns, Document};

/// The cloud that dies, unless [`ThreeSites`] names another.
pub(crate) const DYING_CLOUD: &str = "aws";
const CELL: &str = "main";
/// Time allowed for anything that is waited for.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Who answers for the delegated zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// A `dns-server` in each cloud.
    DnsServer,
    /// gdnsd, which polls the edges' health URLs.
    PollingProvider,
}

#[derive(Debug, Clone)]
pub struct DnsOptions {
    pub authority: Authority,
    /// Without resolvers there is also no root, no parent zone and no client, so none of Debian's programs is needed.
    pub resolvers: Vec<DnsProgram>,
    /// Whole seconds.
    pub ttl: Duration,
    /// Run the server as a cell on etcd, which `tidegate deny` requires.
    pub as_cell: bool,
    /// Replaces the default `--rate-limit` of `dns-server`.
    pub rate_limit: Option<u32>,
    pub three_sites: Option<ThreeSites>,
}

impl DnsOptions {
    fn dying_cloud(&self) -> &'static str {
        self.three_sites.map_or(DYING_CLOUD, |sites| sites.lost)
    }
}

impl Default for DnsOptions {
    fn default() -> Self {
        let ttl = Duration::from_secs(10);
        Self {
            authority: Authority::DnsServer,
            resolvers: Vec::new(),
            ttl,
            as_cell: false,
            rate_limit: None,
            three_sites: None,
        }
    }
}

/// The result of a command that ran to its end.
#[derive(Debug)]
pub struct Finished {
    pub is_success: bool,
    /// Its standard output and standard error.
    pub printed: String,
}

/// Dropping it kills its processes and removes its network.
#[derive(Debug)]
pub struct DnsDeployment {
    pub deployment: TestDeployment,
    options: DnsOptions,
    /// Whether the names tell probers to use unbound, without which no host is verified.
    pub(crate) is_resolver_declared: bool,
}

impl DnsDeployment {
    /// Why this machine cannot make network namespaces, if it cannot.
    pub fn unsupported() -> Result<Option<String>> {
        Ok(BaseTestbed::open(&[], Interconnect::Bridge)?.loopback_reason)
    }

    /// Starts everything, and waits until the names lead to their configured edges. Backends keep records in `runs`.
    pub async fn start(options: DnsOptions, runs: &Path) -> Result<Self> {
        Self::open(options, runs, &Timeline::new(true)).await
    }

    pub(crate) async fn open(options: DnsOptions, runs: &Path, timeline: &Timeline) -> Result<Self> {
        let servers = if options.three_sites.is_some() { ControlPlane::EachProvider } else { ControlPlane::Single };
        let base = DeploymentOptions {
            servers,
            runs: runs.to_owned(),
            subscribers: 0,
            fast_recovery: true,
            dns: true,
            ..DeploymentOptions::default()
        };
        let config = fleet::config(options.resolvers.len() as u64, servers)?;
        let mut deployment = TestDeployment::prepare(base, config, timeline)?;
        if let Some(sites) = options.three_sites {
            sites.put_leader_first(&mut deployment)?;
        }
        let reason = &deployment.loopback_reason;
        ensure!(
            reason.is_none(),
            "DNS queries must stay in network namespaces: {}",
            reason.clone().unwrap_or_default()
        );
        let mut this = Self { deployment, options, is_resolver_declared: false };
        match this.start_all(timeline).await {
            Ok(()) => Ok(this),
            Err(error) => Err(error.context(this.diagnostics().await)),
        }
    }

    /// Follows the order in which an operator adopts DNS. A fleet that declared its edges before they ran would begin
    /// with an outage and a slow failback.
    async fn start_all(&mut self, timeline: &Timeline) -> Result<()> {
        self.start_fleet(timeline).await?;
        self.declare_edges().await?;
        self.await_shares(None).await?;
        match self.options.authority {
            Authority::DnsServer => self.start_dns_servers()?,
            Authority::PollingProvider => self.start_gdnsd().await?,
        }
        self.await_answers(PRIMARY).await?;
        if !self.options.resolvers.is_empty() {
            self.start_resolvers().await?;
        }
        Ok(())
    }

    async fn start_fleet(&mut self, timeline: &Timeline) -> Result<()> {
        let proxies = self.proxies();
        let deployment = &mut self.deployment;
        deployment.start_backends(None)?;
        deployment.start_references()?;
        let mut flags = Vec::new();
        if self.options.as_cell {
            let cell = fleet::cell_document(CELL, deployment.topology.servers[0].ads);
            deployment.policy.push(fleet_builder::file("cells.yaml", &[cell]));
            let store = deployment.start_etcd().await?;
            flags = vec![format!("--cell={CELL}"), format!("--global-store={store}")];
        }
        deployment.start_control(&flags, timeline).await?;
        if self.options.three_sites.is_some() {
            deployment.move_store_leader(0).await?;
        }
        let topology = deployment.topology.clone();
        for proxy in &proxies {
            deployment.start_proxy_of_group(&topology, proxy).await?;
        }
        for proxy in &proxies {
            wait_for_listener(&proxy.name, proxy.address, TIMEOUT).await?;
        }
        Ok(())
    }

    /// Applies the configuration with the groups' addresses, the DNS names and the zone.
    pub(crate) async fn declare_edges(&self) -> Result<()> {
        let mut added = GROUPS.map(|group| fleet::edge_document(&group, &self.addresses(group))).to_vec();
        let resolver = if self.is_resolver_declared { Some(self.resolver_address(DnsProgram::Unbound)?) } else { None };
        added.extend(fleet::name_documents(self.options.ttl, resolver));
        if self.options.authority == Authority::DnsServer {
            added.push(fleet::zone_document(&self.name_servers()));
        }
        let mut files = fleet_dir::documents(&self.deployment.fleet, &self.deployment.policy)?;
        files.retain(|(name, _)| name != fleet_dir::CLIENTS_FILE);
        files.push(fleet_builder::file(fleet_dir::CLIENTS_FILE, &added));
        fleet_dir::write(&self.deployment.paths.file("fleet"), &files)?;
        let documents = files.into_iter().map(|(name, text)| Document { name, text }).collect();
        self.deployment.server.reload(documents, "declare the edges").await.map(drop)
    }

    fn start_dns_servers(&mut self) -> Result<()> {
        for server in self.name_servers() {
            let mut spec = programs::dns_server(&self.deployment.paths, &self.deployment.topology, &server)?;
            spec.args.extend(self.options.rate_limit.map(|limit| format!("--rate-limit={limit}")));
            self.deployment.start(&spec)?;
        }
        Ok(())
    }

    /// Starts gdnsd with the permitted edges of every name, and waits until it answers.
    pub async fn start_gdnsd(&mut self) -> Result<()> {
        let polled = |group: &EdgeGroup| PolledGroup {
            name: group.name.to_owned(),
            weight: group.percent,
            addresses: self.addresses(*group),
        };
        let mut names = Vec::new();
        for class in fleet::classes() {
            let path = format!("{}/{}", tidegate_domain::SERVE_PATH, name_of(&class));
            names.push(if class == OPEN_CLASS {
                PolledName { class, path, policy: RoutingPolicy::Weighted, groups: GROUPS.iter().map(polled).collect() }
            } else {
                PolledName {
                    class,
                    path,
                    policy: RoutingPolicy::Failover,
                    groups: vec![polled(&PRIMARY), polled(&RESERVE)],
                }
            });
        }
        let server = hierarchy::provider(&self.deployment.network);
        let spec = gdnsd::process(
            &self.deployment.paths,
            &server,
            std::slice::from_ref(&server),
            &names,
            LISTENER_PORT,
            self.options.ttl,
        )?;
        self.deployment.start(&spec)?;
        await_dns(server.address, &name_of(EU_CLASS)).await
    }

    /// The root and the parent start first, because resolvers remember servers that did not answer.
    async fn start_resolvers(&mut self) -> Result<()> {
        let network = &self.deployment.network;
        let root = hierarchy::root(&self.deployment.paths, network)?;
        let parent = hierarchy::parent(&self.deployment.paths, network, &fleet::classes(), &self.name_servers())?;
        self.deployment.start(&root)?;
        self.deployment.start(&parent)?;
        await_dns(hierarchy::root_address(&self.deployment.network), hierarchy::ROOT_HOST).await?;
        self.restart_resolvers().await
    }

    async fn restart_resolvers(&mut self) -> Result<()> {
        await_dns(hierarchy::parent_address(&self.deployment.network), hierarchy::PARENT_HOST).await?;
        for resolver in &self.options.resolvers {
            let spec = hierarchy::resolver(&self.deployment.paths, &self.deployment.network, *resolver)?;
            self.deployment.kill(std::slice::from_ref(&spec.name)).await;
            self.deployment.start(&spec)?;
        }
        for resolver in &self.options.resolvers {
            await_dns(self.resolver_address(*resolver)?, hierarchy::PARENT_HOST).await?;
        }
        Ok(())
    }

    /// The proxies that run. Envoy is left out if it is not installed.
    fn proxies(&self) -> Vec<Proxy> {
        let runs = |proxy: &&Proxy| self.deployment.envoy.is_some() || proxy.name.starts_with("edge");
        self.deployment.topology.proxies.iter().filter(runs).cloned().collect()
    }

    /// The public addresses of `group`, sorted.
    #[must_use]
    pub fn addresses(&self, group: EdgeGroup) -> Vec<Ipv4Addr> {
        let mut addresses = Vec::new();
        for proxy in self.proxies().iter().filter(|proxy| proxy.group == group.name) {
            if let IpAddr::V4(address) = proxy.address.ip() {
                addresses.push(address);
            }
        }
        addresses
    }

    /// The servers to which the parent zone delegates.
    pub fn name_servers(&self) -> Vec<NameServer> {
        match self.options.authority {
            Authority::DnsServer => hierarchy::dns_servers(&self.deployment.network),
            Authority::PollingProvider => vec![hierarchy::provider(&self.deployment.network)],
        }
    }

    pub fn resolver_address(&self, resolver: DnsProgram) -> Result<Ipv4Addr> {
        hierarchy::resolver_address(&self.deployment.network, resolver)
    }

    /// Asks `resolver` for the addresses of `host`.
    pub async fn resolve(&self, resolver: DnsProgram, host: &str) -> Result<Answer> {
        resolve(self.resolver_address(resolver)?, host).await
    }

    /// Waits until every authoritative server answers the name of [`EU_CLASS`] with all addresses of `group`.
    pub async fn await_answers(&self, group: EdgeGroup) -> Result<()> {
        let expected = self.addresses(group);
        for server in self.name_servers() {
            let has_answer = || async {
                let mut addresses = resolve(server.address, &name_of(EU_CLASS)).await?.addresses;
                addresses.sort();
                ensure!(addresses == expected, "it answers {addresses:?}, not {expected:?}");
                Ok(())
            };
            until(&format!("{} answers with {}", server.name, group.name), TIMEOUT, has_answer).await?;
        }
        Ok(())
    }

    /// Waits until every edge is up, and no name gives `drained` a share. With `None`, waits until every name has
    /// its configured shares.
    pub async fn await_shares(&self, drained: Option<EdgeGroup>) -> Result<()> {
        until("the names have their final shares", TIMEOUT, || async {
            let dns: Dns = self.deployment.server.get("/v1/dns").await?;
            for group in GROUPS {
                let edge = dns.edge(group.name).with_context(|| format!("{} is not an edge", group.name))?;
                // On a busy machine probes are slow, so an edge may stay degraded. It keeps its share all the same.
                let is_up = matches!(edge.health.as_str(), "healthy" | "degraded");
                ensure!(is_up && edge.excluded_addresses.is_empty(), "{edge:?}");
            }
            for class in fleet::classes() {
                let name = dns.name(&name_of(&class)).with_context(|| format!("{class} has no name"))?;
                let share = |group: EdgeGroup| name.edge(group.name).map(|edge| u32::from(edge.share_bps));
                let is_final = match drained {
                    Some(group) => share(group) == Some(0),
                    None if class == OPEN_CLASS => {
                        GROUPS.iter().all(|group| share(*group) == Some(group.percent * 100))
                    }
                    None => share(PRIMARY) == Some(10_000),
                };
                ensure!(is_final, "{name:?}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until every `dns-server` has acknowledged the current table.
    pub async fn await_tables_acknowledged(&self) -> Result<()> {
        until("every DNS server has the current table", TIMEOUT, || async {
            let servers = self.deployment.server.get::<Dns>("/v1/dns").await?.servers;
            ensure!(!servers.is_empty() && servers.iter().all(|server| server.state == "synced"), "{servers:?}");
            Ok(())
        })
        .await
    }

    /// The metrics of the `xds-server`, followed by those of a `dns-server` outside the cloud that dies.
    pub async fn metrics(&self) -> Result<String> {
        let dns_server = self.name_servers().pop().context("the zone has no server")?;
        let http = crate::http_client(TIMEOUT)?;
        let mut pages = String::new();
        for address in [self.deployment.topology.servers[0].api, dns_server.metrics()] {
            let request = http.get(format!("http://{address}/metrics")).bearer_auth(&self.deployment.secrets.token);
            pages += &request.send().await?.error_for_status()?.text().await?;
        }
        Ok(pages)
    }

    /// Starts the clients and the pollers, and waits until every client is served.
    pub async fn start_traffic(&self) -> Result<Traffic> {
        let mut recording = Recording::default();
        for group in GROUPS {
            let provider = group.region.split('/').next().unwrap_or_default().to_owned();
            let edge = RecordedEdge { group: group.name.to_owned(), country: group.country.to_owned(), provider };
            recording.edges.extend(self.addresses(group).into_iter().map(|address| (address, edge.clone())));
        }
        for class in self.deployment.topology.classes.iter().filter(|class| !class.permitted.is_empty()) {
            recording.permitted.insert(class.name.clone(), class.permitted.clone());
        }
        let mut traffic = Traffic::new(recording)?;
        let dying_cloud = self.options.dying_cloud();
        for server in self.name_servers().into_iter().filter(|server| !is_within(&server.site, dying_cloud)) {
            traffic.add_poller(server);
        }
        for resolver in &self.options.resolvers {
            traffic.add_clients(resolver.package(), self.resolver_address(*resolver)?, self.options.ttl);
        }
        traffic.await_clients_at(PRIMARY).await?;
        Ok(traffic)
    }

    /// Drops every packet of the cloud that dies, with its edge, backends, prober and DNS server. Returns the time
    /// on the harness's clock.
    pub fn black_hole(&self, traffic: &Traffic) -> Result<u64> {
        let cloud = self.options.dying_cloud();
        let begun_ns = now_ns();
        self.deployment.network.drop_packets(cloud, true)?;
        traffic.record_outage(Outage { provider: cloud.to_owned(), begun_ns, complete_ns: now_ns() });
        Ok(begun_ns)
    }

    /// Kills the only `xds-server`.
    pub async fn kill_server(&mut self) {
        let name = self.deployment.topology.servers[0].name.clone();
        self.deployment.kill(&[name]).await;
    }

    /// Kills every authoritative server of the delegated zone, and starts it again.
    pub async fn restart_name_servers(&mut self) -> Result<()> {
        let names: Vec<String> = self.name_servers().into_iter().map(|server| server.name).collect();
        self.deployment.kill(&names).await;
        self.deployment.restart(&names)
    }

    /// The text of the parent zone.
    pub fn parent_zone(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.deployment.paths.file(hierarchy::PARENT_FILE))?)
    }

    /// Replaces the parent zone, and restarts the resolvers. That empties the caches of unbound and BIND.
    pub async fn set_parent_zone(&mut self, text: &str) -> Result<()> {
        std::fs::write(self.deployment.paths.file(hierarchy::PARENT_FILE), text)?;
        let parent = [hierarchy::PARENT_PROCESS.to_owned()];
        self.deployment.kill(&parent).await;
        self.deployment.restart(&parent)?;
        self.restart_resolvers().await
    }

    /// Runs `tidegate` beside the resolvers, where its DNS queries cannot leave the test's network.
    pub async fn tidegate(&self, args: &[&str]) -> Result<Finished> {
        let paths = &self.deployment.paths;
        let mut all: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        all.push(format!("--server={}", paths.url(self.deployment.topology.servers[0].api)));
        all.push(format!("--token-file={}", self.deployment.secrets.token_file.display()));
        all.push("--insecure-plaintext".to_owned());
        self.run(&paths.process("tidegate", RESOLVERS_SITE, paths.program("tidegate")?, all).without_colour()).await
    }

    /// Runs a command of `tidegate` that changes something, and requires it to succeed.
    pub async fn operate(&self, args: &[&str]) -> Result<()> {
        let finished = self.tidegate(&[args, &["--reason", "test"]].concat()).await?;
        ensure!(finished.is_success, "the command {args:?} failed: {}", finished.printed);
        Ok(())
    }

    /// Runs all of Zonemaster's tests on the delegated zone. Each line has a time, a level, a test case and a tag.
    pub async fn zonemaster(&self) -> Result<Finished> {
        let hints = self.deployment.paths.file(hierarchy::HINTS_FILE).display().to_string();
        let args = ["--hints", &hints, "--no-ipv6", "--raw", "--level=INFO", "--show-testcase", "--no-progress", ZONE];
        self.run_tool(DnsProgram::Zonemaster, &args).await
    }

    /// Runs one of Debian's programs beside the resolvers.
    pub async fn run_tool(&self, tool: DnsProgram, args: &[&str]) -> Result<Finished> {
        self.run(&tool.process(&self.deployment.paths, tool.package(), RESOLVERS_SITE, args)?).await
    }

    async fn run(&self, spec: &ProcessSpec) -> Result<Finished> {
        std::fs::write(&spec.log, "")?;
        let mut process = self.deployment.spawn(spec)?;
        let status = process.wait_for_exit(TIMEOUT).await;
        let status = status.with_context(|| process.printed())?;
        Ok(Finished { is_success: status.success(), printed: process.printed() })
    }

    pub fn process(&self, name: &str) -> Result<&Process> {
        self.deployment.running.get(name).with_context(|| format!("{name} is not running"))
    }

    /// The end of every log, and what the server reports, to explain a failure.
    pub async fn diagnostics(&self) -> String {
        let mut text = log_tails(self.deployment.running.values());
        for command in ["status", "dns", "events"] {
            let printed = self.tidegate(&[command]).await.map_or_else(|error| format!("{error:#}"), |run| run.printed);
            text += &format!("tidegate {command}:\n{printed}\n");
        }
        text
    }
}

/// Waits until the server at `address` has an address for `name`.
async fn await_dns(address: Ipv4Addr, name: &str) -> Result<()> {
    until(&format!("{address} resolves {name}"), TIMEOUT, || async {
        ensure!(!resolve(address, name).await?.addresses.is_empty(), "the answer is empty");
        Ok(())
    })
    .await
}
