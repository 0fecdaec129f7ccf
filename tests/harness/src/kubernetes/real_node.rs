//! A real kubelet with containerd, isolated from the machine by namespaces and a cgroup subtree.

use super::control_plane::SERVICES;
use super::{ControlPlane, Host, Rates, program};
use crate::ledger::{Slot, home};
use crate::network::{Interconnect, Network, add_node_site, namespace};
use crate::paths::{on_path, tools};
use crate::process::{Process, ProcessSpec};
use crate::wait::until_some;
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use nix::sys::resource::{Resource, getrlimit};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The image that every node has. It holds busybox, and its default command makes it the pause image too.
pub const IMAGE: &str = "registry.invalid/busybox:1";
const SCRIPT: &str = include_str!("real_node.sh");
const UNSHARE: [&str; 9] =
    ["unshare", "--mount", "--pid", "--cgroup", "--uts", "--ipc", "--fork", "--kill-child", "--mount-proc"];

/// The network of a node's pods.
#[derive(Debug)]
pub(crate) struct PodNetwork {
    /// Last octets in the run's network.
    pub addresses: RangeInclusive<u8>,
    /// Without one, pods resolve no name.
    pub resolver: Option<Ipv4Addr>,
}

/// A running node. Dropping it kills the kubelet, containerd and every container.
#[derive(Debug)]
pub(crate) struct RealNode {
    _process: Process,
}

fn runtime() -> PathBuf {
    tools().join("container-runtime")
}

/// Whether containerd and the kubelet are installed.
pub(crate) fn is_installed() -> bool {
    runtime().join("usr/bin/containerd").exists() && program("kubelet").is_ok()
}

