//! Tests that each of five incidents is one problem with its impact, cause and next step, and tests of the routes that
//! the console's views read.

mod causes;

use super::{ASSETS, TestServer};
use crate::runtime::clock;
use crate::start;
use anyhow::{Context, Result, anyhow};
use axum::http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::endpoints::Endpoints;
use tidegate_api::problems::{Problem, ProblemSeverity, Problems, Reference, ReferenceKind};
use tidegate_api::runbooks::{self, Runbook};
use tidegate_api::stores::Stores;
use tidegate_api::{
    BlockerLine, DatabaseLine, Dns, FailingRequests, ImpactLine, ItemKind, LossReadiness, Protection, PublicEdgeLine,
    Readiness, ReadinessItem, ReplicaLine, RequestFigures, Status,
};
use tidegate_conditions::problems::{DatabaseState, Inputs, ProxyRestart, find};
use tidegate_controller::{AlarmLine, Input, Model, Now, persist};
use tidegate_domain::{
    Alarm, Bps, ClassIx, ClusterIx, ControlPlane, EndpointIx, GroupIx, Health, Millis, PoolIx, PoolProblem,
    ProblemKind, ProviderIx, RegionIx, ServiceIx, Subject, TrafficStats, Verdict, Weight,
};
use tidegate_domain::{ProbeFailure, TargetState, VantageReport};
use tidegate_readiness::control_plane::{ComponentHealth, ControlPlaneEvidence, Member, Server, StoreEvidence};

/// The providers in the order of their indexes. Each has one region, with the same index.
const PROVIDERS: [&str; 3] = ["aws", "azure", "gcp"];
const AWS: RegionIx = RegionIx(0);
const GCP: RegionIx = RegionIx(2);
const SHOP: ServiceIx = ServiceIx(0);
/// Every fault in these tests began this long ago.
const AGE: Millis = Millis(60_000);

fn documents() -> String {
    let document = |kind: &str, name: &str, spec: &str| {
        format!("---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {spec}\n")
    };
    let mut text = document("Area", "eu", "{ rings: [[eu]] }");
    text += &document("ClientGroup", "edge", "{ area: eu, jurisdiction: DE }");
    let mut endpoints = Vec::new();
    for (index, provider) in PROVIDERS.into_iter().enumerate() {
        let region = format!("{provider}/eu");
        text += &document("Provider", provider, "{}");
        text +=
            &document("Region", &region, "{ jurisdiction: DE, area: eu, capacity: 200 rps, costPerMillion: $0.20 }");
        text += &document("Vantage", provider, &format!("{{ region: {region}, gossip: '127.0.0.1:700{index}' }}"));
        endpoints.push(format!("{{ name: shop-{provider}, region: {region}, host: 127.0.0.1, port: 730{index} }}"));
    }
    let service = format!(
        "{{ listener: {{ name: public, address: 127.0.0.1, port: 7200, trustedHops: [] }}, \
         healthCheck: {{ http: {{ path: / }} }}, \
         classes: [{{ name: all, permitted: [DE], demand: {{ edge: 50 rps }} }}], endpoints: [{}] }}",
        endpoints.join(", ")
    );
    text + &document("Service", "shop", &service)
}

fn server_with(files: Vec<(String, String)>) -> Result<TestServer> {
    let loaded = tidegate_config::load_documents(files).map_err(|errors| anyhow!("{errors}"))?;
    let dir = tempfile::tempdir()?;
    let mut server = TestServer::on(start::open(&dir.path().join("store"))?, Arc::new(dir), "")?;
    let candidate = start::candidate(loaded, &server.app.metrics.widenings_refused).map_err(|e| anyhow!("{e:?}"))?;
    let loaded = persist::load(&*server.app.store, candidate, "0.0.0")?;
    server.process(Input::Loaded(Box::new(loaded)))?;
    server.process(Input::Tick)?;
    Ok(server)
}

fn three_clouds() -> Result<TestServer> {
    server_with(vec![("fleet.yaml".to_owned(), documents())])
}

