//! Ingests vantage reports, keeping the newest per vantage for a known fleet revision.
//!
//! In a fleet with a sweep, a report is merged from the gossiped sample and the results of the sweep. Its age and its
//! eligibility to vote come from gossip alone, so the sample keeps voting while a prober cannot reach this server.

use crate::observe::detection_time::FailureOnsets;
use crate::observe::report_parts::{NOT_MEASURED, ReportParts, SampleResults};
use crate::observe::sample::Site;
use crate::observe::target_mapping::TargetMapping;
use crate::protocol::effect::ProbeRequest;
use crate::protocol::input::{IncomingReport, IncomingSweep};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{
    EndpointIx, Fleet, Millis, Mono, Name, PlannerState, RegionIx, RttClass, TargetState, VantageHealth, VantageIx,
    VantageReport,
};
use tidegate_planner::health::not_eligible;

/// Why a report was discarded. The variant names are values of a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiscardReason {
    /// No such vantage is configured.
    UnknownVantage,
    /// Not newer than the stored report.
    Old,
    /// For neither the current nor the previous revision.
    UnknownRevision,
    /// More targets than that revision has.
    Absurd,
}

/// A prober's incarnation is the start time of its process, by its own clock. A report with a lower one than the stored
/// report's is accepted once the stored one is this old.
const REPLACED_AFTER: Millis = Millis(30_000);

/// The read snapshot of a fleet with a sweep shows a repeated report at most this much later, or at the next step.
const SHARE_INTERVAL: Millis = Millis(250);

/// The newest report per vantage.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub(crate) newest: Vec<Option<VantageReport>>,
    pub(crate) discarded: BTreeMap<DiscardReason, u64>,
    /// The probers that a leader must hear: those of its cell, or all.
    pub(crate) essential: Vec<VantageIx>,
    /// When each vantage first reported each failure.
    pub(crate) onsets: FailureOnsets,
    /// By vantage: the sites in which its newest report shows a failing endpoint.
    failing_sites: Vec<BTreeSet<Site>>,
    /// By vantage. Empty unless the fleet has a sweep.
    parts: Vec<ReportParts>,
    /// For gossiped reports on the current revision, and on the one before.
    current_mapping: TargetMapping,
    previous_mapping: Option<TargetMapping>,
    /// A copy of `newest` for the read snapshots, and when it was made. `None` if a result has changed since.
    shared: Option<Arc<Vec<Option<VantageReport>>>>,
    shared_at: Mono,
    /// In a fleet without references (outside hosts by which a prober tests its own network): when each vantage last
    /// reported again after a silence.
    returned: BTreeMap<String, Mono>,
}

impl Reports {
    /// Switches to the fleet `new`. Reports for `old` are mapped and count until newer ones arrive.
    pub(crate) fn reindex(&mut self, old: Option<&Fleet>, new: &Fleet) {
        let mut parts = Vec::new();
        if new.probing.has_sweep() {
            parts.resize_with(new.vantages.len(), ReportParts::default);
        }
        if let Some(old) = old {
            let mapping = TargetMapping::between(old, new);
            for (index, vantage) in old.vantages.iter().enumerate() {
                let Some(carried) = new.vantage(&vantage.name).and_then(|at| parts.get_mut(at.at())) else { continue };
                if let Some(known) = self.parts.get(index) {
                    *carried = known.reindexed(&mapping, new);
                } else if let Some(report) = &self.newest[index] {
                    carried.sample = SampleResults::mapped(&mapping, &report.targets, &report.rtt, &report.causes);
                }
            }
            self.newest = self.mapped(&mapping, old, new);
            // A deny changes a cell's fleet without a new revision. Probers may still report on the revision before, so
            // the mapping from that one is kept.
            let keeps_mapping = new.local_cell.is_some() && old.revision == new.revision;
            if !keeps_mapping {
                self.previous_mapping = Some(self.current_mapping.followed_by(&mapping));
            }
        } else {
            self.newest = vec![None; new.vantages.len()];
            self.previous_mapping = None;
        }
        self.parts = parts;
        self.current_mapping = TargetMapping::of_gossip(new);
        self.shared = None;
        let sites = |report: &Option<VantageReport>| report.as_ref().map(|report| failing_sites(new, report));
        self.failing_sites = self.newest.iter().map(|report| sites(report).unwrap_or_default()).collect();
        self.onsets.reset(new, &self.newest);
        self.essential = match new.own_cell() {
            Some(cell) => new.probers_of(cell).collect(),
            None => (0..new.vantages.len()).map(VantageIx::from).collect(),
        };
    }

