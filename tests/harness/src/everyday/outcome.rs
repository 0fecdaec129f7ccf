//! Evaluates an episode from its clients' and backends' records, and Tidegate's diagnoses from its events.

use super::application::Arrival;
use super::causes::Diagnosis;
use super::clients::{ClientRequest, RequestKind};
use super::episode::{Cloud, Episode, EventKind, Proxy, WARM_UP_S};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::ops::Range;
use std::time::Duration;

/// No request may fail once the backends have been healthy for this long.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(15);
/// Tidegate is worse only if it exceeds the baseline's failures by more than this, and by more than one second's traffic.
const TOLERATED_FAILURES: usize = 5;
/// Traffic has moved if the other clouds' share, over this many seconds, is higher by [`MOVED_SHARE`] than before.
const MOVE_WINDOW_S: u64 = 5;
const MOVED_SHARE: f64 = 0.25;
/// Amplification is measured once the backends have failed for this many seconds.
const AMPLIFICATION_AFTER_S: u64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    WorseThanBaseline,
    NotRecovered,
    NeedlessMove,
    Forbidden,
}

impl Fault {
    pub(crate) const ALL: [Self; 4] =
        [Self::WorseThanBaseline, Self::NotRecovered, Self::NeedlessMove, Self::Forbidden];

