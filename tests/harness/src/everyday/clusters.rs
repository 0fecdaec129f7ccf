//! Two real control planes with fake nodes. Each side has a namespace of its own in both.

use super::application::{Application, Backend, HEALTH_PATH, Scope, Symptom};
use super::episode::Cloud;
use super::haproxy::Haproxy;
use crate::kubernetes::{ControlPlane, FakeNodes, NodeOptions, Rates};
use anyhow::Result;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::runtime::{WatchStreamExt, reflector, watcher};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const WEB_PORT: u16 = 8080;
/// A deleted pod serves for this long, as with a `preStop` hook.
const PRE_STOP: Duration = Duration::from_secs(5);
const WEB_START_S: u32 = 3;

/// A Deployment and its Service, behind `web`.
struct SideService {
    name: &'static str,
    image: &'static str,
    port: u16,
    replicas: u32,
    start_s: u32,
}

/// Every POST needs `cart`. No request needs the others.
const SIDE_SERVICES: [SideService; 4] = [
    SideService { name: "cart", image: "cart", port: 7070, replicas: 2, start_s: 3 },
    SideService { name: "ads", image: "ads", port: 9555, replicas: 1, start_s: 8 },
    SideService { name: "cache", image: "redis", port: 6379, replicas: 1, start_s: 1 },
    SideService { name: "broker", image: "rabbitmq", port: 5672, replicas: 1, start_s: 1 },
];

struct Cluster {
    _nodes: FakeNodes,
    control_plane: ControlPlane,
}

impl Cluster {
    async fn start(dir: &Path, cloud: Cloud) -> Result<Self> {
        let control_plane = ControlPlane::start(&dir.join(cloud.provider()), Rates::Raised).await?;
        let options = NodeOptions { first_address: control_plane.route_pod_range()?, ..NodeOptions::default() };
        Ok(Self { _nodes: FakeNodes::start(&control_plane, options).await?, control_plane })
    }
}

pub(super) struct Clusters {
    /// In the order of [`Cloud::PERMITTED`].
    both: Vec<Cluster>,
    /// Has a context for each cluster, named after its provider.
    pub kubeconfig: PathBuf,
}

impl Clusters {
    pub(super) async fn start(dir: &Path) -> Result<Self> {
        let both = futures::future::try_join_all(Cloud::PERMITTED.map(|cloud| Cluster::start(dir, cloud))).await?;
        let mut clusters = Vec::new();
        let mut users = Vec::new();
        let mut contexts = Vec::new();
        for (cluster, name) in both.iter().zip(Cloud::PERMITTED.map(Cloud::provider)) {
            let own: Value = serde_json::from_slice(&std::fs::read(cluster.control_plane.kubeconfig())?)?;
            clusters.push(json!({ "name": name, "cluster": own["clusters"][0]["cluster"] }));
            users.push(json!({ "name": name, "user": own["users"][0]["user"] }));
            contexts.push(json!({ "name": name, "context": { "cluster": name, "user": name } }));
        }
        let merged =
            json!({ "apiVersion": "v1", "kind": "Config", "clusters": clusters, "users": users, "contexts": contexts });
        let kubeconfig = dir.join("kubeconfig");
        crate::paths::write_private(&kubeconfig, &merged.to_string())?;
        Ok(Self { both, kubeconfig })
    }
}

/// One side's application.
pub(super) struct Namespace<'a> {
    pub clusters: &'a Clusters,
    pub name: String,
    web_replicas: u32,
    watchers: JoinSet<Result<()>>,
}

