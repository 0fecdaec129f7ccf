//! Plays the steps. Each undoes its fault, and none restarts a measured process.

use super::fleet::SoakFleet;
use super::load::steady;
use super::plan::Step;
use crate::databases::DATABASE;
use crate::dns::host_of;
use crate::everyday::application::{Scope, Symptom};
use crate::everyday::clients::Clients;
use crate::everyday::entry::configuration::{self, LABEL, OUTSIDE, USERS_PORT, edge_site, group, name_servers};
use crate::everyday::entry::episodes;
use crate::everyday::entry::fleet::{POLL, TIMEOUT};
use crate::everyday::entry::processes::prober_name;
use crate::everyday::entry::users::{origin, trusting};
use crate::everyday::episode::{Cloud, Episode, Event, EventKind};
use crate::everyday::events;
use crate::{lock, until_every};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use nix::sys::signal::Signal;
use reqwest::tls::TlsInfo;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// An operator whose command is refused tries again after this long.
const OPERATOR_PAUSE: Duration = Duration::from_secs(2);
const RELOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Further requests per second at each proxy. A surge triples them, and so triples the whole load.
const SURGE_RATE: u32 = 20;

impl SoakFleet {
    pub(super) async fn play(&self, step: Step) -> Result<()> {
        match step {
            Step::Switchover => self.switch_over().await,
            Step::LeaderChange => self.change_leader().await,
            Step::Event(event) => self.play_event(event).await,
        }
    }

    async fn play_event(&self, event: Event) -> Result<()> {
        let cloud = Cloud::Preferred;
        let duration = Duration::from_secs(event.seconds);
        let application = &self.entry.application;
        let backend = self.entry.backends[0];
        match event.kind {
            EventKind::RollingDeploy => events::replace_each(application).await,
            EventKind::ReplacedPod => events::replace(application, backend, duration).await,
            EventKind::CrashLoop => events::crash_loop(application, backend, Instant::now() + duration).await,
            EventKind::HungBackend => {
                let _hung = application.inject(Scope::Backend(backend.address), Symptom::Hangs);
                sleep(duration).await;
            }
            EventKind::BlueGreen => self.blue_green(duration).await?,
            EventKind::BadConfiguration => {
                let routes = json!([{"prefix": "/", "urlRewrite": {"path": {"replacePrefixMatch": "/api/"}}}]);
                self.reconfigure("routes", routes, duration).await?;
            }
            EventKind::Drain => {
                self.insist(&format!("drain {}", cloud.provider())).await?;
                sleep(duration).await;
                self.insist(&format!("restore {}", cloud.provider())).await?;
            }
            EventKind::Surge => self.add_clients(event, SURGE_RATE).await?,
            EventKind::BrokenPage => self.add_clients(event, 1).await?,
            EventKind::StalledProxy => self.pause(&group(cloud), sleep(duration)).await?,
            EventKind::ServerRestart => self.change_leader().await?,
            EventKind::AgentRestart => {
                self.entry.kill(&prober_name(OUTSIDE));
                sleep(duration).await;
                self.entry.start_prober(OUTSIDE)?;
            }
            EventKind::DeadEdge => self.reset_edge(cloud, duration).await?,
            EventKind::ProxyRestart => self.reset_edge(Cloud::Standby, duration).await?,
            EventKind::DeadDnsServer => {
                let servers = name_servers(&self.entry.testbed.network);
                self.pause(&servers[cloud as usize].name, sleep(duration)).await?;
            }
            EventKind::LostCloud => {
                let _lost = application.inject(Scope::Cloud(cloud), Symptom::Refuses);
                self.pause(&prober_name(cloud), sleep(duration)).await?;
            }
            _ => episodes::play_event(&self.entry, &event).await?,
        }
        Ok(())
    }

    /// Keeps a process stopped until `meanwhile` ends.
    async fn pause<T>(&self, name: &str, meanwhile: impl Future<Output = T>) -> Result<T> {
        lock(&self.entry.processes)[name].signal(Signal::SIGSTOP)?;
        let result = meanwhile.await;
        lock(&self.entry.processes)[name].signal(Signal::SIGCONT)?;
        Ok(result)
    }

    async fn reset_edge(&self, cloud: Cloud, duration: Duration) -> Result<()> {
        let network = &self.entry.testbed.network;
        let ports: Vec<u16> = self.entry.servers.iter().map(|server| server.ads.port()).chain([USERS_PORT]).collect();
        network.reset_connections(&edge_site(cloud), &ports, true)?;
        sleep(duration).await;
        network.reset_connections(&edge_site(cloud), &ports, false)
    }

