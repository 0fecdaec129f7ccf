//! Serves the web console's embedded files. They hold no data, so they need no token.
//!
//! The console uses no cookies. Its Content-Security-Policy forbids inline scripts, framing, and hosts other than the
//! servers and the identity provider. A link to another server passes the token in a browser message that only that
//! server's origin can receive, and never in the address.
//!
//! Any page can offer the console a token, by opening it or with a `#token=` link. That never replaces or ends a
//! working session. The console asks before it uses such a token, unless it comes from a server of the fleet, or in a
//! link to a loopback address.
//!
//! A link that ends in `#token=TOKEN` signs in, unless the browser has a session already. "Continue on NAME" passes the
//! session to another server if that uses HTTPS, or if the page was opened at its own server's plain-HTTP `--api-url`.
//! Behind a load balancer, the new tab asks for confirmation. A token from a token file works only on servers that have
//! it. The right to renew a session moves to the new tab, so the old one works only until its token expires.
//!
//! The console's figures have these meanings:
//!
//! - The number beside Problems counts the urgent ones, which are those that are critical or major.
//! - A banner's share of failing requests covers only the latest ones. The success rate covers up to a minute, so it
//!   lags.
//! - While 5 % or more of a selected service's requests fail, nothing on the map is green. Regions where they fail are
//!   red, and those that only pass their probes are grey. A drained region is blue.
//! - Shares are those of the plan, weighted by demand. Loads are what the proxies report, with retries.
//! - The lowest possible emissions are a lower bound, which ignores limits that regions or classes share.
//! - The tab's title shows an outage, though a browser may delay that in a background tab.

use super::servers::{self, exact_origin};
use crate::app::App;
use aws_lc_rs::digest::{Context, SHA256};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use include_dir::Dir;
use reqwest::Url;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_api::tokens::hex;

/// The content security policy, without `connect-src`. Trusted Types make the browser refuse every API that would
/// parse a string as HTML or script.
const FIXED_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// The path below `/console/`, the content type and the name in the bundle of each file.
const FILES: [(&str, &str, &str); 7] = [
    ("", "text/html; charset=utf-8", "index.html"),
    ("console.js", "text/javascript; charset=utf-8", "console.js"),
    ("console.css", "text/css; charset=utf-8", "console.css"),
    ("world.json", "application/json", "world.json"),
    ("inter.woff2", "font/woff2", "inter.woff2"),
    ("icon.svg", "image/svg+xml", "icon.svg"),
    ("licenses.txt", "text/plain; charset=utf-8", "licenses.txt"),
];

/// The files are also served while the server starts. Until it has, `app_of` returns `None`.
pub(super) fn routes<S: Clone + Send + Sync + 'static>(
    bundle: &Dir<'static>,
    app_of: fn(&S) -> Option<&Arc<App>>,
) -> Router<S> {
    // A relative target also works behind a reverse proxy that adds a path prefix.
    let redirect = get(|| async { Redirect::temporary("console/") });
    let mut router = Router::new().route("/", redirect.clone()).route("/console", redirect);
    for (path, kind, name) in FILES {
        let Some(bytes) = bundle.get_file(name).map(include_dir::File::contents) else { continue };
        let handler = move |State(state): State<S>, request: HeaderMap| async move {
            let origins = app_of(&state).map(|app| other_origins(app)).unwrap_or_default();
            file(&request, &policy(&origins), kind, bytes)
        };
        router = router.route(&format!("/console/{path}"), get(handler));
    }
    router
}

/// The origins that the page may call besides its own: the other servers and the identity provider.
fn other_origins(app: &App) -> BTreeSet<String> {
    let mut origins = BTreeSet::from_iter(servers::console_origins(app));
    let Some(model) = app.model.latest() else { return origins };
    let Some(oidc) = model.whole_fleet.oidc() else { return origins };
    origins.extend(Url::parse(&oidc.issuer).ok().as_ref().and_then(exact_origin));
    // Some providers have their token endpoint on another host than their discovery document.
    origins.extend(app.issuer_keys.provider_token_endpoint(oidc).as_ref().and_then(exact_origin));
    origins
}

fn policy(origins: &BTreeSet<String>) -> String {
    let mut policy = format!("{FIXED_POLICY}; connect-src 'self'");
    for origin in origins {
        policy.push(' ');
        policy.push_str(origin);
    }
    policy
}

/// Browsers revalidate on every load, so an upgraded server never runs with an old console. The tag also covers the
/// policy, so that no cache keeps an old one.
fn file(request: &HeaderMap, policy: &str, kind: &'static str, bytes: &'static [u8]) -> Response {
    let mut hash = Context::new(&SHA256);
    hash.update(bytes);
    hash.update(policy.as_bytes());
    let tag = format!("\"{}\"", hex(&hash.finish().as_ref()[..12]));
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, tag.as_str()),
    ];
    if request.get(header::IF_NONE_MATCH).is_some_and(|cached| cached == tag.as_str()) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, bytes).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_names_only_exact_origins() {
        let urls = ["https://id.test/realms/a", "https://id.test:8443/token?a;b", "https://*.test", "https://a;b.test"];
        let origins: BTreeSet<String> = urls.iter().filter_map(|url| exact_origin(&Url::parse(url).ok()?)).collect();
        assert!(policy(&origins).ends_with("; connect-src 'self' https://id.test https://id.test:8443"));
        assert!(policy(&BTreeSet::new()).ends_with("; connect-src 'self'"));
    }
}
