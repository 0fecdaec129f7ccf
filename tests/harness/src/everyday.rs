//! Plays everyday trouble through Tidegate and through HAProxy, and compares what their clients and backends saw.
//!
//! A seed fixes an [`Episode`]: its fleet, its requests and its events. Each [`Proxy`] plays the episode at the same time
//! with backends of its own, so that a slow moment of the machine reaches all of them. Tidegate's reports are
//! read only to learn that a fleet has started, and to compare them with the events and the clients' records.
//!
//! That comparison depends on the machine's speed, so it is left to the benchmark. Tests use [`play_untimed`].

mod application;
mod causes;
mod clients;
mod clusters;
pub mod entry;
mod episode;
mod events;
mod floor;
mod haproxy;
mod limits;
mod outcome;
mod reports;
mod side;
mod tidegate;
mod traffic;
mod untimed;

pub use causes::Diagnosis;
pub use episode::{Episode, Event, EventKind, FleetKind, Proxy, Traffic};
pub use outcome::{Fault, Outcome, SideOutcome};
pub use untimed::{UntimedOutcome, play_untimed};

use crate::network::Interconnect;
use crate::paths::{Paths, tool};
use crate::testbed::BaseTestbed;
use anyhow::{Context, Result};
use clients::Clients;
use clusters::Clusters;
use futures::future::try_join_all;
use reports::{ReportPoller, Reports};
use side::Side;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long clients keep sending once the time allowed for recovery has passed.
const FINAL_CHECK: Duration = Duration::from_secs(5);
/// An episode without events gets this much more time, so that it lasts about as long as the others.
const HEALTHY_TIME: Duration = Duration::from_secs(40);

/// Whether both Envoy and HAProxy are installed.
#[must_use]
pub fn is_installed() -> bool {
    tool("haproxy").is_some() && crate::envoy::find().is_some()
}

/// Plays an episode. The logs and each second's counts are written to `dir`, which must be new or empty.
pub async fn play(episode: &Episode, dir: &Path) -> Result<Outcome> {
    // Clients and backends both run in this process, and each slow request holds a socket of both.
    crate::raise_open_file_limit()?;
    if episode.fleet == FleetKind::DnsName {
        return entry::play(episode, dir).await;
    }
    let testbed = BaseTestbed::open_in(Paths::create(dir.to_owned())?, &[], Interconnect::Loopback)?;
    let clusters = if episode.fleet.has_pods() { Some(Clusters::start(dir).await?) } else { None };
    let starts = Proxy::ALL.map(|proxy| Side::start(&testbed, episode, proxy, clusters.as_ref()));
    let mut sides = try_join_all(starts).await.with_context(|| format!("the logs are in {}", dir.display()))?;
    let histories = sides.iter().map(|side| clients::send_history(episode, side.address));
    try_join_all(histories).await.with_context(|| format!("before the episode; the logs are in {}", dir.display()))?;

    let began = Instant::now();
    let clients: Vec<Clients> =
        sides.iter().map(|side| Clients::start(episode, side.address, began)).collect::<Result<_>>()?;
    let pollers: Vec<Option<ReportPoller>> =
        sides.iter().map(|side| side.poll_reports(began)).collect::<Result<_>>()?;
    let events_ended = try_join_all(sides.iter().map(|side| events::play(side, episode, began))).await?;
    if episode.events.is_empty() {
        sleep(HEALTHY_TIME).await;
    }
    sleep(outcome::RECOVERY_TIME + FINAL_CHECK).await;
    let requests = try_join_all(clients.into_iter().map(Clients::finish)).await?;

    let mut outcomes = Vec::new();
    for (i, (side, poller)) in sides.iter_mut().zip(pollers).enumerate() {
        side.finish().await?;
        let records = outcome::Records { episode, requests: &requests[i], arrivals: &side.application.arrivals() };
        std::fs::write(dir.join(format!("{}-seconds.txt", side.proxy)), records.by_second())?;
        let reports = match poller {
            Some(poller) => poller.finish().await?,
            None => Reports::default(),
        };
        outcomes.push(records.summarise(side.proxy, events_ended[i], &side.floor(began), reports));
    }
    Ok(Outcome { episode: episode.clone(), sides: outcomes })
}
