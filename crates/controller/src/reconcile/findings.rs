//! Holds the last cycle's health results and emits events for what changed.

use crate::observe::detection_time::FailureOnsets;
use crate::protocol::effect::Effect;
use crate::protocol::input::Now;
use crate::reconcile::edge_findings::{Announcer, EdgeFindings};
use crate::reconcile::endpoint_events::EndpointEvents;
use crate::reconcile::raised_alarms;
use crate::state::current::Current;
use crate::state::model::{AlarmLine, EdgeMeasurements};
use crate::storage::outbox::Outbox;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{
    Alarm, CycleOutput, CycleReport, EdgeState, EndpointIx, EntryView, Finding, Fleet, Health, Mono, Observations,
    PlannerState, PodView, Subject, Verdict,
};
use tidegate_store::record::EventKind;

/// The last cycle's results.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) verdicts: Arc<Vec<Verdict>>,
    pub(crate) edges: EdgeFindings,
    pub(crate) report: Arc<CycleReport>,
    pub(crate) alarms: Vec<AlarmLine>,
    pub(crate) edge_measurements: Arc<EdgeMeasurements>,
    pub(crate) pods: Arc<PodView>,
    /// The last announced health of each subject.
    announced: BTreeMap<Subject, Health>,
    /// Subjects seen alive since they were last Down. Only these count as detected when they go down.
    seen_alive: BTreeSet<Subject>,
    endpoint_events: EndpointEvents,
    /// Announced findings, by subject and label.
    findings: BTreeSet<(String, &'static str)>,
    /// Set on taking a term. Current state is announced again, so that the journal has it even if events were lost
    /// between leaders.
    pub(crate) reannounce: bool,
    /// Whether the verdicts still use the previous fleet's indexes.
    reindexed: bool,
}

impl Findings {
    /// Reindexes the announced health of the subjects that still exist in `new`.
    pub(crate) fn reindex(&mut self, old: &Fleet, new: &Fleet) {
        let by_name = |fleet: &Fleet| -> BTreeMap<String, Subject> {
            let providers = (0..fleet.providers.len()).map(|i| Subject::Provider(i.into()));
            let regions = (0..fleet.regions.len()).map(|i| Subject::Region(i.into()));
            let endpoints = (0..fleet.endpoints.len()).map(|i| Subject::Endpoint(i.into()));
            // An endpoint may share a provider's name, so the kind is part of the key.
            let named = |subject: Subject| (format!("{} {}", subject.kind(), fleet.subject_name(subject)), subject);
            providers.chain(regions).chain(endpoints).map(named).collect()
        };
        self.pods = Arc::default();
        Arc::make_mut(&mut self.edge_measurements).entries = EntryView::default();
        self.edges.verdicts = Arc::default();
        let new_subjects = by_name(new);
        let carry_over = |(name, old_subject): (String, Subject)| {
            let new_subject = *new_subjects.get(&name)?;
            let health = *self.announced.get(&old_subject)?;
            Some((new_subject, health))
        };
        self.announced = by_name(old).into_iter().filter_map(carry_over).collect();
        self.reindexed = true;
        self.endpoint_events.retain(new);
        let alive = self.announced.iter().filter(|(_, health)| matches!(health, Health::Healthy | Health::Degraded));
        self.seen_alive = alive.map(|(subject, _)| *subject).collect();
    }

    /// Saves a cycle's edge measurements for readers, unless they use the indexes of a fleet that is not persisted yet.
    pub(crate) fn save_edge_measurements(
        &mut self,
        view: &Observations,
        onsets: &mut FailureOnsets,
        config_changes: bool,
        now: Mono,
    ) {
        if config_changes {
            self.edge_measurements = Arc::default();
            return;
        }
        self.pods = Arc::new(view.pods.clone());
        onsets.record_edges(view, now);
        self.edge_measurements = Arc::new(EdgeMeasurements {
            demand: view.measured_demand.clone(),
            cell: view.cell.clone(),
            traffic: view.traffic.clone(),
            endpoints: view.endpoints.clone(),
            entries: EntryView { aborted_drill: None, ..view.entries.clone() },
        });
    }

