//! The configuration of the filters that find and verify tokens.
//!
//! Envoy has chosen a route before a token's claims are known, so these filters make it route the request again.
//!
//! Both proxies follow these rules:
//!
//! - Backends get each token where the client put it.
//! - A token is accepted for 60 s after its expiry.
//! - An `Authorization` header other than one `Bearer` token gets 451 or 401.
//! - A request gets 401 if it has the cookie or parameter twice, or under a spelling that only a backend might read as
//!   its name, such as `Session` or `access_token[]`.
//! - Access logs have no query and no cookies.
//! - A proxy's redirect drops the whole query of a request that has the parameter. On a `redirectPort`, such a request
//!   gets 451 unless it is a GET or HEAD, because the client would send its body again without the token.

use envoy_types::pb::envoy::config::core::v3::TypedExtensionConfig;
use envoy_types::pb::google::protobuf::Any;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidegate_domain::{JwtProvider, RemoteKeys, Service};
use tidegate_jwks::KeySet;
use tidegate_proto::extensions::{CLIENT_NAMES, EARLY_MUTATION_TYPE, JWT_TYPE};
use tidegate_proto::tokens::{FILTERS_HEADER, Location, NAMES_FILTER, VERIFYING_FILTER};
use tidegate_xds::message;
use tidegate_xds::typed_struct;

/// Replaces keys that have not been fetched yet, so that every token gets 401. Envoy rejects an empty set, and
/// without a provider it would ignore tokens. This is the P-256 point whose x is 5, so nobody knows its private key.
const NO_KEYS: &str = concat!(
    r#"{"keys":[{"crv":"P-256","kty":"EC","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAU","#,
    r#""y":"RZJDuapYGAb-kTvOmYF63hHKUDxk2aPFM0FcCDJI-8w"}]}"#
);

/// The key sets that servers have fetched.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenKeys {
    by_issuer: BTreeMap<String, BTreeMap<RemoteKeys, String>>,
}

impl TokenKeys {
    /// `key_set` is the text from [`KeySet::to_json`].
    pub fn insert(&mut self, issuer: &str, source: &RemoteKeys, key_set: String) {
        self.by_issuer.entry(issuer.to_owned()).or_default().insert(source.clone(), key_set);
    }

    #[must_use]
    pub fn get(&self, issuer: &str, source: &RemoteKeys) -> Option<&str> {
        self.by_issuer.get(issuer)?.get(source).map(String::as_str)
    }
}

/// The `JwtAuthentication` for `services`, or `None` if none of them verifies tokens.
///
/// Each location has its own provider, because a provider stores the claims of only one token.
pub(crate) fn config(services: &[&Service], keys: &TokenKeys) -> Option<Any> {
    let mut config = json!({});
    for service in services {
        let Some(jwt) = &service.jwt else { continue };
        let key_set = with_ed25519_algorithm(key_set(jwt, keys));
        let mut requirements = Vec::new();
        for location in locations(jwt) {
            let name = location.provider(service.name.as_str());
            config["providers"][&name] = provider(jwt, &key_set, location);
            let valid_or_missing = json!([{ "provider_name": name }, { "allow_missing": {} }]);
            requirements.push(json!({ "requires_any": { "requirements": valid_or_missing } }));
        }
        config["requirement_map"][service.name.as_str()] = match &requirements[..] {
            [only] => only.clone(),
            all => json!({ "requires_all": { "requirements": all } }),
        };
    }
    let has_provider = config.get("providers").is_some();
    has_provider.then(|| typed_struct::encode(JWT_TYPE, &config))
}

/// The locations in which proxies look for the tokens of `jwt`.
pub(crate) fn locations(jwt: &JwtProvider) -> Vec<Location> {
    let mut all = vec![Location::Header];
    if jwt.from.cookie.is_some() {
        all.push(Location::Cookie);
    }
    if jwt.from.query_param.is_some() {
        all.push(Location::Query);
    }
    all
}

fn key_set(jwt: &JwtProvider, keys: &TokenKeys) -> String {
    if let Some(source) = &jwt.remote_keys {
        return keys.get(&jwt.issuer, source).unwrap_or(NO_KEYS).to_owned();
    }
    match KeySet::parse(&jwt.jwks) {
        // Envoy could use some of the skipped keys, and would then accept tokens that `edge-proxy` refuses.
        Ok(set) if !set.skipped().is_empty() => set.to_json(),
        // Only an earlier release can have stored a set that does not parse. Envoy keeps using it as before.
        Ok(_) | Err(_) => jwt.jwks.clone(),
    }
}

