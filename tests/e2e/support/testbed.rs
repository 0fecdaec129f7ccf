//! The end-to-end testbed: an [`Installation`] with all of its processes.

use crate::backend::Backend;
use crate::fleet::{Addresses, vantages};
use crate::installation::Installation;
use crate::pki;
use crate::process::{Process, envoy, program};
use crate::{until, until_value};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde::de::DeserializeOwned;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::time::Duration;
use tidegate_api::{Edges, Splits, Status};
use tidegate_harness::log_tails;
use tidegate_harness::paths::write_private;
pub use tidegate_harness::ports::reserve as free;
use tokio::sync::{RwLock, RwLockReadGuard};

/// Testbeds hold this for reading. A test that needs the host to itself takes it for writing; see
/// [`crate::extras::exclusive_host`].
pub(crate) static HOST_LOCK: RwLock<()> = RwLock::const_new(());

/// Listen address of servers, edges and metrics. 127.0.0.1 is avoided because outgoing connections use it, and one
/// could take a port that was just found free.
pub const LISTEN_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 70, 1));
/// Timeout for operations that take a second or two on an idle host.
pub const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct ExtraServer {
    pub process: Process,
    pub api: SocketAddr,
    pub xds: SocketAddr,
}

/// A fleet on loopback. Dropping it stops all its processes.
#[derive(Debug)]
pub struct Testbed {
    pub at: Addresses,
    pub server: Process,
    /// Probers, in the order of the vantages.
    pub probers: Vec<Process>,
    /// Backends of `one/a`.
    pub one: Vec<Backend>,
    /// Backends of `two/b`.
    pub two: Vec<Backend>,
    /// Backends of `three/c`; none in the small fleet.
    pub three: Vec<Backend>,
    /// Metrics address of each prober.
    pub prober_metrics: Vec<SocketAddr>,
    _references: Vec<Backend>,
    pub api: SocketAddr,
    pub xds: SocketAddr,
    pub gossip: SocketAddr,
    /// Additional servers on the same store. Components started after them are given all servers.
    pub others: Vec<ExtraServer>,
    /// Extra server flags, applied at the next restart.
    pub server_flags: Vec<String>,
    /// Directory of the programs to start from now on. `None` means this build's.
    pub programs: Option<PathBuf>,
    /// Servers given to edges started from now on. Empty means all.
    pub edges_at: Vec<SocketAddr>,
    store: PathBuf,
    pub(crate) installation: Installation,
    _host_lock: RwLockReadGuard<'static, ()>,
}

pub(crate) fn ip(subnet: u8, host: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, subnet, host))
}

/// Addresses for a server's API, xDS and gossip.
pub fn free_server_addresses() -> Result<[SocketAddr; 3]> {
    Ok([free(LISTEN_IP)?, free(LISTEN_IP)?, free(LISTEN_IP)?])
}

fn program_of(folder: Option<&Path>, name: &str) -> Result<PathBuf> {
    folder.map_or_else(|| program(name), |folder| Ok(folder.join(name)))
}

impl Testbed {
    /// Starts the backends, references, server and probers, and waits until a plan is committed and all probers vote.
    pub async fn start() -> Result<Self> {
        Self::with((false, false), None).await
    }

    /// Like [`Self::start`], with mutual TLS between all components.
    pub async fn with_tls() -> Result<Self> {
        Self::with((false, true), None).await
    }

    /// Like [`Self::with_tls`], with the store at `store`.
    pub async fn with_tls_on(store: &Path) -> Result<Self> {
        Self::with((false, true), Some(store.to_owned())).await
    }

    /// Starts the wide fleet, with a third provider and two vantages per location.
    pub async fn wide() -> Result<Self> {
        Self::with((true, false), None).await
    }

    /// Starts the small fleet with its store at `store`.
    pub async fn on_store(store: &Path) -> Result<Self> {
        Self::with((false, false), Some(store.to_owned())).await
    }