/// Observations that a test changes. At first nothing is wrong.
struct Scene {
    model: Model,
    now: Now,
    status: Status,
    failing: Vec<ImpactLine>,
    with_errors: Vec<ImpactLine>,
    failing_tries: Vec<FailingRequests>,
    overloads: BTreeMap<String, tidegate_api::Overload>,
    restarts: Vec<ProxyRestart>,
    dns: Option<Dns>,
    readiness: Readiness,
    control_plane: ControlPlaneEvidence,
    databases: Vec<DatabaseState>,
    volumes: Vec<tidegate_api::VolumeLine>,
    conditions: Vec<Condition>,
}

impl Scene {
    async fn of(server: TestServer) -> Result<Self> {
        let mut status: Status = server.get("/v1/status").await?;
        status.unhealthy.clear();
        status.alarms.clear();
        let mut model = Model::clone(&*server.app.model.latest().context("a snapshot")?);
        model.alarms.clear();
        let now = clock::now();
        let fleet = &model.fleet;
        let providers = (0..fleet.providers.len()).map(|index| Subject::Provider(index.into()));
        let regions = (0..fleet.regions.len()).map(|index| Subject::Region(index.into()));
        let endpoints = (0..fleet.endpoints.len()).map(|index| Subject::Endpoint(index.into()));
        let healthy = |subject| Verdict {
            subject,
            health: Health::Healthy,
            since: now.mono,
            voters: 2,
            eligible: 2,
            agreeing: 2,
            agreeing_providers: 2,
            votes: Vec::new(),
        };
        model.verdicts = Arc::new(providers.chain(regions).chain(endpoints).map(healthy).collect());
        model.cycled = now.mono + AGE;
        Ok(Self {
            model,
            now: Now { mono: now.mono + AGE, wall: now.wall },
            status,
            failing: Vec::new(),
            with_errors: Vec::new(),
            failing_tries: Vec::new(),
            overloads: BTreeMap::new(),
            restarts: Vec::new(),
            dns: None,
            readiness: Readiness::default(),
            control_plane: ControlPlaneEvidence::default(),
            databases: Vec::new(),
            volumes: Vec::new(),
            conditions: Vec::new(),
        })
    }

    fn problems(&self) -> Vec<Problem> {
        let found = find(&Inputs {
            model: &self.model,
            now: self.now,
            status: &self.status,
            failing: &self.failing,
            with_errors: &self.with_errors,
            failing_tries: &self.failing_tries,
            overloads: &self.overloads,
            has_requests: true,
            restarts: &self.restarts,
            dns: self.dns.as_ref(),
            readiness: &self.readiness,
            control_plane: &self.control_plane,
            databases: &self.databases,
            volumes: &self.volumes,
            conditions: &self.conditions,
        });
        for problem in &found.problems {
            assert!(runbooks::find(&ASSETS.runbooks, &problem.runbook).is_some(), "{problem:#?}");
            assert!(!problem.title.is_empty() && !problem.cause.is_empty(), "{problem:#?}");
        }
        found.problems
    }

    fn only_problem(&self) -> Problem {
        let mut problems = self.problems();
        assert_eq!(problems.len(), 1, "{problems:#?}");
        problems.remove(0)
    }

    fn broken(&self, name: &str) -> Member {
        Member::new(name, ComponentHealth::broken("it does not answer", clock::earlier(self.now.mono, AGE)))
    }

    fn lose_aws(&mut self) -> Result<()> {
        let fleet = Arc::clone(&self.model.fleet);
        for verdict in Arc::make_mut(&mut self.model.verdicts) {
            let is_lost = match verdict.subject {
                Subject::Provider(provider) => provider == ProviderIx(0),
                Subject::Region(region) => region == AWS,
                Subject::Endpoint(endpoint) => fleet.endpoints[endpoint.at()].region == AWS,
            };
            if is_lost {
                verdict.health = Health::Down;
            }
        }
        self.report(1, Some(ProbeFailure::NoConnection));
        self.report(2, Some(ProbeFailure::NoConnection));
        self.route_to(GCP)
    }

    fn route_to(&mut self, region: RegionIx) -> Result<()> {
        let plan = Arc::make_mut(self.model.plan.as_mut().context("a plan")?);
        for split in &mut plan.splits {
            split.weights = vec![Weight { region, share: Bps::FULL }];
        }
        Ok(())
    }

    fn raise(&mut self, alarm: Alarm, text: &str) {
        let since = clock::earlier(self.now.mono, AGE);
        self.model.alarms.push(AlarmLine { alarm, text: text.to_owned(), since });
    }

