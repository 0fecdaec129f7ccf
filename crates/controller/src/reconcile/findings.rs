//! The newest picture of health: what the last cycle found, and the telling of what changed in it.

use crate::observe::detection_time::Accusers;
use crate::protocol::effect::Effect;
use crate::protocol::input::Now;
use crate::state::current::Current;
use crate::state::model::{AlarmLine, AtEdges};
use crate::storage::outbox::Outbox;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{
    Accused, CycleOutput, EndpointIx, Finding, Fleet, Health, Mono, PodView, Report, State, Verdict, View,
};
use tidegate_store::record::EventKind;

/// What the last cycle found.
#[derive(Debug, Default)]
pub(crate) struct Senses {
    pub(crate) verdicts: Arc<Vec<Verdict>>,
    pub(crate) report: Arc<Report>,
    pub(crate) alarms: Vec<AlarmLine>,
    pub(crate) at_edges: Arc<AtEdges>,
    pub(crate) pods: Arc<PodView>,
    /// The verdict last told of each place.
    told: BTreeMap<Accused, Health>,
    /// What has been known to live since it was last Down: what was never seen alive was not detected when it is called down.
    lived: BTreeSet<Accused>,
    /// What was told besides, by what it is about and its word.
    findings: BTreeSet<(String, &'static str)>,
    /// A term was taken: what stands is told anew, so that the journal has it whatever was lost between two drivers.
    pub(crate) anew: bool,
    /// The verdicts are by the indexes of the fleet before.
    turned: bool,
}

impl Senses {
    /// What was told of places that `new` still has, under its indexes.
    pub(crate) fn turn(&mut self, old: &Fleet, new: &Fleet) {
        let by_name = |fleet: &Fleet| -> BTreeMap<String, Accused> {
            let providers = (0..fleet.providers.len()).map(|i| Accused::Provider(i.into()));
            let regions = (0..fleet.regions.len()).map(|i| Accused::Region(i.into()));
            let endpoints = (0..fleet.endpoints.len()).map(|i| Accused::Endpoint(i.into()));
            // An endpoint may be called as a provider is: the kind of thing is part of the key.
            let named = |a: Accused| (format!("{} {}", a.kind(), fleet.accused_name(a)), a);
            providers.chain(regions).chain(endpoints).map(named).collect()
        };
        self.pods = Arc::default();
        let there = by_name(new);
        let moved =
            by_name(old).into_iter().filter_map(|(name, was)| Some((*there.get(&name)?, *self.told.get(&was)?)));
        (self.told, self.turned) = (moved.collect(), true);
        let lives = |(a, h): (&Accused, &Health)| matches!(h, Health::Healthy | Health::Degraded).then_some(*a);
        self.lived = self.told.iter().filter_map(lives).collect();
    }

    /// Keeps what a cycle reads of the edges for readers. Under a fleet that is not kept yet the indexes would be others.
    pub(crate) fn keep_edges(&mut self, view: &View, accusers: &mut Accusers, turns: bool, now: Mono) {
        if !turns {
            self.pods = Arc::new(view.pods.clone());
            accusers.look(view, now);
        }
        let (demand, traffic, endpoints) = (view.measured_demand.clone(), view.traffic.clone(), view.endpoints.clone());
        let kept = AtEdges { demand, traffic, endpoints };
        self.at_edges = Arc::new(if turns { AtEdges::default() } else { kept });
    }

    /// Keeps the output as the newest picture; tells verdicts and alarms that changed.
    pub(crate) fn adopt(
        &mut self,
        output: CycleOutput,
        current: &mut Current,
        accusers: &Accusers,
        decision: u64,
        out: &mut Outbox,
        now: Now,
    ) {
        let Some(live) = current.live.clone() else { return };
        let CycleOutput { state, verdicts, report, .. } = output;
        let found = tidegate_planner::why::findings(&state, &live.fleet);
        let last =
            if std::mem::take(&mut self.turned) || self.anew { Arc::default() } else { Arc::clone(&self.verdicts) };
        let same =
            |at: usize, v: &Verdict| last.get(at).is_some_and(|l| (l.accused, l.health) == (v.accused, v.health));
        for (_, verdict) in verdicts.iter().enumerate().filter(|(at, v)| !same(*at, v)) {
            let from = self.told.insert(verdict.accused, verdict.health).unwrap_or(Health::Unknown);
            let changed = from != verdict.health;
            if changed {
                out.extend(
                    accusers.note_detected(&mut self.lived, &live.fleet, verdict, from, &state).map(Effect::Detected),
                );
            }
            if changed || (self.anew && is_news(&live.fleet, &state, verdict)) {
                let (accused, to) = (live.fleet.accused_name(verdict.accused), verdict.health);
                let evidence = verdict.evidence(&live.fleet, &found);
                out.note_of(
                    now,
                    "electorate",
                    Some(decision),
                    EventKind::VerdictChanged { accused, from, to, evidence },
                );
            }
        }
        out.extend(accusers.note_found(&live.fleet, &current.state, &state).into_iter().map(Effect::Detected));
        self.turn_findings(&found, decision, out, now);
        self.turn_alarms(&live.fleet, &report, out, now);
        self.anew = false;
        current.state = Arc::new(state);
        self.verdicts = Arc::new(verdicts);
        self.report = Arc::new(report);
    }