    /// Starts the small fleet after `edit` has changed its configuration directory. Does not wait for a healthy plan.
    pub async fn edited(
        tls: bool,
        store: Option<PathBuf>,
        edit: impl FnOnce(&Path, &Addresses) -> Result<()>,
    ) -> Result<Self> {
        Self::launch((false, tls), store, edit).await
    }

    async fn with(kind: (bool, bool), store: Option<PathBuf>) -> Result<Self> {
        let testbed = Self::launch(kind, store, |_, _| Ok(())).await?;
        testbed.await_healthy().await?;
        Ok(testbed)
    }

    async fn launch(
        (wide, tls): (bool, bool),
        store: Option<PathBuf>,
        edit: impl FnOnce(&Path, &Addresses) -> Result<()>,
    ) -> Result<Self> {
        let host_lock = HOST_LOCK.read().await;
        let (one, two) = (backends("one/a", 61, 2).await?, backends("two/b", 62, 2).await?);
        let three = if wide { backends("three/c", 67, 2).await? } else { Vec::new() };
        let references = backends("reference", 63, 3).await?;
        let subnets = if wide { &[64, 64, 65, 65, 68, 68, 66, 66][..] } else { &[64, 65, 66, 66] };
        let gossip = (1..).zip(subnets).map(|(i, subnet)| free(ip(*subnet, i))).collect::<Result<_>>()?;
        let lists = [&one, &two, &three, &references];
        let [one_at, two_at, three_at, references_at] = lists.map(|list| list.iter().map(|b| b.address).collect());
        let listener = free(LISTEN_IP)?;
        let at = Addresses { one: one_at, two: two_at, three: three_at, gossip, references: references_at, listener };
        let [api, xds, gossip] = free_server_addresses()?;
        let prober_metrics = subnets.iter().map(|_| free(LISTEN_IP)).collect::<Result<_>>()?;
        let installation = Installation::at(&at)?;
        let paths = &installation.paths;
        edit(&paths.file("fleet"), &at)?;
        if tls {
            pki::create_all(&paths.work, vantages(wide).iter().map(|(name, _)| *name))?;
        }
        let store = store.unwrap_or_else(|| paths.file("store"));
        let own = program("xds-server")?;
        let server = Self::server_process(&own, &installation, &store, "server-1", [api, xds, gossip], &[])?;
        let mut testbed = Self {
            at,
            server,
            probers: Vec::new(),
            one,
            two,
            three,
            prober_metrics,
            _references: references,
            api,
            xds,
            gossip,
            others: Vec::new(),
            server_flags: Vec::new(),
            programs: None,
            edges_at: Vec::new(),
            store,
            installation,
            _host_lock: host_lock,
        };
        let alive = until("the server is alive", TIMEOUT, || testbed.get("/healthz"));
        alive.await.with_context(|| testbed.server.printed())?;
        for i in 0..testbed.at.gossip.len() {
            testbed.probers.push(testbed.prober_process(i, None, &[])?);
        }
        ensure!(testbed.at.references.len() == 3);
        Ok(testbed)
    }

    /// Waits until every vantage votes and everything is healthy.
    pub async fn await_healthy(&self) -> Result<()> {
        let healthy = |status: Status| status.vantages_eligible == status.vantages_configured && status.summary == "ok";
        self.await_status("every vantage votes and all is healthy", healthy).await.with_context(|| self.log_tails())
    }

    /// Waits until the server's status satisfies `holds`.
    pub async fn await_status(&self, what: &str, holds: impl Fn(Status) -> bool) -> Result<()> {
        until_value(what, || self.status(), holds).await
    }

    /// Waits until exactly `count` proxies are connected, and all have acknowledged the current plan.
    pub async fn await_acks(&self, count: u32) -> Result<()> {
        self.await_status("every proxy has the plan", |status| (status.edges, status.edges_acked) == (count, count))
            .await
    }

    /// Waits until the [share](Self::share) of `region` satisfies `holds`.
    pub async fn await_share(&self, region: &str, holds: impl Fn(u16) -> bool) -> Result<()> {
        until_value(&format!("{region} has the expected share"), || self.share(region), holds).await
    }

