//! One proxy with its own backends and, unless it is the baseline, its own Tidegate.

use super::application::{Application, Backend};
use super::clusters::{Clusters, Namespace};
use super::episode::{Cloud, Episode, Proxy};
use super::floor::Floor;
use super::haproxy::Haproxy;
use super::limits::Limits;
use super::reports::ReportPoller;
use super::tidegate::{Component, Tidegate};
use crate::paths::Paths;
use crate::ports::free_address;
use crate::process::{Process, ProcessSpec};
use crate::testbed::BaseTestbed;
use crate::{lock, until};
use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) enum Balancer {
    Haproxy(Arc<Haproxy>),
    Tidegate(Box<Tidegate>),
}

pub(super) struct Side<'a> {
    pub proxy: Proxy,
    /// Where clients connect.
    pub address: SocketAddr,
    pub application: Arc<Application>,
    pub namespace: Option<Namespace<'a>>,
    pub balancer: Balancer,
    processes: Mutex<BTreeMap<Component, Process>>,
    /// From each kill of the proxy until its next start.
    proxy_outages: Mutex<Vec<Range<Instant>>>,
    testbed: &'a BaseTestbed,
}

impl<'a> Side<'a> {
    /// Returns once the proxy serves.
    pub(super) async fn start(
        testbed: &'a BaseTestbed,
        episode: &Episode,
        proxy: Proxy,
        clusters: Option<&'a Clusters>,
    ) -> Result<Self> {
        let dir = testbed.paths.file(&proxy.to_string());
        let balancer = match proxy {
            Proxy::Haproxy => {
                Balancer::Haproxy(Arc::new(Haproxy::new(episode.fleet.has_pods(), Limits::for_episode(episode))?))
            }
            Proxy::EdgeProxy | Proxy::Envoy => {
                Balancer::Tidegate(Box::new(Tidegate::new(Paths::create(dir)?, episode.fleet)?))
            }
        };
        let mut side = Self {
            proxy,
            address: free_address()?,
            application: Arc::default(),
            namespace: None,
            balancer,
            processes: Mutex::default(),
            proxy_outages: Mutex::default(),
            testbed,
        };
        if let Some(clusters) = clusters {
            side.namespace =
                Some(Namespace::create(clusters, proxy.to_string(), episode.backends, &side.application).await?);
        } else {
            for cloud in episode.fleet.clouds() {
                side.add_backends(*cloud, episode.backends as usize)?;
            }
        }
        side.start_balancer().await?;
        side.wait_until_serving().await?;
        Ok(side)
    }

    async fn start_balancer(&mut self) -> Result<()> {
        let backends = self.backends();
        match &self.balancer {
            Balancer::Haproxy(haproxy) => {
                self.spawn(Component::Proxy, &haproxy.process(&self.testbed.paths, self.address)?)?;
                haproxy.update(|settings| settings.backends.extend(backends)).await?;
                if let Some(namespace) = &mut self.namespace {
                    namespace.publish_to(haproxy);
                }
                Ok(())
            }
            Balancer::Tidegate(tidegate) => {
                tidegate.init(self.address, &backends, self.namespace.as_ref()).await?;
                for (component, spec) in tidegate.control_processes(self.namespace.as_ref())? {
                    self.spawn(component, &spec)?;
                }
                tidegate.wait_until_healthy().await?;
                self.spawn(Component::Proxy, &tidegate.proxy_process(self.proxy).await?)
            }
        }
    }

    /// Events happen in the preferred cloud, so every side must begin there.
    async fn wait_until_serving(&self) -> Result<()> {
        let http = crate::http_client(Duration::from_secs(5))?;
        let what = format!("{} serves from the preferred cloud", self.proxy);
        let serving = until(&what, START_TIMEOUT, || async {
            let body = http.get(format!("http://{}/", self.address)).send().await?.error_for_status()?.text().await?;
            ensure!(body == Cloud::Preferred.provider(), "served by {body}");
            Ok(())
        });
        serving.await
    }

    /// Returns `None` for the baseline, which reports nothing.
    pub(super) fn poll_reports(&self, began: Instant) -> Result<Option<ReportPoller>> {
        match &self.balancer {
            Balancer::Haproxy(_) => Ok(None),
            Balancer::Tidegate(tidegate) => Ok(Some(ReportPoller::start(tidegate.api()?, began))),
        }
    }

    pub(super) fn floor(&self, began: Instant) -> Floor {
        Floor::new(began, &self.application.conditions(), &lock(&self.proxy_outages))
    }

    fn spawn(&self, component: Component, spec: &ProcessSpec) -> Result<()> {
        lock(&self.processes).insert(component, self.testbed.spawn(spec)?);
        Ok(())
    }

    pub(super) fn backends(&self) -> Vec<Backend> {
        let clouds = [Cloud::Preferred, Cloud::Standby, Cloud::Forbidden];
        clouds.into_iter().flat_map(|cloud| self.application.backends_in(cloud)).collect()
    }

    pub(super) fn add_backends(&self, cloud: Cloud, count: usize) -> Result<()> {
        for _ in 0..count {
            self.application.start(Backend { cloud, address: free_address()? });
        }
        Ok(())
    }

    /// Kills those of the components that this side has, and starts them again after `downtime`.
    pub(super) async fn restart(
        &self,
        components: &[Component],
        downtime: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let killed_at = Instant::now();
        let mut killed = Vec::new();
        for component in components {
            if let Some(process) = lock(&self.processes).remove(component) {
                killed.push((*component, process.spec.clone()));
            }
        }
        downtime.await?;
        for (component, spec) in &killed {
            self.spawn(*component, spec)?;
        }
        if components.contains(&Component::Proxy) {
            lock(&self.proxy_outages).push(killed_at..Instant::now());
        }
        match &self.balancer {
            Balancer::Haproxy(haproxy) if !killed.is_empty() => haproxy.update(|_| ()).await,
            Balancer::Haproxy(_) | Balancer::Tidegate(_) => Ok(()),
        }
    }

    pub(super) async fn stall_proxy(&self, duration: Duration) -> Result<()> {
        lock(&self.processes)[&Component::Proxy].signal(Signal::SIGSTOP)?;
        sleep(duration).await;
        lock(&self.processes)[&Component::Proxy].signal(Signal::SIGCONT)
    }

    /// Fails if the harness itself broke down, so that the records would mislead.
    pub(super) async fn finish(&mut self) -> Result<()> {
        if let Balancer::Tidegate(tidegate) = &self.balancer {
            tidegate.log_state().await;
        }
        self.application.check_running()?;
        self.namespace.as_mut().map_or(Ok(()), Namespace::check_running)
    }
}
