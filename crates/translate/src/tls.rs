//! TLS contexts for listeners and clusters, and their SDS secrets.
//!
//! A secret holds only paths, which Envoy reads and watches on its own host. Its name repeats them, so `edge-proxy` needs
//! no SDS subscription.
//!
//! Envoy rejects a secret whose files are unusable, but still swaps in the listener or cluster that needs it. Each of
//! those therefore has a second context that no connection matches and that names the files directly. Envoy then
//! rejects the listener or cluster itself, and keeps the previous one.
//!
//! Listeners offer HTTP/2 and HTTP/1.1 by ALPN, and `redirectPort` answers plain HTTP with a 308.
//!
//! Envoy notices a link that `mv -T` swaps inside a certificate's directory. If a link to the directory itself is
//! swapped, something must be moved into the directory to which it pointed when Envoy first read it, so that directory
//! must stay. For certbot, the hook is
//! `--deploy-hook 'cd "$RENEWED_LINEAGE" && touch .reload.new && mv .reload.new .reload'`.

use crate::values::{ads, any, string_matcher};
use envoy_types::pb::envoy::config::core::v3::{
    DataSource, TransportSocket, data_source, transport_socket::ConfigType,
};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::{
    CertificateProviderPluginInstance, CertificateValidationContext, CommonTlsContext, DownstreamTlsContext,
    SdsSecretConfig, Secret, SubjectAltNameMatcher, TlsCertificate, TlsParameters, UpstreamTlsContext,
    common_tls_context::{CombinedCertificateValidationContext, ValidationContextType},
    downstream_tls_context::SessionTicketKeysType,
    secret,
    subject_alt_name_matcher::SanType,
    tls_parameters::TlsProtocol,
};
use envoy_types::pb::envoy::r#type::matcher::v3::{StringMatcher, string_matcher::MatchPattern};
use envoy_types::pb::google::protobuf::BoolValue;
use prost::{Message, Name};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tidegate_domain::{KeyPairFiles, ListenerTls, VerifiedTls};
use tidegate_proto::secrets;
use tidegate_xds::message;

/// The certificate provider that a gRPC client's bootstrap defines.
pub(crate) const GRPC_PROVIDER: &str = "default";

/// The names of the secrets that some resources use.
pub(crate) type SecretNames = BTreeSet<String>;

/// TLS from clients. If `callers` is not empty, a client's certificate must have one of these names.
pub(crate) fn downstream(
    tls: &ListenerTls,
    callers: &[String],
    alpn: &[&str],
    used: &mut SecretNames,
) -> TransportSocket {
    let is_mutual = tls.client_ca_file.is_some();
    socket(&message!(DownstreamTlsContext {
        common_tls_context: Some(common(&tls.certificates, tls.client_ca_file.as_deref(), callers, alpn, used)),
        require_client_certificate: is_mutual
            .then_some(message!(BoolValue { value: !tls.client_certificate_optional })),
        // A resumed session skips the check of the client's certificate, and so would outlive that certificate or its
        // CA. With mutual TLS, resumption is therefore off.
        session_ticket_keys_type: is_mutual.then_some(SessionTicketKeysType::DisableStatelessSessionResumption(true)),
        disable_stateful_session_resumption: is_mutual
    }))
}

pub(crate) fn upstream(tls: &VerifiedTls, alpn: &[&str], used: &mut SecretNames) -> TransportSocket {
    let common = common(tls.client_certificate.as_slice(), Some(&tls.ca_file), &names_or_none(tls), alpn, used);
    socket(&message!(UpstreamTlsContext {
        common_tls_context: Some(common),
        sni: tls.sni.clone().unwrap_or_default(),
        auto_host_sni: tls.sni.is_none()
    }))
}

/// TLS to backends for gRPC clients. They have no SDS, so this names the certificate provider in their own bootstrap,
/// which has the files.
#[allow(deprecated, reason = "gRPC supports only the untyped name matchers")]
pub(crate) fn upstream_for_grpc(tls: &VerifiedTls) -> TransportSocket {
    let provider = message!(CertificateProviderPluginInstance { instance_name: GRPC_PROVIDER.to_owned() });
    let validation = message!(CertificateValidationContext {
        ca_certificate_provider_instance: Some(provider.clone()),
        match_subject_alt_names: names_or_none(tls).iter().map(|name| name_pattern(name)).collect()
    });
    let common = message!(CommonTlsContext {
        tls_certificate_provider_instance: tls.client_certificate.as_ref().map(|_| provider),
        validation_context_type: Some(ValidationContextType::ValidationContext(validation))
    });
    socket(&message!(UpstreamTlsContext { common_tls_context: Some(common), sni: tls.sni.clone().unwrap_or_default() }))
}

/// An empty list of matchers would accept every name, so it becomes one that nobody can have.
fn names_or_none(tls: &VerifiedTls) -> Vec<String> {
    if tls.names.is_empty() { vec!["invalid".to_owned()] } else { tls.names.clone() }
}

fn common(
    own: &[KeyPairFiles],
    ca_file: Option<&str>,
    peers: &[String],
    alpn: &[&str],
    used: &mut SecretNames,
) -> CommonTlsContext {
    let mut secret = |name: String| {
        used.insert(name.clone());
        message!(SdsSecretConfig { name, sds_config: ads() })
    };
    let certificates =
        own.iter().map(|pair| secret(secrets::key_pair(&pair.certificate_file, &pair.key_file))).collect();
    let names = message!(CertificateValidationContext {
        match_typed_subject_alt_names: peers.iter().map(|name| name_matcher(name)).collect()
    });
    let validation = ca_file.map(|path| {
        message!(CombinedCertificateValidationContext {
            default_validation_context: Some(names),
            validation_context_sds_secret_config: Some(secret(secrets::ca(path)))
        })
    });
    message!(CommonTlsContext {
        tls_params: Some(parameters()),
        tls_certificate_sds_secret_configs: certificates,
        validation_context_type: validation.map(ValidationContextType::CombinedValidationContext),
        alpn_protocols: alpn.iter().map(ToString::to_string).collect()
    })
}

