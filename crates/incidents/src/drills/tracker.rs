//! Turns samples of a drill into its report. It has no I/O.
//!
//! The report's figures are defined as follows:
//!
//! - The time to evacuate is predicted from the drain's steps, `startRate`, `startTime` and the TTL. It ends when every
//!   proxy has acknowledged a plan without the location, and reports no load there.
//! - Pods started are predicted from the plan for the loss, and measured as the rise in ready pods elsewhere, standby
//!   included.
//! - Failed requests are the failed attempts and shed requests in load reports, until the traffic is back. An attempt
//!   counts even if its retry succeeds.
//! - The write pause is predicted from the last drill that moved the same databases. It runs from the request until the
//!   new primary serves and has its routes, and so is an upper bound.
//! - Cost is the moved demand at the receivers' prices, and not a bill.
//!
//! An edge counts as empty with up to 2 % of a name's requests, because some clients never resolve a name again.

use crate::drills::record::DrillRecord;
use crate::drills::sample::{PlanPrice, Sample};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_api::{DrillEnd, DrillOutcome, DrillPhase, DrillReport, DrillSwitchover, DrilledDatabase};
use tidegate_controller::{EndCause, EndedDrill, RequestCounts, RequestTotals};
use tidegate_domain::{Millis, Mono, PicoDollars, Wall};

const PICO_PER_MICRO: i128 = 1_000_000;
/// Proxies report their requests every second, so the report stays open for this long after the traffic is back.
const LAST_REPORTS: Millis = Millis(2_000);
/// The report is closed if the traffic is still not back after this long, as when ramps are paused.
const RETURN_MAX: Millis = Millis(30 * 60_000);
/// Another cell's leader may be the first to see that the time is up. Its clock may be ahead by this much.
const CLOCK_SKEW: Millis = Millis(2_000);
/// Limits the notes of a drill during which the leader keeps changing.
const NOTES_MAX: usize = 20;
/// Fewer requests after the evacuation show nothing.
const REQUESTS_MIN: u64 = 5;

/// Converts to millionths of a US dollar.
pub fn micros(amount: PicoDollars) -> i64 {
    i64::try_from(amount.0 / PICO_PER_MICRO).unwrap_or(i64::MAX)
}

fn from_micros(micros: i64) -> PicoDollars {
    PicoDollars(i128::from(micros) * PICO_PER_MICRO)
}

/// The last write of a report.
#[derive(Debug, Clone, Copy)]
struct Saved {
    at: Mono,
    phase: DrillPhase,
    switchovers: usize,
}

#[derive(Debug, Default)]
pub struct Tracker {
    report: DrillReport,
    measured_until: Wall,
    hourly_before: PicoDollars,
    /// The present plan's price. This and the next three are unknown until this server's first sample.
    price: Option<PlanPrice>,
    requests: Option<RequestTotals>,
    region_requests: Option<Arc<BTreeMap<String, RequestCounts>>>,
    /// The most ready pods that each pool outside the location has had.
    most_pods: BTreeMap<String, u32>,
    cost: PicoDollars,
    /// That of the last sample before the end.
    remaining_load: Option<String>,
    unfinished: Option<String>,
    requests_until_empty: u64,
    /// The requests that this server has counted since the location was empty, and those of them that were served.
    sent_elsewhere: u64,
    served_elsewhere: u64,
    /// The number of databases that this server has switched back, or found no need to.
    databases_returned: usize,
    /// When the last of them was done.
    databases_returned_at: Wall,
    saved: Option<Saved>,
}

impl Tracker {
    /// `baseline` is from before the drill.
    pub fn begin(mut report: DrillReport, baseline: Sample) -> Self {
        for (group, rate) in baseline.edge_rates {
            report.edges.entry(group).or_default().before_milli_rps = rate;
        }
        Self {
            report,
            measured_until: baseline.wall,
            hourly_before: baseline.price.map_or(PicoDollars::ZERO, |price| price.hourly),
            price: baseline.price,
            requests: Some(baseline.requests),
            region_requests: Some(baseline.region_requests),
            most_pods: baseline.ready_pods,
            ..Self::default()
        }
    }

