//! Endpoints given by host name: which addresses are listed, and locations where none resolves.

use super::fixture::fleet;
use super::{fixture, read_assignment};
use crate::hosts::{judge, known, lost};
use crate::names::Addresses;
use crate::{Resolved, translate_resolved};

#[test]
fn a_place_without_any_address_is_named() {
    let mut fleet = fleet();
    assert!(lost(&fleet, &Resolved::new()).is_empty());
    let at = fleet.endpoints[0].region;
    for (i, endpoint) in fleet.endpoints.iter_mut().filter(|e| e.region == at).enumerate() {
        endpoint.host = format!("Host-{i}.example");
    }
    let region = fleet.regions[at.at()].name.to_string();
    let words = lost(&fleet, &known(&fleet, &Resolved::new()));
    assert!(words.len() == 1 && words[0].contains(&region) && words[0].contains("host-0.example"), "{words:?}");
    let one: Resolved = [("host-0.example".to_owned(), vec![[192, 0, 2, 1].into()])].into();
    assert!(lost(&fleet, &known(&fleet, &one)).is_empty(), "one address is enough");
}

#[test]
fn a_name_with_both_kinds_of_address_is_one_endpoint() {
    let mut fleet = fleet();
    fleet.endpoints[0].host = "pay.example".to_owned();
    let plan = fixture::plan(&fleet);
    for (found, listed) in [
        (&["2001:db8::1", "192.0.2.1"][..], "[192.0.2.1:19000]"),
        (&["2001:db8::1", "192.0.2.2", "192.0.2.1"][..], "[192.0.2.1:19000 192.0.2.2:19000]"),
        (&["2001:db8::1"][..], "[2001:db8::1:19000]"),
    ] {
        let found = found.iter().map(|ip| ip.parse().expect("an address")).collect();
        let resolved = Resolved::from([("pay.example".to_owned(), found)]);
        let groups = translate_resolved(&fleet, &plan, &resolved).expect("translates");
        let place = &read_assignment(&groups[fixture::EDGE_DE.at()].endpoints[0].1)[0];
        assert!(place.ends_with(listed), "{place}");
    }
}

#[test]
fn who_sends_a_configuration_learns_which_names_lead_nowhere() {
    let old = fleet();
    let mut new = old.clone();
    new.endpoints[0].host = "Typo.example".to_owned();
    let none = Resolved::new();
    assert_eq!(judge(&old, &old, &none), Ok(None));
    let note = judge(&old, &new, &none).expect("others are left").expect("a note");
    assert!(note.ends_with(": typo.example"), "{note}");
    let found: Resolved = [("typo.example".to_owned(), vec![[192, 0, 2, 1].into()])].into();
    assert_eq!(judge(&old, &new, &found), Ok(None));
    for (i, endpoint) in new.endpoints.iter_mut().enumerate() {
        endpoint.host = format!("host-{i}.example");
    }
    let faults = judge(&old, &new, &none).expect_err("nothing is left of the service");
    assert_eq!(faults.len(), 1, "{faults:?}");
    assert!(faults[0].starts_with("payroll") && faults[0].contains("host-7.example"), "{faults:?}");
    // The service already has no address, so other changes must not be blocked on DNS.
    assert!(judge(&new, &new, &none).is_ok_and(|note| note.is_some()));
}

#[test]
fn what_listens_at_an_address_is_known_by_it() {
    let mut fleet = fleet();
    let service = fleet.services[0].name.to_string();
    fleet.endpoints[0].host = "One.example".to_owned();
    fleet.endpoints[1].host = "192.0.2.1".to_owned();
    let port = fleet.endpoints[0].port;
    let resolved = |last: u8| -> Resolved { [("one.example".to_owned(), vec![[192, 0, 2, last].into()])].into() };
    let find = |resolved: &Resolved, cluster: &str, last: u8| {
        let found = Addresses::of(&fleet, resolved).endpoint(cluster, ([192, 0, 2, last], port).into());
        found.map(tidegate_domain::EndpointIx::at)
    };
    let cluster = format!("{service}/any");
    assert_eq!((find(&resolved(2), &cluster, 2), find(&resolved(2), &cluster, 1)), (Some(0), Some(1)));
    assert_eq!((find(&resolved(2), &cluster, 3), find(&resolved(2), "other/any", 1)), (None, None));
    assert_eq!(find(&resolved(1), &cluster, 1), None, "an address shared by two endpoints is ambiguous");
}
