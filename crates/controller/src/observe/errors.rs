//! Counts the requests that proxies report, and finds a class whose errors, redirects or client errors have risen
//! during a drill.
//!
//! Every server gets all load reports, so a new leader knows the error rate from before the drill too. One that started
//! during the drill assumes that there were no errors, which can only end the drill sooner.

use crate::observe::status_shares::StatusShares;
use crate::protocol::input::{ClassLoad, ProxyStatuses, RegionLoad};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{Bps, Millis, Mono, TrafficStats};

/// The error rate must exceed the earlier one by one percentage point.
const RISE: Bps = Bps::clamped(100);
/// Earlier requests count half as much after each such period.
const HALF_LIFE: Millis = Millis(60_000);
/// A switchover pauses writes, and proxies report the requests that fail because of it within this time.
const SWITCHOVER_ERRORS: Millis = Millis(10_000);

/// A region fails a class after this many errors without a report in which most requests succeeded. Proxies eject an
/// endpoint after about as many, and send its share to other regions, so the class's error rate would hardly rise.
const REGION_ERRORS: u64 = 5;

/// Requests, and the failed ones among them. Both include retries and shed requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestCounts {
    pub all: u64,
    pub failed: u64,
}

impl RequestCounts {
    fn of(load: &ClassLoad) -> Self {
        let shed = Self { all: load.dropped, failed: load.dropped };
        let sent = load.regions.iter().map(|region| Self { all: region.issued, failed: region.errors });
        sent.fold(shed, Self::plus)
    }

    fn plus(self, other: Self) -> Self {
        Self { all: self.all.saturating_add(other.all), failed: self.failed.saturating_add(other.failed) }
    }

    fn rate(self) -> Bps {
        TrafficStats::rate(self.all, self.failed)
    }
}

/// The requests that have been reported since this server started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestTotals {
    pub counts: RequestCounts,
    /// The requests that got a good response, and all TCP sessions.
    pub served: u64,
    /// The failed requests that were reported just after a database command.
    pub failed_in_switchovers: u64,
}

#[derive(Debug, Default)]
struct ClassErrors {
    /// The last [`TrafficStats::WINDOW`], by the second since the clock's start.
    recent: BTreeMap<u64, RequestCounts>,
    /// Older requests, without those of drills.
    earlier: RequestCounts,
    statuses: StatusShares,
}

#[derive(Debug, Default)]
pub(crate) struct ErrorRates {
    pub(crate) totals: RequestTotals,
    /// The requests sent to each region during drills. Shared with the read snapshot.
    pub(crate) by_region: Arc<BTreeMap<String, RequestCounts>>,
    /// By class and region: the errors in this drill since most requests there last succeeded.
    unbroken_errors: BTreeMap<(String, String), u64>,
    is_drilling: bool,
    /// By name, so that a change of the configuration keeps the earlier rates.
    classes: BTreeMap<String, ClassErrors>,
    switchover_until: Mono,
    halved_at: Mono,
    /// The second in which [`Self::expire`] last ran.
    expired_in: u64,
}

impl ErrorRates {
    /// Counts one class of a load report. The fleet must have the class, which bounds the number of entries.
    pub(crate) fn record(&mut self, load: &ClassLoad, is_tcp: bool, at: Mono) {
        let counts = RequestCounts::of(load);
        self.totals.counts = self.totals.counts.plus(counts);
        // Envoy counts no successes for TCP sessions.
        let served = load.regions.iter().map(|region| if is_tcp { region.issued } else { successes(region) });
        self.totals.served = served.fold(self.totals.served, u64::saturating_add);
        if at < self.switchover_until {
            self.totals.failed_in_switchovers = self.totals.failed_in_switchovers.saturating_add(counts.failed);
            return;
        }
        let class = match self.classes.get_mut(&load.class) {
            Some(class) => class,
            None => self.classes.entry(load.class.clone()).or_default(),
        };
        let bucket = class.recent.entry(second(at)).or_default();
        *bucket = bucket.plus(counts);
        class.statuses.add_requests(counts.all);
    }

    pub(crate) fn record_statuses(&mut self, reported: &[ProxyStatuses], at: Mono) {
        if at < self.switchover_until {
            return;
        }
        for statuses in reported {
            if let Some(class) = self.classes.get_mut(&statuses.class) {
                class.statuses.add(statuses);
            }
        }
    }

    /// Counts one region of a class, if a drill is running. The fleet must have both.
    pub(crate) fn record_region(&mut self, class: &str, load: &RegionLoad, at: Mono) {
        if !self.is_drilling {
            return;
        }
        let total = Arc::make_mut(&mut self.by_region).entry(load.region.clone()).or_default();
        *total = total.plus(RequestCounts { all: load.issued, failed: load.errors });

        let key = (class.to_owned(), load.region.clone());
        // A proxy that judges leaves a region after a few failures, also if only its writes fail.
        let has_verdict = load.judgement.is_some_and(|judgement| judgement.failing >= judgement.endpoints.max(1));
        if successes(load) > load.errors && !has_verdict {
            self.unbroken_errors.remove(&key);
        } else if load.errors > 0 && at >= self.switchover_until {
            let errors = self.unbroken_errors.entry(key).or_default();
            *errors = errors.saturating_add(load.errors).max(if has_verdict { REGION_ERRORS } else { 0 });
        }
    }

    /// Keeps the errors of a requested pause of writes from ending a drill.
    pub(crate) fn expect_switchover(&mut self, now: Mono) {
        self.switchover_until = now + SWITCHOVER_ERRORS;
    }

