//! Builds the `ClusterLoadAssignment` for one class and client group.
//!
//! Priority 0 holds the plan's weights, one locality per region, in basis points (times a common factor while
//! shedding). The spill rings follow as priorities 1 and up, weighted by each region's safe capacity. A region outside
//! the class's permitted set is never listed, even if the plan names it. This repeats the linter's check at the point
//! of output.
//!
//! A permitted region that is in neither list (drained, Down or without a share) goes into a final priority, with no
//! weight and every host DRAINING. Envoy treats such hosts as unhealthy. It sends them no new requests, even if nothing
//! else is left (see [`crate::subsets`]), and lets open streams finish.
//! It keeps reporting their in-flight requests,
//! which is how the servers see that a drained region is empty. In a higher priority these hosts would lower its health
//! and push traffic to the spill rings. If no region carries traffic, this is the only priority.
//!
//! The overprovisioning factor is Envoy's default of 140: a region keeps its full weight until 2/7 of its listed hosts
//! are ejected, then loses it proportionally, and priority 0 spills by the same rule. The remaining hosts therefore
//! carry at most 1.4 times their share until the servers' verdict takes over. No other health status is ever sent.
//!
//! In a fleet with more than 4,000 probe targets, only localities carry the country, and endpoints have no metadata. An
//! `accessLog` on any listener or `Sidecar` brings it back, because Envoy can log only an endpoint's own metadata. That
//! makes every assignment several times larger.

use crate::values::{address, ip, lb_endpoint, text, tidegate, uint};
use crate::{ResolvedHosts, TranslateError, names};
use envoy_types::pb::envoy::config::core::v3::{HealthStatus, Locality, Metadata};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, LbEndpoint, LocalityLbEndpoints,
    cluster_load_assignment::{Policy, policy::DropOverload},
    lb_endpoint::HostIdentifier,
};
use envoy_types::pb::envoy::r#type::v3::{FractionalPercent, fractional_percent::DenominatorType};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tidegate_domain::{
    ClassIx, ClassSplit, Discovered, EndpointIx, Fleet, Plan, PoolAddresses, Reach, Region, RegionIx, ServiceIx,
    Serving,
};
use tidegate_proto::metadata;
use tidegate_xds::message;

/// In percent; see the module docs.
const OVERPROVISIONING: u32 = 140;
/// The only `drop_overloads` category, since Envoy supports just one.
const SHED: &str = "shed";

/// A discovered pool.
struct Pool {
    addresses: Arc<PoolAddresses>,
    /// The addresses are those of a gateway in front of the pods.
    is_gateway: bool,
}

/// Endpoints that may be listed, by service and region. Every class and group uses the same.
pub(crate) struct EndpointsByRegion {
    by_region: BTreeMap<(ServiceIx, RegionIx), Vec<LbEndpoint>>,
    pools: BTreeMap<(ClassIx, RegionIx), Vec<Pool>>,
    /// By region: the metadata of its endpoints.
    metadata: Vec<Option<Metadata>>,
    /// By region: the metadata of its locality.
    localities: Vec<Option<Metadata>>,
    has_access_log: bool,
    excluded: BTreeSet<EndpointIx>,
}

impl EndpointsByRegion {
    /// Collects the endpoints of the services for which `wanted` is true.
    pub(crate) fn of(
        fleet: &Fleet,
        plan: &Plan,
        resolved: &ResolvedHosts,
        discovered: &Discovered,
        wanted: impl Fn(ServiceIx) -> bool,
    ) -> Result<Self, TranslateError> {
        let all = (0..fleet.endpoints.len()).map(EndpointIx::from);
        let endpoints: Vec<EndpointIx> = all.filter(|at| wanted(fleet.endpoints[at.at()].service)).collect();
        let mut collected = Self::of_pools(fleet, plan, discovered);
        collected.set_listed(fleet, resolved, &endpoints)?;
        Ok(collected)
    }

    /// Collects only the discovered pools. [`Self::set_listed`] adds the other endpoints.
    pub(crate) fn of_pools(fleet: &Fleet, plan: &Plan, discovered: &Discovered) -> Self {
        let country = |region: &Region| (metadata::JURISDICTION, text(region.jurisdiction.to_string()));
        let location = |region: &Region| {
            let provider = text(fleet.providers[region.provider.at()].name.to_string());
            tidegate([
                country(region),
                (metadata::PROVIDER, provider),
                (metadata::REGION, text(region.name.to_string())),
            ])
        };
        let locations: Vec<Option<Metadata>> = fleet.regions.iter().map(location).collect();
        let excluded: BTreeSet<EndpointIx> = plan.excluded_endpoints.iter().copied().collect();
        let localities = fleet.regions.iter().map(|region| tidegate([country(region)])).collect();
        let mut pools: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (pool, _) in fleet.pools().filter(|(_, pool)| pool.endpoint.is_some_and(|e| !excluded.contains(&e))) {
            let Some(addresses) = discovered.get(&fleet.pool_key(pool)) else { continue };
            let cluster = fleet.cluster_of(pool);
            for class in &fleet.placement_of(pool).classes {
                let is_gateway = cluster.reach != Reach::Pods;
                pools
                    .entry((*class, cluster.region))
                    .or_default()
                    .push(Pool { addresses: Arc::clone(addresses), is_gateway });
            }
        }
        let listener_logs = fleet.services.iter().map(|service| &service.listener.settings.access_log);
        let has_access_log = listener_logs.chain(fleet.sidecars.iter().map(|s| &s.access_log)).any(Option::is_some);
        Self { by_region: BTreeMap::new(), pools, metadata: locations, localities, has_access_log, excluded }
    }