/// The reason why this machine cannot run a real node, if there is one.
#[must_use]
pub fn unsupported() -> Option<String> {
    let succeeds = |argv: &[&str]| {
        std::process::Command::new(argv[0]).args(&argv[1..]).output().is_ok_and(|output| output.status.success())
    };
    let writable = |path: &PathBuf| nix::unistd::access(path, nix::unistd::AccessFlags::W_OK).is_ok();
    let reason = if !nix::unistd::geteuid().is_root() {
        "a kubelet needs root"
    } else if !is_installed() {
        "containerd or the kubelet is missing: run `cargo xtask setup` on Debian"
    } else if !Path::new("/sys/fs/cgroup/memory/cgroup.procs").exists() {
        "the harness can isolate a kubelet only with cgroup v1, and this machine has v2"
    } else if !own_cgroups().values().all(writable) {
        "the cgroup hierarchies are read-only"
    } else if on_path("nsenter").is_none() || !succeeds(&[&UNSHARE[..], &["--net", "true"]].concat()) {
        "this machine does not allow new namespaces"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// The machine's writable sysctls. Counters that change by themselves are left out.
pub(crate) fn sysctls() -> BTreeMap<PathBuf, String> {
    const VOLATILE: [&str; 3] = ["ns_last_pid", "perf_event_max_sample_rate", "stat_refresh"];
    let mut found = BTreeMap::new();
    let mut pending: Vec<PathBuf> = ["fs", "kernel", "vm", "net/core", "net/ipv4/conf/all", "net/ipv4/ip_forward"]
        .map(|path| Path::new("/proc/sys").join(path))
        .into();
    while let Some(path) = pending.pop() {
        pending.extend(std::fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        let writable = path.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o200 != 0);
        if writable && !VOLATILE.iter().any(|name| path.ends_with(name)) {
            found.extend(std::fs::read_to_string(&path).ok().map(|value| (path, value)));
        }
    }
    found
}

/// The cgroup of this process in each hierarchy, by the hierarchy's name.
fn own_cgroups() -> BTreeMap<String, PathBuf> {
    let parse = |line: &str| {
        let (name, path) = line.split_once(':')?.1.split_once(":/")?;
        let name = if name.is_empty() { "unified" } else { name.trim_start_matches("name=") };
        Some((name.to_owned(), Path::new("/sys/fs/cgroup").join(name).join(path))).filter(|(_, path)| path.exists())
    };
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default().lines().filter_map(parse).collect()
}

/// Creates cgroups below those of this process, so that its limits also apply to the node.
fn create_cgroups(slot: &Slot, name: &str) -> Result<BTreeMap<String, PathBuf>> {
    let mut groups = own_cgroups();
    for (hierarchy, path) in &mut groups {
        let parent = path.clone();
        path.push(name);
        slot.cgroup(path);
        std::fs::create_dir_all(&path)?;
        if hierarchy == "cpuset" {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                std::fs::write(path.join(file), std::fs::read(parent.join(file))?)?;
            }
        }
    }
    Ok(groups)
}

impl RealNode {
    /// Starts next to a control plane whose site was created by `add_node_site`, and waits until pods can be scheduled.
    pub(crate) async fn start(cluster: &ControlPlane, pods: PodNetwork) -> Result<Self> {
        let (host, dir) = (&cluster.host, cluster.kubeconfig().with_file_name("node"));
        write_image(&dir.join("image"))?;
        write_configuration(&dir, host, &pods)?;
        let network = namespace(host.slot.number, &host.site);
        let groups = create_cgroups(&host.slot, &network)?;
        let join: String =
            groups.values().map(|group| format!("echo $$ >'{}/cgroup.procs' && ", group.display())).collect();
        // Not `ip netns exec`, which hides the cgroup hierarchies behind a new /sys.
        let mut args = vec!["-c".into(), format!("{join} exec nsenter --net=/run/netns/{network} \"$@\""), "-".into()];
        args.extend(UNSHARE.into_iter().chain(["bash", "-c", SCRIPT, "node"]).map(String::from));
        args.extend([dir.display().to_string(), home().display().to_string(), host.ip.to_string()]);
        args.extend(groups.iter().map(|(name, path)| format!("{name}={}", path.display())));
        let (runtime, kubelet) = (runtime(), program("kubelet")?.with_file_name(""));
        let path = format!("{}/usr/bin:{}:/usr/sbin:/usr/bin:/sbin:/bin", runtime.display(), kubelet.display());
        let (env, log) = (vec![("PATH".to_owned(), path)], dir.join("kubelet.log"));
        let spec = ProcessSpec { name: "node".into(), site: String::new(), program: "sh".into(), args, env, log };
        let mut process = spec.start(&Network::Loopback { slot: host.slot.number }, &host.slot)?;
        let nodes = kube::Api::<Node>::all(cluster.client());
        let schedulable = until_some("the node is ready", Duration::from_secs(120), || async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            nodes.get("node").await.ok()?.spec?.taints.is_none_or(|taints| taints.is_empty()).then_some(())
        });
        let ready = tokio::select! {
            ready = schedulable => ready,
            _ = process.wait_for_exit(Duration::from_secs(130)) => Err(anyhow::anyhow!("the kubelet or containerd exited")),
        };
        ready.with_context(|| format!("logs are in {}:\n{}", dir.display(), process.log_tail()))?;
        Ok(Self { _process: process })
    }
}

/// A cluster of one real node on a network of its own. Unlike the nodes of scenarios, it implements Services.
#[derive(Debug)]
pub struct SingleNodeCluster {
    /// The address of the node and its API server. A Service with this external IP is reachable from pods and tests.
    pub node_ip: Ipv4Addr,
    /// The address at which pods reach this process.
    pub own_ip: Ipv4Addr,
    // Dropped before the control plane, which owns its network.
    _node: RealNode,
    pub control_plane: ControlPlane,
}

impl SingleNodeCluster {
    /// Starts with state and logs in `dir`, and imports the archive `image`. Check [`unsupported`] first.
    pub async fn start(dir: &Path, image: &Path) -> Result<Self> {
        let slot = Arc::new(Slot::take(&home())?);
        let (network, fallback) = Network::open(&slot, &[], Interconnect::Bridge)?;
        ensure!(fallback.is_none(), "no network namespaces: {}", fallback.unwrap_or_default());
        let ip = network.address(100);
        let host = Host { network: Arc::new(network), slot, site: "cluster".to_owned(), ip };
        Self::start_on(host, dir, image, PodNetwork { addresses: 101..=200, resolver: None }).await
    }

