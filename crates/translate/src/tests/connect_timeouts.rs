//! Connect timeouts that follow measured distances.

use super::fixture::{fleet, plan};
use crate::index::FleetIndex;
use crate::{ConnectTimeouts, Encoder, ResolvedHosts};
use tidegate_domain::{Fleet, Millis, UpstreamTls};

fn tls_fleet() -> Fleet {
    let mut fleet = fleet();
    fleet.services[0].upstream.tls = Some(UpstreamTls::default());
    fleet
}

/// Every region is `ms` from every area.
fn everywhere(fleet: &Fleet, ms: u64) -> ConnectTimeouts {
    let mut timeouts = ConnectTimeouts::default();
    for area in &fleet.areas {
        for region in &fleet.regions {
            timeouts.set(area.name.as_str(), &region.name.to_string(), ms);
        }
    }
    timeouts
}

/// The timeouts of the classes `eu`, `us-ca` and `open`.
fn by_class(timeouts: &ConnectTimeouts, fleet: &Fleet) -> Vec<Option<u64>> {
    timeouts.by_class(fleet, &FleetIndex::of(fleet))
}

#[test]
fn class_gets_the_time_to_the_farthest_region_that_it_may_use() {
    let fleet = tls_fleet();
    let mut timeouts = everywhere(&fleet, 250);
    timeouts.set("europe", "gcp/us-east4", 500);
    assert_eq!(by_class(&timeouts, &fleet), [Some(250), Some(250), Some(500)]);
}

#[test]
fn unmeasured_pair_needs_the_default_and_a_far_one_more() {
    let fleet = tls_fleet();
    assert_eq!(by_class(&ConnectTimeouts::default(), &fleet), [Some(750); 3]);
    let mut timeouts = ConnectTimeouts::default();
    timeouts.set("europe", "aws/eu-central-1", 250);
    timeouts.set("europe", "gcp/us-east4", 1_000);
    assert_eq!(by_class(&timeouts, &fleet), [Some(750), Some(750), Some(1_000)]);
}

#[test]
fn measurements_change_neither_an_explicit_timeout_nor_one_without_tls() {
    let mut explicit = tls_fleet();
    explicit.services[0].upstream.connect_timeout = Some(Millis(300));
    for fleet in [explicit, fleet()] {
        assert_eq!(by_class(&everywhere(&fleet, 1_000), &fleet), [None; 3]);
    }
}

#[test]
fn encoder_changes_clusters_only_if_their_timeout_changes() {
    let fleet = tls_fleet();
    let mut encoder = Encoder::default();
    let mut versions = |timeouts: ConnectTimeouts| {
        encoder.set_connect_timeouts(&timeouts);
        let groups = encoder.encode(&fleet, &plan(&fleet), &ResolvedHosts::new()).expect("encodes");
        groups[0].resources.iter().map(|resource| resource.version().to_string()).collect::<Vec<_>>()
    };
    let unmeasured = versions(ConnectTimeouts::default());
    assert_eq!(versions(everywhere(&fleet, 750)), unmeasured);
    assert_ne!(versions(everywhere(&fleet, 250)), unmeasured);
}
