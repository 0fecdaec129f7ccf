//! Listeners, routes, class selectors and sidecars.

use crate::{Diagnostics, Loaded, compare, example_payroll, load_documents};

/// Uses every optional key of proxies.
const DOCUMENTS: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener:
    name: secure
    address: 0.0.0.0
    port: 443
    tls: { certificates: [{ certificateFile: /tls/app.pem, keyFile: /tls/app.key }], clientValidation: { caFile: /tls/clients.pem, optional: true }, redirectPort: 80 }
    trustedHops: [10.9.0.0/16]
    proxyProtocol: { from: [10.8.0.0/16] }
    accessLog: /dev/stdout
    maxHeaderSize: 8 KB
    headersTimeout: 3s
    idleTimeout: 9s
  domains: ["*.app.test"]
  routes:
    - { path: /a, methods: [GET], headers: [{ name: x-beta, value: "1" }], maxBodySize: 1 MB }
    - { prefix: /b, urlRewrite: { hostname: inner.test, path: { replacePrefixMatch: /c } } }
    - { prefix: /d, requestRedirect: { scheme: https, port: 8443, statusCode: 301, path: { replaceFullPath: /e } } }
    - { prefix: /, requestHeaderModifier: { set: [{ name: x-set, value: one }], add: [{ name: x-add, value: two }] }, responseHeaderModifier: { remove: [server] } }
  healthCheck: { tcp: {}, interval: 1s, timeout: 1s, unhealthyAfter: 2, healthyAfter: 2 }
  upstream:
    tls: { caFile: /tls/ca.pem, hostname: backend.test, subjectAltNames: ["spiffe://a/app"], clientCertificate: { certificateFile: /tls/edge.pem } }
    connectTimeout: 2s
    sessionAffinity: { cookie: Session, absoluteTimeout: 1h }
    circuitBreaker: { maxRequests: 50, maxStreams: 60 }
    ejection: { consecutiveFailures: 7, duration: 8s }
  jwt: { issuer: "https://id.test", audiences: [app], jwks: { keys: [{ kty: OKP, crv: Ed25519, kid: k1, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }] } }
  classes:
    - { name: header, permitted: [DE], priority: 0, match: { header: { name: x-class, value: eu } } }
    - { name: host, permitted: [DE], priority: 0, match: { host: eu.app.test } }
    - { name: path, permitted: [DE], priority: 0, match: { pathPrefix: /eu } }
    - { name: certificate, permitted: [DE], priority: 0, match: { clientCertificate: "spiffe://a/eu/*" } }
    - { name: claim, permitted: [DE], priority: 0, match: { jwtClaim: { name: region, value: eu } } }
  endpoints: [{ region: aws/eu-central-1, host: 10.7.0.1, port: 8443 }]
---
apiVersion: tidegate/v1
kind: Sidecar
name: app
spec:
  identity: { certificateFile: /svid/own.pem }
  accessLog: /var/log/out.json
  outbound:
    - service: payroll
      port: 15001
      class: eu
      filters: [{ name: limit, typedConfig: { "@type": type.googleapis.com/envoy.extensions.filters.http.buffer.v3.Buffer, max_request_bytes: 99 } }]
  inbound: { service: app, address: 10.7.0.1, port: 8443, applicationPort: 8080, caFile: /svid/ca.pem, allowedIdentities: ["spiffe://a/edge/*"] }
"#;

fn edited(from: &str, to: &str) -> Result<Loaded, Diagnostics> {
    assert!(DOCUMENTS.contains(from), "{from}");
    load_documents([example_payroll(), vec![("app.yaml".to_owned(), DOCUMENTS.replacen(from, to, 1))]].concat())
}

#[test]
fn every_key_changes_the_revision_and_shows_in_the_comparison() {
    let before = edited("", "").unwrap().fleet;
    let changes = "/tls/app.pem>/tls/x.pem /tls/app.key>/tls/x.key clients.pem>x.pem optional:~true>optional:~false Port:~80~>Port:~81~ \
        10.9.0.0>10.6.0.0 10.8.0.0>10.6.0.0 stdout>stderr 8~KB>9~KB 3s>4s 9s>4s path:~/a>prefix:~/a GET>PUT x-beta>x-b 1~MB>2~MB \
        inner.test>x.test Match:~/c>Match:~/x scheme:~https>scheme:~http port:~8443,~s>port:~8444,~s 301>308 Path:~/e>Path:~/x \
        one>x two>x server>via /tls/ca.pem>/tls/x.pem backend.test>x.test a/app>a/x edge.pem>x.pem 2s>5s Session>X 1h>2h 50>51 \
        60>61 Failures:~7>Failures:~0 8s>5s id.test>x.test [app]>[x] kid:~k1>kid:~k2 Prefix:~/eu>Prefix:~/x a/eu/*>a/x/* \
        region,>x, own.pem>x.pem out.json>x.json 15001>15002 class:~eu>class:~us 99>98 8080>8081 /svid/ca.pem>/x.pem a/edge/*>a/x";
    for (from, to) in changes.split_whitespace().filter_map(|change| change.split_once('>')) {
        let after = edited(&from.replace('~', " "), &to.replace('~', " "))
            .unwrap_or_else(|errors| panic!("{to}: {errors}"))
            .fleet;
        assert_ne!(before.revision, after.revision, "{from}");
        assert!(!compare(&before, &after).to_string().contains("the order of declarations"), "{from}");
    }
}