    /// Continues the report of another leader.
    pub fn resume(record: DrillRecord, now: Wall) -> Self {
        let DrillRecord { mut report, measured_until_ms, hourly_before_micros } = record;
        let measured_until = Wall(measured_until_ms);
        if report.notes.len() < NOTES_MAX {
            let gap = now - measured_until;
            report.notes.push(format!("The leader changed, and {gap} of the drill was not measured."));
        }
        let cost = from_micros(report.measured.cost_micros);
        Self { report, measured_until, hourly_before: from_micros(hourly_before_micros), cost, ..Self::default() }
    }

    pub fn report(&self) -> &DrillReport {
        &self.report
    }

    pub fn record(&self) -> DrillRecord {
        DrillRecord {
            report: self.report.clone(),
            measured_until_ms: self.measured_until.0,
            hourly_before_micros: micros(self.hourly_before),
        }
    }

    pub fn priced_generation(&self) -> Option<u64> {
        self.price.map(|price| price.generation)
    }

    fn is_phase_saved(&self) -> bool {
        self.saved.is_some_and(|saved| saved.phase == self.report.phase)
    }

    pub fn needs_saving(&self, interval: Millis, now: Mono) -> bool {
        let is_current =
            |saved: Saved| saved.switchovers == self.switchovers().count() && now.since(saved.at) < interval;
        !self.is_phase_saved() || !self.saved.is_some_and(is_current)
    }

    pub fn mark_saved(&mut self, now: Mono) {
        self.saved = Some(Saved { at: now, phase: self.report.phase, switchovers: self.switchovers().count() });
    }

    fn switchovers(&self) -> impl Iterator<Item = &DrillSwitchover> {
        self.report.databases.iter().flat_map(|database| database.away.iter().chain(&database.back))
    }

    /// Records that the drill's drain is gone. `stored` is the last end that this cell's controller stored.
    pub fn end(&mut self, stored: Option<EndedDrill>, now: Wall) {
        let until = Wall(self.report.until_ms);
        let ended = stored.filter(|ended| ended.id == self.report.id).unwrap_or_else(|| {
            let (cause, why) = if self.measured_until + CLOCK_SKEW >= until {
                (EndCause::TimeUp, "its time was up")
            } else {
                (EndCause::Operator, "another cell or a change of the configuration ended it")
            };
            EndedDrill { id: self.report.id, at: now, cause, why: why.to_owned() }
        });
        let mut why = ended.why;
        let outcome = match ended.cause {
            EndCause::TimeUp if self.remaining_load.is_some() => {
                why = format!("{why}, but {}", self.remaining_load.take().unwrap_or_default());
                DrillOutcome::Incomplete
            }
            EndCause::TimeUp if self.report.measured.evacuation_ms.is_none() => {
                why.push_str(" before the location was seen to be empty");
                DrillOutcome::Incomplete
            }
            EndCause::TimeUp
                if self.report.requests == 0 && self.report.edges.values().all(|rates| rates.during_milli_rps == 0) =>
            {
                why.push_str(", but no proxy had reported a request");
                // Proxies that are cut off from the servers may have kept their old routes.
                self.report.measured.evacuation_ms = None;
                DrillOutcome::Incomplete
            }
            EndCause::TimeUp if self.sent_elsewhere >= REQUESTS_MIN && self.served_elsewhere == 0 => {
                why.push_str(", but the other locations answered no request");
                DrillOutcome::Incomplete
            }
            EndCause::TimeUp if !self.has_served_elsewhere() => {
                why.push_str(", but there was too little traffic to tell whether the other locations serve");
                DrillOutcome::Incomplete
            }
            EndCause::TimeUp if self.unfinished.is_some() => {
                why = format!("{why}, but {}", self.unfinished.take().unwrap_or_default());
                DrillOutcome::Incomplete
            }
            EndCause::TimeUp => DrillOutcome::Completed,
            EndCause::Errors => DrillOutcome::Errors,
            EndCause::Outage => DrillOutcome::Outage,
            EndCause::Operator => DrillOutcome::Stopped,
        };
        self.report.end = Some(DrillEnd { at_ms: ended.at.0, outcome, why });
        self.report.phase = DrillPhase::Returning;
    }

