//! Maps the target indexes of one list to those of another: between two revisions, or from gossip to the fleet.

use std::collections::BTreeMap;
use tidegate_domain::{EdgeTarget, EndpointIx, Fleet, Name, ProviderApi, Revision};

/// Maps the indexes of a list of targets to the target indexes of the current fleet.
#[derive(Debug, Clone, Default)]
pub(crate) struct TargetMapping {
    /// The revision that the list belongs to.
    pub(crate) revision: Revision,
    /// New index by old index. `None` if the endpoint or edge is gone or has moved, or the API probe changed.
    to_new: Vec<Option<usize>>,
}

impl TargetMapping {
    /// Maps the positions in a gossiped report to the targets of the same fleet. Swept endpoints have no position.
    pub(crate) fn of_gossip(fleet: &Fleet) -> Self {
        let mut to_new: Vec<Option<usize>> = fleet.probing.sample.iter().map(|endpoint| Some(endpoint.at())).collect();
        let first_after_sample = if fleet.probing.has_sweep() { fleet.endpoints.len() } else { 0 };
        to_new.extend((first_after_sample..fleet.targets()).map(Some));
        Self { revision: fleet.revision, to_new }
    }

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

    /// Applies this mapping, and then `next`.
    pub(crate) fn followed_by(&self, next: &Self) -> Self {
        let to_new = self.to_new.iter().map(|between| next.new_index((*between)?)).collect();
        Self { revision: self.revision, to_new }
    }

    /// The length of the list that is mapped.
    pub(crate) fn old_count(&self) -> usize {
        self.to_new.len()
    }

    fn new_index(&self, old_index: usize) -> Option<usize> {
        self.to_new.get(old_index).copied().flatten()
    }

    /// The endpoint's new index, unless it is gone or has moved.
    pub(crate) fn endpoint(&self, old: EndpointIx) -> Option<EndpointIx> {
        self.new_index(old.at()).map(EndpointIx::from)
    }

    /// Maps a list of (target index, value), dropping the targets that are gone.
    pub(crate) fn apply_sparse<T: Copy>(&self, old: &[(u32, T)]) -> Vec<(u32, T)> {
        let new_index = |old_index: u32| u32::try_from(self.new_index(old_index as usize)?).ok();
        let mut new: Vec<(u32, T)> = old.iter().filter_map(|(at, value)| Some((new_index(*at)?, *value))).collect();
        new.sort_unstable_by_key(|(at, _)| *at);
        new
    }

    /// Maps a list with one value per target to one of `len` targets. New targets get the value `absent`.
    pub(crate) fn apply<T: Copy>(&self, old: &[T], len: usize, absent: T) -> Vec<T> {
        let mut new = vec![absent; len];
        for (value, to) in old.iter().zip(&self.to_new) {
            if let Some(to) = to {
                new[*to] = *value;
            }
        }
        new
    }

    /// Maps a list with one value per target to a sorted list of (target index, value).
    pub(crate) fn apply_to_pairs<T: Copy>(&self, old: &[T]) -> Vec<(u32, T)> {
        let numbered: Vec<(u32, T)> = (0..).zip(old.iter().copied()).collect();
        self.apply_sparse(&numbered)
    }
}
