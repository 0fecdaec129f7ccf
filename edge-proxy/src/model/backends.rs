//! Parses the clusters to which a route forwards.

use super::{InvalidResourceError, only_fields, refused};
use envoy_types::pb::envoy::config::route::v3::{
    RouteAction, route_action::ClusterSpecifier, weighted_cluster::RandomValueSpecifier,
};

/// A cluster that gets `weight` parts of a route's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightedCluster {
    pub(crate) name: String,
    /// Above 0.
    pub(crate) weight: u64,
}

/// The name of the route's first cluster, and all of them if they are weighted.
pub(super) fn clusters(action: &RouteAction) -> Result<(String, Vec<WeightedCluster>), InvalidResourceError> {
    let weighted = match &action.cluster_specifier {
        Some(ClusterSpecifier::Cluster(name)) => return Ok((name.clone(), Vec::new())),
        Some(ClusterSpecifier::WeightedClusters(weighted)) => weighted,
        _ => return refused("only a single named cluster or weighted clusters are supported"),
    };
    only_fields!(weighted; clusters, random_value_specifier)?;
    let is_by_session = match &weighted.random_value_specifier {
        None => false,
        Some(RandomValueSpecifier::UseHashPolicy(enabled)) => enabled.value,
        Some(RandomValueSpecifier::HeaderName(_)) => return refused("a header cannot pick a weighted cluster"),
        Some(_) => return refused("only chance or a session can pick a weighted cluster"),
    };
    if is_by_session == action.hash_policy.is_empty() {
        return refused("weighted clusters must use the route's `hash_policy` exactly if it has one");
    }
    let mut all = Vec::new();
    for cluster in &weighted.clusters {
        only_fields!(cluster; name, weight)?;
        let weight = cluster.weight.map_or(0, |weight| u64::from(weight.value));
        if weight > 0 {
            all.push(WeightedCluster { name: cluster.name.clone(), weight });
        }
    }
    let Some(first) = all.first() else { return refused("no cluster has a weight above 0") };
    Ok((first.name.clone(), all))
}
