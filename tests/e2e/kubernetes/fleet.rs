//! A whole fleet on two clusters: real servers, probers, agents and a proxy. The cases are in the submodules.
//!
//! It extends the small fleet of the end-to-end tests. Cluster `a` is in the cheaper region `one/a` (DE), so traffic
//! starts there; cluster `b` is in `two/b` (NL). Routes have no retries: every failure reaches the client.

#[cfg(feature = "slow")]
mod addresses;
pub(crate) mod bad_followers;
pub(crate) mod bad_input;
pub(crate) mod hand_back;
pub(crate) mod kills;
mod measured;
pub(crate) mod moves;
pub(crate) mod outages;
pub(crate) mod ownership;
pub(crate) mod refused;
pub(crate) mod residency;
mod workload;

use crate::kubernetes::fake_server::TIMEOUT;
use crate::kubernetes::fixture::{Cluster, eventually};
use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use std::any::Any;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use tidegate_api::{ClusterLine, Clusters, EventLine, Status};
use tidegate_e2e::fleet::Addresses;
use tidegate_e2e::{Process, Testbed, pki, program};
use tidegate_harness::fleet_builder::yaml_document;
use workload::{Spec, TOLERANT, Workload};

const A: usize = 0;
const B: usize = 1;
const NAMES: [&str; 2] = ["a", "b"];
const REGIONS: [&str; 2] = ["one/a", "two/b"];

#[derive(Default)]
struct Options<'a> {
    tls: bool,
    /// `reach: pods`, with Envoy as the proxy. Otherwise `reach: gateway`, with edge-proxy.
    reach_pods: bool,
    /// An etcd store, on which two servers run.
    etcd: Option<PathBuf>,
    /// `podsMax` of cluster `b`, to limit its capacity.
    pods_max_b: Option<u32>,
    workloads: &'a [Spec],
}

struct Fleet {
    agents: Vec<Process>,
    kubeconfigs: [PathBuf; 2],
    /// Gateways outlive their cases, because dead endpoints would count against the region that all cases share.
    gateways: RefCell<Vec<Rc<dyn Any>>>,
    _proxy: Process,
    /// The proxy's listener and admin addresses.
    listener: SocketAddr,
    admin: SocketAddr,
    /// API address of the server that the test queries.
    api: SocketAddr,
    http: reqwest::Client,
    testbed: Testbed,
}

impl Options<'_> {
    fn configure(&self, dir: &Path, at: &Addresses) -> Result<()> {
        // Keep the static service, with the same tolerance for a busy host as the others.
        let shop = std::fs::read_to_string(dir.join("service.yaml"))?;
        let shop = shop.replace("250ms", "2s").replace("unhealthyAfter: 2", &format!("unhealthyAfter: {TOLERANT}"));
        std::fs::write(dir.join("service.yaml"), shop)?;
        let locations = std::fs::read_to_string(dir.join("places.yaml"))?;
        std::fs::write(dir.join("places.yaml"), locations.replace("  settle:", "  reportFresh: 10s\n  settle:"))?;
        let reach = if self.reach_pods { "pods" } else { "gateway" };
        for ((name, region), pods_max) in NAMES.iter().zip(REGIONS).zip([100, self.pods_max_b.unwrap_or(100)]) {
            let spec = format!("{{ region: {region}, podsMax: {pods_max}, reach: {reach} }}");
            let text = yaml_document("Cluster", name, spec);
            std::fs::write(dir.join(format!("cluster-{name}.yaml")), text)?;
        }
        self.workloads.iter().try_for_each(|spec| spec.write(dir, at.listener))
    }
}

impl Fleet {
    async fn start(clusters: [&Cluster; 2], options: Options<'_>) -> Result<Self> {
        // Create namespaces first, because an agent is slow to retry a denied list.
        let specs = || options.workloads.iter();
        futures::try_join!(
            clusters[A].namespaces(specs().map(|spec| spec.name)),
            clusters[B].namespaces(specs().filter(|spec| spec.namespace_in_b).map(|spec| spec.name)),
        )?;
        // A node's region label is the name of its region, without the provider.
        for (cluster, region) in clusters.iter().zip(NAMES) {
            let label = format!("topology.kubernetes.io/region={region}");
            cluster.plane.kubectl(&["label", "nodes", "--all", "--overwrite", &label]).await?;
        }
        let mut testbed =
            Testbed::edited(options.tls, options.etcd.clone(), |dir, at| options.configure(dir, at)).await?;
        if options.etcd.is_some() {
            testbed.add_server(2)?;
        }
        for name in NAMES.iter().filter(|_| options.tls) {
            pki::pki(&testbed.file(""), &["issue", "cluster", name])?;
        }
        let kubeconfigs = clusters.map(|cluster| cluster.kubeconfig.clone());
        let agents = vec![agent(&testbed, A, &kubeconfigs[A])?, agent(&testbed, B, &kubeconfigs[B])?];
        let (api, http) = (testbed.api, testbed.api_client(TIMEOUT)?);
        let planned = eventually(async || {
            let status: Status = serde_json::from_str(&testbed.get_with(&http, api, "/v1/status").await?)?;
            ensure!(status.decision.is_some() && status.vantages_eligible == status.vantages_configured, "{status:?}");
            Ok(())
        });
        planned.await.with_context(|| testbed.server.printed())?;
        let (_proxy, listener, admin) = if options.reach_pods {
            let (process, admin) = testbed.envoy().await?.context("no Envoy")?;
            (process, testbed.at.listener, admin)
        } else {
            let edge = testbed.edge().await?;
            (edge.process, edge.listener, edge.admin)
        };
        Ok(Self { agents, kubeconfigs, gateways: RefCell::default(), _proxy, listener, admin, api, http, testbed })
    }