    /// Adopts a cycle's output and announces the verdicts and alarms that changed.
    pub(crate) fn adopt(
        &mut self,
        output: CycleOutput,
        current: &mut Current,
        onsets: &FailureOnsets,
        decision: u64,
        out: &mut Outbox,
        now: Now,
    ) {
        let Some(live) = current.live.clone() else { return };
        let CycleOutput { state, verdicts, edge_verdicts, report, .. } = output;
        let found = tidegate_planner::why::findings(&state, &live.fleet);
        // A verdict that equals the last cycle's is skipped, unless the indexes have changed or all are announced
        // again.
        let compare_all = self.reindexed || self.reannounce;
        self.reindexed = false;
        let last = if compare_all { Arc::default() } else { Arc::clone(&self.verdicts) };
        for (at, verdict) in verdicts.iter().enumerate() {
            if last.get(at).is_some_and(|last| last.subject == verdict.subject && last.health == verdict.health) {
                continue;
            }
            let from = self.announced.insert(verdict.subject, verdict.health).unwrap_or(Health::Unknown);
            let changed = from != verdict.health;
            if changed && is_lost_with_its_region(&live.fleet, &state, verdict) {
                self.seen_alive.remove(&verdict.subject);
            } else if changed {
                let latency = onsets.verdict_latency(&mut self.seen_alive, &live.fleet, verdict, from, &state);
                out.extend(latency.map(Effect::Detected));
            }
            let is_due = changed || (self.reannounce && should_reannounce(&live.fleet, &state, verdict));
            if is_due && self.admit_event(&live.fleet, &state, verdict) {
                let subject = live.fleet.subject_name(verdict.subject);
                let to = verdict.health;
                let evidence = verdict.evidence(&live.fleet, &found);
                let kind = EventKind::VerdictChanged { subject, from, to, evidence };
                out.note_of(now, "electorate", Some(decision), kind);
            }
        }
        if let Some(summary) = self.endpoint_events.end_cycle() {
            out.note_of(now, "electorate", Some(decision), summary);
        }
        out.extend(onsets.other_latencies(&live.fleet, &current.state, &state).into_iter().map(Effect::Detected));
        self.update_findings(&found, decision, out, now);
        let mut announcer = Announcer { out, decision, repeats: self.reannounce, now };
        self.edges.adopt_verdicts(edge_verdicts, &live.fleet, onsets, &mut announcer);
        if let Some(plan) = &state.plan {
            self.edges.adopt_names(plan, &live.fleet, &mut announcer);
        }
        let alarms = raised_alarms::select(&live.fleet, &state, &report, &self.alarms, now.mono);
        self.update_alarms(&live.fleet, &current.intents.drains, &alarms, out, now);
        self.reannounce = false;
        current.state = Arc::new(state);
        self.verdicts = Arc::new(verdicts);
        self.report = Arc::new(report);
    }

    /// Returns whether a new verdict gets an event. In a fleet without a sweep, each one does.
    fn admit_event(&mut self, fleet: &Fleet, state: &PlannerState, verdict: &Verdict) -> bool {
        let Subject::Endpoint(endpoint) = verdict.subject else { return true };
        if !fleet.probing.has_sweep() {
            return true;
        }
        let awaits_sweep = verdict.health == Health::Unknown && fleet.probing.is_swept(endpoint);
        let has_own_problem = !awaits_sweep && should_reannounce(fleet, state, verdict);
        self.endpoint_events.admit(&fleet.endpoints[endpoint.at()].name, has_own_problem)
    }