    /// Lets `percent` of the clients' requests to a service fail.
    fn fail(&mut self, service: &str, percent: u64) {
        let figures = RequestFigures { requests: 100, failed: percent, ..RequestFigures::default() };
        self.failing.push(ImpactLine { name: service.to_owned(), state: "failing".to_owned(), figures });
    }

    /// Reports 100 requests to `shop` in a region.
    fn measure(&mut self, region: RegionIx, errors: u64) {
        Arc::make_mut(&mut self.model.edge_measurements).traffic.push(TrafficStats {
            service: SHOP,
            region,
            group: GroupIx(0),
            edges: 1,
            degraded: 0,
            failing: 0,
            verdicts: 0,
            succeeding: 0,
            issued: 100,
            errors,
        });
    }

    fn warn(&mut self, kind: Kind, found: &str) {
        self.conditions.push(Condition::warning(kind, found));
    }

    /// Gives a prober a fresh report, in which the endpoints in aws fail in this way or work.
    fn report(&mut self, prober: usize, failure: Option<ProbeFailure>) {
        let fleet = &self.model.fleet;
        let mut targets = vec![TargetState::Ok; fleet.endpoints.len()];
        let mut causes = Vec::new();
        for (index, endpoint) in fleet.endpoints.iter().enumerate() {
            if let Some(failure) = failure
                && endpoint.region == AWS
            {
                targets[index] = TargetState::Failing;
                causes.push((index as u32, failure));
            }
        }
        let report = VantageReport {
            vantage: prober.into(),
            incarnation: 1,
            sequence: 1,
            revision: fleet.revision,
            arrived: self.now.mono,
            local_health: Default::default(),
            targets,
            rtt: Vec::new(),
            causes,
        };
        let reports = Arc::make_mut(&mut self.model.reports);
        reports.resize(PROVIDERS.len(), None);
        reports[prober] = Some(report);
    }

    fn unprotect(&mut self, location: &str, kind: ItemKind) {
        self.readiness.losses.push(LossReadiness {
            location: location.to_owned(),
            protection: Protection::Unprotected,
            items: vec![ReadinessItem::failed(kind, kind.name(), "too few would be left", "repair them")],
            last_drilled_ms: None,
            accepted_gaps: Vec::new(),
        });
    }

    fn kill_store_member(&mut self) {
        let working = |name: &str| Member::new(name, ComponentHealth::Working);
        let members = vec![self.broken("etcd-1"), working("etcd-2"), working("etcd-3")];
        self.control_plane.store = Some(StoreEvidence { members, ..StoreEvidence::default() });
        self.conditions.push(Condition::failed(Kind::StoreMemberDown, "store member etcd-1".to_owned()));
        self.warn(Kind::StoreMemberSilent, "etcd-1: it does not answer");
        self.unprotect("gcp", ItemKind::Store);
    }

    fn add_database(&mut self, line: DatabaseLine) {
        let member = |name: &str, region: &str, health: &str| ReplicaLine {
            name: name.to_owned(),
            number: 0,
            region: region.to_owned(),
            health: health.to_owned(),
            runs: String::new(),
            counted: true,
            data: None,
            leased: false,
            position: None,
            lag_ms: None,
            last_seen_ms: None,
        };
        let members = vec![member("pg-a", "aws/eu", "down"), member("pg-b", "gcp/eu", "healthy")];
        let line = DatabaseLine { name: "orders".to_owned(), members, ..line };
        self.databases.push(DatabaseState { line, service: Some(SHOP) });
    }
}

fn ids(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.id.as_str()).collect()
}

#[tokio::test]
async fn healthy_fleet_has_no_problem() -> Result<()> {
    let problems = Scene::of(three_clouds()?).await?.problems();
    assert!(problems.is_empty(), "{problems:#?}");
    Ok(())
}