    fn workload(&self, spec: Spec) -> Workload<'_> {
        Workload { fleet: self, spec }
    }

    fn keep<T: Any>(&self, gateway: T) -> Rc<T> {
        let gateway = Rc::new(gateway);
        self.gateways.borrow_mut().push(Rc::clone(&gateway) as Rc<dyn Any>);
        gateway
    }

    fn restart_agent(&mut self, cluster: usize) -> Result<()> {
        self.agents[cluster] = agent(&self.testbed, cluster, &self.kubeconfigs[cluster])?;
        Ok(())
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        Ok(serde_json::from_str(&self.testbed.get_with(&self.http, self.api, path).await?)?)
    }

    async fn status(&self) -> Result<Status> {
        self.get("/v1/status").await
    }

    async fn journal(&self, query: &str) -> Result<Vec<EventLine>> {
        let lines = self.testbed.get_with(&self.http, self.api, &format!("/v1/events?{query}")).await?;
        lines.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    /// Checks that no plan was refused and that every decision replays.
    async fn check_journal(&self) -> Result<()> {
        let refused = self.journal("from=0").await?.into_iter().find(|entry| entry.text.contains("plan was refused"));
        ensure!(refused.is_none(), "{refused:?}");
        self.testbed.verify_records()
    }

    /// Runs `tidegate` until it succeeds. Arguments are separated by spaces.
    async fn tidegate(&self, args: &str) -> Result<String> {
        eventually(async || self.testbed.tidegate(&args.split(' ').collect::<Vec<_>>())).await
    }

    async fn until_cluster(&self, cluster: usize, state: &str) -> Result<ClusterLine> {
        eventually(async || {
            let line = self.get::<Clusters>("/v1/clusters").await?.clusters.swap_remove(cluster);
            ensure!(line.state == state, "not {state}: {line:?}");
            Ok(line)
        })
        .await
    }

    /// Waits for one alarm that contains all of `texts`.
    async fn until_alarm(&self, texts: &[&str]) -> Result<()> {
        eventually(async || {
            let alarms = self.status().await?.alarms;
            ensure!(alarms.iter().any(|a| texts.iter().all(|text| a.contains(text))), "no {texts:?} in {alarms:#?}");
            Ok(())
        })
        .await
    }

    async fn until_no_alarm(&self, text: &str) -> Result<()> {
        eventually(async || {
            let alarms = self.status().await?.alarms;
            ensure!(!alarms.iter().any(|alarm| alarm.contains(text)), "`{text}` in {alarms:#?}");
            Ok(())
        })
        .await
    }

    async fn until_acknowledged(&self) -> Result<()> {
        eventually(async || {
            let status = self.status().await?;
            ensure!(status.edges > 0 && status.edges_acked == status.edges, "{status:?}");
            Ok(())
        })
        .await
    }
}

fn agent(testbed: &Testbed, cluster: usize, kubeconfig: &Path) -> Result<Process> {
    let name = NAMES[cluster];
    let mut args = pki::flags(&testbed.file(""), name);
    let scheme = if args.is_empty() { "http" } else { "https" };
    args.extend(testbed.all_xds().iter().map(|xds| format!("--server={scheme}://{xds}")));
    args.extend([format!("--cluster={name}"), format!("--kubeconfig={}", kubeconfig.display())]);
    Process::start(&program("cluster-agent")?, &args, &testbed.file(&format!("agent-{name}.log")))
}

/// The cases that touch only their own service share one fleet, which uses mTLS.
pub(crate) async fn services_on_one_fleet(clusters: [&Cluster; 2]) -> Result<()> {
    let workloads = [bad_input::SPECS, moves::SPECS, residency::SPECS].concat();
    let fleet = Fleet::start(clusters, Options { tls: true, workloads: &workloads, ..Options::default() }).await?;
    concurrently!(
        bad_input::missing_objects_block_a_drain_until_deployed(&fleet, clusters),
        bad_input::missing_patch_permission_shows_before_any_write(&fleet, clusters),
        bad_input::quota_sheds_what_it_blocks(&fleet, clusters),
        bad_input::unschedulable_pods_get_no_traffic(&fleet, clusters),
        bad_input::broken_image_abandons_the_move(&fleet, clusters),
        bad_input::stale_term_writes_nothing(&fleet, clusters),
        bad_input::no_ready_pod_moves_nothing_while_probes_succeed(&fleet, clusters),
        moves::drain_and_restore_move_pods_and_a_worker(&fleet, clusters),
        residency::stray_pods_are_removed_and_get_no_traffic(&fleet, clusters),
        residency::narrowing_empties_the_cluster(&fleet, clusters),
    )?;
    fleet.check_journal().await
}
