//! Finds the tokens of a request where Envoy does, and verifies each of them.
//!
//! Tokens that only a backend would find are left to the routes, which refuse them from the same lists of names as on
//! Envoy. See [`tidegate_proto::tokens::NAMES`].

use super::{TokenSettings, TokenVerifier, Verified};
use http::{HeaderMap, HeaderValue, header};
use serde_json::Value;
use std::sync::Arc;
use tidegate_proto::tokens::{Location, percent_decoded, plain_name};

/// The verified tokens of one request.
#[derive(Default)]
pub(crate) struct Tokens {
    bearer: Option<Arc<Verified>>,
    cookie: Option<Arc<Verified>>,
    query: Option<Arc<Verified>>,
    /// Listed only if the service takes tokens from a cookie. Otherwise `Null`.
    cookie_names: Value,
    /// Listed only if the service takes tokens from the query. Otherwise `Null`.
    query_names: Value,
}

impl Tokens {
    pub(crate) fn claims(&self, location: Location) -> Option<&Value> {
        let verified = match location {
            Location::Header => &self.bearer,
            Location::Cookie => &self.cookie,
            Location::Query => &self.query,
        };
        verified.as_ref().map(|verified| &verified.claims)
    }

    pub(crate) fn names(&self, location: Location) -> Option<&Value> {
        match location {
            Location::Header => None,
            Location::Cookie => Some(&self.cookie_names),
            Location::Query => Some(&self.query_names),
        }
    }
}

impl TokenVerifier {
    /// The tokens of a request, or `None` if one of them is not valid at `now`, which is in Unix seconds. `target` is
    /// the path with the query.
    pub(crate) fn tokens(&self, headers: &HeaderMap, target: &[u8], now: u64) -> Option<Tokens> {
        let TokenSettings { cookie, query_param, .. } = &self.settings;
        let mut tokens = Tokens::default();
        let mut lines = headers.get_all(header::AUTHORIZATION).iter();
        if let Some(token) = lines.next().and_then(bearer_token) {
            // A backend might use a second token instead of the verified one.
            if lines.next().is_some() {
                return None;
            }
            tokens.bearer = Some(self.verify(token, now)?);
        }
        if let Some(name) = cookie {
            let lines = || headers.get_all(header::COOKIE).into_iter().map(HeaderValue::as_bytes);
            if let Some(token) = lines().find_map(|line| cookie_value(line, name)) {
                tokens.cookie = Some(self.verify(token, now)?);
            }
            tokens.cookie_names = name_list(lines().flat_map(cookie_names));
        }
        if let Some(name) = query_param {
            let query = split_at_first(target, b'?').1;
            if let Some(token) = parameter_value(query, name) {
                tokens.query = Some(self.verify(&token, now)?);
            }
            tokens.query_names = name_list(query.split(|byte| b"&;".contains(byte)).map(parameter_name));
        }
        Some(tokens)
    }
}

/// Routes refuse other forms of authorization.
fn bearer_token(line: &HeaderValue) -> Option<&[u8]> {
    let line = line.as_bytes();
    line.strip_prefix(b"Bearer ").or_else(|| line.strip_prefix(b"bearer "))
}

/// The parts before and after the first `separator`. If there is none, the second is empty.
fn split_at_first(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    match text.iter().position(|byte| *byte == separator) {
        Some(at) => (&text[..at], &text[at + 1..]),
        None => (text, &[]),
    }
}

/// The value of the first cookie `name` in a `Cookie` header, without any quotes around it.
fn cookie_value<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let value = line.split(|byte| *byte == b';').find_map(|cookie| {
        let start = cookie.iter().position(|byte| *byte != b' ')?;
        cookie[start..].strip_prefix(name.as_bytes())?.strip_prefix(b"=")
    })?;
    let unquoted = value.strip_prefix(b"\"").and_then(|inner| inner.strip_suffix(b"\""));
    Some(unquoted.unwrap_or(value))
}

/// All that some backend reads as a cookie's name: any word that `=` follows. Some also split at commas or spaces.
fn cookie_names(line: &[u8]) -> Vec<&[u8]> {
    let is_separator = |byte: &u8| b";,".contains(byte) || byte.is_ascii_whitespace();
    let mut names = Vec::new();
    for (index, part) in line.split_inclusive(|byte| *byte == b'=').enumerate() {
        let Some(before_equals) = part.strip_suffix(b"=") else { continue };
        let before_equals = before_equals.trim_ascii_end();
        match before_equals.iter().rposition(is_separator) {
            Some(at) => names.push(&before_equals[at + 1..]),
            None if index == 0 => names.push(before_equals),
            // This `=` is part of a value.
            None => {}
        }
    }
    names
}

fn parameter_name(parameter: &[u8]) -> &[u8] {
    split_at_first(parameter, b'=').0
}

/// The decoded value of the first parameter `name`.
fn parameter_value(query: &[u8], name: &str) -> Option<Vec<u8>> {
    let mut parameters = query.split(|byte| *byte == b'&');
    let parameter = parameters.find(|parameter| percent_decoded(parameter_name(parameter)) == name.as_bytes())?;
    Some(percent_decoded(split_at_first(parameter, b'=').1))
}

fn name_list<'a>(names: impl Iterator<Item = &'a [u8]>) -> Value {
    let mut names: Vec<String> = names.filter(|name| !name.is_empty()).map(plain_name).collect();
    names.sort_unstable();
    Value::String(format!(";{};", names.join(";")))
}