    /// The last lines of the server and of every prober.
    fn log_tails(&self) -> String {
        log_tails([&self.server].into_iter().chain(&self.probers))
    }

    fn server_process(
        program: &Path,
        installation: &Installation,
        store: &Path,
        name: &str,
        addresses: [SocketAddr; 3],
        more: &[String],
    ) -> Result<Process> {
        let mut args = installation.server_args(name, store, addresses);
        args.extend(["--shutdown-spread-ms".to_owned(), "200".to_owned()]);
        args.extend_from_slice(more);
        Process::start(program, &args, &installation.file(&format!("{name}.log")))
    }

    /// Starts prober `i` as if on a new host: with a join token, but no state or keyring.
    pub fn new_prober(&self, i: usize, home: &str, token: &str) -> Result<Process> {
        let dir = self.installation.file(home);
        fs::create_dir_all(&dir)?;
        write_private(&dir.join("token"), token)?;
        let args = [
            ("--name", self.vantage(i).to_owned()),
            ("--gossip", self.at.gossip[i].to_string()),
            ("--server", self.installation.paths.url(self.xds)),
            ("--keyring", dir.join("keyring").display().to_string()),
            ("--join-token", dir.join("token").display().to_string()),
        ];
        let args = [flat(&args), pki::flags(&self.installation.paths.work, self.vantage(i))].concat();
        Process::start(&program("health-prober")?, &args, &dir.join("log"))
    }

    /// Starts prober `i`. If `targets` is given, it uses that list instead of the server's.
    pub(crate) fn prober_process(&self, i: usize, targets: Option<&Path>, env: &[(String, String)]) -> Result<Process> {
        let dir = &self.installation.paths.work;
        let name = self.vantage(i);
        let source = match targets {
            Some(file) => ("--targets", file.display().to_string()),
            None => ("--server", self.installation.paths.url(self.xds)),
        };
        let args = [
            ("--name", name.to_owned()),
            ("--gossip", self.at.gossip[i].to_string()),
            source,
            ("--keyring", dir.join("keyring").display().to_string()),
            ("--state-dir", dir.join(format!("prober-{name}")).display().to_string()),
            ("--metrics", self.prober_metrics[i].to_string()),
        ];
        let mut args = [flat(&args), pki::flags(dir, name)].concat();
        if targets.is_some() {
            args.extend(["--seed".to_owned(), self.gossip.to_string()]);
        }
        Process::start_with(&self.program("health-prober")?, &args, env, &dir.join(format!("{name}.log")))
    }

    /// Path of the program `name` in the currently selected version.
    pub(crate) fn program(&self, name: &str) -> Result<PathBuf> {
        program_of(self.programs.as_deref(), name)
    }

    /// Stops the server with SIGTERM and waits for it to exit.
    pub async fn stop_server(&mut self) -> Result<ExitStatus> {
        self.server.signal(Signal::SIGTERM)?;
        self.server.wait_for_exit(TIMEOUT).await
    }

    /// Restarts the server with the same store, addresses and configuration.
    pub fn restart_server(&mut self) -> Result<()> {
        self.server = self.start_server("server-1", [self.api, self.xds, self.gossip], &self.server_flags)?;
        Ok(())
    }

    /// Starts a second server on the same store, at other addresses.
    pub fn second_server(&self) -> Result<Process> {
        self.start_server("server-2", free_server_addresses()?, &[])
    }

    fn start_server(&self, name: &str, addresses: [SocketAddr; 3], flags: &[String]) -> Result<Process> {
        Self::server_process(&self.program("xds-server")?, &self.installation, &self.store, name, addresses, flags)
    }

    /// Starts server `number` on the shared store.
    pub fn add_server(&mut self, number: usize) -> Result<()> {
        self.add_server_with(number, &[])
    }

    /// Like [`Self::add_server`], with further flags.
    pub fn add_server_with(&mut self, number: usize, flags: &[String]) -> Result<()> {
        let [api, xds, gossip] = free_server_addresses()?;
        let name = format!("server-{number}");
        pki::add_server(&self.installation.paths.work, &name)?;
        let process = self.start_server(&name, [api, xds, gossip], flags)?;
        self.others.push(ExtraServer { process, api, xds });
        Ok(())
    }

