//! Parses and evaluates the CORS table of a virtual host, which lists its service's routes with their policies.
//!
//! Envoy evaluates the same table with `crates/translate/src/cors.lua`. Change both together.

use super::query::{QueryParam, split_at_first};
use super::{InvalidResourceError, refused};
use envoy_types::pb::google::protobuf::Any;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use serde_json::Value;
use tidegate_proto::extensions::CORS_TABLE_TYPE;
use tidegate_xds::typed_struct;

#[derive(Debug, Clone)]
pub(crate) struct CorsTable {
    rules: Vec<Rule>,
}

/// The conditions of one route, apart from its class.
#[derive(Debug, Clone)]
struct Rule {
    paths: Vec<String>,
    prefixes: Vec<String>,
    /// Empty for any method.
    methods: Vec<String>,
    headers: Vec<(HeaderName, HeaderValue)>,
    query: Vec<QueryParam>,
    policy: Option<Policy>,
}

/// The header values are empty if the header is not sent.
#[derive(Debug, Clone)]
struct Policy {
    origins: Vec<String>,
    methods: HeaderValue,
    headers: HeaderValue,
    expose: HeaderValue,
    credentials: bool,
    max_age: HeaderValue,
}

/// The CORS part of the response to a request.
#[derive(Debug)]
pub(crate) struct CorsResponse {
    /// The edge answers the request itself.
    pub(crate) is_preflight: bool,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
}

impl CorsTable {
    pub(super) fn parse(config: &Any) -> Result<Self, InvalidResourceError> {
        let config = typed_struct::decode(CORS_TABLE_TYPE, config).unwrap_or_default();
        match list(&config["filter_context"]["rules"], Rule::parse) {
            Some(rules) => Ok(Self { rules }),
            None => refused("the CORS policies are not supported in this form"),
        }
    }

    /// `None` if no policy applies. `target` is the normalised path with its query.
    pub(crate) fn response(&self, method: &Method, target: &[u8], headers: &HeaderMap) -> Option<CorsResponse> {
        let own_rule = self.rules.iter().find(|rule| rule.matches(method.as_str().as_bytes(), target, headers, false));
        let own_policy = own_rule.and_then(|rule| rule.policy.as_ref());
        let has = |name: HeaderName| headers.get_all(name).iter().any(|value| !value.is_empty());
        let is_preflight =
            *method == Method::OPTIONS && has(header::ORIGIN) && has(header::ACCESS_CONTROL_REQUEST_METHOD);
        let policy = if is_preflight { self.announced_policy(target, headers) } else { own_policy };
        // A preflight that asks about a route without a policy may itself match a route with one, whose backend must
        // not get it. It is then answered without giving access.
        if policy.is_none() && own_policy.is_none() {
            return None;
        }
        let mut response_headers = vec![(header::VARY, HeaderValue::from_static("Origin"))];
        if let Some(policy) = policy {
            response_headers.extend(policy.grant(headers, is_preflight));
        }
        Some(CorsResponse { is_preflight, headers: response_headers })
    }

    /// The policy for the request that a preflight asks about.
    fn announced_policy(&self, target: &[u8], headers: &HeaderMap) -> Option<&Policy> {
        let method = headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?.as_bytes();
        match self.rules.iter().find(|rule| rule.matches(method, target, headers, true)) {
            Some(rule) => rule.policy.as_ref(),
            None => self.rules.iter().filter(|rule| rule.has_url(target)).find_map(|rule| rule.policy.as_ref()),
        }
    }
}

impl Rule {
    fn parse(rule: &Value) -> Option<Self> {
        let required_header = |pair: &Value| {
            let name = HeaderName::try_from(pair["name"].as_str()?).ok()?;
            Some((name, header_value(&pair["value"])?))
        };
        let param = |pair: &Value| Some(QueryParam { name: string(&pair["name"])?, value: string(&pair["value"])? });
        let policy = match rule.get("policy") {
            Some(policy) => Some(Policy::parse(policy)?),
            None => None,
        };
        Some(Self {
            paths: list(&rule["paths"], string)?,
            prefixes: list(&rule["prefixes"], string)?,
            methods: list(&rule["methods"], string)?,
            headers: list(&rule["headers"], required_header)?,
            query: list(&rule["query"], param)?,
            policy,
        })
    }

    fn has_url(&self, target: &[u8]) -> bool {
        let (path, _) = split_at_first(target, b'?');
        let has_path = self.paths.iter().any(|whole| path == whole.as_bytes())
            || self.prefixes.iter().any(|prefix| path.starts_with(prefix.as_bytes()));
        has_path && self.query.iter().all(|param| param.is_in(target))
    }

    /// With `uses_announced`, a header that a preflight announces counts as matching. Its value is not known yet.
    fn matches(&self, method: &[u8], target: &[u8], headers: &HeaderMap, uses_announced: bool) -> bool {
        let has_method = self.methods.is_empty() || self.methods.iter().any(|listed| listed.as_bytes() == method);
        let has_header = |(name, wanted): &(HeaderName, HeaderValue)| {
            headers.get_all(name).iter().any(|value| value == wanted) || (uses_announced && is_announced(name, headers))
        };
        has_method && self.has_url(target) && self.headers.iter().all(has_header)
    }
}

fn is_announced(name: &HeaderName, headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS).into_iter();
    let mut announced = lines.flat_map(|line| line.as_bytes().split(|byte| b", \t".contains(byte)));
    announced.any(|listed| listed.eq_ignore_ascii_case(name.as_str().as_bytes()))
}

