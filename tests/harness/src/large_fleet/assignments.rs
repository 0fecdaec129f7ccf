//! Synthetic subscribers that take ten services each, and the endpoint assignments that they have received.
//!
//! An assignment is stored as it arrives, and decoded only when a [`Goal`] is checked.

use super::layout::{self, GROUP, Layout, PROVIDERS};
use crate::clock::now_ns;
use crate::subscribers;
use bytes::Bytes;
use envoy_types::pb::envoy::config::core::v3::{Locality, address::Address};
use envoy_types::pb::envoy::config::endpoint::v3::{ClusterLoadAssignment, LbEndpoint, lb_endpoint::HostIdentifier};
use envoy_types::pb::google::protobuf::UInt32Value;
use prost::Message;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_xds::TypeUrl;
use tidegate_xds::client::{ClientConfig, ClientEvent};
use tokio::task::JoinSet;

const SERVICES_PER_SUBSCRIBER: usize = 10;
/// For pings and connections. A subscriber that reconnected on a busy machine would miss the change that is timed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A state that assignments are expected to reach. A provider is an index into [`PROVIDERS`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Goal {
    /// Every service sends traffic to every provider.
    AllProvidersUsed,
    /// Every service has a weight elsewhere, and none on this provider, not even as a fallback.
    ProviderUnused(usize),
    EndpointRemoved {
        service: usize,
        address: Ipv4Addr,
    },
    EndpointListed {
        service: usize,
        address: Ipv4Addr,
    },
}

impl Goal {
    /// The only cluster that the goal is about, unless it is about all.
    fn cluster(self) -> Option<String> {
        match self {
            Self::AllProvidersUsed | Self::ProviderUnused(_) => None,
            Self::EndpointRemoved { service, .. } | Self::EndpointListed { service, .. } => {
                Some(layout::cluster(service))
            }
        }
    }

    fn is_met_by(self, assignment: &[u8]) -> bool {
        match self {
            Self::AllProvidersUsed => {
                let mut regions = weighted_regions(assignment);
                regions.retain(|region| region.priority == 0);
                (0..PROVIDERS.len()).all(|provider| regions.iter().any(|region| region.is_in(provider)))
            }
            Self::ProviderUnused(provider) => {
                let regions = weighted_regions(assignment);
                !regions.is_empty() && !regions.iter().any(|region| region.is_in(provider))
            }
            Self::EndpointRemoved { address, .. } => {
                let hosts = hosts(assignment);
                !hosts.is_empty() && !hosts.contains(&address)
            }
            Self::EndpointListed { address, .. } => hosts(assignment).contains(&address),
        }
    }
}

/// A `ClusterLoadAssignment` without its hosts, which take nearly all the time to decode.
#[derive(Clone, PartialEq, Message)]
struct Weights {
    #[prost(message, repeated, tag = "2")]
    regions: Vec<RegionWeight>,
}

/// A `LocalityLbEndpoints` without its hosts.
#[derive(Clone, PartialEq, Message)]
struct RegionWeight {
    #[prost(message, optional, tag = "1")]
    locality: Option<Locality>,
    #[prost(message, optional, tag = "3")]
    weight: Option<UInt32Value>,
    #[prost(uint32, tag = "5")]
    priority: u32,
}

impl RegionWeight {
    fn is_in(&self, provider: usize) -> bool {
        let region = self.locality.as_ref().map_or("", |locality| locality.region.as_str());
        region.split('/').next() == Some(PROVIDERS[provider])
    }
}

fn weighted_regions(assignment: &[u8]) -> Vec<RegionWeight> {
    let mut regions = Weights::decode(assignment).unwrap_or_default().regions;
    regions.retain(|region| region.weight.as_ref().is_some_and(|weight| weight.value > 0));
    regions
}

fn hosts(assignment: &[u8]) -> Vec<Ipv4Addr> {
    let regions = ClusterLoadAssignment::decode(assignment).unwrap_or_default().endpoints;
    regions.into_iter().flat_map(|region| region.lb_endpoints).filter_map(address_of).collect()
}

