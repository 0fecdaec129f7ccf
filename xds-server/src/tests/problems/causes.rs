//! Tests that a diagnosis claims only what the probes show.

use super::*;
use tidegate_api::{Origin, Overload};
use tidegate_conditions::status;
use tidegate_domain::ProbeFailure::{NoConnection, Refused, Status};
use tidegate_domain::{PassiveFailure, PathFailure, PathFrom, RolloutStage};
use tidegate_store::record::Rollout;

#[tokio::test]
async fn failing_application_is_not_blamed_on_its_cloud() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.lose_aws()?;
    assert_eq!(scene.only_problem().origin, Some(Origin::Cloud));
    for (failure, how) in [(Status(503), "HTTP 503"), (Refused, "connection refused")] {
        for prober in 0..3 {
            scene.report(prober, Some(failure));
        }
        let problem = scene.only_problem();
        assert_eq!(problem.origin, Some(Origin::Application));
        assert!(problem.cause.starts_with(&format!("shop fails its health check in aws/eu ({how}).")), "{problem:#?}");
        assert!(!problem.next_step.text.contains("status page"), "{problem:#?}");
        assert!(status::unhealthy(&scene.model, scene.now.mono)[0].evidence.contains(how));
    }
    Ok(())
}

#[tokio::test]
async fn endpoints_that_work_from_inside_point_to_the_network() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.lose_aws()?;
    scene.report(0, None);
    assert_eq!(scene.only_problem().origin, Some(Origin::Network));
    Ok(())
}

#[tokio::test]
async fn region_that_has_just_returned_is_no_fault_of_the_network() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.report(0, None);
    scene.report(1, None);
    scene.report(2, Some(NoConnection));
    let now = scene.now.mono;
    let state = Arc::make_mut(&mut scene.model.state);
    state.endpoints.iter_mut().for_each(|endpoint| endpoint.health = Health::Healthy);
    state.paths = vec![PathFailure {
        from: PathFrom::Provider(ProviderIx(2)),
        to: AWS,
        service: None,
        since: clock::earlier(now, AGE),
        healthy_since: None,
        recoveries: 0,
        failing: 1,
        near: 1,
        healthy: 2,
        elsewhere: 2,
    }];
    for (healthy_for, origin) in [(Millis(500), None), (AGE, Some(Origin::Network))] {
        let returned = (Health::Healthy, clock::earlier(now, healthy_for));
        Arc::make_mut(&mut scene.model.state).regions = vec![returned; PROVIDERS.len()];
        assert_eq!(scene.only_problem().origin, origin, "healthy for {healthy_for}");
    }
    Arc::make_mut(&mut scene.model.state).endpoints[0].since = now;
    assert_eq!(scene.only_problem().origin, None, "an endpoint returns before its region");
    Ok(())
}

#[tokio::test]
async fn ambiguous_observations_claim_no_origin() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.lose_aws()?;
    scene.report(0, Some(NoConnection));
    assert_eq!(scene.only_problem().origin, None, "dead hosts or a firewall");
    scene.now.mono = scene.now.mono + AGE;
    Arc::make_mut(&mut scene.model.verdicts).iter_mut().for_each(|verdict| verdict.since = scene.now.mono);
    scene.lose_aws()?;
    assert_eq!(scene.only_problem().origin, None, "the prober died long before");
    Arc::make_mut(&mut scene.model.reports).fill(None);
    assert_eq!(scene.only_problem().origin, None, "the server hears nobody");
    scene.lose_aws()?;
    Arc::make_mut(&mut scene.model.fleet).vantages[0].region = GCP;
    assert_eq!(scene.only_problem().origin, None, "aws has no prober");
    Ok(())
}

#[tokio::test]
async fn errors_of_one_client_group_are_not_blamed_on_the_application() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 92);
    scene.measure(RegionIx(1), 90);
    scene.measure(GCP, 94);
    assert_eq!(scene.only_problem().origin, None, "the group's proxies may be cut off");
    Arc::make_mut(&mut scene.model.edge_measurements).traffic[1].group = GroupIx(1);
    assert_eq!(scene.only_problem().origin, Some(Origin::Application));
    Ok(())
}

#[tokio::test]
async fn errors_that_backends_sent_are_blamed_on_the_application() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 92);
    scene.measure(RegionIx(1), 90);
    scene.measure(GCP, 94);
    for (by_backends, origin) in [(46, None), (47, Some(Origin::Application))] {
        scene.failing[0].figures.failed_by_backends = by_backends;
        assert_eq!(scene.only_problem().origin, origin, "{by_backends} of 92");
    }
    Ok(())
}

