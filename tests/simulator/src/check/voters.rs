//! Derives who votes from the probers' reports and the injected faults, without asking the code under test.

use super::{Evidence, meets_quorum};
use tidegate_domain::{Fleet, ProviderIx, RegionIx, TargetState, VantageReport, Verdict};

/// By the manual, all probers of a fleet with at most this many watch every target.
const SMALL_FLEET: usize = 9;
/// In a larger fleet, at least this many watch each.
const PANEL: usize = 7;
/// Bounds the combinations of abstaining probers that are tried.
const ABSTAINERS_MAX: usize = 12;

impl Evidence<'_> {
    pub(super) fn probers_of(&self, fleet: &Fleet, region: RegionIx) -> Vec<usize> {
        let targets: Vec<usize> = (0..fleet.endpoints.len()).filter(|e| fleet.endpoints[*e].region == region).collect();
        self.probers_of_targets(fleet, &targets, fleet.provider_of(region))
    }

    /// The probers that have a result for any of these targets of `provider`. Probers without a vote fill the panel, since
    /// its missing members must be among them.
    pub(super) fn probers_of_targets(&self, fleet: &Fleet, targets: &[usize], provider: ProviderIx) -> Vec<usize> {
        let all = 0..fleet.vantages.len();
        if all.len() <= SMALL_FLEET {
            return all.collect();
        }
        let has_result = |vantage: &usize| {
            let Some(Some(report)) = self.reports.get(*vantage) else { return false };
            targets.iter().filter_map(|target| report.targets.get(*target)).any(|state| *state != TargetState::Unseen)
        };
        let (mut probers, mut others): (Vec<usize>, Vec<usize>) = all.partition(has_result);
        others.retain(|vantage| self.voter(fleet, *vantage).is_none());
        // The provider's own come first, because a missing prober there does not count against its quorum.
        others.sort_by_key(|vantage| fleet.provider_of(fleet.vantages[*vantage].region) != provider);
        others.truncate(PANEL.saturating_sub(probers.len()));
        probers.extend(others);
        probers
    }
}

/// I15, where probers that were really disconnected may abstain while they report timeouts. Without reference hosts,
/// nobody can tell whether those date from the disconnection. Every other vote must have been counted.
pub(crate) fn meets_quorum_after_faults(
    fleet: &Fleet,
    verdict: &Verdict,
    evidence: Evidence<'_>,
    was_disconnected: impl Fn(usize) -> bool,
) -> Result<(), String> {
    let with_all = meets_quorum(fleet, verdict, evidence);
    if with_all.is_ok() || !fleet.references.is_empty() {
        return with_all;
    }
    let has_timeouts = |report: &VantageReport| report.causes.iter().any(|(_, cause)| cause.is_timeout());
    let may_abstain =
        |vantage: &usize| was_disconnected(*vantage) && evidence.voter(fleet, *vantage).is_some_and(has_timeouts);
    let doubtful: Vec<usize> = (0..fleet.vantages.len()).filter(may_abstain).take(ABSTAINERS_MAX).collect();
    let mut reports = evidence.reports.to_vec();
    for abstainers in 1..1_u32 << doubtful.len() {
        for (bit, vantage) in doubtful.iter().enumerate() {
            if let Some(report) = &mut reports[*vantage] {
                report.local_health.unreliable = abstainers & (1 << bit) != 0;
            }
        }
        if meets_quorum(fleet, verdict, Evidence { reports: &reports, ..evidence }).is_ok() {
            return Ok(());
        }
    }
    with_all
}