    /// Announces findings that began or ended. They are compared by name, so a reload changes nothing.
    fn update_findings(&mut self, found: &[Finding], decision: u64, out: &mut Outbox, now: Now) {
        let mut active = BTreeSet::new();
        for f in found {
            let key = (format!("{} {}", f.kind, f.name), f.status);
            if self.reannounce || !self.findings.contains(&key) {
                let about = key.0.clone();
                let finding = f.status.to_owned();
                let evidence = f.evidence.clone();
                let kind = EventKind::FindingChanged { about, finding, active: true, evidence };
                out.note_of(now, "electorate", Some(decision), kind);
            }
            active.insert(key);
        }
        let previous = std::mem::replace(&mut self.findings, active);
        for (about, label) in previous {
            if !self.findings.contains(&(about.clone(), label)) {
                let finding = label.to_owned();
                let evidence = String::new();
                let kind = EventKind::FindingChanged { about, finding, active: false, evidence };
                out.note_of(now, "electorate", Some(decision), kind);
            }
        }
    }

    /// Announces alarms that were raised or cleared. They are compared by text, because indexes may change in a reload.
    fn update_alarms(
        &mut self,
        fleet: &Fleet,
        drains: &[tidegate_domain::Drain],
        alarms: &[Alarm],
        out: &mut Outbox,
        now: Now,
    ) {
        let previous = std::mem::take(&mut self.alarms);
        let mut lines: Vec<AlarmLine> = Vec::new();
        // Of equal texts, the first one counts.
        let raised: BTreeMap<&str, Mono> = previous.iter().rev().map(|old| (old.text.as_str(), old.since)).collect();
        let texts = crate::state::intents::alarm_messages(alarms, fleet, drains);
        for (alarm, text) in alarms.iter().zip(texts) {
            let stored = raised.get(text.as_str()).copied();
            if self.reannounce || stored.is_none() {
                out.note(now, "kernel", "", EventKind::AlarmRaised { alarm: text.clone() });
            }
            lines.push(AlarmLine { alarm: alarm.clone(), since: stored.unwrap_or(now.mono), text });
        }
        let active: BTreeSet<&str> = lines.iter().map(|line| line.text.as_str()).collect();
        for gone in previous.into_iter().filter(|old| !active.contains(old.text.as_str())) {
            out.note(now, "kernel", "", EventKind::AlarmCleared { alarm: gone.text });
        }
        self.alarms = lines;
    }

    /// Combines the output's weights with the observations made while the write was pending.
    pub(crate) fn with_newer_observations(
        &self,
        output: CycleOutput,
        observed: &PlannerState,
        wake: Option<Mono>,
    ) -> CycleOutput {
        // Take plan-related state from the output and keep the newer observations.
        let planned = output.state;
        let state = PlannerState {
            plan: planned.plan,
            ramps: planned.ramps,
            moved: planned.moved,
            forced: planned.forced,
            returning: planned.returning,
            displaced: planned.displaced,
            detours: planned.detours,
            diversions: planned.diversions,
            pools: planned.pools,
            lowered: planned.lowered,
            reversals: planned.reversals,
            edges: EdgeState { targets: observed.edges.targets.clone(), ..planned.edges },
            ..observed.clone()
        };
        let edge_verdicts = (*self.edges.verdicts).clone();
        CycleOutput { state, verdicts: (*self.verdicts).clone(), edge_verdicts, report: (*self.report).clone(), wake }
    }
}

/// Whether this is one of the many endpoints of a large fleet that go Down with their region, which is one detection.
fn is_lost_with_its_region(fleet: &Fleet, state: &PlannerState, verdict: &Verdict) -> bool {
    fleet.probing.has_sweep() && verdict.health == Health::Down && !should_reannounce(fleet, state, verdict)
}

/// Whether an unchanged verdict is announced again in a new term. Readers of the journal assume that a subject without
/// an entry is healthy, and that an endpoint without one has its region's health.
fn should_reannounce(fleet: &Fleet, state: &PlannerState, verdict: &Verdict) -> bool {
    let region = |e: EndpointIx| state.regions.get(fleet.endpoints[e.at()].region.at()).map(|(health, _)| *health);
    let follows_region = matches!(verdict.subject, Subject::Endpoint(e) if region(e) == Some(verdict.health));
    verdict.health != Health::Healthy && !follows_region
}
