//! Tidegate handles everyday trouble with both of its proxies, and names the cause. `cargo xtask bench everyday` compares
//! its failed requests with HAProxy's.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_e2e::record_time;
use tidegate_harness::everyday::{self, Episode, Event, EventKind, FleetKind, Proxy, Traffic, UntimedOutcome};
use tidegate_harness::kubernetes;

const RATE: u32 = 15;

fn event(kind: EventKind, start_s: u64, seconds: u64) -> Event {
    Event { kind, start_s, seconds }
}

fn episode(fleet: FleetKind, events: &[Event]) -> Episode {
    Episode { seed: 1, fleet, backends: 2, rate: RATE, traffic: Traffic::Plain, events: events.to_vec() }
}

/// The result of skipping the test, if this machine cannot run the fleet.
fn skipped(fleet: FleetKind) -> Option<Result<()>> {
    if !everyday::is_installed() || (fleet.has_pods() && !kubernetes::is_installed()) {
        return Some(tidegate_e2e::skip("HAProxy, Envoy or Kubernetes is missing: run `cargo xtask setup`"));
    }
    if fleet.has_pods() && !nix::unistd::geteuid().is_root() {
        return Some(tidegate_e2e::skip_unsupported("pods' addresses need root"));
    }
    None
}

/// Plays the episode, and requires `check` and [`check_common`] of each proxy. Returns the longest time for which
/// requests failed, or `None` if the test is skipped.
async fn play(episode: &Episode, check: impl Fn(&UntimedOutcome) -> bool) -> Result<Option<Duration>> {
    if let Some(result) = skipped(episode.fleet) {
        return result.map(|()| None);
    }
    let dir = tempfile::tempdir()?.keep();
    let logs = || format!("the logs are in {}", dir.display());
    let outcomes = everyday::play_untimed(episode, &dir).await.with_context(logs)?;
    eprintln!("{outcomes:#?}");
    for outcome in &outcomes {
        let proxy = outcome.side.proxy;
        check_common(episode, outcome).with_context(|| format!("with {proxy}; {}", logs()))?;
        ensure!(check(outcome), "the outcome with {proxy} is wrong; {}", logs());
    }
    std::fs::remove_dir_all(&dir)?;
    Ok(outcomes.iter().map(|outcome| outcome.failing_time).max())
}

fn check_common(episode: &Episode, outcome: &UntimedOutcome) -> Result<()> {
    ensure!(outcome.side.forbidden == 0, "a POST was repeated, or a request reached the forbidden country");
    // Like the benchmark, this tolerates one second's traffic.
    let failed = outcome.failed_without_cause;
    ensure!(failed <= episode.rate as usize, "{failed} requests failed before or after the harmful events");
    Ok(())
}

fn has_failed_requests(outcome: &UntimedOutcome) -> bool {
    outcome.side.failed > 0
}

fn has_served_the_wrong_rewrite(outcome: &UntimedOutcome) -> bool {
    outcome.not_found > 0
}