    /// Replaces the listed endpoints with those of `endpoints` that the plan does not exclude.
    pub(crate) fn set_listed(
        &mut self,
        fleet: &Fleet,
        resolved: &ResolvedHosts,
        endpoints: &[EndpointIx],
    ) -> Result<(), TranslateError> {
        // An endpoint's metadata is several times the size of its address, and proxies parse it again whenever a weight
        // changes. So in a large fleet, listed endpoints get it only for an access log, as pods do.
        let needs_metadata = !fleet.probing.has_sweep() || self.has_access_log;
        self.by_region.clear();
        for at in endpoints {
            let endpoint = &fleet.endpoints[at.at()];
            if endpoint.is_discovered() || self.excluded.contains(at) {
                continue;
            }
            let metadata = if needs_metadata { self.metadata[endpoint.region.at()].as_ref() } else { None };
            let list = self.by_region.entry((endpoint.service, endpoint.region)).or_default();
            for (ip, hostname) in addresses(endpoint, resolved)? {
                list.push(lb_endpoint(&ip.to_string(), endpoint.port, hostname, metadata.cloned()));
            }
        }
        Ok(())
    }

    /// The listed and the discovered hosts of a class in a region.
    fn hosts(&self, fleet: &Fleet, class: ClassIx, region: RegionIx) -> Vec<LbEndpoint> {
        let mut hosts = self.by_region.get(&(fleet.classes[class.at()].service, region)).cloned().unwrap_or_default();
        let pools = self.pools.get(&(class, region)).map_or(&[][..], Vec::as_slice);
        // A gateway stands for many pods, so beside other hosts it is weighted by their number. If it is alone in its
        // region it gets no weight, so that a change of its pods causes no update.
        let has_several_sources = pools.len() > 1 || !hosts.is_empty();
        // While a service migrates to discovery, a listed endpoint is often the same load balancer that is discovered.
        // The listed one is dropped, so that the address appears once.
        let gateways = pools.iter().filter(|pool| pool.is_gateway).flat_map(|pool| &pool.addresses.all);
        let gateways: Vec<_> = gateways.map(|at| address(&at.ip().to_string(), at.port())).collect();
        hosts.retain(
            |host| !matches!(&host.host_identifier, Some(HostIdentifier::Endpoint(e)) if gateways.contains(&e.address)),
        );
        for Pool { addresses, is_gateway } in pools {
            let pods_per_address = addresses.ready / addresses.all.len().max(1) as u32;
            let weight = (has_several_sources && *is_gateway).then_some(pods_per_address.max(1));
            // Pods get no metadata: there are many, and their locality already names the country. The exception is an
            // access log, because Envoy can log only an endpoint's own metadata.
            let needs_metadata = *is_gateway || self.has_access_log;
            let metadata = if needs_metadata { self.metadata[region.at()].as_ref() } else { None };
            let in_range = addresses.all.iter().filter(|at| fleet.range_violation(region, at.ip()).is_none());
            hosts.extend(in_range.map(|at| {
                message!(LbEndpoint {
                    load_balancing_weight: weight.and_then(uint),
                    ..lb_endpoint(&at.ip().to_string(), at.port(), String::new(), metadata.cloned())
                })
            }));
        }
        hosts
    }
}

/// An endpoint's addresses, sorted and of one IP family, each with its host name.
pub(crate) fn addresses(
    endpoint: &tidegate_domain::Endpoint,
    resolved: &ResolvedHosts,
) -> Result<Vec<(IpAddr, String)>, TranslateError> {
    if let Some(literal) = ip(&endpoint.host) {
        return Ok(vec![(literal, String::new())]);
    }
    let host = endpoint.host.to_ascii_lowercase();
    // A name that resolved to nothing leaves out only this endpoint. A name never looked up is an error.
    let Some(found) = resolved.get(&host) else {
        return Err(TranslateError::Unresolved { endpoint: endpoint.name.to_string(), host });
    };
    // A dual-stack host would become two endpoints, with twice the weight and half of it unreachable from an edge
    // without IPv6. Every edge has IPv4. Envoy's `additional_addresses` could hold both, but DNS does not say which two
    // belong to one host, and `edge-proxy` tries only one.
    let has_ipv4 = found.iter().any(IpAddr::is_ipv4);
    let found: BTreeSet<_> = found.iter().filter(|a| a.is_ipv4() || !has_ipv4).collect();
    Ok(found.into_iter().map(|a| (*a, host.clone())).collect())
}