/// A region with several services stays healthy when one fails its user path, and Envoy may report no error.
#[tokio::test]
async fn service_that_only_probers_see_degraded_is_reported() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    let degrade = |scene: &mut Scene, subject: Subject| {
        let verdicts = Arc::make_mut(&mut scene.model.verdicts);
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.subject == subject) {
            verdict.health = Health::Degraded;
        }
        let unhealthy = tidegate_conditions::status::unhealthy(&scene.model, scene.now.mono);
        Vec::from_iter(unhealthy.into_iter().map(|entry| format!("{} {}", entry.what, entry.health)))
    };

    assert_eq!(degrade(&mut scene, Subject::Endpoint(EndpointIx(0))), ["place shop in aws/eu degraded"]);
    let problem = scene.only_problem();
    assert_eq!(problem.title, "shop is slow or partly failing in aws/eu");
    assert_eq!(problem.since_ms, scene.now.wall.0 - 60_000);

    // A degraded region covers its services.
    assert_eq!(degrade(&mut scene, Subject::Region(AWS)), ["region aws/eu degraded"]);
    assert_eq!(scene.only_problem().id, "region:aws/eu");

    // A fault in every region is the service's own.
    degrade(&mut scene, Subject::Endpoint(EndpointIx(1)));
    degrade(&mut scene, Subject::Endpoint(EndpointIx(2)));
    scene.measure(GCP, 0);
    assert_eq!(scene.only_problem().title, "shop is impaired in every region");
    Ok(())
}

#[tokio::test]
async fn service_is_reported_once_probers_see_half_of_its_endpoints_degraded() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    let ejected = Verdict { health: Health::Degraded, agreeing: 0, ..scene.model.verdicts[0].clone() };
    let degraded = Verdict { agreeing: 2, ..ejected.clone() };
    let healthy = Verdict { health: Health::Healthy, ..degraded.clone() };
    for endpoint in &mut Arc::make_mut(&mut scene.model.fleet).endpoints {
        endpoint.region = AWS;
    }
    let is_reported = |endpoints: &[&Verdict]| {
        let of_endpoint = |(index, verdict): (usize, &&Verdict)| Verdict {
            subject: Subject::Endpoint(index.into()),
            ..Verdict::clone(verdict)
        };
        let verdicts = Vec::from_iter(endpoints.iter().enumerate().map(of_endpoint));
        !tidegate_api::render::unhealthy(&scene.model.fleet, &verdicts, &[], scene.now.mono).is_empty()
    };
    assert!(is_reported(&[&degraded, &healthy]));
    assert!(!is_reported(&[&degraded, &healthy, &healthy]));
    assert!(!is_reported(&[&ejected, &healthy]));
    Ok(())
}

#[tokio::test]
async fn lost_cloud_is_one_problem_with_all_that_ran_there() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.lose_aws()?;
    let everywhere = vec![AWS, RegionIx(1), GCP];
    let fleet = Arc::make_mut(&mut scene.model.fleet);
    fleet.control_plane = Some(ControlPlane { servers: everywhere.clone(), store: everywhere, locations: Vec::new() });
    let cluster = with_clusters()?.app.model.latest().context("a snapshot")?.fleet.kubernetes.clusters[0].clone();
    fleet.kubernetes.clusters.push(tidegate_domain::Cluster { region: AWS, ..cluster });
    scene.kill_store_member();
    scene.control_plane.probers = vec![scene.broken("aws")];
    scene.control_plane.servers = vec![Server { member: scene.broken("server-1"), ..Server::default() }];
    let edge = PublicEdgeLine {
        group: "edge".to_owned(),
        region: Some("aws/eu".to_owned()),
        probe: Some(tidegate_api::EdgeProbe::default()),
        health: "down".to_owned(),
        ..PublicEdgeLine::default()
    };
    scene.dns = Some(Dns { edges: vec![edge], ..Dns::default() });
    scene.add_database(DatabaseLine {
        serves: true,
        primary: Some("pg-b".to_owned()),
        risks: vec!["no standby could be promoted".to_owned()],
        ..DatabaseLine::default()
    });
    scene.warn(Kind::DatabaseAtRisk, "database orders: no standby could be promoted");
    scene.raise(Alarm::ClusterUnreachable { cluster: ClusterIx(0), api_error: String::new() }, "its agent is silent");
    scene.unprotect("azure", ItemKind::Probers);
    scene.warn(Kind::SomethingDown, "2 down");
    scene.warn(Kind::TooFewVoters, "2 of 3");
    scene.warn(Kind::ServerUnfit, "only 2 of 3 declared servers are running");

    let problem = scene.only_problem();
    assert_eq!((problem.id.as_str(), problem.title.as_str()), ("provider:aws", "Provider aws is down"));
    assert_eq!(problem.severity, ProblemSeverity::Major);
    assert_eq!(problem.since_ms, scene.now.wall.0 - 60_000);
    assert_eq!(problem.impact.summary, "No service is seen failing because of this.");
    assert!(problem.cause.starts_with("The provider aws has an outage"), "{problem:#?}");
    assert_eq!(problem.response, "Tidegate sends no traffic to aws. Traffic goes to gcp/eu.");
    assert!(problem.next_step.text.starts_with("No traffic is left to move."), "{problem:#?}");
    assert_eq!(problem.next_step.command, "tidegate explain provider aws");
    let subjects = problem.consequences.iter().filter_map(|consequence| consequence.subject.as_ref());
    let kinds: BTreeSet<ReferenceKind> = subjects.map(|subject| subject.kind).collect();
    let expected = [
        ReferenceKind::Region,
        ReferenceKind::Prober,
        ReferenceKind::Edge,
        ReferenceKind::Server,
        ReferenceKind::StoreMember,
        ReferenceKind::Cluster,
        ReferenceKind::Database,
        ReferenceKind::Loss,
    ];
    assert_eq!(kinds, BTreeSet::from(expected));

    scene.fail("shop", 40);
    let problem = scene.only_problem();
    assert_eq!(problem.severity, ProblemSeverity::Critical);
    assert_eq!(problem.impact.summary, "40 % of the requests to shop fail.");
    Ok(())
}

