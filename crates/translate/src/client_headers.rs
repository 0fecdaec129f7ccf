//! Envoy's handling of the headers that describe a client: its certificate, its forwarding headers and its upgrade offers.
//!
//! `X-Forwarded-Client-Cert` has the names of a verified client certificate. A name with `,`, `;`, `=`, `"` or `\` is
//! quoted. A client's own header is removed, and on a listener that verifies certificates also its spellings with `_`.

use crate::filters;
use crate::frontends::Frontend;
use crate::values::{any, cidr_range, string_matcher};
use envoy_types::pb::envoy::config::core::v3::TypedExtensionConfig;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::HttpFilter;
use envoy_types::pb::envoy::extensions::http::original_ip_detection::xff::v3::{XffConfig, XffTrustedCidrs};
use envoy_types::pb::envoy::r#type::matcher::v3::{RegexMatcher, StringMatcher, string_matcher::MatchPattern};
use envoy_types::pb::google::protobuf::BoolValue;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidegate_domain::{ClassMatch, Fleet, IpNet};
use tidegate_proto::extensions;
use tidegate_xds::message;

/// The headers with which a proxy tells a backend about the client and its original request.
const FORWARDING_HEADERS: [&str; 13] = [
    "forwarded",
    "true-client-ip",
    "x-client-ip",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-forwarded-server",
    "x-forwarded-ssl",
    "x-forwarded-uri",
    "x-real-ip",
];

const CERTIFICATE_SCRIPT: &str = r#"local function add(fields, key, values)
  for _, value in ipairs(values) do
    if value:find('[,;="\\]') then
      value = '"' .. value:gsub('["\\]', '\\%0') .. '"'
    end
    table.insert(fields, key .. "=" .. value)
  end
end

function envoy_on_request(request)
  local tls = request:streamInfo():downstreamSslConnection()
  if tls and tls:peerCertificatePresented() then
    local fields = { "Hash=" .. tls:sha256PeerCertificateDigest() }
    add(fields, "URI", tls:uriSanPeerCertificate())
    add(fields, "DNS", tls:dnsSansPeerCertificate())
    request:headers():replace("x-forwarded-client-cert", table.concat(fields, ";"))
  end
end
"#;

/// Sets `X-Forwarded-Client-Cert` on a listener that verifies client certificates. Envoy has removed the client's own
/// header by then. Its `forward_client_cert_details` does the same, but released versions of `edge-proxy` reject that.
pub(crate) fn certificate() -> HttpFilter {
    filters::built_in_script(CERTIFICATE_SCRIPT)
}

/// The other spellings of `X-Forwarded-Client-Cert`, if the listener sets that header. Routes remove them, because a CGI
/// or WSGI server would add a client's own to the verified names.
pub(crate) fn certificate_lookalikes(frontend: &Frontend<'_>) -> Vec<String> {
    if frontend.settings.tls.as_ref().is_none_or(|tls| tls.client_ca_file.is_none()) {
        return Vec::new();
    }
    spellings("x-forwarded-client-cert").into_iter().filter(|name| name.contains('_')).collect()
}

/// Removes the forwarding headers of a client that is no trusted hop, before routes can match them.
///
/// A class header stays, because routes must see it to refuse the request. They remove it afterwards.
pub(crate) fn forwarding_removal(fleet: &Fleet, frontend: &Frontend<'_>) -> TypedExtensionConfig {
    let mut names = FORWARDING_HEADERS.to_vec();
    for class in frontend.classes(fleet) {
        if let ClassMatch::Header { name, .. } = &fleet.classes[class.at()].matched_by {
            names.retain(|forwarding| !name.replace('_', "-").eq_ignore_ascii_case(forwarding));
        }
    }
    let removals: Vec<Value> = names.into_iter().flat_map(spellings).map(|name| json!({ "remove": name })).collect();
    filters::early_mutation(&removals)
}

