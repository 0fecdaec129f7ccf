//! Tests the charts in `deploy/helm` with the real Helm and API server. Where a kubelet can run, their pods run too.

#[cfg(feature = "slow")]
mod clouds;
pub(crate) mod hook;
pub(crate) mod pods;

use crate::kubernetes::fixture::{MANIFESTS, eventually};
use anyhow::{Context, Result, ensure};
use pods::RealFleet;
use serde_json::{Value, json};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tidegate_e2e::{NO_KUBERNETES, program, skip, skip_unsupported};
use tidegate_harness::kubernetes::{self, ControlPlane, Rates, real_node};
use tokio::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const CHARTS: [&str; 3] = ["tidegate-server", "tidegate-agent", "tidegate-edge"];
/// Its pods need a fleet with a zone, so it is rendered and validated, but not installed with the others.
const DNS_CHART: &str = "tidegate-dns";
/// The library chart, to which each of the others has a symbolic link.
const LIBRARY: &str = "tidegate-common";
const NAMESPACE: &str = "tidegate";
/// A server, an agent, two probers and an edge.
const PODS: usize = 5;
/// A placeholder for the node's address where no pod runs. RFC 5737 reserves it.
const NOWHERE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const ON_ETCD: &str =
    "--set replicas=3,externalIP=,etcd.endpoints={a.invalid:2379,b.invalid:2379},etcd.secretName=etcd";
const AUTOSCALED: &str = "--set autoscaling.enabled=true";

pub(crate) struct Helm {
    program: PathBuf,
    dir: PathBuf,
    kubeconfig: PathBuf,
}

impl Helm {
    /// `None` if Helm is not installed.
    fn find(dir: &Path) -> Result<Option<Self>> {
        let program = Path::new(ROOT).join("target/tools/helm/bin/helm");
        if !program.exists() {
            return skip("no `helm`: run `cargo xtask setup`").map(|()| None);
        }
        Ok(Some(Self { program, dir: dir.to_owned(), kubeconfig: dir.join("no-cluster") }))
    }

    /// Helm for the releases of a cluster. `None` if it is not installed.
    pub(crate) fn of(dir: &Path, plane: &ControlPlane) -> Result<Option<Self>> {
        Ok(Self::find(dir)?.map(|helm| Self { kubeconfig: plane.kubeconfig(), ..helm }))
    }

    /// Every Service gets `ip` as its external address, in place of a load balancer.
    fn write_values(&self, ip: Ipv4Addr) -> Result<()> {
        let (service, servers) = (json!({"type": "ClusterIP", "externalIPs": [ip]}), [format!("https://{ip}:8401")]);
        let probers = [("aws-1", 7001), ("azure-1", 7002)].map(|(name, port)| {
            let (gossip, secret) = (format!("{ip}:{port}"), format!("{name}-tls"));
            json!({"name": name, "gossip": gossip, "secretName": secret, "service": service})
        });
        let server =
            json!({"externalIP": ip, "service": service, "fleet": {"directories": {"policy": "tidegate-policy"}}});
        let witness = json!({"enabled": true, "service": service});
        let agent = json!({
            "cluster": "test", "servers": servers, "probers": probers,
            "namespaces": {"scaled": ["payroll", NAMESPACE], "observed": ["default"], "gateways": [NAMESPACE]},
            "volumes": {"enabled": true, "unmountFencing": true, "veleroNamespace": NAMESPACE, "witness": witness},
            "rehearsePods": true,
            "batch": {"namespaces": [NAMESPACE]},
            // The harness's API server publishes no endpoints for the Service `kubernetes`.
            "env": {"KUBERNETES_SERVICE_HOST": ip, "KUBERNETES_SERVICE_PORT": "6443"},
        });
        let edge = json!({
            "group": "edge", "servers": servers, "listeners": [{"name": "public", "port": 80}], "service": service,
            "replicas": 1, "shutdownDelaySeconds": 1, "extraSecrets": ["tidegate-edge-tls"],
        });
        let geography = json!({"volume": {"persistentVolumeClaim": {"claimName": "geoip"}}});
        let dns = json!({"name": "dns-aws", "servers": servers, "geography": geography});
        let charts = CHARTS.into_iter().chain([DNS_CHART]);
        for (chart, mut values) in charts.zip([server, agent, edge, dns]) {
            values["image"] = json!({"repository": "tidegate", "pullPolicy": "Never"});
            values["commonLabels"] = json!({"team": "platform"});
            values["extraVolumes"] = json!([{"name": "scratch", "emptyDir": {}}]);
            values["extraVolumeMounts"] = json!([{"name": "scratch", "mountPath": "/scratch"}]);
            values["topologySpreadConstraints"] =
                json!([{"maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "ScheduleAnyway"}]);
            fs::write(self.dir.join(format!("{chart}.json")), values.to_string())?;
        }
        Ok(())
    }

    /// Runs Helm with space-separated arguments.
    pub(crate) async fn run(&self, args: &str) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.env_clear().env("HOME", &self.dir).env("KUBECONFIG", &self.kubeconfig).env("HELM_NAMESPACE", NAMESPACE);
        let args = args.split_whitespace().map(|arg| arg.replace("CHARTS", &format!("{ROOT}/deploy/helm")));
        let output = command.args(args).current_dir(&self.dir).kill_on_drop(true).output().await?;
        let (out, errors) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        ensure!(output.status.success(), "{out}{errors}");
        Ok(out)
    }

    /// Runs `verb` on the release that is named after `chart`.
    async fn release(&self, verb: &str, chart: &str, more: &str) -> Result<String> {
        self.run(&format!("{verb} {chart} CHARTS/{chart} -f {chart}.json {more}")).await
    }
}

/// Runs kubectl with space-separated arguments, by default in the releases' namespace.
async fn kubectl(plane: &ControlPlane, args: &str) -> Result<String> {
    plane.kubectl(&["-n", NAMESPACE].into_iter().chain(args.split(' ')).collect::<Vec<_>>()).await
}

fn items(list: &str) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(serde_json::from_str::<Value>(list)?["items"].take())?)
}

