//! Parses an EDS assignment: a class's weighted localities, its spill rings and the share to shed.
//!
//! Rejects gaps in the priorities, endpoints that are not IP addresses, and unsupported health statuses (the control
//! plane sends only DRAINING, and an error is better than partial support). Draining endpoints are counted but never
//! picked, whatever their locality's weight.

use super::{InvalidResourceError, decode, field, refused, text};
use envoy_types::pb::envoy::config::core::v3::{HealthStatus, address, socket_address};
use envoy_types::pb::envoy::config::endpoint::v3::{
    ClusterLoadAssignment, LbEndpoint, LocalityLbEndpoints, lb_endpoint::HostIdentifier,
};
use envoy_types::pb::envoy::r#type::v3::fractional_percent::DenominatorType;
use envoy_types::pb::google::protobuf::value::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tidegate_proto::metadata;

/// One locality (a region) in one priority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Locality {
    /// The full region name, such as `aws/us-east-1`.
    pub(crate) region: String,
    pub(crate) zone: String,
    /// The provider, such as `aws`; empty if not specified.
    pub(crate) provider: String,
    /// The country, such as `US`; empty if not specified.
    pub(crate) jurisdiction: String,
    pub(crate) priority: u32,
    pub(crate) weight: u32,
    /// Weight per endpoint. Empty if all are equal.
    pub(crate) host_weights: Vec<u32>,
    /// Endpoints that may receive requests.
    pub(crate) endpoints: Vec<SocketAddr>,
    /// Number of draining endpoints, which only finish their open requests.
    pub(crate) draining: usize,
}

/// A parsed assignment. Residency is checked when it is combined with its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// Sorted by priority, then as sent.
    pub(crate) localities: Vec<Locality>,
    /// Parts per million of requests to refuse.
    pub(crate) shed_ppm: u32,
    /// The names that addresses were resolved from, for SNI.
    pub(crate) hostnames: BTreeMap<SocketAddr, String>,
    /// The endpoints that the servers have found down. None of them gets new requests.
    pub(crate) down: BTreeSet<SocketAddr>,
}

pub(crate) fn assignment(name: &str, value: &[u8]) -> Result<Assignment, InvalidResourceError> {
    let message: ClusterLoadAssignment = decode("assignment", name, value)?;
    if message.cluster_name != name {
        return refused(format!("assignment `{name}`: the resource is named `{}`", message.cluster_name));
    }
    let is_used = |listed: &&LocalityLbEndpoints| {
        listed.load_balancing_weight.is_some_and(|w| w.value > 0) || listed.lb_endpoints.iter().any(is_draining)
    };
    let mut localities =
        message.endpoints.iter().filter(is_used).map(|l| locality(name, l)).collect::<Result<Vec<_>, _>>()?;
    localities.sort_by_key(|l| l.priority);
    let mut next_priority = 0;
    for locality in &localities {
        if locality.priority > next_priority {
            return refused(format!(
                "assignment `{name}`: priority {next_priority} is missing below {}",
                locality.priority
            ));
        }
        next_priority = next_priority.max(locality.priority + 1);
    }
    let policy = message.policy.unwrap_or_default();
    let mut shed_ppm = 0_u32;
    for drop in &policy.drop_overloads {
        let Some(share) = &drop.drop_percentage else { continue };
        let ppm_per_unit = match DenominatorType::try_from(share.denominator) {
            Ok(DenominatorType::Hundred) => 10_000,
            Ok(DenominatorType::TenThousand) => 100,
            Ok(DenominatorType::Million) => 1,
            _ => return refused(format!("assignment `{name}`: the share to drop has an unknown denominator")),
        };
        // Envoy accepts only one category. If there are several, apply them in sequence.
        let remaining = 1_000_000 - shed_ppm;
        let share = u64::from(share.numerator).saturating_mul(ppm_per_unit).min(1_000_000);
        shed_ppm += u32::try_from(u64::from(remaining) * share / 1_000_000).unwrap_or(remaining);
    }
    let address_and_hostname = |listed: &LbEndpoint| match &listed.host_identifier {
        Some(HostIdentifier::Endpoint(own)) if !own.hostname.is_empty() => {
            Some((socket_address(own.address.as_ref())?, own.hostname.clone()))
        }
        _ => None,
    };
    let hostnames =
        message.endpoints.iter().flat_map(|locality| &locality.lb_endpoints).filter_map(address_and_hostname).collect();
    let down = message.endpoints.iter().flat_map(down_endpoints).collect();
    Ok(Assignment { localities, shed_ppm, hostnames, down })
}

