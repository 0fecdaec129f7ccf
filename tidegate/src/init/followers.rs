//! Chooses the workloads of a namespace that follow the first one, with their sizes and scalers.
//!
//! Followers keep their present ratios. A Deployment with one replica and no autoscaler gets `fixed: true`, because a
//! second pod may be unsafe. StatefulSets, workloads with a volume claim, and the usual images and ports of databases
//! and brokers are marked as holding data.

use super::survey::Survey;
use super::template::{Follower, FollowerSize, Target};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{PodSpec, Service};
use kube::ResourceExt;
use std::collections::BTreeSet;
use std::path::Path;
use tidegate_domain::Scaler;

/// The ports of ZooKeeper, MySQL, NATS, PostgreSQL, AMQP, Redis, Cassandra, Kafka, Elasticsearch, Memcached, MongoDB and
/// SQL Server.
const DATA_PORTS: [i32; 12] = [2181, 3306, 4222, 5432, 5672, 6379, 9042, 9092, 9200, 11211, 27017, 1433];
/// Images of databases and brokers, which are recognised even if the pod declares no port.
const DATA_IMAGES: &[&str] = &[
    "activemq",
    "cassandra",
    "clickhouse-server",
    "couchdb",
    "cp-kafka",
    "eclipse-mosquitto",
    "elasticsearch",
    "etcd",
    "kafka",
    "mariadb",
    "memcached",
    "minio",
    "mongo",
    "mongodb",
    "mysql",
    "nats",
    "opensearch",
    "postgres",
    "postgresql",
    "pulsar",
    "rabbitmq",
    "redis",
    "redpanda",
    "valkey",
    "zookeeper",
];

fn find<'a>(survey: &'a Survey, namespace: &str, name: &str) -> Option<&'a Deployment> {
    let mut deployments = survey.deployments.iter();
    deployments.find(|found| found.namespace().as_deref() == Some(namespace) && found.name_any() == name)
}

pub(super) fn replicas(deployment: &Deployment) -> u32 {
    deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1).unsigned_abs()
}

/// The other workloads of the target's namespace that it may call. Each one that is left out gets a warning.
pub(super) fn followers(surveys: &[Survey], target: &Target) -> Vec<Follower> {
    let namespace = &target.namespace;
    let all = surveys.iter().flat_map(|survey| &survey.deployments);
    let in_namespace = all.filter(|deployment| deployment.namespace().as_ref() == Some(namespace));
    let mut names: BTreeSet<String> = in_namespace.map(ResourceExt::name_any).collect();
    names.remove(&target.deployment);
    let mut followers = Vec::new();
    for name in names {
        match size(surveys, target, &name) {
            Ok(size) => followers.push(Follower { name, size }),
            Err(reason) => eprintln!("warning: {namespace}/{name} does not follow {}: {reason}", target.deployment),
        }
    }
    let sets = surveys.iter().flat_map(|survey| &survey.stateful_sets);
    let sets = sets.filter(|set| set.namespace().as_ref() == Some(namespace));
    let running = sets.filter(|set| set.spec.as_ref().and_then(|spec| spec.replicas) != Some(0));
    for name in running.map(ResourceExt::name_any).collect::<BTreeSet<String>>() {
        followers.push(Follower { name, size: FollowerSize::LocalData { is_stateful_set: true } });
    }
    followers
}

/// Explains what was assumed about the followers, and how to change it.
pub(super) fn warn_of_assumptions(followers: &[Follower], target: &Target, is_scaled: bool) {
    let mut with_data = Vec::new();
    let mut fixed = Vec::new();
    for follower in followers {
        match follower.size {
            FollowerSize::LocalData { .. } => with_data.push(follower.name.as_str()),
            FollowerSize::Fixed => fixed.push(follower.name.as_str()),
            FollowerSize::Scaled { .. } => {}
        }
    }
    if !with_data.is_empty() {
        eprintln!(
            "warning: each cluster seems to have its own data in {}, so only one cluster at a time serves {}, starting with \
             the first. A failover or drain leaves that data behind. If it is disposable, write `data: cache`",
            with_data.join(", "),
            target.deployment
        );
    }
    if is_scaled && !fixed.is_empty() {
        eprintln!(
            "warning: more pods may be unsafe for {}; remove `fixed` from each that may be scaled",
            fixed.join(", ")
        );
    }
    if followers.len() > with_data.len() {
        eprintln!("warning: review `followers`, and write `data: local` for any other that keeps data in its pods");
    }
}

