//! Tests of the translation that is tried before a fleet is committed.

use super::fixture::{fleet, plan};
use crate::trial::try_within;
use crate::{TranslateError, TrialError, translate, try_translation};
use prost::Message;
use tidegate_domain::Route;

#[test]
fn trial_measures_routes_to_within_a_third_of_their_published_size() {
    let mut fleet = fleet();
    let route = |number| Route { prefix: format!("/{number}/"), ..Route::default() };
    fleet.services[0].routes = (0..50).map(route).collect();
    let groups = translate(&fleet, &plan(&fleet)).unwrap();
    let sizes = groups.iter().flat_map(|group| &group.routes).map(|(_, routes)| routes.encoded_len());
    let published = sizes.max().unwrap();
    assert_eq!(try_within(&fleet, published * 4 / 3), Ok(()));
    assert_eq!(try_within(&fleet, published * 2 / 3), Err(TrialError::RoutesTooLarge { listener: "edge".into() }));
}

#[test]
fn trial_finds_a_listener_that_cannot_be_translated() {
    let mut fleet = fleet();
    assert_eq!(try_translation(&fleet), Ok(()));
    fleet.services[0].listener.address = "edge.example".to_owned();
    assert!(matches!(try_translation(&fleet), Err(TrialError::Translate(TranslateError::ListenerAddress { .. }))));
}