    /// Whether enough requests were served while the location was empty. With cells, another cell's edges may have them.
    fn has_served_elsewhere(&self) -> bool {
        let at_edges = self.report.edges.values().any(|rates| rates.during_milli_rps > 0);
        at_edges || self.report.requests.saturating_sub(self.requests_until_empty) >= REQUESTS_MIN
    }

    pub fn observe(&mut self, sample: Sample) {
        if self.report.phase == DrillPhase::Finished {
            return;
        }
        self.count_requests(sample.requests);
        self.count_region_requests(&sample.region_requests);
        self.add_cost(&sample);
        self.measured_until = sample.wall;
        if sample.is_running {
            self.remaining_load.clone_from(&sample.remaining_load);
            self.unfinished.clone_from(&sample.unfinished);
            for (group, rate) in &sample.edge_rates {
                self.report.edges.entry(group.clone()).or_default().during_milli_rps = *rate;
            }
        }
        match self.report.phase {
            DrillPhase::Evacuating if sample.is_evacuated && sample.remaining_load.is_none() => {
                self.requests_until_empty = self.report.requests;
                self.report.measured.evacuation_ms = Some((sample.wall - Wall(self.report.started_ms)).0);
                self.report.phase = DrillPhase::Holding;
            }
            DrillPhase::Returning => self.watch_return(&sample),
            DrillPhase::Evacuating | DrillPhase::Holding | DrillPhase::Finished => {}
        }
        for (pool, ready) in sample.ready_pods {
            let most = self.most_pods.entry(pool).or_insert(ready);
            self.report.measured.pods_started += ready.saturating_sub(*most);
            *most = ready.max(*most);
        }
    }

    fn count_requests(&mut self, totals: RequestTotals) {
        let before = self.requests.replace(totals).unwrap_or(totals);
        let sent = totals.counts.all.saturating_sub(before.counts.all);
        self.report.requests += sent;
        if self.report.phase == DrillPhase::Holding {
            self.sent_elsewhere += sent;
            self.served_elsewhere += totals.served.saturating_sub(before.served);
        }
        self.report.measured.failed_requests += totals.counts.failed.saturating_sub(before.counts.failed);
        self.report.failed_during_switchovers +=
            totals.failed_in_switchovers.saturating_sub(before.failed_in_switchovers);
    }

    fn count_region_requests(&mut self, totals: &Arc<BTreeMap<String, RequestCounts>>) {
        let Some(earlier) = self.region_requests.replace(Arc::clone(totals)) else { return };
        for (region, total) in totals.iter() {
            let before = earlier.get(region).copied().unwrap_or_default();
            if *total != before {
                let counts = self.report.regions.entry(region.clone()).or_default();
                counts.sent += total.all.saturating_sub(before.all);
                counts.failed += total.failed.saturating_sub(before.failed);
            }
        }
    }

    fn add_cost(&mut self, sample: &Sample) {
        // No plan changes without a leader, so the first price that a new one sees is that of the gap too.
        if let Some(price) = self.price.or(sample.price) {
            let extra = (price.hourly - self.hourly_before).max(PicoDollars::ZERO);
            self.cost += extra.over(sample.wall - self.measured_until);
            self.report.measured.cost_micros = micros(self.cost);
        }
        self.price = sample.price.or(self.price);
    }

    fn watch_return(&mut self, sample: &Sample) {
        let Some(end) = &self.report.end else { return };
        let elapsed = sample.wall - Wall(end.at_ms);
        if sample.has_returned && !sample.cannot_return {
            self.report.returned_ms.get_or_insert(elapsed.0);
        }
        let is_traffic_done = match self.report.returned_ms {
            Some(returned_ms) => elapsed.0 >= returned_ms + LAST_REPORTS.0,
            // After an outage the traffic may have no place to return to.
            None => end.outcome == DrillOutcome::Outage || sample.cannot_return || elapsed > RETURN_MAX,
        };
        let are_databases_done = self.databases_returned == self.report.databases.len()
            && sample.wall >= self.databases_returned_at + LAST_REPORTS;
        if is_traffic_done && are_databases_done {
            self.finish();
        }
    }