fn down_endpoints(locality: &LocalityLbEndpoints) -> Vec<SocketAddr> {
    let listed = field(locality.metadata.as_ref(), metadata::DOWN).and_then(|value| value.kind.as_ref());
    let Some(Kind::ListValue(list)) = listed else { return Vec::new() };
    let addresses = list.values.iter().filter_map(|value| match &value.kind {
        Some(Kind::StringValue(address)) => address.parse().ok(),
        _ => None,
    });
    addresses.collect()
}

fn locality(name: &str, message: &LocalityLbEndpoints) -> Result<Locality, InvalidResourceError> {
    let (region, zone) = message.locality.as_ref().map(|l| (l.region.clone(), l.zone.clone())).unwrap_or_default();
    let mut jurisdiction = text(message.metadata.as_ref(), metadata::JURISDICTION).unwrap_or_default();
    let mut provider = String::new();
    let mut draining = 0;
    let mut host_weights = Vec::new();
    let mut endpoints = Vec::with_capacity(message.lb_endpoints.len());
    for endpoint in &message.lb_endpoints {
        let address = endpoint_address(name, endpoint)?;
        let declared = text(endpoint.metadata.as_ref(), metadata::JURISDICTION).unwrap_or_default();
        if jurisdiction.is_empty() {
            jurisdiction.clone_from(&declared);
        }
        // Conflicting jurisdictions make the location unknown.
        if !declared.is_empty() && declared != jurisdiction {
            return refused(format!(
                "assignment `{name}`: endpoint {address} is marked as in {declared}, but its locality {region} is in {jurisdiction}"
            ));
        }
        if provider.is_empty() {
            provider = text(endpoint.metadata.as_ref(), metadata::PROVIDER).unwrap_or_default();
        }
        if is_draining(endpoint) {
            draining += 1;
            continue;
        }
        if ![HealthStatus::Unknown as i32, HealthStatus::Healthy as i32].contains(&endpoint.health_status) {
            return refused(format!("assignment `{name}`: endpoint {address} has a health status that is unsupported"));
        }
        endpoints.push(address);
        host_weights.push(endpoint.load_balancing_weight.as_ref().map_or(1, |w| w.value.max(1)));
    }
    if provider.is_empty() {
        provider = region.split('/').next().unwrap_or_default().to_owned();
    }
    if host_weights.iter().all(|weight| *weight == host_weights[0]) {
        host_weights = Vec::new();
    }
    let weight = message.load_balancing_weight.as_ref().map_or(0, |w| w.value);
    let priority = message.priority;
    Ok(Locality { region, zone, provider, jurisdiction, priority, weight, endpoints, host_weights, draining })
}

fn is_draining(endpoint: &LbEndpoint) -> bool {
    endpoint.health_status == HealthStatus::Draining as i32
}

fn endpoint_address(name: &str, listed: &LbEndpoint) -> Result<SocketAddr, InvalidResourceError> {
    let Some(HostIdentifier::Endpoint(endpoint)) = &listed.host_identifier else {
        return refused(format!("assignment `{name}`: named endpoints are not supported"));
    };
    socket_address(endpoint.address.as_ref()).ok_or_else(|| {
        InvalidResourceError(format!("assignment `{name}`: an endpoint's address is not an IP and a port"))
    })
}

/// An Envoy address that is an IP and a port.
pub(super) fn socket_address(target: Option<&envoy_types::pb::envoy::config::core::v3::Address>) -> Option<SocketAddr> {
    let Some(address::Address::SocketAddress(socket)) = &target?.address else { return None };
    let Some(socket_address::PortSpecifier::PortValue(port)) = socket.port_specifier else { return None };
    Some(SocketAddr::new(socket.address.parse().ok()?, u16::try_from(port).ok()?))
}
