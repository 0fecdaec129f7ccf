//! Parses the TLS contexts of listeners and clusters. The names of their secrets hold the paths of local files.

use super::{InvalidResourceError, decode, only_fields, refused};
use envoy_types::pb::envoy::config::core::v3::{TransportSocket, transport_socket::ConfigType};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::{
    CommonTlsContext, DownstreamTlsContext, SubjectAltNameMatcher, UpstreamTlsContext,
    common_tls_context::ValidationContextType,
};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use prost::Name;
use tidegate_identity::traffic::{BackendSettings, BackendTls, KeyPairPaths, ListenerSettings, ListenerTls};
use tidegate_proto::secrets;

/// What both kinds of context have.
struct Common {
    certificates: Vec<KeyPairPaths>,
    ca_file: Option<String>,
    names: Vec<String>,
    alpn: Vec<String>,
}

pub(super) fn downstream(socket: &TransportSocket) -> Result<ListenerTls, InvalidResourceError> {
    let context: DownstreamTlsContext = context(socket)?;
    // The last two fields stop Envoy from resuming a session that had a client certificate. They are allowed but not
    // read, because the edge never resumes one.
    only_fields!(&context; common_tls_context, require_client_certificate, session_ticket_keys_type,
        disable_stateful_session_resumption)?;
    let Common { certificates, ca_file: client_ca_file, names, alpn } = common(context.common_tls_context)?;
    if certificates.is_empty() || !names.is_empty() {
        return refused("TLS from clients needs a certificate, and cannot restrict their names");
    }
    let client_certificate_required = context.require_client_certificate.is_some_and(|required| required.value);
    let settings = ListenerSettings { certificates, client_ca_file, client_certificate_required, alpn };
    ListenerTls::new(settings).or_else(|error| refused(error.to_string()))
}

pub(super) fn upstream(socket: &TransportSocket) -> Result<BackendTls, InvalidResourceError> {
    let context: UpstreamTlsContext = context(socket)?;
    only_fields!(&context; common_tls_context, sni, auto_host_sni)?;
    let Common { mut certificates, ca_file, names, alpn } = common(context.common_tls_context)?;
    let ca_file = match ca_file {
        Some(ca_file) if !names.is_empty() => ca_file,
        Some(_) | None => return refused("TLS to endpoints needs a CA and a name to verify"),
    };
    let sni = Some(context.sni).filter(|sni| !sni.is_empty());
    let settings = BackendSettings { ca_file, sni, names, client_certificate: certificates.pop(), alpn };
    BackendTls::new(settings).or_else(|error| refused(error.to_string()))
}

fn context<M: Name + Default>(socket: &TransportSocket) -> Result<M, InvalidResourceError> {
    match &socket.config_type {
        Some(ConfigType::TypedConfig(config)) if config.type_url == M::type_url() => {
            decode("transport socket", &socket.name, &config.value)
        }
        _ => refused(format!("the transport socket `{}` is not supported", socket.name)),
    }
}

fn common(context: Option<CommonTlsContext>) -> Result<Common, InvalidResourceError> {
    let context = context.unwrap_or_default();
    // The edge always offers TLS 1.2 and 1.3, which is what `tls_params` makes Envoy do.
    only_fields!(&context; tls_certificate_sds_secret_configs, validation_context_type, alpn_protocols, tls_params)?;
    let unknown = |name: &str| InvalidResourceError(format!("the secret `{name}` does not name local files"));
    let key_pair = |name: &str| {
        let (certificate, key) = secrets::key_pair_paths(name).ok_or_else(|| unknown(name))?;
        Ok(KeyPairPaths { certificate: certificate.to_owned(), key: key.to_owned() })
    };
    let certificates = context
        .tls_certificate_sds_secret_configs
        .iter()
        .map(|secret| key_pair(&secret.name))
        .collect::<Result<_, _>>()?;
    let (ca_file, names) = match context.validation_context_type {
        None => (None, Vec::new()),
        Some(ValidationContextType::CombinedValidationContext(combined)) => {
            let rules = combined.default_validation_context.unwrap_or_default();
            let secret = combined.validation_context_sds_secret_config;
            only_fields!(&rules; match_typed_subject_alt_names)?;
            let secret = secret.unwrap_or_default().name;
            let path = secrets::ca_path(&secret).ok_or_else(|| unknown(&secret))?;
            (
                Some(path.to_owned()),
                rules.match_typed_subject_alt_names.into_iter().map(name).collect::<Result<_, _>>()?,
            )
        }
        Some(_) => return refused("only a combined TLS validation context is supported"),
    };
    Ok(Common { certificates, ca_file, names, alpn: context.alpn_protocols })
}

fn name(matcher: SubjectAltNameMatcher) -> Result<String, InvalidResourceError> {
    match matcher.matcher.and_then(|matcher| matcher.match_pattern) {
        Some(MatchPattern::Exact(name)) => Ok(name),
        Some(MatchPattern::Prefix(start)) if start.contains("://") => Ok(format!("{start}*")),
        _ => refused("only exact certificate names and URI prefixes are supported"),
    }
}