/// The charts' objects of these kinds, in all namespaces.
async fn list(plane: &ControlPlane, kinds: &str) -> Result<Vec<Value>> {
    let releases = format!("--selector=app.kubernetes.io/instance in ({})", CHARTS.join(","));
    items(&plane.kubectl(&["get", kinds, "--all-namespaces", "--output=json", &releases]).await?)
}

#[tokio::test]
async fn charts_pass_lint_and_programs_accept_their_flags() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(helm) = Helm::find(dir.path())? else { return Ok(()) };
    helm.write_values(NOWHERE)?;
    let read = |chart: &str, file: &str| fs::read_to_string(format!("{ROOT}/deploy/helm/{chart}/{file}"));
    let mut rendered = helm.release("template", CHARTS[0], ON_ETCD).await?;
    let on_aws = "--set externalIP=server.invalid,service.type=LoadBalancer,service.internal=aws";
    rendered += &helm.release("template", CHARTS[0], &format!("{on_aws},serviceMonitor.enabled=true")).await?;
    for expected in ["--advertise=server.invalid:8402", "enable-tcp-udp-listener", r#""serverName":"server.invalid""#] {
        ensure!(rendered.contains(expected), "no {expected} in {rendered}");
    }
    for chart in CHARTS.into_iter().chain([DNS_CHART]) {
        helm.run(&format!("lint --strict CHARTS/{chart} -f {chart}.json --set serviceMonitor.enabled=true")).await?;
        rendered += &helm.release("template", chart, "--set tls.roles={server=spiffe://corp.example/server}").await?;
        let link = fs::read_link(format!("{ROOT}/deploy/helm/{chart}/charts/{LIBRARY}"));
        ensure!(link.is_ok_and(|to| to.ends_with(LIBRARY)), "{chart}/charts must link to {LIBRARY}, not copy it");
        let versions = format!("\nversion: {0}\nappVersion: {0}\n", env!("CARGO_PKG_VERSION"));
        ensure!(read(chart, "Chart.yaml")?.contains(&versions), "{chart}/Chart.yaml must have{versions}");
        let dependency = format!("- name: {LIBRARY}\n    version: {}\n", env!("CARGO_PKG_VERSION"));
        ensure!(read(chart, "Chart.yaml")?.contains(&dependency), "{chart}/Chart.yaml must have\n{dependency}");
    }
    let version = format!("\nversion: {}\n", env!("CARGO_PKG_VERSION"));
    ensure!(read(LIBRARY, "Chart.yaml")?.contains(&version), "{LIBRARY}/Chart.yaml must have{version}");
    let rendered = rendered.replace("$(POD_IP)", &NOWHERE.to_string()).replace("$(POD_NAME)", "pod-0");
    let containers: Vec<&str> = rendered.split("command: [/usr/bin/").skip(1).collect();
    // The others are the servers on etcd and on AWS, and the DNS server.
    ensure!(containers.len() == PODS + 3, "{rendered}");
    for container in containers {
        let (name, rest) = container.split_once(']').context("no command")?;
        let lines = rest.lines().map(str::trim).take_while(|line| *line != "ports:");
        let args = lines.filter_map(|line| line.strip_prefix("- ")).map(|arg| arg.trim_matches('"'));
        // The programs parse every flag before --help, and then exit without opening anything.
        let output = Command::new(program(name)?).args(args).arg("--help").output().await?;
        ensure!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test]
