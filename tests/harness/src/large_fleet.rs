//! A fleet of up to 120,000 endpoints on one machine: a server, six probers, an edge, an Envoy and synthetic
//! subscribers. It must run in a network namespace of its own, because its backends listen on all addresses.

mod assignments;
mod backends;
mod console;
mod layout;
mod processes;
mod requests;
mod timing;

pub use layout::{ENDPOINTS_PER_SERVICE, FleetSize, Layout, PROVIDERS};
pub use requests::Traffic;
pub use timing::FailoverTimes;

use crate::clock::now_ns;
use crate::network::Interconnect;
use crate::paths::Paths;
use crate::ports::free_address;
use crate::process::{Process, log_tails};
use crate::programs::{self, Secrets};
use crate::server_api::{ApiClient, EventLog};
use crate::testbed::BaseTestbed;
use crate::wait::{until_every, wait_for_listener};
use anyhow::{Context, Result, ensure};
use assignments::{Goal, Subscribers};
use backends::Backends;
use nix::sys::signal::Signal;
use requests::Client;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use timing::Stopwatch;
use tokio::task::JoinSet;

/// The limit for a start or a recovery.
const LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(500);
/// A fleet has settled when its plan has not changed for this long.
const QUIET: Duration = Duration::from_millis(1_500);
/// Enough requests to one service to reach nearly all of its endpoints.
const REQUESTS_PER_CHECK: usize = 400;
/// The number of services with which the providers' weights are checked.
const CHECKED_SERVICES: usize = 20;
/// Enough for a round robin to pick each provider of a service.
const REQUESTS_PER_CHECKED_SERVICE: usize = 5;

/// One endpoint of a [`LargeFleet`].
#[derive(Debug, Clone)]
pub struct Endpoint {
    pub name: String,
    service: usize,
    address: Ipv4Addr,
}

impl Endpoint {
    fn removed(&self) -> Goal {
        Goal::EndpointRemoved { service: self.service, address: self.address }
    }
}

/// The work that Envoy has done since its start.
#[derive(Debug, Clone, Copy)]
pub struct EnvoyWork {
    pub cpu_seconds: f64,
    /// The endpoint assignments that it has applied.
    pub assignments: usize,
    /// The bytes that it has received over xDS.
    pub xds_bytes: usize,
}

/// A running fleet. Its providers are numbered from 0 to 2, and its services from 0.
#[derive(Debug)]
pub struct LargeFleet {
    pub server: Process,
    pub api: ApiClient,
    /// The running probers, by name.
    probers: BTreeMap<String, Process>,
    /// The edge and Envoy.
    proxies: [Process; 2],
    subscribers: Subscribers,
    backends: Backends,
    client: Client,
    events: Arc<EventLog>,
    _event_stream: JoinSet<()>,
    /// The names of the endpoints outside the sample, or of all if the fleet is too small to have one.
    unsampled: BTreeMap<Ipv4Addr, String>,
    layout: Layout,
    secrets: Secrets,
    // Declared last, so that it cleans up after the processes are gone.
    testbed: BaseTestbed,
}

impl LargeFleet {
    /// Starts a fleet with its files and logs in `dir`, and waits until it has settled. It does not wait for the sweep.
    pub async fn start(dir: &Path, size: FleetSize) -> Result<Self> {
        let testbed = BaseTestbed::open_in(Paths::create(dir.to_owned())?, &[], Interconnect::Loopback)?;
        let paths = &testbed.paths;
        let layout = Layout::reserve(size)?;
        layout.write(&paths.file("fleet"))?;
        let unsampled = unsampled_endpoints(&paths.file("fleet"))?;
        let secrets = programs::secrets(paths)?;
        let backends = Backends::start(&layout)?;
        let envoy = processes::envoy(paths, &layout).await?;

        let server = testbed.spawn(&programs::server(paths, &secrets, &layout.server, None)?)?;
        wait_for_listener("the server", layout.server.ads, LIMIT).await.with_context(|| server.log_tail())?;
        let api = ApiClient::new(&[layout.server.api], &secrets.token)?;
        let events = Arc::new(EventLog::create(&paths.file("server.jsonl"), Vec::new())?);
        let mut event_stream = JoinSet::new();
        event_stream.spawn(api.clone().follow(Arc::clone(&events)));
        let proxies = [testbed.spawn(&processes::edge(paths, &layout)?)?, testbed.spawn(&envoy)?];

        let mut fleet = Self {
            server,
            api,
            probers: BTreeMap::new(),
            proxies,
            subscribers: Subscribers::start(&layout),
            backends,
            client: Client::new()?,
            events,
            _event_stream: event_stream,
            unsampled,
            layout,
            secrets,
            testbed,
        };
        fleet.start_missing_probers(fleet.layout.server.ads)?;
        fleet.settle().await?;
        Ok(fleet)
    }