    /// Restarts `others[index]` with the same API and xDS addresses.
    pub fn restart_other(&mut self, index: usize) -> Result<()> {
        let addresses = [self.others[index].api, self.others[index].xds, free(LISTEN_IP)?];
        self.others[index].process = self.start_server(&format!("server-{}", index + 2), addresses, &[])?;
        Ok(())
    }

    /// xDS addresses given to new edges. All servers by default.
    #[must_use]
    pub fn all_xds(&self) -> Vec<SocketAddr> {
        if !self.edges_at.is_empty() {
            return self.edges_at.clone();
        }
        [self.xds].into_iter().chain(self.others.iter().map(|o| o.xds)).collect()
    }

    /// Starts a server with an empty store at these addresses: API, xDS, gossip.
    pub fn other_server(&self, name: &str, addresses: [SocketAddr; 3]) -> Result<Process> {
        let (program, store) = (self.program("xds-server")?, self.installation.file(name));
        Self::server_process(&program, &self.installation, &store, "server-1", addresses, &[])
    }

    /// Location of the server's store.
    #[must_use]
    pub fn store(&self) -> &Path {
        &self.store
    }

    /// Starts a real Envoy with our bootstrap. Returns `None` if Envoy is missing and not required.
    pub async fn envoy(&self) -> Result<Option<(Process, SocketAddr)>> {
        if envoy().is_none() {
            return crate::skip(crate::NO_ENVOY).map(|()| None);
        }
        let (process, admin) = self.start_envoy("envoy-1", &[])?;
        let ready = until_value("Envoy answers for the class", || self.request(), |(status, _)| status == 200);
        ready.await.with_context(|| process.printed())?;
        Ok(Some((process, admin)))
    }

    /// Starts an Envoy with further flags for `tidegate bootstrap envoy`. Returns it with its admin address.
    pub fn start_envoy(&self, node: &str, flags: &[&str]) -> Result<(Process, SocketAddr)> {
        let envoy = envoy().context(crate::NO_ENVOY)?;
        let admin = free(LISTEN_IP)?;
        let admin_text = admin.to_string();
        let mut args = vec!["bootstrap", "envoy", "--node", node, "--group", "edge-de", "--admin", &admin_text];
        args.extend(flags);
        let servers: Vec<String> = self.all_xds().iter().map(ToString::to_string).collect();
        args.extend(servers.iter().flat_map(|server| ["--xds", server]));
        let certificates = pki::flags(&self.installation.paths.work, "edge-de");
        args.extend(certificates.iter().map(String::as_str));
        let written = self.cli(&args)?;
        ensure!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
        let path = self.file(&format!("{node}.json"));
        fs::write(&path, &written.stdout)?;
        let args =
            ["-c", &path.to_string_lossy(), "--concurrency", "1", "--log-level", "warning", "--disable-hot-restart"]
                .map(str::to_owned);
        let args = [&args[..], &flat(&[("--drain-time-s", "2".to_owned())])].concat();
        Ok((Process::start(&envoy, &args, &self.file(&format!("{node}.log")))?, admin))
    }

