//! Ingests vantage reports, keeping the newest per vantage for a known fleet revision.

use crate::observe::detection_time::FailureOnsets;
use crate::protocol::input::IncomingReport;
use std::collections::BTreeMap;
use tidegate_domain::{
    EdgeTarget, Fleet, Millis, Mono, Name, ProviderApi, Revision, RttClass, TargetState, VantageHealth, VantageIx,
    VantageReport,
};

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

/// Maps the previous revision's target indexes to the current ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct TargetMapping {
    revision: Revision,
    /// New index by old target index. `None` if the endpoint or edge is gone or has moved, or the API probe changed.
    to_new: Vec<Option<usize>>,
}

impl TargetMapping {
    /// Matches endpoints by name, and only if address and region are unchanged. A moved endpoint must be probed again.
    pub(crate) fn between(old: &Fleet, new: &Fleet) -> Self {
        let index_by_name: BTreeMap<&Name, usize> =
            new.endpoints.iter().enumerate().map(|(i, endpoint)| (&endpoint.name, i)).collect();
        let to_new = old.endpoints.iter().map(|endpoint| {
            let at = *index_by_name.get(&endpoint.name)?;
            let successor = &new.endpoints[at];
            let same_region = old.regions[endpoint.region.at()].name == new.regions[successor.region.at()].name;
            (same_region && endpoint.host == successor.host && endpoint.port == successor.port).then_some(at)
        });
        let apis = old.apis.iter().map(|api| {
            let provider = new.provider(&old.providers[api.provider.at()].name)?;
            let reindexed = ProviderApi { provider, ..api.clone() };
            let at = new.apis.iter().position(|successor| *successor == reindexed)?;
            // In a report, the provider APIs come after all endpoints.
            Some(new.endpoints.len() + at)
        });
        let new_edge_targets = new.ingress.targets();
        let edges = old.ingress.targets().into_iter().map(|target| {
            let edge = new.ingress.edge(old.ingress.edges[target.edge.at()].group.as_str())?;
            let is_same = |successor: &EdgeTarget| {
                successor.edge == edge && successor.host == target.host && successor.public.port == target.public.port
            };
            Some(new.first_edge_target() + new_edge_targets.iter().position(is_same)?)
        });
        Self { revision: old.revision, to_new: to_new.chain(apis).chain(edges).collect() }
    }

    /// Maps a list of (target index, value), dropping the targets that are gone.
    fn apply_sparse<T: Copy>(&self, old: &[(u32, T)]) -> Vec<(u32, T)> {
        let new_index = |old_index: u32| {
            let index = self.to_new.get(old_index as usize).copied().flatten()?;
            u32::try_from(index).ok()
        };
        let mut new: Vec<(u32, T)> = old.iter().filter_map(|(at, value)| Some((new_index(*at)?, *value))).collect();
        new.sort_unstable_by_key(|(at, _)| *at);
        new
    }

    /// Maps a list with one value per target to one of `len` targets. New targets get the default.
    fn apply<T: Copy + Default>(&self, old: &[T], len: usize) -> Vec<T> {
        let mut new = vec![T::default(); len];
        for (value, to) in old.iter().zip(&self.to_new) {
            if let Some(to) = to {
                new[*to] = *value;
            }
        }
        new
    }
}

/// The newest report per vantage.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub(crate) newest: Vec<Option<VantageReport>>,
    pub(crate) discarded: BTreeMap<DiscardReason, u64>,
    /// The probers that a leader must hear: those of its cell, or all.
    pub(crate) essential: Vec<VantageIx>,
    /// When each vantage first reported each failure.
    pub(crate) onsets: FailureOnsets,
    previous_mapping: Option<TargetMapping>,
    /// In a fleet without references (outside hosts by which a prober tests its own network): when each vantage last
    /// reported again after a silence.
    returned: BTreeMap<String, Mono>,
}