    fn start_missing_probers(&mut self, server: SocketAddr) -> Result<()> {
        for prober in &self.layout.probers {
            if !self.probers.contains_key(&prober.name) {
                let spec = processes::prober(&self.testbed.paths, &self.secrets, prober, server)?;
                self.probers.insert(prober.name.clone(), self.testbed.spawn(&spec)?);
            }
        }
        Ok(())
    }

    /// Waits until every prober votes, every provider carries traffic, and every proxy has a plan that stays the same.
    pub async fn settle(&self) -> Result<()> {
        until_every(PAUSE, "a settled fleet", LIMIT, || self.check_settled()).await.with_context(|| self.log_tails())
    }

    async fn check_settled(&self) -> Result<()> {
        self.subscribers.delivery(Goal::AllProvidersUsed).context("some service does not use every provider")?;
        let earlier_generation = self.api.status().await?.generation;
        tokio::time::sleep(QUIET).await;
        let status = self.api.status().await?;
        let voting = status.vantages_eligible;
        ensure!(voting == status.vantages_configured, "only {voting} probers vote");
        let expected = self.layout.size.subscribers + self.proxies.len();
        let acked = status.edges_acked as usize;
        ensure!(acked == expected, "{acked} of {expected} proxies and subscribers have the plan");
        ensure!(status.generation == earlier_generation, "the plan still changes: {:?}", status.decision);
        self.check_providers_in_use().await
    }

    /// Makes the requests of an open console for `duration`. The fleet follows the event stream in any case.
    pub async fn show_console(&self, duration: Duration) -> Result<()> {
        console::show_overview(&self.api, duration).await
    }

    pub async fn envoy_work(&self) -> Result<EnvoyWork> {
        let [_, envoy] = &self.proxies;
        Ok(EnvoyWork {
            cpu_seconds: envoy.cpu_seconds()?,
            assignments: self.client.envoy_sum(self.layout.envoy, processes::ASSIGNMENTS_APPLIED).await?,
            xds_bytes: self.client.envoy_sum(self.layout.envoy, processes::XDS_BYTES).await?,
        })
    }

    fn log_tails(&self) -> String {
        log_tails([&self.server].into_iter().chain(&self.proxies).chain(self.probers.values().take(1)))
    }

