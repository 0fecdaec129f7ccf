//! The running fleet, and the operator's view of it.

use super::certificates::Authority;
use super::configuration::{self, CA_FILE, CERTIFICATE_FILE, EntryOptions, LABEL, group};
use crate::dns::{DnsProgram, host_of};
use crate::dns_deployment::{DnsDeployment, Finished};
use crate::everyday::application::{Application, Backend};
use crate::everyday::episode::{Cloud, Proxy};
use crate::everyday::limits::Limits;
use crate::network::Interconnect;
use crate::paths::Paths;
use crate::process::{Process, log_tails};
use crate::programs::{self, Secrets};
use crate::server_api::ApiClient;
use crate::testbed::BaseTestbed;
use crate::topology::ServerAddresses;
use crate::{lock, until_every};
use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tidegate_api::{Dns, DrillReport, LossReadiness, Protection, Readiness, Status};

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const POLL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct EntryFleet {
    pub(super) processes: Mutex<BTreeMap<String, Process>>,
    pub(super) application: Application,
    pub(super) backends: Vec<Backend>,
    pub(super) options: EntryOptions,
    pub(super) servers: Vec<ServerAddresses>,
    /// More flags for each server, by its name.
    pub(super) server_flags: BTreeMap<String, Vec<String>>,
    /// HAProxy cannot start without them.
    pub(super) baseline_limits: Option<Limits>,
    pub(super) secrets: Secrets,
    pub(super) authority: Authority,
    pub(super) testbed: BaseTestbed,
}

impl EntryFleet {
    /// Why this machine cannot run the fleet, if it cannot.
    pub fn unsupported() -> Result<Option<String>> {
        Ok(DnsDeployment::unsupported()?.or_else(|| DnsProgram::missing(&[DnsProgram::Unbound, DnsProgram::Gdnsd])))
    }

    /// Returns once every edge is healthy. The logs are in `dir`.
    pub async fn start(options: EntryOptions, dir: &Path) -> Result<Self> {
        let fleet = Self::prepare(options, dir)?;
        fleet.launch().await?;
        Ok(fleet)
    }

    /// Starts the processes of a prepared fleet.
    pub(super) async fn launch(&self) -> Result<()> {
        self.explain(self.start_all().await).await?;
        if self.options.proxy != Proxy::Haproxy {
            self.explain(self.await_health().await).await?;
        }
        Ok(())
    }

    /// Sets up the network, the backends and the certificates, without starting any process.
    pub(super) fn prepare(options: EntryOptions, dir: &Path) -> Result<Self> {
        let sites = configuration::sites(&options.setup);
        let testbed = BaseTestbed::open_in(Paths::create(dir.to_owned())?, &sites, Interconnect::Bridge)?;
        ensure!(testbed.loopback_reason.is_none(), "DNS queries must stay in network namespaces, which need root");
        let fleet = Self {
            processes: Mutex::default(),
            application: Application::default(),
            backends: configuration::backends(&testbed.network)?,
            servers: options.servers(&testbed.network),
            server_flags: BTreeMap::new(),
            baseline_limits: None,
            options,
            secrets: programs::secrets(&testbed.paths)?,
            authority: Authority::root("users")?,
            testbed,
        };
        fleet.backends.iter().for_each(|backend| fleet.application.start(*backend));
        std::fs::write(fleet.testbed.paths.file(CA_FILE), fleet.authority.pem())?;
        for cloud in Cloud::PERMITTED {
            fleet.write_certificate(cloud, &fleet.authority.issue(&host_of(LABEL), None)?)?;
        }
        Ok(fleet)
    }

    pub(super) fn certificate_dir(&self, cloud: Cloud) -> PathBuf {
        self.testbed.paths.file(&format!("{}-tls", group(cloud)))
    }

    /// Proxies reload a file that is moved into place.
    pub(super) fn write_certificate(&self, cloud: Cloud, pem: &str) -> Result<()> {
        let dir = self.certificate_dir(cloud);
        std::fs::create_dir_all(&dir)?;
        std::fs::write(dir.join("new"), pem)?;
        Ok(std::fs::rename(dir.join("new"), dir.join(CERTIFICATE_FILE))?)
    }

    pub(super) fn api(&self) -> Result<ApiClient> {
        ApiClient::new(&[self.servers[0].api], &self.secrets.token)
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.api()?.get(path).await
    }

    pub async fn await_health(&self) -> Result<()> {
        let healthy = until_every(POLL, "the fleet is healthy", TIMEOUT, || async {
            let dns: Dns = self.get("/v1/dns").await?;
            ensure!(dns.names.iter().all(|name| name.state == "ok" && name.edges[0].share_bps >= 5_000), "{dns:?}");
            let status: Status = self.get("/v1/status").await?;
            ensure!(status.alarms.is_empty() && status.unhealthy.is_empty(), "{status:?}");
            Ok(())
        });
        healthy.await
    }

    /// The readiness for the loss of the preferred cloud.
    pub async fn readiness(&self) -> Result<LossReadiness> {
        let losses = self.get::<Readiness>("/v1/readiness").await?.losses;
        losses.into_iter().find(|loss| loss.location == Cloud::Preferred.provider()).context("its loss is not listed")
    }

    pub async fn await_protection(&self, wanted: Protection) -> Result<LossReadiness> {
        let reached = until_every(POLL, wanted.name(), TIMEOUT, || async {
            let loss = self.readiness().await?;
            ensure!(loss.protection == wanted, "{loss:?}");
            Ok(loss)
        });
        reached.await
    }

    pub async fn tidegate(&self, words: &str) -> Result<Finished> {
        let mut command =
            tokio::process::Command::from(self.testbed.paths.cli([self.servers[0].api], &self.secrets.token_file)?);
        let done = command.args(words.split(' ')).arg("--insecure-plaintext").kill_on_drop(true).output().await?;
        let printed = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        Ok(Finished { is_success: done.status.success(), printed })
    }

    /// Drills the preferred cloud with these flags, and returns the final report.
    pub async fn drill(&self, flags: &str) -> Result<DrillReport> {
        let finished = self.tidegate(&format!("drill {} {flags} -o json", Cloud::Preferred.provider())).await?;
        let report = serde_json::Deserializer::from_str(&finished.printed).into_iter().next().and_then(Result::ok);
        report.context(finished.printed)
    }

    /// Adds the logs and Tidegate's own account to an error.
    pub async fn explain<T>(&self, result: Result<T>) -> Result<T> {
        let Err(error) = result else { return result };
        let mut text = log_tails(lock(&self.processes).values());
        for words in ["status", &format!("explain name {}", host_of(LABEL)), "events"] {
            text += &self.tidegate(words).await?.printed;
        }
        Err(error.context(text))
    }
}
