//! Compares the causes that Tidegate names during an episode with the events that were injected.
//!
//! The origins of an event follow from its injection alone. Do not add one because Tidegate reports it.

use super::episode::{Episode, Event, EventKind, FleetKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use tidegate_api::problems::{Origin, Problem};

/// A problem that names a cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    /// When it appeared, in seconds since the clients began.
    pub at_s: u64,
    /// When it was last listed.
    pub until_s: u64,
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
        | EventKind::FailedDependency
        | EventKind::HiddenErrors
        | EventKind::BadPod
        | EventKind::HiddenFailingWrites
        | EventKind::HiddenHang
        | EventKind::HiddenHungBackend
        | EventKind::CutBodies => &[Origin::Application],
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
pub(super) struct DiagnosisLog {
    pub diagnoses: Vec<Diagnosis>,
    /// The ids and origins of the problems in the last response, with the indices of their diagnoses.
    current: BTreeMap<(String, Origin), usize>,
}

impl DiagnosisLog {
    /// Adds the problems that are new or have a new origin. An absent or unknown origin is neither right nor wrong.
    pub(super) fn record(&mut self, at_s: u64, problems: Vec<Problem>) {
        let previous = std::mem::take(&mut self.current);
        for problem in problems {
            let Some(origin) = problem.origin.filter(|origin| *origin != Origin::Unknown) else { continue };
            let key = (problem.id, origin);
            let index = previous.get(&key).copied().unwrap_or(self.diagnoses.len());
            match self.diagnoses.get_mut(index) {
                Some(known) => known.until_s = at_s,
                None => self.diagnoses.push(Diagnosis { at_s, until_s: at_s, origin, title: problem.title }),
            }
            self.current.insert(key, index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::episode::Traffic;
    use super::*;

    /// The events begin at 10 s and 15 s.
    fn episode(kinds: &[EventKind]) -> Episode {
        let events = kinds.iter().zip([10, 15]).map(|(kind, start_s)| Event { kind: *kind, start_s, seconds: 10 });
        Episode {
            seed: 0,
            fleet: FleetKind::TwoClouds,
            backends: 2,
            rate: 5,
            traffic: Traffic::Plain,
            events: events.collect(),
        }
    }

    fn diagnosis(origin: Origin, at_s: u64) -> Diagnosis {
        Diagnosis { at_s, until_s: at_s, origin, title: String::new() }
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
        let first = Diagnosis { until_s: 3, ..diagnosis(Origin::Cloud, 2) };
        assert_eq!(log.diagnoses, [first, diagnosis(Origin::Network, 4), diagnosis(Origin::Cloud, 5)]);
    }
}