#[tokio::test]
async fn lost_cloud_says_why_its_traffic_stays() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.lose_aws()?;
    scene.route_to(AWS)?;
    scene.status.automation_safety.on = false;
    let problems = scene.problems();
    assert_eq!(ids(&problems), ["provider:aws", "automation"]);
    let cloud = &problems[0];
    assert_eq!(cloud.response, "The traffic of shop/all still goes to aws, because safety automation is paused.");
    assert!(cloud.next_step.command.starts_with("tidegate automation resume"), "{cloud:#?}");
    Ok(())
}

#[tokio::test]
async fn bad_release_with_passing_health_checks_asks_for_a_rollback() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 92);
    scene.measure(RegionIx(1), 90);
    scene.measure(GCP, 94);
    scene.raise(Alarm::FailureFollowed { service: SHOP }, "shop: the failures followed the traffic");

    let problem = scene.only_problem();
    assert_eq!((problem.id.as_str(), problem.title.as_str()), ("service:shop", "shop fails in every region"));
    assert_eq!(problem.severity, ProblemSeverity::Critical);
    assert_eq!(problem.impact.summary, "92 % of the requests to shop fail.");
    assert!(problem.cause.contains("bad release"), "{problem:#?}");
    assert!(problem.evidence.contains(&"gcp/eu: 94 % of the requests fail, and 0 of 1 endpoints are down".to_owned()));
    assert!(problem.response.starts_with("Moving traffic does not help"), "{problem:#?}");
    assert!(problem.next_step.text.starts_with("Roll back the latest release of shop"), "{problem:#?}");

    // A cloud that is lost at the same time is another problem, and is not blamed for the errors.
    scene.lose_aws()?;
    let problems = scene.problems();
    assert_eq!(ids(&problems), ["service:shop", "provider:aws"]);
    assert!(problems[1].impact.services.is_empty(), "{problems:#?}");
    Ok(())
}

#[tokio::test]
async fn errors_in_one_region_are_not_said_to_be_everywhere() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 45);
    scene.measure(AWS, 90);
    scene.measure(GCP, 0);
    assert!(scene.only_problem().cause.starts_with("Requests to shop fail in aws/eu,"));
    assert_eq!(scene.only_problem().origin, None);
    scene.failing[0].figures.failed_by_backends = 45;
    assert_eq!(scene.only_problem().origin, Some(tidegate_api::Origin::Application));
    Ok(())
}

