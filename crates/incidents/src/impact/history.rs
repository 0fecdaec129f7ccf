//! The requests of the fleet and of each service over about three hours, for charts.

use super::counts::Counts;
use std::collections::{BTreeMap, VecDeque};
use tidegate_api::ImpactPoint;
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono};

/// The name of the whole fleet's series, which no service can have.
pub const FLEET: &str = "";
/// The period of a point of the fleet, and the shortest period of a service's.
const PERIOD: Millis = Millis(10_000);
/// Points of one series. At the shortest period, these cover three hours.
const SERIES_POINTS_MAX: usize = 1_080;
/// Points of all services together, divided equally. With more services, each has fewer points of a longer period.
const POINTS_MAX: usize = 100_000;

/// The sums for the next point of some series.
#[derive(Debug)]
struct OpenPeriod {
    began: Mono,
    sums: BTreeMap<String, Counts>,
}

impl OpenPeriod {
    fn add(&mut self, series: &str, counts: Counts) {
        self.sums.entry(series.to_owned()).or_default().add(counts);
    }

    /// If the period has lasted for `length`, returns its points and begins the next.
    fn close(&mut self, length: Millis, now: Now) -> Vec<(String, ImpactPoint)> {
        let lasted = now.mono.since(self.began);
        // The caller comes once a second, and may be slightly early. The period must not get a second longer for that.
        if lasted.0 + 500 < length.0 {
            return Vec::new();
        }
        self.began = now.mono;
        let point = |sum: Counts| ImpactPoint { at_ms: now.wall.0, period_ms: lasted.0, figures: sum.figures(lasted) };
        std::mem::take(&mut self.sums).into_iter().map(|(series, sum)| (series, point(sum))).collect()
    }
}

#[derive(Debug)]
pub struct RequestHistory {
    /// Points by service, oldest first.
    series: BTreeMap<String, VecDeque<ImpactPoint>>,
    fleet_period: OpenPeriod,
    service_period: OpenPeriod,
    /// Points that one service may have.
    service_points_max: usize,
}

impl RequestHistory {
    pub fn new(started: Mono) -> Self {
        let period = || OpenPeriod { began: started, sums: BTreeMap::new() };
        Self {
            series: BTreeMap::new(),
            fleet_period: period(),
            service_period: period(),
            service_points_max: SERIES_POINTS_MAX,
        }
    }

    /// Forgets the services that are gone, and divides the points among the `count` that exist.
    pub fn set_services(&mut self, count: usize, exists: impl Fn(&str) -> bool) {
        self.service_points_max = (POINTS_MAX / count.max(1)).clamp(2, SERIES_POINTS_MAX);
        self.series.retain(|name, _| name == FLEET || exists(name));
        for (_, points) in self.series.iter_mut().filter(|(name, _)| name.as_str() != FLEET) {
            points.drain(..points.len().saturating_sub(self.service_points_max));
            points.shrink_to_fit();
        }
    }

    pub fn add(&mut self, service: &str, counts: Counts) {
        self.fleet_period.add(FLEET, counts);
        self.service_period.add(service, counts);
    }

    /// Makes points of the periods that have ended, and returns them.
    pub fn close_periods(&mut self, now: Now) -> Vec<(String, ImpactPoint)> {
        let stretch = SERIES_POINTS_MAX.div_ceil(self.service_points_max) as u64;
        let mut points = self.fleet_period.close(PERIOD, now);
        points.extend(self.service_period.close(Millis(PERIOD.0 * stretch), now));
        for (series, point) in &points {
            self.push(series, *point);
        }
        points
    }

    /// Appends a point. If the clock was set back, the points that now lie in the future are dropped, because charts
    /// need ordered times.
    pub fn push(&mut self, series: &str, point: ImpactPoint) {
        let limit = if series == FLEET { SERIES_POINTS_MAX } else { self.service_points_max };
        let points = self.series.entry(series.to_owned()).or_default();
        points.truncate(points.partition_point(|earlier| earlier.at_ms < point.at_ms));
        points.drain(..(points.len() + 1).saturating_sub(limit));
        points.push_back(point);
    }

    pub fn of(&self, series: &str) -> Vec<ImpactPoint> {
        self.series.get(series).into_iter().flatten().copied().collect()
    }

    pub fn names(&self) -> Vec<String> {
        self.series.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Wall;

    fn at(seconds: u64) -> Now {
        let elapsed = Millis(seconds * 1_000);
        Now { mono: Mono(0) + Millis(1_000_000) + elapsed, wall: Wall(1_800_000_000_000) + elapsed }
    }

    #[test]
    fn large_fleet_has_fewer_points_of_a_longer_period() {
        let mut history = RequestHistory::new(at(0).mono);
        history.set_services(1_000, |_| true);
        for step in 1..=1_500 {
            history.add("web", Counts { requests: 1, ..Counts::default() });
            history.close_periods(at(step * 10));
        }
        let points = history.of("web");
        assert_eq!(points.len(), 100);
        assert!(points.iter().all(|point| point.period_ms == 110_000 && point.figures.requests == 11));
        assert_eq!(history.of("").len(), 1_080);
    }
}
