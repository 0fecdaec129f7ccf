//! How proxies handle a service's HTTP requests: routes, rewrites, redirects and CORS.

use crate::{Millis, Name};

/// One route of a service: the requests that it matches, and their timeouts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Route {
    /// Path prefix, or the whole path if [`RouteOptions::exact`]. Starts with `/`.
    pub prefix: String,
    /// The time from the end of the request to the end of the response, or 0 for no limit.
    pub timeout: Millis,
    /// Timeout for one attempt.
    pub per_try_timeout: Millis,
    /// Retries after the first attempt, for requests that are safe to repeat.
    pub retries: u8,
    pub options: RouteOptions,
}

impl Route {
    /// Whether it has `timeout: none`, so that its requests may wait and stay open for any time.
    #[must_use]
    pub fn is_for_streams(&self) -> bool {
        self.timeout.0 == 0 && self.options.response_headers_timeout.is_none()
    }

    /// Whether this route matches every request that `other` does.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let own = &self.options;
        let theirs = &other.options;
        let path = if own.exact {
            theirs.exact && other.prefix == self.prefix
        } else {
            other.prefix.starts_with(&self.prefix)
        };
        // An empty list matches every method.
        let methods = own.methods.is_empty()
            || (!theirs.methods.is_empty() && theirs.methods.iter().all(|method| own.methods.contains(method)));
        let headers = own.headers.iter().all(|header| theirs.headers.contains(header));
        let query = own.query_params.iter().all(|param| theirs.query_params.contains(param));
        path && methods && headers && query
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteOptions {
    /// The path must equal the prefix.
    pub exact: bool,
    /// If not empty, the request must have one of these methods.
    pub methods: Vec<String>,
    /// The request must have all of these.
    pub headers: Vec<Header>,
    pub request_headers: HeaderEdits,
    pub response_headers: HeaderEdits,
    /// Changes the URL that the backend sees.
    pub rewrite: Option<UrlChange>,
    /// Responds with a redirect instead of forwarding.
    pub redirect: Option<Redirect>,
    pub max_body_bytes: Option<u32>,
    /// If `None`, 502, 503 and 504 are retried.
    pub retry_statuses: Option<RetryStatuses>,
    /// The largest request body that Envoy holds for another attempt.
    pub retry_buffer_bytes: Option<u32>,
    /// Another service that serves these requests, with its class of the same name.
    pub backend: Option<Name>,
    /// Services that share these requests, each with its class of the same name. One may be the route's own service.
    /// Empty if `backend` is set. Otherwise empty, or at least one weight is above 0.
    pub weighted_backends: Vec<WeightedBackend>,
    /// The request's query must have all of these.
    pub query_params: Vec<QueryParam>,
    /// The longest time without data in either direction. Not 0.
    pub idle_timeout: Option<Millis>,
    /// The time from the end of the request to the response's headers, except for gRPC calls. It is set on the routes that
    /// state no timeout, and their [`Route::timeout`] is 0.
    pub response_headers_timeout: Option<Millis>,
    pub cors: Option<Cors>,
}

/// The responses after which a request that is safe to repeat is retried.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RetryStatuses {
    /// Sorted, from 500 to 599, and possibly empty.
    pub codes: Vec<u32>,
}

impl RouteOptions {
    /// Every service that the route names as a backend, even with a weight of 0.
    pub fn backend_names(&self) -> impl Iterator<Item = &Name> {
        let weighted = self.weighted_backends.iter().map(|backend| &backend.service);
        self.backend.iter().chain(weighted)
    }
}

/// A service that gets `weight` parts of a route's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WeightedBackend {
    pub service: Name,
    pub weight: u32,
}

/// A query parameter. Its name and value are compared exactly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryParam {
    pub name: String,
    pub value: String,
}

/// A header's lower-case name and its value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Header {
    pub name: String,
    pub value: String,
}

/// Changes to headers, applied in the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    pub remove: Vec<String>,
    pub set: Vec<Header>,
    pub add: Vec<Header>,
}

/// At most one of `prefix` and `path` is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UrlChange {
    pub hostname: Option<String>,
    /// Replaces the part of the path that the route matched.
    pub prefix: Option<String>,
    /// Replaces the whole path.
    pub path: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Redirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    pub port: Option<u16>,
    pub url: UrlChange,
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
}

/// Which pages on other origins may use a route. Proxies answer its preflights.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cors {
    /// `*` alone, or origins in lower case and without a default port, whose host may start with `*.`. Never empty.
    pub allow_origins: Vec<String>,
    /// `*` alone, or methods in upper case.
    pub allow_methods: Vec<String>,
    /// `*` alone, or header names in lower case.
    pub allow_headers: Vec<String>,
    /// `*` alone, or header names in lower case.
    pub expose_headers: Vec<String>,
    /// If set, none of the lists is `*`.
    pub allow_credentials: bool,
    /// How long a browser may remember a preflight's answer.
    pub max_age_seconds: u32,
}