#[tokio::test]
async fn overloaded_service_is_not_blamed_on_a_release() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 20);
    scene.failing[0].figures.failed_by_backends = 20;
    scene.measure(AWS, 20);
    scene.measure(GCP, 20);
    scene.overloads.insert("shop".to_owned(), Overload::Possible);
    assert_eq!(scene.only_problem().origin, None);

    scene.overloads.insert("shop".to_owned(), Overload::Shown { rps: 600, usual_rps: 200 });
    let problem = scene.only_problem();
    assert_eq!(problem.origin, Some(Origin::Capacity));
    assert!(problem.next_step.text.starts_with("Add capacity") && !problem.cause.contains("release"), "{problem:#?}");
    Ok(())
}

#[tokio::test]
async fn lack_of_pods_does_not_explain_that_every_request_fails() -> Result<()> {
    let mut scene = Scene::of(with_clusters()?).await?;
    let pool = PoolIx(0);
    let region = scene.model.fleet.cluster_of(pool).region;
    let problem = PoolProblem { kind: ProblemKind::Unplaced, message: "too few pods are ready".to_owned() };
    scene.raise(Alarm::Workload { pool, problem }, "too few pods are ready");
    scene.fail("payroll", 100);
    scene.failing[0].figures.failed_by_backends = 100;
    scene.measure(region, 100);
    let problems = scene.problems();
    assert_eq!(problems[0].title, "Requests to payroll fail", "{problems:#?}");
    assert_eq!(problems[0].origin, Some(Origin::Application));

    scene.model.edge_measurements = Default::default();
    scene.measure(region, 40);
    assert!(scene.only_problem().title.contains("has too few pods"));

    // Without a ready pod, the errors may come from a gateway.
    scene.model.edge_measurements = Default::default();
    scene.measure(region, 100);
    let problem = PoolProblem { kind: ProblemKind::NoneReady, message: "no pod is ready".to_owned() };
    scene.raise(Alarm::Workload { pool, problem }, "no pod is ready");
    assert_eq!(scene.only_problem().origin, None);
    Ok(())
}

/// `edge-proxy` limits retries, so it may try only one of the failing regions.
#[tokio::test]
async fn region_whose_backends_send_errors_keeps_the_origin() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.fail("shop", 100);
    scene.measure(AWS, 100);
    Arc::make_mut(&mut scene.model.state).passive_failures = vec![PassiveFailure {
        service: SHOP,
        region: AWS,
        health: Health::Down,
        since: scene.now.mono,
        last_seen: scene.now.mono,
        relapses: 0,
        affected: 1,
        edges: 1,
        rate: Bps::FULL,
    }];
    for (by_backends, origin) in [(0, None), (100, Some(Origin::Application))] {
        scene.failing[0].figures.failed_by_backends = by_backends;
        let problem = scene.only_problem();
        assert_eq!((problem.title.as_str(), problem.origin), ("shop fails requests in aws/eu", origin));
    }

    // The errors that backends sent are not counted by region, so they may all be the other region's.
    let failures = &mut Arc::make_mut(&mut scene.model.state).passive_failures;
    failures.push(PassiveFailure { region: GCP, ..failures[0] });
    assert!(scene.problems().iter().all(|problem| problem.origin.is_none()));
    Ok(())
}

#[tokio::test]
async fn rollback_blames_the_change_only_if_it_was_at_fault() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.model.is_rollback_confirmed = true;
    let reasons = [
        ("the edge refused it: the port is in use", Some(Origin::OwnChange), "Correct the change"),
        ("another plan had to be published to all edges meanwhile: no weight moves", None, "Its trial was"),
        ("the server that started it stopped, or is no longer the leader", None, "Its trial was"),
        ("the edge went away", None, "Check the proxy's log"),
        ("the edge's requests got worse: 9 of 10 failed", Some(Origin::OwnChange), "Correct the change"),
    ];
    for (why, origin, next_step) in reasons {
        scene.model.rollout = Some(Rollout {
            id: 7,
            at: scene.now.wall,
            by: Default::default(),
            reason: String::new(),
            from: Default::default(),
            to: Default::default(),
            documents: Default::default(),
            changes: Vec::new(),
            edge: "proxy".to_owned(),
            group: "edge".to_owned(),
            decision: 0,
            sequence: 0,
            plan: None,
            stage: RolloutStage::RolledBack,
            why: why.to_owned(),
            ended: Some(scene.now.wall),
        });
        let problem = scene.only_problem();
        assert_eq!(problem.origin, origin, "{why}");
        assert!(problem.next_step.text.starts_with(next_step), "{problem:#?}");
    }

    scene.model.is_rollback_confirmed = false;
    assert_eq!(scene.only_problem().origin, None, "this server has not seen the errors end");

    scene.model.is_rollback_confirmed = true;
    scene.fail("shop", 100);
    let problems = scene.problems();
    assert!(problems.iter().all(|problem| problem.origin.is_none()), "the errors outlast the change: {problems:#?}");

    scene.failing[0].figures.failed_by_backends = 100;
    let blames_application =
        |scene: &Scene| scene.problems().iter().any(|problem| problem.origin == Some(Origin::Application));
    assert!(!blames_application(&scene), "the canary's own errors are still counted");
    scene.now.wall = scene.now.wall + Millis(20_000);
    assert!(blames_application(&scene), "the errors have gone on without the change");
    Ok(())
}