impl Reports {
    /// Switches to the fleet `new`. Reports for `old` are mapped and count until newer ones arrive.
    pub(crate) fn reindex(&mut self, old: Option<&Fleet>, new: &Fleet) {
        self.newest = old.map_or_else(|| vec![None; new.vantages.len()], |old| self.reindexed(old, new));
        // A deny changes a cell's fleet without a new revision. Probers may still report on the revision before, so the
        // mapping from that one is kept.
        let keeps_mapping = new.local_cell.is_some() && old.is_some_and(|old| old.revision == new.revision);
        if !keeps_mapping {
            self.previous_mapping = old.map(|old| TargetMapping::between(old, new));
        }
        self.onsets.reset(new, &self.newest);
        self.essential = match new.own_cell() {
            Some(cell) => new.probers_of(cell).collect(),
            None => (0..new.vantages.len()).map(VantageIx::from).collect(),
        };
    }

    /// Returns the stored reports, mapped to the indexes of `new`.
    pub(crate) fn reindexed(&self, old: &Fleet, new: &Fleet) -> Vec<Option<VantageReport>> {
        let mapping = TargetMapping::between(old, new);
        let mut newest = vec![None; new.vantages.len()];
        for (report, vantage) in self.newest.iter().zip(&old.vantages) {
            let Some(at) = new.vantage(&vantage.name) else { continue };
            newest[at.at()] = report.as_ref().map(|r| VantageReport {
                vantage: at,
                revision: new.revision,
                targets: mapping.apply(&r.targets, new.targets()),
                rtt: mapping.apply(&r.rtt, new.targets()),
                causes: mapping.apply_sparse(&r.causes),
                ..r.clone()
            });
        }
        newest
    }

    /// Stores a report and returns whether it changed anything, or why it was discarded. Vantages repeat their reports
    /// every second. A cycle for each repeat would be wasted work that grows with the fleet, so a repeat is no change.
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
            if !is_newer && !is_replacement {
                return Err(DiscardReason::Old);
            }
        }
        let count = fleet.targets();
        let (targets, rtt, causes) = if report.revision == fleet.revision.short() {
            (fit(report.targets, count)?, fit(report.rtt, count)?, report.causes)
        } else {
            let mapping = self.previous_mapping.as_ref().filter(|m| m.revision.short() == report.revision);
            let mapping = mapping.ok_or(DiscardReason::UnknownRevision)?;
            let old_count = mapping.to_new.len();
            let targets: Vec<TargetState> = fit(report.targets, old_count)?;
            let rtt: Vec<RttClass> = fit(report.rtt, old_count)?;
            (mapping.apply(&targets, count), mapping.apply(&rtt, count), mapping.apply_sparse(&report.causes))
        };
        // Without references, a prober cannot know that it was cut off, and returns with the failures that it saw then.
        let max_age = fleet.rules.report_max_age;
        let was_silent = |old: &VantageReport| old.incarnation == report.incarnation && old.arrived + max_age < arrived;
        if fleet.references.is_empty() && self.newest[vantage.at()].as_ref().is_some_and(was_silent) {
            self.returned.insert(report.vantage.clone(), arrived);
        }
        let has_just_returned = self.returned.get(&report.vantage).is_some_and(|at| arrived < *at + max_age);
        // Only timeouts are suspect, since they are what a prober sees while its packets are being lost.
        let has_old_failures = has_just_returned && causes.iter().any(|(_, cause)| cause.is_timeout());
        let report = VantageReport {
            vantage,
            incarnation: report.incarnation,
            sequence: report.sequence,
            revision: fleet.revision,
            arrived,
            local_health: VantageHealth {
                unreliable: report.local_health.unreliable || has_old_failures,
                ..report.local_health
            },
            targets,
            rtt,
            causes,
        };
        let slot = &mut self.newest[vantage.at()];
        self.onsets.record(fleet, slot.as_ref(), &report);
        let same = slot.as_ref().is_some_and(|stored| is_repeated(fleet, stored, &report));
        *slot = Some(report);
        Ok(!same)
    }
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
