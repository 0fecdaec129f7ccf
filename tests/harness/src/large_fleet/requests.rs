//! Requests through a large fleet's real proxies.

use super::layout::{self, Proxy};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::task::JoinSet;

/// The interval of a proxy's steady traffic: 200 requests a second, as in `bench failover`.
const TRAFFIC_INTERVAL: Duration = Duration::from_millis(5);

/// Steady requests to one service, which end when this is dropped.
#[derive(Debug)]
pub struct Traffic {
    _tasks: JoinSet<()>,
}

#[derive(Debug, Clone)]
pub(super) struct Client {
    http: reqwest::Client,
}

impl Client {
    pub(super) fn new() -> Result<Self> {
        Ok(Self { http: crate::http_client(Duration::from_secs(20))? })
    }

    /// Sends one request, and returns the address of the endpoint that answered.
    async fn request(&self, proxy: Proxy, service: usize) -> Result<Ipv4Addr> {
        let request = self.http.get(format!("http://{}/", proxy.listener)).header("host", layout::domain(service));
        let response = request.send().await?.error_for_status()?;
        Ok(response.text().await?.parse()?)
    }

    /// Sends one request for each item of `services`, and returns the endpoints that answered. Fails if any fails.
    pub(super) async fn answering(&self, proxy: Proxy, services: &[usize]) -> Result<BTreeSet<Ipv4Addr>> {
        let mut addresses = BTreeSet::new();
        for &service in services {
            let answer = self.request(proxy, service).await;
            addresses.insert(answer.with_context(|| format!("{} through {}", layout::domain(service), proxy.name))?);
        }
        Ok(addresses)
    }

    pub(super) fn send_traffic(&self, proxies: &[Proxy], service: usize) -> Traffic {
        let mut tasks = JoinSet::new();
        for &proxy in proxies {
            tasks.spawn(self.clone().repeat(proxy, service));
        }
        Traffic { _tasks: tasks }
    }

    async fn repeat(self, proxy: Proxy, service: usize) {
        let mut ticks = crate::clock::ticks(TRAFFIC_INTERVAL);
        loop {
            ticks.tick().await;
            // Requests to a dead endpoint are expected to fail.
            let _ = self.request(proxy, service).await;
        }
    }

    /// The number of endpoints that Envoy has for a service, including those that it has ejected.
    pub(super) async fn envoy_hosts(&self, envoy: Proxy, service: usize) -> Result<usize> {
        self.envoy_sum(envoy, &format!("{}.membership_total", layout::cluster(service))).await
    }

    /// The sum of Envoy's statistics whose names contain `name`. Fails if there is none.
    pub(super) async fn envoy_sum(&self, envoy: Proxy, name: &str) -> Result<usize> {
        let url = format!("http://{}/stats?filter={name}", envoy.admin);
        let page = self.http.get(url).send().await?.text().await?;
        ensure!(!page.trim().is_empty(), "Envoy has no statistic {name}");
        let mut sum = 0;
        for line in page.trim().lines() {
            let (_, value) = line.rsplit_once(' ').with_context(|| format!("`{line}` is not a statistic"))?;
            sum += value.parse::<usize>()?;
        }
        Ok(sum)
    }
}
