//! One workload of a fleet: its configuration, its objects, and what operators and clients see of it.

use super::{A, B, Fleet, NAMES, REGIONS};
use crate::kubernetes::fixture::{Cluster, deployment, eventually, service};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tidegate_api::{PodPoolLine, Splits, Workloads};
use tidegate_e2e::{Backend, Load};
use tidegate_harness::kubernetes::FakeGateway;
use tokio::time::{Instant, sleep};

/// The number of pods that a workload's demand needs.
pub(super) const PODS: u32 = 4;
/// A class's whole traffic, in basis points.
pub(super) const ALL: u16 = 10_000;
/// An `unhealthyAfter` high enough that slow responses from a busy host do not move traffic.
pub(super) const TOLERANT: u8 = 20;
/// Several times `scaleDownAfter` and `settle` together.
pub(super) const REACTION_TIME: Duration = Duration::from_secs(6);
/// A quarter of the declared demand, so that measured demand stays below it.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// A service with the class `eu`, served by the Deployment `api` in the namespace of the service's name.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spec {
    pub(super) name: &'static str,
    pub(super) permitted: &'static str,
    pub(super) priority: u8,
    /// `providerShareMax`, in percent.
    pub(super) share_max: u8,
    pub(super) unhealthy_after: u8,
    /// The namespace and its Role exist in `b` from the start, as they do in `a`.
    pub(super) namespace_in_b: bool,
    pub(super) scaled_by: &'static str,
    /// One more line of the Placement's `spec`, and any further documents.
    pub(super) extra: &'static str,
}

impl Spec {
    pub(super) const fn named(name: &'static str) -> Self {
        Self {
            name,
            permitted: "DE, NL",
            priority: 0,
            share_max: 100,
            unhealthy_after: TOLERANT,
            namespace_in_b: true,
            scaled_by: "tidegate",
            extra: "",
        }
    }

    pub(super) fn write(self, dir: &Path, listener: SocketAddr) -> Result<()> {
        let Self { name, permitted, priority, share_max, unhealthy_after, scaled_by, extra, .. } = self;
        let (ip, port) = (listener.ip(), listener.port());
        let text = format!(
            "\
apiVersion: tidegate/v1
kind: Service
name: {name}
spec:
  listener: {{ name: public, address: {ip}, port: {port} }}
  domains: [{name}.test]
  routes:
    - {{ prefix: /, timeout: none, perTryTimeout: none, retries: 0 }}
  healthCheck: {{ http: {{ path: /healthz }}, interval: 1s, timeout: 1s, unhealthyAfter: {unhealthy_after}, healthyAfter: 1 }}
  classes:
    - name: eu
      permitted: [{permitted}]
      match: {{ header: {{ name: x-class, value: eu }} }}
      clientCanSet: true
      priority: {priority}
      demand: {{ edge-de: 40 rps }}
      providerShareMax: {share_max} %
      migrationCost: $0
---
apiVersion: tidegate/v1
kind: Placement
name: {name}/eu
spec:
  target: {{ namespace: {name}, deployment: api, service: api }}
  perPod: 10 rps
  scaledBy: {scaled_by}
  scaleDownAfter: 1s
  {extra}
"
        );
        Ok(std::fs::write(dir.join(format!("{name}.yaml")), text)?)
    }
}

/// A workload in `/v1/workloads` and `/v1/splits`. Arrays are by cluster.
#[derive(Debug)]
pub(super) struct View {
    pub(super) pools: Vec<PodPoolLine>,
    pub(super) shares: [u16; 2],
    pub(super) shed: u16,
}

impl View {
    /// Whether the pool's desired, requested and ready pod counts all equal `count`.
    pub(super) fn has(&self, cluster: usize, count: u32) -> bool {
        let pool = &self.pools[cluster];
        (pool.wanted.unwrap_or(0), pool.replicas, pool.ready) == (count, count, count)
    }

    /// The shed share, without the basis point that rounding may add.
    pub(super) fn shed_percent(&self) -> u16 {
        self.shed / 100
    }

    /// Whether the cluster has all the traffic and enough pods for it.
    pub(super) fn served_by(&self, cluster: usize) -> bool {
        self.shares[cluster] == ALL && self.shed == 0 && self.has(cluster, PODS)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Workload<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) spec: Spec,
}