/// The key exchanges that Tidegate's own programs support, the post-quantum one first. Every supported version of Envoy
/// knows them all. In TLS 1.2, this list also limits the curve of the peer's certificate.
pub(crate) const CURVES: [&str; 4] = ["X25519MLKEM768", "X25519", "P-256", "P-384"];
/// The signature algorithms that Tidegate's own programs support.
pub(crate) const SIGNATURE_ALGORITHMS: [&str; 9] = [
    "ecdsa_secp256r1_sha256",
    "ecdsa_secp384r1_sha384",
    "ed25519",
    "rsa_pss_rsae_sha256",
    "rsa_pss_rsae_sha384",
    "rsa_pss_rsae_sha512",
    "rsa_pkcs1_sha256",
    "rsa_pkcs1_sha384",
    "rsa_pkcs1_sha512",
];

/// The TLS versions and algorithms that `edge-proxy` supports, so that both proxies accept the same peers. By default,
/// Envoy lacks TLS 1.3 towards backends, P-384 key exchange, and Ed25519. A client whose key type is not offered sends
/// no certificate, and so would lose its class.
fn parameters() -> TlsParameters {
    message!(TlsParameters {
        tls_maximum_protocol_version: TlsProtocol::TlSv13 as i32,
        ecdh_curves: CURVES.map(str::to_owned).into(),
        signature_algorithms: SIGNATURE_ALGORITHMS.map(str::to_owned).into()
    })
}

fn name_matcher(name: &str) -> SubjectAltNameMatcher {
    let kind = match name.parse::<IpAddr>() {
        Ok(_) => SanType::IpAddress,
        Err(_) if name.contains("://") => SanType::Uri,
        Err(_) => SanType::Dns,
    };
    message!(SubjectAltNameMatcher { san_type: kind as i32, matcher: Some(name_pattern(name)) })
}

fn name_pattern(name: &str) -> StringMatcher {
    let pattern = if let Some(prefix) = name.strip_suffix('*') {
        MatchPattern::Prefix(prefix.to_owned())
    } else if let Ok(ip) = name.parse::<IpAddr>() {
        // An address has several spellings, and this is the canonical one.
        MatchPattern::Exact(ip.to_string())
    } else {
        MatchPattern::Exact(name.to_owned())
    };
    string_matcher(pattern, false)
}

fn socket(context: &impl Name) -> TransportSocket {
    message!(TransportSocket {
        name: "envoy.transport_sockets.tls".to_owned(),
        config_type: Some(ConfigType::TypedConfig(any(context))),
    })
}

/// The SDS secret with this name, which spells out the paths of a key pair or of a CA bundle.
///
/// It has no `watched_directory`, so Envoy reloads when a file is moved into the directory of either path. That field
/// names only one directory. Its `watch_modify` makes Envoy load a chain that is still being written, and serve the
/// certificate without its intermediates if the rest never comes.
pub(crate) fn secret(name: &str) -> Secret {
    let authorities =
        || secret::Type::ValidationContext(message!(CertificateValidationContext { trusted_ca: ca(name) }));
    message!(Secret {
        name: name.to_owned(),
        r#type: Some(key_pair(name).map_or_else(authorities, secret::Type::TlsCertificate)),
    })
}

fn key_pair(name: &str) -> Option<TlsCertificate> {
    let (certificate, key) = secrets::key_pair_paths(name)?;
    Some(message!(TlsCertificate { certificate_chain: Some(file(certificate)), private_key: Some(file(key)) }))
}

fn ca(name: &str) -> Option<DataSource> {
    secrets::ca_path(name).map(file)
}

fn file(path: &str) -> DataSource {
    message!(DataSource { specifier: Some(data_source::Specifier::Filename(path.to_owned())) })
}

/// A copy that names its files directly. Envoy reads them once, when it loads the resource.
pub(crate) fn without_sds(original: &TransportSocket) -> TransportSocket {
    let Some(ConfigType::TypedConfig(config)) = &original.config_type else { return original.clone() };
    // This module encoded the context, so decoding cannot fail.
    if config.type_url == UpstreamTlsContext::type_url() {
        let mut context = UpstreamTlsContext::decode(config.value.as_slice()).unwrap_or_default();
        context.common_tls_context.iter_mut().for_each(inline_secrets);
        return socket(&context);
    }
    let mut context = DownstreamTlsContext::decode(config.value.as_slice()).unwrap_or_default();
    context.common_tls_context.iter_mut().for_each(inline_secrets);
    socket(&context)
}

fn inline_secrets(context: &mut CommonTlsContext) {
    let secrets = std::mem::take(&mut context.tls_certificate_sds_secret_configs);
    context.tls_certificates.extend(secrets.iter().filter_map(|secret| key_pair(&secret.name)));
    if let Some(ValidationContextType::CombinedValidationContext(combined)) = context.validation_context_type.clone() {
        let trusted_ca = combined.validation_context_sds_secret_config.and_then(|secret| ca(&secret.name));
        let validation = message!(CertificateValidationContext {
            trusted_ca,
            ..combined.default_validation_context.unwrap_or_default()
        });
        context.validation_context_type = Some(ValidationContextType::ValidationContext(validation));
    }
}
