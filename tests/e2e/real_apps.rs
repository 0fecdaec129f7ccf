//! Unmodified third-party software runs behind the fleet that `tidegate init` writes. Its own clients use it through
//! `edge-proxy` and Envoy at once.
//!
//! The tests judge by what clients and backends recorded. They read Tidegate's reports only to learn that a fleet has
//! started, and when a verdict fell. The applications and their clients are in `real_apps/python`.

mod applications;
mod backend;
mod cloud;
mod fleet;
mod python;
mod records;
mod users;

use anyhow::Result;
use applications::{ALL, DJANGO, DJANGO_WITH_ONE_WORKER, EVENTS, SOCKET_IO};
use cloud::{HOME, STANDBYS};
use fleet::{BOTH_PROXIES, EDGE_PROXY, ENVOY, Fleet, Proxy, SECOND_EDGE_PROXY};
use std::time::Duration;
use tidegate_e2e::record_time;
use tidegate_harness::clock::now_ns;
use tidegate_harness::network::Interconnect;
use users::Users;

const SILENT_CLIENTS: &[&str] = &["events.silent_stream", "events.silent_socket"];

#[tokio::test]
async fn slow_pages_an_error_and_a_websocket_stay_in_their_cloud() -> Result<()> {
    let Some(fleet) = Fleet::start(&[DJANGO, SOCKET_IO], BOTH_PROXIES, Interconnect::Loopback).await? else {
        return Ok(());
    };
    let steady = Users::repeating(&fleet, BOTH_PROXIES, &["django.account", "socketio.websocket"])?;
    steady.complete_an_operation(&fleet).await?;

    let slow = ["django.page_of_8_s", "django.page_of_8_s", "django.page_of_8_s", "django.failing_export"];
    Users::run_once(&fleet, BOTH_PROXIES, &slow).await?;
    steady.complete_an_operation(&fleet).await?;
    fleet.check(|records| records.check_healthy()).await
}

#[cfg(feature = "slow")]
#[tokio::test]
async fn applications_work_while_healthy_through_a_deploy_and_after_their_cloud_is_lost() -> Result<()> {
    let Some(mut fleet) = Fleet::start(ALL, BOTH_PROXIES, Interconnect::Bridge).await? else { return Ok(()) };
    let steady_clients: Vec<&str> = ALL.iter().flat_map(|application| application.steady_clients).copied().collect();
    let slow_clients: Vec<&str> = ALL.iter().flat_map(|application| application.slow_clients).copied().collect();
    let steady = Users::repeating(&fleet, BOTH_PROXIES, &steady_clients)?;
    steady.complete_an_operation(&fleet).await?;

    Users::run_once(&fleet, BOTH_PROXIES, &slow_clients).await?;
    steady.complete_an_operation(&fleet).await?;
    fleet.check(|records| records.check_healthy()).await?;

    let deploy_began = now_ns();
    fleet.deploy_at_home().await?;
    steady.settle_in(&fleet, &[HOME], deploy_began).await?;
    fleet.check(|records| records.since(deploy_began).check_deploy()).await?;

    let lost = now_ns();
    fleet.cut_off_home()?;
    steady.settle_in(&fleet, &STANDBYS, lost).await?;
    fleet.check(|records| records.since(lost).check_loss()).await
}

/// The reports raise the mean response time at home, and would be no faster elsewhere.
#[cfg(feature = "slow")]
#[tokio::test]
async fn users_who_begin_to_repeat_a_slow_report_move_no_traffic() -> Result<()> {
    let proxies = &[EDGE_PROXY, SECOND_EDGE_PROXY, ENVOY];
    let Some(fleet) = Fleet::start(&[DJANGO], proxies, Interconnect::Loopback).await? else { return Ok(()) };
    let quick = Users::repeating(&fleet, proxies, &["django.quick_pages"])?;
    quick.keep_working_for(&fleet, Duration::from_secs(45)).await?;

    let reporting = Users::repeating(&fleet, proxies, &["django.report_of_2_s"])?;
    reporting.keep_working_for(&fleet, Duration::from_secs(25)).await?;
    quick.complete_an_operation(&fleet).await?;
    fleet.check(|records| records.check_healthy()).await
}

/// The health checks wait behind the page, so traffic may leave for a while.
#[cfg(feature = "slow")]
#[tokio::test]
async fn traffic_returns_after_the_only_worker_was_blocked() -> Result<()> {
    let Some(fleet) = Fleet::start(&[DJANGO_WITH_ONE_WORKER], BOTH_PROXIES, Interconnect::Loopback).await? else {
        return Ok(());
    };
    let quick = Users::repeating(&fleet, BOTH_PROXIES, &["django.quick_pages"])?;
    quick.settle_in(&fleet, &[HOME], now_ns()).await?;

    Users::run_once(&fleet, &[EDGE_PROXY], &["django.page_of_3_s"]).await?;
    let blocked = fleet.records()?.last_of(&EDGE_PROXY.user("django.page_of_3_s"))?.began_ns;
    let returned = quick.settle_in(&fleet, &[HOME], blocked).await?;
    record_time("worker-blocked.returned_ms", Duration::from_nanos(returned - blocked));
    fleet.check(|records| records.check_detour()).await
}

/// Envoy cannot pass this: the hung backend's kernel still answers its keepalives.
#[cfg(feature = "slow")]
#[tokio::test]
async fn edge_proxy_closes_silent_streams_of_a_hung_cloud() -> Result<()> {
    let Some(fleet) = Fleet::start(&[EVENTS], &[EDGE_PROXY], Interconnect::Loopback).await? else { return Ok(()) };
    let closed = lose_silent_streams(&fleet, &[EDGE_PROXY], Fleet::hang_home).await?;
    record_time("cloud-hung.streams_closed_ms", closed);
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test]
async fn both_proxies_close_silent_streams_of_a_cloud_that_drops_packets() -> Result<()> {
    let Some(fleet) = Fleet::start(&[EVENTS], BOTH_PROXIES, Interconnect::Bridge).await? else { return Ok(()) };
    let closed = lose_silent_streams(&fleet, BOTH_PROXIES, Fleet::cut_off_home).await?;
    record_time("cloud-cut-off.streams_closed_ms", closed);
    Ok(())
}

/// Opens silent streams, causes `fault`, and waits until each has reconnected to a standby. Returns how long after the
/// verdict `edge-proxy` closed its last one.
async fn lose_silent_streams(fleet: &Fleet, proxies: &[Proxy], fault: fn(&Fleet) -> Result<()>) -> Result<Duration> {
    let listeners = Users::repeating(fleet, proxies, SILENT_CLIENTS)?;
    listeners.wait_until_served_by(fleet, &[HOME]).await?;
    fleet.check(|records| records.check_healthy()).await?;

    let lost = now_ns();
    fault(fleet)?;
    let verdict = fleet.wait_for_down_verdict().await?;
    listeners.wait_until_served_by(fleet, &STANDBYS).await?;

    let records = fleet.records()?.since(lost);
    let mut last_closed = verdict;
    for client in SILENT_CLIENTS {
        last_closed = last_closed.max(records.first_closed_stream(&EDGE_PROXY.user(client))?.ended_ns);
    }
    Ok(Duration::from_nanos(last_closed - verdict))
}
