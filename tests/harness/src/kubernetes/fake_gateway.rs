//! A fake load balancer in front of a Service. It forwards nothing: it answers like the harness's backends while the
//! Service has a ready pod, and with 503 otherwise.

use super::ControlPlane;
use crate::backend::{self, Backend, BackendSpec};
use crate::kube_client::ServiceRef;
use crate::raw::BackendLine;
use anyhow::Result;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use tokio::task::JoinSet;

/// A backend that accepts every class, with its files in `dir`.
pub fn open_backend_spec(dir: &Path) -> BackendSpec {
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