    /// Returns the stored reports, mapped to the indexes of `new`.
    pub(crate) fn reindexed(&self, old: &Fleet, new: &Fleet) -> Vec<Option<VantageReport>> {
        self.mapped(&TargetMapping::between(old, new), old, new)
    }

    fn mapped(&self, mapping: &TargetMapping, old: &Fleet, new: &Fleet) -> Vec<Option<VantageReport>> {
        let mut newest = vec![None; new.vantages.len()];
        for (report, vantage) in self.newest.iter().zip(&old.vantages) {
            let Some(at) = new.vantage(&vantage.name) else { continue };
            newest[at.at()] = report.as_ref().map(|r| VantageReport {
                vantage: at,
                revision: new.revision,
                targets: mapping.apply(&r.targets, new.targets(), TargetState::Unseen),
                rtt: mapping.apply(&r.rtt, new.targets(), NOT_MEASURED),
                causes: mapping.apply_sparse(&r.causes),
                ..*r
            });
        }
        newest
    }

    /// Stores a report and returns whether it needs a cycle, or why it was discarded. Vantages repeat their reports
    /// every second. A cycle for each repeat would be wasted work that grows with the fleet, so a repeat needs none.
    pub(crate) fn record(&mut self, fleet: &Fleet, report: IncomingReport, now: Mono) -> Result<bool, DiscardReason> {
        self.insert(fleet, report, now).inspect_err(|reason| *self.discarded.entry(*reason).or_default() += 1)
    }

    fn insert(&mut self, fleet: &Fleet, report: IncomingReport, arrived: Mono) -> Result<bool, DiscardReason> {
        let vantage =
            Name::new(&report.vantage).ok().and_then(|n| fleet.vantage(&n)).ok_or(DiscardReason::UnknownVantage)?;
        if let Some(stored) = &self.newest[vantage.at()] {
            let is_newer = (report.incarnation, report.sequence) > (stored.incarnation, stored.sequence);
            // After a long silence, a lower incarnation means a replacement host whose clock is behind, not a stale
            // report.
            let is_replacement =
                report.incarnation != stored.incarnation && arrived.since(stored.arrived) >= REPLACED_AFTER;
            if !report.is_signed && !is_newer && !is_replacement {
                return Err(DiscardReason::Old);
            }
        }
        let mapping = if report.revision == fleet.revision.short() {
            &self.current_mapping
        } else {
            let previous = self.previous_mapping.as_ref().filter(|m| m.revision.short() == report.revision);
            previous.ok_or(DiscardReason::UnknownRevision)?
        };
        let targets: Vec<TargetState> = fit(report.targets, mapping.old_count())?;
        let rtt: Vec<RttClass> = fit(report.rtt, mapping.old_count())?;
        let causes = mapping.apply_sparse(&report.causes);
        // Without references, a prober cannot know that it was cut off, and returns with the failures that it saw then.
        let max_age = fleet.rules.report_max_age;
        let was_silent = |old: &VantageReport| old.incarnation == report.incarnation && old.arrived + max_age < arrived;
        if fleet.references.is_empty() && self.newest[vantage.at()].as_ref().is_some_and(was_silent) {
            self.returned.insert(report.vantage.clone(), arrived);
        }
        let has_just_returned = self.returned.get(&report.vantage).is_some_and(|at| arrived < *at + max_age);
        // Only timeouts are suspect, since they are what a prober sees while its packets are being lost.
        let has_old_failures = has_just_returned && causes.iter().any(|(_, cause)| cause.is_timeout());
        let header = VantageReport {
            vantage,
            incarnation: report.incarnation,
            sequence: report.sequence,
            revision: fleet.revision,
            arrived,
            local_health: VantageHealth {
                unreliable: report.local_health.unreliable || has_old_failures,
                ..report.local_health
            },
            targets: Vec::new(),
            rtt: Vec::new(),
            causes: Vec::new(),
        };
        if fleet.probing.has_sweep() {
            let sample = SampleResults::mapped(mapping, &targets, &rtt, &report.causes);
            return Ok(self.insert_sample(fleet, header, sample));
        }
        let targets = mapping.apply(&targets, fleet.targets(), TargetState::Unseen);
        let rtt = mapping.apply(&rtt, fleet.targets(), NOT_MEASURED);
        let report = VantageReport { targets, rtt, causes, ..header };
        let same = self.newest[vantage.at()].as_ref().is_some_and(|stored| is_repeated(fleet, stored, &report));
        self.store(fleet, report, arrived);
        Ok(!same)
    }

