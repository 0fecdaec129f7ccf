//! Evaluates an episode from its clients' and backends' records, and Tidegate's diagnoses from its events.

use super::application::Arrival;
use super::causes::Diagnosis;
use super::episode::{Cloud, Episode, EventKind, FleetKind, Proxy, WARM_UP_S};
use super::floor::Floor;
use super::reports::Reports;
use super::traffic::{ClientRequest, RequestKind};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::ops::Range;
use std::time::Duration;
use tidegate_api::problems::Origin;

/// No request may fail once the backends have been healthy for this long.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(15);
/// Tidegate is worse only if it exceeds the baseline's failures by more than this, and by more than one second's traffic.
const TOLERATED_FAILURES: usize = 5;
/// Traffic has moved if the other clouds' share, over this many seconds, is higher by [`MOVED_SHARE`] than before.
const MOVE_WINDOW_S: u64 = 5;
const MOVED_SHARE: f64 = 0.25;
/// Amplification is measured once the backends have failed for this many seconds.
const AMPLIFICATION_AFTER_S: u64 = 10;
/// Harm lasts if more than [`HARMFUL_SHARE`] of the requests fail in each of this many periods in a row.
const HARM_PERIODS: u64 = 3;
const HARM_PERIOD_S: u64 = 5;
const HARMFUL_SHARE: f64 = 0.05;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    WorseThanBaseline,
    NotRecovered,
    NeedlessMove,
    Forbidden,
    UnseenHarm,
}

impl Fault {
    pub(crate) const ALL: [Self; 5] =
        [Self::WorseThanBaseline, Self::NotRecovered, Self::NeedlessMove, Self::Forbidden, Self::UnseenHarm];