    /// A path in the testbed's directory.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.installation.file(name)
    }

    /// Runs `tidegate` with the admin token.
    pub fn cli(&self, args: &[&str]) -> Result<Output> {
        self.cli_as("token-admin", args)
    }

    /// Runs `tidegate` with another token.
    pub fn cli_as(&self, token: &str, args: &[&str]) -> Result<Output> {
        Ok(self.command(token)?.args(args).output()?)
    }

    /// A `tidegate` command that knows all servers and uses the token in the file `token`.
    pub fn command(&self, token: &str) -> Result<Command> {
        let mut command = self.installation.paths.cli(self.apis(), &self.file(token))?;
        command.env("NO_COLOR", "1");
        Ok(command)
    }

    /// Runs `tidegate` and returns its standard output. Fails on a non-zero exit code.
    pub fn tidegate(&self, args: &[&str]) -> Result<String> {
        let out = self.cli(args)?;
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        ensure!(out.status.success(), "tidegate {}: {} {text}", args.join(" "), String::from_utf8_lossy(&out.stderr));
        Ok(text)
    }

    /// GETs an API path with the admin token. Fails on an error status.
    pub async fn get(&self, path: &str) -> Result<String> {
        self.get_at(self.api, path).await
    }

    /// Like [`Self::get`], from the server at `api`.
    pub async fn get_at(&self, api: SocketAddr, path: &str) -> Result<String> {
        self.get_with(&self.api_client(Duration::from_secs(5))?, api, path).await
    }

    /// Like [`Self::get`], and parses the response.
    pub async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.json_at(self.api, path).await
    }

    /// Like [`Self::json`], from the server at `api`.
    pub async fn json_at<T: DeserializeOwned>(&self, api: SocketAddr, path: &str) -> Result<T> {
        let body = self.get_at(api, path).await?;
        Ok(serde_json::from_str(&body)?)
    }

    /// A client that trusts the current CA and reuses connections, for tests that poll often.
    pub fn api_client(&self, timeout: Duration) -> Result<reqwest::Client> {
        Ok(pki::trusting(client_builder().timeout(timeout).pool_max_idle_per_host(32), self.installation.paths.ca())?
            .build()?)
    }

    /// Like [`Self::get_at`], with an existing client.
    pub async fn get_with(&self, client: &reqwest::Client, api: SocketAddr, path: &str) -> Result<String> {
        let token = fs::read_to_string(self.file("token-admin"))?;
        let request = client.get(self.installation.paths.url(api) + path).bearer_auth(token.trim());
        Ok(request.send().await?.error_for_status()?.text().await?)
    }

    pub async fn status(&self) -> Result<Status> {
        self.json("/v1/status").await
    }

    pub async fn splits(&self) -> Result<Splits> {
        self.json("/v1/splits").await
    }

    pub async fn edges(&self) -> Result<Edges> {
        self.json("/v1/edges").await
    }

    /// Share of class `eu` at `region` in the committed plan, in basis points.
    pub async fn share(&self, region: &str) -> Result<u16> {
        let splits = self.splits().await?;
        let split = splits.splits.iter().find(|s| s.class == "shop/eu").context("no split")?;
        Ok(split.weights.iter().find(|w| w.region == region).map_or(0, |w| w.share_bps))
    }

    /// Sends one request through Envoy and returns its status and body.
    pub async fn request(&self) -> Result<(u16, String)> {
        let response = shop_request(self.at.listener)?.send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    }
}

/// Fetches a page from the admin or metrics address of a proxy or prober. Fails on an error status.
pub async fn admin_page(address: SocketAddr, path: &str) -> Result<String> {
    Ok(client()?.get(format!("http://{address}{path}")).send().await?.error_for_status()?.text().await?)
}

/// A request of the class `eu` to the proxy at `listener`.
pub fn shop_request(listener: SocketAddr) -> Result<reqwest::RequestBuilder> {
    Ok(client()?.get(format!("http://{listener}/x")).header("host", "shop.test").header("x-class", "eu"))
}

/// An HTTP client without a pool, so that every request opens a new connection.
pub fn client() -> Result<reqwest::Client> {
    Ok(client_builder().build()?)
}

fn client_builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(5)).pool_max_idle_per_host(0)
}

async fn backends(region: &str, subnet: u8, count: u8) -> Result<Vec<Backend>> {
    let mut list = Vec::new();
    for i in 1..=count {
        list.push(Backend::start(region, (ip(subnet, i), 0).into()).await?);
    }
    Ok(list)
}

/// Flattens flag and value pairs into arguments.
pub(crate) fn flat(args: &[(&str, String)]) -> Vec<String> {
    args.iter().flat_map(|(flag, value)| [(*flag).to_owned(), value.clone()]).collect()
}