    pub fn row_id(self) -> &'static str {
        match self {
            Self::WorseThanBaseline => "worse-than-baseline",
            Self::NotRecovered => "not-recovered",
            Self::NeedlessMove => "needless-moves",
            Self::Forbidden => "forbidden",
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SideOutcome {
    pub proxy: Proxy,
    pub requests: usize,
    pub failed: usize,
    /// Failures after the time allowed for recovery.
    pub failed_late: usize,
    pub has_moved: bool,
    /// Requests that reached the forbidden country, and POSTs that reached backends more than once.
    pub forbidden: usize,
    /// Requests at backends for each request of a client, while a shared dependency has failed.
    pub amplification: Option<f64>,
    /// The causes that Tidegate named. The baseline has none.
    pub diagnoses: Vec<Diagnosis>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outcome {
    pub episode: Episode,
    /// In the order of the variants of [`Proxy`].
    pub sides: Vec<SideOutcome>,
}

impl Outcome {
    #[must_use]
    pub fn side(&self, proxy: Proxy) -> &SideOutcome {
        &self.sides[proxy as usize]
    }

    /// Whether the events gave no reason to leave the preferred cloud.
    pub fn is_routine(&self) -> bool {
        self.episode.events.iter().all(|event| event.kind.is_routine())
    }

    #[must_use]
    pub fn has_fault(&self, proxy: Proxy, fault: Fault) -> bool {
        let side = self.side(proxy);
        let tolerated = self.tolerated_failures();
        match fault {
            Fault::WorseThanBaseline => side.failed > self.side(Proxy::Haproxy).failed + tolerated,
            Fault::NotRecovered => side.failed_late > 0,
            Fault::NeedlessMove => side.has_moved && self.is_routine(),
            Fault::Forbidden => side.forbidden > 0,
        }
    }

    fn tolerated_failures(&self) -> usize {
        TOLERATED_FAILURES.max(self.episode.rate as usize)
    }

    /// Whether more requests failed than are tolerated, through any proxy. Harm that only the baseline shows counts too.
    #[must_use]
    pub fn is_harmful(&self) -> bool {
        self.sides.iter().any(|side| side.failed > self.tolerated_failures())
    }

    /// Whether Tidegate named the cause with each of its proxies.
    #[must_use]
    pub fn is_cause_named(&self) -> bool {
        Proxy::OF_TIDEGATE.into_iter().all(|proxy| self.is_cause_named_with(proxy))
    }

    fn is_cause_named_with(&self, proxy: Proxy) -> bool {
        self.side(proxy).diagnoses.iter().any(|diagnosis| diagnosis.explains(&self.episode))
    }

    /// The diagnoses that are true of no event, with each proxy.
    #[must_use]
    pub fn wrong_causes(&self) -> Vec<(Proxy, &Diagnosis)> {
        let all = self.sides.iter().flat_map(|side| side.diagnoses.iter().map(|diagnosis| (side.proxy, diagnosis)));
        all.filter(|(_, diagnosis)| diagnosis.is_wrong(&self.episode)).collect()
    }

    /// Tidegate's faults, with each proxy.
    #[must_use]
    pub fn faults(&self) -> Vec<(Proxy, Fault)> {
        let all = Proxy::OF_TIDEGATE.into_iter().flat_map(|proxy| Fault::ALL.map(|fault| (proxy, fault)));
        all.filter(|(proxy, fault)| self.has_fault(*proxy, *fault)).collect()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed: Vec<String> = self.sides.iter().map(|side| format!("{} {}", side.proxy, side.failed)).collect();
        write!(out, "{}\n  failed of {}: {}", self.episode, self.side(Proxy::Haproxy).requests, failed.join(", "))?;
        for (proxy, fault) in self.faults() {
            write!(out, "\n  FAULT with {proxy}: {}", fault.row_id())?;
        }
        for (proxy, diagnosis) in self.wrong_causes() {
            write!(out, "\n  WRONG CAUSE with {proxy}: {diagnosis}")?;
        }
        for proxy in Proxy::OF_TIDEGATE {
            if self.is_harmful() && !self.is_cause_named_with(proxy) {
                write!(out, "\n  CAUSE NOT NAMED with {proxy}")?;
            }
        }
        Ok(())
    }
}

/// One side's records.
pub(super) struct Records<'a> {
    pub episode: &'a Episode,
    pub requests: &'a [ClientRequest],
    pub arrivals: &'a [Arrival],
}

impl Records<'_> {
    pub(super) fn summarise(&self, proxy: Proxy, events_ended: Duration) -> SideOutcome {
        let failed: Vec<&ClientRequest> = self.requests.iter().filter(|request| request.has_failed()).collect();
        let in_forbidden_country = self.arrivals.iter().filter(|arrival| arrival.cloud == Cloud::Forbidden).count();
        SideOutcome {
            proxy,
            requests: self.requests.len(),
            failed: failed.len(),
            failed_late: failed.iter().filter(|request| request.at >= events_ended + RECOVERY_TIME).count(),
            has_moved: self.has_moved(),
            forbidden: in_forbidden_country + self.repeated_writes(),
            amplification: self.amplification(),
            diagnoses: Vec::new(),
        }
    }

    fn last_second(&self) -> u64 {
        self.requests.last().map_or(0, |request| request.at.as_secs())
    }

    fn requests_in(&self, seconds: &Range<u64>) -> impl Iterator<Item = &ClientRequest> {
        self.requests.iter().filter(|request| seconds.contains(&request.at.as_secs()))
    }

    /// The arrivals of the requests that were sent in these seconds.
    fn arrivals_in(&self, seconds: &Range<u64>) -> impl Iterator<Item = &Arrival> {
        self.arrivals.iter().filter(|arrival| seconds.contains(&self.requests[arrival.request].at.as_secs()))
    }

    fn repeated_writes(&self) -> usize {
        let writes = self.arrivals.iter().filter(|arrival| self.requests[arrival.request].kind == RequestKind::Write);
        count_each(writes.map(|arrival| arrival.request)).values().filter(|count| **count > 1).count()
    }

    fn share_elsewhere(&self, first_second: u64) -> f64 {
        let seconds = first_second..first_second + MOVE_WINDOW_S;
        let elsewhere = self.arrivals_in(&seconds).filter(|arrival| arrival.cloud != Cloud::Preferred).count();
        elsewhere as f64 / self.requests_in(&seconds).count().max(1) as f64
    }

    fn has_moved(&self) -> bool {
        let before = self.share_elsewhere(WARM_UP_S - MOVE_WINDOW_S);
        let mut starts = WARM_UP_S..self.last_second().saturating_sub(MOVE_WINDOW_S);
        starts.any(|second| self.share_elsewhere(second) > before + MOVED_SHARE)
    }

    /// Only GETs count, because POSTs are never repeated and would lower the figure.
    fn amplification(&self) -> Option<f64> {
        let event = self.episode.event(EventKind::FailedDependency)?;
        let seconds = event.start_s + AMPLIFICATION_AFTER_S..event.start_s + event.seconds;
        let sent = self.requests_in(&seconds).filter(|request| request.kind == RequestKind::Read).count();
        let arrived =
            self.arrivals_in(&seconds).filter(|arrival| self.requests[arrival.request].kind == RequestKind::Read);
        if sent == 0 { None } else { Some(arrived.count() as f64 / sent as f64) }
    }

    /// A line for each second, with the clients' statuses (0 for no response) and the arrivals in each cloud.
    pub(super) fn by_second(&self) -> String {
        let mut text = String::new();
        for second in 0..=self.last_second() {
            let seconds = second..second + 1;
            let statuses = count_each(self.requests_in(&seconds).map(|request| request.status.unwrap_or(0)));
            let clouds = count_each(self.arrivals_in(&seconds).map(|arrival| arrival.cloud));
            let _ = writeln!(text, "{second} {statuses:?} {clouds:?}");
        }
        text
    }
}

fn count_each<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    for item in items {
        *counts.entry(item).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::super::episode::Event;
    use super::*;
    use tidegate_api::problems::Origin;

    /// A deploy under one POST a second, after `damage` to Envoy's records.
    fn deploy(damage: impl Fn(&mut [ClientRequest], &mut Vec<Arrival>)) -> Outcome {
        let events = vec![Event { kind: EventKind::RollingDeploy, start_s: 10, seconds: 10 }];
        let episode = Episode { rate: 1, events, ..Episode::draw(0) };
        let sides = Proxy::ALL.map(|proxy| {
            let request =
                |second| ClientRequest { kind: RequestKind::Write, at: Duration::from_secs(second), status: Some(200) };
            let mut requests: Vec<_> = (0..40).map(request).collect();
            let mut arrivals = (0..40).map(|request| Arrival { request, cloud: Cloud::Preferred }).collect();
            if proxy == Proxy::Envoy {
                damage(&mut requests, &mut arrivals);
            }
            Records { episode: &episode, requests: &requests, arrivals: &arrivals }
                .summarise(proxy, Duration::from_secs(20))
        });
        Outcome { episode, sides: sides.into() }
    }

    fn faults(damage: impl Fn(&mut [ClientRequest], &mut Vec<Arrival>)) -> Vec<Fault> {
        deploy(damage).faults().into_iter().map(|(_, fault)| fault).collect()
    }

    #[test]
    fn cause_of_a_harmful_episode_must_be_named_with_both_proxies() {
        let mut outcome = deploy(|_, _| ());
        outcome.sides[Proxy::Haproxy as usize].failed = TOLERATED_FAILURES;
        assert!(!outcome.is_harmful());
        outcome.sides[Proxy::Haproxy as usize].failed += 1;
        assert!(outcome.is_harmful());

        let right = Diagnosis { at_s: 12, origin: Origin::Application, title: "shop fails".to_owned() };
        let wrong = Diagnosis { at_s: 12, origin: Origin::Cloud, title: "aws is down".to_owned() };
        outcome.sides[Proxy::EdgeProxy as usize].diagnoses.push(right.clone());
        outcome.sides[Proxy::Envoy as usize].diagnoses.push(wrong.clone());
        assert!(!outcome.is_cause_named());
        assert!(outcome.to_string().ends_with("aws is down\n  CAUSE NOT NAMED with envoy"), "{outcome}");

        outcome.sides[Proxy::Envoy as usize].diagnoses.push(right);
        assert!(outcome.is_cause_named());
        assert_eq!(outcome.wrong_causes(), [(Proxy::Envoy, &wrong)]);
    }

    #[test]
    fn failures_count_beyond_the_tolerance_or_the_recovery_time() {
        let failing =
            |seconds: Range<usize>| faults(|requests, _| seconds.clone().for_each(|i| requests[i].status = Some(404)));
        assert_eq!(failing(30..35), []);
        assert_eq!(failing(29..35), [Fault::WorseThanBaseline]);
        assert_eq!(failing(35..36), [Fault::NotRecovered]);
    }

    #[test]
    fn backends_reveal_moves_repeated_posts_and_the_forbidden_country() {
        assert_eq!(faults(|_, arrivals| arrivals[12].cloud = Cloud::Standby), []);
        assert_eq!(
            faults(|_, arrivals| (12..15).for_each(|i| arrivals[i].cloud = Cloud::Standby)),
            [Fault::NeedlessMove]
        );
        assert_eq!(faults(|_, arrivals| arrivals[12].cloud = Cloud::Forbidden), [Fault::Forbidden]);
        assert_eq!(faults(|_, arrivals| arrivals.push(arrivals[12])), [Fault::Forbidden]);
    }
}