    fn finish(&mut self) {
        let report = &mut self.report;
        report.phase = DrillPhase::Finished;
        let is_done = |switchover: &Option<DrillSwitchover>| matches!(switchover, Some(DrillSwitchover::Done { .. }));
        let unmoved = report.databases.iter().find(|database| !is_done(&database.away) || !is_done(&database.back));
        if let Some(database) = unmoved
            && let Some(end) = &mut report.end
            && end.outcome == DrillOutcome::Completed
        {
            end.outcome = DrillOutcome::Incomplete;
            end.why = format!("database {} did not move away and back", database.name);
        }
    }

    /// The next database that must move, in the direction of the present phase.
    pub fn next_database(&self) -> Option<&DrilledDatabase> {
        match self.report.phase {
            DrillPhase::Holding => self.report.databases.iter().find(|database| database.away.is_none()),
            DrillPhase::Returning => self.report.databases.get(self.databases_returned),
            DrillPhase::Evacuating | DrillPhase::Finished => None,
        }
    }

    /// Records the switchovers of the database that [`Self::next_database`] named in the phase `began_in`.
    pub fn update_database(&mut self, updated: DrilledDatabase, began_in: DrillPhase, now: Wall) {
        if let Some(database) = self.report.databases.iter_mut().find(|database| database.name == updated.name) {
            *database = updated;
        }
        if began_in == DrillPhase::Returning {
            self.databases_returned += 1;
            self.databases_returned_at = now;
        }
        let longest = self.switchovers().filter_map(pause_ms).max();
        self.report.measured.write_pause_ms = longest;
    }
}

