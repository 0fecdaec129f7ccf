//! Client limits, tokens from identity providers, CORS and weighted backends.

use crate::{Diagnostics, Loaded, compare, example_payroll, faults, load_documents};
use tidegate_domain::{ClassMatch, ClientLimits, Cors, Fleet, Millis, PolicyMask, RateLimit, RemoteKeys};

/// `app` uses every key. `beta` is its canary, and `blog` may be served anywhere.
const DOCUMENTS: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener:
    name: front
    address: 0.0.0.0
    port: 8080
    clientLimits: { requests: { perSecond: 50 }, connections: 100 }
    addresses: { allow: [10.0.0.0/8], deny: [10.1.0.0/16] }
  jwt:
    issuer: https://id.test
    jwksUri: https://id.test/keys
    from: { cookie: session, queryParam: token }
    allowedOrigins: [https://chat.test]
  routes:
    - prefix: /api
      queryParams: [{ name: variant, value: new }]
      idleTimeout: 30s
      backendRefs: [{ name: app, weight: 90 }, { name: beta }]
      cors: { allowOrigins: ["https://Shop.test:443"], allowMethods: [PUT], allowHeaders: [X-Ask], exposeHeaders: [etag], allowCredentials: true }
    - { prefix: / }
  classes:
    - { name: eu, permitted: [DE, NL], rateLimit: { perSecond: 500, burst: 900 }, match: { jwtClaim: { path: [org, regions], contains: eu } } }
  endpoints: [{ region: aws/eu-central-1, host: 10.7.0.1, port: 80 }]
---
apiVersion: tidegate/v1
kind: Service
name: beta
spec:
  listener: { name: beta, address: 0.0.0.0, port: 8081 }
  classes: [{ name: eu, permitted: [DE] }]
  endpoints: [{ region: aws/eu-central-1, host: 10.7.0.2, port: 80 }]
---
apiVersion: tidegate/v1
kind: Service
name: blog
spec:
  listener: { name: blog, address: 0.0.0.0, port: 8082 }
  classes: [{ name: eu, permitted: [anywhere] }]
  endpoints: [{ region: aws/eu-central-1, host: 10.7.0.3, port: 80 }]
"#;

const KEYS_URL: &str = "jwksUri: https://id.test/keys";
/// Gives `app` a class that may be served anywhere, and makes it the fallback.
const WIDE_FALLBACK: (&str, &str) = (
    "  classes:\n",
    "  unmatched: open\n  classes:\n    - { name: open, permitted: [anywhere], \
     match: { jwtClaim: { path: [org, regions], contains: all } } }\n",
);
const NO_CANARY: (&str, &str) = (", { name: beta }]", "]");

fn load(edits: &[(&str, &str)]) -> Result<Loaded, Diagnostics> {
    let mut text = DOCUMENTS.to_owned();
    for (from, to) in edits {
        assert!(text.contains(from), "{from}");
        text = text.replacen(from, to, 1);
    }
    load_documents([example_payroll(), vec![("app.yaml".to_owned(), text)]].concat())
}

fn valid(edits: &[(&str, &str)]) -> Loaded {
    load(edits).unwrap_or_else(|errors| panic!("{edits:?}: {errors}"))
}

fn fleet(edits: &[(&str, &str)]) -> Fleet {
    valid(edits).fleet
}

#[track_caller]
fn assert_refused(edits: &[(&str, &str)], expected: &str) {
    let Err(errors) = load(edits) else { panic!("{edits:?} was accepted") };
    assert!(errors.to_string().contains(expected), "{edits:?}: {errors}");
}

#[test]
fn prefix_that_looks_like_a_pattern_gets_a_warning() {
    let is_warned = |prefix: &str| {
        let route = format!("prefix: '{prefix}'");
        let warnings = valid(&[("prefix: /api", route.as_str())]).warnings;
        warnings.iter().any(|warning| warning.to_string().contains("looks like a pattern"))
    };
    for pattern in ["/api/*", "/something(/|$)(.*)", "/users/{id}", "/v[0-9]", "/api/.+", "/api$"] {
        assert!(is_warned(pattern), "{pattern}");
    }
    for literal in ["/api", "/.well-known/", "/Orders(1)/$value", "/c++", "/v1/jobs:run"] {
        assert!(!is_warned(literal), "{literal}");
    }
}

#[test]
fn omitted_keys_get_their_defaults() {
    let fleet = fleet(&[]);
    let app = &fleet.services[0];
    let requests = Some(RateLimit { per_second: 50, burst: 50 });
    let limits = ClientLimits { requests, connections: Some(100), ipv6_prefix: 64 };
    assert_eq!(app.listener.settings.client_limits, Some(limits));
    let jwks_uri = Some("https://id.test/keys".to_owned());
    let remote = RemoteKeys { jwks_uri, ca_file: None, refresh_interval: Millis(300_000) };
    assert_eq!(app.jwt.as_ref().unwrap().remote_keys, Some(remote));
    let options = &app.routes[0].options;
    assert_eq!(options.weighted_backends[1].weight, 1);
    let one = |text: &str| vec![text.to_owned()];
    let cors = Cors {
        allow_origins: one("https://shop.test"),
        allow_methods: one("PUT"),
        allow_headers: one("x-ask"),
        expose_headers: one("etag"),
        allow_credentials: true,
        max_age_seconds: 5,
    };
    assert_eq!(options.cors, Some(cors));
    let claim = ClassMatch::Claim { parents: one("org"), name: "regions".into(), value: "eu".into(), in_array: true };
    assert_eq!(fleet.classes[0].matched_by, claim);
}

#[test]
fn every_key_changes_the_revision_and_shows_in_the_comparison() {
    let before = fleet(&[]);
    for edit in [
        ("perSecond: 50 ", "perSecond: 51, burst: 50 "),
        ("perSecond: 50 ", "perSecond: 50, burst: 51 "),
        ("connections: 100", "connections: 101"),
        ("connections: 100", "connections: 100, ipv6Prefix: 56"),
        ("10.0.0.0/8", "10.0.0.0/9"),
        ("10.1.0.0/16", "10.2.0.0/16"),
        ("test/keys", "test/other"),
        (KEYS_URL, "discovery: true"),
        ("    from:", "    caFile: /ca.pem\n    from:"),
        ("    from:", "    refreshInterval: 1s\n    from:"),
        ("cookie: session", "cookie: other"),
        ("queryParam: token", "queryParam: other"),
        ("chat.test", "other.test"),
        ("variant", "other"),
        ("value: new", "value: other"),
        ("30s", "31s"),
        ("weight: 90", "weight: 91"),
        ("Shop.test", "other.test"),
        ("PUT", "PATCH"),
        ("X-Ask", "x-other"),
        ("etag", "x-other"),
        ("allowCredentials: true", "allowCredentials: false"),
        ("allowCredentials: true", "allowCredentials: true, maxAge: 6"),
        ("burst: 900", "burst: 901"),
        ("[org, regions]", "[team, regions]"),
        ("path: [org, regions]", "name: org.regions"),
        ("contains: eu", "value: eu"),
    ] {
        let after = fleet(&[edit]);
        assert_ne!(before.revision, after.revision, "{edit:?}");
        let changes = compare(&before, &after).changes;
        assert!(changes.first().is_some_and(|line| line.contains(" app")), "{edit:?}: {changes:?}");
    }
}

#[test]
fn mistakes_in_limits_and_routes_are_named() {
    for (from, to, expected) in [
        ("perSecond: 50 ", "perSecond: 0 ", "requests.perSecond: 0 is out of range; write a number from 1 to"),
        ("burst: 900", "burst: 0", "rateLimit.burst: 0 is out of range"),
        ("connections: 100", "ipv6Prefix: 129", "ipv6Prefix: 129 is out of range"),
        ("requests: { perSecond: 50 }, connections: 100", "ipv6Prefix: 56", "nothing is limited"),
        ("[10.0.0.0/8]", "[]", "addresses.allow: the list is empty"),
        ("10.1.0.0/16", "'::ffff:10.1.0.0/112'", "write it as an IPv4 range"),
        ("port: 8080", "port: 8080\n    protocol: TCP", "clientLimits.requests: this key applies only to HTTP"),
        ("port: 8080", "port: 8080\n    protocol: TCP", "rateLimit: this key applies only to HTTP"),
        ("value: new", "value: a b", "cannot match `a b` in a query"),
        ("variant", "a=b", "cannot match `a=b` in a query"),
        ("value: new }", "value: new }, { name: variant, value: old }", "`variant` is listed twice"),
        ("30s", "0s", "the duration must not be 0"),
        ("{ name: beta }", "{ name: app }", "`app` is listed twice"),
        ("90 }, { name: beta }", "0 }", "no backend would get a request"),
        ("weight: 90", "weight: 1000001", "1000001 is out of range"),
        ("idleTimeout: 30s", "backendRef: { name: beta }", "both `backendRef` and `backendRefs`"),
        ("idleTimeout: 30s", "requestRedirect: { port: 1 }", "a redirect never reaches a backend"),
        ("https://Shop.test:443", "*", "allowOrigins: `*` cannot be combined with credentials"),
        ("[PUT]", "['*']", "allowMethods: `*` cannot be combined with credentials"),
        ("[X-Ask]", "['*']", "allowHeaders: `*` cannot be combined with credentials"),
        ("[etag]", "['*']", "exposeHeaders: `*` cannot be combined with credentials"),
        ("[etag], allowCredentials: true", "[etag, '*']", "cannot be combined with other entries"),
        ("test:443", "test/", "`https://Shop.test/` is not an origin"),
        ("idleTimeout: 30s", "responseHeaderModifier: { remove: [Access-Control-Max-Age] }", "`cors` policy decides"),
    ] {
        assert_refused(&[(from, to)], expected);
    }
}

#[test]
fn mistakes_in_tokens_are_named() {
    let another_claim =
        "  classes:\n    - { name: x, permitted: [DE], match: { jwtClaim: { name: regions, value: x } } }\n";
    for (from, to, expected) in [
        (KEYS_URL, "discovery: false", "set exactly one of `jwks`, `jwksUri` and `discovery: true`"),
        ("    from:", "    discovery: true\n    from:", "set exactly one of `jwks`"),
        ("https://id.test/keys", "http://id.test/keys", "jwksUri: the value is not an HTTPS URL"),
        (
            "id.test\n    jwksUri: https://id.test/keys",
            "id.test/?a=b\n    discovery: true",
            "spec.jwt.issuer: discovery",
        ),
        ("    from:", "    refreshInterval: 999ms\n    from:", "write from 1s to 24h"),
        (KEYS_URL, "jwks: {}\n    caFile: /ca.pem", "caFile: this key applies only to keys that servers fetch"),
        ("    from:", "    cookie: other\n    from:", "both `cookie` and `from.cookie`"),
        ("cookie: session, ", "", "origins are checked only for a token in a cookie"),
        ("[https://chat.test]", "['*']", "`*` is not an origin"),
        ("queryParam: token", "queryParam: a b", "cannot name the token's parameter"),
        ("variant", "token", "`token` carries the token"),
        (
            "  routes:",
            "  upstream: { sessionAffinity: { cookie: session } }\n  routes:",
            "proxies would set this cookie",
        ),
        ("path: [org, regions]", "name: a, path: [a]", "by `name` or by `path`"),
        ("[org, regions]", "[]", "a claim needs a name"),
        ("contains: eu", "contains: eu, value: eu", "by `value` or by `contains`"),
        ("  classes:\n", another_claim, "can match the same request"),
    ] {
        assert_refused(&[(from, to)], expected);
    }
}

#[test]
fn unusable_inline_key_is_skipped_with_a_warning() {
    let usable = "{ kty: OKP, crv: Ed25519, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }";
    let set = format!("jwks: {{ keys: [{{ kty: EC, crv: P-521, x: AQAB, y: AQAB }}, {usable}] }}");
    let loaded = valid(&[(KEYS_URL, set.as_str())]);
    assert_eq!(loaded.warnings.iter().filter(|warning| warning.key == "spec.jwt.jwks").count(), 1);
    assert_eq!(loaded.faults, []);
    let with_secret = format!("jwks: {{ keys: [{{ kty: oct, k: AQAB }}, {usable}] }}");
    assert_refused(&[(KEYS_URL, with_secret.as_str())], "must hold no private key or shared secret");
}

#[test]
fn unusable_set_that_earlier_releases_accepted_loads_unchanged_as_a_fault() {
    let loaded = valid(&[(KEYS_URL, "jwks: { keys: [{ kty: RSA, n: AQAB, e: AQAB }] }")]);
    assert_eq!(
        loaded.fleet.services[0].jwt.as_ref().unwrap().jwks,
        r#"{"keys":[{"e":"AQAB","kty":"RSA","n":"AQAB"}]}"#
    );
    assert_eq!(loaded.faults.len(), 1);
    let found = faults(&loaded.fleet, &PolicyMask::default());
    assert_eq!(found.iter().filter(|fault| fault.what.contains("jwks")).count(), 1);
}

#[test]
fn password_in_the_keys_url_is_refused_and_not_repeated() {
    let errors = load(&[("https://id.test/keys", "https://user:hunter2@id.test/keys")]).unwrap_err().to_string();
    assert!(errors.contains("without a user name") && !errors.contains("hunter2"), "{errors}");
}

#[test]
fn weighted_backend_cannot_widen_the_class_even_with_no_weight() {
    let wider = "backendRefs: service `blog` has no class `eu` that stays within";
    assert_refused(&[("{ name: beta }", "{ name: beta }, { name: blog, weight: 0 }")], wider);
    assert_refused(&[("{ name: beta }", "{ name: gone }")], "backendRefs: there is no HTTP service `gone`");
}

#[test]
fn backend_cannot_depend_on_a_token_that_the_route_does_not_read() {
    let with_cookie = |name: &str| {
        let jwt = format!("jwt: {{ issuer: 'https://id.test', discovery: true, from: {{ cookie: {name} }} }}");
        let selector = "match: { jwtClaim: { path: [org, regions], contains: eu } }";
        format!("permitted: [DE, NL], {selector} }}]\n  {jwt}")
    };
    valid(&[("permitted: [DE] }]", with_cookie("session").as_str())]);
    assert_refused(
        &[("permitted: [DE] }]", with_cookie("other").as_str())],
        "a token in `other` would lose their class",
    );
}

#[test]
fn weight_for_a_wider_backend_is_a_widening() {
    let only_beta = fleet(&[("weight: 90", "weight: 0")]);
    let line = "app/eu: requests to `/api` are now served as app/eu (DE, NL) and were served as beta/eu (DE)";
    assert_eq!(compare(&only_beta, &fleet(&[])).widenings, [line]);
    assert_eq!(compare(&fleet(&[]), &only_beta).widenings, Vec::<String>::new());
}

#[test]
fn token_location_that_is_no_longer_read_is_a_widening() {
    let wide = |edit: (&str, &str)| fleet(&[WIDE_FALLBACK, NO_CANARY, edit]);
    let widenings = |edit: (&str, &str)| compare(&wide(("", "")), &wide(edit)).widenings;
    let cookie = "app: a token in the cookie `session` is now ignored, and was verified";
    assert_eq!(widenings(("cookie: session", "cookie: other")), [cookie]);
    let param = "app: a token in the query parameter `token` is now ignored, and was verified";
    assert_eq!(widenings((", queryParam: token", "")), [param]);
    let arrays_too = compare(&wide(("contains: eu", "value: eu")), &wide(("", "")));
    assert_eq!(arrays_too.widenings, Vec::<String>::new());
}

#[test]
fn redirect_that_drops_a_token_in_the_query_is_a_fault() {
    let redirect = ("{ prefix: / }", "{ prefix: /, requestRedirect: { path: { replaceFullPath: /api } } }");
    // The wider fallback is a fault of its own.
    let faults_of_routes = |edits: &[(&str, &str)]| {
        let mut found = valid(edits).faults;
        found.retain(|fault| fault.key != "spec.unmatched");
        found
    };
    let found = faults_of_routes(&[WIDE_FALLBACK, NO_CANARY, redirect]);
    assert!(found.len() == 1 && found[0].hint.contains("no redirect keeps a token in the query"), "{found:?}");
    assert_eq!(faults_of_routes(&[WIDE_FALLBACK, NO_CANARY, redirect, (", queryParam: token", "")]), []);
    // The fallback is as strict as the token's class.
    assert_eq!(valid(&[redirect]).faults, []);
}

#[test]
fn check_names_the_limits_that_envoy_lacks() {
    let keys = |edits: &[(&str, &str)]| -> Vec<String> {
        valid(edits)
            .exposures
            .into_iter()
            .filter(|found| found.what.starts_with("Envoy"))
            .map(|found| found.key)
            .collect()
    };
    assert_eq!(keys(&[]), ["spec.listener.clientLimits.connections"]);
    assert_eq!(keys(&[(", connections: 100", "")]), Vec::<String>::new());
    let behind_hops = (", connections: 100 }", " }\n    trustedHops: [10.9.0.0/16]");
    assert_eq!(keys(&[behind_hops]), ["spec.classes[0].rateLimit"]);
    let on_two_listeners = ("permitted: [DE] }]", "permitted: [DE], rateLimit: { perSecond: 1 } }]");
    assert_eq!(keys(&[(", connections: 100", ""), on_two_listeners]), ["spec.classes[0].rateLimit"]);
}

#[test]
fn settings_that_defeat_a_protection_get_a_warning() {
    let log_in_certificate =
        "port: 8080\n    accessLog: /tls/a.pem\n    tls: { certificates: [{ certificateFile: /tls/a.pem }] }";
    for (from, to, expected) in [
        ("10.1.0.0/16", "0.0.0.0/0", "every client is refused"),
        ("port: 8080", "port: 8080\n    trustedHops: [0.0.0.0/0]", "every client is a trusted hop"),
        ("port: 8080", log_in_certificate, "append the log"),
        ("Shop.test:443", "*.com", "a whole top-level domain"),
    ] {
        let warns = |loaded: Loaded| loaded.warnings.iter().any(|warning| warning.what.contains(expected));
        assert!(warns(valid(&[(from, to)])) && !warns(valid(&[])), "{expected}");
    }
    assert_refused(&[("port: 8080", "port: 8080\n    accessLog: /log/")], "the path names a directory");
}

#[test]
fn token_location_that_is_no_longer_read_is_a_widening_beside_a_wider_token() {
    let strict_fallback = ("unmatched: open", "unmatched: eu");
    let before = fleet(&[WIDE_FALLBACK, NO_CANARY, strict_fallback]);
    let after = fleet(&[WIDE_FALLBACK, NO_CANARY, strict_fallback, ("cookie: session", "cookie: other")]);
    let line = "app: a token in the cookie `session` is now ignored, and was verified";
    assert_eq!(compare(&before, &after).widenings, [line]);
}