#[tokio::test]
async fn write_pause_of_a_move_is_not_a_bad_release() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 30);
    let migration = Some(tidegate_api::MigrationLine { kind: "move".into(), ..Default::default() });
    let (name, phase) = ("shop/eu".into(), "copying".into());
    scene.volumes.push(tidegate_api::VolumeLine { name, phase, migration, ..Default::default() });
    assert_eq!(scene.only_problem().runbook, "bad-release");

    scene.volumes[0].phase = "restoring".into();
    let problem = scene.only_problem();
    assert_eq!(problem.title, "shop/eu is stopped while its volumes move");
    assert_eq!(problem.impact.services[0].service, "shop");
    Ok(())
}

#[tokio::test]
async fn errors_just_after_a_write_pause_are_not_a_bad_release() -> Result<()> {
    const RESUMING: &str = "shop/eu is resuming after a write pause";
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 30);
    let migration = Some(tidegate_api::MigrationLine::default());
    let (name, phase) = ("shop/eu".into(), "routing".into());
    scene.volumes.push(tidegate_api::VolumeLine { name, phase, migration, ..Default::default() });
    assert_eq!(scene.only_problem().title, RESUMING);

    scene.volumes[0].phase = "serving".into();
    scene.volumes[0].migration = None;
    for (ago_ms, pause_ms, title) in
        [(5_000, 90_000, RESUMING), (5_000, 0, "Requests to shop fail"), (21_000, 90_000, "Requests to shop fail")]
    {
        let ended_ms = Some(scene.now.wall.0 - ago_ms);
        let write_pause_ms = Some(pause_ms);
        scene.volumes[0].last = Some(tidegate_api::MigrationLine { ended_ms, write_pause_ms, ..Default::default() });
        assert_eq!(scene.only_problem().title, title);
    }
    Ok(())
}

#[tokio::test]
async fn errors_that_retries_hide_are_a_warning() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.failing_tries.push(tidegate_api::render::requests::service("shop", 100, 30));
    let problem = scene.only_problem();
    assert_eq!(problem.title, "Endpoints of shop return errors");
    assert_eq!(problem.severity, ProblemSeverity::Warning);

    scene.fail("shop", 30);
    assert_eq!(scene.only_problem().title, "Requests to shop fail");
    Ok(())
}

#[tokio::test]
async fn release_that_fails_every_health_check_is_not_three_lost_clouds() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    for verdict in Arc::make_mut(&mut scene.model.verdicts) {
        verdict.health = Health::Down;
    }
    scene.fail("shop", 100);
    scene.raise(Alarm::AllDown { class: ClassIx(0) }, "shop/all has nowhere to go");
    let problem = scene.only_problem();
    assert_eq!((problem.id.as_str(), problem.severity), ("all-regions", ProblemSeverity::Critical));
    assert!(problem.next_step.text.starts_with("Roll back"), "{problem:#?}");
    Ok(())
}

#[tokio::test]
async fn dead_store_member_explains_the_lost_protection() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.kill_store_member();

    let problem = scene.only_problem();
    assert_eq!(problem.title, "Tidegate's store member etcd-1 is down");
    assert!(problem.impact.summary.starts_with("This does not affect requests. If one more"), "{problem:#?}");
    assert!(problem.cause.ends_with("it does not answer"), "{problem:#?}");
    assert!(problem.next_step.text.starts_with("Start the member etcd-1 again."), "{problem:#?}");
    assert_eq!(problem.references, [Reference::new(ReferenceKind::StoreMember, "etcd-1")]);
    assert_eq!(problem.consequences[0].subject, Some(Reference::new(ReferenceKind::Loss, "gcp")));

    // Nothing says that the member ran in the lost cloud.
    scene.lose_aws()?;
    assert_eq!(ids(&scene.problems()), ["provider:aws", "store-member:etcd-1"]);
    Ok(())
}

