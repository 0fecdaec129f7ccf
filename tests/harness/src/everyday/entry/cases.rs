//! The experiments that the benchmarks time and the tests check.

use super::configuration::CLOUDS;
use super::faults::{Edge, EntryFault};
use super::fleet::{EntryFleet, POLL, TIMEOUT};
use super::users::Visits;
use crate::everyday::application::{Scope, Symptom};
use crate::everyday::episode::Cloud;
use anyhow::Result;
use std::collections::BTreeSet;
use std::time::Duration;
use tidegate_api::{DrillReport, LossReadiness, Protection, Status};
use tokio::time::{Instant, sleep};

/// Ordinary traffic before a drill.
const WARM_UP: Duration = Duration::from_secs(15);
/// Users keep coming for this long after they are served again, so that a relapse shows.
const AFTERWARDS: Duration = Duration::from_secs(5);
/// A failover that takes this much longer than the TTL has failed.
const FAILOVER_LIMIT: Duration = Duration::from_secs(15);
/// Longer than the grace period of the items on the way in.
const WATCH_TIME: Duration = Duration::from_secs(12);

/// Breaks the edge in use, and returns what users got until the reserve served them.
pub async fn useless_edge(fleet: &EntryFleet, fault: EntryFault) -> Result<Visits> {
    fleet.await_protection(Protection::Protected).await?;
    fleet.await_users_at(Edge::InUse).await?;
    let users = fleet.users()?;
    // The resolver's cached answer may be of any age.
    sleep(fleet.options.ttl.mul_f64(rand::random())).await;
    fleet.inject(Edge::InUse, fault).await?;
    fleet.await_users_at(Edge::Reserve).await?;
    sleep(AFTERWARDS).await;
    users.finish().await
}

#[derive(Debug)]
pub struct LossOutcome {
    /// Just before the loss.
    pub readiness: LossReadiness,
    pub has_failed_over: bool,
}

/// Breaks the reserve of a protected fleet, and then loses the preferred cloud.
pub async fn lose_cloud_after(fleet: &EntryFleet, fault: Option<EntryFault>) -> Result<LossOutcome> {
    fleet.await_protection(Protection::Protected).await?;
    if let Some(fault) = fault {
        fleet.inject(Edge::Reserve, fault).await?;
        // If it is never noticed, the outcome shows that.
        let _ = fleet.await_protection(Protection::Unprotected).await;
    }
    let readiness = fleet.readiness().await?;
    let _hung = fleet.application.inject(Scope::Cloud(Cloud::Preferred), Symptom::Hangs);
    fleet.testbed.network.drop_packets(Cloud::Preferred.provider(), true)?;
    // A resolver that already knows the zone's servers would hide a wrong delegation.
    fleet.restart_resolver().await?;
    let served = fleet.await_users_within(Edge::Reserve, fleet.options.ttl + FAILOVER_LIMIT).await;
    Ok(LossOutcome { readiness, has_failed_over: served.is_ok() })
}

/// Drills onto a reserve that only probers can reach.
pub async fn drill_lockout(fleet: &EntryFleet) -> Result<(DrillReport, Visits)> {
    fleet.await_users_at(Edge::InUse).await?;
    fleet.inject(Edge::Reserve, EntryFault::UsersDropped).await?;
    let users = fleet.users()?;
    sleep(WARM_UP).await;
    let report = fleet.drill("--for 120s").await?;
    fleet.await_users_at(Edge::InUse).await?;
    sleep(AFTERWARDS).await;
    Ok((report, users.finish().await?))
}

/// Restarts the parts of a healthy fleet, one kind at a time. Returns the losses that were called
/// unprotected, and the alarms about the way in.
pub async fn false_alarms(fleet: &mut EntryFleet) -> Result<BTreeSet<String>> {
    let mut alarms = watch(fleet).await?;
    fleet.start_servers().await?;
    crate::until_every(POLL, "the server has loaded", TIMEOUT, || fleet.get::<Status>("/v1/status")).await?;
    alarms.extend(watch(fleet).await?);
    for cloud in CLOUDS {
        fleet.start_prober(cloud)?;
        fleet.await_health().await?;
    }
    alarms.extend(watch(fleet).await?);
    for cloud in Cloud::PERMITTED {
        fleet.start_name_server(cloud).await?;
        fleet.start_edge(cloud).await?;
        alarms.extend(watch(fleet).await?);
    }
    Ok(alarms)
}

async fn watch(fleet: &EntryFleet) -> Result<BTreeSet<String>> {
    let mut alarms = BTreeSet::new();
    let end = Instant::now() + WATCH_TIME;
    while Instant::now() < end {
        sleep(POLL).await;
        let status: Status = fleet.get("/v1/status").await?;
        alarms.extend(status.unprotected);
        // An edge is really down while its only proxy restarts.
        alarms.extend(
            status.alarms.into_iter().filter(|alarm| alarm.contains("cannot serve") || alarm.contains("arrive")),
        );
    }
    Ok(alarms)
}
