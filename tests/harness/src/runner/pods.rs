//! The steps of scenarios with Kubernetes clusters.

use super::ScenarioRunner;
use crate::kubernetes::Cluster;
use crate::scenarios::pods::PodStep;
use crate::server_api::ApiClient;
use crate::timeline::{Icon, Timeline};
use crate::wait::until_some;
use anyhow::{Context, Result};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

impl ScenarioRunner<'_> {
    pub(super) async fn pod_step(&self, step: &PodStep) -> Result<()> {
        match step {
            PodStep::Has { cluster: name, deployment, pods } => {
                let cluster = self.cluster(name)?;
                let _ = until_some("the pods", Duration::from_secs(90), || async {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    count_pods(cluster, deployment).await.ok().filter(|(all, ready)| all == ready && pods.contains(all))
                })
                .await;
                let (all, ready) = count_pods(cluster, deployment).await?;
                let held = pods.contains(&ready) && pods.contains(&all);
                let expected = if held { String::new() } else { format!(", {all} in all; expected {pods:?}") };
                self.check(&format!("cluster {name} has {ready} ready pods of `{deployment}`{expected}"), held);
            }
            PodStep::NeverScaled { cluster: name, deployment } => {
                let cluster = self.cluster(name)?;
                // Every change of the spec raises the generation, so this covers the whole run.
                let generation = cluster.api::<Deployment>().get(deployment).await?.metadata.generation;
                let held = generation == Some(1) && count_pods(cluster, deployment).await?.0 == 0;
                self.check_strictly(&format!("{name} never ran a pod of its Deployment `{deployment}`"), held);
            }
            PodStep::Kubectl(args) => {
                for cluster in &self.clusters {
                    let argv: Vec<&str> = ["-n", Cluster::NAMESPACE].into_iter().chain(args.split(' ')).collect();
                    let output = cluster.control_plane.kubectl(&argv).await?;
                    self.timeline.table_command(&cluster.kubectl_command(args));
                    self.timeline.block(if output.is_empty() { "No resources found." } else { &output });
                }
            }
        }
        Ok(())
    }

    fn cluster(&self, name: &str) -> Result<&Cluster> {
        self.clusters.iter().find(|cluster| cluster.name == name).with_context(|| format!("{name} is not running"))
    }
}

/// All pods of a Deployment, terminating ones included, and the ready ones among them.
async fn count_pods(cluster: &Cluster, deployment: &str) -> Result<(usize, usize)> {
    let pods = cluster.api::<Pod>().list(&ListParams::default().labels(&format!("app={deployment}"))).await?;
    let is_ready = |pod: &&Pod| {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        pod.metadata.deletion_timestamp.is_none() && conditions.any(|c| c.type_ == "Ready" && c.status == "True")
    };
    Ok((pods.items.len(), pods.iter().filter(is_ready).count()))
}

/// Prints each replica change that the server reports, and when the added pods become ready.
pub(crate) async fn follow_pods(server: &ApiClient, timeline: &Timeline) -> Infallible {
    let mut last = BTreeMap::new();
    loop {
        for workload in server.workloads().await.unwrap_or_default() {
            for pool in workload.clusters {
                let (name, now) = (format!("{} in {}", workload.name, pool.cluster), pool.replicas);
                let Some((before, was_ready)) = last.insert(name.clone(), (now, pool.ready)) else { continue };
                if before != now {
                    timeline.log(Icon::Moved, &format!("{name}: scaled from {before} to {now} pods"));
                }
                if was_ready < now && pool.ready >= now {
                    timeline.log(Icon::Seen, &format!("{name}: {now} pods are ready"));
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