/// How a Deployment follows the target, or the reason why it does not.
fn size(surveys: &[Survey], target: &Target, name: &str) -> Result<FollowerSize, String> {
    let copies: Vec<&Deployment> = surveys.iter().filter_map(|survey| find(survey, &target.namespace, name)).collect();
    let most_replicas = copies.iter().map(|deployment| replicas(deployment)).max().unwrap_or(0);
    if most_replicas == 0 {
        return Err("it has no replicas in any cluster".to_owned());
    }
    let mut pods = copies.iter().filter_map(|deployment| deployment.spec.as_ref()?.template.spec.as_ref());
    if pods.any(keeps_data) {
        return Ok(FollowerSize::LocalData { is_stateful_set: false });
    }
    for survey in surveys {
        let Some(deployment) = find(survey, &target.namespace, name) else {
            return Err(format!("`{}` lacks it; deploy it there and add it to `followers`", survey.context));
        };
        if !survey.services.iter().any(|service| selects(service, deployment)) {
            return Err("no Service selects it, so it is a worker or a client; see `safeToRunTwice`".to_owned());
        }
    }
    let scaler = scaler(surveys, &target.namespace, name);
    let is_single = most_replicas == 1 && scaler == Scaler::Tidegate;
    if is_single || copies.iter().any(|deployment| resists_scaling(deployment)) {
        return Ok(FollowerSize::Fixed);
    }
    Ok(FollowerSize::Scaled { ratio: ratio(surveys, target, name), scaler })
}

/// Whether an operator controls the Deployment, or its strategy avoids running old and new pods together.
fn resists_scaling(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.as_ref().and_then(|spec| spec.strategy.as_ref()?.type_.as_deref());
    strategy == Some("Recreate") || deployment.owner_references().iter().any(|owner| owner.controller == Some(true))
}

/// Whether the pod has a volume claim, the image or port of a database or broker, or a volume where those keep their files.
fn keeps_data(pod: &PodSpec) -> bool {
    let mut ports = pod.containers.iter().flat_map(|container| container.ports.iter().flatten());
    let mounts = pod.containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
    let mut writable = mounts.filter(|mount| mount.read_only != Some(true));
    let images = pod.containers.iter().filter_map(|container| container.image.as_deref());
    let mut names = images.filter_map(|image| image.rsplit('/').next()?.split([':', '@']).next());
    pod.volumes.iter().flatten().any(|volume| volume.persistent_volume_claim.is_some())
        || names.any(|name| DATA_IMAGES.contains(&name))
        || ports.any(|port| DATA_PORTS.contains(&port.container_port))
        || writable.any(|mount| ["/data", "/var/lib"].iter().any(|dir| Path::new(&mount.mount_path).starts_with(dir)))
}

/// Whether the Service sends requests to the Deployment's pods.
pub(super) fn selects(service: &Service, deployment: &Deployment) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let labels = deployment.spec.as_ref().and_then(|spec| spec.template.metadata.as_ref()?.labels.as_ref());
    let Some((selector, labels)) = selector.zip(labels) else { return false };
    let matches = !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value));
    matches && service.metadata.namespace == deployment.metadata.namespace
}

/// Thousandths of a pod for each pod of the target. It is the lowest of the clusters, rounded down, so that today's
/// pods are enough in each of them.
fn ratio(surveys: &[Survey], target: &Target, name: &str) -> u64 {
    let in_cluster = |survey: &Survey| {
        let own = u64::from(replicas(find(survey, &target.namespace, name)?));
        let first = u64::from(replicas(find(survey, &target.namespace, &target.deployment)?));
        if own == 0 || first == 0 { None } else { Some((own * Follower::ONE / first).max(1)) }
    };
    surveys.iter().filter_map(in_cluster).min().unwrap_or(Follower::ONE)
}

