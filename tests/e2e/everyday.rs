//! Episodes of `bench everyday` in which Tidegate was once worse than HAProxy, or missed the cause.

use anyhow::{Result, ensure};
use tidegate_harness::everyday::{self, Episode, Event, EventKind, FleetKind, Outcome, Proxy};
use tidegate_harness::kubernetes;

fn event(kind: EventKind, start_s: u64, seconds: u64) -> Event {
    Event { kind, start_s, seconds }
}

fn fails_under_half_as_much(outcome: &Outcome) -> bool {
    let baseline = outcome.side(Proxy::Haproxy).failed;
    [Proxy::EdgeProxy, Proxy::Envoy].iter().all(|proxy| (1..baseline / 2).contains(&outcome.side(*proxy).failed))
}

async fn play(fleet: FleetKind, events: &[Event], check: impl Fn(&Outcome) -> bool) -> Result<()> {
    play_episode(&Episode { seed: 1, fleet, backends: 2, rate: 15, events: events.to_vec() }, check).await
}

/// Fails if the episode shows a fault, or `check` refuses its outcome.
async fn play_episode(episode: &Episode, check: impl Fn(&Outcome) -> bool) -> Result<()> {
    let fleet = episode.fleet;
    if !everyday::is_installed() || (fleet.has_pods() && !kubernetes::is_installed()) {
        return tidegate_e2e::skip("HAProxy, Envoy or Kubernetes is missing: run `cargo xtask setup`");
    }
    if fleet.has_pods() && !nix::unistd::geteuid().is_root() {
        return tidegate_harness::skip_unsupported("pods' addresses need root");
    }
    let dir = tempfile::tempdir()?.keep();
    let outcome = everyday::play(episode, &dir).await?;
    ensure!(
        outcome.faults().is_empty() && check(&outcome),
        "{outcome}\n{outcome:?}\nthe logs are in {}",
        dir.display()
    );
    Ok(std::fs::remove_dir_all(dir)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clouds_leave_a_region_that_fails_its_writes() -> Result<()> {
    play(FleetKind::TwoClouds, &[event(EventKind::FailingWrites, 2, 12)], |_| true).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_page_and_blip_during_a_drain_refuse_nobody_else() -> Result<()> {
    let events =
        [event(EventKind::Drain, 2, 25), event(EventKind::BrokenPage, 24, 6), event(EventKind::BlipEverywhere, 30, 1)];
    play(FleetKind::TwoClouds, &events, |_| true).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_side_service_does_not_stop_a_failover() -> Result<()> {
    play(
        FleetKind::KubernetesScaled,
        &[event(EventKind::BrokenSideService, 2, 8), event(EventKind::LostCloud, 8, 10)],
        |_| true,
    )
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_pods_move_nothing() -> Result<()> {
    play(FleetKind::Kubernetes, &[event(EventKind::ReplacedPod, 15, 8)], |_| true).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canary_undoes_a_wrong_rewrite_before_the_operator_does() -> Result<()> {
    play(FleetKind::TwoClouds, &[event(EventKind::BadConfiguration, 6, 20)], fails_under_half_as_much).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_proxy_does_not_multiply_the_load_on_failing_backends() -> Result<()> {
    let is_low = |outcome: &Outcome| outcome.side(Proxy::EdgeProxy).amplification.is_some_and(|factor| factor <= 1.2);
    play(FleetKind::TwoClouds, &[event(EventKind::FailedDependency, 2, 20)], is_low).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canary_undoes_a_wrong_rewrite_during_an_outage() -> Result<()> {
    let events = [event(EventKind::FailedDependency, 1, 9), event(EventKind::BadConfiguration, 8, 35)];
    play(FleetKind::TwoClouds, &events, fails_under_half_as_much).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_pod_gets_few_requests() -> Result<()> {
    play(FleetKind::Kubernetes, &[event(EventKind::HungBackend, 2, 20)], |_| true).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_of_a_proxy_is_named() -> Result<()> {
    play(FleetKind::TwoClouds, &[event(EventKind::ProxyRestart, 2, 3)], Outcome::is_cause_named).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_of_the_server_is_not_blamed_on_the_proxy() -> Result<()> {
    play(FleetKind::TwoClouds, &[event(EventKind::ServerRestart, 2, 3)], |outcome| outcome.wrong_causes().is_empty())
        .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_that_breaks_during_a_canary_is_not_blamed_on_the_change() -> Result<()> {
    let events = [event(EventKind::BlueGreen, 4, 10), event(EventKind::BrokenPage, 10, 12)];
    play(FleetKind::TwoClouds, &events, |outcome| outcome.wrong_causes().is_empty()).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clouds_leave_a_cloud_that_hangs_during_a_canary() -> Result<()> {
    let events = vec![event(EventKind::BlueGreen, 10, 9), event(EventKind::HungCloud, 17, 19)];
    let episode = Episode { seed: 16005, fleet: FleetKind::TwoClouds, backends: 3, rate: 15, events };
    play_episode(&episode, |_| true).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surge_beyond_all_capacity_is_not_blamed_on_the_application() -> Result<()> {
    let events = vec![event(EventKind::Surge, 15, 20)];
    let episode = Episode { seed: 1, fleet: FleetKind::TwoClouds, backends: 1, rate: 110, events };
    play_episode(&episode, |outcome| outcome.is_cause_named() && outcome.wrong_causes().is_empty()).await
}
