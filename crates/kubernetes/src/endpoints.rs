//! EndpointSlices, and their union into the ready pods of one Service port.

use crate::addresses::{AddressSet, PodId, stable_hash};
use crate::object::{Entry, Kind, Meta, Projection, saturate};
use crate::store::Group;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RawSlice {
    metadata: Meta,
    endpoints: Option<Vec<RawEndpoint>>,
    ports: Option<Vec<SlicePort>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawEndpoint {
    addresses: Vec<String>,
    conditions: RawConditions,
    target_ref: RawTarget,
    node_name: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
struct RawConditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

impl RawConditions {
    /// `ready` alone is always true for a Service with `publishNotReadyAddresses`.
    fn are_met(&self) -> bool {
        self.ready != Some(false) && self.serving != Some(false) && self.terminating != Some(true)
    }
}

#[derive(Clone, Default, Deserialize)]
struct RawTarget {
    uid: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
struct SlicePort {
    name: String,
    /// Wider than a port: the API does not check the range in a hand-written slice.
    port: Option<i64>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Endpoint {
    pub(crate) pod: PodId,
    /// False for a hand-written endpoint without a `targetRef`.
    pub(crate) names_pod: bool,
    pub(crate) ip: IpAddr,
    /// Empty if the slice does not say.
    pub(crate) node: Box<str>,
    pub(crate) ready: bool,
}

/// The endpoints of one slice, ready or not.
#[derive(Debug, PartialEq)]
pub(crate) struct Slice {
    ports: Vec<SlicePort>,
    pub(crate) all: Box<[Endpoint]>,
}

impl Projection for Slice {
    type Raw = RawSlice;
    const KIND: Kind = Kind::new("discovery.k8s.io", "v1", "endpointslices");
    const PAGE: u32 = 50;

    fn project(raw: RawSlice) -> Entry<Self> {
        let all = raw.endpoints.iter().flatten().filter_map(|endpoint| {
            let address = endpoint.addresses.first()?;
            let ip: IpAddr = address.parse().ok()?;
            let pod: PodId = match &endpoint.target_ref.uid {
                Some(uid) => stable_hash(uid),
                None => stable_hash(ip),
            };
            Some(Endpoint {
                pod,
                names_pod: endpoint.target_ref.uid.is_some(),
                ip,
                node: endpoint.node_name.as_deref().unwrap_or_default().into(),
                ready: endpoint.conditions.are_met(),
            })
        });
        let slice = Self { all: all.collect(), ports: raw.ports.unwrap_or_default() };
        let service = raw.metadata.labels.get("kubernetes.io/service-name").cloned().unwrap_or_default();
        raw.metadata.entry(service, slice)
    }
}

impl Slice {
    /// The ready endpoints. A slice names its ports as the Service does, but numbers them as its pods do.
    fn endpoints(&self, port_name: &str) -> impl Iterator<Item = (PodId, SocketAddr)> + use<'_> {
        let port =
            self.ports.iter().find(|port| port.name == port_name).and_then(|port| u16::try_from(port.port?).ok());
        let ready = self.all.iter().filter(|endpoint| endpoint.ready);
        ready.filter_map(move |endpoint| Some((endpoint.pod, SocketAddr::new(endpoint.ip, port?))))
    }
}

/// The ready pods behind one port, updated slice by slice.
#[derive(Debug, Default)]
pub(crate) struct ReadyPods {
    port_name: String,
    revision: u64,
    applied: BTreeMap<String, Arc<Slice>>,
    /// Every listing of each pod. The lowest address is reported, which prefers IPv4.
    pods: HashMap<PodId, Vec<SocketAddr>>,
    addresses: AddressSet,
}

impl ReadyPods {
    /// The number of ready pods that are not `excluded`.
    pub(crate) fn count(&self, excluded: &HashSet<PodId>) -> u32 {
        let ready_but_excluded = excluded.iter().filter(|pod| self.pods.contains_key(pod));
        saturate(self.pods.len() - ready_but_excluded.count())
    }

    /// The addresses of the ready pods that are not `excluded`.
    pub(crate) fn addresses(&self, excluded: &HashSet<PodId>) -> AddressSet {
        let mut addresses = self.addresses.clone();
        for address in excluded.iter().filter_map(|pod| self.pods.get(pod)?.iter().min()) {
            addresses.remove(*address);
        }
        addresses
    }

    /// Reads the endpoints of changed slices only.
    pub(crate) fn update(&mut self, port_name: &str, slices: &Group<Slice>) {
        if self.port_name != port_name {
            *self = Self { port_name: port_name.to_owned(), ..Self::default() };
        }
        if self.revision == slices.revision {
            return;
        }
        self.revision = slices.revision;
        let deleted = self.applied.extract_if(.., |name, _| !slices.items.contains_key(name));
        let mut outdated: Vec<_> = deleted.map(|(_, slice)| slice).collect();
        // Adding before removing leaves the address of an unchanged pod untouched.
        for (name, slice) in &slices.items {
            let is_unchanged = self.applied.get(name).is_some_and(|applied| Arc::ptr_eq(applied, slice));
            if !is_unchanged {
                outdated.extend(self.applied.insert(name.clone(), Arc::clone(slice)));
                slice.endpoints(port_name).for_each(|(pod, address)| self.edit(pod, |all| all.push(address)));
            }
        }
        for (pod, address) in outdated.iter().flat_map(|slice| slice.endpoints(port_name)) {
            self.edit(pod, |all| {
                if let Some(index) = all.iter().position(|listed| *listed == address) {
                    all.swap_remove(index);
                }
            });
        }
    }

    /// Changes the listings of a pod, and keeps its lowest one in `addresses`.
    fn edit(&mut self, pod: PodId, edit: impl FnOnce(&mut Vec<SocketAddr>)) {
        let listings = self.pods.entry(pod).or_insert_with(|| Vec::with_capacity(1));
        let before = listings.iter().min().copied();
        edit(listings);
        let after = listings.iter().min().copied();
        if before == after {
            return;
        }
        if let Some(address) = before {
            self.addresses.remove(address);
        }
        match after {
            Some(address) => self.addresses.insert(address),
            None => drop(self.pods.remove(&pod)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use crate::store::Store;
    use serde_json::{Value, json};

    fn put(store: &Store<Slice>, name: &str, port: u16, endpoints: &[Value]) {
        store.insert(project(json!({
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": "api"}},
            "ports": [{"name": "admin", "port": 9}, {"name": "http", "port": port}],
            "endpoints": endpoints,
        })));
    }

    fn pod(uid: &str, ip: &str) -> Value {
        json!({"addresses": [ip], "conditions": {"ready": true}, "targetRef": {"uid": uid}})
    }

    fn read(store: &Store<Slice>, pods: &mut ReadyPods) -> (u32, String) {
        store.read("api", |slices| pods.update("http", slices));
        let mut addresses = pods.addresses(&HashSet::new()).difference(&AddressSet::default());
        addresses.sort();
        (pods.count(&HashSet::new()), format!("{addresses:?}"))
    }

    #[test]
    fn dual_stack_pod_counts_once_and_prefers_ipv4() {
        let (store, mut pods) = (Store::default(), ReadyPods::default());
        put(&store, "a", 8080, &[pod("p", "fd00::1")]);
        put(&store, "b", 8080, &[pod("p", "10.0.0.1")]);
        assert_eq!(read(&store, &mut pods), (1, "[10.0.0.1:8080]".into()));
        store.remove("/b");
        assert_eq!(read(&store, &mut pods), (1, "[[fd00::1]:8080]".into()));
        store.remove("/a");
        assert_eq!(read(&store, &mut pods), (0, "[]".into()));
    }

    #[test]
    fn address_reused_by_a_new_pod_survives_the_old_pod() {
        let (store, mut pods) = (Store::default(), ReadyPods::default());
        put(&store, "a", 80, &[pod("old", "10.0.0.1")]);
        put(&store, "b", 80, &[pod("new", "10.0.0.1")]);
        assert_eq!(read(&store, &mut pods), (2, "[10.0.0.1:80]".into()));
        put(&store, "a", 80, &[]);
        assert_eq!(read(&store, &mut pods), (1, "[10.0.0.1:80]".into()));
    }

    #[test]
    fn published_pod_that_is_unready_or_terminating_does_not_count() {
        let (store, mut pods) = (Store::default(), ReadyPods::default());
        let with = |ip: &str, conditions: Value| json!({ "addresses": [ip], "conditions": conditions });
        let unready = with("10.0.0.1", json!({ "ready": true, "serving": false }));
        let terminating = with("10.0.0.2", json!({ "ready": true, "serving": true, "terminating": true }));
        put(&store, "a", 80, &[unready, terminating, pod("c", "10.0.0.3")]);
        assert_eq!(read(&store, &mut pods).0, 1);
    }

    #[test]
    fn unset_readiness_counts_and_each_slice_has_its_own_port() {
        let (store, mut pods) = (Store::default(), ReadyPods::default());
        let unready = json!({"addresses": ["10.0.0.3"], "conditions": {"ready": false, "serving": true}});
        put(&store, "a", 80, &[json!({"addresses": ["10.0.0.1"]}), unready]);
        put(&store, "b", 81, &[json!({"addresses": ["10.0.0.2"]}), json!({"addresses": ["db.example"]})]);
        assert_eq!(read(&store, &mut pods), (2, "[10.0.0.1:80, 10.0.0.2:81]".into()));
    }
}
