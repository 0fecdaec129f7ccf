//! Makes an episode's events happen to one side.

use super::application::{Application, Backend, Injection, Scope, Symptom};
use super::episode::{Cloud, Episode, Event, EventKind};
use super::side::{Balancer, Side};
use super::tidegate::Component;
use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::try_join_all;
use http::StatusCode;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const PREFERRED: Scope = Scope::Cloud(Cloud::Preferred);
const UNHEALTHY: Symptom = Symptom::FailsHealthCheck(StatusCode::SERVICE_UNAVAILABLE);
const AGENTS: [Component; 2] = [Component::Prober(Cloud::Preferred), Component::ClusterAgent(Cloud::Preferred)];
/// A backend that is about to stop fails its health check for this long, and keeps serving.
const LAME_DUCK: Duration = Duration::from_secs(3);
/// A backend takes this long to start again.
const RESTART: Duration = Duration::from_secs(1);
/// A rolling deploy waits this long after each backend, and a crashing backend runs this long.
const PAUSE: Duration = Duration::from_secs(3);

/// Returns the time since `began` at which the last event ended.
pub(super) async fn play(side: &Side<'_>, episode: &Episode, began: Instant) -> Result<Duration> {
    let each = episode.events.iter().map(|event| async move {
        sleep_until(began + Duration::from_secs(event.start_s)).await;
        let end = Instant::now() + Duration::from_secs(event.seconds);
        play_event(side, event, sleep_until(end).map(Ok))
            .await
            .with_context(|| format!("{} with {}", event.kind, side.proxy))
    });
    try_join_all(each).await?;
    Ok(began.elapsed())
}

/// Starts the event, and keeps its symptoms and its dead processes until `end` completes.
pub(super) async fn play_event(side: &Side<'_>, event: &Event, end: impl Future<Output = Result<()>>) -> Result<()> {
    let duration = Duration::from_secs(event.seconds);
    let mut injections: Vec<Injection> = inject_symptoms(&side.application, event.kind);
    let mut inject = |scope: Scope, symptoms: &[Symptom]| {
        injections.extend(symptoms.iter().map(|symptom| side.application.inject(scope, *symptom)));
    };
    match event.kind {
        EventKind::RollingDeploy => rolling_deploy(side).await?,
        EventKind::BlueGreen => blue_green(side).await?,
        EventKind::ReplacedPod => match &side.namespace {
            Some(namespace) => namespace.evict_pods().await?,
            None => replace(&side.application, first_backend(side)?, duration.saturating_sub(LAME_DUCK)).await,
        },
        EventKind::BrokenSideService => {
            side.namespace.as_ref().context("only pods have side services")?.break_ads().await?
        }
        EventKind::HungBackend => inject(Scope::Backend(first_backend(side)?.address), &[Symptom::Hangs]),
        EventKind::HiddenHungBackend => inject(Scope::Backend(first_backend(side)?.address), &[Symptom::HangsRequests]),
        EventKind::BadPod => inject(Scope::Backend(first_backend(side)?.address), &[Symptom::ReturnsErrors]),
        EventKind::CutBodies => inject(Scope::Backend(first_backend(side)?.address), &[Symptom::CutsBodies]),
        EventKind::CrashLoop => crash_loop(&side.application, first_backend(side)?, Instant::now() + duration).await,
        EventKind::StalledProxy => side.stall_proxy(duration).await?,
        EventKind::BadConfiguration => misconfigure(side, duration).await?,
        EventKind::Drain => match &side.balancer {
            Balancer::Haproxy(haproxy) => haproxy.update(|settings| settings.is_drained = true).await?,
            Balancer::Tidegate(tidegate) => tidegate.drain().await?,
        },
        EventKind::ServerRestart => return side.restart(&[Component::Server], end).await,
        EventKind::AgentRestart => return side.restart(&AGENTS, end).await,
        EventKind::ProxyRestart => return side.restart(&[Component::Proxy], end).await,
        EventKind::LostCloud => {
            inject(PREFERRED, &[Symptom::Refuses]);
            return side.restart(&AGENTS, end).await;
        }
        EventKind::HungCloud => {
            inject(PREFERRED, &[Symptom::Hangs]);
            return side.restart(&AGENTS, end).await;
        }
        // The others are in the clients' schedule, or are only symptoms.
        _ => {}
    }
    end.await?;
    drop(injections);
    Ok(())
}

