//! Records the causes that Tidegate names during an episode, and compares them with the events that were injected.
//!
//! The origins of an event follow from its injection alone. Do not add one because Tidegate reports it.

use super::episode::{Episode, Event, EventKind, FleetKind};
use crate::server_api::ApiClient;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use tidegate_api::problems::{Origin, Problem, Problems};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A problem that names a cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    /// When it appeared, in seconds since the clients began.
    pub at_s: u64,
    pub origin: Origin,
    pub title: String,
}

impl Diagnosis {
    /// Whether its origin is true of no event that had begun. A problem may outlast its event.
    pub(super) fn is_wrong(&self, episode: &Episode) -> bool {
        !episode.events.iter().any(|event| self.names(event) || self.names_side_effect(event, episode.fleet))
    }

    /// Whether it names the cause of the episode's failures. Naming a drain does not explain a blip during that drain.
    pub(super) fn explains(&self, episode: &Episode) -> bool {
        let are_all_harmless = episode.events.iter().all(|event| is_harmless_alone(event.kind));
        let mut suspects = episode.events.iter().filter(|event| are_all_harmless || !is_harmless_alone(event.kind));
        suspects.any(|event| self.names(event))
    }

    fn names(&self, event: &Event) -> bool {
        self.at_s >= event.start_s && origins(event.kind).contains(&self.origin)
    }

    fn names_side_effect(&self, event: &Event, fleet: FleetKind) -> bool {
        self.at_s >= event.start_s && side_effects(event.kind, fleet).contains(&self.origin)
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?} at {} s: {}", self.origin, self.at_s, self.title)
    }
}

/// The origins that name the cause of an event.
fn origins(kind: EventKind) -> &'static [Origin] {
    match kind {
        EventKind::LostCloud | EventKind::HungCloud => &[Origin::Cloud],
        // A wrong health check is injected in the backends, and the configuration of a blue-green switch is correct.
        // Tidegate's own change is therefore the cause of neither.
        EventKind::RollingDeploy
        | EventKind::BlueGreen
        | EventKind::ReplacedPod
        | EventKind::BrokenPage
        | EventKind::BrokenSideService
        | EventKind::FailingWrites
        | EventKind::Blip
        | EventKind::BlipEverywhere
        | EventKind::WrongHealthCheck
        | EventKind::HungBackend
        | EventKind::CrashLoop
        | EventKind::SlowDependency
        | EventKind::FailedDependency => &[Origin::Application],
        EventKind::Surge => &[Origin::Capacity],
        EventKind::BadConfiguration | EventKind::Drain => &[Origin::OwnChange],
        EventKind::ServerRestart | EventKind::AgentRestart => &[Origin::Blind],
        EventKind::StalledProxy
        | EventKind::ProxyRestart
        | EventKind::WrongCertificate
        | EventKind::ExpiredCertificate
        | EventKind::DeadEdge
        | EventKind::DeadDnsServer => &[Origin::Entry],
        // These are firewall rules on the host of an edge or a DNS server.
        EventKind::CutOffEdge | EventKind::BrokenReserve | EventKind::BlockedDnsServer => {
            &[Origin::Network, Origin::Entry]
        }
    }
}

/// The origins that are true of an event without naming its cause: a cloud takes its prober and its edge with it.
fn side_effects(kind: EventKind, fleet: FleetKind) -> &'static [Origin] {
    if !matches!(kind, EventKind::LostCloud | EventKind::HungCloud) {
        return &[];
    }
    if fleet == FleetKind::DnsName { &[Origin::Blind, Origin::Entry] } else { &[Origin::Blind] }
}

/// Whether every request that counts can succeed, as long as nothing else happens.
pub(super) fn is_harmless_alone(kind: EventKind) -> bool {
    const HARMLESS: [EventKind; 10] = [
        EventKind::BrokenPage,
        EventKind::BrokenSideService,
        EventKind::WrongHealthCheck,
        EventKind::Surge,
        EventKind::Drain,
        EventKind::ServerRestart,
        EventKind::AgentRestart,
        EventKind::BrokenReserve,
        EventKind::BlockedDnsServer,
        EventKind::DeadDnsServer,
    ];
    kind.is_routine() || HARMLESS.contains(&kind)
}

#[derive(Debug, Default)]
struct DiagnosisLog {
    diagnoses: Vec<Diagnosis>,
    /// The ids and origins of the problems in the last response.
    current: BTreeSet<(String, Origin)>,
}