#[tokio::test]
async fn one_dead_endpoint_is_a_warning() -> Result<()> {
    let second = "endpoints: [{ name: second, region: aws/eu, host: 127.0.0.1, port: 7309 }, ";
    let mut scene =
        Scene::of(server_with(vec![("fleet.yaml".to_owned(), documents().replace("endpoints: [", second))])?).await?;
    for verdict in Arc::make_mut(&mut scene.model.verdicts) {
        if scene.model.fleet.subject_name(verdict.subject) == "second" {
            verdict.health = Health::Down;
        }
    }
    let problem = scene.only_problem();
    assert_eq!((problem.title.as_str(), problem.severity), ("1 of 4 endpoints is down", ProblemSeverity::Warning));
    assert_eq!(status::unhealthy(&scene.model, scene.now.mono)[0].what, "1 of 4 endpoints");
    Ok(())
}

#[tokio::test]
async fn running_failover_is_in_the_status() -> Result<()> {
    let scene = Scene::of(three_clouds()?).await?;
    let databases = ["steady", "fencing"].map(|phase| DatabaseLine {
        name: "orders".into(),
        phase: phase.into(),
        ..Default::default()
    });
    assert_eq!(
        status::moves(&scene.model, databases.iter(), &[]),
        ["database orders is changing its primary: fencing"]
    );
    Ok(())
}

#[tokio::test]
async fn planned_region_whose_requests_all_fail_is_named_although_retries_hide_it() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.model.failing_sites.push(tidegate_controller::FailingSite {
        class: "shop/all".into(),
        region: "aws/eu".into(),
        errors: 6,
        first_error: clock::earlier(scene.now.mono, AGE),
        last_error: scene.now.mono,
    });
    scene.route_to(AWS)?;
    assert_eq!(scene.only_problem().title, "shop fails requests in aws/eu");

    // Requests that hang there time out without a retry. They are too few to make the service count as failing.
    let figures = RequestFigures { requests: 1_000, failed: 13, ..RequestFigures::default() };
    scene.with_errors.push(ImpactLine { name: "shop".to_owned(), state: "ok".to_owned(), figures });
    let problem = scene.only_problem();
    assert_eq!(problem.impact.summary, "1.3 % of the requests to shop failed in the last minute.");
    assert_eq!(problem.severity, ProblemSeverity::Warning);

    scene.route_to(GCP)?;
    assert!(scene.problems().is_empty());
    Ok(())
}

#[tokio::test]
async fn server_without_any_prober_says_that_it_is_blind() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    scene.control_plane.probers = PROVIDERS.map(|name| scene.broken(name)).into();
    let problem = scene.only_problem();
    assert_eq!((problem.title.as_str(), problem.origin), ("No prober can vote", Some(Origin::Blind)));
    Ok(())
}

#[tokio::test]
async fn restarts_of_proxies_are_one_problem_that_grows_with_a_crash_loop() -> Result<()> {
    let mut scene = Scene::of(three_clouds()?).await?;
    let at = scene.now.mono;
    let restart = |proxy: &str, count| super::ProxyRestart {
        proxy: proxy.to_owned(),
        group: "edge".to_owned(),
        at,
        unseen_for: Millis(2_100),
        count,
        is_connected: true,
    };
    scene.restarts = vec![restart("a", 1)];
    let problem = scene.only_problem();
    assert_eq!(problem.cause, "proxy a of group edge started again, 3 s after its connection was last seen");
    assert_eq!((problem.severity, problem.origin), (ProblemSeverity::Notice, Some(Origin::Entry)));

    scene.restarts.push(restart("b", 3));
    let problem = scene.only_problem();
    assert_eq!((problem.title.as_str(), problem.severity), ("The proxy b keeps restarting", ProblemSeverity::Warning));

    scene.now.mono = at + Millis(300_000);
    scene.model.cycled = scene.now.mono;
    assert!(scene.only_problem().evidence.is_empty(), "only the crash loop is still listed");
    scene.now.mono = at + Millis(360_000);
    scene.model.cycled = scene.now.mono;
    assert!(scene.problems().is_empty());
    Ok(())
}
