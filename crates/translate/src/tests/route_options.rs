//! Weighted backends, idle timeouts and CORS policies in the generated routes.

use super::fixture::{self, AWS_DE, EDGE_DE, country};
use super::translate_group;
use crate::index::FleetIndex;
use envoy_types::pb::envoy::config::route::v3::{Route, RouteAction, route::Action, route_action::ClusterSpecifier};
use prost::Message;
use tidegate_domain::{
    Affinity, Class, ClassIx, Cors, Fleet, JwtProvider, Millis, Name, Permitted, Plan, Service, ServiceIx,
    WeightedBackend,
};

const CANARY_EU: ClassIx = ClassIx(3);

/// The German edges' route for `POST /` of class `payroll/eu`.
fn last_route(fleet: &Fleet, plan: &Plan) -> Route {
    let (_, config) = translate_group(fleet, plan, EDGE_DE).routes.swap_remove(0);
    let host = config.virtual_hosts.into_iter().find(|host| host.name == "payroll").unwrap();
    host.routes.into_iter().rfind(|route| route.name.starts_with("payroll/eu#1")).unwrap()
}

fn forwarding(route: Route) -> RouteAction {
    let Some(Action::Route(action)) = route.action else { panic!("`{}` does not forward", route.name) };
    action
}

/// The fixture with a service `canary`, which shares the last route of `payroll`.
fn with_canary(own_weight: u32, canary_weight: u32) -> (Fleet, Plan) {
    let mut fleet = fixture::fleet();
    let name = Name::new("canary").unwrap();
    let class = Class { service: ServiceIx(1), ..fleet.classes[0].clone() };
    fleet.classes.push(class);
    let domains = vec!["canary.example".to_owned()];
    let canary = Service { name: name.clone(), domains, classes: vec![CANARY_EU], ..fleet.services[0].clone() };
    fleet.services.push(canary);
    let own = WeightedBackend { service: fleet.services[0].name.clone(), weight: own_weight };
    let other = WeightedBackend { service: name, weight: canary_weight };
    fleet.services[0].routes[1].options.weighted_backends = vec![own, other];
    let mut plan = fixture::plan(&fleet);
    plan.splits.push(fixture::routed(CANARY_EU, EDGE_DE, &[(AWS_DE, 10_000)], Vec::new()));
    (fleet, plan)
}

fn weights(fleet: &Fleet, plan: &Plan) -> Vec<String> {
    let Some(ClusterSpecifier::WeightedClusters(weighted)) = forwarding(last_route(fleet, plan)).cluster_specifier
    else {
        panic!("the route has no weights")
    };
    weighted.clusters.iter().map(|cluster| format!("{} {}", cluster.name, cluster.weight.unwrap().value)).collect()
}

#[test]
fn retries_search_long_only_among_several_hosts_of_a_region() {
    let picks = |fleet: &Fleet, plan: &Plan| {
        forwarding(last_route(fleet, plan)).retry_policy.unwrap().host_selection_retry_max_attempts
    };
    let several = fixture::fleet();
    let plan = fixture::plan(&several);
    assert_eq!(picks(&several, &plan), 1458);

    let mut sticky = several.clone();
    sticky.services[0].upstream.affinity = Some(Affinity { name: "x-session".to_owned(), cookie_lifetime: None });
    assert_eq!(picks(&sticky, &plan), 64);

    let mut gateways = several.clone();
    gateways.endpoints.dedup_by_key(|endpoint| endpoint.region);
    assert_eq!(picks(&gateways, &plan), 64);
    gateways.endpoints[0].host = "gateway.example".to_owned();
    assert!(FleetIndex::of(&gateways).may_have_several_hosts_in_a_region(ServiceIx(0)));

    // The route's own service has no endpoints here, and the other backend has them all.
    let (mut shared, plan) = with_canary(9, 1);
    shared.endpoints.iter_mut().for_each(|endpoint| endpoint.service = ServiceIx(1));
    assert_eq!(picks(&shared, &plan), 1458);
}

#[test]
fn down_backend_loses_its_share_unless_all_are_down() {
    let (fleet, mut plan) = with_canary(8, 2);
    plan.down_backends = vec![CANARY_EU];
    assert_eq!(weights(&fleet, &plan), ["payroll/eu 8"]);
    plan.down_backends = (0..fleet.classes.len()).map(Into::into).collect();
    assert_eq!(weights(&fleet, &plan), ["payroll/eu 8", "canary/eu 2"]);
}

#[test]
fn backend_gets_no_share_if_it_has_no_weight_no_location_or_a_wider_class() {
    let (fleet, plan) = with_canary(9, 1);
    assert_eq!(weights(&fleet, &plan), ["payroll/eu 9", "canary/eu 1"]);

    let mut without_location = plan.clone();
    without_location.splits.pop();
    assert_eq!(weights(&fleet, &without_location), ["payroll/eu 9"]);

    for permitted in [Permitted::Anywhere, Permitted::Only([country("NL")].into())] {
        let mut changed = fleet.clone();
        changed.classes[CANARY_EU.at()].permitted = permitted;
        assert_eq!(weights(&changed, &plan), ["payroll/eu 9"]);
    }

    let (fleet, plan) = with_canary(0, 1);
    assert_eq!(weights(&fleet, &plan), ["canary/eu 1"]);
}

#[test]
fn backend_without_weight_does_not_replace_an_unavailable_one() {
    let (fleet, mut plan) = with_canary(0, 1);
    plan.splits.pop();
    assert_eq!(last_route(&fleet, &plan).name, "payroll/eu#1!no-place");
}

#[test]
fn default_idle_timeout_never_ends_a_request_before_its_timeout() {
    for (timeout, configured, seconds) in
        [(2_000, None, None), (600_000, None, Some(601)), (0, None, Some(0)), (0, Some(30_000), Some(30))]
    {
        let mut fleet = fixture::fleet();
        fleet.services[0].routes[1].timeout = Millis(timeout);
        fleet.services[0].routes[1].options.idle_timeout = configured.map(Millis);
        let action = forwarding(last_route(&fleet, &fixture::plan(&fleet)));
        assert_eq!(action.idle_timeout.map(|time| time.seconds), seconds, "{timeout}");
        assert_eq!(action.flush_timeout.is_some(), configured.is_some(), "{timeout}");
    }
}

#[test]
fn host_with_several_filter_settings_always_has_the_same_bytes() {
    let mut fleet = fixture::fleet();
    fleet.services[0].jwt = Some(JwtProvider::default());
    fleet.services[0].routes[1].options.cors = Some(Cors { allow_origins: vec!["*".to_owned()], ..Cors::default() });
    let routes = || translate_group(&fleet, &fixture::plan(&fleet), EDGE_DE).routes.swap_remove(0).1;
    let first = routes();
    assert_eq!(first.virtual_hosts[0].typed_per_filter_config.len(), 2);
    for _ in 0..20 {
        assert_eq!(routes().encode_to_vec(), first.encode_to_vec());
    }
}