/// Gives each Ed25519 key its `alg`. Envoy tries a key without one on tokens of every algorithm, and a signature of
/// another length then refuses the token before the remaining keys are tried.
fn with_ed25519_algorithm(key_set: String) -> String {
    let Ok(mut document) = serde_json::from_str::<Value>(&key_set) else { return key_set };
    let Some(keys) = document.get_mut("keys").and_then(Value::as_array_mut) else { return key_set };
    let mut is_changed = false;
    for key in keys.iter_mut().filter(|key| key["crv"] == "Ed25519" && key["alg"].is_null()) {
        key["alg"] = "EdDSA".into();
        is_changed = true;
    }
    if !is_changed {
        return key_set;
    }
    document.sort_all_objects();
    document.to_string()
}

fn provider(jwt: &JwtProvider, key_set: &str, location: Location) -> Value {
    let mut provider = json!({
        "issuer": jwt.issuer,
        "audiences": jwt.audiences,
        "local_jwks": { "inline_string": key_set },
        "forward": true,
        "payload_in_metadata": location.claims_key(),
        "clear_route_cache": true,
    });
    let bearer = |prefix: &str| json!({ "name": "authorization", "value_prefix": prefix });
    match location {
        Location::Header => provider["from_headers"] = json!([bearer("Bearer "), bearer("bearer ")]),
        Location::Cookie => provider["from_cookies"] = json!([jwt.from.cookie]),
        Location::Query => provider["from_params"] = json!([jwt.from.query_param]),
    }
    provider
}

/// The Lua script that fills [`tidegate_proto::tokens::NAMES`], if one of `services` needs it.
pub(crate) fn names_script(services: &[&Service]) -> Option<&'static str> {
    let mut providers = services.iter().filter_map(|service| service.jwt.as_ref());
    providers.any(|jwt| locations(jwt).len() > 1).then_some(include_str!("token_names.lua"))
}

/// Sets [`FILTERS_HEADER`] on a listener that serves `services`.
///
/// New routes also apply to the connections of a listener's previous version, which may lack a filter. There nothing
/// would route a request again, so the header keeps it from a provisional route. A listener without these
/// filters sets it too, or a client could send its own.
pub(crate) fn filters_header(services: &[&Service]) -> TypedExtensionConfig {
    let verifies = services.iter().any(|service| service.jwt.is_some());
    let mut filters = vec![if verifies { VERIFYING_FILTER } else { "none" }];
    if names_script(services).is_some() {
        filters.push(NAMES_FILTER);
    }
    let header = json!({ "key": FILTERS_HEADER, "value": filters.join(",") });
    let append = json!({ "header": header, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD" });
    let config = typed_struct::encode(EARLY_MUTATION_TYPE, &json!({ "mutations": [{ "append": append }] }));
    // Envoy ignores the name, and released versions of `edge-proxy` reject any other.
    message!(TypedExtensionConfig { name: CLIENT_NAMES.to_owned(), typed_config: Some(config) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_without_fetched_keys_gets_a_valid_stand_in() {
        let source = RemoteKeys::default();
        let jwt = JwtProvider { issuer: "a".to_owned(), remote_keys: Some(source.clone()), ..JwtProvider::default() };
        let mut keys = TokenKeys::default();
        keys.insert("b", &source, "of b".to_owned());
        assert_eq!(KeySet::parse(&key_set(&jwt, &keys)).unwrap().to_json(), NO_KEYS);
        keys.insert("a", &source, "of a".to_owned());
        assert_eq!(key_set(&jwt, &keys), "of a");
    }

    #[test]
    fn only_ed25519_keys_get_an_algorithm() {
        let mixed = r#"{"keys":[{"crv":"Ed25519"},{"kty":"RSA"}]}"#;
        let expected = r#"{"keys":[{"alg":"EdDSA","crv":"Ed25519"},{"kty":"RSA"}]}"#;
        assert_eq!(with_ed25519_algorithm(mixed.to_owned()), expected);
        let spaced = format!(" {NO_KEYS}");
        assert_eq!(with_ed25519_algorithm(spaced.clone()), spaced);
    }

    #[test]
    fn skipped_inline_key_is_not_sent() {
        let jwks = NO_KEYS.replace('[', r#"[{"kty":"EC","crv":"P-521"},"#);
        assert_eq!(key_set(&JwtProvider { jwks, ..JwtProvider::default() }, &TokenKeys::default()), NO_KEYS);
    }
}