/// Starts an event that changes only how whole clouds of backends respond. Any other is left to the caller.
pub(super) fn inject_symptoms(application: &Application, kind: EventKind) -> Vec<Injection> {
    let inject = |scope: Scope, symptoms: &[Symptom]| {
        symptoms.iter().map(|symptom| application.inject(scope, *symptom)).collect()
    };
    match kind {
        EventKind::FailingWrites => inject(PREFERRED, &[UNHEALTHY, Symptom::FailsWrites]),
        EventKind::Blip => inject(PREFERRED, &[UNHEALTHY, Symptom::FailsRequests]),
        EventKind::BlipEverywhere => inject(Scope::Everywhere, &[UNHEALTHY, Symptom::FailsRequests]),
        EventKind::WrongHealthCheck => inject(Scope::Everywhere, &[Symptom::FailsHealthCheck(StatusCode::NOT_FOUND)]),
        EventKind::SlowDependency => inject(Scope::Everywhere, &[Symptom::Slow]),
        EventKind::FailedDependency => inject(Scope::Everywhere, &[Symptom::FailsRequests]),
        EventKind::HiddenErrors => inject(PREFERRED, &[Symptom::ReturnsErrors]),
        EventKind::HiddenFailingWrites => inject(PREFERRED, &[Symptom::FailsWrites]),
        EventKind::HiddenHang => inject(PREFERRED, &[Symptom::HangsRequests]),
        _ => Vec::new(),
    }
}

fn first_backend(side: &Side<'_>) -> Result<Backend> {
    side.application.backends_in(Cloud::Preferred).first().copied().context("the preferred cloud has no backend")
}

/// Stops a backend gracefully, and starts its successor at the same address after `downtime`.
pub(super) async fn replace(application: &Application, backend: Backend, downtime: Duration) {
    let _leaving = application.inject(Scope::Backend(backend.address), UNHEALTHY);
    sleep(LAME_DUCK).await;
    let _stopped = application.inject(Scope::Backend(backend.address), Symptom::Refuses);
    sleep(downtime).await;
}

async fn rolling_deploy(side: &Side<'_>) -> Result<()> {
    if let Some(namespace) = &side.namespace {
        return namespace.roll().await;
    }
    replace_each(&side.application).await;
    Ok(())
}

/// Replaces the preferred cloud's backends in turn.
pub(super) async fn replace_each(application: &Application) {
    for (i, backend) in application.backends_in(Cloud::Preferred).into_iter().enumerate() {
        if i > 0 {
            sleep(PAUSE).await;
        }
        replace(application, backend, RESTART).await;
    }
}

pub(super) async fn crash_loop(application: &Application, backend: Backend, end: Instant) {
    while Instant::now() + RESTART <= end {
        let crashed = application.inject(Scope::Backend(backend.address), Symptom::Refuses);
        sleep(RESTART).await;
        drop(crashed);
        sleep_until(end.min(Instant::now() + PAUSE)).await;
    }
}

async fn blue_green(side: &Side<'_>) -> Result<()> {
    if let Some(namespace) = &side.namespace {
        return namespace.switch_to_green().await;
    }
    let blue = side.application.backends_in(Cloud::Preferred);
    side.add_backends(Cloud::Preferred, blue.len())?;
    let mut wanted = side.backends();
    wanted.retain(|backend| !blue.contains(backend));
    match &side.balancer {
        Balancer::Haproxy(haproxy) => {
            haproxy.update(|settings| settings.backends = wanted.into_iter().collect()).await?
        }
        Balancer::Tidegate(tidegate) => tidegate.switch_to(&wanted).await?,
    }
    sleep(LAME_DUCK).await;
    for backend in blue {
        side.application.stop(backend);
    }
    Ok(())
}

async fn misconfigure(side: &Side<'_>, duration: Duration) -> Result<()> {
    match &side.balancer {
        Balancer::Tidegate(tidegate) => tidegate.misconfigure(duration).await,
        Balancer::Haproxy(haproxy) => {
            let end = Instant::now() + duration;
            haproxy.update(|settings| settings.has_bad_rewrite = true).await?;
            sleep_until(end).await;
            haproxy.update(|settings| settings.has_bad_rewrite = false).await
        }
    }
}
