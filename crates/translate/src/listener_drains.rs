//! Finds the listeners that Envoy drains when one fleet replaces another. A drain cuts the open streams of every
//! service on the listener.
//!
//! This compares the listeners that Envoy would get, so it needs no list of the keys that affect them.
//!
//! These changes drain a listener:
//!
//! - its settings, including `clientLimits`, `addresses` and the list of certificates;
//! - a service's `jwt` settings other than `allowedOrigins`, including the keys in `jwks`, and its first or last
//!   `jwksUri` or `discovery`. While a listener has fetched keys, a change of keys, issuer, audience or `jwks` cuts
//!   nothing;
//! - a class's `rateLimit` or permitted countries, or adding or removing a restricted class;
//! - its first or last route with `maxBodySize`, with `cors`, or with a redirect that sets `hostname` but no `scheme`
//!   or `port`.

use crate::frontends::Profile;
use crate::index::FleetIndex;
use crate::tls::SecretNames;
use crate::{TranslateError, inbound, listeners};
use envoy_types::pb::envoy::config::listener::v3::Listener;
use std::collections::BTreeMap;
use std::fmt;
use tidegate_domain::{Fleet, Name, ServiceIx};
use tidegate_xds::message;

/// A listener whose open connections Envoy closes after its drain time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerDrain {
    /// The sidecar that has the listener. `None` for edges.
    pub sidecar: Option<Name>,
    pub listener: String,
    /// The services that it has before the change.
    pub services: Vec<Name>,
}

impl fmt::Display for ListenerDrain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "open streams of {} on Envoy, which drains listener {}", self.service_list(), self.listener)?;
        match &self.sidecar {
            Some(sidecar) => write!(f, " of sidecar {sidecar}"),
            None => Ok(()),
        }
    }
}

/// The most services that a message names.
const NAMED_SERVICES_MAX: usize = 10;

impl ListenerDrain {
    fn service_list(&self) -> String {
        let named: Vec<&str> = self.services.iter().take(NAMED_SERVICES_MAX).map(Name::as_str).collect();
        match self.services.len() - named.len() {
            0 => named.join(", "),
            rest => format!("{} and {rest} more", named.join(", ")),
        }
    }
}

/// The listeners of `old` that `new` changes or removes, those of edges first. Pass fleets whose permitted sets have
/// the policy applied, as the server publishes them.
pub fn listener_drains(old: &Fleet, new: &Fleet) -> Result<Vec<ListenerDrain>, TranslateError> {
    let after = service_listeners(new)?;
    let mut drains = Vec::new();
    for (key, before) in service_listeners(old)? {
        if after.get(&key).is_some_and(|after| keeps_connections(&before.listener, &after.listener)) {
            continue;
        }
        let (sidecar, listener) = key;
        let services = before.services.iter().map(|service| old.services[service.at()].name.clone()).collect();
        drains.push(ListenerDrain { sidecar, listener, services });
    }
    Ok(drains)
}

/// If only filter chains differ, Envoy updates a listener in place, and drains just those that changed or are gone.
fn keeps_connections(before: &Listener, after: &Listener) -> bool {
    let without_chains = |listener: &Listener| message!(Listener { filter_chains: Vec::new(), ..listener.clone() });
    let keeps_chains = before.filter_chains.iter().all(|chain| after.filter_chains.contains(chain));
    keeps_chains && without_chains(before) == without_chains(after)
}

/// The sidecar, if any, and the listener's name.
type ListenerKey = (Option<Name>, String);

struct ServiceListener {
    listener: Listener,
    services: Vec<ServiceIx>,
}

/// The listeners that forward requests. Those of redirect and health ports answer at once, so they have no streams.
fn service_listeners(fleet: &Fleet) -> Result<BTreeMap<ListenerKey, ServiceListener>, TranslateError> {
    let index = FleetIndex::of(fleet);
    let mut secrets = SecretNames::new();
    let mut all = BTreeMap::new();
    for profile in Profile::all(fleet) {
        let sidecar = match profile {
            Profile::Edge => None,
            Profile::Sidecar(sidecar) => Some(sidecar),
            Profile::Grpc => continue,
        };
        let mut add = |listener: Listener, services: Vec<ServiceIx>| {
            let key = (sidecar.map(|sidecar| sidecar.name.clone()), listener.name.clone());
            all.insert(key, ServiceListener { listener, services });
        };
        let frontends = profile.frontends(fleet);
        let by_name: BTreeMap<&str, _> = frontends.iter().map(|frontend| (frontend.name.as_str(), frontend)).collect();
        for listener in listeners::all(fleet, &index, &frontends, &mut secrets)? {
            let Some(frontend) = by_name.get(listener.name.as_str()) else { continue };
            let services = frontend.services.clone();
            add(listener, services);
        }
        if let Some(sidecar) = sidecar
            && let Some(port) = &sidecar.inbound
        {
            let (listener, _) = inbound::resources(fleet, sidecar, port, &mut secrets)?;
            add(listener, vec![port.service]);
        }
    }
    Ok(all)
}
