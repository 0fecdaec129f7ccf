//! The fleet that `tidegate init` writes, with a copy of its service for each application.
//!
//! Each cloud has a prober and one backend of every application. Everything else is outside the clouds.

use super::applications::{Application, Server};
use super::backend::{Backend, start_storage, storage_site, wait_for_ok};
use super::cloud::{CLOUDS, Cloud, HOME};
use super::python;
use super::records::{Records, read_lines};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tidegate_api::Verdicts;
use tidegate_e2e::{NO_ENVOY, skip, skip_unsupported, until};
use tidegate_harness::clock::now_ns;
use tidegate_harness::network::{Interconnect, Network, Site};
use tidegate_harness::ports::free_address;
use tidegate_harness::process::{ProcessSpec, output};
use tidegate_harness::programs::{self, Secrets};
use tidegate_harness::server_api::ApiClient;
use tidegate_harness::topology::ServerAddresses;
use tidegate_harness::{BaseTestbed, Process, envoy, log_tails};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The site of the server, the proxies and the clients.
pub(super) const OUTSIDE: &str = "outside";
const SERVER_OCTET: u8 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Proxy {
    name: &'static str,
    /// The last octet of its address.
    octet: u8,
}

pub(super) const ENVOY: Proxy = Proxy { name: "envoy", octet: 31 };
pub(super) const EDGE_PROXY: Proxy = Proxy { name: "edge-proxy", octet: 32 };
pub(super) const SECOND_EDGE_PROXY: Proxy = Proxy { name: "edge-proxy-2", octet: 33 };
pub(super) const BOTH_PROXIES: &[Proxy] = &[EDGE_PROXY, ENVOY];

impl Proxy {
    /// The name in the records of a client that uses this proxy.
    pub(super) fn user(self, client: &str) -> String {
        format!("{}/{client}", self.name)
    }
}

pub(super) struct Fleet {
    /// By application. Its listeners and its backends all use this port, each at an address of its own.
    ports: BTreeMap<&'static str, u16>,
    gossip_port: u16,
    server: ServerAddresses,
    secrets: Secrets,
    backends: Vec<Backend>,
    processes: Vec<Process>,
    /// Declared last, so that the processes end before their network.
    pub testbed: BaseTestbed,
}

impl Fleet {
    /// Returns once every proxy sends all traffic home, or `None` if the test must be skipped.
    pub(super) async fn start(
        applications: &[Application],
        proxies: &[Proxy],
        interconnect: Interconnect,
    ) -> Result<Option<Self>> {
        if envoy::find().is_none() {
            return skip(NO_ENVOY).map(|()| None);
        }
        if !applications.iter().all(|application| python::is_installed(application.packages)) {
            return skip("the applications are not in target/tools: run `cargo xtask setup`").map(|()| None);
        }
        let needs_namespaces = matches!(interconnect, Interconnect::Bridge);
        let testbed = BaseTestbed::open(&sites(proxies), interconnect)?;
        if needs_namespaces && matches!(*testbed.network, Network::Loopback { .. }) {
            return skip_unsupported("dropping packets needs network namespaces, and so root").map(|()| None);
        }

        let mut fleet = Self::new(testbed, applications)?;
        fleet.start_backends(applications).await?;
        fleet.write_configuration(applications).await?;
        let started = fleet.start_tidegate(proxies).await;
        started.with_context(|| log_tails(&fleet.processes))?;
        Ok(Some(fleet))
    }

    fn new(testbed: BaseTestbed, applications: &[Application]) -> Result<Self> {
        let mut ports = BTreeMap::new();
        for application in applications {
            ports.insert(application.name, free_address()?.port());
        }
        let mut server = ServerAddresses { site: OUTSIDE.to_owned(), ..ServerAddresses::on_loopback()? };
        for address in [&mut server.api, &mut server.ads, &mut server.gossip] {
            address.set_ip(testbed.network.address(SERVER_OCTET).into());
        }
        let gossip_port = free_address()?.port();
        let secrets = programs::secrets(&testbed.paths)?;
        Ok(Self { ports, gossip_port, server, secrets, backends: Vec::new(), processes: Vec::new(), testbed })
    }

    async fn start_backends(&mut self, applications: &[Application]) -> Result<()> {
        if applications.iter().any(|application| application.server == Server::S3Gateway) {
            self.processes.push(start_storage(&self.testbed).await?);
        }
        for application in applications {
            let port = self.ports[application.name];
            let starts = CLOUDS.map(|cloud| Backend::start(&self.testbed, *application, cloud, port));
            self.backends.extend(try_join_all(starts).await?);
        }
        Ok(())
    }