/// The scaler with which Tidegate does not work against an autoscaler. If the clusters differ, none fits all of them.
pub(super) fn scaler(surveys: &[Survey], namespace: &str, name: &str) -> Scaler {
    let in_cluster = |survey: &Survey| {
        let autoscaler = survey.autoscalers.iter().find(|autoscaler| {
            let target = autoscaler.spec.as_ref().map(|spec| &spec.scale_target_ref);
            let is_target = target.is_some_and(|target| target.kind == "Deployment" && target.name == name);
            is_target && autoscaler.namespace().as_deref() == Some(namespace)
        });
        match autoscaler {
            Some(found) if found.owner_references().iter().any(|owner| owner.kind == "ScaledObject") => Scaler::Keda,
            Some(_) => Scaler::Hpa,
            None => Scaler::Tidegate,
        }
    };
    let scalers: Vec<Scaler> = surveys.iter().map(in_cluster).collect();
    match scalers.split_first() {
        Some((first, rest)) if rest.iter().all(|other| other == first) => *first,
        _ => {
            eprintln!(
                "warning: {namespace}/{name} has other autoscalers in some clusters, so Tidegate cannot scale it"
            );
            Scaler::Nobody
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn deployment(name: &str, replicas: u32) -> Value {
        let template = json!({ "metadata": { "labels": { "served": "yes" } }, "spec": { "containers": [] } });
        let spec = json!({ "replicas": replicas, "selector": {}, "template": template });
        json!({ "metadata": { "name": name, "namespace": "shop" }, "spec": spec })
    }

    #[test]
    fn only_deployments_that_already_run_several_pods_are_scaled() {
        let mut stored = deployment("stored", 1);
        let volumes = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }]);
        stored["spec"]["template"]["spec"]["volumes"] = volumes;
        let mut owned = deployment("owned", 2);
        let owner = json!({ "apiVersion": "a/v1", "kind": "Redis", "name": "r", "uid": "1", "controller": true });
        owned["metadata"]["ownerReferences"] = json!([owner]);
        let mut single = deployment("single", 2);
        single["spec"]["strategy"] = json!({ "type": "Recreate" });
        let mut redis = deployment("redis", 1);
        redis["spec"]["template"]["spec"]["containers"] =
            json!([{ "name": "r", "ports": [{ "containerPort": 6379 }] }]);
        let mut cache = deployment("cache", 1);
        cache["spec"]["template"]["spec"]["containers"] = json!([{ "name": "c", "image": "example:5000/redis:7" }]);
        let mut client = deployment("client", 1);
        client["spec"]["template"]["metadata"]["labels"] = json!({ "served": "no" });
        let services = json!([{ "metadata": { "namespace": "shop" }, "spec": { "selector": { "served": "yes" } } }]);
        let spec = json!({ "maxReplicas": 9, "scaleTargetRef": { "kind": "Deployment", "name": "cart" } });
        let autoscalers = json!([{ "metadata": { "namespace": "shop" }, "spec": spec }]);
        let cluster = |web: u32, only_here: &str| {
            let plain = [("web", web), ("cart", 2), ("ads", 6), ("idle", 0), ("lone", 1), (only_here, 1)];
            let mut all = plain.map(|(name, replicas)| deployment(name, replicas)).to_vec();
            all.extend([stored.clone(), owned.clone(), single.clone(), redis.clone(), cache.clone(), client.clone()]);
            Survey {
                deployments: serde_json::from_value(all.into()).unwrap(),
                autoscalers: serde_json::from_value(autoscalers.clone()).unwrap(),
                services: serde_json::from_value(services.clone()).unwrap(),
                ..Survey::default()
            }
        };
        let target = Target { namespace: "shop".into(), deployment: "web".into(), service: "web".into(), port: None };
        let data = FollowerSize::LocalData { is_stateful_set: false };
        let expected = [
            ("ads", FollowerSize::Scaled { ratio: 2_000, scaler: Scaler::Tidegate }),
            ("cache", data),
            ("cart", FollowerSize::Scaled { ratio: 666, scaler: Scaler::Hpa }),
            ("lone", FollowerSize::Fixed),
            ("owned", FollowerSize::Fixed),
            ("redis", data),
            ("single", FollowerSize::Fixed),
            ("stored", data),
        ];
        let expected = expected.map(|(name, size)| Follower { name: name.to_owned(), size });
        assert_eq!(followers(&[cluster(1, "left"), cluster(3, "right")], &target), expected);
    }
}