#[tokio::test]
async fn blocked_failover_names_the_blocker_and_its_runbook() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    let outage = "database orders is BLOCKED and not accepting writes".to_owned();
    let blocker = BlockerLine {
        member: Some("pg-b".to_owned()),
        why: "is missing the last 42.0 s".to_owned(),
        remedy: "an admin accepts the loss".to_owned(),
        runbook: "blocked-lag".to_owned(),
    };
    scene.add_database(DatabaseLine {
        primary: Some("pg-a".to_owned()),
        outage: Some(outage.clone()),
        blockers: vec![blocker],
        remedies: vec!["pg-b: an admin accepts the loss".to_owned()],
        ..DatabaseLine::default()
    });
    scene.conditions.push(Condition::failed(Kind::DatabaseDown, outage));
    scene.fail("shop", 30);
    scene.measure(RegionIx(1), 30);
    scene.measure(GCP, 30);

    let problem = scene.only_problem();
    assert_eq!(problem.title, "The failover of database orders is blocked");
    assert_eq!(problem.impact.summary, "30 % of the requests to shop fail. Nothing can be written to database orders.");
    assert!(problem.cause.ends_with("pg-b is missing the last 42.0 s."), "{problem:#?}");
    assert!(problem.next_step.text.starts_with("Start the old primary pg-a again."), "{problem:#?}");
    assert_eq!(problem.next_step.command, "tidegate promote orders --break-glass --loss-bound unknown --dry-run");
    assert_eq!(problem.runbook, "blocked-lag");

    // It has a fix of its own, so it does not disappear in the outage that began it.
    scene.lose_aws()?;
    assert_eq!(ids(&scene.problems()), ["database:orders", "provider:aws"]);
    Ok(())
}

/// The example fleet, with its pods in two clusters.
fn with_clusters() -> Result<TestServer> {
    let documents = "\
apiVersion: tidegate/v1
kind: Cluster
name: nl
spec: { region: gcp/europe-west4, podsMax: 100 }
---
apiVersion: tidegate/v1
kind: Cluster
name: be
spec: { region: gcp/europe-west1, podsMax: 90 }
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/eu
spec: { target: { namespace: pay, deployment: eu, service: api }, perPod: 10 rps, scaledBy: tidegate }
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/open
spec: { target: { namespace: pay, deployment: open, service: api }, perPod: 10 rps, scaledBy: tidegate }
";
    let mut files = tidegate_config::example_payroll();
    files.push(("clusters.yaml".to_owned(), documents.to_owned()));
    server_with(files)
}

#[tokio::test]
async fn refused_scale_up_explains_the_shedding() -> Result<()> {
    let mut scene = Scene::of(with_clusters()?).await?;
    let pool = PoolIx(0);
    let placement = scene.model.fleet.placement_of(pool).clone();
    let name = &placement.name;
    let shed = Bps::clamped(2_000);
    scene.raise(Alarm::Shedding { class: placement.classes[0], group: GroupIx(0), shed }, "20 % is shed");
    let refusal = "the ResourceQuota pay/pods allows 4 pods";
    let problem = PoolProblem { kind: ProblemKind::Quota, message: refusal.to_owned() };
    scene.raise(Alarm::Workload { pool, problem }, refusal);
    scene.unprotect("aws", ItemKind::Capacity);
    scene.warn(Kind::AnyAlarm, "20 % is shed");

    let problem = scene.only_problem();
    let cluster = &scene.model.fleet.cluster_of(pool).name;
    assert_eq!(problem.title, format!("Cluster {cluster} refuses to scale up {name}"));
    assert_eq!(problem.severity, ProblemSeverity::Critical);
    assert!(problem.impact.summary.starts_with("20 % of the requests of payroll/"), "{problem:#?}");
    assert_eq!(problem.cause, refusal);
    assert!(problem.next_step.text.starts_with("Raise the quota"), "{problem:#?}");
    assert_eq!(problem.next_step.command, format!("tidegate explain workload {name}"));
    assert_eq!(problem.runbook, "workload-problem");
    Ok(())
}

#[tokio::test]
async fn missing_control_plane_document_is_one_problem() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    let (undeclared, declare) = tidegate_api::checks::UNDECLARED_CONTROL_PLANE;
    scene.warn(Kind::ControlPlaneUndeclared, undeclared);
    scene.readiness.losses.push(LossReadiness {
        location: "aws".to_owned(),
        protection: Protection::Unverified,
        items: vec![ReadinessItem::unverified(ItemKind::Servers, "servers", declare)],
        last_drilled_ms: None,
        accepted_gaps: Vec::new(),
    });
    let problem = scene.only_problem();
    assert_eq!(problem.title, "The fleet does not say where its servers run");
    assert_eq!(problem.consequences.len(), 1);
    Ok(())
}

