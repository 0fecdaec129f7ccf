//! A fake load balancer in front of a Service. It forwards nothing: it answers like the harness's backends while the
//! Service has a ready pod, and with 503 otherwise.

use super::ControlPlane;
use super::control_plane::connect;
use crate::backend::{self, Backend, BackendSpec};
use crate::raw::BackendLine;
use anyhow::{Result, ensure};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::task::JoinSet;

/// A Service in a cluster, in a form that can be handed to another process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceRef {
    pub kubeconfig: PathBuf,
    pub namespace: String,
    pub name: String,
}

impl ServiceRef {
    /// Returns a future that calls `report` with the number of ready endpoints whenever an EndpointSlice changes.
    pub(crate) async fn watch_ready<F: FnMut(usize) + Send>(
        &self,
        mut report: F,
    ) -> Result<impl Future<Output = ()> + use<F>> {
        let slices = Api::<EndpointSlice>::namespaced(connect(&self.kubeconfig).await?, &self.namespace);
        let selector = watcher::Config::default().labels(&format!("kubernetes.io/service-name={}", self.name));
        let (store, writer) = reflector::store();
        Ok(watcher(slices, selector).default_backoff().reflect(writer).for_each(move |_| {
            report(store.state().iter().map(|slice| ready_endpoints(slice)).sum());
            std::future::ready(())
        }))
    }

    /// Acts as the cloud controller: publishes `address` as the Service's load balancer and sets the Service's only
    /// port to match.
    pub(crate) async fn publish(&self, address: SocketAddr) -> Result<()> {
        let services = Api::<Service>::namespaced(connect(&self.kubeconfig).await?, &self.namespace);
        let mut ports = services.get(&self.name).await?.spec.and_then(|spec| spec.ports).unwrap_or_default();
        ensure!(ports.len() == 1, "the Service {} must have exactly one port", self.name);
        ports[0].port = address.port().into();
        let spec = json!({ "spec": { "type": "LoadBalancer", "ports": ports } });
        services.patch(&self.name, &PatchParams::default(), &Patch::Merge(spec)).await?;
        let status = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": address.ip() }] } } });
        services.patch_status(&self.name, &PatchParams::default(), &Patch::Merge(status)).await?;
        Ok(())
    }
}

fn ready_endpoints(slice: &EndpointSlice) -> usize {
    slice.endpoints.iter().filter(|e| e.conditions.as_ref().is_some_and(|c| c.ready == Some(true))).count()
}

/// A backend that accepts every class, with its files in `dir`.
pub(crate) fn open_backend_spec(dir: &Path) -> BackendSpec {
    let (raw, control) = (dir.join("requests.jsonl"), dir.join("control.sock"));
    BackendSpec { workers: 64, service_ms: 1, raw, control, ..BackendSpec::default() }
}

/// A fake gateway inside this process. Its health path is `/healthz`. Dropping it closes its connections.
#[derive(Debug)]
pub struct FakeGateway {
    address: SocketAddr,
    dir: tempfile::TempDir,
    _backend: Backend,
    _listener: JoinSet<()>,
}

impl FakeGateway {
    /// Listens on a free loopback port and publishes that address as the load balancer of an existing Service. The
    /// Service must have one port, which is changed to match.
    pub async fn start(cluster: &ControlPlane, namespace: &str, service: &str) -> Result<Self> {
        let service =
            ServiceRef { kubeconfig: cluster.kubeconfig(), namespace: namespace.into(), name: service.into() };
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let (address, dir) = (socket.local_addr()?, tempfile::tempdir()?);
        service.publish(address).await?;
        let name = service.name.clone();
        let backend =
            backend::start(BackendSpec { gateway_of: Some(service), ..open_backend_spec(dir.path()) }).await?;
        let mut listener = JoinSet::new();
        listener.spawn(backend.serve_on(socket, name));
        Ok(Self { address, dir, _backend: backend, _listener: listener })
    }

    /// The published address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Requests received so far, by the value of their `x-residency-class` header. Health checks are not counted.
    #[must_use]
    pub fn requests_by_class(&self) -> BTreeMap<String, u64> {
        let text = std::fs::read_to_string(open_backend_spec(self.dir.path()).raw).unwrap_or_default();
        let mut counts = BTreeMap::new();
        for line in text.lines() {
            if let Ok(BackendLine::Request(request)) = serde_json::from_str(line) {
                *counts.entry(request.class).or_default() += 1;
            }
        }
        counts
    }
}
