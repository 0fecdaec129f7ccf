//! A service's tokens: where clients send them, and the claims that select classes.

use super::{cors, key_sources};
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, ClaimSpec, Doc, JwtSpec, ServiceSpec};
use tidegate_domain::{ClassMatch, HealthCheck, JwtProvider, TokenLocations};

/// Maximum names in the path of a claim.
const CLAIM_DEPTH_MAX: usize = 8;

pub(super) fn provider(doc: &Doc<ServiceSpec>, sink: &mut Sink) -> Option<JwtProvider> {
    let spec = doc.spec.jwt.as_ref()?;
    let src = &doc.src;
    if spec.issuer.value.is_empty() {
        sink.error(src, spec.issuer.line, "spec.jwt.issuer", "the issuer is empty", "write the tokens' `iss` claim");
    }
    let from = locations(spec, src, sink);
    check_other_uses(doc, &from, sink);
    Some(JwtProvider {
        issuer: spec.issuer.value.clone(),
        audiences: spec.audiences.clone(),
        jwks: spec.jwks.as_ref().map(|set| key_sources::inline(set, src, sink)).unwrap_or_default(),
        cookie: spec.cookie.as_ref().map(|cookie| cookie_name(cookie, src, "spec.jwt.cookie", sink)),
        remote_keys: key_sources::remote(spec, src, sink),
        from,
    })
}

fn locations(spec: &JwtSpec, src: &Src, sink: &mut Sink) -> TokenLocations {
    let cookie = spec.from.as_ref().and_then(|from| from.cookie.as_ref());
    let query_param = spec.from.as_ref().and_then(|from| from.query_param.as_ref());
    if let (Some(unverified), Some(_)) = (&spec.cookie, cookie) {
        let hint = "remove `cookie`, because proxies verify the token of `from.cookie`";
        sink.error(src, unverified.line, "spec.jwt.cookie", "both `cookie` and `from.cookie` are set", hint);
    }
    let origins_key = "spec.jwt.allowedOrigins";
    if let (Some(first), None) = (spec.allowed_origins.first(), cookie) {
        let what = "origins are checked only for a token in a cookie";
        sink.error(src, first.line, origins_key, what, "set `from.cookie`, or remove the list");
    }
    TokenLocations {
        cookie: cookie.map(|name| cookie_name(name, src, "spec.jwt.from.cookie", sink)),
        query_param: query_param.map(|name| param_name(name, src, sink)),
        allowed_origins: cors::origins(&spec.allowed_origins, src, origins_key, sink),
    }
}

fn cookie_name(name: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> String {
    if !HealthCheck::is_header(&name.value.to_ascii_lowercase()) {
        let what = format!("`{}` is not a cookie's name", name.value);
        sink.error(src, name.line, key, what, "write a name without spaces or separators");
    }
    name.value.clone()
}

/// Clients percent-encode other characters in different ways, and a token under another spelling would be overlooked.
fn param_name(name: &At<String>, src: &Src, sink: &mut Sink) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if !(1..=128).contains(&name.value.len()) || !name.value.bytes().all(is_plain) {
        let what = format!("`{}` cannot name the token's parameter", name.value);
        sink.error(src, name.line, "spec.jwt.from.queryParam", what, "write up to 128 letters, digits or `-._`");
    }
    name.value.clone()
}

/// Refuses other uses of the cookie and the query parameter that carry the token.
fn check_other_uses(doc: &Doc<ServiceSpec>, from: &TokenLocations, sink: &mut Sink) {
    let affinity = doc.spec.upstream.as_ref().and_then(|upstream| upstream.session_affinity.as_ref());
    if let Some(cookie) = affinity.and_then(|affinity| affinity.value.cookie.as_ref())
        && from.cookie.as_ref() == Some(&cookie.value)
    {
        let what = "proxies would set this cookie, and then refuse it as an invalid token";
        let hint = "use another name than that of `jwt.from.cookie`";
        sink.error(&doc.src, cookie.line, "spec.upstream.sessionAffinity.cookie", what, hint);
    }
    for (i, route) in doc.spec.routes.iter().flat_map(|routes| &routes.value).enumerate() {
        let mut names = route.value.query_params.iter().map(|param| &param.name);
        if let Some(name) = names.find(|name| from.query_param.as_ref() == Some(&name.value)) {
            let what = format!("`{}` carries the token, so a route cannot match it", name.value);
            sink.error(&doc.src, name.line, &format!("spec.routes[{i}].queryParams"), what, "match another parameter");
        }
    }
}

/// The selector of a class's `jwtClaim`.
pub(super) fn claim(spec: &At<ClaimSpec>, doc: &Doc<ServiceSpec>, key: &str, sink: &mut Sink) -> ClassMatch {
    let At { value: spec, line } = spec;
    let line = spec.name.as_ref().map_or(*line, |name| name.line);
    let key = format!("{key}.jwtClaim");
    let mut refuse = |what: &str, hint: &str| sink.error(&doc.src, line, &key, what, hint);
    let mut path = match &spec.name {
        Some(name) => vec![name.value.clone()],
        None => spec.path.clone().unwrap_or_default(),
    };
    if spec.name.is_some() == spec.path.is_some() {
        refuse("a claim is found by `name` or by `path`", "set exactly one of them");
    } else if doc.spec.jwt.is_none() || path.is_empty() || path.iter().any(String::is_empty) {
        refuse("a claim needs a name, and an issuer whose tokens are verified", "name it, and set `spec.jwt`");
    } else if path.len() > CLAIM_DEPTH_MAX {
        refuse(&format!("the path has more than {CLAIM_DEPTH_MAX} names"), "use a claim that is nested less deeply");
    }
    if spec.value.is_some() == spec.contains.is_some() {
        refuse("a claim is compared by `value` or by `contains`", "set exactly one of them");
    }
    let name = path.pop().unwrap_or_default();
    let value = spec.value.as_ref().or(spec.contains.as_ref()).cloned().unwrap_or_default();
    ClassMatch::Claim { parents: path, name, value, in_array: spec.contains.is_some() }
}