    async fn write_configuration(&self, applications: &[Application]) -> Result<()> {
        let mut init = self.cli("init fleet --yes --service=shop --port=10000")?;
        for cloud in CLOUDS {
            init.args(["--region", cloud.region, "--address", &placeholder(cloud)]);
        }
        output(&mut init).await?;

        let file = self.testbed.paths.file("fleet/fleet.yaml");
        let mut text = fs::read_to_string(&file)?;
        for cloud in CLOUDS {
            let gossip = self.address(cloud.octet(), self.gossip_port);
            text = replace(&text, &format!("{}:7946", placeholder(cloud)), &gossip.to_string())?;
            text = replace(&text, &placeholder(cloud), &gossip.ip().to_string())?;
        }
        let (before, service) = text.split_once("    shop:\n").context("`init` wrote no service")?;
        let mut filled = before.to_owned();
        for application in applications {
            filled += &self.fill_in(service, application)?;
        }
        Ok(fs::write(file, filled)?)
    }

    /// Sets the addresses and the health check in the text of a service, and nothing else.
    fn fill_in(&self, service: &str, application: &Application) -> Result<String> {
        let name = application.name;
        let listener = self.listener(ENVOY, name)?;
        let own_listener = format!("name: {name}, address: {}, port: {}", listener.ip(), listener.port());
        let mut text = replace(service, "port: 8080 }", &format!("port: {} }}", listener.port()))?;
        text = replace(&text, "name: public, address: 0.0.0.0, port: 10000", &own_listener)?;
        if application.server == Server::Grpcio {
            text = replace(&text, "http: { path: /healthz }", "grpc: {}")?;
        }
        Ok(format!("    {name}:\n{text}"))
    }

    async fn start_tidegate(&mut self, proxies: &[Proxy]) -> Result<()> {
        self.spawn(&programs::server(&self.testbed.paths, &self.secrets, &self.server, None)?)?;
        for cloud in CLOUDS {
            let name = format!("prober-{}", cloud.number);
            let flags = vec![
                format!("--name={name}"),
                format!("--gossip={}", self.address(cloud.octet(), self.gossip_port)),
                format!("--keyring={}", self.secrets.keyring.display()),
            ];
            self.spawn(&self.component("health-prober", &name, cloud.provider, flags)?)?;
        }
        until("every endpoint is healthy, and all traffic is planned for home", TIMEOUT, || self.check_plan()).await?;
        for proxy in proxies {
            let admin = self.address(proxy.octet, free_address()?.port());
            self.spawn(&self.proxy_process(*proxy, admin).await?)?;
            wait_for_ok(&format!("http://{admin}/ready")).await?;
        }
        Ok(())
    }

    async fn check_plan(&self) -> Result<()> {
        let api = self.api()?;
        let verdicts = api.get::<Verdicts>("/v1/verdicts").await?.verdicts;
        let unhealthy = verdicts.iter().find(|verdict| verdict.health != "healthy");
        ensure!(!verdicts.is_empty() && unhealthy.is_none(), "{unhealthy:?}");
        let (_, splits) = api.splits().await?;
        ensure!(!splits.is_empty(), "there is no plan");
        ensure!(splits.iter().all(|split| split.shares.keys().eq([HOME.region])), "{splits:?}");
        Ok(())
    }

    async fn proxy_process(&self, proxy: Proxy, admin: SocketAddr) -> Result<ProcessSpec> {
        let paths = &self.testbed.paths;
        let mut flags = vec![format!("--node={}", proxy.name), "--group=edge".to_owned(), format!("--admin={admin}")];
        if proxy == ENVOY {
            let mut command = self.cli(&format!("bootstrap envoy --insecure-plaintext --xds={}", self.server.ads))?;
            let bootstrap = paths.file("bootstrap.yaml");
            fs::write(&bootstrap, output(command.args(flags)).await?)?;
            let program = envoy::find().context(NO_ENVOY)?;
            return Ok(paths.process(proxy.name, OUTSIDE, program, envoy::arguments(&bootstrap, 0, 5)));
        }
        // The configuration has Envoy's address.
        for application in self.ports.keys() {
            flags.push(format!("--listen-override={application}={}", self.listener(proxy, application)?));
        }
        self.component("edge-proxy", proxy.name, OUTSIDE, flags)
    }

