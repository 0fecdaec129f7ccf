//! Writes the optional settings of proxies as key/value texts: listeners, routes, connections to endpoints, tokens and
//! sidecars. A setting without a value gives no key. The revision hashes these texts, so they must not change.
//!
//! `keys.under(prefix)` puts all later keys under `prefix`, across statements, until the next call replaces it.

use super::{Object, PresentKeys, listed};
use tidegate_domain::{
    AddressLists, Affinity, CheckOptions, ClientLimits, Cors, EnvoyFilter, Fleet, Header, HeaderEdits, JwtProvider,
    KeyPairFiles, ListenerSettings, ListenerTls, QueryParam, RateLimit, Redirect, RemoteKeys, RouteOptions, Sidecar,
    SidecarInbound, SidecarOutbound, TokenLocations, TrustedHops, UpstreamProtocol, UpstreamSettings, UpstreamTls,
    UrlChange, WeightedBackend,
};

impl PresentKeys {
    fn headers(&mut self, key: &str, headers: &[Header]) -> &mut Self {
        self.numbered(key, headers.iter().map(|Header { name, value }| format!("{name}: {value}")))
    }
    fn edits(&mut self, key: &str, HeaderEdits { remove, set, add }: &HeaderEdits) -> &mut Self {
        self.list(&format!("{key}.remove"), remove)
            .headers(&format!("{key}.set"), set)
            .headers(&format!("{key}.add"), add)
    }
    fn url(&mut self, UrlChange { hostname, prefix, path }: &UrlChange) -> &mut Self {
        self.value("hostname", hostname.as_ref()).value("path.replacePrefixMatch", prefix.as_ref());
        self.value("path.replaceFullPath", path.as_ref())
    }
    fn filters(&mut self, filters: &[EnvoyFilter]) -> &mut Self {
        let text = |EnvoyFilter { name, type_url, config }: &EnvoyFilter| format!("{name} ({type_url}) {config}");
        self.numbered("filters", filters.iter().map(text))
    }
}

fn key_pair(KeyPairFiles { certificate_file, key_file }: &KeyPairFiles) -> String {
    format!("{certificate_file} | {key_file}")
}

pub(super) fn jwt(provider: &JwtProvider, keys: &mut PresentKeys) {
    let JwtProvider { issuer, audiences, jwks, cookie, remote_keys, from } = provider;
    keys.value("issuer", Some(issuer)).value("cookie", cookie.as_ref());
    keys.value("jwks", remote_keys.is_none().then_some(jwks));
    keys.numbered("audiences", audiences.iter().cloned());
    if let Some(RemoteKeys { jwks_uri, ca_file, refresh_interval }) = remote_keys {
        keys.value("jwksUri", jwks_uri.as_ref()).flag("discovery", jwks_uri.is_none());
        keys.value("caFile", ca_file.as_ref()).time("refreshInterval", Some(*refresh_interval));
    }
    let TokenLocations { cookie, query_param, allowed_origins } = from;
    keys.value("from.cookie", cookie.as_ref()).value("from.queryParam", query_param.as_ref());
    keys.list("allowedOrigins", allowed_origins);
}

pub(super) fn rate(key: &str, limit: Option<RateLimit>, keys: &mut PresentKeys) {
    if let Some(RateLimit { per_second, burst }) = limit {
        keys.value(&format!("{key}.perSecond"), Some(per_second));
        keys.value(&format!("{key}.burst"), Some(burst));
    }
}

pub(super) fn listener(settings: &ListenerSettings, keys: &mut PresentKeys) {
    let ListenerSettings {
        tcp,
        tls,
        trusted_hops,
        clients_set_class,
        keeps_paths,
        proxy_protocol_from,
        access_log,
        max_header_kib,
        headers_timeout,
        idle_timeout,
        health_port,
        client_limits,
        addresses,
    } = settings;
    if let Some(ClientLimits { requests, connections, ipv6_prefix }) = client_limits {
        rate("clientLimits.requests", *requests, keys);
        keys.value("clientLimits.connections", *connections).value("clientLimits.ipv6Prefix", Some(ipv6_prefix));
    }
    if let Some(AddressLists { allow, deny }) = addresses {
        keys.list("addresses.allow", allow).list("addresses.deny", deny);
    }
    keys.value("healthPort", *health_port);
    keys.value("protocol", tcp.then_some("TCP")).value("accessLog", access_log.as_ref());
    keys.value(
        "trustedHops",
        trusted_hops.as_ref().map(|TrustedHops { ranges, .. }| format!("[{}]", listed(ranges.iter()))),
    );
    keys.value("chainedHops", trusted_hops.as_ref().and_then(|hops| hops.is_chained.then_some("true")));
    keys.flag("clientsSetClass", *clients_set_class).value("normalizePath", keeps_paths.then_some(false));
    keys.list("proxyProtocol.from", proxy_protocol_from)
        .value("maxHeaderSize", max_header_kib.map(|kib| format!("{kib} KB")));
    keys.time("headersTimeout", *headers_timeout).time("idleTimeout", *idle_timeout);
    if let Some(ListenerTls { certificates, client_ca_file, client_certificate_optional, redirect_port }) = tls {
        keys.numbered("tls.certificates", certificates.iter().map(key_pair)).value("tls.redirectPort", *redirect_port);
        keys.value("tls.clientValidation.caFile", client_ca_file.as_ref());
        keys.flag("tls.clientValidation.optional", *client_certificate_optional);
    }
}

