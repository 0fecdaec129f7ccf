//! Lets Envoy use its serving hosts when it has ejected all of them.
//!
//! Envoy's panic mode does that, but it would also use the DRAINING hosts, which assignments list only for their load
//! reports. So every other host has a label, and the cluster balances over that subset alone.
//!
//! A cluster like this serves nothing from hosts without the label, and `edge-proxy` rejects it. Envoy gets it from
//! version 1.40 on, as a variant of its own.
//!
//! The label is `s` under `envoy.lb`, and panic mode ignores weights while it lasts. Such a cluster takes its
//! endpoints as `SERVICE/CLASS/+labelled`. The plain name is still served.

use crate::values::{in_key_order, uint};
use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::cluster::v3::cluster::lb_subset_config::{
    LbSubsetFallbackPolicy, LbSubsetSelector,
};
use envoy_types::pb::envoy::config::cluster::v3::cluster::{LbConfig, LbSubsetConfig, LeastRequestLbConfig};
use envoy_types::pb::envoy::config::core::v3::HealthStatus;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::r#type::v3::Percent;
use envoy_types::pb::google::protobuf::{Struct, Value, value::Kind};
use tidegate_xds::message;
use tidegate_xds::server::ALTERNATE_ENDPOINTS_SUFFIX;

/// Ends the name of a snapshot variant whose clusters use the subset. No group or sidecar can have this name.
pub const VARIANT_SUFFIX: &str = "/+subsets";
/// The major and minor number of the first Envoy that is tested with the subset.
const FIRST_VERSION: [u32; 2] = [1, 40];
const NAMESPACE: &str = "envoy.lb";
/// It is short because every host has it.
const SERVING: &str = "s";
/// Panic begins when almost no host is left. At Envoy's default of 50 it would use dead hosts while live ones remain.
const PANIC_PERCENT: f64 = 1.0;
/// Envoy may draw the same host each time, so a hung host of two keeps some requests until they time out: a quarter
/// with the default of two draws, and 1 in 32 with five. Each further draw makes a retry search much longer.
pub(crate) const HOSTS_COMPARED: u32 = 5;

/// Whether a subscriber gets clusters with the subset.
#[must_use]
pub fn is_supported_by(user_agent: &str) -> bool {
    let Some(version) = user_agent.strip_prefix("envoy/") else { return false };
    let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.ge(FIRST_VERSION)
}

/// The name of the variant that differs from `variant` at most by having no subsets.
#[must_use]
pub fn base_variant(variant: &str) -> &str {
    variant.strip_suffix(VARIANT_SUFFIX).unwrap_or(variant)
}

fn label() -> Struct {
    message!(Struct { fields: [(SERVING.to_owned(), message!(Value { kind: Some(Kind::BoolValue(true)) }))].into() })
}

/// The assignment with a label on each serving host.
///
/// It has a name of its own. Unlabelled hosts could otherwise reach a cluster that still has the subset, and empty it
/// until its replacement is ready.
pub(crate) fn assignment(mut assignment: ClusterLoadAssignment) -> ClusterLoadAssignment {
    assignment.cluster_name.push_str(ALTERNATE_ENDPOINTS_SUFFIX);
    let hosts = assignment.endpoints.iter_mut().flat_map(|locality| &mut locality.lb_endpoints);
    for host in hosts.filter(|host| host.health_status != HealthStatus::Draining as i32) {
        let namespaces = &mut host.metadata.get_or_insert_default().filter_metadata;
        namespaces.insert(NAMESPACE.to_owned(), label());
        in_key_order(namespaces);
    }
    assignment
}

/// The cluster with the subset and with panic mode. `None` if it ejects no hosts, and so needs neither.
pub(crate) fn cluster(mut cluster: Cluster) -> Option<Cluster> {
    let ejection = cluster.outlier_detection.as_mut()?;
    ejection.max_ejection_percent = uint(100);
    if ejection.split_external_local_origin_errors {
        // The service has session affinity, so only failed connections count.
        ejection.enforcing_consecutive_gateway_failure = uint(0);
    }
    cluster.common_lb_config.as_mut()?.healthy_panic_threshold = Some(message!(Percent { value: PANIC_PERCENT }));
    cluster.eds_cluster_config.as_mut()?.service_name = format!("{}{ALTERNATE_ENDPOINTS_SUFFIX}", cluster.name);
    let least_request = message!(LeastRequestLbConfig { choice_count: uint(HOSTS_COMPARED) });
    cluster.lb_config.get_or_insert(LbConfig::LeastRequestLbConfig(least_request));
    cluster.lb_subset_config = Some(message!(LbSubsetConfig {
        fallback_policy: LbSubsetFallbackPolicy::DefaultSubset as i32,
        default_subset: Some(label()),
        // Envoy ignores the default subset unless there is a selector.
        subset_selectors: vec![message!(LbSubsetSelector { keys: vec!["unused".to_owned()] })],
        locality_weight_aware: true
    }));
    Some(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_envoy_from_the_first_tested_version_gets_the_subset() {
        for user_agent in ["envoy/1.40.0", "envoy/1.41.3", "envoy/1.100.0", "envoy/2.0.0"] {
            assert!(is_supported_by(user_agent), "{user_agent}");
        }
        for user_agent in ["envoy/1.39.9", "envoy/1.5.0", "envoy", "envoy/dev", "tidegate-edge/1.40.0"] {
            assert!(!is_supported_by(user_agent), "{user_agent}");
        }
    }
}
