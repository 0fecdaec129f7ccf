//! Measures a route configuration without holding it. Every route repeats the conditions of its class, so a small file
//! can describe one of gigabytes.

use super::Builder;
use crate::frontends::Frontend;
use crate::index::FleetIndex;
use crate::secure_cookies;
use prost::Message;
use std::collections::BTreeSet;
use tidegate_domain::{Fleet, GroupIx, Plan};

/// The size of the header by which each route detects loops, without the service's name.
const LOOP_MARK_BYTES: usize = 32;

/// Whether the routes to the frontend's services take more than `limit` bytes. The fixed routes of each host, such as its
/// health URLs, are not counted.
pub(crate) fn exceeds(
    fleet: &Fleet,
    index: &FleetIndex,
    plan: &Plan,
    group: GroupIx,
    frontend: &Frontend<'_>,
    limit: usize,
) -> bool {
    // Trusted hops can select every class, so their configuration is the larger one.
    let trusted = frontend.settings.trusted_hops.is_none() || frontend.has_trusted_hops();
    // Only the refusals of malformed hosts depend on it.
    let listener_domains = &BTreeSet::new();
    let mut bytes = 0;
    for &service in &frontend.services {
        let builder = Builder { fleet, index, plan, group, frontend, service, trusted, listener_domains };
        let mark_bytes = LOOP_MARK_BYTES + builder.service().name.as_str().len();
        for host in builder.host_plans() {
            for route in builder.selecting_routes(host.class) {
                for variant in secure_cookies::apply(vec![route], frontend, trusted) {
                    bytes += variant.encoded_len() + mark_bytes;
                }
                if bytes > limit {
                    return true;
                }
            }
        }
    }
    false
}
