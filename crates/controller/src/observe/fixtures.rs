//! The fleet, clock and load reports that the unit tests of this module share.

use crate::protocol::input::{ClassLoad, EndpointLoads, LoadEvent, RegionLoad};
use tidegate_domain::{Endpoint, EndpointIx, Fleet, Millis, Mono, Name};

/// The shipped payroll example.
pub(super) fn fleet() -> Fleet {
    tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet
}

/// A fleet whose one DNS name leads to `edge-de` and `edge-nl`, with a TTL of five seconds.
pub(super) fn fleet_with_name() -> Fleet {
    let text = include_str!("../../../../tests/decisions/controller/edges/fleet.yaml");
    tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text.to_owned())]).unwrap().fleet
}

pub(super) fn at(ms: u64) -> Mono {
    Mono(1_000_000_000_000) + Millis(ms)
}

pub(super) fn region_load(region: &str, issued: u64, errors: u64) -> RegionLoad {
    RegionLoad { region: region.to_owned(), issued, errors, ..RegionLoad::default() }
}

/// One second of a class's requests, all to one region.
pub(super) fn class_load(class: &str, region: RegionLoad) -> ClassLoad {
    ClassLoad { class: class.to_owned(), interval: Millis(1_000), dropped: 0, regions: vec![region] }
}

/// A report from an edge of the group `edge-de`, without counts by endpoint.
pub(super) fn reported(edge: &str, stream: u64, classes: Vec<ClassLoad>) -> LoadEvent {
    let edge = edge.to_owned();
    let group = "edge-de".to_owned();
    LoadEvent::Reported { edge, group, stream, classes, endpoints: EndpointLoads::default() }
}

/// The payroll example with `swept` more copies of its first endpoint, which are outside the sample. They come first, so
/// that positions in gossiped reports differ from the fleet's indexes.
pub(super) fn sampled_fleet(swept: usize) -> Fleet {
    let mut fleet = fleet();
    let original = fleet.endpoints[0].clone();
    let copy = |number: usize| Endpoint { name: Name::new(&format!("swept-{number}")).unwrap(), ..original.clone() };
    let sample = std::mem::replace(&mut fleet.endpoints, (0..swept).map(copy).collect());
    fleet.endpoints.extend(sample);
    fleet.probing.sample = (swept..fleet.endpoints.len()).map(EndpointIx::from).collect();
    fleet
}