    /// Takes in the gossiped sample of a fleet with a sweep. Returns whether it needs a cycle.
    fn insert_sample(&mut self, fleet: &Fleet, header: VantageReport, sample: SampleResults) -> bool {
        let arrived = header.arrived;
        let parts = &mut self.parts[header.vantage.at()];
        let has_new_states = parts.replace_sample(sample, arrived);
        if let Some(stored) = &mut self.newest[header.vantage.at()]
            && !has_new_states
            && stored.incarnation == header.incarnation
            && stored.local_health == header.local_health
            && arrived <= stored.arrived + fleet.rules.report_max_age
        {
            stored.sequence = header.sequence;
            stored.arrived = arrived;
            return false;
        }
        let report = parts.merge(fleet, header);
        self.store(fleet, report, arrived);
        true
    }

    /// Takes in results of a prober's sweep. Returns the new failures that need a cycle at once: those outside the
    /// regions that `is_down` selects, if the prober may vote.
    pub(crate) fn record_sweep(
        &mut self,
        fleet: &Fleet,
        sweep: &IncomingSweep,
        is_down: impl Fn(RegionIx) -> bool,
        now: Mono,
    ) -> Vec<EndpointIx> {
        let Some(vantage) = Name::new(&sweep.vantage).ok().and_then(|name| fleet.vantage(&name)) else {
            return Vec::new();
        };
        if !fleet.probing.has_sweep() || sweep.revision != fleet.revision {
            return Vec::new();
        }
        let mut failures = self.parts[vantage.at()].apply_sweep(fleet, sweep, now);
        failures.retain(|endpoint| !is_down(fleet.endpoints[endpoint.at()].region));
        if failures.is_empty() || not_eligible(fleet, self.newest[vantage.at()].as_ref(), now).is_some() {
            return Vec::new();
        }
        self.merge(fleet, vantage.at(), now);
        failures
    }

    /// Withholds the swept faults that an outage explains. Returns those that count again, because they outlasted it.
    pub(crate) fn follow_outages(&mut self, fleet: &Fleet, state: &PlannerState, now: Mono) -> Vec<EndpointIx> {
        self.parts.iter_mut().flat_map(|parts| parts.follow_outages(fleet, state, now)).collect()
    }

    /// Notes that a prober was asked to probe suspects at once.
    pub(crate) fn note_request(&mut self, fleet: &Fleet, request: &ProbeRequest, now: Mono) {
        if let Some(vantage) = fleet.vantage(&request.vantage) {
            self.parts[vantage.at()].note_request(&request.endpoints, now);
        }
    }