impl<'a> Namespace<'a> {
    /// Deploys the application to both clusters, and waits for its pods.
    pub(super) async fn create(
        clusters: &'a Clusters,
        name: String,
        web_replicas: u32,
        application: &Arc<Application>,
    ) -> Result<Self> {
        let mut namespace = Self { clusters, name, web_replicas, watchers: JoinSet::new() };
        let mut objects =
            vec![json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace.name } })];
        objects.extend([namespace.web_deployment("web"), service("web", WEB_PORT)]);
        for SideService { name, image, port, replicas, start_s } in SIDE_SERVICES {
            objects.extend([deployment(name, replicas, start_s, &container(image, port)), service(name, port)]);
        }
        for cloud in Cloud::PERMITTED {
            namespace.watchers.spawn(serve_web_pods(namespace.api(cloud), cloud, Arc::clone(application)));
            namespace.watchers.spawn(fail_writes_without_cart(namespace.api(cloud), cloud, Arc::clone(application)));
            namespace.create_objects(cloud, &objects).await?;
        }
        for cloud in Cloud::PERMITTED {
            namespace.kubectl(cloud, "rollout status deployment").await?;
        }
        Ok(namespace)
    }

    /// Gives the baseline the ready pods of `web` from now on, as an ingress controller does.
    pub(super) fn publish_to(&mut self, haproxy: &Arc<Haproxy>) {
        for cloud in Cloud::PERMITTED {
            self.watchers.spawn(publish_ready_pods(self.api(cloud), cloud, Arc::clone(haproxy)));
        }
    }

    pub(super) fn check_running(&mut self) -> Result<()> {
        self.watchers.try_join_next().map_or(Ok(()), |ended| ended?)
    }

    pub(super) async fn roll(&self) -> Result<()> {
        self.kubectl(Cloud::Preferred, "rollout restart deployment web cart ads").await?;
        self.kubectl(Cloud::Preferred, "rollout status deployment web cart").await.map(drop)
    }

    pub(super) async fn switch_to_green(&self) -> Result<()> {
        for cloud in Cloud::PERMITTED {
            self.create_objects(cloud, &[self.web_deployment("web-green")]).await?;
        }
        for cloud in Cloud::PERMITTED {
            self.kubectl(cloud, "rollout status deployment web-green").await?;
            self.kubectl(cloud, "set selector service web app=web-green").await?;
        }
        Ok(())
    }

    /// Deletes one pod of `web` and one of `ads`, as the upgrade of a node does.
    pub(super) async fn evict_pods(&self) -> Result<()> {
        for app in ["web", "ads"] {
            let pods = self.kubectl(Cloud::Preferred, &format!("get pods --selector app={app} --output name")).await?;
            if let Some(pod) = pods.lines().next() {
                self.kubectl(Cloud::Preferred, &format!("delete {pod} --wait=false --ignore-not-found")).await?;
            }
        }
        Ok(())
    }

    /// Makes the present and all future pods of `ads` fail their readiness check.
    pub(super) async fn break_ads(&self) -> Result<()> {
        let annotation = FakeNodes::UNREADY_ANNOTATION;
        let template = json!({ "metadata": { "annotations": { annotation: "true" } } });
        let patch =
            json!({ "spec": { "template": template, "strategy": { "type": "Recreate", "rollingUpdate": null } } });
        for cloud in Cloud::PERMITTED {
            self.kubectl(cloud, &format!("patch deployment ads --type merge --patch {patch}")).await?;
        }
        Ok(())
    }

    fn web_deployment(&self, name: &str) -> Value {
        let mut web = container("web", WEB_PORT);
        web["readinessProbe"] = json!({ "httpGet": { "path": HEALTH_PATH, "port": WEB_PORT } });
        let mut deployment = deployment(name, self.web_replicas, WEB_START_S, &web);
        deployment["spec"]["template"]["metadata"]["labels"]["tier"] = json!("web");
        deployment
    }

    fn control_plane(&self, cloud: Cloud) -> &ControlPlane {
        &self.clusters.both[cloud as usize].control_plane
    }

    fn api<K>(&self, cloud: Cloud) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.control_plane(cloud).client(), &self.name)
    }

    async fn kubectl(&self, cloud: Cloud, words: &str) -> Result<String> {
        let args: Vec<&str> = words.split(' ').chain(["--namespace", &self.name]).collect();
        self.control_plane(cloud).kubectl(&args).await
    }

    async fn create_objects(&self, cloud: Cloud, objects: &[Value]) -> Result<()> {
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string();
        let args = ["create", "--validate=false", "--namespace", &self.name, "--filename", "-"];
        self.control_plane(cloud).kubectl_with_input(&args, &list).await.map(drop)
    }
}

