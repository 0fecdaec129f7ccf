//! Tests `init --from-kube-context` against a real API server.

use super::User;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_e2e::{NO_KUBERNETES, skip};
use tidegate_harness::kubernetes::{ControlPlane, Rates, is_installed, workload_manifest};

const WEB: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: { name: web, namespace: default }
spec:
  replicas: 0
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web, version: one } }
    spec:
      containers:
        - name: app
          image: registry.invalid/web:1
          ports: [{ name: http, containerPort: 8080 }]
          readinessProbe: { httpGet: { path: /ready, port: http } }
---
apiVersion: v1
kind: Service
metadata: { name: front, namespace: default }
spec:
  type: LoadBalancer
  selector: { app: web }
  ports: [{ name: metrics, port: 9090 }, { name: http, port: 80, targetPort: 8080 }]
";

/// It leads to a second Service of the same pods, and its controller has no Service.
const INGRESS: &str = "\
apiVersion: v1
kind: Service
metadata: { name: inner, namespace: default }
spec: { selector: { app: web }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: web, namespace: default }
spec: { defaultBackend: { service: { name: inner, port: { number: 80 } } } }
";

fn node(name: &str, region: &str) -> String {
    let metadata = json!({ "name": name, "labels": { "topology.kubernetes.io/region": region } });
    let spec = json!({ "providerID": format!("gce://project/{region}-a/{name}") });
    let status = json!({ "allocatable": { "pods": "32" } });
    json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec, "status": status }).to_string()
}

#[tokio::test]
async fn init_reads_clusters_but_never_guesses_a_country() -> Result<()> {
    if !is_installed() {
        return skip(NO_KUBERNETES);
    }
    let (user, dir) = (User::new()?, tempfile::tempdir()?);
    let cluster = ControlPlane::start(dir.path(), Rates::Default).await?;
    let mut config: Value = serde_json::from_str(&std::fs::read_to_string(cluster.kubeconfig())?)?;
    let context = |name| json!({ "name": name, "context": config["contexts"][0]["context"] });
    config["contexts"] = json!([context("test"), context("arn:aws:eks:eu-west-2:1:cluster/London")]);
    user.write("kubeconfig", &config.to_string())?;
    let init = |flags: &str| format!("KUBECONFIG=kubeconfig tidegate init --yes --from-kube-context test {flags}");

    user.expect_error(&init("one --from-kube-context typo"), "cannot read kube context `typo`").await?;
    user.expect_error(&init("one"), "no Deployment with a Service").await?;
    cluster.apply(WEB).await?;
    user.expect_error(&init("one"), "pass --region").await?;
    for name in ["a", "b"] {
        cluster.kubectl_with_input(&["create", "-f", "-"], &node(name, "europe-west4")).await?;
    }
    user.expect_error(&init("one"), "pass --country gcp/europe-west4=CODE").await?;
    user.run(&init("one --country gcp/europe-west4=NL")).await?;
    let text = user.read("one/fleet.yaml")?;
    for expected in [
        "gcp/europe-west4: { jurisdiction: NL",
        "test: { region: gcp/europe-west4, podsMax: 64, reach: gateway }",
        "healthCheck: { http: { path: /ready } }",
        "web/default:\n      target: { namespace: default, deployment: web, service: front, port: 80 }",
    ] {
        ensure!(text.contains(expected), "{expected}:\n{text}");
    }

    cluster.apply(&WEB.replace("port: http }", "port: 9090 }").replace("replicas: 0", "replicas: 4")).await?;
    user.expect_error(&init("managed --country gcp/europe-west4=NL"), "pass --health-check PATH").await?;
    user.run(&init("managed --country gcp/europe-west4=NL --health-check tcp")).await?;
    let text = user.read("managed/fleet.yaml")?;
    ensure!(text.contains("port: 80 }") && text.contains("healthCheck: { tcp: {} }"), "{text}");
    ensure!(text.contains("minReplicas: 4 #"), "{text}");
    // A shell's proxy settings must not stop it.
    let proxy = "HTTPS_PROXY=http://127.0.0.1:1 NO_PROXY=127.0.0.0/8,localhost";
    user.run(&format!("{proxy} {}", init("proxied --country gcp/europe-west4=NL --health-check /"))).await?;

    cluster.apply(INGRESS).await?;
    user.expect_error(&init("guarded --country gcp/europe-west4=NL"), "pass --bypass-ingress").await?;

    cluster.apply(&workload_manifest("shop", "api", 80)).await?;
    cluster.kubectl_with_input(&["create", "-f", "-"], &node("c", "us-east1")).await?;
    user.expect_error(&init("two"), "default/web, shop/api").await?;
    user.expect_error(&init("two --workload shop/web"), "has no Deployment shop/web").await?;
    user.expect_error(&init("two --workload shop/api"), "several regions").await?;
    let two = "two --workload shop/api --from-kube-context arn:aws:eks:eu-west-2:1:cluster/London \
               --region gcp/europe-west4,aws/eu-west-2 --country gcp/europe-west4=NL,aws/eu-west-2=GB \
               --health-check /";
    user.run(&init(two)).await?;
    let text = user.read("two/fleet.yaml")?;
    ensure!(text.lines().count() <= 30 && text.contains("london: { region: aws/eu-west-2"), "{text}");
    user.run("tidegate config check two").await.map(drop)
}
