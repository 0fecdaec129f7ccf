//! Plays an episode through Tidegate alone, and judges it by counts that hold on a slow machine.
//!
//! An event that Tidegate must route around lasts until clients are served again, so a Tidegate that is slow passes and
//! one that does nothing fails. Requests may fail while a harmful event lasts, but hardly any may fail before or after it.

use super::application::Arrival;
use super::causes::{Diagnosis, is_harmless_alone};
use super::clients::Clients;
use super::clusters::Clusters;
use super::episode::{Episode, Event, EventKind, Proxy};
use super::outcome::{RECOVERY_TIME, Records, SideOutcome};
use super::side::{Balancer, Side};
use super::traffic::ClientRequest;
use super::{FINAL_CHECK, events};
use crate::network::Interconnect;
use crate::paths::Paths;
use crate::testbed::BaseTestbed;
use crate::until;
use crate::wait::wait_for_listener;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// What the clients and backends of one of Tidegate's proxies saw.
#[derive(Debug, Clone)]
pub struct UntimedOutcome {
    pub side: SideOutcome,
    /// Failed requests that overlap no harmful event.
    pub failed_without_cause: usize,
    /// Requests that the proxy answered with an error of its own, without trying a backend.
    pub refused: usize,
    /// Requests that were answered with 404.
    pub not_found: usize,
    /// From the first failed request to the last. This depends on the machine.
    pub failing_time: Duration,
    /// Whether a diagnosis names the cause of the failures.
    pub is_cause_named: bool,
    /// The diagnoses that are true of no event.
    pub wrong_causes: Vec<Diagnosis>,
}

/// Returns an outcome for each of Tidegate's proxies. Fails if clients are not served again during an event that can be
/// routed around, or after all events. The logs are written to `dir`, which must be new or empty.
pub async fn play_untimed(episode: &Episode, dir: &Path) -> Result<Vec<UntimedOutcome>> {
    crate::raise_open_file_limit()?;
    let testbed = BaseTestbed::open_in(Paths::create(dir.to_owned())?, &[], Interconnect::Loopback)?;
    let clusters = if episode.fleet.has_pods() { Some(Clusters::start(dir).await?) } else { None };
    let starts = Proxy::OF_TIDEGATE.map(|proxy| Side::start(&testbed, episode, proxy, clusters.as_ref()));
    let mut sides = try_join_all(starts).await?;
    try_join_all(sides.iter_mut().map(|side| play_side(side, episode, dir))).await
}

async fn play_side(side: &mut Side<'_>, episode: &Episode, dir: &Path) -> Result<UntimedOutcome> {
    let began = Instant::now();
    let clients = Clients::start(episode, side.address, began)?;
    let poller = side.poll_reports(began)?.context("the baseline plays no untimed episode")?;
    let played = Player { side, episode, clients: &clients, began }.play().await;

    // The logs matter most if the episode failed.
    let requests = clients.finish().await?;
    side.finish().await?;
    let arrivals = side.application.arrivals();
    let records = Records { episode, requests: &requests, arrivals: &arrivals };
    std::fs::write(dir.join(format!("{}-seconds.txt", side.proxy)), records.by_second())?;
    let PlayedEvents { harmed, ended } = played.with_context(|| format!("with {}", side.proxy))?;

    let side = records.summarise(side.proxy, ended, &side.floor(began), poller.finish().await?);
    let diagnoses = &side.diagnoses;
    Ok(UntimedOutcome {
        failed_without_cause: count_failed_outside(&requests, &harmed),
        refused: count_refused(&requests, &arrivals),
        not_found: requests.iter().filter(|request| request.status == Some(404)).count(),
        failing_time: failing_time(&requests),
        is_cause_named: diagnoses.iter().any(|diagnosis| diagnosis.explains(episode)),
        wrong_causes: diagnoses.iter().filter(|diagnosis| diagnosis.is_wrong(episode)).cloned().collect(),
        side,
    })
}

struct PlayedEvents {
    /// For each harmful event, the ids of the requests that were open during it.
    harmed: Vec<Range<usize>>,
    /// When the last event ended, since the clients began.
    ended: Duration,
}

struct Player<'a> {
    side: &'a Side<'a>,
    episode: &'a Episode,
    clients: &'a Clients,
    began: Instant,
}

