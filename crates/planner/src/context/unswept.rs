//! Endpoints that are Unknown only because the sweep has not reached them.
//!
//! In a large fleet, most endpoints have no verdict for some time after a start. If they counted as Unknown, most
//! locations would too, and no traffic could move there in an outage. So the sample speaks for them: while it finds
//! their region alive, they count as healthy.

use super::PlanningContext;
use tidegate_domain::{EndpointHealth, EndpointIx, Health, TargetState, VantageReport};

impl PlanningContext<'_> {
    /// Whether nothing speaks against a swept endpoint whose `verdict` is Unknown.
    pub(super) fn awaits_sweep(&self, endpoint: EndpointIx, verdict: &EndpointHealth) -> bool {
        let q = &self.q;
        let region = q.fleet.endpoints[endpoint.at()].region;
        let region_health = q.health.regions.get(region.at()).map(|(health, _)| *health);
        if !matches!(region_health, Some(Health::Healthy | Health::Degraded)) {
            return false;
        }
        // An endpoint that became Unknown after a failure has no `healthy_since` until a quorum sees it respond.
        let has_failed = verdict.healthy_since.is_none() && *verdict != EndpointHealth::default();
        let has_recent_down = q.health.recent_downs.binary_search_by_key(&endpoint, |(down, _)| *down).is_ok();
        let is_excluded =
            q.state.plan.as_ref().is_some_and(|plan| plan.excluded_endpoints.binary_search(&endpoint).is_ok());
        let finds_fault = |report: &VantageReport| {
            let state = report.targets.get(endpoint.at()).copied().unwrap_or_default();
            !matches!(state, TargetState::Unseen | TargetState::Ok)
        };
        !has_failed && !has_recent_down && !is_excluded && !q.view.reports.iter().flatten().any(finds_fault)
    }
}
