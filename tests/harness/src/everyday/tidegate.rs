//! Writes a fleet with `tidegate init`, fills in its addresses and countries, and operates it with the CLI.

use super::application::Backend;
use super::clusters::Namespace;
use super::episode::{Cloud, FleetKind, Proxy};
use crate::paths::Paths;
use crate::ports::free_address;
use crate::process::{ProcessSpec, output};
use crate::programs::{self, Secrets};
use crate::server_api::ApiClient;
use crate::topology::ServerAddresses;
use crate::{envoy, lock, until_every};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;
use tidegate_api::Verdicts;
use tokio::process::Command;

const FLEET_FILE: &str = "fleet/fleet.yaml";
const BAD_ROUTES: &str = "      routes: [{ prefix: /, urlRewrite: { path: { replacePrefixMatch: /api/ } } }]\n";
/// An operator whose command is refused tries again after this long.
const OPERATOR_PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(120);

/// A process of one side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Component {
    Server,
    Prober(Cloud),
    ClusterAgent(Cloud),
    Proxy,
}

pub(super) struct Tidegate {
    paths: Paths,
    fleet: FleetKind,
    secrets: Secrets,
    server: ServerAddresses,
    gossip: BTreeMap<Cloud, SocketAddr>,
    /// The operator's correct fleet file.
    text: Mutex<String>,
}

impl Tidegate {
    pub(super) fn new(paths: Paths, fleet: FleetKind) -> Result<Self> {
        let server = ServerAddresses::on_loopback()?;
        let gossip = fleet.clouds().iter().map(|cloud| Ok((*cloud, free_address()?))).collect::<Result<_>>()?;
        Ok(Self { secrets: programs::secrets(&paths)?, paths, fleet, server, gossip, text: Mutex::default() })
    }

    pub(super) async fn init(
        &self,
        listener: SocketAddr,
        backends: &[Backend],
        namespace: Option<&Namespace<'_>>,
    ) -> Result<()> {
        let mut command = self.cli(&format!("init fleet --yes --service shop --port {}", listener.port()))?;
        for cloud in self.fleet.clouds() {
            let country = format!("{}={}", cloud.region(), cloud.country());
            command.args(["--region", cloud.region(), "--country", &country, "--address", &placeholder(*cloud)]);
            if namespace.is_some() {
                command.args(["--from-kube-context", cloud.provider()]);
            }
        }
        if let Some(Namespace { name, clusters, .. }) = namespace {
            command.args(["--namespace", name, "--workload", &format!("{name}/web")]);
            command.env("KUBECONFIG", &clusters.kubeconfig);
        }
        if self.fleet == FleetKind::KubernetesScaled {
            command.arg("--scale");
        }
        output(&mut command).await?;

        let mut text = std::fs::read_to_string(self.paths.file(FLEET_FILE))?;
        text = replace(&text, "address: 0.0.0.0", &format!("address: {}", listener.ip()))?;
        for (cloud, gossip) in &self.gossip {
            text = replace(&text, &format!("{}:7946", placeholder(*cloud)), &gossip.to_string())?;
        }
        if self.fleet == FleetKind::ThreeClouds {
            text = replace(&text, "permitted: [DE, US, IE]", "permitted: [DE, IE]")?;
        }
        *lock(&self.text) = text;
        if namespace.is_none() {
            self.set_backends(backends)?;
        }
        self.write_fleet()
    }

    /// The endpoints are the last lines of the file.
    fn set_backends(&self, backends: &[Backend]) -> Result<()> {
        let mut text = lock(&self.text);
        let first = text.find("        - { region: ").context("the fleet lists no endpoints")?;
        text.truncate(first);
        for Backend { cloud, address } in backends {
            *text += &format!(
                "        - {{ region: {}, host: {}, port: {} }}\n",
                cloud.region(),
                address.ip(),
                address.port()
            );
        }
        Ok(())
    }

    fn write_fleet(&self) -> Result<()> {
        Ok(std::fs::write(self.paths.file(FLEET_FILE), &*lock(&self.text))?)
    }

    /// Every process but the proxy.
    pub(super) fn control_processes(&self, namespace: Option<&Namespace<'_>>) -> Result<Vec<(Component, ProcessSpec)>> {
        let mut specs = vec![(Component::Server, programs::server(&self.paths, &self.secrets, &self.server, None)?)];
        for (i, cloud) in self.fleet.clouds().iter().enumerate() {
            let provider = cloud.provider();
            let name = if namespace.is_some() { provider.to_owned() } else { format!("prober-{}", i + 1) };
            let flags = vec![
                format!("--name={name}"),
                format!("--gossip={}", self.gossip[cloud]),
                format!("--keyring={}", self.secrets.keyring.display()),
                format!("--state-dir={}", self.paths.file(&name).display()),
            ];
            specs.push((
                Component::Prober(*cloud),
                self.component(&format!("prober-{provider}"), "health-prober", flags)?,
            ));
            if let Some(namespace) = namespace {
                let kubeconfig = format!("--kubeconfig={}", namespace.clusters.kubeconfig.display());
                let flags = vec![format!("--cluster={provider}"), format!("--context={provider}"), kubeconfig];
                specs.push((
                    Component::ClusterAgent(*cloud),
                    self.component(&format!("agent-{provider}"), "cluster-agent", flags)?,
                ));
            }
        }
        Ok(specs)
    }