    fn component(&self, program: &str, name: &str, site: &str, mut flags: Vec<String>) -> Result<ProcessSpec> {
        let paths = &self.testbed.paths;
        flags.push(format!("--server=http://{}", self.server.ads));
        flags.push(format!("--state-dir={}", paths.file(name).display()));
        flags.push("--insecure-plaintext".to_owned());
        Ok(paths.process(name, site, paths.program(program)?, flags).without_colour())
    }

    fn spawn(&mut self, spec: &ProcessSpec) -> Result<()> {
        self.processes.push(self.testbed.spawn(spec)?);
        Ok(())
    }

    fn cli(&self, words: &str) -> Result<Command> {
        let mut command = Command::from(self.testbed.paths.cli([self.server.api], &self.secrets.token_file)?);
        command.current_dir(&self.testbed.paths.work).args(words.split(' '));
        Ok(command)
    }

    fn api(&self) -> Result<ApiClient> {
        ApiClient::new(&[self.server.api], &self.secrets.token)
    }

    fn address(&self, octet: u8, port: u16) -> SocketAddr {
        (self.testbed.network.address(octet), port).into()
    }

    pub(super) fn listener(&self, proxy: Proxy, application: &str) -> Result<SocketAddr> {
        let port = self.ports.get(application).with_context(|| format!("the fleet does not run {application}"))?;
        Ok(self.address(proxy.octet, *port))
    }

    pub(super) fn operations_file(&self) -> PathBuf {
        self.testbed.paths.file("operations.jsonl")
    }

    pub(super) fn records(&self) -> Result<Records> {
        // The operations are read first, so that the arrivals of each are complete.
        let mut records = Records::new(read_lines(&self.operations_file())?);
        for backend in &self.backends {
            records.add_arrivals(backend.cloud, backend.arrivals()?);
        }
        Ok(records)
    }

    /// Applies a check to the records so far.
    pub(super) async fn check(&self, check: impl FnOnce(Records) -> Result<()>) -> Result<()> {
        let result = check(self.records()?);
        if result.is_err() {
            eprintln!("{}", self.describe().await?);
        }
        result
    }

    /// Deploys one application after another. All at once would look like the loss of the cloud.
    pub(super) async fn deploy_at_home(&mut self) -> Result<()> {
        for backend in self.backends.iter_mut().filter(|backend| backend.cloud == HOME) {
            backend.deploy(&self.testbed).await?;
        }
        Ok(())
    }

    /// Stops the backends at home. Their connections stay open, and new ones are still accepted.
    pub(super) fn hang_home(&self) -> Result<()> {
        let mut at_home = self.backends.iter().filter(|backend| backend.cloud == HOME);
        at_home.try_for_each(|backend| backend.signal_all(Signal::SIGSTOP))
    }

    pub(super) fn cut_off_home(&self) -> Result<()> {
        self.testbed.network.drop_packets(HOME.provider, true)
    }

    /// Returns the time of the earliest verdict `down`.
    pub(super) async fn wait_for_down_verdict(&self) -> Result<u64> {
        let api = self.api()?;
        let verdict = until("a verdict is down", TIMEOUT, || async {
            let asked_ns = now_ns();
            let verdicts = api.get::<Verdicts>("/v1/verdicts").await?.verdicts;
            let down = verdicts.iter().filter(|verdict| verdict.health == "down");
            let age_ms = down.map(|verdict| verdict.for_ms).max().context("none is")?;
            Ok(asked_ns - age_ms * 1_000_000)
        });
        verdict.await
    }

    /// Tidegate's own account, which helps to investigate a failure.
    pub(super) async fn describe(&self) -> Result<String> {
        let status = self.cli("status --insecure-plaintext")?.output().await?;
        let events = self.cli("events --insecure-plaintext")?.output().await?;
        Ok(String::from_utf8([status.stdout, events.stdout].concat())?)
    }
}

fn sites(proxies: &[Proxy]) -> Vec<Site> {
    let outside = proxies.iter().map(|proxy| proxy.octet).chain([SERVER_OCTET]).collect();
    let mut sites = vec![(OUTSIDE.to_owned(), outside), storage_site()];
    sites.extend(CLOUDS.map(|cloud| (cloud.provider.to_owned(), vec![cloud.octet()])));
    sites
}

/// An address for `init` that is replaced before anything runs. For loopback addresses it would write a local trial.
fn placeholder(cloud: Cloud) -> String {
    format!("192.0.2.{}", cloud.number)
}

fn replace(text: &str, old: &str, new: &str) -> Result<String> {
    ensure!(text.contains(old), "`init` no longer writes `{old}`:\n{text}");
    Ok(text.replace(old, new))
}
