//! Finds the pods of a workload that must get no requests, and the addresses that the workload still holds.

use crate::addresses::{PodId, encode};
use crate::capacity::Node;
use crate::endpoints::Slice;
use crate::node_regions::NodeFindings;
use crate::pods::Pod;
use crate::pods::holders::Holders;
use crate::store::Group;
use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};
use tidegate_proto::v1::{HeldAddresses, NodeRegions};

/// Keeps a report within one message. If more pods are unready, servers stop routing to the rest.
const HELD_MAX: usize = 20_000;

/// The objects that a screening reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Objects<'a> {
    /// The slices of the workload's Service, which may select other workloads' pods too.
    pub(crate) slices: &'a Group<Slice>,
    pub(crate) pods: &'a Group<Pod>,
    pub(crate) nodes: &'a Group<Node>,
    /// `None` if proxies do not dial the pods, so that no pod can be left out.
    pub(crate) holders: Option<&'a Holders>,
    /// `None` if the workload may run anywhere.
    pub(crate) regions: Option<&'a NodeRegions>,
}

/// Identifies the state of the [`Objects`].
#[derive(Debug, Default, PartialEq)]
struct Revisions {
    slices: u64,
    pods: u64,
    nodes: u64,
    holders: Option<u64>,
    regions: Option<NodeRegions>,
}

/// One address of one pod, from a slice or from the pod itself.
#[derive(Debug, Clone, Copy)]
struct Listing<'a> {
    pod: PodId,
    names_pod: bool,
    ip: IpAddr,
    node: &'a str,
    /// From a pod that its Service's slices would list too, if the Service still selected it.
    needs_slice: bool,
    /// The Service may send requests to it. Without slices, that is assumed of every ready pod.
    is_serving: bool,
}

impl<'a> Objects<'a> {
    fn revisions(self) -> Revisions {
        Revisions {
            slices: self.slices.revision,
            pods: self.pods.revision,
            nodes: self.nodes.revision,
            holders: self.holders.map(|holders| holders.revision),
            regions: self.regions.cloned(),
        }
    }

    fn listings(self) -> impl Iterator<Item = Listing<'a>> {
        let endpoints = self.slices.items.values().flat_map(|slice| &slice.all);
        let in_slices = endpoints.map(|e| Listing {
            pod: e.pod,
            names_pod: e.names_pod,
            ip: e.ip,
            node: &e.node,
            needs_slice: false,
            is_serving: e.ready,
        });
        let has_slices = !self.slices.items.is_empty();
        let of_pods = self.pods.items.values().flat_map(move |pod| {
            let needs_slice = has_slices && pod.ready;
            let is_serving = !has_slices && pod.ready;
            let node = pod.node.as_str();
            pod.ips.iter().map(move |ip| Listing {
                pod: pod.id,
                names_pod: true,
                ip: *ip,
                node,
                needs_slice,
                is_serving,
            })
        });
        in_slices.chain(of_pods)
    }

    fn node_names(self) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::new();
        names.extend(self.listings().map(|listing| listing.node));
        names.extend(self.pods.items.values().map(|pod| pod.node.as_str()));
        names.remove("");
        names
    }
}

#[derive(Debug, Default)]
pub(crate) struct Screening {
    revisions: Revisions,
    /// Pods on a forbidden node, and pods whose address has gone to a pod of another workload.
    pub(crate) excluded: HashSet<PodId>,
    pub(crate) nodes: NodeFindings,
    /// A ready pod of the Service is on a forbidden node. A gateway chooses the pod itself, so it must get no requests.
    pub(crate) serves_from_forbidden_node: bool,
}

impl Screening {
    pub(crate) fn update(&mut self, objects: Objects) {
        let revisions = objects.revisions();
        if self.revisions == revisions {
            return;
        }
        self.revisions = revisions;
        self.nodes = match objects.regions {
            Some(regions) => NodeFindings::of(objects.node_names(), objects.nodes, regions),
            None => NodeFindings::default(),
        };
        self.serves_from_forbidden_node =
            objects.listings().any(|listing| listing.is_serving && self.nodes.is_forbidden(listing.node));
        self.excluded.clear();
        let Some(holders) = objects.holders else { return };
        let own_pods = std::cell::LazyCell::new(|| objects.listings().map(|own| own.pod).collect::<HashSet<_>>());
        for listing in objects.listings() {
            let other_holder = holders.holder(listing.ip).filter(|holder| *holder != listing.pod);
            let is_reassigned = listing.names_pod && other_holder.is_some_and(|holder| !own_pods.contains(&holder));
            if is_reassigned || self.nodes.is_forbidden(listing.node) {
                self.excluded.insert(listing.pod);
            }
        }
    }