fn address_of(host: LbEndpoint) -> Option<Ipv4Addr> {
    let HostIdentifier::Endpoint(endpoint) = host.host_identifier? else { return None };
    let Address::SocketAddress(socket) = endpoint.address?.address? else { return None };
    socket.address.parse().ok()
}

/// One version of an assignment, as one subscriber received it.
#[derive(Debug)]
struct Version {
    arrived_ns: u64,
    generation: u64,
    assignment: Bytes,
}

/// The versions that one subscriber has received, by cluster, oldest first.
type History = Arc<Mutex<BTreeMap<String, Vec<Version>>>>;

/// The change with which a [`Goal`] came to be met.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delivery {
    /// From this generation on, every subscriber's assignments meet the goal.
    pub generation: u64,
    /// The first arrival of that generation.
    pub first_ns: u64,
    /// The last arrival that the goal needed.
    pub last_ns: u64,
}

#[derive(Debug)]
pub(super) struct Subscribers {
    histories: Vec<History>,
    _tasks: JoinSet<()>,
}

impl Subscribers {
    pub(super) fn start(layout: &Layout) -> Self {
        let mut histories = Vec::new();
        let mut tasks = JoinSet::new();
        for number in 0..layout.size.subscribers {
            let first = number * SERVICES_PER_SUBSCRIBER;
            let mut versions = BTreeMap::new();
            for service in first..first + SERVICES_PER_SUBSCRIBER {
                versions.insert(layout::cluster(service % layout.size.services), Vec::new());
            }
            let config = ClientConfig {
                subscriptions: vec![(TypeUrl::Cds, versions.keys().cloned().collect())],
                keepalive: TIMEOUT,
                connect_timeout: TIMEOUT,
                ..ClientConfig::new(vec![format!("http://{}", layout.server.ads)], subscribers::node(GROUP, number))
            };
            let history: History = Arc::new(Mutex::new(versions));
            histories.push(Arc::clone(&history));
            tasks.spawn(subscribers::follow(config, move |event| record(&history, event)));
        }
        Self { histories, _tasks: tasks }
    }

    /// Keeps only the newest version of each assignment.
    pub(super) fn forget_old_versions(&self) {
        for history in &self.histories {
            for versions in crate::lock(history).values_mut() {
                let outdated = versions.len().saturating_sub(1);
                versions.drain(..outdated);
            }
        }
    }

    /// Returns `None` unless the newest assignments of all subscribers meet `goal`.
    pub(super) fn delivery(&self, goal: Goal) -> Option<Delivery> {
        let only_cluster = goal.cluster();
        let mut newest: Option<Delivery> = None;
        let mut last_ns = 0;
        for history in &self.histories {
            let history = crate::lock(history);
            for (cluster, versions) in history.iter() {
                if only_cluster.as_ref().is_some_and(|only| only != cluster) {
                    continue;
                }
                let since = versions.iter().rev().take_while(|version| goal.is_met_by(&version.assignment)).last()?;
                last_ns = last_ns.max(since.arrived_ns);
                match &mut newest {
                    Some(known) if known.generation > since.generation => {}
                    Some(known) if known.generation == since.generation => {
                        known.first_ns = known.first_ns.min(since.arrived_ns);
                    }
                    _ => newest = Some(Delivery { generation: since.generation, first_ns: since.arrived_ns, last_ns }),
                }
            }
        }
        newest.map(|delivery| Delivery { last_ns, ..delivery })
    }
}

fn record(history: &History, event: &ClientEvent) {
    let ClientEvent::Update(update) = event else { return };
    if update.token.type_url != TypeUrl::Eds {
        return;
    }
    let arrived_ns = now_ns();
    let generation = update.tag.unwrap_or(0);
    let mut history = crate::lock(history);
    for resource in &update.added {
        let version = Version { arrived_ns, generation, assignment: resource.value.clone() };
        history.entry(resource.name.clone()).or_default().push(version);
    }
}
