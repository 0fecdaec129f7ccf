//! Checks the parts of a configuration change that depend on this host: ports, files, and the backends' certificates.
//! Rejecting them rolls the change back while the previous configuration keeps serving.
//!
//! A server's first response is not checked. It is no change, and rejecting it would leave the edge with nothing. The
//! edge then retries ports and files until they are usable.
//!
//! A canary refuses a wrong upstream name or CA at once. An Envoy is rolled back only through its failing requests.

use crate::listen::Listeners;
use crate::model::{self, InvalidResourceError, ListenerSpec};
use crate::shared::Shared;
use crate::state::State;
use crate::{access_log, pool};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_identity::traffic::BackendTls;
use tidegate_xds::client::AddedResource;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Endpoints per cluster with which new TLS settings are tried.
const HANDSHAKES_MAX: usize = 8;
/// Other updates wait for the handshakes, so they get little time. An endpoint that does not answer proves nothing.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// The reasons for rejecting resources, by name.
pub(crate) type Rejections = BTreeMap<String, InvalidResourceError>;

pub(crate) fn listeners(added: &[AddedResource], state: &State, sockets: &Listeners) -> Rejections {
    let problem = |spec: &ListenerSpec| {
        let new = spec.service()?;
        let old = state.listeners.get(&spec.name).and_then(ListenerSpec::service);
        let tls_changed = old.is_none_or(|old| old.tls != new.tls);
        let log_changed = old.is_none_or(|old| old.access_log != new.access_log);
        let tls = if tls_changed { new.tls.as_ref() } else { None };
        let log = if log_changed { new.access_log.as_ref() } else { None };
        let unwritable = log.and_then(|path| {
            let error = access_log::open(path).err()?;
            Some(format!("the access log {path} cannot be written: {error}"))
        });
        let tls_error = tls.and_then(|tls| tls.check_files().err());
        match tls_error.map(|error| error.to_string()).or(unwritable) {
            Some(why) => Some(format!("listener `{}`: {why}", spec.name)),
            None => sockets.unavailable(spec, &state.listeners),
        }
    };
    let specs = added.iter().filter_map(|resource| model::listener(&resource.name, &resource.value).ok());
    let mut rejections = Rejections::new();
    for spec in specs {
        if let Some(why) = problem(&spec) {
            rejections.insert(spec.name.clone(), InvalidResourceError(why));
        }
    }
    rejections
}

/// Rejects a cluster whose new TLS settings have unusable files, or accept none of the endpoints that answer.
pub(crate) async fn clusters(added: &[AddedResource], shared: &Shared) -> Rejections {
    let mut problems = BTreeMap::new();
    let mut handshakes = JoinSet::new();
    for spec in added.iter().filter_map(|resource| model::cluster(&resource.name, &resource.value).ok()).map(Arc::new) {
        let old = shared.cluster(&spec.name);
        let Some(tls) = &spec.tls else { continue };
        if old.as_ref().is_some_and(|old| old.spec.tls == spec.tls) {
            continue;
        }
        if let Err(error) = tls.check_files() {
            problems.insert(spec.name.clone(), error.to_string());
            continue;
        }
        // Try the new settings on the cluster's current endpoints, except those in countries that it may not use.
        let permitted = old.iter().flat_map(|old| old.localities.iter().map(move |locality| (old, locality)));
        let permitted = permitted.filter(|(_, locality)| spec.permits(&locality.jurisdiction));
        let hosts = permitted.flat_map(|(old, locality)| {
            locality.hosts.iter().map(|host| (host.address, old.hostname(host).to_owned()))
        });
        // The same change may replace the endpoints, and the new settings need not accept the old ones.
        let stays = |(address, hostname): &(SocketAddr, String)| {
            let host = if hostname.is_empty() { address.ip().to_string() } else { hostname.clone() };
            spec.tls_endpoints.is_empty() || spec.tls_endpoints.contains(&format!("{host}:{}", address.port()))
        };
        for (address, hostname) in hosts.filter(stays).take(HANDSHAKES_MAX) {
            let spec = Arc::clone(&spec);
            handshakes.spawn(async move {
                let connected = timeout(HANDSHAKE_TIMEOUT, pool::connect(address, &hostname, &spec)).await;
                // `None` if the endpoint did not answer in time.
                let result = connected.ok().map(|connected| connected.map(drop));
                (spec.name.clone(), address, result)
            });
        }
    }
    let results = handshakes.join_all().await;
    for (name, address, result) in &results {
        let any_accepted = results.iter().any(|(other, _, result)| other == name && matches!(result, Some(Ok(()))));
        if !any_accepted
            && let Some(Err(error)) = result
            && let Some(why) = BackendTls::rejection(error)
        {
            problems.insert(name.clone(), format!("endpoint {address}: {why}"));
        }
    }
    problems
        .into_iter()
        .map(|(name, why)| (name.clone(), InvalidResourceError(format!("cluster `{name}`: {why}"))))
        .collect()
}