    pub(super) async fn proxy_process(&self, proxy: Proxy) -> Result<ProcessSpec> {
        let group = if self.fleet.has_pods() { Cloud::Preferred.provider() } else { "edge" };
        let mut flags =
            vec!["--node=proxy".to_owned(), format!("--group={group}"), format!("--admin={}", free_address()?)];
        if proxy == Proxy::EdgeProxy {
            flags.push(format!("--state-dir={}", self.paths.file("proxy").display()));
            return self.component("proxy", "edge-proxy", flags);
        }
        let mut command = self.cli(&format!("bootstrap envoy --insecure-plaintext --xds {}", self.server.ads))?;
        let bootstrap = self.paths.file("bootstrap.yaml");
        std::fs::write(&bootstrap, output(command.args(flags)).await?)?;
        let program = envoy::find().context("no Envoy: run `cargo xtask setup`")?;
        Ok(self.paths.process("proxy", "", program, envoy::arguments(&bootstrap, 0, 5)))
    }

    fn component(&self, name: &str, program: &str, mut flags: Vec<String>) -> Result<ProcessSpec> {
        flags.push(format!("--server=http://{}", self.server.ads));
        Ok(self.paths.process(name, "", self.paths.program(program)?, flags).without_colour())
    }

    pub(super) fn api(&self) -> Result<ApiClient> {
        ApiClient::new(&[self.server.api], &self.secrets.token)
    }

    pub(super) async fn wait_until_healthy(&self) -> Result<()> {
        let api = self.api()?;
        let healthy = until_every(Duration::from_millis(250), "every endpoint is healthy", TIMEOUT, || async {
            let verdicts = api.get::<Verdicts>("/v1/verdicts").await?.verdicts;
            let unhealthy = verdicts.iter().find(|verdict| verdict.health != "healthy");
            ensure!(!verdicts.is_empty() && unhealthy.is_none(), "{unhealthy:?}");
            Ok(())
        });
        healthy.await
    }

    pub(super) async fn drain(&self) -> Result<()> {
        self.insist(&format!("drain {}", Cloud::Preferred.provider())).await
    }

    pub(super) async fn switch_to(&self, backends: &[Backend]) -> Result<()> {
        self.set_backends(backends)?;
        self.write_fleet()?;
        self.insist("config apply fleet --yes --yes-remove").await
    }

    /// Applies a rewrite that the backends do not serve. The operator ignores the result, and undoes it after `duration`.
    pub(super) async fn misconfigure(&self, duration: Duration) -> Result<()> {
        self.write_bad_fleet()?;
        let deadline = tokio::time::Instant::now() + duration;
        let applied = tokio::time::timeout_at(deadline, self.operate("config apply fleet --yes")).await;
        tokio::time::sleep_until(deadline).await;
        if applied.is_err() {
            // The canary may end by itself just before this.
            let _ = self.operate("config rollback --yes --at-once").await;
        }
        self.write_fleet()?;
        self.insist("config apply fleet --yes --at-once").await
    }

    /// Applies the same rewrite, and waits for the command to fail. No operator undoes it.
    pub(super) async fn misconfigure_unattended(&self) -> Result<()> {
        self.write_bad_fleet()?;
        let applied = self.operate("config apply fleet --yes").await;
        ensure!(applied.is_err(), "the wrong rewrite was accepted");
        Ok(())
    }

    fn write_bad_fleet(&self) -> Result<()> {
        let key = "      healthCheck:";
        let bad = replace(&lock(&self.text), key, &format!("{BAD_ROUTES}{key}"))?;
        Ok(std::fs::write(self.paths.file(FLEET_FILE), bad)?)
    }

    /// Repeats a command until it succeeds.
    async fn insist(&self, words: &str) -> Result<()> {
        until_every(OPERATOR_PAUSE, words, TIMEOUT, || self.operate(words)).await
    }

    async fn operate(&self, words: &str) -> Result<()> {
        self.run_and_log(&format!("{words} --reason everyday")).await
    }

    /// Logs Tidegate's own account, which helps to investigate a fault.
    pub(super) async fn log_state(&self) {
        for words in ["status", "explain service shop", "events"] {
            let _ = self.run_and_log(words).await;
        }
    }

    async fn run_and_log(&self, words: &str) -> Result<()> {
        let result = output(&mut self.cli(words)?).await;
        let mut log = std::fs::File::options().create(true).append(true).open(self.paths.log("operator"))?;
        match &result {
            Ok(printed) => writeln!(log, "$ tidegate {words}\n{printed}")?,
            Err(error) => writeln!(log, "$ tidegate {words}\n{error:#}")?,
        }
        result.map(drop)
    }

    fn cli(&self, words: &str) -> Result<Command> {
        let mut command = Command::from(self.paths.cli([self.server.api], &self.secrets.token_file)?);
        command.current_dir(&self.paths.work).args(words.split(' '));
        Ok(command)
    }
}

/// An address for `init` that is replaced before anything runs.
fn placeholder(cloud: Cloud) -> String {
    format!("192.0.2.{}", cloud as u8 + 1)
}

fn replace(text: &str, old: &str, new: &str) -> Result<String> {
    ensure!(text.contains(old), "`init` no longer writes `{old}`:\n{text}");
    Ok(text.replace(old, new))
}