    /// Plays an event that is in the clients' schedule, with further clients at each proxy.
    async fn add_clients(&self, event: Event, rate: u32) -> Result<()> {
        let episode = Episode { events: vec![event], ..steady(0, rate) };
        let mut added = Vec::new();
        for cloud in Cloud::PERMITTED {
            let http = self.entry.client_of_edge(cloud)?.build()?;
            added.push(Clients::start_with(&episode, http, origin(), Instant::now()));
        }
        sleep(Duration::from_secs(event.seconds)).await;
        try_join_all(added.into_iter().map(Clients::finish)).await.map(drop)
    }

    /// Switches to backends at addresses that no program has seen before, and back.
    async fn blue_green(&self, duration: Duration) -> Result<()> {
        let green = configuration::backends(&self.entry.testbed.network)?;
        green.iter().for_each(|backend| self.entry.application.start(*backend));
        let endpoints: Value = green.iter().map(configuration::endpoint).collect();
        self.reconfigure("endpoints", endpoints, duration).await?;
        green.iter().for_each(|backend| self.entry.application.stop(*backend));
        Ok(())
    }

    /// Sets a key of the service for a while. It skips the canary, to keep the round short.
    async fn reconfigure(&self, key: &str, value: Value, duration: Duration) -> Result<()> {
        let dir = self.entry.testbed.paths.file("fleet");
        let apply = format!("config apply {} --yes --yes-remove --at-once", dir.display());
        let file = dir.join("fleet.yaml");
        let original = std::fs::read_to_string(&file)?;
        let mut changed: Value = serde_json::from_str(&original)?;
        changed["spec"]["services"]["shop"][key] = value;
        std::fs::write(&file, serde_json::to_string_pretty(&changed)?)?;
        let applied = self.insist(&apply).await;
        sleep(duration).await;
        std::fs::write(&file, original)?;
        self.insist(&apply).await.and(applied)
    }

    /// Repeats a command until it succeeds.
    async fn insist(&self, words: &str) -> Result<()> {
        let command = format!("{words} --reason soak");
        let succeeded = until_every(OPERATOR_PAUSE, words, TIMEOUT, || async {
            let finished = self.entry.tidegate(&command).await?;
            ensure!(finished.is_success, "{}", finished.printed);
            Ok(())
        });
        succeeded.await
    }

    async fn switch_over(&self) -> Result<()> {
        let before = self.database.wait_for("there is a primary", |line| line.primary.is_some()).await?;
        let mut names = self.database.members.iter().map(|member| &member.name);
        let standby = names.find(|name| before.primary.as_ref() != Some(*name)).context("there is no standby")?;
        self.insist(&format!("switchover {DATABASE} --to {standby}")).await?;
        self.database.wait_for("the standby is the primary", |line| line.primary.as_ref() == Some(standby)).await?;
        Ok(())
    }

    async fn change_leader(&self) -> Result<()> {
        let old = self.await_leader(None).await?;
        self.pause(&self.entry.servers[old].name, self.await_leader(Some(old))).await??;
        Ok(())
    }

    /// Waits until a server other than `except` says that it leads, and returns its index.
    async fn await_leader(&self, except: Option<usize>) -> Result<usize> {
        let found = until_every(POLL, "a server leads", TIMEOUT, || async {
            for index in (0..self.entry.servers.len()).filter(|index| Some(*index) != except) {
                let status = self.api.at(index).status().await;
                if status.is_ok_and(|status| status.leader.is_some_and(|leader| leader.here)) {
                    return Ok(index);
                }
            }
            Err(anyhow::anyhow!("none does"))
        });
        found.await
    }

    /// Renews the certificates of both proxies and of the server whose turn it is, and waits until they are served.
    pub(super) async fn renew_certificates(&self, round: usize) -> Result<()> {
        for cloud in Cloud::PERMITTED {
            let pem = self.entry.authority.issue(&host_of(LABEL), None)?;
            self.entry.write_certificate(cloud, &pem)?;
            await_certificate(self.entry.client_of_edge(cloud)?, &origin(), &pem).await.context(group(cloud))?;
        }
        let index = round % self.entry.servers.len();
        let pem = self.database.servers[index].renew_certificate().await?;
        let client = trusting(&std::fs::read_to_string(self.database.testbed.paths.file("ca.pem"))?)?;
        let server = &self.entry.servers[index];
        await_certificate(client, &format!("https://{}/v1/status", server.api), &pem).await.context(server.name.clone())
    }
}

/// Waits until a new connection is shown the certificate in `pem`. The response's status does not matter.
async fn await_certificate(client: reqwest::ClientBuilder, url: &str, pem: &str) -> Result<()> {
    let expected = CertificateDer::from_pem_slice(pem.as_bytes())?.to_vec();
    let client = client.tls_info(true).pool_max_idle_per_host(0).build()?;
    let served = until_every(POLL, "the new certificate is served", RELOAD_TIMEOUT, || async {
        let response = client.get(url).send().await?;
        let shown = response.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate);
        ensure!(shown == Some(expected.as_slice()), "another one is");
        Ok(())
    });
    served.await
}