async fn scheduled_drill_runs_a_command_that_the_cli_accepts() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(helm) = Helm::find(dir.path())? else { return Ok(()) };
    helm.write_values(NOWHERE)?;
    let drill = r#"{"schedule":"@weekly","location":"aws","for":"10m","databases":true}"#;
    let values = format!("--set-json drills.schedules.aws={drill} --show-only templates/drills.yaml");
    let error = helm.release("template", CHARTS[0], &values).await.err().context("no token is needed")?;
    ensure!(error.to_string().contains("set drills.tokenSecretName"), "{error}");

    let rendered =
        helm.release("template", CHARTS[0], &format!("{values} --set drills.tokenSecretName=drills")).await?;
    ensure!(rendered.contains("--databases") && !rendered.contains("tls.key"), "{rendered}");
    let (_, rest) = rendered.split_once("command: [/usr/bin/tidegate]").context("no command")?;
    let lines = rest.lines().map(str::trim).take_while(|line| *line != "resources:");
    let args = lines.filter_map(|line| line.strip_prefix("- ")).map(|arg| arg.trim_matches('"'));
    let output = Command::new(program("tidegate")?).args(args).arg("--help").output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test]
async fn services_on_gke_have_one_protocol_each() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(helm) = Helm::find(dir.path())? else { return Ok(()) };
    helm.write_values(NOWHERE)?;
    let server = "--set service.type=LoadBalancer,service.internal=gcp,gossipService.address=gossip.invalid";
    let agent = "--set probers[0].service.type=LoadBalancer,probers[0].service.internal=gcp";
    let mut rendered = helm.release("template", CHARTS[0], server).await?;
    ensure!(rendered.contains("--advertise=gossip.invalid:8402"), "{rendered}");
    rendered += &helm.release("template", CHARTS[1], agent).await?;
    let internal: Vec<&str> = rendered.split("\n---").filter(|object| object.contains("networking.gke.io")).collect();
    ensure!(internal.len() == 3, "{rendered}");
    for service in internal {
        ensure!(service.contains("protocol: UDP") != service.contains("protocol: TCP"), "{service}");
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test]
async fn hook_is_opt_in_and_runs_a_command_that_the_cli_accepts() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(helm) = Helm::find(dir.path())? else { return Ok(()) };
    helm.write_values(NOWHERE)?;
    for values in ["", "--set fleet.files.a=text,fleet.apply.enabled=false"] {
        ensure!(!helm.release("template", CHARTS[0], values).await?.contains("helm.sh/hook"), "{values}");
    }
    let apply =
        r#"{"enabled":true,"acceptGap":true,"acceptRefusals":true,"atOnce":true,"skipProbes":true,"yesRemove":true}"#;
    let approval = "--set fleet.apply.approveWidening=0123456789ab-0123456789ab-7";
    let rendered = helm.release("template", CHARTS[0], &format!("--set-json fleet.apply={apply} {approval}")).await?;
    let (_, job) = rendered.split_once("command: [/usr/bin/tidegate]").context("no command")?;
    ensure!(job.contains("--skip-probes") && !job.contains("tls.key"), "{job}");
    let lines = job.lines().map(str::trim).take_while(|line| *line != "resources:");
    let args = lines.filter_map(|line| line.strip_prefix("- ")).map(|arg| arg.trim_matches('"'));
    let output = Command::new(program("tidegate")?).args(args).arg("--help").output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[tokio::test]