    /// The addresses of the pods that exist and are neither excluded nor deselected, whether or not they are ready.
    pub(crate) fn held(&self, objects: Objects) -> HeldAddresses {
        let usable = objects.listings().filter(|listing| !listing.needs_slice && !self.excluded.contains(&listing.pod));
        held(usable.map(|listing| SocketAddr::new(listing.ip, 0)))
    }
}

/// Sorted, so that a report does not change with the order of the objects.
pub(crate) fn held(addresses: impl Iterator<Item = SocketAddr>) -> HeldAddresses {
    let sorted: BTreeSet<SocketAddr> = addresses.collect();
    HeldAddresses { addresses: sorted.into_iter().take(HELD_MAX).map(encode).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use crate::store::Store;
    use serde_json::json;
    use tidegate_proto::v1::node_regions::Forbidden;
    use tidegate_proto::v1::{DesiredWorkload, NodeLocation};

    /// A cluster in which the Service `api` lists the pod `old` at 10.0.0.1 and the pod `far` at 10.0.0.2.
    struct Fixture {
        slices: Store<Slice>,
        pods: Store<Pod>,
        nodes: Store<Node>,
        regions: Option<NodeRegions>,
    }

    impl Fixture {
        fn new() -> Self {
            let fixture =
                Self { slices: Store::default(), pods: Store::default(), nodes: Store::default(), regions: None };
            let endpoint = |uid, ip, node| json!({"addresses": [ip], "targetRef": {"uid": uid}, "nodeName": node});
            let endpoints = [endpoint("old", "10.0.0.1", "near"), endpoint("far", "10.0.0.2", "hybrid")];
            let metadata = json!({"name": "api", "labels": {"kubernetes.io/service-name": "api"}});
            fixture.slices.insert(project(json!({"metadata": metadata, "endpoints": endpoints})));
            fixture
        }

        /// Adds a pod with the address 10.0.0.1.
        fn add_pod(&self, uid: &str, created: &str, ready: &str) {
            let metadata = json!({"name": uid, "uid": uid, "creationTimestamp": created});
            let status = json!({"podIPs": [{"ip": "10.0.0.1"}], "conditions": [{"type": "Ready", "status": ready}]});
            self.pods.insert(project(json!({"metadata": metadata, "status": status})));
        }

        fn screen(&self) -> Outcome {
            let holders = Holders::of(&self.pods);
            let mut screening = Screening::default();
            let held = self.slices.read("api", |slices| {
                self.nodes.read_ungrouped(|nodes| {
                    let pods = &Group::default();
                    let regions = self.regions.as_ref();
                    let objects = Objects { slices, pods, nodes, holders: Some(&holders), regions };
                    screening.update(objects);
                    screening.held(objects)
                })
            });
            let spec = DesiredWorkload { service: "api".to_owned(), ..DesiredWorkload::default() };
            Outcome {
                held_hosts: held.addresses.iter().map(|bytes| bytes[3]).collect(),
                messages: screening.nodes.problems(&spec).into_iter().map(|problem| problem.message).collect(),
                locations: screening.nodes.locations(),
                serves_from_forbidden_node: screening.serves_from_forbidden_node,
            }
        }
    }

    struct Outcome {
        /// The last byte of each held address.
        held_hosts: Vec<u8>,
        messages: Vec<String>,
        locations: Vec<NodeLocation>,
        serves_from_forbidden_node: bool,
    }

    #[test]
    fn listed_address_is_given_up_only_to_a_stronger_claim() {
        let fixture = Fixture::new();
        fixture.add_pod("old", "2026-01-02T00:00:00Z", "False");
        fixture.add_pod("leftover", "2026-01-01T00:00:00Z", "False");
        assert_eq!(fixture.screen().held_hosts, [1, 2]);
        fixture.add_pod("billing", "2026-01-03T00:00:00Z", "False");
        assert_eq!(fixture.screen().held_hosts, [2]);
        fixture.add_pod("old", "2026-01-02T00:00:00Z", "True");
        assert_eq!(fixture.screen().held_hosts, [1, 2]);
    }

    #[test]
    fn ready_pod_that_the_service_does_not_select_holds_no_address() {
        for (ready, service, expected) in [("True", "api", 2), ("False", "api", 3), ("True", "deleted", 1)] {
            let fixture = Fixture::new();
            let status = json!({"podIPs": [{"ip": "10.0.0.3"}], "conditions": [{"type": "Ready", "status": ready}]});
            fixture.pods.insert(project(json!({"metadata": {"name": "own", "uid": "own"}, "status": status})));
            let group = crate::pods::group(&crate::ScalableKind::Deployment, "", "");
            let held = fixture.slices.read(service, |slices| {
                fixture.pods.read(&group, |pods| {
                    let nodes = &Group::default();
                    Screening::default().held(Objects { slices, pods, nodes, holders: None, regions: None })
                })
            });
            assert_eq!(held.addresses.len(), expected, "{ready}, {service}");
        }
    }

    #[test]
    fn cloud_region_that_the_fleet_does_not_declare_can_forbid_a_node_but_not_permit_one() {
        let mut fixture = Fixture::new();
        for (name, region) in [("near", "europe-west3"), ("hybrid", "us-east-1")] {
            let metadata = json!({"name": name, "labels": {"topology.kubernetes.io/region": region}});
            fixture.nodes.insert(project(json!({"metadata": metadata})));
        }
        fixture.regions = Some(NodeRegions { permitted_countries: vec!["DE".to_owned()], ..NodeRegions::default() });
        let Outcome { held_hosts, messages, .. } = fixture.screen();
        assert_eq!(held_hosts, [1]);
        assert!(messages[0].ends_with("hybrid (US)") && messages[1].ends_with("Nodes: near"), "{messages:?}");

        // The fleet's own word on a region takes precedence.
        fixture.regions.as_mut().unwrap().permitted.push("us-east-1".to_owned());
        assert_eq!(fixture.screen().held_hosts, [1, 2]);
        // A cluster at another provider is sent no countries.
        fixture.regions = Some(NodeRegions::default());
        assert_eq!(fixture.screen().held_hosts, [1, 2]);
    }

    #[test]
    fn only_a_ready_pod_in_a_known_forbidden_country_closes_a_gateway() {
        let cases = [
            ("us-east-1", true, true),
            ("us-east-1", false, false),
            ("eu-central-1", true, false),
            ("basement", true, false),
        ];
        for (region, ready, expected) in cases {
            let mut fixture = Fixture::new();
            let permitted_countries = vec!["DE".to_owned()];
            fixture.regions = Some(NodeRegions { permitted_countries, ..NodeRegions::default() });
            let node = json!({"name": "added", "labels": {"topology.kubernetes.io/region": region}});
            fixture.nodes.insert(project(json!({"metadata": node})));
            let endpoint = json!({"addresses": ["10.0.0.3"], "nodeName": "added", "conditions": {"ready": ready}});
            let metadata = json!({"name": "api-2", "labels": {"kubernetes.io/service-name": "api"}});
            fixture.slices.insert(project(json!({"metadata": metadata, "endpoints": [endpoint]})));
            assert_eq!(fixture.screen().serves_from_forbidden_node, expected, "{region}, {ready}");
        }
    }

    #[test]
    fn forbidden_node_excludes_its_pods_and_an_unknown_one_only_warns() {
        let mut fixture = Fixture::new();
        let forbidden = vec![Forbidden { label: "us-east-1".to_owned(), country: "US".to_owned() }];
        fixture.regions =
            Some(NodeRegions { permitted: vec!["eu-central-1".to_owned()], forbidden, ..NodeRegions::default() });
        let metadata = json!({"name": "hybrid", "labels": {"topology.kubernetes.io/region": "US-East-1"}});
        fixture.nodes.insert(project(json!({"metadata": metadata})));
        let Outcome { held_hosts, messages, locations, .. } = fixture.screen();
        let foreign = NodeLocation {
            label: "us-east-1".to_owned(),
            forbidden_country: "US".to_owned(),
            node: "hybrid".to_owned(),
        };
        assert_eq!(locations, [NodeLocation::default(), foreign]);
        assert_eq!(held_hosts, [1]);
        assert!(messages[0].contains("They get no traffic") && messages[0].ends_with("hybrid (US)"), "{messages:?}");
        assert!(messages[1].contains("country is unknown") && messages[1].ends_with("Nodes: near"), "{messages:?}");
    }
}
