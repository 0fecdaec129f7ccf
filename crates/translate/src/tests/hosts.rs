//! Endpoints given by host name: which addresses are listed, and locations where none resolves.

use super::fixture::fleet;
use super::{fixture, read_assignment};
use crate::hosts::{known, unresolved_locations, validate};
use crate::names::EndpointAddressIndex;
use crate::{ResolvedHosts, translate_resolved};

#[test]
fn location_without_any_address_is_reported() {
    let mut fleet = fleet();
    assert!(unresolved_locations(&fleet, &ResolvedHosts::new()).is_empty());
    let at = fleet.endpoints[0].region;
    for (i, endpoint) in fleet.endpoints.iter_mut().filter(|e| e.region == at).enumerate() {
        endpoint.host = format!("Host-{i}.example");
    }
    let region = fleet.regions[at.at()].name.to_string();
    let [message] = unresolved_locations(&fleet, &known(&fleet, &ResolvedHosts::new())).try_into().unwrap();
    assert!(message.contains(&region) && message.contains("host-0.example"), "{message}");
    let one: ResolvedHosts = [("host-0.example".to_owned(), vec![[192, 0, 2, 1].into()])].into();
    assert!(unresolved_locations(&fleet, &known(&fleet, &one)).is_empty(), "one address is enough");
}

#[test]
fn dual_stack_name_lists_only_ipv4() {
    let mut fleet = fleet();
    fleet.endpoints[0].host = "pay.example".to_owned();
    let plan = fixture::plan(&fleet);
    for (found, listed) in [
        (&["2001:db8::1", "192.0.2.1"][..], "[192.0.2.1:19000]"),
        (&["2001:db8::1", "192.0.2.2", "192.0.2.1"][..], "[192.0.2.1:19000 192.0.2.2:19000]"),
        (&["2001:db8::1"][..], "[2001:db8::1:19000]"),
    ] {
        let found = found.iter().map(|ip| ip.parse().expect("an address")).collect();
        let resolved = ResolvedHosts::from([("pay.example".to_owned(), found)]);
        let groups = translate_resolved(&fleet, &plan, &resolved).expect("translates");
        let locality = &read_assignment(&groups[fixture::EDGE_DE.at()].endpoints[0].1)[0];
        assert!(locality.ends_with(listed), "{locality}");
    }
}

#[test]
fn validation_reports_unresolved_host_names() {
    let old = fleet();
    let mut new = old.clone();
    new.endpoints[0].host = "Typo.example".to_owned();
    let none = ResolvedHosts::new();
    assert_eq!(validate(&old, &old, &none), Ok(None));
    let warning = validate(&old, &new, &none).expect("other endpoints have addresses").expect("a warning");
    assert!(warning.ends_with(": typo.example"), "{warning}");
    let found: ResolvedHosts = [("typo.example".to_owned(), vec![[192, 0, 2, 1].into()])].into();
    assert_eq!(validate(&old, &new, &found), Ok(None));
    for (i, endpoint) in new.endpoints.iter_mut().enumerate() {
        endpoint.host = format!("host-{i}.example");
    }
    let errors = validate(&old, &new, &none).expect_err("the service has no address");
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert!(errors[0].starts_with("payroll") && errors[0].contains("host-7.example"), "{errors:?}");
    // The service already has no address, so other changes must not be blocked on DNS.
    assert!(validate(&new, &new, &none).is_ok_and(|warning| warning.is_some()));
}

#[test]
fn endpoint_is_found_by_address() {
    let mut fleet = fleet();
    let service = fleet.services[0].name.to_string();
    fleet.endpoints[0].host = "One.example".to_owned();
    fleet.endpoints[1].host = "192.0.2.1".to_owned();
    let port = fleet.endpoints[0].port;
    let resolved = |last: u8| -> ResolvedHosts { [("one.example".to_owned(), vec![[192, 0, 2, last].into()])].into() };
    let find = |resolved: &ResolvedHosts, cluster: &str, last: u8| {
        let found = EndpointAddressIndex::of(&fleet, resolved).endpoint(cluster, ([192, 0, 2, last], port).into());
        found.map(tidegate_domain::EndpointIx::at)
    };
    let cluster = format!("{service}/any");
    assert_eq!((find(&resolved(2), &cluster, 2), find(&resolved(2), &cluster, 1)), (Some(0), Some(1)));
    assert_eq!((find(&resolved(2), &cluster, 3), find(&resolved(2), "other/any", 1)), (None, None));
    assert_eq!(find(&resolved(1), &cluster, 1), None, "an address shared by two endpoints is ambiguous");
}

#[test]
fn address_that_may_be_in_another_country_is_removed() {
    // Endpoints 0 and 1 are in Germany, and 6 and 7 in Belgium.
    let mut fleet = fleet();
    for (at, host) in [(0, "de.example"), (1, "192.0.2.1"), (6, "be.example"), (7, "192.0.2.7")] {
        fleet.endpoints[at].host = host.to_owned();
    }
    fleet.endpoints[7].port += 1;
    let kept = |fleet: &tidegate_domain::Fleet, de: &str, be: &str| {
        let resolved: ResolvedHosts = [("de.example", de), ("be.example", be)]
            .map(|(host, ip)| (host.to_owned(), vec![ip.parse().unwrap()]))
            .into();
        let (resolved, alarms) = crate::addresses::without_misplaced(fleet, &resolved);
        let kept = ["de.example", "be.example"].map(|host| !resolved[host].is_empty());
        assert_eq!(alarms.len(), kept.iter().filter(|kept| !**kept).count(), "{alarms:?}");
        kept
    };
    assert_eq!(kept(&fleet, "192.0.2.1", "192.0.2.7"), [true, true], "shared within one country");
    assert_eq!(kept(&fleet, "192.0.2.7", "192.0.2.6"), [false, true], "a Belgian machine, on another port");
    assert_eq!(kept(&fleet, "::ffff:192.0.2.7", "192.0.2.6"), [false, true]);
    assert_eq!(kept(&fleet, "192.0.2.6", "192.0.2.6"), [false, false], "either name may be the wrong one");
    let mut unrestricted = fleet.clone();
    unrestricted.classes.iter_mut().for_each(|class| class.permitted = tidegate_domain::Permitted::Anywhere);
    assert_eq!(kept(&unrestricted, "192.0.2.6", "192.0.2.6"), [true, true]);
    fleet.regions[fixture::GCP_BE.at()].address_ranges = vec!["192.0.2.4/30".parse().unwrap()];
    assert_eq!(kept(&fleet, "192.0.2.6", "192.0.2.6"), [false, true], "the ranges decide");
    assert_eq!(kept(&fleet, "192.0.2.2", "198.51.100.1"), [true, false]);
}
