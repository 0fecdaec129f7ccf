//! An application of five Deployments in two clusters, whose frontend needs all four backends for every request.
//!
//! The scenario `application-move` loses a cloud under it and under its external database. The benchmark drains it.
//!
//! AWS and GCP each have a Kubernetes control plane with fake nodes, and a PostgreSQL server without an agent. AWS has
//! the primary and all pods: a frontend, and four backends that follow it, two by name and two by label. A cluster's
//! fake gateway fails every request while one backend has no ready pod, and still passes its health check. One backend
//! takes 10 s to start. Envoy does not retry, and a client writes rows through its writer route.
//!
//! - AWS's cluster, probers and primary are killed. This step passes if GCP starts all five Deployments, and its
//!   frontend is ready before the slow backend.
//! - The owner calls `pg_promote()` in GCP. This step passes if the server was still a standby, the writer route
//!   follows, and no acknowledged row is lost.
//! - The slow backend becomes ready. This step passes if GCP gets all traffic, has failed no request of Envoy, and none
//!   fails or is shed afterwards.
//!
//! GCP has no standby pods, so requests are not served until the slow backend has started.

use crate::databases::{ExternalPostgres, PRIMARY, STANDBY, WriteLoad};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::fleet_builder::{document, file};
use crate::fleet_dir::clusters::{RECEIVER, SOURCE, cluster_document, placement_document, two_regions};
use crate::fleet_dir::{self, FleetConfig};
use crate::kubernetes::{self, Cluster, ControlPlane, FakeNodes, NodeOptions, Rates, workload_manifest};
use crate::runner::{ApplicationDatabase, ScenarioRunner};
use crate::scenarios::application::{
    APPLICATION_MOVE, ApplicationStep, FRONTEND, SLOW_BACKEND, SLOW_START_SECONDS, SOURCE_PROVIDER, TIMEOUT,
};
use crate::scenarios::cost::CostStep;
use crate::scenarios::pods::PodStep;
use crate::scenarios::{DemoScenario, Step};
use crate::timeline::Timeline;
use crate::topology::{self, DATA_PORT};
use crate::wait::until_every;
use anyhow::{Result, ensure};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tidegate_domain::Millis;

/// The benchmark's scenario.
const APPLICATION_DRAIN: &str = "application-drain";

const FROM: &str = "aws-de-1";
const TO: &str = "gcp-nl-1";
/// The declared demand, in requests per second.
const DEMAND: u64 = 40;
/// Requests per second per proxy. Two proxies stay below [`DEMAND`], so measured demand adds no pods.
const RATE: u64 = 15;
const PLACEMENT: &str = "perPod: 10 rps, scaledBy: tidegate, keepOriginal: false, startTime: 10s, scaleDownAfter: 5s, \
    followers: [{ deployment: cart, ratio: 0.5 }, { deployment: catalog, perPod: 20 rps }, { labels: { tier: orders } }]";

/// One Deployment of the application.
#[derive(Debug, Clone, Copy)]
struct Component {
    name: &'static str,
    /// The value of its label `tier`.
    tier: &'static str,
    /// The pods that [`PLACEMENT`] gives it for [`DEMAND`].
    pods: u32,
}

const COMPONENTS: [Component; 5] = [
    Component { name: FRONTEND, tier: "frontend", pods: 4 },
    Component { name: "cart", tier: "shop", pods: 2 },
    Component { name: SLOW_BACKEND, tier: "shop", pods: 2 },
    Component { name: "checkout", tier: "orders", pods: 4 },
    Component { name: "payments", tier: "orders", pods: 4 },
];