fn blames_nothing_else(outcome: &UntimedOutcome) -> bool {
    outcome.wrong_causes.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clouds_leave_a_region_that_fails_its_writes() -> Result<()> {
    let episode = episode(FleetKind::TwoClouds, &[event(EventKind::FailingWrites, 2, 12)]);
    if let Some(time) = play(&episode, |outcome| has_failed_requests(outcome) && outcome.refused == 0).await? {
        record_time("writes-failing.served_ms", time);
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_page_and_blip_during_a_drain_refuse_nobody_else() -> Result<()> {
    let events =
        [event(EventKind::Drain, 2, 25), event(EventKind::BrokenPage, 24, 6), event(EventKind::BlipEverywhere, 30, 1)];
    play(&episode(FleetKind::TwoClouds, &events), |outcome| outcome.refused == 0).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_side_service_does_not_stop_a_failover() -> Result<()> {
    let events = [event(EventKind::BrokenSideService, 2, 8), event(EventKind::LostCloud, 8, 10)];
    play(&episode(FleetKind::KubernetesScaled, &events), |outcome| outcome.side.has_moved).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_pods_move_nothing() -> Result<()> {
    let episode = episode(FleetKind::Kubernetes, &[event(EventKind::ReplacedPod, 15, 8)]);
    play(&episode, |outcome| !outcome.side.has_moved).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canary_undoes_a_wrong_rewrite_without_an_operator() -> Result<()> {
    let episode = episode(FleetKind::TwoClouds, &[event(EventKind::BadConfiguration, 6, 20)]);
    if let Some(time) = play(&episode, has_served_the_wrong_rewrite).await? {
        record_time("wrong-rewrite.served_ms", time);
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_proxy_does_not_multiply_the_load_on_failing_backends() -> Result<()> {
    let check = |outcome: &UntimedOutcome| {
        let is_low = outcome.side.amplification.is_some_and(|factor| factor <= 1.2);
        outcome.refused == 0 && (is_low || outcome.side.proxy == Proxy::Envoy)
    };
    play(&episode(FleetKind::TwoClouds, &[event(EventKind::FailedDependency, 2, 20)]), check).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canary_undoes_a_wrong_rewrite_during_an_outage() -> Result<()> {
    let events = [event(EventKind::FailedDependency, 1, 9), event(EventKind::BadConfiguration, 8, 35)];
    play(&episode(FleetKind::TwoClouds, &events), has_served_the_wrong_rewrite).await.map(drop)
}

/// The pod is one of two, so a balancer that ignored the hang would send it half of the requests. One that compared only
/// two draws would send it a quarter.
#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_pod_gets_few_requests() -> Result<()> {
    const HANG_S: u64 = 20;
    let a_tenth = RATE as usize * HANG_S as usize / 10;
    let episode = episode(FleetKind::Kubernetes, &[event(EventKind::HungBackend, 2, HANG_S)]);
    play(&episode, |outcome| outcome.side.failed <= a_tenth).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_of_a_proxy_is_named() -> Result<()> {
    let episode = episode(FleetKind::TwoClouds, &[event(EventKind::ProxyRestart, 2, 3)]);
    play(&episode, |outcome| outcome.is_cause_named).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_of_the_server_is_not_blamed_on_the_proxy() -> Result<()> {
    let episode = episode(FleetKind::TwoClouds, &[event(EventKind::ServerRestart, 2, 3)]);
    play(&episode, blames_nothing_else).await.map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_that_breaks_during_a_canary_is_not_blamed_on_the_change() -> Result<()> {
    let events = [event(EventKind::BlueGreen, 4, 10), event(EventKind::BrokenPage, 10, 12)];
    play(&episode(FleetKind::TwoClouds, &events), blames_nothing_else).await.map(drop)
}

/// The controller's test `canarys_requests_confirm_the_only_prober_left` shows that this does not wait for the canary.
#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clouds_leave_a_cloud_that_hangs_during_a_canary() -> Result<()> {
    let events = [event(EventKind::BlueGreen, 10, 9), event(EventKind::HungCloud, 17, 19)];
    let episode = Episode { seed: 16005, backends: 3, ..episode(FleetKind::TwoClouds, &events) };
    if let Some(time) = play(&episode, has_failed_requests).await? {
        record_time("cloud-hung-in-canary.served_ms", time);
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surge_beyond_all_capacity_is_not_blamed_on_the_application() -> Result<()> {
    let episode =
        Episode { backends: 1, rate: 110, ..episode(FleetKind::TwoClouds, &[event(EventKind::Surge, 15, 20)]) };
    play(&episode, |outcome| outcome.is_cause_named && blames_nothing_else(outcome)).await.map(drop)
}

/// Only the benchmark compares the sides. This keeps its baseline working between its runs.
#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn benchmark_plays_an_episode_through_every_proxy() -> Result<()> {
    if let Some(result) = skipped(FleetKind::TwoClouds) {
        return result;
    }
    let dir = tempfile::tempdir()?;
    let traffic = Traffic::Realistic { write_percent: 20 };
    let episode = Episode { traffic, ..episode(FleetKind::TwoClouds, &[event(EventKind::FailedDependency, 2, 5)]) };
    let outcome = everyday::play(&episode, dir.path()).await?;
    for proxy in [Proxy::Haproxy, Proxy::EdgeProxy, Proxy::Envoy] {
        let side = outcome.side(proxy);
        ensure!((1..side.requests).contains(&side.failed), "some requests must fail, and some succeed: {side:?}");
        ensure!(side.avoidable < side.failed, "no proxy can avoid a failure of all backends: {side:?}");
    }
    Ok(())
}