async fn bad_values_are_refused_with_their_cause() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(helm) = Helm::find(dir.path())? else { return Ok(()) };
    helm.write_values(NOWHERE)?;
    let [server, agent, edge] = CHARTS;
    for (chart, values, cause) in [
        (server, "image.repository=", "set image.repository"),
        (server, "replica=3", "'replica' not allowed"),
        (server, "replicas=3", "need a shared store"),
        (server, "replicas=3,etcd.endpoints={a:1}", "cannot share externalIP"),
        (server, "etcd.endpoints={a:1}", "set etcd.secretName"),
        (server, "externalIP=server.example:8401", "/externalIP"),
        (server, "service.type=LoadBalancer,service.internal=gcp", "set gossipService.address"),
        (server, "fleet.configMap=", "set fleet.files"),
        (server, "service.internal=aws", "needs type: LoadBalancer"),
        (server, "fleet.files.policy/a=text", "in both fleet.files and fleet.directories"),
        (server, "fleet.apply.approveWidening=all", "/fleet/apply/approveWidening"),
        (server, "externalIP=10.9.1.500", "/externalIP"),
        (server, "image.repository=registry.invalid:5000/tidegate:1", "move the tag"),
        (edge, "enabled=true,fullnameOverride=a.b", "cannot be named a.b"),
        (agent, "cluster=", "set cluster"),
        (agent, "servers={http://a:1}", "/servers/0"),
        (agent, "probers[0].gossip=prober.example", "/probers/0/gossip"),
        (agent, "proberService.shared=true", "aws-1 shares proberService"),
        (agent, "proberService.internal=aws", "set proberService.shared"),
        (edge, "autoscaling.enabled=true,autoscaling.minReplicas=11", "above maxReplicas"),
        (agent, "probers[1].name=aws-1", "aws-1 repeats a name"),
        (agent, "namespaces.observed={payroll}", "both scaled and observed"),
        (agent, "volumes.enabled=false,volumes.witness.enabled=false", "unmountFencing needs the permissions"),
        (DNS_CHART, "name=", "set name"),
        (DNS_CHART, "service.public=gcp", "set service.loadBalancerIP"),
        (DNS_CHART, "service.public=aws,service.loadBalancerIP=192.0.2.1", "AWS ignores loadBalancerIP"),
        (DNS_CHART, "service.public=aws,service.internal=aws", "both internal and public"),
        (edge, "service.public=azure", "needs type: LoadBalancer"),
        (edge, "servers=null", "set servers"),
        (edge, "listeners=null", "set listeners"),
        (edge, "listeners[1].name=other,listeners[1].port=8080", "8080 is already in use"),
    ] {
        let error = helm.release("template", chart, &format!("--set {values}")).await.err();
        ensure!(error.as_ref().is_some_and(|error| error.to_string().contains(cause)), "{values}: {error:?}");
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn charts_install_upgrade_and_uninstall() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(mut helm) = Helm::find(dir.path())? else { return Ok(()) };
    if !kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    if let Some(reason) = real_node::unsupported() {
        skip_unsupported(&format!("the charts' pods are not run: {reason}"))?;
        let plane = ControlPlane::start(&dir.path().join("cluster"), Rates::Raised).await?;
        return life_cycle(&mut helm, &plane, None).await;
    }
    let fleet = RealFleet::start(dir.path()).await?;
    life_cycle(&mut helm, &fleet.cluster.control_plane, Some(&fleet)).await
}

