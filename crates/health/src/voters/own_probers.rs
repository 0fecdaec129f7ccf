//! The probers in a cell's own regions, which tell the cell what it can reach even while it is cut off.
//!
//! Their reports count here although they may be ineligible to vote. They make nothing Down.

use super::eligibility::{Voter, reaches_references, responds};
use super::{NEAR_MIN, two_thirds};
use crate::inputs::Inputs;
use tidegate_domain::{EndpointIx, RegionIx, ServiceIx, TargetState, VantageIx};

/// One service in one region.
pub(crate) type Site = (RegionIx, ServiceIx);

/// A prober of this cell with a fresh report in which some endpoint responds.
#[derive(Debug)]
pub(crate) struct OwnProber<'a> {
    /// Has the report's targets, whether or not it is eligible.
    pub(crate) voter: Voter<'a>,
    /// Set if endpoints respond at only this site. Failures there may then be the prober's own.
    pub(crate) only_site: Option<Site>,
}

/// Returns the probers, and none outside a cell's fleet.
pub(crate) fn of<'a>(inputs: &Inputs<'a>, voters: &[Voter<'a>]) -> Vec<OwnProber<'a>> {
    let Inputs { fleet, view, now, .. } = *inputs;
    let prober = |vantage: VantageIx| {
        let report = view.reports.get(vantage.at())?.as_ref()?;
        let is_current = now <= report.arrived + fleet.rules.report_max_age && report.revision == fleet.revision;
        if !is_current || (report.local_health.unreliable && reaches_references(fleet, report)) {
            return None;
        }
        let voter = Voter { targets: Some(&report.targets), ..voters[vantage.at()] };
        let responding = inputs.sampled.iter().filter(|endpoint| responds(voter.sees((**endpoint).into())));
        let mut sites = responding.map(|e| (fleet.endpoints[*e].region, fleet.endpoints[*e].service));
        let first = sites.next()?;
        inputs.wake_after(report.arrived + fleet.rules.report_max_age);
        Some(OwnProber { voter, only_site: sites.all(|site| site == first).then_some(first) })
    };
    fleet.own_cell().into_iter().flat_map(|cell| fleet.probers_of(cell)).filter_map(prober).collect()
}

/// Whether two thirds of the cell's probers, at least two, get a response from the endpoint.
pub(crate) fn reach(own: &[OwnProber<'_>], endpoint: EndpointIx) -> bool {
    let mut healthy = 0;
    let mut probed = 0;
    for state in own.iter().map(|prober| prober.voter.sees(endpoint)) {
        healthy += u16::from(responds(state));
        probed += u16::from(state != TargetState::Unseen);
    }
    healthy >= NEAR_MIN && two_thirds(healthy, probed)
}
