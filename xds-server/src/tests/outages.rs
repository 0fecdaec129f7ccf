//! Tests of `status`, `check` and the alerts on two clouds with one prober each, where no quorum is possible.

use super::TestServer;
use crate::runtime::clock;
use crate::start;
use anyhow::{Context, Result, anyhow};
use std::sync::Arc;
use tidegate_api::{Checks, Status};
use tidegate_conditions::alerts::active_alerts;
use tidegate_controller::{IncomingReport, Input, persist};
use tidegate_domain::TargetState::{self, Failing, Ok as Up};
use tidegate_domain::{GroupIx, Mono, PathFailure, PathFrom, RegionIx, RttClass, ServiceIx, VantageHealth};
use tidegate_readiness::control_plane::{ComponentHealth, ControlPlaneEvidence};

const DOCUMENTS: [(&str, &str, &str); 9] = [
    ("Area", "eu", "{ rings: [[eu]] }"),
    ("ClientGroup", "edge", "{ area: eu, jurisdiction: DE }"),
    ("Provider", "one", "{}"),
    ("Provider", "two", "{}"),
    ("Region", "one/a", "{ jurisdiction: DE, area: eu, capacity: 200 rps, costPerMillion: $0.20 }"),
    ("Region", "two/a", "{ jurisdiction: FR, area: eu, capacity: 200 rps, costPerMillion: $0.30 }"),
    ("Vantage", "one", "{ region: one/a, gossip: '127.0.0.1:7001' }"),
    ("Vantage", "two", "{ region: two/a, gossip: '127.0.0.1:7002' }"),
    (
        "Service",
        "web",
        "{ listener: { name: public, address: 127.0.0.1, port: 7200, trustedHops: [] }, \
         healthCheck: { http: { path: / } }, \
         classes: [{ name: all, permitted: [DE, FR], demand: { edge: 50 rps } }], endpoints: [\
         { name: a-0, region: one/a, host: 127.0.0.1, port: 7300 }, \
         { name: a-1, region: one/a, host: 127.0.0.1, port: 7301 }, \
         { name: b-0, region: two/a, host: 127.0.0.1, port: 7302 }] }",
    ),
];

/// A server to which each of `probers` has reported `targets`.
fn two_clouds(probers: &[&str], targets: [TargetState; 3]) -> Result<TestServer> {
    let document =
        |(kind, name, spec)| format!("---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {spec}\n");
    // Reports must stay fresh on a slow machine.
    let text = DOCUMENTS.map(document).concat() + &document(("Rules", "rules", "{ reportFresh: 60s }"));
    let loaded = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)])?;
    let (dir, revision) = (tempfile::tempdir()?, loaded.fleet.revision.short());
    let mut server = TestServer::on(start::open(&dir.path().join("store"))?, Arc::new(dir), "")?;
    let candidate = start::candidate(loaded, &server.app.metrics.widenings_refused).map_err(|e| anyhow!("{e:?}"))?;
    let loaded = persist::load(&*server.app.store, candidate, "0.0.0")?;
    server.process(Input::Loaded(Box::new(loaded)))?;
    for prober in probers {
        server.process(Input::Report(IncomingReport {
            is_signed: false,
            vantage: (*prober).to_owned(),
            incarnation: 1,
            sequence: 1,
            revision,
            local_health: VantageHealth { references_reached: 0, reference_networks: 0, unreliable: false },
            targets: targets.to_vec(),
            rtt: vec![RttClass(4); targets.len()],
            causes: Vec::new(),
        }))?;
    }
    server.process(Input::Tick)?;
    observe_probers(&server)?;
    Ok(server)
}

/// Does the work of the server's monitor, and makes each fault older than a restart could explain.
fn observe_probers(server: &TestServer) -> Result<()> {
    let model = server.app.model.latest().context("a snapshot")?;
    let mut evidence = ControlPlaneEvidence::from_model(&model, clock::mono());
    for prober in &mut evidence.probers {
        if let ComponentHealth::Broken { since, .. } = &mut prober.condition {
            *since = Mono(0);
        }
    }
    server.app.control_plane.set_evidence(evidence);
    Ok(())
}

async fn grade(server: &TestServer, check: &str) -> Result<String> {
    let checks: Checks = server.get("/v1/checks").await?;
    Ok(checks.checks.into_iter().find(|c| c.name == check).context("no such check")?.grade)
}

#[tokio::test]
async fn unreachable_region_pages_unless_a_prober_sees_it_healthy() -> Result<()> {
    for (seen, is_lost) in [(Failing, true), (Up, false)] {
        let server = two_clouds(&["two"], [seen, seen, Up])?;
        let mut model = (*server.app.model.latest().context("a snapshot")?).clone();
        Arc::make_mut(&mut model.state).paths = vec![PathFailure {
            from: PathFrom::Group(GroupIx(0)),
            to: RegionIx(0),
            service: Some(ServiceIx(0)),
            since: clock::mono(),
            healthy_since: None,
            recoveries: 0,
            failing: 1,
            near: 1,
            healthy: 0,
            elsewhere: 0,
        }];
        let rules: Vec<&str> = active_alerts(&server.app.conditions(&model)).into_keys().map(|key| key.rule).collect();
        assert!(rules.contains(&"TidegatePathFailing"), "{rules:?}");
        assert_eq!(rules.contains(&"TidegateRegionUnreachable"), is_lost, "{rules:?}");
        server.app.publish_model(Some(Arc::new(model)));
        assert_eq!(grade(&server, "nothing is down").await? == "warning", is_lost);
        // The prober that died with its cloud fails no check.
        assert_eq!(grade(&server, "every single loss would be detected").await? == "failed", !is_lost);
    }
    Ok(())
}

#[tokio::test]
async fn silent_prober_leaves_the_other_cloud_unprotected() -> Result<()> {
    let status: Status = two_clouds(&["one", "two"], [Up; 3])?.get("/v1/status").await?;
    assert!(status.summary == "ok" && status.unprotected.is_empty(), "{status:?}");
    let server = two_clouds(&["one"], [Up; 3])?;
    let status: Status = server.get("/v1/status").await?;
    let cause = "no prober would be left to probe one/a, because prober two";
    let is_listed = status.unprotected.iter().any(|line| line.starts_with("if one fails, ") && line.contains(cause));
    assert!(is_listed && status.summary == "degraded", "{status:?}");
    assert_eq!(grade(&server, "vantages vote").await?, "warning");
    Ok(())
}

#[tokio::test]
async fn endpoint_that_fails_without_a_quorum_is_listed() -> Result<()> {
    let status: Status = two_clouds(&["two"], [Failing, Up, Up])?.get("/v1/status").await?;
    let is_listed = status.unhealthy.iter().any(|u| u.what == "endpoint a-0" && u.health == "unknown");
    assert!(is_listed && status.summary == "degraded", "{status:?}");
    Ok(())
}
