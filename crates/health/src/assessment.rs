//! The result of an evaluation, and its variants for what-if queries.

use crate::aggregate::provider_health;
use crate::detectable::missing_quorum;
use crate::findings::edges::mark_lost_edges;
use crate::findings::unservable::UnservableClasses;
use crate::inputs::is_within;
use crate::transition;
use crate::votes::idle;
use std::collections::BTreeSet;
use tidegate_domain::{
    ApiImpairment, ClassIx, CutOffProber, EdgeVerdict, EndpointHealth, EndpointIx, Fleet, FollowedFailure, Health,
    LowVisibility, Mono, Outlier, Partition, PassiveFailure, PathFailure, PlannerState, ServiceIx, SharedSlowdown,
    ShortFault, Subject, SuspectedPath, Verdict,
};

/// The result of a health evaluation, including the state for the next one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HealthAssessment {
    /// Indexed by endpoint, for [`PlannerState::endpoints`].
    pub endpoints: Vec<EndpointHealth>,
    /// Indexed by region: the verdict and when it last changed. A region without endpoints is Healthy.
    pub regions: Vec<(Health, Mono)>,
    /// Indexed by provider: the verdict and when it last changed.
    pub providers: Vec<(Health, Mono)>,
    /// Sorted by endpoint. Holds the Downs within the mass-failure window, with the time each took effect, and pending
    /// Downs (the endpoint is Unknown meanwhile), with the time a quorum first proposed them.
    pub recent_downs: Vec<(EndpointIx, Mono)>,
    /// Cut-off probers, sorted by vantage. Their votes are ignored.
    pub cut_off: Vec<CutOffProber>,
    /// Regions that are unreachable from one side only, sorted by side, region and service.
    pub paths: Vec<PathFailure>,
    /// For [`PlannerState::ended_paths`].
    pub ended_paths: Vec<PathFailure>,
    /// Services that fail passive health checks in a region, sorted by service and region.
    pub passive_failures: Vec<PassiveFailure>,
    /// Individual endpoints that fail passive health checks while their siblings are healthy, sorted by endpoint.
    pub outliers: Vec<Outlier>,
    /// Providers whose API is impaired, sorted by provider. Only safety moves may change anything there.
    pub apis: Vec<ApiImpairment>,
    pub partition: Option<Partition>,
    /// Path failures awaiting confirmation from probers elsewhere, sorted by side and region.
    pub suspected_paths: Vec<SuspectedPath>,
    /// In a large fleet: providers for which under half of the outside vantages are, or recently were, reporting.
    /// Sorted.
    pub low_visibility: Vec<LowVisibility>,
    /// Services whose failures followed their traffic to another region, sorted by service and source.
    pub followed_failures: Vec<FollowedFailure>,
    /// Services that are slow wherever they run, sorted.
    pub slowdowns: Vec<SharedSlowdown>,
    /// Sorted by service and region.
    pub short_faults: Vec<ShortFault>,
    /// Providers, regions and endpoints, each in index order. Locations without endpoints have no verdict. Votes are
    /// filled in for providers, regions and endpoints that are not Healthy.
    pub verdicts: Vec<Verdict>,
    /// Services under a mass-failure hold: more than half of their capacity is voted Down and a probe period has
    /// passed, but the votes are still not strong enough. The affected endpoints are Unknown.
    pub held_services: Vec<ServiceIx>,
    /// The held services whose first Downs were part of the same false alarm. Their traffic returns to where it was
    /// at the given time. Sorted.
    pub undone_services: Vec<(ServiceIx, Mono)>,
    /// Classes for which every permitted region with endpoints of the service is Down or Unknown, and at least one is
    /// Down. A region also counts as Down for a class if all of the service's endpoints in it are.
    pub all_down: Vec<ClassIx>,
    /// Classes for which every such region is Unknown after having had a verdict. Empty
    /// after a start, when nothing is known yet.
    pub all_unknown: Vec<ClassIx>,
    /// By pool index: it has no ready pod and no traffic.
    pub idle: Vec<bool>,
    /// Indexed like [`tidegate_domain::Ingress::targets`].
    pub edge_targets: Vec<EndpointHealth>,
    /// One for each edge that is probed, in index order.
    pub edge_verdicts: Vec<EdgeVerdict>,
    /// The earliest future time at which evaluating the same observations could give a different result.
    pub wake: Option<Mono>,
}

