//! `normalizePath: false`, which is refused wherever a path decides something.

use super::*;

const SERVICES: &str = "
apiVersion: tidegate/v1
kind: Service
name: files
spec:
  listener: { name: s3, address: 0.0.0.0, port: 9000, trustedHops: [], normalizePath: false }
  domains: [files.test]
  routes: [{ prefix: /, methods: [GET], backendRef: { name: cache } }, { prefix: / }]
  classes: [{ name: eu, permitted: [DE] }]
  endpoints: [{ region: aws/eu-central-1, host: 10.7.0.1, port: 80 }]
---
apiVersion: tidegate/v1
kind: Service
name: cache
spec:
  listener: { name: other, address: 0.0.0.0, port: 9001, trustedHops: [] }
  domains: [cache.test]
  classes: [{ permitted: [DE], name: eu }]
  endpoints: [{ region: aws/eu-central-1, host: 10.7.0.2, port: 80 }]
";

fn with(from: &str, to: &str) -> Result<Loaded, Diagnostics> {
    assert!(SERVICES.contains(from), "{from}");
    load_documents([example_payroll(), vec![("files.yaml".to_owned(), SERVICES.replacen(from, to, 1))]].concat())
}

#[test]
fn listener_keeps_paths_if_nothing_depends_on_them() {
    let keeping = with("", "").unwrap().fleet;
    assert!(keeping.services[keeping.service_named("files").unwrap().at()].listener.settings.keeps_paths);
    let change = compare(&with("normalizePath: false", "normalizePath: true").unwrap().fleet, &keeping);
    assert_eq!(change.changes, ["Service files listener.normalizePath: none -> false"]);
}

#[test]
fn route_or_class_that_depends_on_the_path_is_refused() {
    let own_route = "`routes[1]` of `files` matches or replaces a part of the path";
    let shared = "name: s3, address: 0.0.0.0, port: 9000, trustedHops: []";
    for (from, to, expected) in [
        ("{ prefix: / }", "{ prefix: /public }", own_route),
        ("{ prefix: / }", "{ path: / }", own_route),
        ("{ prefix: / }", "{ prefix: /, urlRewrite: { path: { replacePrefixMatch: /bucket } } }", own_route),
        ("name: eu, permitted: [DE]", "name: eu, permitted: [DE], match: { pathPrefix: /eu }", "class `files/eu`"),
        ("permitted: [DE], name: eu", "permitted: [DE], name: eu, match: { pathPrefix: /eu }", "class `cache/eu`"),
        ("domains: [cache.test]", "routes: [{ prefix: /public }]", "`routes[0]` of `cache`"),
        ("name: other, address: 0.0.0.0, port: 9001, trustedHops: []", shared, "has other settings"),
    ] {
        let errors = with(from, to).expect_err(to).to_string();
        assert!(errors.contains(expected), "{to}: {errors}");
    }
}
