//! The Kubernetes harness itself, against a real control plane.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_e2e::{NO_KUBERNETES, skip, skip_unsupported, until};
use tidegate_harness::kubernetes::{self, ControlPlane, FakeGateway, FakeNodes, NodeOptions, Rates};

async fn wait_for_status(url: &str, status: u16) -> Result<()> {
    let http = reqwest::Client::builder().no_proxy().build()?;
    until(&format!("{url} answers {status}"), Duration::from_secs(120), || async {
        let response = http.get(url).header("x-residency-class", "eu").send().await?;
        ensure!(response.status() == status, "it answers {}", response.status());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fake_gateway_follows_fake_pods_across_an_api_server_restart() -> Result<()> {
    if !kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    let dir = tempfile::tempdir()?;
    let mut cluster = ControlPlane::start(dir.path(), Rates::Raised).await?;
    let http_port = nix::unistd::geteuid().is_root().then_some(8080);
    let nodes = FakeNodes::start(&cluster, NodeOptions { http_port, ..NodeOptions::default() }).await?;
    cluster.apply(&kubernetes::workload_manifest("shop", "web", 8080)).await?;
    let gateway = FakeGateway::start(&cluster, "shop", "web").await?;
    let url = format!("http://{}/", gateway.address());
    wait_for_status(&url, 503).await.context("without pods")?;

    cluster.kubectl(&["-n", "shop", "scale", "deployment/web", "--replicas=2"]).await?;
    wait_for_status(&url, 200).await.context("with two pods")?;
    ensure!(gateway.requests_by_class()["eu"] >= 2);
    if http_port.is_some() {
        let addresses = cluster.kubectl(&["-n", "shop", "get", "pods", "-o=jsonpath={.items[*].status.podIP}"]).await?;
        let address = addresses.split_whitespace().next().unwrap_or_default();
        wait_for_status(&format!("http://{address}:8080/"), 200).await.context("asking a pod")?;
    } else {
        skip_unsupported("fake pods answer HTTP only as root")?;
    }

    cluster.kubectl(&["-n", "kube-node-lease", "wait", "--for=create", "lease/fake-0", "--timeout=120s"]).await?;

    let account = cluster.service_account_kubeconfig("shop", "default").await?;
    let refused = cluster.kubectl(&["get", "pods", "--kubeconfig", &account.to_string_lossy()]).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("system:serviceaccount:shop:default")));

    cluster.restart_api_server().await?;
    // One write only: after a restart, the controllers see writes to different kinds of object in any order.
    cluster.kubectl(&["-n", "shop", "scale", "deployment/web", "--replicas=0"]).await?;
    wait_for_status(&url, 503).await.context("after the restart")?;
    nodes.break_image("registry.invalid/web:2");
    let reason = "--for=jsonpath={.status.containerStatuses[0].state.waiting.reason}=ErrImagePull";
    cluster.kubectl(&["-n", "shop", "run", "broken", "--image=registry.invalid/web:2"]).await?;
    cluster.kubectl(&["-n", "shop", "wait", "pod/broken", reason, "--timeout=120s"]).await?;
    Ok(())
}