impl Player<'_> {
    async fn play(&self) -> Result<PlayedEvents> {
        let each = self.episode.events.iter().map(|event| async move {
            sleep_until(self.began + Duration::from_secs(event.start_s)).await;
            self.play_event(event).await.with_context(|| event.kind.to_string())
        });
        let harmed = try_join_all(each).await?.into_iter().flatten().collect();
        let ended = self.began.elapsed();
        // A relapse, a needless move or a wrong diagnosis may follow the events.
        sleep(RECOVERY_TIME).await;
        self.await_served(self.clients.next_id()).await.context("after the events")?;
        Ok(PlayedEvents { harmed, ended })
    }

    /// Returns the ids of the requests that the event may fail, if it is harmful.
    async fn play_event(&self, event: &Event) -> Result<Option<Range<usize>>> {
        let oldest_open = self.clients.finished().len();
        match (&self.side.balancer, event.kind) {
            (Balancer::Tidegate(tidegate), EventKind::BadConfiguration) => tidegate.misconfigure_unattended().await?,
            _ => events::play_event(self.side, event, self.end_of(event)).await?,
        }
        if event.kind == EventKind::ProxyRestart {
            wait_for_listener("the proxy listens again", self.side.address, WAIT_LIMIT).await?;
        }
        // A surge fails requests once it exceeds the capacity of all clouds.
        let is_harmful = !is_harmless_alone(event.kind) || event.kind == EventKind::Surge;
        Ok(is_harmful.then(|| oldest_open..self.clients.next_id()))
    }

    async fn end_of(&self, event: &Event) -> Result<()> {
        let first = self.clients.next_id();
        sleep_until(self.began + Duration::from_secs(event.start_s + event.seconds)).await;
        if matches!(event.kind, EventKind::FailingWrites | EventKind::LostCloud | EventKind::HungCloud) {
            self.await_served(first).await?;
        }
        Ok(())
    }

    /// Waits until the latest requests have all succeeded. They must be the traffic of [`FINAL_CHECK`], and have an id
    /// of at least `first`.
    async fn await_served(&self, first: usize) -> Result<()> {
        let wanted = self.episode.rate as usize * FINAL_CHECK.as_secs() as usize;
        let is_served = || async {
            let finished = self.clients.finished();
            let since_first = finished.get(first..).unwrap_or_default();
            let served = since_first.iter().rev().take_while(|request| !request.has_failed()).count();
            ensure!(served >= wanted, "only the latest {served} of {} succeeded", since_first.len());
            Ok(())
        };
        until(&format!("{wanted} requests in a row succeed"), WAIT_LIMIT, is_served).await
    }
}

fn count_failed_outside(requests: &[ClientRequest], harmed: &[Range<usize>]) -> usize {
    let failed = (0..requests.len()).filter(|id| requests[*id].has_failed());
    failed.filter(|id| !harmed.iter().any(|ids| ids.contains(id))).count()
}

fn count_refused(requests: &[ClientRequest], arrivals: &[Arrival]) -> usize {
    let arrived: BTreeSet<usize> = arrivals.iter().map(|arrival| arrival.request).collect();
    let answered = (0..requests.len()).filter(|id| requests[*id].status.is_some());
    answered.filter(|id| !arrived.contains(id)).count()
}

fn failing_time(requests: &[ClientRequest]) -> Duration {
    let first = requests.iter().find(|request| request.has_failed());
    let last = requests.iter().rfind(|request| request.has_failed());
    first.zip(last).map(|(first, last)| last.at - first.at).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::episode::Cloud;
    use super::super::traffic::RequestKind;
    use super::*;

    #[test]
    fn failures_are_counted_by_their_event_and_by_whether_a_backend_saw_them() {
        let statuses = [Some(200), Some(503), Some(503), None, Some(503), Some(200)];
        let request = |(second, status)| ClientRequest::answered(RequestKind::Page, second, status);
        let requests: Vec<ClientRequest> = (0..).zip(statuses).map(request).collect();
        let arrivals = [0, 1, 4, 5].map(|request| Arrival { request, cloud: Cloud::Preferred });
        assert_eq!(count_failed_outside(&requests, &[0..2, 3..4]), 2);
        assert_eq!(count_refused(&requests, &arrivals), 1);
        assert_eq!(failing_time(&requests), Duration::from_secs(3));
    }
}