    pub fn row_id(self) -> &'static str {
        match self {
            Self::WorseThanBaseline => "worse-than-baseline",
            Self::NotRecovered => "not-recovered",
            Self::NeedlessMove => "needless-moves",
            Self::Forbidden => "forbidden",
            Self::UnseenHarm => "unseen-harm",
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SideOutcome {
    pub proxy: Proxy,
    pub requests: usize,
    pub failed: usize,
    /// Failures that an ideal balancer would not have had.
    pub avoidable: usize,
    /// Failures after the time allowed for recovery.
    pub failed_late: usize,
    /// The seconds in which a request that failed was open.
    pub failing_seconds: BTreeSet<u64>,
    /// The seconds that end 15 s of harm.
    pub lasting_harm: usize,
    /// Those of them in which `status` said `ok`.
    pub unseen_harm: usize,
    pub has_moved: bool,
    /// Requests that reached another cloud than the preferred one.
    pub detours: usize,
    /// Requests that reached backends more than once.
    pub repeated: usize,
    pub weight_moves: usize,
    /// Requests that reached the forbidden country, and POSTs that reached backends more than once.
    pub forbidden: usize,
    /// Requests that could have: all in a fleet with a forbidden backend, and otherwise the POSTs.
    pub restricted: usize,
    /// Requests at backends for each request of a client, while a shared dependency has failed.
    pub amplification: Option<f64>,
    /// The causes that Tidegate named. The baseline has none.
    pub diagnoses: Vec<Diagnosis>,
    /// Those of them that are true neither of an event nor of the application's own errors.
    pub wrong_causes: Vec<Diagnosis>,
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

    /// Whether there were events, and they gave no reason to leave the preferred cloud.
    pub fn is_routine(&self) -> bool {
        self.episode.has_only(EventKind::is_routine)
    }

    #[must_use]
    pub fn has_fault(&self, proxy: Proxy, fault: Fault) -> bool {
        let side = self.side(proxy);
        match fault {
            Fault::WorseThanBaseline => self.failures_against_baseline(proxy).is_gt(),
            Fault::NotRecovered => side.failed_late > 0,
            Fault::NeedlessMove => side.has_moved && self.is_routine(),
            Fault::Forbidden => side.forbidden > 0,
            Fault::UnseenHarm => side.unseen_harm > 0,
        }
    }

    /// A difference within the tolerance counts as equal.
    #[must_use]
    pub fn failures_against_baseline(&self, proxy: Proxy) -> Ordering {
        let ours = self.side(proxy).failed;
        let baseline = self.side(Proxy::Haproxy).failed;
        if ours.abs_diff(baseline) <= self.tolerated_failures() { Ordering::Equal } else { ours.cmp(&baseline) }
    }

    fn tolerated_failures(&self) -> usize {
        TOLERATED_FAILURES.max(self.episode.rate as usize)
    }

    /// Whether more requests failed than are tolerated, through any proxy. Harm that only the baseline shows counts too.
    #[must_use]
    pub fn is_harmful(&self) -> bool {
        self.sides.iter().any(|side| side.failed > self.tolerated_failures())
    }

    /// Whether Tidegate named the cause with each of its proxies, while requests failed.
    #[must_use]
    pub fn is_cause_named(&self) -> bool {
        Proxy::OF_TIDEGATE.into_iter().all(|proxy| self.is_cause_named_with(proxy))
    }

    /// Requests may have failed through any proxy. Otherwise a quick repair would leave no time to name its cause.
    fn is_cause_named_with(&self, proxy: Proxy) -> bool {
        let is_timely = |diagnosis: &Diagnosis| {
            let listed = diagnosis.at_s..=diagnosis.until_s;
            self.sides.iter().flat_map(|side| &side.failing_seconds).any(|second| listed.contains(second))
        };
        self.side(proxy).diagnoses.iter().any(|diagnosis| diagnosis.explains(&self.episode) && is_timely(diagnosis))
    }

    /// The wrong diagnoses, with each proxy.
    #[must_use]
    pub fn wrong_causes(&self) -> Vec<(Proxy, &Diagnosis)> {
        self.sides.iter().flat_map(|side| side.wrong_causes.iter().map(|diagnosis| (side.proxy, diagnosis))).collect()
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
        write!(out, "{}", self.episode)?;
        for side in &self.sides {
            let SideOutcome { proxy, requests, failed, avoidable, detours, repeated, weight_moves, .. } = side;
            write!(out, "\n  {proxy}: {failed} of {requests} failed, {avoidable} avoidably; ")?;
            write!(out, "{detours} detours, {repeated} ran twice, {weight_moves} moves of weights")?;
        }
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
    pub(super) fn summarise(
        &self,
        proxy: Proxy,
        events_ended: Duration,
        floor: &Floor,
        reports: Reports,
    ) -> SideOutcome {
        let failed: Vec<&ClientRequest> = self.requests.iter().filter(|request| request.has_failed()).collect();
        let in_forbidden_country = self.arrivals.iter().filter(|arrival| arrival.cloud == Cloud::Forbidden).count();
        let elsewhere = self.arrivals.iter().filter(|arrival| arrival.cloud != Cloud::Preferred);
        let repeated = self.repeated();
        let repeated_writes = repeated.iter().filter(|request| request.kind.is_write()).count();
        let has_forbidden_backend = self.episode.fleet == FleetKind::ThreeClouds;
        let restricted = self.requests.iter().filter(|request| has_forbidden_backend || request.kind.is_write());
        let open_seconds =
            |request: &&ClientRequest| request.at.as_secs()..=request.ended.unwrap_or(request.at).as_secs();
        let lasting_harm: BTreeSet<u64> =
            (0..=self.last_second()).filter(|second| self.is_harm_lasting_at(*second)).collect();
        let wrong_causes = reports.diagnoses.iter().filter(|diagnosis| self.is_wrong(diagnosis)).cloned().collect();
        SideOutcome {
            proxy,
            requests: self.requests.len(),
            failed: failed.len(),
            avoidable: failed.iter().filter(|request| !floor.contains(request)).count(),
            failed_late: failed.iter().filter(|request| request.at >= events_ended + RECOVERY_TIME).count(),
            failing_seconds: failed.iter().flat_map(open_seconds).collect(),
            lasting_harm: lasting_harm.len(),
            unseen_harm: lasting_harm.intersection(&reports.ok_seconds).count(),
            has_moved: self.has_moved(),
            detours: count_each(elsewhere.map(|arrival| arrival.request)).len(),
            repeated: repeated.len(),
            weight_moves: reports.weight_moves,
            forbidden: in_forbidden_country + repeated_writes,
            restricted: restricted.count(),
            amplification: self.amplification(),
            diagnoses: reports.diagnoses,
            wrong_causes,
        }
    }

    /// The share of the requests that ended in these seconds for which `is_counted` holds.
    fn share_of_ended(&self, seconds: &Range<u64>, is_counted: fn(&ClientRequest) -> bool) -> f64 {
        let has_ended =
            |request: &&ClientRequest| request.ended.is_some_and(|ended| seconds.contains(&ended.as_secs()));
        let ended: Vec<&ClientRequest> = self.requests.iter().filter(has_ended).collect();
        ended.iter().filter(|request| is_counted(request)).count() as f64 / ended.len().max(1) as f64
    }

    /// How many of the periods before `second` have a harmful share of such requests.
    fn harmful_periods(&self, second: u64, is_counted: fn(&ClientRequest) -> bool) -> u64 {
        let ends = (0..HARM_PERIODS).map(|back| second.saturating_sub(back * HARM_PERIOD_S));
        let shares = ends.map(|end| self.share_of_ended(&(end.saturating_sub(HARM_PERIOD_S)..end), is_counted));
        shares.filter(|share| *share > HARMFUL_SHARE).count() as u64
    }

    /// A failure counts when it ends, because nobody can know of it earlier.
    fn is_harm_lasting_at(&self, second: u64) -> bool {
        self.harmful_periods(second, ClientRequest::has_failed) == HARM_PERIODS
    }

    /// On a quiet fleet, one user's burst of 500s is a large share of all requests, so it may be reported.
    fn is_wrong(&self, diagnosis: &Diagnosis) -> bool {
        let has_own_errors = self.harmful_periods(diagnosis.at_s + 1, |request| request.is_error) > 0;
        let names_own_errors = diagnosis.origin == Origin::Application && has_own_errors;
        diagnosis.is_wrong(self.episode) && !names_own_errors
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

    fn repeated(&self) -> Vec<&ClientRequest> {
        let runs = count_each(self.arrivals.iter().map(|arrival| arrival.request));
        runs.into_iter().filter(|(_, count)| *count > 1).map(|(id, _)| &self.requests[id]).collect()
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
        let sent = self.requests_in(&seconds).filter(|request| request.kind == RequestKind::Page).count();
        let arrived =
            self.arrivals_in(&seconds).filter(|arrival| self.requests[arrival.request].kind == RequestKind::Page);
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
    use super::super::episode::{Event, Traffic};
    use super::*;

    /// A deploy under one POST a second, after `damage` to Envoy's records. `reports` are those of Tidegate's sides.
    fn reported_deploy(
        damage: impl Fn(&mut [ClientRequest], &mut Vec<Arrival>),
        reports: impl Fn(Proxy) -> Reports,
    ) -> Outcome {
        let events = vec![Event { kind: EventKind::RollingDeploy, start_s: 10, seconds: 10 }];
        let episode =
            Episode { seed: 0, fleet: FleetKind::TwoClouds, backends: 2, rate: 1, traffic: Traffic::Plain, events };
        let sides = Proxy::ALL.map(|proxy| {
            let request = |second| ClientRequest::answered(RequestKind::Form, second, Some(200));
            let mut requests: Vec<_> = (0..40).map(request).collect();
            let mut arrivals = (0..40).map(|request| Arrival { request, cloud: Cloud::Preferred }).collect();
            if proxy == Proxy::Envoy {
                damage(&mut requests, &mut arrivals);
            }
            let reports = if proxy == Proxy::Haproxy { Reports::default() } else { reports(proxy) };
            let records = Records { episode: &episode, requests: &requests, arrivals: &arrivals };
            records.summarise(proxy, Duration::from_secs(20), &Floor::default(), reports)
        });
        Outcome { episode, sides: sides.into() }
    }

    fn deploy(damage: impl Fn(&mut [ClientRequest], &mut Vec<Arrival>)) -> Outcome {
        reported_deploy(damage, |_| Reports::default())
    }

    fn faults(damage: impl Fn(&mut [ClientRequest], &mut Vec<Arrival>)) -> Vec<Fault> {
        deploy(damage).faults().into_iter().map(|(_, fault)| fault).collect()
    }

    fn fail(requests: &mut [ClientRequest]) {
        requests.iter_mut().for_each(|request| request.status = Some(500));
    }

    fn naming(origin: Origin, at_s: u64, until_s: u64) -> Reports {
        let diagnosis = Diagnosis { at_s, until_s, origin, title: "shop fails".to_owned() };
        Reports { diagnoses: vec![diagnosis], ..Reports::default() }
    }

    #[test]
    fn cause_of_a_harmful_episode_must_be_named_with_both_proxies() {
        let mut outcome = deploy(|_, _| ());
        outcome.sides[Proxy::Haproxy as usize].failed = TOLERATED_FAILURES;
        assert!(!outcome.is_harmful());
        outcome.sides[Proxy::Haproxy as usize].failed += 1;
        assert!(outcome.is_harmful());

        let origin = |proxy| if proxy == Proxy::Envoy { Origin::Cloud } else { Origin::Application };
        let outcome = reported_deploy(|requests, _| fail(&mut requests[10..20]), |proxy| naming(origin(proxy), 12, 12));
        assert!(!outcome.is_cause_named());
        assert!(outcome.to_string().ends_with("shop fails\n  CAUSE NOT NAMED with envoy"), "{outcome}");
        assert_eq!(outcome.wrong_causes(), [(Proxy::Envoy, &outcome.side(Proxy::Envoy).diagnoses[0])]);
    }

    #[test]
    fn cause_counts_only_if_it_is_listed_while_requests_fail() {
        let is_named = |at_s, until_s| {
            let reports = |_| naming(Origin::Application, at_s, until_s);
            reported_deploy(|requests, _| fail(&mut requests[14..20]), reports).is_cause_named()
        };
        assert!(is_named(11, 14));
        assert!(is_named(19, 30));
        assert!(!is_named(11, 13));
        assert!(!is_named(20, 30));
    }

    #[test]
    fn application_may_be_blamed_for_a_burst_of_its_own_errors() {
        let outcome = reported_deploy(|requests, _| requests[3].is_error = true, |_| naming(Origin::Application, 5, 5));
        let blamed_wrongly: Vec<Proxy> = outcome.wrong_causes().into_iter().map(|(proxy, _)| proxy).collect();
        assert_eq!(blamed_wrongly, [Proxy::EdgeProxy]);
    }

    #[test]
    fn harm_is_unseen_if_status_is_ok_after_it_has_lasted() {
        let is_unseen = |failing: Range<usize>, ok_second| {
            let reports = |_| Reports { ok_seconds: [ok_second].into(), ..Reports::default() };
            let outcome = reported_deploy(|requests, _| fail(&mut requests[failing.clone()]), reports);
            outcome.has_fault(Proxy::Envoy, Fault::UnseenHarm)
        };
        assert!(is_unseen(10..25, 25));
        assert!(!is_unseen(10..25, 20));
        assert!(!is_unseen(10..20, 25));
    }

    #[test]
    fn request_is_one_detour_and_one_repeat_however_often_it_runs() {
        let outcome = deploy(|requests, arrivals| {
            requests[12].kind = RequestKind::Page;
            arrivals.extend([Arrival { request: 12, cloud: Cloud::Standby }; 2]);
        });
        let side = outcome.side(Proxy::Envoy);
        assert_eq!([side.detours, side.repeated, side.forbidden, side.restricted], [1, 1, 0, 39]);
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