    pub(super) async fn start_on(host: Host, dir: &Path, image: &Path, pods: PodNetwork) -> Result<Self> {
        let own_ip = host.network.address(1);
        let node_ip = host.ip;
        add_node_site(&host.slot, &host.site, node_ip)?;
        let control_plane = ControlPlane::start_on(host, dir, Rates::Raised).await?;
        let node_dir = control_plane.kubeconfig().with_file_name("node");
        std::fs::create_dir_all(&node_dir)?;
        std::os::unix::fs::symlink(std::path::absolute(image)?, node_dir.join("extra-image.tar"))?;
        // Zeros leave the machine's connection tracking limits and the OOM score alone.
        let proxy = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "clientConnection": { "kubeconfig": control_plane.kubeconfig() },
            "mode": "nftables",
            // All pods share a link with their clients, so an answer would otherwise bypass the node's translation.
            "nftables": { "masqueradeAll": true },
            "conntrack": { "maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s" },
            "oomScoreAdj": 0,
        });
        std::fs::write(node_dir.join("kube-proxy.json"), proxy.to_string())?;
        let node = RealNode::start(&control_plane, pods).await?;
        Ok(Self { node_ip, own_ip, _node: node, control_plane })
    }
}

/// The script packs these files, and fills in the digest of the layer.
fn write_image(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir.join("root/bin"))?;
    let busybox = ["bin", "usr/bin"].map(|bin| runtime().join(bin).join("busybox")).into_iter().find(|p| p.exists());
    std::fs::copy(busybox.context("no busybox: run `cargo xtask setup`")?, dir.join("root/bin/busybox"))?;
    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": { "Entrypoint": ["/bin/busybox", "sleep", "inf"] },
        "rootfs": { "type": "layers", "diff_ids": ["sha256:LAYER"] },
    });
    let manifest = json!([{ "Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"] }]);
    std::fs::write(dir.join("config.json"), config.to_string())?;
    Ok(std::fs::write(dir.join("manifest.json"), manifest.to_string())?)
}

fn write_configuration(dir: &Path, host: &Host, pods: &PodNetwork) -> Result<()> {
    let range = json!({
        "subnet": format!("{}/24", host.network.address(0)),
        "rangeStart": host.network.address(*pods.addresses.start()),
        "rangeEnd": host.network.address(*pods.addresses.end()),
    });
    let addresses =
        json!({ "type": "host-local", "ranges": [[range]], "routes": [{ "dst": SERVICES, "gw": host.ip }] });
    let plugin = json!({ "type": "bridge", "bridge": "pods", "ipam": addresses });
    let network = json!({ "cniVersion": "1.0.0", "name": "pods", "plugins": [plugin] });
    std::fs::create_dir_all(dir.join("cni"))?;
    std::fs::write(dir.join("cni/10-pods.conflist"), network.to_string())?;
    // Root may lack CAP_SYS_RESOURCE, so neither program lowers an OOM score or raises a limit.
    let containerd = format!(
        r#"version = 2
disabled_plugins = [
  "io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.devmapper",
]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "{}/usr/lib/cni", conf_dir = "{}/cni" }}
"#,
        runtime().display(),
        dir.display(),
    );
    std::fs::write(dir.join("containerd.toml"), containerd)?;
    let kubelet = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": "127.0.0.1",
        "enableServer": false,
        "healthzPort": 0,
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        "cgroupDriver": "cgroupfs",
        "failSwapOn": false,
        // A volume is attached and detached only after the node's status shows its use, by default within 10 s.
        "nodeStatusUpdateFrequency": "1s",
        // The default, which setting the key above would replace. An unchanged status is sent only this often.
        "nodeStatusReportFrequency": "5m",
        "makeIPTablesUtilChains": false,
        "oomScoreAdj": 0,
        "maxOpenFiles": getrlimit(Resource::RLIMIT_NOFILE)?.1,
        "resolvConf": "",
        "clusterDNS": pods.resolver.as_slice(),
        "volumePluginDir": dir.join("flex"),
        "imageGCHighThresholdPercent": 100,
        "evictionHard": { "memory.available": "1Mi" },
    });
    Ok(std::fs::write(dir.join("kubelet.json"), kubelet.to_string())?)
}
