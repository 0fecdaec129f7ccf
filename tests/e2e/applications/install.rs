//! Counts the commands with which the manual installs Tidegate, and runs them as far as one machine can.

mod etcd_chart;
mod first_failover;
mod upgrade;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use tidegate_e2e::{Backend, NO_KUBERNETES, Process, program, skip, until};
use tidegate_harness::kubernetes::{ControlPlane, Rates, is_installed};
use tidegate_harness::paths::{tool, tools};
use tidegate_harness::ports::reserve;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const HELM_PAGE: &str = include_str!("../../../docs/how-to/helm.md");
const INSTALL_PAGE: &str = include_str!("../../../docs/how-to/install.md");
const TIMEOUT: Duration = Duration::from_secs(330);

/// The lines of the first shell block after a heading.
fn commands<'a>(page: &'a str, heading: &str) -> Result<Vec<&'a str>> {
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).context("no such heading")?;
    let (_, block) = section.split_once("```sh\n").context("no shell block")?;
    Ok(block.lines().take_while(|line| *line != "```").collect())
}

/// An empty home directory, and a shell that has only the programs and the tools.
struct User {
    home: TempDir,
}

impl User {
    fn new() -> Result<Self> {
        Ok(Self { home: tempfile::tempdir()? })
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.home.path().join(relative)
    }

    /// Runs a command that must succeed, and returns its standard output.
    async fn run(&self, line: &str) -> Result<String> {
        let built = program("tidegate")?.with_file_name("");
        let dirs = [self.path("bin"), built, tools().join("helm/bin"), tools().join("kubernetes/bin")];
        let path = std::env::join_paths(dirs.into_iter().chain(["/usr/bin", "/bin"].map(PathBuf::from)))?;
        let mut shell = tokio::process::Command::new("/bin/sh");
        shell.env_clear().env("PATH", path).env("HOME", self.home.path()).env("KUBECONFIG", self.path("kubeconfig"));
        // No cluster here has the AWS Load Balancer Controller.
        shell.env("TIDEGATE_SKIP_CHECKS", "load-balancer");
        shell.current_dir(self.home.path()).args(["-c", line]).kill_on_drop(true);
        let output = tokio::time::timeout(TIMEOUT, shell.output()).await.context(line.to_owned())??;
        let printed = String::from_utf8(output.stdout)?;
        ensure!(output.status.success(), "{line}: {printed}{}", String::from_utf8_lossy(&output.stderr));
        Ok(printed)
    }

    async fn expect_error(&self, line: &str, expected: &str) -> Result<()> {
        let error = self.run(line).await.err().with_context(|| format!("{line} succeeded"))?;
        ensure!(error.to_string().contains(expected), "{error}");
        Ok(())
    }

    /// Puts a shell script on the PATH in place of a program.
    fn stand_in(&self, name: &str, script: &str) -> Result<()> {
        let file = self.path("bin").join(name);
        fs::create_dir_all(self.path("bin"))?;
        fs::write(&file, format!("#!/bin/sh\n{script}\n"))?;
        Ok(fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?)
    }
}

fn object(api_version: &str, kind: &str, namespace: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({ "apiVersion": api_version, "kind": kind });
    object["metadata"] = json!({ "namespace": namespace, "name": name });
    object["spec"] = spec;
    object
}

