//! Plays an episode of `bench everyday` on the fleet with a DNS name.

use super::configuration::{EntryOptions, Setup, group, name_servers};
use super::faults::{Edge, EntryFault};
use super::fleet::{EntryFleet, TIMEOUT};
use crate::everyday::application::{Scope, Symptom};
use crate::everyday::episode::{Cloud, Episode, Event, EventKind, Proxy};
use crate::everyday::floor::Floor;
use crate::everyday::limits::Limits;
use crate::everyday::outcome::{Outcome, RECOVERY_TIME, Records, SideOutcome};
use crate::everyday::reports::{ReportPoller, Reports};
use crate::everyday::{FINAL_CHECK, events};
use crate::until;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// It sends no history. Tidegate compares the traffic after a move with the minute before, and would miss those users.
pub(in crate::everyday) async fn play(episode: &Episode, dir: &Path) -> Result<Outcome> {
    let limits = Limits::for_episode(episode);
    let start = async |proxy: Proxy| {
        let mut fleet = EntryFleet::prepare(EntryOptions::new(proxy, Setup::Plain), &dir.join(proxy.to_string()))?;
        fleet.baseline_limits = Some(limits);
        fleet.launch().await?;
        fleet.explain(fleet.await_users_at(Edge::InUse).await).await?;
        anyhow::Ok(fleet)
    };
    let fleets = try_join_all(Proxy::ALL.map(start)).await?;
    align_caches(&fleets).await?;
    let began = Instant::now();
    let sides = try_join_all(fleets.iter().map(|fleet| play_side(fleet, episode, began, dir))).await?;
    Ok(Outcome { episode: episode.clone(), sides })
}

/// Makes all sides' cached answers expire together, so that luck favours none.
///
/// Only Tidegate's sides have probers, which fill an empty cache at once. So the resolvers are not restarted: the wait
/// for them can last a query's whole timeout, in which those sides' answers would age.
async fn align_caches(fleets: &[EntryFleet]) -> Result<()> {
    until("the cached answers expire together", TIMEOUT, || async {
        let ttls = try_join_all(fleets.iter().map(EntryFleet::refill_cache)).await?;
        // A resolver counts whole seconds.
        let is_new = |ttl: &Duration| *ttl + Duration::from_secs(1) >= fleets[0].options.ttl;
        ensure!(ttls.iter().all(is_new), "their remaining TTLs are {ttls:?}");
        Ok(())
    })
    .await
}

async fn play_side(fleet: &EntryFleet, episode: &Episode, began: Instant, dir: &Path) -> Result<SideOutcome> {
    let proxy = fleet.options.proxy;
    let clients = fleet.clients(episode, began)?;
    let poller = if proxy == Proxy::Haproxy { None } else { Some(ReportPoller::start(fleet.api()?, began)) };
    let each = episode.events.iter().map(async |event| {
        sleep_until(began + Duration::from_secs(event.start_s)).await;
        play_event(fleet, event).await.with_context(|| format!("{} with {proxy}", event.kind))
    });
    try_join_all(each).await?;
    let events_ended = began.elapsed();
    sleep(RECOVERY_TIME + FINAL_CHECK).await;
    let requests = clients.finish().await?;
    fleet.application.check_running()?;
    if proxy != Proxy::Haproxy {
        std::fs::write(fleet.testbed.paths.log("operator"), fleet.tidegate("events").await?.printed)?;
    }
    let records = Records { episode, requests: &requests, arrivals: &fleet.application.arrivals() };
    std::fs::write(dir.join(format!("{proxy}-seconds.txt")), records.by_second())?;
    let reports = match poller {
        Some(poller) => poller.finish().await?,
        None => Reports::default(),
    };
    // No event kills both edges.
    let floor = Floor::new(began, &fleet.application.conditions(), &[]);
    Ok(records.summarise(proxy, events_ended, &floor, reports))
}

pub(super) async fn play_event(fleet: &EntryFleet, event: &Event) -> Result<()> {
    let cloud = Cloud::Preferred;
    let network = &fleet.testbed.network;
    let end = Instant::now() + Duration::from_secs(event.seconds);
    let break_for_a_while = async |edge, fault| {
        fleet.inject(edge, fault).await?;
        sleep_until(end).await;
        fleet.repair(edge, fault).await
    };
    match event.kind {
        EventKind::CutOffEdge => break_for_a_while(Edge::InUse, EntryFault::BackendsDropped).await,
        EventKind::WrongCertificate => break_for_a_while(Edge::InUse, EntryFault::WrongName).await,
        EventKind::ExpiredCertificate => break_for_a_while(Edge::InUse, EntryFault::Expired).await,
        EventKind::BrokenReserve => break_for_a_while(Edge::Reserve, EntryFault::BackendsReset).await,
        EventKind::BlockedDnsServer => break_for_a_while(Edge::InUse, EntryFault::DnsDropped).await,
        EventKind::DeadDnsServer => {
            fleet.kill(&name_servers(network)[cloud as usize].name);
            sleep_until(end).await;
            fleet.start_name_server(cloud).await
        }
        EventKind::DeadEdge => {
            fleet.kill(&group(cloud));
            sleep_until(end).await;
            fleet.start_edge(cloud).await
        }
        EventKind::HungCloud => {
            let _hung = fleet.application.inject(Scope::Cloud(cloud), Symptom::Hangs);
            network.drop_packets(cloud.provider(), true)?;
            sleep_until(end).await;
            network.drop_packets(cloud.provider(), false)
        }
        other => {
            let _injections = events::inject_symptoms(&fleet.application, other);
            sleep_until(end).await;
            Ok(())
        }
    }
}
