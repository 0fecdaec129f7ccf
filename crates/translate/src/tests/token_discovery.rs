//! Fetched keys, which reach proxies by ECDS.

use super::fixture::{fleet, plan};
use crate::{Encoder, ResolvedHosts, TokenKeys, bootstrap, translate};
use serde_json::json;
use std::sync::Arc;
use tidegate_domain::{Fleet, JwtProvider, RemoteKeys};
use tidegate_proto::extensions::JWT;
use tidegate_xds::TypeUrl;
use tidegate_xds::server::Resource;

const ISSUER: &str = "https://id.test";

fn remote_fleet() -> Fleet {
    let mut fleet = fleet();
    let remote_keys = Some(RemoteKeys::default());
    fleet.services[0].jwt = Some(JwtProvider { issuer: ISSUER.to_owned(), remote_keys, ..JwtProvider::default() });
    fleet
}

fn key_set(key_id: &str) -> String {
    let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": key_id, "x": x }] }).to_string()
}

fn encode_with(encoder: &mut Encoder, fleet: &Fleet, key_id: &str) -> Vec<Arc<Resource>> {
    let mut keys = TokenKeys::default();
    keys.insert(ISSUER, &RemoteKeys::default(), key_set(key_id));
    encoder.set_token_keys(&keys);
    encoder.encode(fleet, &plan(fleet), &ResolvedHosts::new()).expect("encodes").remove(0).resources
}

#[test]
fn rotation_changes_only_the_extension() {
    let fleet = remote_fleet();
    let mut encoder = Encoder::default();
    let before = encode_with(&mut encoder, &fleet, "old");
    let after = encode_with(&mut encoder, &fleet, "new");
    assert_eq!(encoder.encoded(), 1);
    let changed = after.iter().filter(|resource| !before.contains(resource));
    assert_eq!(changed.map(|resource| resource.type_url()).collect::<Vec<_>>(), [TypeUrl::Ecds]);
    assert_eq!(after, encode_with(&mut Encoder::default(), &fleet, "new"), "the cache changes nothing");
}

#[test]
fn inline_keys_need_no_extension() {
    let mut fleet = fleet();
    let jwt = JwtProvider { issuer: ISSUER.to_owned(), jwks: key_set("inline"), ..JwtProvider::default() };
    fleet.services[0].jwt = Some(jwt);
    let resources = translate(&fleet, &plan(&fleet)).expect("translates").remove(0);
    assert!(resources.extensions.is_empty());
    assert!(bootstrap::extension_references(&resources).is_empty());
}

#[test]
fn files_have_the_extension_inline() {
    let fleet = remote_fleet();
    let resources = translate(&fleet, &plan(&fleet)).expect("translates").remove(0);
    assert_eq!(bootstrap::extension_references(&resources), [JWT]);
    let config = &resources.extensions[0].1.typed_config.as_ref().expect("has a configuration").value;
    let files = bootstrap::files(&resources);
    let (_, listeners) = files.iter().find(|(name, _)| *name == bootstrap::LISTENERS_FILE).expect("has listeners");
    assert!(listeners.windows(config.len()).any(|window| window == config.as_slice()));
}