/// The class headers that routes remove from the requests of a client that is no trusted hop.
pub(crate) fn reserved_for_hops(fleet: &Fleet, frontend: &Frontend<'_>) -> BTreeSet<String> {
    let mut reserved = BTreeSet::new();
    let mut public = BTreeSet::new();
    for class in frontend.classes(fleet).into_iter().map(|class| &fleet.classes[class.at()]) {
        let ClassMatch::Header { name, .. } = &class.matched_by else { continue };
        // A service behind a `backendRef` has another listener, which may accept its header only from gateways.
        let is_public = frontend.settings.clients_set_class && class.client_can_set;
        let names = if is_public { &mut public } else { &mut reserved };
        names.insert(name.clone());
    }
    &reserved - &public
}

/// Removes the port and brackets from the last entry of a trusted hop's `X-Forwarded-For`. Some gateways write
/// `192.0.2.1:4711` or `[2001:db8::1]:4711`, and Envoy reads only a bare address.
///
/// An empty header becomes `unknown`, because later filters could not tell it from a missing one.
pub(crate) fn port_removal() -> TypedExtensionConfig {
    const SENT: &str = "request.headers['x-forwarded-for']";
    // The earlier entries are the client's own, so `\C` must match bytes that are not UTF-8.
    const WITH_PORT: &str = r"^(\C*,)?[ \t]*(?:([0-9.]+):[0-9]+|\[([0-9a-fA-F.]*:[0-9a-fA-F:.]*)\](?::[0-9]+)?)$";
    let bare = format!(r"re.extract({SENT}, r'{WITH_PORT}', r'\1\2\3')");
    let value = format!("%CEL({SENT}.matches(r'{WITH_PORT}') ? {bare} : {SENT} == '' ? 'unknown' : {SENT})%");
    let header = json!({ "key": "x-forwarded-for", "value": value });
    filters::early_mutation(&[json!({ "append": { "header": header, "append_action": "OVERWRITE_IF_EXISTS" } })])
}

/// Takes the last entry of `X-Forwarded-For` that is none of `hops` for the client.
pub(crate) fn last_untrusted_entry(hops: &[IpNet]) -> TypedExtensionConfig {
    let config = message!(XffConfig {
        xff_num_trusted_hops: 0,
        xff_trusted_cidrs: Some(message!(XffTrustedCidrs { cidrs: hops.iter().map(cidr_range).collect() })),
        skip_xff_append: Some(message!(BoolValue { value: false })),
    });
    message!(TypedExtensionConfig { name: extensions::CHAINED_HOPS.to_owned(), typed_config: Some(any(&config)) })
}

/// `name` with each mix of `-` and `_`, which CGI and WSGI servers read as the same header.
fn spellings(name: &str) -> Vec<String> {
    let Some((first, rest)) = name.split_once('-') else { return vec![name.to_owned()] };
    spellings(rest).iter().flat_map(|rest| [format!("{first}-{rest}"), format!("{first}_{rest}")]).collect()
}

/// Matches every protocol in `Upgrade` but `websocket`. Envoy would answer an offer of such a protocol with 403.
///
/// Its regular expressions cannot be negated. So there is one for each letter at which a protocol can end or differ
/// from that word, and one for longer names.
pub(crate) fn unknown_upgrades() -> Vec<StringMatcher> {
    const KNOWN: &str = "websocket";
    let differing = KNOWN.char_indices().map(|(at, letter)| format!("(?i){}([^{letter}].*)?", &KNOWN[..at]));
    let matcher = |regex| string_matcher(MatchPattern::SafeRegex(message!(RegexMatcher { regex })), false);
    differing.chain([format!("(?i){KNOWN}.+")]).map(matcher).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_mix_hyphens_and_underscores() {
        assert_eq!(spellings("x-real-ip"), ["x-real-ip", "x_real-ip", "x-real_ip", "x_real_ip"]);
        assert_eq!(spellings("forwarded"), ["forwarded"]);
    }
}
