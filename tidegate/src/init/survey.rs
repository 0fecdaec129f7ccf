//! Lists the objects of one cluster from which `init` drafts a fleet. Nothing is written.

use crate::failure::Failure;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::ListParams;
use kube::config::KubeConfigOptions;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::time::Duration;
use tidegate_identity::error_chain;

const READ_TIMEOUT: Duration = Duration::from_secs(30);
const GATEWAY_API: &str = "gateway.networking.k8s.io";
/// Karpenter puts one of these on each of its nodes. The second is from before its version 0.32.
const KARPENTER_LABELS: [&str; 2] = ["karpenter.sh/nodepool", "karpenter.sh/provisioner-name"];

/// The objects read from one cluster.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) context: String,
    pub(super) nodes: Vec<Node>,
    /// The name of the program that adds nodes, if one was found.
    pub(super) node_autoscaler: Option<&'static str>,
    pub(super) deployments: Vec<Deployment>,
    pub(super) stateful_sets: Vec<StatefulSet>,
    pub(super) cron_jobs: Vec<CronJob>,
    pub(super) autoscalers: Vec<HorizontalPodAutoscaler>,
    /// Of all namespaces if that is allowed, because an ingress controller's Service is usually in another one.
    pub(super) services: Vec<Service>,
    pub(super) ingresses: Vec<Ingress>,
    pub(super) http_routes: Vec<DynamicObject>,
    pub(super) gateways: Vec<DynamicObject>,
    /// Ingresses or HTTPRoutes may exist that the user is not allowed to list.
    pub(super) has_unread_routes: bool,
}

/// Reads one namespace, or all of them.
pub(super) async fn survey(context: &str, namespace: Option<&str>) -> Result<Survey, Failure> {
    let failed = |why: String, next: &str| Failure::new(format!("cannot read kube context `{context}`: {why}"), next);
    let options = KubeConfigOptions { context: Some(context.to_owned()), ..KubeConfigOptions::default() };
    let config = kube::Config::from_kubeconfig(&options).await;
    let config = config.map_err(|e| failed(e.to_string(), "check KUBECONFIG and `kubectl config get-contexts`"))?;
    let read = async {
        let client = Client::try_from(config)?;
        Reader { client, context, namespace }.read().await
    };
    let next = "check that the cluster is reachable, and that you may list nodes, deployments and services";
    match tokio::time::timeout(READ_TIMEOUT, read).await {
        Ok(Ok(survey)) => Ok(survey),
        Ok(Err(kube::Error::Api(status))) => Err(failed(status.message.clone(), next)),
        Ok(Err(error)) => Err(failed(error_chain(&error), next)),
        Err(_) => Err(failed(format!("no answer within {} s", READ_TIMEOUT.as_secs()), next)),
    }
}

struct Reader<'a> {
    client: Client,
    context: &'a str,
    namespace: Option<&'a str>,
}

impl Reader<'_> {
    async fn read(&self) -> Result<Survey, kube::Error> {
        let all = ListParams::default();
        let nodes = Api::<Node>::all(self.client.clone()).list(&all).await?.items;
        let deployments = self.api::<Deployment>().list(&all).await?.items;
        let mut services = self.optional(Api::<Service>::all(self.client.clone()), &all).await?;
        if services.is_empty() {
            services = self.api::<Service>().list(&all).await?.items;
        }
        let ingresses = self.if_allowed(self.api::<Ingress>(), &all).await?;
        let http_routes = self.custom_api(GATEWAY_API, "HTTPRoute", "httproutes", self.namespace);
        let http_routes = self.if_allowed(http_routes, &all).await?;
        let has_unread_routes = ingresses.is_none() || http_routes.is_none();
        let http_routes = http_routes.unwrap_or_default();
        let gateways = if http_routes.is_empty() {
            Vec::new()
        } else {
            self.optional(self.custom_api(GATEWAY_API, "Gateway", "gateways", None), &all).await?
        };
        Ok(Survey {
            context: self.context.to_owned(),
            node_autoscaler: self.node_autoscaler(&nodes).await?,
            nodes,
            deployments,
            stateful_sets: self.optional(self.api::<StatefulSet>(), &all).await?,
            cron_jobs: self.optional(self.api::<CronJob>(), &all).await?,
            autoscalers: self.optional(self.api::<HorizontalPodAutoscaler>(), &all).await?,
            services,
            ingresses: ingresses.unwrap_or_default(),
            http_routes,
            gateways,
            has_unread_routes,
        })
    }

    fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        match self.namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }

    /// Lists objects that only improve the draft. A kind that is not installed, or may not be listed, has none.
    async fn optional<K>(&self, api: Api<K>, params: &ListParams) -> Result<Vec<K>, kube::Error>
    where
        K: Clone + Debug + DeserializeOwned,
    {
        Ok(self.if_allowed(api, params).await?.unwrap_or_default())
    }

    /// `None` if the kind may not be listed.
    async fn if_allowed<K>(&self, api: Api<K>, params: &ListParams) -> Result<Option<Vec<K>>, kube::Error>
    where
        K: Clone + Debug + DeserializeOwned,
    {
        match api.list(params).await {
            Ok(list) => Ok(Some(list.items)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Some(Vec::new())),
            Err(kube::Error::Api(status)) if status.code == 403 => {
                eprintln!("warning: some objects of `{}` were not read: {}", self.context, status.message);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// A custom resource at version `v1`.
    fn custom_api(&self, group: &str, kind: &str, plural: &str, namespace: Option<&str>) -> Api<DynamicObject> {
        let resource = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, "v1", kind), plural);
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &resource),
            None => Api::all_with(self.client.clone(), &resource),
        }
    }

    async fn node_autoscaler(&self, nodes: &[Node]) -> Result<Option<&'static str>, kube::Error> {
        let is_from_karpenter = |node: &Node| KARPENTER_LABELS.iter().any(|label| node.labels().contains_key(*label));
        // In an idle standby cluster, Karpenter may have started no node yet.
        let node_pools = self.custom_api("karpenter.sh", "NodePool", "nodepools", None);
        if nodes.iter().any(is_from_karpenter) || !self.optional(node_pools, &ListParams::default()).await?.is_empty() {
            return Ok(Some("Karpenter"));
        }
        // On GKE and AKS the Cluster Autoscaler's pods are hidden, but it still publishes its status here.
        let config_maps = Api::<ConfigMap>::namespaced(self.client.clone(), "kube-system");
        let by_name = ListParams::default().fields("metadata.name=cluster-autoscaler-status");
        let status = self.optional(config_maps, &by_name).await?;
        Ok(if status.is_empty() { None } else { Some("the Cluster Autoscaler") })
    }
}