    fn stopwatch(&self, fault_ns: u64) -> Stopwatch<'_> {
        Stopwatch {
            fault_ns,
            layout: &self.layout,
            subscribers: &self.subscribers,
            events: &self.events,
            api: &self.api,
        }
    }

    /// Kills a provider's endpoints and probers, and waits until the real proxies avoid it. The fleet must have settled.
    pub async fn lose_provider(&mut self, provider: usize) -> Result<FailoverTimes> {
        self.subscribers.forget_old_versions();
        let its_probers = self.layout.probers.iter().filter(|prober| prober.provider == provider);
        let dying: Vec<Process> = its_probers.filter_map(|prober| self.probers.remove(&prober.name)).collect();
        let fault_ns = now_ns();
        for prober in &dying {
            prober.signal_if_running(Signal::SIGKILL);
        }
        self.backends.kill_provider(provider).await;
        let times = self.stopwatch(fault_ns).time(PROVIDERS[provider], Goal::ProviderUnused(provider)).await;
        let times = times.with_context(|| self.log_tails())?;
        until_every(PAUSE, "requests that avoid the dead provider", LIMIT, || self.check_requests()).await?;
        Ok(times)
    }

    /// Restarts a provider's endpoints and probers, and waits until it carries traffic again.
    pub async fn restore_provider(&mut self, provider: usize) -> Result<()> {
        self.backends.start_provider(provider)?;
        self.start_missing_probers(self.layout.server.ads)?;
        self.settle().await
    }

    /// The service of each request in a check of the providers' weights. They come from all over the fleet.
    fn checked_services(&self) -> Vec<usize> {
        let services = (0..CHECKED_SERVICES).map(|number| number * self.layout.size.services / CHECKED_SERVICES);
        services.flat_map(|service| [service; REQUESTS_PER_CHECKED_SERVICE]).collect()
    }

    /// Fails at the first request that fails. A proxy sees too few failures to eject a region's endpoints, and retries
    /// nothing, so a weight on a dead provider shows as an error.
    async fn check_requests(&self) -> Result<()> {
        for proxy in self.layout.proxies() {
            self.client.answering(proxy, &self.checked_services()).await?;
        }
        Ok(())
    }

    async fn check_providers_in_use(&self) -> Result<()> {
        for proxy in self.layout.proxies() {
            let answering = self.client.answering(proxy, &self.checked_services()).await?;
            for (provider, name) in PROVIDERS.iter().enumerate() {
                let is_used = answering.iter().any(|address| layout::provider_of(*address) == provider);
                ensure!(is_used, "{} sends nothing to the provider {name}", proxy.name);
            }
        }
        Ok(())
    }

    /// Sends 200 requests a second to a service through each real proxy.
    #[must_use]
    pub fn send_traffic(&self, service: usize) -> Traffic {
        self.client.send_traffic(&self.layout.proxies(), service)
    }

    /// Finds an endpoint of `service` that is outside the sample, and that answers requests through both real proxies.
    pub async fn unsampled_endpoint_in_use(&self, service: usize) -> Result<Endpoint> {
        let requests = [service; REQUESTS_PER_CHECK];
        let through_edge = self.client.answering(self.layout.edge, &requests).await?;
        let through_envoy = self.client.answering(self.layout.envoy, &requests).await?;
        let found = through_edge.intersection(&through_envoy).find_map(|address| self.unsampled.get_key_value(address));
        let (address, name) = found.context("no endpoint outside the sample has answered through both proxies")?;
        Ok(Endpoint { name: name.clone(), service, address: *address })
    }

    /// Kills an endpoint, and waits until it is removed everywhere. No other endpoint of its service may be dead.
    pub async fn lose_endpoint(&self, endpoint: &Endpoint) -> Result<FailoverTimes> {
        self.subscribers.forget_old_versions();
        let fault_ns = now_ns();
        self.backends.kill_endpoint(endpoint.address);
        let times = self.stopwatch(fault_ns).time(&endpoint.name, endpoint.removed()).await;
        let times = times.with_context(|| self.log_tails())?;
        self.removed_since(endpoint).await?;
        Ok(times)
    }

    /// Checks that neither real proxy uses a dead endpoint. Returns the generation since which no subscriber has had it.
    pub async fn removed_since(&self, endpoint: &Endpoint) -> Result<u64> {
        let avoided = || self.check_avoided(endpoint);
        until_every(PAUSE, "requests that avoid the dead endpoint", LIMIT, avoided).await?;
        let delivery = self.subscribers.delivery(endpoint.removed());
        Ok(delivery.with_context(|| format!("a subscriber has {}", endpoint.name))?.generation)
    }

    async fn check_avoided(&self, endpoint: &Endpoint) -> Result<()> {
        let hosts = self.client.envoy_hosts(self.layout.envoy, endpoint.service).await?;
        ensure!(hosts == ENDPOINTS_PER_SERVICE - 1, "Envoy has {hosts} endpoints of the service");
        for proxy in self.layout.proxies() {
            self.client.answering(proxy, &[endpoint.service; REQUESTS_PER_CHECK]).await?;
        }
        Ok(())
    }

    /// Restarts an endpoint, and waits until it answers requests through both real proxies.
    pub async fn restore_endpoint(&self, endpoint: &Endpoint) -> Result<()> {
        self.backends.start_endpoint(endpoint.address);
        let returned = until_every(PAUSE, "the endpoint's return", LIMIT, || self.check_in_use(endpoint)).await;
        returned.with_context(|| self.log_tails())
    }

    async fn check_in_use(&self, endpoint: &Endpoint) -> Result<()> {
        let listed = Goal::EndpointListed { service: endpoint.service, address: endpoint.address };
        self.subscribers.delivery(listed).context("some subscriber does not have it")?;
        for proxy in self.layout.proxies() {
            let answering = self.client.answering(proxy, &[endpoint.service; REQUESTS_PER_CHECK]).await?;
            ensure!(answering.contains(&endpoint.address), "{} sends it nothing", proxy.name);
        }
        Ok(())
    }

    /// Kills the server, starts it on the same store, and waits until the fleet has settled.
    pub async fn restart_server(&mut self) -> Result<()> {
        self.server.kill().await;
        self.server = self.testbed.spawn(&self.server.spec)?;
        self.settle().await
    }

    /// Restarts every prober with a server address at which nothing listens. They then have only their stored targets
    /// and gossip.
    pub async fn cut_probers_off_from_grpc(&mut self) -> Result<()> {
        self.probers.clear();
        let no_votes = || async {
            let voting = self.api.status().await?.vantages_eligible;
            ensure!(voting == 0, "{voting} probers still vote");
            anyhow::Ok(())
        };
        until_every(PAUSE, "the expiry of the old reports", LIMIT, no_votes).await?;
        self.start_missing_probers(free_address()?)?;
        self.settle().await
    }

    /// Replays every recorded decision, and returns their generations. Fails if one has another result.
    pub async fn replay_decisions(&self) -> Result<Vec<u64>> {
        let mut generations = Vec::new();
        for decision in self.api.decisions().await? {
            let replay = self.api.replay(decision.line.id).await?;
            ensure!(replay.same, "a decision replays differently: {replay:?}");
            generations.push(decision.line.generation);
        }
        Ok(generations)
    }
}

/// Loads the configuration as the server does, to learn its sample.
fn unsampled_endpoints(dir: &Path) -> Result<BTreeMap<Ipv4Addr, String>> {
    let fleet = tidegate_config::load_dir(dir)?.fleet;
    let mut unsampled = BTreeMap::new();
    for (index, endpoint) in fleet.endpoints.iter().enumerate() {
        if !fleet.probing.has_sweep() || fleet.probing.is_swept(index.into()) {
            unsampled.insert(endpoint.host.parse::<Ipv4Addr>()?, endpoint.name.to_string());
        }
    }
    Ok(unsampled)
}