pub fn pause_ms(switchover: &DrillSwitchover) -> Option<u64> {
    match switchover {
        DrillSwitchover::Done { pause_ms } => *pause_ms,
        DrillSwitchover::Failed { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_000_000;

    /// The state of a running drill, `seconds` after its start, with 100 requests in each second.
    fn sample(seconds: u64, pods: u32, hourly_dollars: u64) -> Sample {
        let counts = RequestCounts { all: seconds * 100, failed: 0 };
        Sample {
            wall: Wall(START) + Millis(seconds * 1_000),
            is_running: true,
            requests: RequestTotals { counts, served: counts.all, failed_in_switchovers: 0 },
            region_requests: Arc::new(BTreeMap::from([("gcp/a".to_owned(), counts)])),
            ready_pods: BTreeMap::from([("web in gcp-1".to_owned(), pods)]),
            price: Some(PlanPrice { generation: seconds, hourly: PicoDollars::DOLLAR.mul_div(hourly_dollars, 1) }),
            ..Sample::default()
        }
    }

    fn tracker(databases: Vec<DrilledDatabase>) -> Tracker {
        let until_ms = START + 3_600_000;
        let report = DrillReport { id: 7, started_ms: START, until_ms, databases, ..DrillReport::default() };
        Tracker::begin(report, sample(0, 2, 1))
    }

    fn time_up(tracker: &mut Tracker) {
        let at = Wall(tracker.report.until_ms);
        tracker.end(Some(EndedDrill { id: 7, at, cause: EndCause::TimeUp, why: "its time was up".to_owned() }), at);
    }

    #[test]
    fn drill_whose_requests_all_wait_is_incomplete() {
        let mut tracker = tracker(Vec::new());
        for seconds in [10, 20] {
            let running = sample(seconds, 2, 1);
            tracker.observe(Sample {
                is_evacuated: true,
                requests: RequestTotals { served: 0, ..running.requests },
                ..running
            });
        }
        time_up(&mut tracker);
        let end = tracker.report.end.unwrap();
        assert_eq!(end.outcome, DrillOutcome::Incomplete);
        assert!(end.why.ends_with("answered no request"), "{}", end.why);
    }

    #[test]
    fn drill_whose_evacuation_is_not_done_is_incomplete() {
        let mut tracker = tracker(Vec::new());
        let silent = "cell:us is unknown: it does not answer";
        for seconds in [10, 20] {
            tracker.observe(Sample {
                is_evacuated: true,
                unfinished: Some(silent.to_owned()),
                ..sample(seconds, 2, 1)
            });
        }
        time_up(&mut tracker);
        let end = tracker.report.end.unwrap();
        assert_eq!(end.outcome, DrillOutcome::Incomplete);
        assert!(end.why.ends_with(silent), "{}", end.why);
    }

    fn returned(seconds: u64) -> Sample {
        Sample { is_running: false, has_returned: true, ..sample(seconds, 2, 1) }
    }

    #[test]
    fn next_leader_continues_the_measurements() {
        let mut first = tracker(Vec::new());
        first.observe(sample(10, 4, 1));
        first.observe(Sample { is_evacuated: true, ..sample(20, 5, 3) });

        let mut second = Tracker::resume(first.record(), sample(30, 5, 3).wall);
        second.observe(sample(30, 5, 3));
        second.observe(sample(3_600, 6, 3));
        time_up(&mut second);
        second.observe(returned(3_620));
        assert_eq!(second.report.state(), "returning");
        second.observe(returned(3_622));

        let report = second.report();
        assert_eq!(report.state(), "completed");
        assert_eq!(report.measured.evacuation_ms, Some(20_000));
        assert_eq!(report.measured.pods_started, 4);
        assert_eq!(report.requests, 361_200, "all but those of the 10 s without a leader");
        assert!((1_999_990..=2_000_000).contains(&report.measured.cost_micros), "$2 more for an hour: {report:?}");
        assert_eq!(report.regions["gcp/a"].sent, report.requests);
        assert_eq!(report.returned_ms, Some(20_000));
        assert_eq!(report.notes, ["The leader changed, and 10.0 s of the drill was not measured."]);
    }

    #[test]
    fn drill_is_completed_only_if_everything_moved() {
        let mut never_empty = tracker(Vec::new());
        time_up(&mut never_empty);
        assert_eq!(never_empty.report.completed_at_ms(), None);

        let mut idle = tracker(Vec::new());
        idle.observe(Sample { is_evacuated: true, ..sample(0, 2, 1) });
        time_up(&mut idle);
        assert_eq!(idle.report.completed_at_ms(), None, "it had no traffic");

        let mut stuck_database = tracker(vec![DrilledDatabase { name: "orders".to_owned(), ..Default::default() }]);
        stuck_database.observe(Sample { is_evacuated: true, ..sample(20, 2, 1) });
        let mut database = stuck_database.next_database().unwrap().clone();
        database.away = Some(DrillSwitchover::Failed { why: "lag".to_owned() });
        stuck_database.update_database(database.clone(), DrillPhase::Holding, Wall(START));
        time_up(&mut stuck_database);
        stuck_database.observe(returned(3_610));
        stuck_database.observe(returned(3_620));
        assert_eq!(stuck_database.report.state(), "returning", "its primary has not been checked yet");
        stuck_database.update_database(database, DrillPhase::Returning, returned(3_620).wall);
        stuck_database.observe(returned(3_630));
        assert_eq!(stuck_database.report.state(), "incomplete");
    }

    #[test]
    fn end_without_a_stored_cause_is_completed_only_if_it_was_seen_running_at_its_time() {
        for (last_seen, outcome) in [(3_599, DrillOutcome::Completed), (3_000, DrillOutcome::Stopped)] {
            let mut tracker = tracker(Vec::new());
            tracker.observe(Sample { is_evacuated: true, ..sample(20, 2, 1) });
            tracker.observe(Sample { is_evacuated: true, ..sample(last_seen, 2, 1) });
            let earlier = EndedDrill { id: 6, at: Wall(0), cause: EndCause::Errors, why: String::new() };
            tracker.end(Some(earlier), Wall(START + 3_700_000));
            assert_eq!(tracker.report.end.unwrap().outcome, outcome);
        }
    }
}