/// A frontend and eleven backends, behind an ingress controller.
fn application() -> Value {
    let namespace = |name: &str| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    let mut items = vec![namespace("shop"), namespace("ingress")];
    let backends = (1..=11).map(|number| format!("backend-service-{number}"));
    for name in backends.chain(["frontend".to_owned()]) {
        let labels = json!({ "app": name });
        let probe = json!({ "httpGet": { "path": "/ready", "port": 8080 } });
        let container = json!({ "name": "app", "image": "registry.invalid/app:1", "readinessProbe": probe });
        let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": [container] } });
        let replicas = if name == "frontend" { 2 } else { 1 };
        let deployment = json!({ "replicas": replicas, "selector": { "matchLabels": labels }, "template": template });
        items.push(object("apps/v1", "Deployment", "shop", &name, deployment));
        let service = json!({ "selector": labels, "ports": [{ "port": 80, "targetPort": 8080 }] });
        items.push(object("v1", "Service", "shop", &name, service));
    }
    let backend = json!({ "service": { "name": "frontend", "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let rules = json!({ "rules": [{ "host": "shop.example", "http": { "paths": paths } }] });
    items.push(object("networking.k8s.io/v1", "Ingress", "shop", "shop", rules));
    let controller = json!({ "type": "LoadBalancer", "ports": [{ "name": "http", "port": 80 }] });
    items.push(object("v1", "Service", "ingress", "controller", controller));
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

/// A control plane with the application, and one Node object that Karpenter seems to have started.
async fn cluster(dir: &Path, provider_id: &str, region: &str) -> Result<ControlPlane> {
    let plane = ControlPlane::start(dir, Rates::Raised).await?;
    plane.apply(&application().to_string()).await?;
    let labels = json!({ "topology.kubernetes.io/region": region, "karpenter.sh/nodepool": "default" });
    let metadata = json!({ "name": "node", "labels": labels });
    let node =
        json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": { "providerID": provider_id } });
    plane.apply(&node.to_string()).await?;
    let status = json!({ "status": { "loadBalancer": { "ingress": [{ "hostname": "lb.invalid" }] } } }).to_string();
    for (namespace, name) in [("shop", "ingress/shop"), ("ingress", "service/controller")] {
        plane.kubectl(&["patch", name, "-n", namespace, "--subresource=status", "--type=merge", "-p", &status]).await?;
    }
    Ok(plane)
}

fn kubeconfig(planes: [(&str, &ControlPlane); 2]) -> Result<String> {
    let mut clusters = Vec::new();
    let mut users = Vec::new();
    let mut contexts = Vec::new();
    for (name, plane) in planes {
        let own: Value = serde_json::from_str(&fs::read_to_string(plane.kubeconfig())?)?;
        clusters.push(json!({ "name": name, "cluster": own["clusters"][0]["cluster"] }));
        users.push(json!({ "name": name, "user": own["users"][0]["user"] }));
        contexts.push(json!({ "name": name, "context": { "cluster": name, "user": name } }));
    }
    let config =
        json!({ "apiVersion": "v1", "kind": "Config", "clusters": clusters, "users": users, "contexts": contexts });
    Ok(config.to_string())
}

/// Checks that every Secret and ConfigMap that the releases' pods mount exists, with the keys that they name.
async fn check_mounts(plane: &ControlPlane, workloads: usize) -> Result<()> {
    let listed = plane.kubectl(&["get", "deployments,statefulsets", "-n", "tidegate", "-o", "json"]).await?;
    let listed: Value = serde_json::from_str(&listed)?;
    let items = listed["items"].as_array().context("no items")?;
    ensure!(items.len() == workloads, "{listed}");
    for volume in items.iter().filter_map(|item| item["spec"]["template"]["spec"]["volumes"].as_array()).flatten() {
        if let Some(name) = volume["configMap"]["name"].as_str() {
            plane.kubectl(&["get", "configmap", name, "-n", "tidegate"]).await?;
        }
        let Some(name) = volume["secret"]["secretName"].as_str() else { continue };
        let secret = plane.kubectl(&["get", "secret", name, "-n", "tidegate", "-o", "json"]).await?;
        let secret: Value = serde_json::from_str(&secret)?;
        for key in volume["secret"]["items"].as_array().into_iter().flatten().filter_map(|item| item["key"].as_str()) {
            ensure!(secret["data"][key].is_string(), "{name} lacks {key}");
        }
    }
    Ok(())
}

async fn check_missing_prerequisites(user: &User, on_eks: &str, on_gke: &str) -> Result<()> {
    user.expect_error(&format!("TIDEGATE_SKIP_CHECKS= {on_eks}"), "lacks the AWS Load Balancer Controller").await?;
    user.expect_error(on_gke, "no default StorageClass").await?;
    for context in ["eks", "gke"] {
        user.expect_error(&format!("kubectl --context {context} get namespace tidegate"), "NotFound").await?;
    }
    Ok(())
}

/// No pod runs here, so the hook is turned off. `first_failover` runs the commands that need a server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_take_eight_commands_and_no_edited_address() -> Result<()> {
    let commands = commands(HELM_PAGE, "Two clusters")?;
    ensure!(commands.len() <= 8, "{commands:?}");
    let [init, generate, without_server, with_server, ..] = commands[..] else { anyhow::bail!("{commands:?}") };
    if !is_installed() || !tools().join("helm/bin/helm").exists() {
        return skip(NO_KUBERNETES);
    }
    let user = User::new()?;
    let eks = cluster(&user.path("eks"), "aws:///eu-central-1a/i-1", "eu-central-1").await?;
    let gke = cluster(&user.path("gke"), "gce://shop/europe-west4-a/node", "europe-west4").await?;
    fs::write(user.path("kubeconfig"), kubeconfig([("eks", &eks), ("gke", &gke)])?)?;

    user.run(&format!("{init} --yes --country aws/eu-central-1=DE,gcp/europe-west4=NL")).await?;
    let fleet = fs::read_to_string(user.path("fleet/fleet.yaml"))?;
    ensure!(fleet.lines().count() <= 40 && !fleet.contains("127.0.0.1"), "{fleet}");
    ensure!(fleet.matches(", fixed: true }").count() == 11, "{fleet}");
    for expected in [
        "deployment: frontend, service: frontend",
        "domains: [shop.example]",
        "healthCheck: { http: { path: /ready } }",
        "nodeAutoscaling: true, gateway: { namespace: ingress, service: controller, port: 80 }",
    ] {
        ensure!(fleet.contains(expected), "{expected}:\n{fleet}");
    }

    user.run(&format!("{generate} --charts {ROOT}/deploy/helm")).await?;
    fs::write(user.path("tidegate-values/gke/tidegate-server.local.yaml"), "fleet: { apply: { enabled: false } }\n")?;
    user.expect_error(&with_server.replace(".sh gke", ".sh eks"), "so it is not the cluster gke").await?;
    fs::write(user.path("fleet/stricter.rego"), "")?;
    user.expect_error(with_server, "the new file stricter.rego").await?;
    fs::remove_file(user.path("fleet/stricter.rego"))?;
    check_missing_prerequisites(&user, without_server, with_server).await?;
    let annotations = json!({ "storageclass.kubernetes.io/is-default-class": "true" });
    let mut class = json!({ "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "none" });
    class["metadata"] = json!({ "name": "standard", "annotations": annotations });
    gke.apply(&class.to_string()).await?;
    user.run(with_server).await?;
    user.run(without_server).await?;
    // The label is from the AWS Load Balancer Controller's docs/deploy/pod_readiness_gate.md.
    let namespace = eks.kubectl(&["get", "namespace", "tidegate", "--show-labels"]).await?;
    ensure!(namespace.contains("elbv2.k8s.aws/pod-readiness-gate-inject=enabled"), "{namespace}");
    // An agent, a prober and edges in each, and the server in one.
    check_mounts(&gke, 4).await?;
    check_mounts(&eks, 3).await?;
    let agent = "--as=system:serviceaccount:tidegate:tidegate-agent";
    eks.kubectl(&["auth", "can-i", "patch", "deployments", "-n", "shop", agent]).await?;
    eks.kubectl(&["auth", "can-i", "watch", "services", "-n", "ingress", agent]).await?;

    user.run(without_server).await?;
    user.run(&format!("{generate} --charts {ROOT}/deploy/helm --secrets other")).await?;
    user.expect_error("sh other/eks.sh eks", "another cluster or installation").await
}

/// Runs a machine's script with its directories below `machines/HOST`.
const SSH: &str = r#"export MACHINE="$HOME/machines/$1"
mkdir -p "$MACHINE"
sed "s#/etc/tidegate#$MACHINE/etc#g; s#/var/lib/#$MACHINE/#g" | sh"#;

/// Returns the path of the program with this name.
type Locate = fn(&str) -> Result<PathBuf>;

/// Starts a shipped unit's command with the environment file that a script wrote. `locate` finds Tidegate's programs.
fn start_unit(machine: &Path, ip: Ipv4Addr, unit: &str, locate: Locate) -> Result<Process> {
    let root = machine.display();
    let text = fs::read_to_string(format!("{ROOT}/deploy/systemd/{unit}.service"))?.replace("\\\n", "");
    let text = text.replace("/etc/tidegate", &format!("{root}/etc")).replace("/var/lib/", &format!("{root}/"));
    let text = text.replace("127.0.0.1", &ip.to_string());
    let setting = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)).context(key.to_owned());
    fs::create_dir_all(machine.join(setting("StateDirectory=")?))?;
    let file = fs::read_to_string(setting("EnvironmentFile=")?.trim_start_matches('-'))?;
    let variables: BTreeMap<&str, &str> = file.lines().filter_map(|line| line.split_once('=')).collect();
    let mut command = setting("ExecStart=/usr/bin/")?.replace("$TIDEGATE_ETCD_FLAGS", "");
    for (name, value) in &variables {
        command = command.replace(&format!("${{{name}}}"), value).replace(&format!("${name}"), value);
    }
    if unit == "tidegate-edge-proxy" {
        command.push_str(&format!(" --admin {ip}:9901"));
    }
    let words: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
    let executable = if words[0] == "etcd" { tool("etcd").context("no etcd")? } else { locate(&words[0])? };
    let env: Vec<(String, String)> =
        variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    Process::start_with(&executable, &words[1..], &env, &machine.join(format!("{unit}.log")))
}

async fn until_served_by(edge: SocketAddr, backend: &str) -> Result<()> {
    let client = reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(5)).build()?;
    until(backend, TIMEOUT, || async {
        let answer = client.get(format!("http://{edge}/")).send().await?.text().await?;
        ensure!(answer == backend, "{answer}");
        Ok(())
    })
    .await
}

/// A generated installation with three servers.
struct ThreeMachines {
    /// The processes of each machine's units.
    machines: Vec<Vec<Process>>,
    backends: Vec<Backend>,
    /// The proxy on the first machine.
    edge: SocketAddr,
    user: User,
}

fn logs(machines: &[Vec<Process>]) -> String {
    machines.iter().flatten().map(Process::log_tail).collect::<Vec<_>>().join("\n")
}

/// Runs the manual's commands. The machines are loopback addresses. `ssh` and `systemctl` have stand-ins, and no
/// package is installed.
async fn install_three_servers(locate: Locate) -> Result<ThreeMachines> {
    let commands = commands(INSTALL_PAGE, "Three servers")?;
    ensure!(commands.len() <= 10, "{commands:?}");
    let user = User::new()?;
    user.stand_in("tidegate", &format!(r#"exec '{}' "$@""#, locate("tidegate")?.display()))?;
    user.stand_in("ssh", SSH)?;
    user.stand_in("systemctl", r#"shift 2; echo "$@" >> "$MACHINE/units""#)?;
    user.stand_in("id", "")?;
    user.stand_in("chown", "")?;
    // The units' ports are fixed, so the addresses are made from a number that no other test has.
    let port = reserve(Ipv4Addr::LOCALHOST.into())?.port();
    let [high, low] = port.to_be_bytes();
    let ip = |number: u8| Ipv4Addr::new(127, 100 + high, low, number);
    let edge = SocketAddr::from((ip(1), port));
    let mut backends = Vec::new();
    for number in 1..=3 {
        backends.push(Backend::start(&format!("backend {number}"), (ip(number), 8080).into()).await?);
    }

    let (check, steps) = commands.split_last().context("no commands")?;
    for step in steps.iter().filter(|step| !step.contains("apt install")) {
        let line = (1..=3).fold((*step).to_owned(), |line, n| line.replace(&format!("10.0.{n}.5"), &ip(n).to_string()));
        user.run(&line).await?;
        if line.starts_with("tidegate init") {
            let file = user.path("fleet/fleet.yaml");
            let on_loopback = format!("address: {}, port: {port}", edge.ip());
            let fleet = fs::read_to_string(&file)?.replace("address: 0.0.0.0, port: 80", &on_loopback);
            ensure!(fleet.contains(&on_loopback), "{fleet}");
            fs::write(file, fleet)?;
        }
    }
    let mut machines: Vec<Vec<Process>> = Vec::new();
    for number in 1..=3 {
        let dir = user.path(&format!("machines/{}", ip(number)));
        let units = fs::read_to_string(dir.join("units"))?;
        machines.push(
            units.split_whitespace().map(|unit| start_unit(&dir, ip(number), unit, locate)).collect::<Result<_>>()?,
        );
    }
    user.run(&check.replace("5min", "100s")).await.with_context(|| logs(&machines))?;
    until_served_by(edge, "backend 1").await.with_context(|| logs(&machines))?;
    Ok(ThreeMachines { machines, backends, edge, user })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_take_ten_commands_and_survive_a_machine() -> Result<()> {
    if tool("etcd").is_none() {
        return skip("no `etcd`: run `cargo xtask setup`");
    }
    let ThreeMachines { user, mut backends, mut machines, edge } = install_three_servers(program).await?;

    // The first machine is lost. Its last process is the proxy, which stays to show where traffic goes.
    let _proxy = machines[0].pop();
    drop(machines.remove(0));
    drop(backends.remove(0));
    until_served_by(edge, "backend 2").await.with_context(|| logs(&machines))?;
    // A write needs a leader and a quorum of etcd.
    until("the other servers take a command", TIMEOUT, || user.run("tidegate automation pause --reason test")).await?;
    Ok(())
}
