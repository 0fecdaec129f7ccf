//! Single requests, well-formed or not, get the same treatment from both proxies, apart from the listed differences.

use super::{Proxies, Reply, get, send};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;

/// A request, and the expected status followed by `NAME=VALUE` for the backend's response headers `x-NAME`.
type Case = (String, &'static str);

fn shop(target: &str, headers: &str) -> String {
    get(target, &format!("host: shop.test\n{headers}"))
}

fn classes() -> Vec<Case> {
    let host = |host: &str| get("/", &format!("host: {host}"));
    vec![
        (shop("/", "accept: */*"), "200 country=BE"),
        (shop("/", "x-class: open"), "200 country=BE"),
        (shop("/", "X-Class:  eu "), "200 country=DE seen-x-class=eu"),
        (shop("/", "x-class: EU"), "451 tidegate-refusal=no-class"),
        (shop("/", "x-class: eu, eu"), "451"),
        (shop("/", "x-class: eu,open"), "451"),
        (shop("/", "x-class:"), "451"),
        (shop("/", "x-class: open\nx-class: eu"), "451"),
        (shop("/", "x-class: open\nx-class: \"EU\""), "451"),
        (shop("/", "x_class: eu"), "451"),
        (shop("/", "x-class: open\nx_class: eu"), "451"),
        (host("other.site.test"), "200 country=BE"),
        (host("neu.site.test:80"), "200 country=BE"),
        (host("EU.Site.Test:8080"), "200 country=DE"),
        (host("eu.site.test."), "200 country=DE seen-host=eu.site.test"),
        (host("eu.site.test.:80"), "200 country=DE seen-host=eu.site.test:80"),
        (host("eu.site.test.."), "400"),
        (host("eu.site.test:80:80"), "400"),
        (host("eu%2esite.test"), "400"),
        (host(".eu.site.test"), "400"),
        (host("eu..site.test"), "400"),
        (host("[eu.site.test]:80"), "400"),
        (host("[::1]:80"), "200 country=BE"),
        (host(""), "400"),
        (host("user@eu.site.test"), "400"),
        (get("/", "host: eu.site.test\nhost: open.site.test"), "400"),
        (get("http://eu.site.test/a?b", "host: eu.site.test"), "200 country=DE target=/a?b"),
        (get("/", "accept: */*"), "400"),
        ("GET / HTTP/1.0\n\n".to_owned(), "400"),
    ]
}

fn targets_and_headers() -> Vec<Case> {
    let path = |target: &str| shop(target, "x-class: eu");
    let post = |headers: &str, body: &str| format!("POST /upload HTTP/1.1\nhost: shop.test\n{headers}\n\n{body}");
    vec![
        ("GET /a HTTP/1.0\nhost: shop.test\n\n".to_owned(), "200 target=/a version=HTTP/1.1"),
        (path("/%73tream"), "200 target=/stream"),
        (path("/../a"), "200 target=/a"),
        (path("/a/%2e%2e/b/./c//d?e=/../f"), "200 target=/b/c//d?e=/../f"),
        (path("/a%2Fb%20c"), "200 target=/a%2Fb%20c"),
        (path("/a\\..\\b"), "200 target=/b"),
        (path("/a%00"), "400"),
        (shop("/", &format!("cookie: {}", "a".repeat(50_000))), "200"),
        (shop("/", &format!("cookie: {}", "a".repeat(65_000))), "431"),
        (shop("/", "cookie: a=1\ncookie: b=2"), "200"),
        (
            shop("/", "x-request-id: abc\ntraceparent: 00-1-2-01"),
            "200 seen-x-request-id=abc seen-traceparent=00-1-2-01",
        ),
        (shop("/", "x-tidegate-a: 1\nx-envoy-b: 2"), "200 seen-x-tidegate-a=- seen-x-envoy-b=-"),
        (shop("/", "x-forwarded-proto: https"), "200 seen-x-forwarded-proto=http"),
        (shop("/", "connection: keep-alive, x-hop\nx-hop: 1\nkeep-alive: 5"), "200 seen-x-hop=- seen-keep-alive=-"),
        (shop("/", "connection: upgrade, http2-settings\nupgrade: h2c\nhttp2-settings: AA"), "200 seen-upgrade=-"),
        (shop("/", "upgrade: websocket"), "200 seen-upgrade=-"),
        (post("connection: upgrade\nupgrade: websocket", ""), "403"),
        (post("content-length: 3", "abc"), "200 length=3"),
        (post("transfer-encoding: chunked", "3\nabc\n0\n\n"), "200 length=3"),
        (post("transfer-encoding: chunked", "x\nabc\n0\n\n"), "400"),
        (post("transfer-encoding: chunked\ncontent-length: 3", "0\n\n"), "400"),
        (post("transfer-encoding: gzip, chunked", "0\n\n"), "501"),
        (post("content-length: 3\ncontent-length: 4", "abcd"), "400"),
        (post("content-length: 3\nexpect: 100-continue", ""), "100"),
        (shop("/", "bad header: 1"), "400"),
        ("\u{16}\u{3}\u{1} not HTTP".to_owned(), "400"),
    ]
}

/// The differences that docs/reference/data-plane.md lists: a request, and the results with Envoy and with the edge.
fn differences() -> Vec<(String, [&'static str; 2])> {
    vec![
        (shop("/", "x-class: eu\nconnection: keep-alive, x-class"), ["200 country=BE seen-x-class=-", "451"]),
        (shop("/stream", "x-class: eu\nconnection: upgrade, X-Class\nupgrade: websocket"), ["403", "451"]),
        (get("http://eu.site.test/", "host: open.site.test"), ["200 country=DE", "400"]),
        (shop("/a#b", "x-class: eu"), ["400", "200 target=/a"]),
    ]
}

pub(super) fn check(reply: &Reply, expected: &str) -> Result<()> {
    let (status, fields) = expected.split_once(' ').unwrap_or((expected, ""));
    let mut fields = fields.split_whitespace().filter_map(|field| field.split_once('='));
    let reached_backend = reply.field("country") != "-";
    ensure!(
        reply.status.to_string() == status
            && reached_backend == matches!(status, "101" | "200")
            && fields.all(|(name, value)| reply.field(name) == value),
        "expected {expected}, got {reply:?}"
    );
    Ok(())
}

/// What the backend saw: the target, and the names of the headers.
fn seen(reply: &Reply) -> (String, BTreeSet<&str>) {
    (reply.field("target"), reply.headers.iter().filter_map(|(name, _)| name.strip_prefix("x-seen-")).collect())
}

pub(super) async fn both_proxies_treat_requests_alike(proxies: &Proxies) -> Result<()> {
    let same = classes().into_iter().chain(targets_and_headers()).map(|(request, expected)| (request, [expected; 2]));
    let mut failures = Vec::new();
    for (request, expected) in same.chain(differences()) {
        let mut replies = Vec::new();
        for ((name, proxy), expected) in proxies.both().into_iter().zip(expected) {
            let reply = send(proxy, &request).await.and_then(|reply| check(&reply, expected).map(|()| reply));
            match reply.with_context(|| format!("{name}: {:?}", &request[..request.len().min(120)])) {
                Ok(reply) => replies.push(reply),
                Err(error) => failures.push(format!("{error:#.700}")),
            }
        }
        if let [envoy, edge] = &replies[..]
            && expected[0] == expected[1]
            && seen(envoy) != seen(edge)
        {
            failures.push(format!("{request:?}: the backend saw {:?} and {:?}", seen(envoy), seen(edge)));
        }
    }
    // The test backend rejects a raw quote, so only the edge's escaped form gets a response from it.
    check(&send(proxies.edge.listener, &shop(r#"/?q="a""#, "x-class: eu")).await?, "200 target=/?q=%22a%22")?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