async fn life_cycle(helm: &mut Helm, plane: &ControlPlane, fleet: Option<&RealFleet>) -> Result<()> {
    helm.kubeconfig = plane.kubeconfig();
    helm.write_values(fleet.map_or(NOWHERE, |fleet| fleet.cluster.node_ip))?;
    let labels = "{pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/warn: restricted}";
    let namespace = |metadata: &str| format!("---\napiVersion: v1\nkind: Namespace\nmetadata: {{{metadata}}}\n");
    plane.apply(&(namespace(&format!("name: {NAMESPACE}, labels: {labels}")) + &namespace("name: payroll"))).await?;
    let on_etcd = helm.release("template", CHARTS[0], ON_ETCD).await?;
    let dns = helm.release("template", DNS_CHART, AUTOSCALED).await?;
    let edge = helm.release("template", CHARTS[2], AUTOSCALED).await?;
    ensure!(edge.contains("kind: HorizontalPodAutoscaler") && !edge.contains(" replicas:"), "{edge}");
    for objects in [on_etcd, dns, edge] {
        plane.kubectl_with_input(&["create", "--dry-run=server", "--warnings-as-errors", "-f", "-"], &objects).await?;
    }
    if let Some(fleet) = fleet {
        fleet.create_prerequisites().await?;
    }

    for chart in CHARTS {
        helm.release("install", chart, "").await?;
    }
    // Pod Security refuses pods, not the objects that create them.
    eventually(async || {
        let pods = list(plane, "pods").await?;
        let is_read_only =
            |pod: &&Value| pod["spec"]["containers"][0]["securityContext"]["readOnlyRootFilesystem"] == true;
        ensure!(pods.iter().filter(is_read_only).count() == PODS, "{}", kubectl(plane, "get events").await?);
        Ok(())
    })
    .await?;
    for pod in list(plane, "pods").await? {
        ensure!(pod["metadata"]["labels"]["team"] == "platform", "{pod}");
        let spread = &pod["spec"]["topologySpreadConstraints"][0];
        ensure!(spread["topologyKey"] == "rack" && spread["labelSelector"].is_object(), "{spread}");
        ensure!(pod["spec"]["containers"][0]["volumeMounts"].to_string().contains("/scratch"), "{pod}");
    }
    check_agent_permissions(plane).await?;
    if let Some(fleet) = fleet {
        fleet.check_installed().await?;
    }

    for chart in CHARTS {
        helm.release("upgrade", chart, "--set logFormat=text").await?;
    }
    let workloads = list(plane, "deployments,statefulsets").await?;
    let upgraded = workloads.iter().filter(|workload| workload["spec"].to_string().contains("--log-format=text"));
    ensure!(upgraded.count() == PODS, "{workloads:?}");
    if let Some(fleet) = fleet {
        fleet.check_upgraded().await?;
    }

    helm.run(&format!("uninstall {}", CHARTS.join(" "))).await?;
    let kinds = "all,pvc,pdb,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings,flowschemas,\
        validatingadmissionpolicies,validatingadmissionpolicybindings";
    eventually(async || {
        let left: Vec<Value> = list(plane, kinds).await?.iter().map(|object| object["kind"].clone()).collect();
        ensure!(left == ["PersistentVolumeClaim"], "{left:?}");
        Ok(())
    })
    .await
}

/// The other tests run the agent with the plain manifests, so the chart must grant exactly the same.
async fn check_agent_permissions(plane: &ControlPlane) -> Result<()> {
    let files = ["rbac", "workload-role", "gateway-role", "admission-policy", "flow-schema"];
    let files = files.into_iter().chain(["volumes-rbac", "volume-role", "volumes-policy"]);
    let files = files.chain(["rehearsal-policy", "rehearsal-role", "fence-policy", "fence-rbac", "fence-role"]);
    let files = files.chain(["batch-policy", "batch-role"]);
    let documents = files.map(|file| fs::read_to_string(format!("{MANIFESTS}/{file}.yaml")));
    let plain = documents.collect::<Result<Vec<_>, _>>()?.join("---\n").replace("  namespace: velero\n", "");
    let rename = |text: &str| {
        let role = |text: String, role| text.replace(&format!("tidegate-{role}"), &format!("cluster-agent-{role}"));
        let text = ["workloads", "gateway", "volumes", "velero", "fence"].into_iter().fold(text.to_owned(), role);
        text.replace("tidegate-cluster-agent", "cluster-agent").replace("cluster-agent", "tidegate-agent")
    };
    let run = async |verb: &[&str], input: &str| {
        plane.kubectl_with_input(&[verb, &["-n", NAMESPACE, "--output=json", "-f", "-"]].concat(), input).await
    };
    // The dry run fills in defaults.
    let expected = items(&rename(&run(&["apply", "--dry-run=server"], &plain).await?))?;
    let installed = items(&run(&["get"], &rename(&plain)).await?)?;
    ensure!(expected.len() == installed.len() && !expected.is_empty());
    for (expected, installed) in expected.iter().zip(&installed) {
        for field in ["kind", "rules", "roleRef", "subjects", "spec"] {
            ensure!(expected[field] == installed[field], "{} differs from {}", installed[field], expected[field]);
        }
    }
    for (request, is_allowed) in [
        ("patch deployments -n payroll", true),
        ("watch deployments -n default", true),
        ("patch deployments -n default", false),
        ("watch jobs -n payroll", false),
        ("get secrets", false),
    ] {
        let query = format!("auth can-i {request} --as=system:serviceaccount:{NAMESPACE}:tidegate-agent");
        ensure!(kubectl(plane, &query).await.is_ok() == is_allowed, "{request}");
    }
    Ok(())
}
