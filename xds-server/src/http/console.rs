//! Serves the web console's embedded files. They hold no data, so they need no token.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use ring::digest::{SHA256, digest};
use tidegate_api::tokens::hex;

/// Trusted Types make the browser refuse every API that would parse a string as HTML or script.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// The path below `/console/`, the content type and the contents of each file.
const FILES: [(&str, &str, &[u8]); 7] = [
    ("", "text/html; charset=utf-8", include_bytes!("../../../console/dist/index.html")),
    ("console.js", "text/javascript; charset=utf-8", include_bytes!("../../../console/dist/console.js")),
    ("console.css", "text/css; charset=utf-8", include_bytes!("../../../console/dist/console.css")),
    ("world.json", "application/json", include_bytes!("../../../console/dist/world.json")),
    ("inter.woff2", "font/woff2", include_bytes!("../../../console/dist/inter.woff2")),
    ("icon.svg", "image/svg+xml", include_bytes!("../../../console/dist/icon.svg")),
    ("licenses.txt", "text/plain; charset=utf-8", include_bytes!("../../../console/dist/licenses.txt")),
];

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    // A relative target also works behind a reverse proxy that adds a path prefix.
    let redirect = get(|| async { Redirect::temporary("console/") });
    let router = Router::new().route("/", redirect.clone()).route("/console", redirect);
    FILES.into_iter().fold(router, |router, (name, kind, bytes)| {
        let handler = move |request: HeaderMap| async move { file(&request, kind, bytes) };
        router.route(&format!("/console/{name}"), get(handler))
    })
}

/// Browsers revalidate on every load, so an upgraded server never runs with an old console.
fn file(request: &HeaderMap, kind: &'static str, bytes: &'static [u8]) -> Response {
    let tag = format!("\"{}\"", hex(&digest(&SHA256, bytes).as_ref()[..12]));
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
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