    /// Merges the changes that could wait, and drops the results of lost sweep streams. Call it before a cycle.
    pub(crate) fn merge_due(&mut self, fleet: &Fleet, now: Mono) {
        for vantage in 0..self.parts.len() {
            self.parts[vantage].expire_sweep(now);
            if self.parts[vantage].is_merge_due(now) {
                self.merge(fleet, vantage, now);
            }
        }
    }

    /// Rebuilds a vantage's report from its parts. Without a gossiped report there is none.
    fn merge(&mut self, fleet: &Fleet, vantage: usize, now: Mono) {
        let Some(stored) = &self.newest[vantage] else { return };
        let header = VantageReport { targets: Vec::new(), rtt: Vec::new(), causes: Vec::new(), ..*stored };
        let report = self.parts[vantage].merge(fleet, header);
        self.store(fleet, report, now);
    }

    fn store(&mut self, fleet: &Fleet, report: VantageReport, now: Mono) {
        let vantage = report.vantage.at();
        self.onsets.record_at(fleet, self.newest[vantage].as_ref(), &report, now);
        self.failing_sites[vantage] = failing_sites(fleet, &report);
        self.newest[vantage] = Some(report);
        self.shared = None;
    }

    /// The sites in which some report shows a failing endpoint, with repetitions.
    pub(crate) fn failing_sites(&self) -> impl Iterator<Item = Site> {
        self.failing_sites.iter().flatten().copied()
    }

    /// Whether some report shows a failing endpoint in the site.
    pub(crate) fn shows_failure(&self, site: Site) -> bool {
        self.failing_sites.iter().any(|sites| sites.contains(&site))
    }

    /// Renews the copy that [`Self::snapshot`] returns, if it is out of date. A snapshot is taken after every batch of
    /// inputs, and most of those are load reports.
    pub(crate) fn share(&mut self, now: Mono) {
        let may_hide_repeats = !self.parts.is_empty() && now.since(self.shared_at) >= SHARE_INTERVAL;
        if self.shared.is_none() || may_hide_repeats {
            self.shared = Some(Arc::new(self.newest.clone()));
            self.shared_at = now;
        }
    }

    /// The reports, for the read snapshot.
    pub(crate) fn snapshot(&self) -> Arc<Vec<Option<VantageReport>>> {
        self.shared.clone().unwrap_or_else(|| Arc::new(self.newest.clone()))
    }
}

/// The sites in which the report shows a failing endpoint.
fn failing_sites(fleet: &Fleet, report: &VantageReport) -> BTreeSet<Site> {
    let failing = report.targets.iter().zip(&fleet.endpoints).filter(|(state, _)| **state == TargetState::Failing);
    failing.map(|(_, endpoint)| (endpoint.service, endpoint.region)).collect()
}

/// Whether the newer report changes nothing. Replacing a stale report is a change, because the vantage can vote again.
fn is_repeated(fleet: &Fleet, stored: &VantageReport, newer: &VantageReport) -> bool {
    let VantageReport {
        vantage: _,
        incarnation: _,
        sequence: _,
        arrived,
        revision,
        local_health,
        targets,
        rtt,
        causes,
    } = newer;
    *arrived <= stored.arrived + fleet.rules.report_max_age
        && (revision, local_health, targets, rtt, causes)
            == (&stored.revision, &stored.local_health, &stored.targets, &stored.rtt, &stored.causes)
}

/// Pads a report's list to `count` targets, and rejects a longer one.
fn fit<T: Copy + Default>(mut values: Vec<T>, count: usize) -> Result<Vec<T>, DiscardReason> {
    if values.len() > count {
        return Err(DiscardReason::Absurd);
    }
    values.resize(count, T::default());
    Ok(values)
}

#[cfg(test)]
#[path = "reports_tests.rs"]
mod tests;