impl HealthAssessment {
    /// Rebuilds the last cycle's result from its state, without evidence, mass-failure holds or alarms.
    #[must_use]
    pub fn from_state(state: &PlannerState) -> Self {
        Self {
            endpoints: state.endpoints.clone(),
            regions: state.regions.clone(),
            providers: state.providers.clone(),
            recent_downs: state.recent_downs.clone(),
            cut_off: state.cut_off.clone(),
            paths: state.paths.clone(),
            ended_paths: state.ended_paths.clone(),
            passive_failures: state.passive_failures.clone(),
            outliers: state.outliers.clone(),
            apis: state.apis.clone(),
            partition: state.partition.clone(),
            suspected_paths: state.suspected_paths.clone(),
            low_visibility: state.low_visibility.clone(),
            followed_failures: state.followed_failures.clone(),
            slowdowns: state.slowdowns.clone(),
            short_faults: state.short_faults.clone(),
            idle: state.pools.iter().map(|p| p.idle).collect(),
            edge_targets: state.edges.targets.clone(),
            ..Self::default()
        }
    }
    /// Whether the probers have yet to agree on the endpoint for the first time.
    #[must_use]
    pub fn awaits_first_quorum(&self, endpoint: usize) -> bool {
        self.endpoints.get(endpoint).is_none_or(transition::never_had_quorum)
    }

    /// The indexes of the endpoints of idle pools.
    #[must_use]
    pub fn idle_endpoints(&self, fleet: &Fleet) -> BTreeSet<usize> {
        idle::endpoints(fleet, &self.idle).collect()
    }

    /// Whether the endpoint responds but is ejected because its siblings perform better.
    #[must_use]
    pub fn is_ejected(&self, endpoint: EndpointIx) -> bool {
        let known = self.outliers.binary_search_by_key(&endpoint, |o| o.endpoint);
        let degraded = |e: EndpointIx| self.endpoints.get(e.at()).is_some_and(|h| h.health == Health::Degraded);
        known.is_ok_and(|at| self.outliers[at].is_ejected()) && degraded(endpoint)
    }
    /// Marks these subjects as Down from `now` on, bypassing the mass-failure hold, for what-if queries. The verdicts'
    /// evidence is left unchanged.
    #[must_use]
    pub fn with_down(mut self, fleet: &Fleet, lost_subjects: &[Subject], now: Mono) -> Self {
        let mut new_downs = Vec::new();
        for (e, health) in self.endpoints.iter_mut().enumerate().filter(|(_, h)| h.health != Health::Down) {
            let endpoint = EndpointIx::from(e);
            if is_within(fleet, endpoint, lost_subjects) {
                *health = EndpointHealth { health: Health::Down, since: now, healthy_since: None, ..*health };
                new_downs.push((endpoint, now));
            }
        }
        self.recent_downs.retain(|d| new_downs.binary_search_by_key(&d.0, |f| f.0).is_err());
        self.recent_downs.extend(new_downs);
        self.recent_downs.sort_unstable();
        // By region: whether all its endpoints are Down, or `None` if it has none.
        let mut is_lost: Vec<Option<bool>> = vec![None; fleet.regions.len()];
        for (verdict, endpoint) in self.endpoints.iter().zip(&fleet.endpoints) {
            *is_lost[endpoint.region.at()].get_or_insert(true) &= verdict.health == Health::Down;
        }
        for (region, is_lost) in self.regions.iter_mut().zip(&is_lost) {
            if *is_lost == Some(true) && region.0 != Health::Down {
                *region = (Health::Down, now);
            }
        }
        for (p, provider) in self.providers.iter_mut().enumerate().filter(|(_, p)| p.0 != Health::Down) {
            let regions =
                (0..fleet.regions.len()).filter(|r| fleet.regions[*r].provider.at() == p && is_lost[*r].is_some());
            let subject = Subject::Provider(p.into());
            // A provider is declared Down only by the votes of a quorum outside it.
            let has_verdict = || lost_subjects.contains(&subject) || missing_quorum(fleet, subject).is_none();
            if provider_health(regions.map(|r| self.regions[r].0), true) == Health::Down && has_verdict() {
                *provider = (Health::Down, now);
            }
        }
        mark_lost_edges(fleet, &mut self.edge_targets, lost_subjects, now);
        self.update_unservable_classes(fleet);
        self
    }

    /// Derives [`Self::all_down`] and [`Self::all_unknown`] again, after a what-if query has changed verdicts.
    pub fn update_unservable_classes(&mut self, fleet: &Fleet) {
        let unservable = UnservableClasses::of(fleet, &self.endpoints, &self.regions, &self.idle, |_| true);
        self.all_down = unservable.all_down;
        self.all_unknown = unservable.all_unknown;
    }
}
