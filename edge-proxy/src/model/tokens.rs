//! Parses the configuration of the JWT filter, whether it is part of a listener or a resource of its own.

use super::{InvalidResourceError, refused};
use crate::jwt::{TokenSettings, TokenVerifier};
use envoy_types::pb::google::protobuf::Any;
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_identity::jwks::KeySet;
use tidegate_proto::extensions;
use tidegate_proto::tokens::Location;
use tidegate_xds::typed_struct;

/// By the name with which a virtual host requires it, which is that of its service.
pub(crate) type TokenVerifiers = BTreeMap<String, TokenVerifier>;

const PROVIDER_FIELDS: [&str; 9] = [
    "issuer",
    "audiences",
    "local_jwks",
    "from_headers",
    "from_cookies",
    "from_params",
    "forward",
    "payload_in_metadata",
    "clear_route_cache",
];

pub(crate) fn token_verifiers(config: &Any) -> Result<TokenVerifiers, InvalidResourceError> {
    let config = typed_struct::decode(extensions::JWT_TYPE, config).unwrap_or_default();
    let providers = &config["providers"];
    let (Some(by_name), Some(requirements)) = (providers.as_object(), config["requirement_map"].as_object()) else {
        return refused(format!("HTTP filter `{}` is not supported in this form", extensions::JWT));
    };
    let mut fields = by_name.values().filter_map(Value::as_object).flat_map(|provider| provider.keys());
    if let Some(other) = fields.find(|field| !PROVIDER_FIELDS.contains(&field.as_str())) {
        return refused(format!("the setting `JwtProvider.{other}` is not supported"));
    }
    let mut verifiers = TokenVerifiers::new();
    for service in requirements.keys() {
        verifiers.insert(service.clone(), TokenVerifier::new(settings(service, providers)?));
    }
    Ok(verifiers)
}

/// A service has one provider for each location of its tokens. They differ in nothing else.
fn settings(service: &str, providers: &Value) -> Result<TokenSettings, InvalidResourceError> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let provider = &providers[Location::Header.provider(service)];
    let (Some(issuer), Some(key_set)) = (text(&provider["issuer"]), provider["local_jwks"]["inline_string"].as_str())
    else {
        return refused(format!("the token provider of service `{service}` has no issuer or no keys"));
    };
    let keys = match KeySet::parse(key_set) {
        Ok(set) => set.keys().to_vec(),
        // Earlier releases accepted such sets. Rejecting one would also stop the other services of its listener.
        Err(error) => {
            tracing::warn!(service, %error, "refusing all tokens: `jwt.jwks` is not usable");
            Vec::new()
        }
    };
    Ok(TokenSettings {
        issuer,
        audiences: provider["audiences"].as_array().into_iter().flatten().filter_map(text).collect(),
        keys,
        cookie: text(&providers[Location::Cookie.provider(service)]["from_cookies"][0]),
        query_param: text(&providers[Location::Query.provider(service)]["from_params"][0]),
    })
}