    /// Moves requests out of the window. During a drill the earlier rates stay as they are, or errors that rise slowly
    /// would become the norm.
    pub(crate) fn expire(&mut self, is_drilling: bool, now: Mono) {
        self.is_drilling = is_drilling;
        if !is_drilling {
            self.unbroken_errors.clear();
        }
        if self.expired_in == second(now) {
            return;
        }
        self.expired_in = second(now);
        let oldest = second(now).saturating_sub(TrafficStats::WINDOW.0 / 1_000);
        let halves = !is_drilling && now.since(self.halved_at) >= HALF_LIFE;
        if halves {
            self.halved_at = now;
        }
        self.classes.retain(|_, class| {
            class.statuses.age(is_drilling);
            let recent = class.recent.split_off(&oldest);
            let expired = std::mem::replace(&mut class.recent, recent);
            if halves {
                class.earlier = RequestCounts { all: class.earlier.all / 2, failed: class.earlier.failed / 2 };
            }
            if !is_drilling {
                class.earlier = expired.into_values().fold(class.earlier, RequestCounts::plus);
            }
            !class.recent.is_empty() || class.earlier.all > 0
        });
    }

    /// Describes a region that fails a class, or a class whose error rate has risen by more than chance explains.
    pub(crate) fn risen(&self) -> Option<String> {
        let failing = self.unbroken_errors.iter().find(|(_, errors)| **errors >= REGION_ERRORS);
        if let Some(((class, region), _)) = failing {
            return Some(format!("{region} fails most requests of {class}, or most of its writes"));
        }
        self.classes.iter().find_map(|(name, class)| {
            let recent = class.recent.values().copied().fold(RequestCounts::default(), RequestCounts::plus);
            let earlier = class.earlier;
            let is_higher = recent.rate().get() >= earlier.rate().get() + RISE.get();
            let is_significant =
                TrafficStats::is_high_outlier((recent.all, recent.failed), (earlier.all.max(1), earlier.failed));
            if is_higher && is_significant {
                return Some(format!(
                    "{} of the requests of {name} fail, and {} did before",
                    recent.rate(),
                    earlier.rate()
                ));
            }
            if self.is_drilling { class.statuses.risen(name) } else { None }
        })
    }
}

fn successes(load: &RegionLoad) -> u64 {
    load.successful.unwrap_or(load.issued.saturating_sub(load.errors))
}

fn second(at: Mono) -> u64 {
    at.since(Mono(0)).0 / 1_000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::input::Judgement;
    use std::ops::Range;

    /// Reports 1,000 requests in each of these seconds.
    fn report(rates: &mut ErrorRates, seconds: Range<u64>, errors: u64, is_drilling: bool) {
        for second in seconds {
            let now = Mono(0) + Millis(second * 1_000);
            let regions = vec![RegionLoad { issued: 1_000, errors, ..RegionLoad::default() }];
            rates.record(
                &ClassLoad { class: "web/eu".to_owned(), interval: Millis(1_000), dropped: 0, regions },
                false,
                now,
            );
            rates.expire(is_drilling, now);
        }
    }

    #[test]
    fn errors_count_only_above_the_rate_from_before_the_drill() {
        let mut rates = ErrorRates::default();
        report(&mut rates, 0..200, 30, false);
        report(&mut rates, 200..500, 39, true);
        assert_eq!(rates.risen(), None);

        report(&mut rates, 500..510, 48, true);
        assert!(rates.risen().unwrap().starts_with("4.8 % of the requests of web/eu fail"));
    }

    #[test]
    fn region_that_proxies_have_ejected_is_found_by_its_few_errors() {
        let mut rates = ErrorRates::default();
        rates.expire(true, Mono(0));
        let mut send = |issued, errors| {
            let load = RegionLoad { region: "gcp/a".to_owned(), issued, errors, ..RegionLoad::default() };
            rates.record_region("web/eu", &load, Mono(0));
            rates.risen()
        };
        assert_eq!(send(4, 4), None);
        assert_eq!(send(100, 10), None);
        assert_eq!(send(3, 3), None);
        assert_eq!(send(0, 0), None);
        assert!(send(2, 2).unwrap().starts_with("gcp/a fails most requests of web/eu"));
        assert_eq!(rates.by_region["gcp/a"], RequestCounts { all: 109, failed: 19 });

        rates.expire(false, Mono(0));
        assert_eq!(rates.risen(), None, "the next drill starts afresh");
    }

    #[test]
    fn region_on_which_a_proxy_has_a_verdict_ends_a_drill_although_its_reads_succeed() {
        for (failing, has_risen) in [(1, false), (2, true)] {
            let mut rates = ErrorRates::default();
            rates.expire(true, Mono(0));
            let judgement = Some(Judgement { endpoints: 2, failing, are_errors_isolated: false });
            let load =
                RegionLoad { region: "gcp/a".to_owned(), issued: 99, errors: 3, judgement, ..Default::default() };
            rates.record_region("web/eu", &load, Mono(0));
            assert_eq!(rates.risen().is_some(), has_risen);
        }
    }

    #[test]
    fn errors_of_a_switchover_are_counted_but_are_no_rise() {
        let mut rates = ErrorRates::default();
        rates.expect_switchover(Mono(0));
        report(&mut rates, 0..10, 500, true);
        assert_eq!(rates.risen(), None);
        assert_eq!(rates.totals.counts, RequestCounts { all: 10_000, failed: 5_000 });
        assert_eq!(rates.totals.failed_in_switchovers, 5_000);

        report(&mut rates, 10..11, 500, true);
        assert!(rates.risen().is_some());
    }
}