/// Runs `application-move` and leaves it running.
pub(crate) async fn lose_cloud<'a>(defaults: &DeploymentOptions, timeline: &'a Timeline) -> Result<ScenarioRunner<'a>> {
    let is_installed = kubernetes::is_installed() && crate::databases::bin().is_some();
    ensure!(is_installed, "`{APPLICATION_MOVE}` needs Kubernetes and PostgreSQL: run `cargo xtask setup`");
    timeline.title("Tidegate", "The control planes, PostgreSQL, Envoy and the requests are real. The pods are fakes.");
    let postgres = ExternalPostgres::start().await?;
    let writer = crate::ports::reserve(Ipv4Addr::LOCALHOST.into())?;
    let runs = defaults.runs.join(APPLICATION_MOVE);
    let database_dir = runs.join("database-files");
    fleet_dir::write(&database_dir, &[database_file(&postgres, writer)])?;
    let mut config = fleet()?;
    config.server_flags.push(format!("--databases={}", database_dir.display()));
    // On loopback, only one proxy can listen on the writer's address.
    let options = DeploymentOptions { runs, edges: false, ..defaults.clone() };
    let mut runner = start(config, options, APPLICATION_MOVE, timeline).await?;
    runner.application_database = Some(ApplicationDatabase { load: WriteLoad::start([writer]), postgres });
    play(&mut runner, &outage(), timeline).await;
    Ok(runner)
}

/// Drains the application, which has no database here, and shuts everything down.
pub async fn drain(options: DeploymentOptions, timeline: &Timeline) -> Result<()> {
    let mut runner = start(fleet()?, options, APPLICATION_DRAIN, timeline).await?;
    play(&mut runner, &planned_move(), timeline).await;
    runner.close().await;
    Ok(())
}

fn outage() -> DemoScenario {
    let show = |command| Step::Cost(CostStep::Show(command));
    let mut steps = [runs_in(FROM), is_absent_from(TO)].concat();
    steps.extend([
        Step::Application(ApplicationStep::AwaitWrites),
        show("workloads"),
        show("replicas"),
        Step::Before,
        Step::Application(ApplicationStep::LoseCloud),
        Step::Application(ApplicationStep::AwaitFrontendAlone),
        Step::Application(ApplicationStep::PromoteByHand),
        Step::Application(ApplicationStep::AwaitServed),
    ]);
    steps.extend(runs_in(TO));
    steps.extend([
        Step::Watch(Duration::from_secs(5)),
        Step::Application(ApplicationStep::CheckReceiver),
        Step::After,
        Step::Pods(PodStep::Kubectl("get deployments")),
        show("replicas"),
    ]);
    let headline = "AWS dies under an application of five Deployments and a database that its owner promotes";
    DemoScenario::new(APPLICATION_MOVE, headline, steps)
}

fn planned_move() -> DemoScenario {
    let mut steps = [runs_in(FROM), is_absent_from(TO)].concat();
    steps.extend([
        Step::Before,
        Step::Act("an operator drains AWS"),
        Step::Drain(SOURCE_PROVIDER),
        Step::Application(ApplicationStep::AwaitFrontendAlone),
        Step::DrainDone(SOURCE_PROVIDER, TIMEOUT),
    ]);
    steps.extend(runs_in(TO));
    steps.extend(is_absent_from(FROM));
    steps.push(Step::Watch(Duration::from_secs(2)));
    DemoScenario::new(APPLICATION_DRAIN, "A drain moves an application of five Deployments", steps)
}

fn runs_in(cluster: &'static str) -> Vec<Step> {
    COMPONENTS.iter().map(|component| has_pods(cluster, component.name, component.pods)).collect()
}

fn is_absent_from(cluster: &'static str) -> Vec<Step> {
    COMPONENTS.iter().map(|component| has_pods(cluster, component.name, 0)).collect()
}

fn has_pods(cluster: &'static str, deployment: &'static str, count: u32) -> Step {
    Step::Pods(PodStep::Has { cluster, deployment, pods: count as usize..=count as usize })
}

fn fleet() -> Result<FleetConfig> {
    let mut config = two_regions(&[FRONTEND.to_owned()], DEMAND)?;
    config.keep_demand = true;
    config.fleet.endpoints.clear();
    config.fleet.rules.settle = Millis(3_000);
    let routes = &mut config.fleet.services[0].routes;
    // The load's endless stream would keep the old pods running for the whole five-minute grace period.
    routes.retain(|route| route.prefix != "/stream");
    // A retry in the other cluster would hide a request that was sent too early.
    for route in routes {
        route.retries = 0;
        route.per_try_timeout = route.timeout;
    }
    let clusters = cluster_document(FROM, SOURCE, "gateway") + &cluster_document(TO, RECEIVER, "gateway");
    config.with_file("kubernetes.yaml", clusters + &placement_document(FRONTEND, PLACEMENT))
}

