//! Parses an ECDS resource. The only one that the edge implements configures the token filter.

use super::{InvalidResourceError, TokenVerifiers, decode, refused, token_verifiers};
use envoy_types::pb::envoy::config::core::v3::TypedExtensionConfig;
use tidegate_proto::extensions;

pub(crate) fn token_extension(name: &str, value: &[u8]) -> Result<TokenVerifiers, InvalidResourceError> {
    let extension: TypedExtensionConfig = decode("extension", name, value)?;
    if name != extensions::JWT || extension.name != name {
        return refused(format!("extension `{name}` is not supported"));
    }
    let Some(config) = &extension.typed_config else {
        return refused(format!("extension `{name}` has no configuration"));
    };
    token_verifiers(config)
}
