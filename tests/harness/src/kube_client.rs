//! Connects to a cluster and follows its Services, also from a process that did not start the cluster.

use anyhow::{Result, ensure};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A client for a kubeconfig that neither retries nor uses a proxy.
pub(crate) async fn connect(kubeconfig: &Path) -> Result<kube::Client> {
    let file = Kubeconfig::read_from(kubeconfig)?;
    let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    (config.proxy_url, config.default_retry) = (None, false);
    Ok(config.try_into()?)
}

/// A Service in a cluster, in a form that can be handed to another process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRef {
    pub kubeconfig: PathBuf,
    pub namespace: String,
    pub name: String,
}

impl ServiceRef {
    /// Returns a future that calls `report` with the number of ready endpoints whenever an EndpointSlice changes.
    pub async fn watch_ready<F: FnMut(usize) + Send>(
        &self,
        mut report: F,
    ) -> Result<impl Future<Output = ()> + use<F>> {
        let slices = Api::<EndpointSlice>::namespaced(connect(&self.kubeconfig).await?, &self.namespace);
        let selector = watcher::Config::default().labels(&format!("kubernetes.io/service-name={}", self.name));
        let (store, writer) = reflector::store();
        Ok(watcher(slices, selector).default_backoff().reflect(writer).for_each(move |_| {
            // Kubernetes may list an endpoint in several slices.
            let slices = store.state();
            let addresses: BTreeSet<&String> = slices.iter().flat_map(|slice| ready_addresses(slice)).collect();
            report(addresses.len());
            std::future::ready(())
        }))
    }

    /// Acts as the cloud controller: publishes `address` as the Service's load balancer and sets the Service's only
    /// port to match.
    pub async fn publish(&self, address: SocketAddr) -> Result<()> {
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

fn ready_addresses(slice: &EndpointSlice) -> impl Iterator<Item = &String> {
    let ready = slice.endpoints.iter().filter(|e| e.conditions.as_ref().is_some_and(|c| c.ready == Some(true)));
    ready.filter_map(|endpoint| endpoint.addresses.first())
}