    /// Tells what was found anew and what is over. By name: a reload changes nothing in it.
    fn turn_findings(&mut self, found: &[Finding], decision: u64, out: &mut Outbox, now: Now) {
        let mut standing = BTreeSet::new();
        for f in found {
            let key = (format!("{} {}", f.kind, f.name), f.word);
            if self.anew || !self.findings.contains(&key) {
                let (about, finding, evidence) = (key.0.clone(), f.word.to_owned(), f.evidence.clone());
                let kind = EventKind::FindingChanged { about, finding, stands: true, evidence };
                out.note_of(now, "electorate", Some(decision), kind);
            }
            standing.insert(key);
        }
        for (about, word) in std::mem::replace(&mut self.findings, standing) {
            if !self.findings.contains(&(about.clone(), word)) {
                let (finding, evidence) = (word.to_owned(), String::new());
                let kind = EventKind::FindingChanged { about, finding, stands: false, evidence };
                out.note_of(now, "electorate", Some(decision), kind);
            }
        }
    }

    /// Alarms are the same while they say the same: indexes may mean other things after a reload.
    fn turn_alarms(&mut self, fleet: &Fleet, report: &Report, out: &mut Outbox, now: Now) {
        let standing = std::mem::take(&mut self.alarms);
        let mut lines: Vec<AlarmLine> = Vec::new();
        for alarm in &report.alarms {
            let text = tidegate_planner::why::alarm_sentence(alarm, fleet);
            let held = standing.iter().find(|s| s.text == text);
            if self.anew || held.is_none() {
                out.note(now, "kernel", "", EventKind::AlarmRaised { alarm: text.clone() });
            }
            lines.push(AlarmLine { alarm: alarm.clone(), since: held.map_or(now.mono, |h| h.since), text });
        }
        for gone in standing.into_iter().filter(|s| lines.iter().all(|l| l.text != s.text)) {
            out.note(now, "kernel", "", EventKind::AlarmCleared { alarm: gone.text });
        }
        self.alarms = lines;
    }

    /// The output's weights with the senses of now: it waited for the store while they went on.
    pub(crate) fn under_newer_senses(&self, output: CycleOutput, sensed: &State, wake: Option<Mono>) -> CycleOutput {
        // What the plan is made of comes from the plan; what the senses have found since stays.
        let State { plan, ramps, moved, forced, returning, displaced, received, pools, .. } = output.state;
        let State {
            endpoints,
            regions,
            providers,
            recent_downs,
            before_downs,
            cut_off,
            paths,
            blamed,
            outliers,
            apis,
            partition,
            suspected_paths,
            unheard,
            followed,
            ..
        } = sensed.clone();
        let state = State {
            endpoints,
            regions,
            providers,
            recent_downs,
            plan,
            before_downs,
            ramps,
            moved,
            forced,
            returning,
            displaced,
            cut_off,
            paths,
            blamed,
            outliers,
            apis,
            partition,
            suspected_paths,
            unheard,
            received,
            followed,
            pools,
        };
        let (verdicts, report) = ((*self.verdicts).clone(), (*self.report).clone());
        CycleOutput { state, verdicts, report, wake }
    }
}

/// Whether a verdict that stands is told anew: what is not named after a term was taken is well, and an endpoint that is not
/// named fares as its region does.
fn is_news(fleet: &Fleet, state: &State, verdict: &Verdict) -> bool {
    let region = |e: EndpointIx| state.regions.get(fleet.endpoints[e.at()].region.at()).map(|(health, _)| *health);
    let by_itself = !matches!(verdict.accused, Accused::Endpoint(e) if region(e) == Some(verdict.health));
    verdict.health != Health::Healthy && by_itself
}
