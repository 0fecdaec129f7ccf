//! Token verification by ECDS, for listeners with a service whose keys are fetched.
//!
//! Envoy drains a listener that changes, and issuers rotate their keys at any time. So such a listener only names its
//! token filter, whose configuration is a resource of its own. That resource must have the filter's name, which routes
//! use too. All listeners therefore share one resource, in which each service has its own entry.

use crate::frontends::Frontend;
use crate::tokens::{self, TokenKeys};
use crate::values::ads;
use envoy_types::pb::envoy::config::core::v3::{ExtensionConfigSource, TypedExtensionConfig};
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::{HttpFilter, http_filter};
use tidegate_domain::{Fleet, Service};
use tidegate_proto::extensions::{JWT, JWT_TYPE};
use tidegate_xds::message;

fn has_remote_keys(services: &[&Service]) -> bool {
    services.iter().any(|service| service.jwt.as_ref().is_some_and(|jwt| jwt.remote_keys.is_some()))
}

/// The token filter of a listener that serves `services`, if it uses ECDS. It has no default configuration, so the
/// listener accepts no connection until the resource has arrived.
pub(crate) fn filter(services: &[&Service]) -> Option<HttpFilter> {
    if !has_remote_keys(services) {
        return None;
    }
    let source = message!(ExtensionConfigSource { config_source: ads(), type_urls: vec![JWT_TYPE.to_owned()] });
    let config_type = Some(http_filter::ConfigType::ConfigDiscovery(source));
    Some(message!(HttpFilter { name: JWT.to_owned(), config_type }))
}

/// The resource that the listeners of `frontends` name, if any of them uses ECDS.
pub(crate) fn resource(fleet: &Fleet, frontends: &[Frontend<'_>], keys: &TokenKeys) -> Option<TypedExtensionConfig> {
    let mut all = Vec::new();
    for frontend in frontends {
        let services: Vec<&Service> = frontend.services.iter().map(|service| &fleet.services[service.at()]).collect();
        if has_remote_keys(&services) {
            all.extend(services);
        }
    }
    // A sidecar may have several ports for one service.
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all.dedup_by(|a, b| a.name == b.name);
    let config = tokens::config(&all, keys)?;
    Some(message!(TypedExtensionConfig { name: JWT.to_owned(), typed_config: Some(config) }))
}
