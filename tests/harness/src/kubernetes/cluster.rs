//! A cluster of a scenario or benchmark: a control plane with nodes, and the agent's shipped permissions.

use super::real_node::{PodNetwork, RealNode};
use super::{ControlPlane, FakeNodes, NodeOptions, program};
use crate::kube_client::ServiceRef;
use anyhow::{Context, Result};
use k8s_openapi::api::apps::v1::Deployment;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::json;
use std::collections::HashSet;
use std::path::PathBuf;

const NAMESPACE: &str = "payroll";
const AGENT_MANIFESTS: [&str; 3] = [
    include_str!("../../../../deploy/kubernetes/rbac.yaml"),
    include_str!("../../../../deploy/kubernetes/admission-policy.yaml"),
    include_str!("../../../../deploy/kubernetes/flow-schema.yaml"),
];
const WORKLOAD_ROLE: &str = include_str!("../../../../deploy/kubernetes/workload-role.yaml");
const REHEARSAL_POLICY: &str = include_str!("../../../../deploy/kubernetes/rehearsal-policy.yaml");
const REHEARSAL_ROLE: &str = include_str!("../../../../deploy/kubernetes/rehearsal-role.yaml");

/// A running cluster. Dropping it kills it.
#[derive(Debug)]
pub struct Cluster {
    /// Its name in the fleet.
    pub name: String,
    pub region: String,
    /// Has only the permissions that `deploy/kubernetes` grants.
    pub agent_kubeconfig: PathBuf,
    /// Services that every request to one of its gateways calls.
    pub called_services: Vec<&'static str>,
    // Dropped before the control plane, which owns their network.
    fake_nodes: Option<FakeNodes>,
    real_node: Option<RealNode>,
    pub control_plane: ControlPlane,
}

impl Cluster {
    /// The namespace of every workload in scenarios and benchmarks.
    pub const NAMESPACE: &str = NAMESPACE;

    /// Creates `manifests`, which must include [`Self::NAMESPACE`], and the agent's service account and admission policy.
    pub async fn new(name: &str, region: &str, control_plane: ControlPlane, manifests: &str) -> Result<Self> {
        // Use create, not apply: an applied `replicas: 0` would trigger the agent's GitOps warning.
        let mut seen = HashSet::new();
        let distinct: Vec<&str> = manifests.split("---\n").filter(|document| seen.insert(*document)).collect();
        control_plane.kubectl_with_input(&["create", "-f", "-"], &distinct.join("---\n")).await?;
        control_plane.apply(&AGENT_MANIFESTS.join("---\n")).await?;
        control_plane
            .kubectl_with_input(&["apply", "--server-side", "-n", NAMESPACE, "-f", "-"], WORKLOAD_ROLE)
            .await?;
        let agent_kubeconfig = control_plane.service_account_kubeconfig("tidegate", "cluster-agent").await?;
        Ok(Self {
            name: name.to_owned(),
            region: region.to_owned(),
            agent_kubeconfig,
            called_services: Vec::new(),
            fake_nodes: None,
            real_node: None,
            control_plane,
        })
    }

    /// Grants what the agent needs for `--rehearse-pods`.
    pub(crate) async fn permit_pod_rehearsal(&self) -> Result<()> {
        self.control_plane.apply(REHEARSAL_POLICY).await?;
        let apply = ["apply", "--server-side", "-n", NAMESPACE, "-f", "-"];
        self.control_plane.kubectl_with_input(&apply, REHEARSAL_ROLE).await.map(drop)
    }

    pub async fn add_fake_nodes(&mut self, options: NodeOptions) -> Result<()> {
        self.fake_nodes = Some(FakeNodes::start(&self.control_plane, options).await?);
        self.label_nodes().await
    }

    /// From now on, the fake nodes cannot pull `image`.
    pub(crate) fn break_image(&self, image: &str) {
        if let Some(nodes) = &self.fake_nodes {
            nodes.break_image(image);
        }
    }

    pub(crate) async fn add_real_node(&mut self, pod_addresses: std::ops::RangeInclusive<u8>) -> Result<()> {
        let pods = PodNetwork { addresses: pod_addresses, resolver: None };
        self.real_node = Some(RealNode::start(&self.control_plane, pods).await?);
        self.label_nodes().await
    }

    /// Kills the kubelet and every container, as a loss of power does. The control plane keeps running.
    pub(crate) fn turn_off_real_node(&mut self) {
        self.real_node = None;
    }

    /// Gives the nodes their region label, as a cloud provider does. The agent warns of nodes without one.
    async fn label_nodes(&self) -> Result<()> {
        let (_provider, region) = self.region.split_once('/').context("a region is named PROVIDER/REGION")?;
        let label = format!("topology.kubernetes.io/region={region}");
        self.control_plane.kubectl(&["label", "nodes", "--all", "--overwrite", &label]).await?;
        Ok(())
    }

    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.control_plane.client(), NAMESPACE)
    }

    pub fn service(&self, name: &str) -> ServiceRef {
        ServiceRef { kubeconfig: self.control_plane.kubeconfig(), namespace: NAMESPACE.into(), name: name.into() }
    }

    /// Sets the replicas as `kubectl scale` does.
    pub async fn scale(&self, deployment: &str, replicas: u32) -> Result<()> {
        let patch = Patch::Merge(json!({ "spec": { "replicas": replicas } }));
        self.api::<Deployment>().patch_scale(deployment, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// The sums of `spec.replicas` and of ready replicas over all Deployments.
    pub async fn replicas(&self) -> Result<(u32, u32)> {
        let all = self.api::<Deployment>().list(&ListParams::default()).await?;
        let wanted: i32 = all.iter().filter_map(|d| d.spec.as_ref()?.replicas).sum();
        let ready: i32 = all.iter().filter_map(|d| d.status.as_ref()?.ready_replicas).sum();
        Ok((wanted.try_into()?, ready.try_into()?))
    }

    /// The command line that runs kubectl with `args` on this cluster.
    pub(crate) fn kubectl_command(&self, args: &str) -> String {
        let kubectl = program("kubectl").unwrap_or_else(|_| "kubectl".into());
        let here = std::env::current_dir().unwrap_or_default();
        let kubectl = kubectl.strip_prefix(here).unwrap_or(&kubectl).display();
        format!("{kubectl} --kubeconfig {} -n {NAMESPACE} {args}", self.control_plane.kubeconfig().display())
    }
}