#[tokio::test]
async fn every_kind_of_condition_is_shown_also_during_an_outage() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.lose_aws()?;
    scene.unprotect("gcp", ItemKind::Certificates);
    assert_eq!(ids(&scene.problems()), ["provider:aws", "unprotected:certificates"]);
    for kind in Kind::ALL.iter().filter(|kind| !kind.entry().is_summary) {
        scene.conditions = vec![Condition::warning(*kind, "its finding")];
        let shown = format!("{:?}", scene.problems());
        assert!(shown.contains("its finding") || shown.contains(kind.entry().title), "{kind:?}");
    }
    Ok(())
}

#[tokio::test]
async fn problems_keep_the_ids_of_their_alerts_and_checks() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    let mut seen = Vec::new();
    for kind in Kind::ALL.iter().filter(|kind| !kind.entry().is_summary) {
        scene.conditions = vec![Condition::warning(*kind, "its finding")];
        for problem in scene.problems() {
            if let Some(name) = problem.id.strip_prefix("alert:") {
                assert_eq!(kind.entry().alert.map(|alert| alert.name), Some(name), "{kind:?}");
            }
            seen.push(problem.id);
        }
    }
    assert!(seen.iter().any(|id| id.starts_with("alert:Tidegate")), "{seen:?}");
    assert!(seen.iter().any(|id| id == "check:edges-are-connected"), "{seen:?}");
    Ok(())
}

#[tokio::test]
async fn route_covers_the_checks_and_its_runbooks_are_served() -> Result<()> {
    let server = three_clouds()?;
    let found: Problems = server.get("/v1/problems").await?;
    assert!(ids(&found.problems).contains(&"check:edges-are-connected"), "{found:#?}");
    assert_eq!(server.app.problems.latest().as_deref(), Some(&found));
    for problem in &found.problems {
        let runbook: Runbook = server.get(&format!("/v1/runbooks/{}", problem.runbook)).await?;
        assert!(runbook.page.starts_with("# "), "{runbook:?}");
    }
    assert_eq!(server.text("/v1/runbooks/no-such-page").await?.0, StatusCode::NOT_FOUND);
    Ok(())
}

#[tokio::test]
async fn endpoints_are_filtered_and_paged_with_the_worst_first() -> Result<()> {
    let server = three_clouds()?;
    let mut model = Model::clone(&*server.app.model.latest().context("a snapshot")?);
    let last = EndpointIx(2);
    let last_name = model.fleet.endpoints[last.at()].name.to_string();
    Arc::make_mut(&mut model.state).endpoints[last.at()].health = Health::Down;
    server.app.publish_model(Some(Arc::new(model)));

    let first: Endpoints = server.get("/v1/endpoints?limit=2").await?;
    assert_eq!((first.total, first.endpoints.len(), first.by_health["down"]), (3, 2, 1));
    assert_eq!(first.endpoints[0].name, last_name);
    let second: Endpoints = server.get("/v1/endpoints?limit=2&offset=2").await?;
    assert!(second.endpoints.len() == 1 && !first.endpoints.iter().any(|line| line.name == second.endpoints[0].name));
    for query in ["health=down", "location=aws", "location=gcp/eu&service=shop", "search=AZURE"] {
        let page: Endpoints = server.get(&format!("/v1/endpoints?{query}")).await?;
        assert_eq!((page.total, page.endpoints.len()), (1, 1), "{query}");
    }
    for query in ["health=sick", "location=mars", "service=none"] {
        assert!(server.text(&format!("/v1/endpoints?{query}")).await?.0.is_client_error(), "{query}");
    }
    Ok(())
}

#[tokio::test]
async fn store_members_are_listed_with_their_problems() -> Result<()> {
    let server = three_clouds()?;
    let dead = Member::new("etcd-1", ComponentHealth::broken("refused", clock::mono()));
    let members = vec![dead, Member::new("etcd-2", ComponentHealth::Working)];
    let store = Some(StoreEvidence { members, ..StoreEvidence::default() });
    server.app.control_plane.set_evidence(ControlPlaneEvidence { store, ..ControlPlaneEvidence::default() });
    let stores: Stores = server.get("/v1/store/members").await?;
    let members = stores.store.context("the store")?.members;
    assert_eq!((members[0].state.as_str(), members[0].problem.as_deref()), ("failed", Some("refused")));
    assert_eq!((members[1].state.as_str(), members[1].failed_for_ms), ("ok", None));
    Ok(())
}