impl Policy {
    fn parse(policy: &Value) -> Option<Self> {
        Some(Self {
            origins: list(&policy["origins"], string)?,
            methods: header_value(&policy["methods"])?,
            headers: header_value(&policy["headers"])?,
            expose: header_value(&policy["expose"])?,
            credentials: policy["credentials"].as_bool()?,
            max_age: header_value(&policy["max_age"])?,
        })
    }

    /// The request's origin, if it names exactly one and that is allowed.
    fn allowed_origin<'a>(&self, request: &'a HeaderMap) -> Option<&'a HeaderValue> {
        let mut lines = request.get_all(header::ORIGIN).iter();
        let (Some(origin), None) = (lines.next(), lines.next()) else { return None };
        let text = origin.to_str().ok().filter(|text| !text.is_empty() && !text.contains(','))?;
        self.origins.iter().any(|allowed| covers(allowed, text)).then_some(origin)
    }

    /// The response headers that give the request's origin access. Empty if it is not allowed.
    fn grant(&self, request: &HeaderMap, is_preflight: bool) -> Vec<(HeaderName, HeaderValue)> {
        let Some(origin) = self.allowed_origin(request) else { return Vec::new() };
        let mut granted = vec![
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, self.expose.clone()),
        ];
        if self.credentials {
            granted.push((header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")));
        }
        if is_preflight {
            // Browsers do not count `Authorization` as part of `*`, so a wildcard repeats what was requested.
            let listed_or_requested = |listed: &HeaderValue, name: HeaderName| -> Vec<HeaderValue> {
                if listed.as_bytes() == b"*" {
                    request.get_all(name).iter().cloned().collect()
                } else {
                    vec![listed.clone()]
                }
            };
            for methods in listed_or_requested(&self.methods, header::ACCESS_CONTROL_REQUEST_METHOD) {
                granted.push((header::ACCESS_CONTROL_ALLOW_METHODS, methods));
            }
            for names in listed_or_requested(&self.headers, header::ACCESS_CONTROL_REQUEST_HEADERS) {
                granted.push((header::ACCESS_CONTROL_ALLOW_HEADERS, names));
            }
            granted.push((header::ACCESS_CONTROL_MAX_AGE, self.max_age.clone()));
        }
        granted.retain(|(_, value)| !value.is_empty());
        granted
    }
}

/// Whether an entry of `allowOrigins` covers `origin`. A `*` in the host matches one or more labels.
fn covers(allowed: &str, origin: &str) -> bool {
    if allowed == "*" {
        return true;
    }
    let Some((before, after)) = allowed.split_once('*') else { return allowed == origin };
    let Some(labels) = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)) else { return false };
    !labels.is_empty() && labels.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn list<T>(value: &Value, parse: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    value.as_array()?.iter().map(parse).collect()
}

fn string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn header_value(value: &Value) -> Option<HeaderValue> {
    HeaderValue::from_bytes(value.as_str()?.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// `PUT /api` with `x-beta: 1` has a policy, and every other request has none.
    fn table() -> CorsTable {
        let open = json!({ "paths": [], "prefixes": ["/"], "methods": [], "headers": [], "query": [] });
        let mut guarded = open.clone();
        guarded["prefixes"] = json!(["/api"]);
        guarded["methods"] = json!(["PUT"]);
        guarded["headers"] = json!([{ "name": "x-beta", "value": "1" }]);
        guarded["policy"] = json!({
            "origins": ["https://app.test"], "methods": "PUT", "headers": "*", "expose": "", "credentials": false,
            "max_age": "5",
        });
        let config = json!({ "filter_context": { "rules": [guarded, open] } });
        CorsTable::parse(&typed_struct::encode(CORS_TABLE_TYPE, &config)).unwrap()
    }

    /// The number of CORS headers in the edge's answer to a preflight, if it answers.
    fn preflight(origin: &'static str, method: &'static str, names: &'static str) -> Option<usize> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ORIGIN, HeaderValue::from_static(origin));
        headers.insert(header::ACCESS_CONTROL_REQUEST_METHOD, HeaderValue::from_static(method));
        headers.insert(header::ACCESS_CONTROL_REQUEST_HEADERS, HeaderValue::from_static(names));
        let response = table().response(&Method::OPTIONS, b"/api/a?b", &headers)?;
        assert!(response.is_preflight);
        Some(response.headers.iter().filter(|(name, _)| name.as_str().starts_with("access-control-")).count())
    }

    #[test]
    fn preflight_gets_the_policy_of_the_request_that_it_announces() {
        assert_eq!(preflight("https://app.test", "PUT", "authorization, X-Beta"), Some(4));
        assert_eq!(preflight("https://other.test", "PUT", "x-beta"), Some(0));
        assert_eq!(preflight("https://app.test", "DELETE", "x-beta"), None);
        assert_eq!(preflight("https://app.test", "PUT", "x-beta-2"), None);
    }

    #[test]
    fn wildcard_matches_whole_labels_only() {
        assert!(covers("https://*.app.test", "https://a.b.app.test"));
        for origin in
            "https://app.test https://.app.test http://a.app.test https://a.app.test:1 https://a/.app.test".split(' ')
        {
            assert!(!covers("https://*.app.test", origin), "{origin}");
        }
    }

    #[test]
    fn table_in_another_form_is_rejected() {
        let config = json!({ "filter_context": { "rules": [{ "paths": [] }] } });
        assert!(CorsTable::parse(&typed_struct::encode(CORS_TABLE_TYPE, &config)).is_err());
    }
}