fn database_file(postgres: &ExternalPostgres, writer: SocketAddr) -> (String, String) {
    let spec = json!({
        "engine": "external",
        "class": format!("payroll/{FRONTEND}"),
        "poll": { "protocol": "postgresql", "user": ExternalPostgres::POLLING_ROLE, "plaintext": true },
        "routes": { "writer": writer },
        "members": [
            { "name": "pg-a", "number": PRIMARY, "region": SOURCE, "writer": postgres.address(PRIMARY) },
            { "name": "pg-b", "number": STANDBY, "region": RECEIVER, "writer": postgres.address(STANDBY) },
        ],
    });
    file("orders.yaml", &[document("Database", "orders", &spec)])
}

async fn start<'a>(
    config: FleetConfig,
    options: DeploymentOptions,
    scenario: &str,
    timeline: &'a Timeline,
) -> Result<ScenarioRunner<'a>> {
    let options = DeploymentOptions {
        servers: topology::ControlPlane::Single,
        loopback: true,
        baseline: false,
        links: None,
        rate: RATE,
        ..options
    };
    let mut tidegate = TestDeployment::prepare(options, config.clone(), timeline)?;
    ensure!(tidegate.envoy.is_some(), "no Envoy: `cargo xtask setup` installs it, or name one in TIDEGATE_ENVOY");
    timeline.note(&format!("every request needs all four backends; {SLOW_BACKEND} starts in {SLOW_START_SECONDS} s"));
    let source = async {
        let cluster = start_cluster(&tidegate, FROM, SOURCE).await?;
        start_pods(&cluster).await?;
        anyhow::Ok(cluster)
    };
    let clusters: [Cluster; 2] = tokio::try_join!(source, start_cluster(&tidegate, TO, RECEIVER))?.into();
    for cluster in &clusters {
        tidegate.attach(cluster).await?;
    }
    tidegate.start_all(&config, timeline).await?;
    tidegate.write_metadata(&[scenario])?;
    let mut runner = ScenarioRunner::new(tidegate, timeline).await?;
    runner.clusters = clusters.into();
    Ok(runner)
}

async fn play(runner: &mut ScenarioRunner<'_>, scenario: &DemoScenario, timeline: &Timeline) {
    let server = runner.deployment.server.clone();
    tokio::select! {
        () = runner.run(scenario) => {}
        never = crate::runner::follow_pods(&server, timeline) => match never {},
    }
    runner.replay_all().await;
}

async fn start_cluster(tidegate: &TestDeployment, name: &str, region: &str) -> Result<Cluster> {
    let control_plane = ControlPlane::start(&tidegate.paths.file(name), Rates::Raised).await?;
    let manifests = COMPONENTS.map(manifest).join("---\n");
    let mut cluster = Cluster::new(name, region, control_plane, &manifests).await?;
    let names = COMPONENTS.iter().map(|component| component.name);
    cluster.called_services = names.filter(|name| *name != FRONTEND).collect();
    cluster.add_fake_nodes(NodeOptions::default()).await?;
    Ok(cluster)
}

async fn start_pods(cluster: &Cluster) -> Result<()> {
    for component in COMPONENTS {
        cluster.scale(component.name, component.pods).await?;
    }
    until_every(Duration::from_millis(250), "the first pods are ready", TIMEOUT, || async {
        let (wanted, ready) = cluster.replicas().await?;
        ensure!(ready == wanted, "{ready} of {wanted} are");
        Ok(())
    })
    .await
}

fn manifest(component: Component) -> String {
    let Component { name, tier, .. } = component;
    let mut text = workload_manifest(Cluster::NAMESPACE, name, DATA_PORT);
    let header = "kind: Deployment\nmetadata: {";
    text = text.replace(header, &format!("{header} labels: {{ tier: {tier} }},"));
    if name == SLOW_BACKEND {
        let annotations = format!("annotations: {{ {}: '{SLOW_START_SECONDS}' }}", FakeNodes::START_ANNOTATION);
        text = text.replace("    metadata: { labels:", &format!("    metadata: {{ {annotations}, labels:"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fleet_loads_with_its_followers() {
        let fleet = fleet().unwrap().fleet;
        assert_eq!(fleet.kubernetes.placements.iter().filter(|placement| placement.is_follower()).count(), 3);
    }
}
