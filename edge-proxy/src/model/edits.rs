//! Parses what a route changes in a request or response: headers, the URL, and the key for session affinity.

use super::{InvalidResourceError, duration, only_fields, refused};
use envoy_types::pb::envoy::config::core::v3::{HeaderValueOption, header_value_option::HeaderAppendAction};
use envoy_types::pb::envoy::config::route::v3::{
    RedirectAction, RouteAction,
    redirect_action::{PathRewriteSpecifier, RedirectResponseCode, SchemeRewriteSpecifier},
    route_action::{HashPolicy, HostRewriteSpecifier, hash_policy::PolicySpecifier},
};
use http::{HeaderName, HeaderValue};
use std::time::Duration;
use tidegate_proto::request::{SECURE_COOKIE, WHOLE_PATH};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct HeaderEdits {
    /// Includes the names of the headers that are replaced.
    pub(crate) remove: Vec<HeaderName>,
    pub(crate) add: Vec<(HeaderName, HeaderValue)>,
}

/// A new start for a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PathEdit {
    /// The number of bytes that are replaced. `None` for the whole path.
    replaced: Option<usize>,
    new: String,
}

impl PathEdit {
    /// Applies the edit to a path and its query.
    pub(crate) fn apply(&self, target: &[u8]) -> Vec<u8> {
        let path_length = target.iter().position(|byte| *byte == b'?').unwrap_or(target.len());
        let replaced = match self.replaced {
            Some(length) => length.min(path_length),
            None => path_length,
        };
        let rest = &target[replaced..];
        [self.new.as_bytes(), rest].concat()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Redirect {
    pub(crate) class: Option<String>,
    pub(crate) status: u16,
    pub(crate) scheme: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) port: Option<u32>,
    pub(crate) path: Option<PathEdit>,
    pub(crate) strips_query: bool,
    pub(crate) headers: HeaderEdits,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Affinity {
    Header(String),
    Cookie {
        name: String,
        /// 0 means the browser's session.
        lifetime: Duration,
        /// Whether browsers may send it only over HTTPS.
        secure: bool,
    },
}

pub(super) fn headers(add: &[HeaderValueOption], remove: &[String]) -> Result<HeaderEdits, InvalidResourceError> {
    let name =
        |text: &String| HeaderName::try_from(text).or_else(|_| refused(format!("`{text}` is not a valid header")));
    let mut edits = HeaderEdits { remove: remove.iter().map(name).collect::<Result<_, _>>()?, add: Vec::new() };
    for option in add {
        let header = option.header.clone().unwrap_or_default();
        // `%%` is a literal percent sign. A single `%` starts one of Envoy's variables, which the edge does not have.
        let is_literal = !header.value.replace("%%", "").contains('%');
        let value = if is_literal { HeaderValue::try_from(header.value.replace("%%", "%")).ok() } else { None };
        let (Some(value), Ok(key)) = (value, name(&header.key)) else {
            return refused(format!("`{}: {}` is not a valid header", header.key, header.value));
        };
        match option.append_action() {
            HeaderAppendAction::AppendIfExistsOrAdd => {}
            HeaderAppendAction::OverwriteIfExistsOrAdd => edits.remove.push(key.clone()),
            _ => return refused(format!("header `{key}` can only be set or appended")),
        }
        edits.add.push((key, value));
    }
    Ok(edits)
}

/// The new host and path of a forwarded request. `matched_length` is the length of the route's path or prefix.
pub(super) fn rewrite(
    action: &RouteAction,
    matched_length: usize,
) -> Result<(Option<String>, Option<PathEdit>), InvalidResourceError> {
    let host = match &action.host_rewrite_specifier {
        None => None,
        Some(HostRewriteSpecifier::HostRewriteLiteral(host)) => Some(host.clone()),
        Some(_) => return refused("only a literal host rewrite is supported"),
    };
    let path = match &action.regex_rewrite {
        None if action.prefix_rewrite.is_empty() => None,
        None => Some(PathEdit { replaced: Some(matched_length), new: action.prefix_rewrite.clone() }),
        Some(rewrite) if rewrite.pattern.as_ref().is_some_and(|pattern| pattern.regex == WHOLE_PATH) => {
            Some(PathEdit { replaced: None, new: rewrite.substitution.clone() })
        }
        Some(_) => return refused("a regex can replace only the whole path"),
    };
    Ok((host, path))
}

pub(super) fn redirect(
    action: &RedirectAction,
    matched_length: usize,
    class: Option<String>,
    headers: HeaderEdits,
) -> Result<Redirect, InvalidResourceError> {
    only_fields!(action; scheme_rewrite_specifier, host_redirect, port_redirect, path_rewrite_specifier, response_code,
        strip_query)?;
    let scheme = match action.scheme_rewrite_specifier.clone() {
        Some(SchemeRewriteSpecifier::SchemeRedirect(scheme)) => Some(scheme),
        Some(SchemeRewriteSpecifier::HttpsRedirect(true)) => Some("https".to_owned()),
        _ => None,
    };
    let path = match action.path_rewrite_specifier.clone() {
        None => None,
        Some(PathRewriteSpecifier::PathRedirect(new)) => Some(PathEdit { replaced: None, new }),
        Some(PathRewriteSpecifier::PrefixRewrite(new)) => Some(PathEdit { replaced: Some(matched_length), new }),
        Some(_) => return refused("a redirect can replace only the prefix or the whole path"),
    };
    let status = match action.response_code() {
        RedirectResponseCode::MovedPermanently => 301,
        RedirectResponseCode::Found => 302,
        RedirectResponseCode::SeeOther => 303,
        RedirectResponseCode::TemporaryRedirect => 307,
        RedirectResponseCode::PermanentRedirect => 308,
        _ => return refused("a redirect's status must be 301, 302, 303, 307 or 308"),
    };
    let host = Some(action.host_redirect.clone()).filter(|host| !host.is_empty());
    Ok(Redirect {
        class,
        status,
        scheme,
        host,
        port: Some(action.port_redirect).filter(|port| *port > 0),
        path,
        strips_query: action.strip_query,
        headers,
    })
}

pub(super) fn affinity(policies: &[HashPolicy]) -> Result<Option<Affinity>, InvalidResourceError> {
    let specifiers: Vec<_> = policies.iter().map(|policy| policy.policy_specifier.as_ref()).collect();
    match specifiers[..] {
        [] => Ok(None),
        [Some(PolicySpecifier::Header(header))] if header.regex_rewrite.is_none() => {
            Ok(Some(Affinity::Header(header.header_name.clone())))
        }
        [Some(PolicySpecifier::Cookie(cookie))] if cookie.path == "/" => {
            if let Some(other) = cookie.attributes.iter().find(|attribute| attribute.name != SECURE_COOKIE) {
                return refused(format!("the cookie attribute `{}` is not supported", other.name));
            }
            let lifetime = duration(cookie.ttl.as_ref()).unwrap_or_default();
            Ok(Some(Affinity::Cookie { name: cookie.name.clone(), lifetime, secure: !cookie.attributes.is_empty() }))
        }
        _ => refused("the setting `RouteAction.hash_policy` is supported only for one header or cookie"),
    }
}