pub(crate) fn assignment(fleet: &Fleet, split: &ClassSplit, locations: &EndpointsByRegion) -> ClusterLoadAssignment {
    let permitted = (0..fleet.regions.len()).map(RegionIx::from).filter(|region| fleet.permits(split.class, *region));
    let hosts = permitted.map(|region| (region, locations.hosts(fleet, split.class, region)));
    let mut hosts: BTreeMap<RegionIx, Vec<LbEndpoint>> = hosts.filter(|(_, hosts)| !hosts.is_empty()).collect();
    let mut listed = BTreeSet::new();
    let mut priorities: Vec<Vec<(RegionIx, u32)>> = Vec::new();
    // Envoy passes `drop_overloads` to its workers only when hosts or weights change, and would otherwise keep dropping
    // the old share. So the weights are scaled by a factor derived from the shed share, which preserves their ratios.
    let shed_bps = if let Serving::Routed { shed } = split.serving { u32::from(shed.get()) } else { 0 };
    let factor = 1 + shed_bps;
    let plan_weights: Vec<(RegionIx, u32)> =
        split.weights.iter().map(|w| (w.region, u32::from(w.share.get()) * factor)).collect();
    let rings = split.spill.iter().map(|ring| ring_weights(fleet, ring));
    for ring in std::iter::once(plan_weights).chain(rings) {
        // A region is listed only in the first priority that gives it a weight.
        let mut included: Vec<(RegionIx, u32)> = Vec::new();
        for (region, weight) in ring {
            let is_usable = weight > 0 && hosts.contains_key(&region);
            if is_usable && !listed.contains(&region) {
                listed.insert(region);
                included.push((region, weight));
            }
        }
        included.sort_unstable();
        // Envoy requires priorities without gaps, so a ring with no usable region takes no number.
        if !included.is_empty() {
            priorities.push(included);
        }
    }
    let mut endpoints = Vec::new();
    let draining_priority = priorities.len();
    for (priority, ring) in priorities.into_iter().enumerate() {
        for (region, weight) in ring {
            let hosts = hosts.remove(&region).unwrap_or_default();
            endpoints.push(message!(LocalityLbEndpoints {
                load_balancing_weight: uint(weight),
                ..locality_endpoints(fleet, locations, region, priority, hosts)
            }));
        }
    }
    for (region, mut hosts) in hosts {
        hosts.iter_mut().for_each(|host| host.health_status = HealthStatus::Draining as i32);
        endpoints.push(locality_endpoints(fleet, locations, region, draining_priority, hosts));
    }
    let policy = message!(Policy { drop_overloads: shed(shed_bps), overprovisioning_factor: uint(OVERPROVISIONING) });
    message!(ClusterLoadAssignment {
        cluster_name: names::cluster(fleet, split.class),
        endpoints,
        policy: Some(policy)
    })
}

fn locality_endpoints(
    fleet: &Fleet,
    locations: &EndpointsByRegion,
    region: RegionIx,
    priority: usize,
    lb_endpoints: Vec<LbEndpoint>,
) -> LocalityLbEndpoints {
    message!(LocalityLbEndpoints {
        locality: Some(locality(fleet, region)),
        metadata: locations.localities[region.at()].clone(),
        lb_endpoints,
        priority: u32::try_from(priority).unwrap_or(u32::MAX)
    })
}

/// Weights within a spill ring, in basis points and proportional to each region's safe capacity. Each is at least 1,
/// because a locality without weight gets no traffic.
fn ring_weights(fleet: &Fleet, ring: &[RegionIx]) -> Vec<(RegionIx, u32)> {
    let safe = |r: &RegionIx| fleet.regions[r.at()].safe_utilisation.of(fleet.regions[r.at()].capacity.0);
    let amounts: Vec<u64> = ring.iter().map(safe).collect();
    let shares = tidegate_domain::apportion(&amounts);
    ring.iter().zip(shares).map(|(region, share)| (*region, u32::from(share.get().max(1)))).collect()
}

fn locality(fleet: &Fleet, region: RegionIx) -> Locality {
    let zone = fleet.regions[region.at()].zone.as_ref().map(ToString::to_string);
    message!(Locality { region: names::locality_region(fleet, region), zone: zone.unwrap_or_default() })
}

fn shed(bps: u32) -> Vec<DropOverload> {
    if bps == 0 {
        return Vec::new();
    }
    let percent = message!(FractionalPercent { numerator: bps, denominator: DenominatorType::TenThousand as i32 });
    vec![message!(DropOverload { category: SHED.to_owned(), drop_percentage: Some(percent) })]
}