#[test]
fn mistakes_are_named_with_their_fix() {
    let another =
        |selector: &str| format!("    - {{ name: x, permitted: [DE], priority: 0, match: {selector} }}\n  endpoints");
    for (from, to, expected) in [
        ("/tls/app.key", "app.key", "keyFile: the value is not an absolute path"),
        ("port: 443", "port: 443\n    protocol: HTTP", "cannot speak plain HTTP; write `HTTPS`"),
        ("port: 443", "port: 443\n    protocol: TCP", "spec.routes: this key applies only to HTTP"),
        ("redirectPort: 80", "redirectPort: 10000", "port 10000 is already used"),
        (
            "name: secure\n    address: 0.0.0.0\n    port: 443",
            "name: public\n    address: 0.0.0.0\n    port: 10000",
            "has other settings",
        ),
        ("path: /a,", "path: /a, prefix: /a,", "set exactly one of them"),
        ("[GET]", "[get]", "write it in upper case"),
        ("maxBodySize", "timeout: none, maxBodySize", "the route cannot stream"),
        ("x-set", "x_class", "editing `x-class` would change what selects class `header`"),
        ("x-set", "Host", "proxies manage `host` themselves"),
        ("inner.test", "EU.app.test", "this host would change what selects class `host`"),
        ("Match: /c", "Match: /eu/c", "this path would change what selects class `path`"),
        ("Match: /c", "Match: /", "this path would change what selects class `path`"),
        ("maxBodySize: 1 MB", "backendRef: { name: payroll }", "requests of class `payroll/eu` would lose their class"),
        ("  endpoints", &another("{ pathPrefix: /EU/de }"), "class `path` can match the same request"),
        (
            "  endpoints",
            &another("{ clientCertificate: 'spiffe://a/eu/x' }"),
            "class `certificate` can match the same request",
        ),
        (", match: { pathPrefix: /eu }", "", "only a service's single class needs none"),
        (
            "clientValidation: { caFile: /tls/clients.pem, optional: true }, ",
            "",
            "does not ask clients for a certificate",
        ),
        ("kid: k1", "kid: k1, d: AQAB", "must hold no private key"),
        ("cookie: Session", "cookie: a;b", "exactly one cookie or header"),
        ("buffer.v3.Buffer", "ext_authz.v3.ExtAuthz", "`ext_authz` is unknown or can reroute, mirror or call out"),
        ("buffer.v3.Buffer", "buffer.x/envoy.extensions.filters.http.lua.v3.Lua", "not an Envoy HTTP filter"),
        ("class: eu", "class: ue", "the service has no class `ue`"),
        ("payroll\n      port: 15001\n      class: eu", "app\n      port: 15001", "the application presents none"),
        ("port: 15001", "port: 8080", "port 8080 is used twice"),
        ("spiffe://a/edge/*", "edge", "`edge` is not a SPIFFE ID"),
    ] {
        let errors = edited(from, to).expect_err(to).to_string();
        assert!(errors.contains(expected), "{to}: {errors}");
    }
}

#[test]
fn only_plain_text_and_open_class_headers_count_as_exposures() {
    let exposures =
        |loaded: crate::Loaded| Vec::from_iter(loaded.exposures.into_iter().map(|found| (found.file, found.key)));
    let plain_text = ("service.yaml".to_owned(), "spec.upstream.tls".to_owned());
    assert_eq!(exposures(edited("", "").unwrap()), std::slice::from_ref(&plain_text));
    let public = edited("trustedHops: [10.9.0.0/16]", "trustedHops: []\n    clientsSetClass: true").unwrap();
    assert_eq!(exposures(public), [("app.yaml".to_owned(), "spec.listener.trustedHops".to_owned()), plain_text]);
}

#[test]
fn more_trusted_hops_and_a_wider_sidecar_class_are_reported_as_widening() {
    let widenings = |from, to| compare(&edited("", "").unwrap().fleet, &edited(from, to).unwrap().fleet).widenings;
    assert_eq!(widenings("10.9.0.0/16", "10.0.0.0/8"), ["app: 10.0.0.0/8 may now set the class header"]);
    assert!(widenings("10.9.0.0/16", "10.9.1.0/24").is_empty());
    assert!(
        widenings("class: eu", "class: open")[0]
            .starts_with("sidecar app: requests to port 15001 are now served as payroll/open")
    );
    let open = DOCUMENTS
        .replace("    trustedHops: [10.9.0.0/16]\n", "")
        .replace("name: header,", "name: header, clientCanSet: false,");
    let change = compare(&edited("", "").unwrap().fleet, &edited(DOCUMENTS, &open).unwrap().fleet);
    assert_eq!(change.widenings, ["app: any client may now set the class header"]);
}

#[test]
fn health_check_with_tls_implies_verified_tls_unless_it_is_turned_off() {
    let tls_of = |upstream: &str| {
        let start = DOCUMENTS.find("  upstream:").unwrap();
        let text = DOCUMENTS.replace(&DOCUMENTS[start..DOCUMENTS.find("  jwt:").unwrap()], upstream);
        let fleet = edited(DOCUMENTS, &text.replace("tcp: {}", "http: { path: /, tls: true }")).unwrap().fleet;
        fleet.upstream_tls(fleet.services[0].classes[0]).map(|tls| (tls.ca_file, tls.names))
    };
    assert_eq!(tls_of(""), Some(("/etc/ssl/certs/ca-certificates.crt".to_owned(), vec!["10.7.0.1".to_owned()])));
    assert_eq!(tls_of("  upstream: { tls: { enabled: false } }\n"), None);
}