impl DiagnosisLog {
    /// Adds the problems that are new or have a new origin. An absent or unknown origin is neither right nor wrong.
    fn record(&mut self, at_s: u64, problems: Vec<Problem>) {
        let previous = std::mem::take(&mut self.current);
        for problem in problems {
            let Some(origin) = problem.origin.filter(|origin| *origin != Origin::Unknown) else { continue };
            let key = (problem.id, origin);
            if !previous.contains(&key) {
                self.diagnoses.push(Diagnosis { at_s, origin, title: problem.title });
            }
            self.current.insert(key);
        }
    }
}

/// Polls `GET /v1/problems`. Dropping it stops the polling.
#[derive(Debug)]
pub(super) struct ProblemPoller {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<Vec<Diagnosis>>>,
}

impl ProblemPoller {
    pub(super) fn start(api: ApiClient, began: Instant) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self { stop, task: tokio::spawn(poll(api, began, stopped)) }
    }

    /// Fails if the server never answered, which would otherwise count as naming no wrong cause.
    pub(super) async fn finish(self) -> Result<Vec<Diagnosis>> {
        drop(self.stop);
        self.task.await?
    }
}

async fn poll(api: ApiClient, began: Instant, mut stopped: oneshot::Receiver<()>) -> Result<Vec<Diagnosis>> {
    let mut log: Option<DiagnosisLog> = None;
    while timeout(POLL_INTERVAL, &mut stopped).await.is_err() {
        // An event may have killed the server.
        if let Ok(response) = api.get::<Problems>("/v1/problems").await {
            log.get_or_insert_default().record(began.elapsed().as_secs(), response.problems);
        }
    }
    Ok(log.context("the server never answered `GET /v1/problems`")?.diagnoses)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The events begin at 10 s and 15 s.
    fn episode(kinds: &[EventKind]) -> Episode {
        let events = kinds.iter().zip([10, 15]).map(|(kind, start_s)| Event { kind: *kind, start_s, seconds: 10 });
        Episode { seed: 0, fleet: FleetKind::TwoClouds, backends: 2, rate: 5, events: events.collect() }
    }

    fn diagnosis(origin: Origin, at_s: u64) -> Diagnosis {
        Diagnosis { at_s, origin, title: String::new() }
    }

    #[test]
    fn failing_application_may_be_blamed_on_nothing_else() {
        let blip = episode(&[EventKind::Blip]);
        assert!(diagnosis(Origin::Application, 12).explains(&blip));
        assert!(!diagnosis(Origin::Application, 12).is_wrong(&blip));
        for origin in
            [Origin::Cloud, Origin::Network, Origin::OwnChange, Origin::Blind, Origin::Entry, Origin::Capacity]
        {
            assert!(diagnosis(origin, 12).is_wrong(&blip), "{origin:?}");
            assert!(!diagnosis(origin, 12).explains(&blip), "{origin:?}");
        }
    }

    #[test]
    fn cause_is_wrong_until_its_event_begins() {
        let pair = episode(&[EventKind::Blip, EventKind::LostCloud]);
        assert!(diagnosis(Origin::Cloud, 14).is_wrong(&pair));
        assert!(!diagnosis(Origin::Cloud, 14).explains(&pair));
        assert!(!diagnosis(Origin::Cloud, 15).is_wrong(&pair));
    }

    #[test]
    fn dead_prober_is_true_of_a_lost_cloud_but_does_not_explain_it() {
        let lost = episode(&[EventKind::LostCloud]);
        assert!(!diagnosis(Origin::Blind, 12).is_wrong(&lost));
        assert!(!diagnosis(Origin::Blind, 12).explains(&lost));
        assert!(diagnosis(Origin::Entry, 12).is_wrong(&lost));
    }

    #[test]
    fn harmless_event_explains_failures_only_if_no_other_can() {
        let drain = diagnosis(Origin::OwnChange, 20);
        assert!(drain.explains(&episode(&[EventKind::Drain])));
        assert!(!drain.explains(&episode(&[EventKind::Drain, EventKind::BlipEverywhere])));
    }

    #[test]
    fn problem_is_recorded_whenever_it_names_a_new_cause() {
        let cloud = Some(Origin::Cloud);
        let polled = [None, Some(Origin::Unknown), cloud, cloud, Some(Origin::Network), cloud];
        let mut log = DiagnosisLog::default();
        for (at_s, origin) in (0..).zip(polled) {
            log.record(at_s, vec![Problem { origin, ..Problem::default() }]);
        }
        assert_eq!(
            log.diagnoses,
            [diagnosis(Origin::Cloud, 2), diagnosis(Origin::Network, 4), diagnosis(Origin::Cloud, 5)]
        );
    }
}
