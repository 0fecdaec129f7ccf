//! Connects Kubernetes clusters to a test deployment: one agent per cluster and one fake gateway per workload.

use super::TestDeployment;
use crate::backend::BackendSpec;
use crate::kubernetes::{Cluster, Host};
use crate::network::{Network, add_node_site};
use crate::programs;
use crate::topology::Region;
use crate::wait::until_some;
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{Reach, WorkloadRole};

const FIRST_AGENT_METRICS_PORT: usize = 9110;

impl TestDeployment {
    /// Creates a host for a control plane, at the address that ends in `last`. With namespaces it gets its own site.
    pub(crate) fn cluster_host(&self, cluster: &str, last: u8) -> Result<Host> {
        let ip = self.network.address(last);
        if matches!(*self.network, Network::Namespaces { .. }) {
            add_node_site(&self.slot, cluster, ip)?;
        }
        Ok(Host { network: Arc::clone(&self.network), slot: Arc::clone(&self.slot), site: cluster.to_owned(), ip })
    }

    pub fn region(&self, name: &str) -> Result<Region> {
        self.topology.regions.iter().find(|r| r.name == name).cloned().with_context(|| format!("no region {name}"))
    }

    /// Starts the cluster's gateways, and arranges for its agent to start after the server.
    pub async fn attach(&mut self, cluster: &Cluster) -> Result<()> {
        let region = self.region(&cluster.region)?;
        for (endpoint, service) in self.gateways(&cluster.name) {
            let (address, service) = (region.endpoints[&endpoint], cluster.service(&service));
            service.publish(address).await?;
            let spec = BackendSpec {
                raw: self.gateway_records(&endpoint),
                control: self.control_socket(&endpoint),
                endpoints: [(endpoint.clone(), address)].into(),
                gateway_of: Some(service),
                calls: cluster.called_services.iter().map(|name| cluster.service(name)).collect(),
                ..self.backend_spec(&region)
            };
            self.start_with_spec(&format!("gateway {endpoint}"), &region.site, "backend", &spec)?;
        }
        let (name, kubeconfig) = (&cluster.name, &cluster.agent_kubeconfig);
        let mut agent = programs::cluster_agent(&self.paths, &self.topology, name, &region.site, kubeconfig)?;
        // The agent has no address of its own, so it shares an endpoint's.
        if let Some(endpoint) = region.endpoints.values().next() {
            let port = FIRST_AGENT_METRICS_PORT + self.agents.len();
            agent.args.extend(["--metrics".to_owned(), format!("{}:{port}", endpoint.ip())]);
        }
        self.agents.push(agent);
        Ok(())
    }

    /// The raw file of the gateway of `endpoint`.
    pub(crate) fn gateway_records(&self, endpoint: &str) -> PathBuf {
        self.options.runs.join(format!("backend-{endpoint}.jsonl"))
    }

    /// The endpoint name and the Kubernetes Service of each workload that is reached through a gateway of `cluster`.
    fn gateways(&self, cluster: &str) -> Vec<(String, String)> {
        let fleet = &self.fleet;
        let gateways = fleet.pools().filter_map(|(index, pool)| {
            let (own, endpoint) = (fleet.cluster_of(index), &fleet.endpoints[pool.endpoint?.at()]);
            let WorkloadRole::Server { service, .. } = &fleet.placement_of(index).role else { return None };
            (own.name.as_str() == cluster && own.reach != Reach::Pods)
                .then(|| (endpoint.name.to_string(), service.name.clone()))
        });
        gateways.collect()
    }

    /// The names of the agents and gateways of the clusters in `region`.
    pub(crate) fn cluster_processes(&self, region: &str) -> Vec<String> {
        let clusters = self.fleet.kubernetes.clusters.iter();
        let clusters = clusters.filter(|c| self.fleet.regions[c.region.at()].name.to_string() == region);
        let of_cluster = |name: &str| {
            let gateways = self.gateways(name).into_iter().map(|(endpoint, _)| format!("gateway {endpoint}"));
            gateways.chain([format!("agent {name}")])
        };
        clusters.flat_map(|cluster| of_cluster(cluster.name.as_str())).collect()
    }

    /// Starts the agents, and waits until the server has a report of every workload from each.
    pub(super) async fn start_agents(&mut self) -> Result<()> {
        let agents = std::mem::take(&mut self.agents);
        let Some(first) = agents.first() else { return Ok(()) };
        agents.iter().try_for_each(|agent| self.start(agent))?;
        let reported = until_some("every cluster agent has reported", Duration::from_secs(120), || async {
            let workloads = self.server.workloads().await.ok()?;
            workloads.iter().flat_map(|w| &w.clusters).all(|pool| pool.state != "unreachable").then_some(())
        });
        reported.await.with_context(|| self.log_tail(&first.name))
    }
}