fn container(image: &str, port: u16) -> Value {
    let resources = json!({ "requests": { "cpu": "100m", "memory": "64Mi" } });
    json!({ "name": "app", "image": format!("registry.invalid/{image}:1"), "ports": [{ "containerPort": port }], "resources": resources })
}

fn deployment(name: &str, replicas: u32, start_s: u32, container: &Value) -> Value {
    let metadata =
        json!({ "labels": { "app": name }, "annotations": { FakeNodes::START_ANNOTATION: start_s.to_string() } });
    let template = json!({ "metadata": metadata, "spec": { "containers": [container] } });
    let spec = json!({ "replicas": replicas, "selector": { "matchLabels": { "app": name } }, "template": template });
    json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name }, "spec": spec })
}

fn service(name: &str, port: u16) -> Value {
    let spec = json!({ "selector": { "app": name }, "ports": [{ "port": port }] });
    json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": spec })
}

fn web_backend(cloud: Cloud, ip: &str) -> Result<Backend> {
    Ok(Backend { cloud, address: SocketAddr::new(ip.parse()?, WEB_PORT) })
}

/// Runs a backend at the address of each pod of `web`.
async fn serve_web_pods(pods: Api<Pod>, cloud: Cloud, application: Arc<Application>) -> Result<()> {
    let mut changes = watcher(pods, watcher::Config::default().labels("tier=web")).touched_objects().boxed();
    let mut stopping = JoinSet::new();
    while let Some(pod) = changes.next().await.transpose()? {
        let Some(ip) = pod.status.and_then(|status| status.pod_ip) else { continue };
        let backend = web_backend(cloud, &ip)?;
        if pod.metadata.deletion_timestamp.is_none() {
            application.start(backend);
            continue;
        }
        let application = Arc::clone(&application);
        stopping.spawn(async move {
            tokio::time::sleep(PRE_STOP).await;
            application.stop(backend);
        });
    }
    Ok(())
}

/// The addresses of a Service's ready pods, after each change.
fn ready_pods(slices: Api<EndpointSlice>, service: &str) -> futures::stream::BoxStream<'static, Vec<String>> {
    let selector = watcher::Config::default().labels(&format!("kubernetes.io/service-name={service}"));
    let (store, writer) = reflector::store();
    let changes = watcher(slices, selector).default_backoff().reflect(writer);
    // The store is empty until its first listing is complete.
    let changes = changes
        .filter(|event| std::future::ready(!matches!(event, Ok(watcher::Event::Init | watcher::Event::InitApply(_)))));
    changes.map(move |_| store.state().iter().flat_map(|slice| ready_addresses(slice)).collect()).boxed()
}

fn ready_addresses(slice: &EndpointSlice) -> Vec<String> {
    let ready = slice
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.conditions.as_ref().is_some_and(|conditions| conditions.ready == Some(true)));
    ready.flat_map(|endpoint| endpoint.addresses.clone()).collect()
}

async fn fail_writes_without_cart(
    slices: Api<EndpointSlice>,
    cloud: Cloud,
    application: Arc<Application>,
) -> Result<()> {
    let mut changes = ready_pods(slices, "cart");
    let mut injections = Vec::new();
    while let Some(ready) = changes.next().await {
        if ready.is_empty() {
            injections.push(application.inject(Scope::Cloud(cloud), Symptom::FailsWrites));
        } else {
            injections.clear();
        }
    }
    Ok(())
}

async fn publish_ready_pods(slices: Api<EndpointSlice>, cloud: Cloud, haproxy: Arc<Haproxy>) -> Result<()> {
    let mut changes = ready_pods(slices, "web");
    while let Some(ready) = changes.next().await {
        let backends = ready.iter().map(|ip| web_backend(cloud, ip)).collect::<Result<Vec<_>>>()?;
        let update = haproxy.update(|settings| {
            settings.backends.retain(|backend| backend.cloud != cloud);
            settings.backends.extend(backends);
        });
        update.await?;
    }
    Ok(())
}