pub(super) fn health_check(options: &CheckOptions, keys: &mut PresentKeys) {
    let CheckOptions { port, headers, expected_statuses } = options;
    keys.value("port", *port).headers("httpHeaders", headers).list("expectedStatuses", expected_statuses);
}

pub(super) fn upstream(settings: &UpstreamSettings, keys: &mut PresentKeys) {
    let UpstreamSettings {
        protocol,
        idle_timeout,
        tls,
        affinity,
        connect_timeout,
        max_requests,
        max_streams,
        eject_after,
        ejects_for_any_5xx,
        ejection_time,
    } = settings;
    let protocol = protocol.map(|protocol| match protocol {
        UpstreamProtocol::Http1 => "http1",
        UpstreamProtocol::Http2 => "http2",
    });
    keys.value("protocol", protocol).time("idleTimeout", *idle_timeout).time("connectTimeout", *connect_timeout);
    keys.value("circuitBreaker.maxRequests", *max_requests).value("circuitBreaker.maxStreams", *max_streams);
    keys.value("ejection.consecutiveFailures", *eject_after).time("ejection.duration", *ejection_time);
    keys.flag("ejection.any5xx", *ejects_for_any_5xx);
    if let Some(Affinity { name, cookie_lifetime }) = affinity {
        keys.value(
            if cookie_lifetime.is_some() { "sessionAffinity.cookie" } else { "sessionAffinity.header" },
            Some(name),
        );
        keys.time("sessionAffinity.absoluteTimeout", *cookie_lifetime);
    }
    if let Some(UpstreamTls { disabled, ca_file, hostname, subject_alt_names, client_certificate }) = tls {
        keys.under("upstream.tls").value("enabled", Some(!disabled)).value("caFile", ca_file.as_ref());
        keys.value("hostname", hostname.as_ref()).list("subjectAltNames", subject_alt_names);
        keys.value("clientCertificate", client_certificate.as_ref().map(key_pair));
    }
}

pub(super) fn route(options: &RouteOptions, key: &str, keys: &mut PresentKeys) {
    let RouteOptions {
        exact,
        methods,
        headers,
        request_headers,
        response_headers,
        rewrite,
        redirect,
        max_body_bytes,
        retry_statuses,
        retry_buffer_bytes,
        backend,
        weighted_backends,
        query_params,
        idle_timeout,
        response_headers_timeout: _, // see `canon::service`
        cors: policy,
    } = options;
    keys.under(key).value("path", exact.then_some("exact")).list("methods", methods).headers("headers", headers);
    keys.edits("requestHeaderModifier", request_headers).edits("responseHeaderModifier", response_headers);
    keys.value("maxBodySize", max_body_bytes.map(|bytes| format!("{bytes} B"))).value("backendRef", backend.as_ref());
    keys.value("retryStatuses", retry_statuses.as_ref().map(|statuses| format!("[{}]", listed(statuses.codes.iter()))));
    keys.value("retryBufferSize", retry_buffer_bytes.map(|bytes| format!("{bytes} B")));
    let weighted = |WeightedBackend { service, weight }: &WeightedBackend| format!("{service} (weight {weight})");
    keys.numbered("backendRefs", weighted_backends.iter().map(weighted));
    keys.numbered("queryParams", query_params.iter().map(|QueryParam { name, value }| format!("{name}={value}")));
    keys.time("idleTimeout", *idle_timeout);
    if let Some(policy) = policy {
        cors(policy, keys.under(&format!("{key}.cors")));
    }
    if let Some(url) = rewrite {
        keys.under(&format!("{key}.urlRewrite")).url(url);
    }
    if let Some(Redirect { scheme, port, url, status }) = redirect {
        keys.under(&format!("{key}.requestRedirect")).url(url).value("scheme", scheme.as_ref()).value("port", *port);
        keys.value("statusCode", Some(status));
    }
}

fn cors(policy: &Cors, keys: &mut PresentKeys) {
    let Cors { allow_origins, allow_methods, allow_headers, expose_headers, allow_credentials, max_age_seconds } =
        policy;
    keys.list("allowOrigins", allow_origins).list("allowMethods", allow_methods);
    keys.list("allowHeaders", allow_headers).list("exposeHeaders", expose_headers);
    keys.flag("allowCredentials", *allow_credentials).value("maxAge", Some(max_age_seconds));
}

pub(super) fn sidecar(Sidecar { name, identity, outbound, inbound, access_log }: &Sidecar, fleet: &Fleet) -> Object {
    let mut keys = PresentKeys::default();
    keys.value("identity", identity.as_ref().map(key_pair)).value("accessLog", access_log.as_ref());
    for (i, SidecarOutbound { service, port, class, filters }) in outbound.iter().enumerate() {
        keys.under(&format!("outbound[{i}]")).value("service", Some(&fleet.services[service.at()].name));
        keys.value("port", Some(port))
            .value("class", class.map(|class| &fleet.classes[class.at()].name))
            .filters(filters);
    }
    if let Some(SidecarInbound { service, address, port, application_port, ca_file, allowed_identities, filters }) =
        inbound
    {
        keys.under("inbound")
            .value("service", Some(&fleet.services[service.at()].name))
            .value("address", Some(address));
        keys.value("port", Some(port)).value("applicationPort", Some(application_port)).value("caFile", Some(ca_file));
        keys.list("allowedIdentities", allowed_identities).filters(filters);
    }
    Object::text(format!("Sidecar {name}"), keys.keys)
}