impl Workload<'_> {
    /// Creates the Service, these objects and a gateway.
    pub(super) async fn deploy_with(self, cluster: &Cluster, objects: &[Value]) -> Result<Rc<FakeGateway>> {
        cluster.existing(self.spec.name).create(&[objects, &[service("api")]].concat()).await?;
        self.add_gateway(cluster).await
    }

    pub(super) async fn add_gateway(self, cluster: &Cluster) -> Result<Rc<FakeGateway>> {
        Ok(self.fleet.keep(FakeGateway::start(&cluster.plane, self.spec.name, "api").await?))
    }

    pub(super) async fn deploy(self, cluster: &Cluster) -> Result<Rc<FakeGateway>> {
        self.deploy_with(cluster, &[deployment("api", 0)]).await
    }

    /// Deploys to cluster `a`, and waits until it serves.
    pub(super) async fn serve(self, clusters: [&Cluster; 2]) -> Result<()> {
        self.deploy(clusters[A]).await?;
        self.until_served_by(A).await
    }

    /// Like [`Self::serve`], but the gateway responds regardless of what Kubernetes reports, like pods on nodes that
    /// have lost their API server.
    pub(super) async fn serve_regardless(self, clusters: [&Cluster; 2]) -> Result<()> {
        let gateway = self.fleet.keep(Backend::start(REGIONS[A], ([127, 0, 0, 1], 0).into()).await?);
        let mut service = service("api");
        service["spec"]["type"] = json!("LoadBalancer");
        service["spec"]["ports"][0]["port"] = json!(gateway.address.port());
        let ns = clusters[A].existing(self.spec.name);
        ns.create(&[deployment("api", 0), service]).await?;
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": gateway.address.ip()}]}}});
        ns.patch("service/api --subresource=status", &status).await?;
        self.until_served_by(A).await
    }

    pub(super) async fn view(self) -> Result<View> {
        let class = format!("{}/eu", self.spec.name);
        let splits = self.fleet.get::<Splits>("/v1/splits").await?.splits;
        let split = splits.iter().find(|split| split.class == class).context("no split")?;
        let share = |region| split.weights.iter().find(|w| w.region == region).map_or(0, |w| w.share_bps);
        Ok(View { pools: self.pools(&class).await?, shares: REGIONS.map(share), shed: split.shed_bps })
    }

    pub(super) async fn pools(self, placement: &str) -> Result<Vec<PodPoolLine>> {
        let workloads = self.fleet.get::<Workloads>("/v1/workloads").await?.workloads;
        let mut pools = workloads.into_iter().find(|w| w.name == placement).context("no workload")?.clusters;
        pools.sort_by(|a, b| a.cluster.cmp(&b.cluster));
        Ok(pools)
    }

    async fn check(self, what: &str, condition: impl Fn(&View) -> bool) -> Result<View> {
        let view = self.view().await?;
        ensure!(condition(&view), "expected that {what}: {view:?}");
        Ok(view)
    }

    pub(super) async fn until(self, what: &str, condition: impl Fn(&View) -> bool) -> Result<View> {
        self.with_journal(eventually(async || self.check(what, &condition).await).await).await
    }

    /// Fails if `condition` is false at any poll during `time`.
    pub(super) async fn holds(self, time: Duration, what: &str, condition: impl Fn(&View) -> bool) -> Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.with_journal(self.check(what, &condition).await).await?;
            sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }

    /// Adds the workload's journal entries to an error.
    async fn with_journal<T>(self, result: Result<T>) -> Result<T> {
        let Err(error) = result else { return result };
        let journal = self.fleet.journal("last=2000").await.unwrap_or_default();
        let own = journal.iter().filter(|e| e.text.contains(self.spec.name));
        let lines: Vec<String> = own.map(|e| format!("{} {}", e.at_ms, e.text)).collect();
        anyhow::bail!("{error:#}\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
    }

    /// Waits until the cluster serves all traffic and the proxy has that plan and responds.
    pub(super) async fn until_served_by(self, cluster: usize) -> Result<()> {
        self.until(&format!("{} serves", NAMES[cluster]), |view| view.served_by(cluster)).await?;
        self.fleet.until_acknowledged().await?;
        eventually(async || Ok(self.request("/").send().await?.error_for_status().map(drop)?)).await
    }

    pub(super) async fn until_moved_to(self, cluster: usize) -> Result<()> {
        let other = if cluster == A { B } else { A };
        let moved = |view: &View| view.served_by(cluster) && view.has(other, 0);
        self.until(&format!("only {} has pods and traffic", NAMES[cluster]), moved).await.map(drop)
    }

    /// Waits until `/v1/workloads` and the alarms both have a problem with all of `texts`.
    pub(super) async fn until_problem(self, cluster: usize, kind: &str, texts: &[&str]) -> Result<View> {
        let found = |view: &View| {
            let mut problems = view.pools[cluster].problems.iter();
            problems.any(|p| p.kind == kind && texts.iter().all(|text| p.message.contains(text)))
        };
        let view = self.until(&format!("{} has the problem {kind} {texts:?}", NAMES[cluster]), found).await?;
        self.fleet.until_alarm(texts).await?;
        Ok(view)
    }

    pub(super) async fn until_no_problem(self) -> Result<()> {
        self.until("there is no problem", |view| view.pools.iter().all(|pool| pool.problems.is_empty())).await?;
        self.fleet.until_no_alarm(&format!("{}/", self.spec.name)).await
    }

    /// Drains cluster `a`, as soon as the server accepts that.
    pub(super) async fn drain(self) -> Result<()> {
        self.until("b can be scaled", |view| view.pools[B].state == "steady").await?;
        self.fleet.tidegate(&format!("drain one --service {} --reason test", self.spec.name)).await.map(drop)
    }

    pub(super) fn request(self, path: &str) -> reqwest::RequestBuilder {
        let request = self.fleet.http.get(format!("http://{}{path}", self.fleet.listener));
        request.header("host", format!("{}.test", self.spec.name)).header("x-class", "eu")
    }

    pub(super) fn load(self) -> Load {
        Load::repeat(self.request("/"), REQUEST_INTERVAL)
    }

    /// Stops `load`. If a request failed, the error also has the workload's journal entries.
    pub(super) async fn expect_no_failure(self, load: Load) -> Result<()> {
        self.with_journal(load.expect_no_failure().await).await
    }

    /// The number of 50 consecutive requests that succeed.
    pub(super) async fn successes_of_50(self) -> Result<u32> {
        let (mut successes, mut ticks) = (0, tokio::time::interval(REQUEST_INTERVAL));
        for _ in 0..50 {
            ticks.tick().await;
            successes += u32::from(self.request("/").send().await?.status().is_success());
        }
        Ok(successes)
    }
}

pub(super) fn requests(gateway: &FakeGateway) -> u64 {
    gateway.requests_by_class().values().sum()
}
