//! Holds the last cycle's health results and emits events for what changed.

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

/// The last cycle's results.
#[derive(Debug, Default)]
pub(crate) struct Senses {
    pub(crate) verdicts: Arc<Vec<Verdict>>,
    pub(crate) report: Arc<Report>,
    pub(crate) alarms: Vec<AlarmLine>,
    pub(crate) at_edges: Arc<AtEdges>,
    pub(crate) pods: Arc<PodView>,
    /// The last announced health of each subject.
    told: BTreeMap<Accused, Health>,
    /// Subjects seen alive since they were last Down. Only these count as detected when they go down.
    lived: BTreeSet<Accused>,
    /// Announced findings, by subject and label.
    findings: BTreeSet<(String, &'static str)>,
    /// Set on taking a term. Current state is announced again, so that the journal has it even if events were lost
    /// between leaders.
    pub(crate) anew: bool,
    /// Whether the verdicts still use the previous fleet's indexes.
    turned: bool,
}

impl Senses {
    /// Reindexes the announced health of the subjects that still exist in `new`.
    pub(crate) fn turn(&mut self, old: &Fleet, new: &Fleet) {
        let by_name = |fleet: &Fleet| -> BTreeMap<String, Accused> {
            let providers = (0..fleet.providers.len()).map(|i| Accused::Provider(i.into()));
            let regions = (0..fleet.regions.len()).map(|i| Accused::Region(i.into()));
            let endpoints = (0..fleet.endpoints.len()).map(|i| Accused::Endpoint(i.into()));
            // An endpoint may share a provider's name, so the kind is part of the key.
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

    /// Saves a cycle's edge measurements for readers, unless they use the indexes of a fleet that is not persisted yet.
    pub(crate) fn keep_edges(&mut self, view: &View, accusers: &mut Accusers, turns: bool, now: Mono) {
        if !turns {
            self.pods = Arc::new(view.pods.clone());
            accusers.look(view, now);
        }
        let (demand, traffic, endpoints) = (view.measured_demand.clone(), view.traffic.clone(), view.endpoints.clone());
        let kept = AtEdges { demand, traffic, endpoints };
        self.at_edges = Arc::new(if turns { AtEdges::default() } else { kept });
    }

    /// Adopts a cycle's output and announces the verdicts and alarms that changed.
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

    /// Announces findings that began or ended. They are compared by name, so a reload changes nothing.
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

    /// Announces alarms that were raised or cleared. They are compared by text, because indexes may change in a reload.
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

    /// Combines the output's weights with the observations made while the write was pending.
    pub(crate) fn under_newer_senses(&self, output: CycleOutput, sensed: &State, wake: Option<Mono>) -> CycleOutput {
        // Take plan-related state from the output and keep the newer observations.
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

/// Whether an unchanged verdict is announced again in a new term. Unmentioned subjects are implicitly healthy, and an
/// unmentioned endpoint has its region's health.
fn is_news(fleet: &Fleet, state: &State, verdict: &Verdict) -> bool {
    let region = |e: EndpointIx| state.regions.get(fleet.endpoints[e.at()].region.at()).map(|(health, _)| *health);
    let by_itself = !matches!(verdict.accused, Accused::Endpoint(e) if region(e) == Some(verdict.health));
    verdict.health != Health::Healthy && by_itself
}
