//! Redirects that leave a class, a wider `unmatched`, and what the policy's exclusions do to a fleet.

use super::*;
use tidegate_domain::{ClassIx, ClassMatch, Jurisdiction, Permitted, PolicyMask};

const HOST: &str = "{ host: eu.shop.test }";
const PATH: &str = "{ pathPrefix: /eu }";
const HEADER: &str = "{ header: { name: x-class, value: eu } }";
const TOKEN: &str = "{ jwtClaim: { name: region, value: eu } }";
const WIDE_FALLBACK: &str = "unmatched: open";

/// The example, with a service `shop` whose class `eu` has `selector`, and a service `blog` that may be anywhere.
fn shop(selector: &str, routes: &str, fallback: &str) -> Loaded {
    let text = format!(
        r#"
apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: {{ name: front, address: 0.0.0.0, port: 80, trustedHops: [10.0.9.0/24] }}
  domains: ["*.shop.test"]
  routes: [{routes}]
  healthCheck: {{ tcp: {{}} }}
  jwt: {{ issuer: "https://id.test", jwks: {{ keys: [{{ kty: OKP, crv: Ed25519, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }}] }} }}
  {fallback}
  classes:
    - {{ name: eu, permitted: [DE, NL], clientCanSet: true, match: {selector} }}
    - {{ name: open, permitted: [anywhere], match: {{ host: www.shop.test }} }}
  endpoints: [{{ region: aws/eu-central-1, host: 10.7.0.1, port: 80 }}]
---
apiVersion: tidegate/v1
kind: Service
name: blog
spec:
  listener: {{ name: other, address: 0.0.0.0, port: 8080, trustedHops: [] }}
  domains: [blog.test, eu.shop.test]
  healthCheck: {{ tcp: {{}} }}
  classes: [{{ name: eu, permitted: [anywhere] }}]
  endpoints: [{{ region: aws/eu-central-1, host: 10.7.0.2, port: 80 }}]
"#
    );
    load([example_payroll(), vec![("shop.yaml".to_owned(), text)]].concat())
}

fn redirect(prefix: &str, to: &str) -> String {
    format!("{{ prefix: {prefix}, requestRedirect: {{ {to} }} }}")
}

/// The faults of the redirects alone. Many of them need a wider class, which is a fault of its own.
fn redirect_faults(loaded: Loaded) -> Vec<Diagnostic> {
    loaded.faults.into_iter().filter(|fault| fault.key.ends_with("requestRedirect")).collect()
}

fn count_redirect_faults(fleet: &Fleet) -> usize {
    faults(fleet, &PolicyMask::default()).iter().filter(|fault| fault.hint.ends_with("remove the redirect")).count()
}

fn class(fleet: &Fleet, name: &str) -> ClassIx {
    (0..fleet.classes.len()).map(ClassIx::from).find(|class| fleet.class_name(*class) == name).unwrap()
}

fn country(code: &str) -> Jurisdiction {
    Jurisdiction::new(code).unwrap()
}

fn excluding(fleet: &Fleet, name: &str, code: &str) -> PolicyMask {
    let excluded = [((class(fleet, name), country(code)), "an audit".to_owned())].into();
    PolicyMask { excluded, ..PolicyMask::default() }
}

#[test]
fn redirect_is_a_fault_if_a_request_can_lose_its_class() {
    for (selector, prefix, to, fallback, wider) in [
        (HOST, "/", "hostname: www.shop.test, statusCode: 307", "", Some("shop/open")),
        (HOST, "/", "hostname: WWW.shop.test, statusCode: 301", "", Some("shop/open")),
        (HOST, "/", "hostname: new.shop.test", WIDE_FALLBACK, Some("shop/open")),
        (HOST, "/", "hostname: new.shop.test", "", None),
        (HOST, "/", "hostname: blog.test", "", Some("blog/eu")),
        (HOST, "/", "port: 8080", "", Some("blog/eu")),
        (HOST, "/a", "path: { replaceFullPath: /b }", WIDE_FALLBACK, None),
        (HOST, "/", "hostname: eu.shop.test", WIDE_FALLBACK, None),
        (PATH, "/eu/v1", "path: { replacePrefixMatch: /v2 }, statusCode: 308", WIDE_FALLBACK, Some("shop/open")),
        // The fallback is strict, but a request to www.shop.test has only its path to keep it in `eu`.
        (PATH, "/eu/v1", "path: { replacePrefixMatch: /v2 }", "", Some("shop/open")),
        (PATH, "/", "path: { replacePrefixMatch: /v2 }", WIDE_FALLBACK, Some("shop/open")),
        (PATH, "/e", "path: { replaceFullPath: /b }", WIDE_FALLBACK, Some("shop/open")),
        (PATH, "/eu/a", "path: { replacePrefixMatch: /europe }", WIDE_FALLBACK, Some("shop/open")),
        (PATH, "/eu/a", "path: { replaceFullPath: /eu/../b }", WIDE_FALLBACK, Some("shop/open")),
        (PATH, "/eu/v1", "path: { replacePrefixMatch: /eu/v2 }", WIDE_FALLBACK, None),
        (PATH, "/old", "path: { replacePrefixMatch: /new }", "", None),
        (PATH, "/", "hostname: www.shop.test", WIDE_FALLBACK, None),
        (HEADER, "/", "hostname: www.shop.test", WIDE_FALLBACK, None),
        (HEADER, "/", "hostname: blog.test", WIDE_FALLBACK, Some("blog/eu")),
        (TOKEN, "/", "hostname: new.shop.test", WIDE_FALLBACK, Some("shop/open")),
        (TOKEN, "/a", "path: { replaceFullPath: /b }", WIDE_FALLBACK, None),
    ] {
        let faults = redirect_faults(shop(selector, &redirect(prefix, to), fallback));
        let found: Vec<_> = faults.iter().filter_map(|fault| fault.what.split('`').nth(5)).collect();
        assert_eq!(found, Vec::from_iter(wider), "{selector} {prefix} {to} {fallback}: {faults:?}");
    }
}

#[test]
fn redirect_is_followed_to_the_location_that_its_route_sets() {
    for (edit, location, count) in [
        ("set", "http://www.shop.test/pub/x", 1),
        ("add", "/pub?/eu", 1),
        ("set", "//blog.test:8080", 1),
        ("set", "../pub", 1),
        ("set", "http://www.shop.test/eu/c?a", 0),
    ] {
        let to = "requestRedirect: { path: { replaceFullPath: /eu/b } }";
        let modifier = format!(r#"responseHeaderModifier: {{ {edit}: [{{ name: Location, value: "{location}" }}] }}"#);
        let found = redirect_faults(shop(PATH, &format!("{{ prefix: /eu/a, {to}, {modifier} }}"), WIDE_FALLBACK));
        assert_eq!(found.len(), count, "{edit} {location}: {found:?}");
    }
}

#[test]
fn redirect_to_the_port_of_a_wider_tcp_service_is_a_fault() {
    for (port, count) in [(8080, 1), (8081, 0)] {
        let mut fleet = shop(PATH, &redirect("/", &format!("port: {port}")), "").fleet;
        let blog = fleet.classes[class(&fleet, "blog/eu").at()].service;
        fleet.services[blog.at()].listener.settings.tcp = true;
        fleet.services[blog.at()].domains = vec!["*".to_owned()];
        let found = faults(&fleet, &PolicyMask::default());
        assert_eq!(found.iter().filter(|fault| fault.what.ends_with("`blog/eu`")).count(), count, "{found:?}");
    }
}

#[test]
fn host_that_passes_to_a_wider_service_is_a_widening() {
    let before = shop(HOST, "{ prefix: / }", "").fleet;
    let [shop, blog] = ["shop/eu", "blog/eu"].map(|name| before.classes[class(&before, name).at()].service);
    let mut after = before.clone();
    after.services[blog.at()].listener = before.services[shop.at()].listener.clone();
    let line = "requests to `eu.shop.test` on port 80 are now served as blog/eu (anywhere) and were served as \
                shop/eu (DE, NL)";
    assert_eq!(compare(&before, &after).widenings, [line]);
    let back = compare(&after, &before);
    assert_eq!((back.widenings.len(), back.narrowings.len()), (0, 1), "{back}");
}

#[test]
fn route_that_loses_its_stricter_backend_is_a_widening() {
    let mut before = shop(HOST, "{ prefix: /hr }, { prefix: / }", "").fleet;
    let strict = class(&before, "blog/eu");
    before.classes[strict.at()].permitted = Permitted::Only([country("DE")].into());
    let shop = before.classes[class(&before, "shop/eu").at()].service;
    let mut after = before.clone();
    after.services[shop.at()].routes.remove(0);
    before.services[shop.at()].routes[0].options.backend = tidegate_domain::Name::new("blog").ok();
    let line = "shop/eu: requests to `/hr` are now served as shop/eu (DE, NL) and were served as blog/eu (DE)";
    assert_eq!(compare(&before, &after).widenings, [line]);
    assert_eq!(compare(&after, &before).widenings, Vec::<String>::new());
}

#[test]
fn endpoint_that_is_listed_in_another_country_is_a_widening() {
    let before = shop(HOST, "{ prefix: / }", "").fleet;
    let dutch = before.regions.iter().position(|region| region.jurisdiction == country("NL")).unwrap();
    let mut after = before.clone();
    after.endpoints.iter_mut().find(|endpoint| endpoint.host == "10.7.0.1").unwrap().region = dutch.into();
    assert_eq!(compare(&before, &after).widenings, ["endpoint 10.7.0.1:80: its jurisdiction is now NL and was DE"]);
}

#[test]
fn hint_names_the_other_service_to_which_a_redirect_leads() {
    let found = shop(PATH, &redirect("/eu", "hostname: blog.test"), "").faults;
    assert_eq!(found[0].hint, "give these requests an equally strict class in `blog`, or remove the redirect");
}

#[test]
fn redirect_that_a_class_never_reaches_is_no_fault() {
    let rest = redirect("/", "path: { replaceFullPath: /home }");
    assert_eq!(redirect_faults(shop(PATH, &format!("{{ prefix: /eu }}, {rest}"), WIDE_FALLBACK)), []);
    let only_get = shop(PATH, &format!("{{ prefix: /eu, methods: [GET] }}, {rest}"), WIDE_FALLBACK);
    assert_eq!(redirect_faults(only_get).len(), 1);
}

/// The faults of the redirects of `shop` if both of its classes are selected by `x-class`.
fn faults_with_header_classes(routes: &str, fallback: &str) -> usize {
    let mut fleet = shop(HEADER, routes, fallback).fleet;
    let open = class(&fleet, "shop/open");
    fleet.classes[open.at()].matched_by = ClassMatch::Header { name: "x-class".to_owned(), value: "open".to_owned() };
    count_redirect_faults(&fleet)
}

#[test]
fn redirect_that_a_header_keeps_from_a_class_is_no_fault() {
    let only =
        |value: &str, action: &str| format!("{{ prefix: /, headers: [{{ name: x-class, value: {value} }}]{action} }}");
    let to_blog = ", requestRedirect: { hostname: blog.test }";
    assert_eq!(faults_with_header_classes(&only("open", to_blog), ""), 0);
    assert_eq!(faults_with_header_classes(&only("eu", to_blog), ""), 1);
    let shielded = format!("{}, {}", only("eu", ""), redirect("/", "hostname: blog.test"));
    assert_eq!(faults_with_header_classes(&shielded, WIDE_FALLBACK), 0);
    // Requests without the header are in `eu` too, and they reach the redirect.
    assert_eq!(faults_with_header_classes(&shielded, ""), 1);
}

#[test]
fn default_domain_covers_only_hosts_that_are_related_to_those_of_the_fleet() {
    for (host, count) in [("login.provider.test", 0), ("new.shop.test", 1)] {
        let mut fleet = shop(HOST, &redirect("/", &format!("hostname: {host}")), WIDE_FALLBACK).fleet;
        let shop = fleet.classes[class(&fleet, "shop/eu").at()].service;
        fleet.services[shop.at()].domains = vec!["*".to_owned()];
        assert_eq!(count_redirect_faults(&fleet), count, "{host}");
    }
}

#[test]
fn fault_loads_but_is_an_error_for_a_new_revision_and_a_widening() {
    let leaking = shop(HOST, &redirect("/", "hostname: www.shop.test, statusCode: 307"), "");
    let what = "the 307 redirect of `/` sends requests of class `shop/eu` to the wider class `shop/open`";
    assert_eq!(compare(&shop(HOST, "{ prefix: / }", "").fleet, &leaking.fleet).widenings, [what]);
    assert!(compare(&leaking.fleet, &leaking.fleet).widenings.is_empty());
    let errors = leaking.refuse_faults().unwrap_err().to_string();
    assert!(errors.starts_with(&format!("error: shop.yaml:8: spec.routes[0].requestRedirect: {what}; ")), "{errors}");
}

#[test]
fn redirect_out_of_the_fleet_is_a_warning() {
    let loaded = shop(HOST, &redirect("/", "hostname: elsewhere.test"), "");
    assert_eq!(loaded.faults, []);
    let is_warning = |warning: &Diagnostic| warning.what.ends_with("`elsewhere.test`, which is outside the fleet");
    assert!(loaded.warnings.iter().any(is_warning), "{:?}", loaded.warnings);
}

fn fallback_fault(loaded: &Loaded) -> Option<String> {
    loaded.faults.iter().find(|found| found.key.ends_with("unmatched")).map(ToString::to_string)
}

#[test]
fn wider_unmatched_is_a_fault_with_what_to_write_instead() {
    for selector in [HOST, PATH, HEADER, TOKEN] {
        let fault = fallback_fault(&shop(selector, "{ prefix: / }", WIDE_FALLBACK)).unwrap();
        assert!(fault.contains("`open` is wider than `eu`"), "{fault}");
        assert!(fault.ends_with("narrow `open` to [DE, NL], or write `unmatched: eu`"), "{fault}");
        assert_eq!(fallback_fault(&shop(selector, "{ prefix: / }", "unmatched: eu")), None);
    }
}

#[test]
fn class_that_a_lost_header_would_widen_is_a_fault_that_envoy_cannot_see() {
    for (selector, fallback, keys) in [
        (HEADER, WIDE_FALLBACK, vec!["spec.unmatched", "spec.classes"]),
        (TOKEN, WIDE_FALLBACK, vec!["spec.unmatched", "spec.classes"]),
        (HEADER, "unmatched: eu", vec!["spec.classes"]),
        (TOKEN, "unmatched: eu", vec!["spec.classes"]),
        (HEADER, "", vec!["spec.classes"]),
        (HOST, WIDE_FALLBACK, vec![]),
        (PATH, WIDE_FALLBACK, vec![]),
        (HOST, "unmatched: eu", vec![]),
        (PATH, "unmatched: eu", vec![]),
    ] {
        let found = shop(selector, "{ prefix: / }", fallback).faults;
        let about_envoy = found.iter().filter(|fault| fault.what.contains("and cannot see that it did"));
        assert_eq!(about_envoy.map(|fault| fault.key.as_str()).collect::<Vec<_>>(), keys, "{selector} {fallback}");
    }
}

#[test]
fn fault_of_a_lost_header_names_every_class_to_narrow() {
    let classes = "  classes:
    - { name: by-host, permitted: [DE, NL, US], match: { host: payroll.example } }
    - { name: by-path, permitted: [NL, US], match: { pathPrefix: /b } }
";
    let found = load(edited(&[(SERVICE, "  classes:\n", classes)])).faults;
    let of_eu = found.iter().filter(|fault| fault.what.starts_with("requests of `payroll/eu`"));
    let hints: Vec<&str> = of_eu.map(|fault| fault.hint.as_str()).collect();
    assert_eq!(hints.len(), 2, "{found:?}");
    for expected in ["narrow `by-host` to [DE, NL], or select", "narrow `by-path` to [NL], or select"] {
        assert!(hints.iter().any(|hint| hint.starts_with(expected)), "{hints:?}");
    }
}

#[test]
fn fault_of_a_lost_selector_stays_the_same_when_only_the_fallback_is_repaired() {
    let known = faults(&shop(HEADER, "{ prefix: / }", WIDE_FALLBACK).fleet, &PolicyMask::default());
    let found = faults(&shop(HEADER, "{ prefix: / }", "").fleet, &PolicyMask::default());
    assert!(found.len() == 1 && found[0].is_among(&known), "{found:?}");
}

#[test]
fn policy_that_leaves_the_fallback_wider_gets_a_warning_with_what_else_to_narrow() {
    let mut fleet = shop(HOST, "{ prefix: / }", WIDE_FALLBACK).fleet;
    let open = class(&fleet, "shop/open");
    fleet.classes[open.at()].permitted = Permitted::Only(["DE", "NL"].map(country).into());
    let mask = excluding(&fleet, "shop/eu", "NL");
    assert_eq!(faults(&fleet, &mask), []);
    let hints: Vec<String> = policy_warnings(&fleet, &mask).into_iter().map(|warning| warning.hint).collect();
    assert_eq!(hints, ["narrow `open` to [DE], or write `unmatched: eu`"]);
}

#[test]
fn removing_the_cookie_of_a_token_that_selects_a_stricter_class_is_a_widening() {
    for (selector, count) in [(TOKEN, 1), (HOST, 0)] {
        let without = shop(selector, "{ prefix: / }", WIDE_FALLBACK).fleet;
        let mut with = without.clone();
        let service = with.classes[class(&with, "shop/eu").at()].service;
        with.services[service.at()].jwt.as_mut().unwrap().cookie = Some("session".to_owned());
        let widenings = compare(&with, &without).widenings;
        assert_eq!(widenings.len(), count, "{selector}: {widenings:?}");
        assert_eq!(compare(&without, &with).widenings, Vec::<String>::new(), "{selector}");
        assert_eq!(compare(&without, &with).narrowings.len(), count, "{selector}");
    }
}

#[test]
fn no_example_has_a_fault() {
    for (name, files) in EXAMPLES {
        let loaded = load(files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect());
        assert_eq!(loaded.faults, [], "{name}");
    }
}

#[test]
fn exclusion_follows_a_backend_ref_and_leaves_other_classes_alone() {
    let mut fleet = shop(HOST, "{ prefix: / }", "").fleet;
    let shop = fleet.classes[class(&fleet, "shop/eu").at()].service;
    fleet.services[shop.at()].routes[0].options.backend = tidegate_domain::Name::new("blog").ok();
    let restricted = fleet.restricted(&excluding(&fleet, "shop/eu", "NL"), &[]);
    let permitted = |name| &restricted.classes[class(&fleet, name).at()].permitted;
    assert_eq!(*permitted("shop/eu"), Permitted::Only([country("DE")].into()));
    assert!(!permitted("blog/eu").contains(country("NL")) && permitted("blog/eu").contains(country("DE")));
    assert_eq!(*permitted("shop/open"), Permitted::Anywhere);
}

#[test]
fn class_that_loses_one_country_of_anywhere_still_contains_the_stricter_ones() {
    let mut fleet = shop(HOST, "{ prefix: / }", "").fleet;
    let eu = class(&fleet, "shop/eu");
    // No region or client group is in Malta.
    fleet.classes[eu.at()].permitted = Permitted::Only(["DE", "MT"].map(country).into());
    let restricted = fleet.restricted(&excluding(&fleet, "shop/open", "US"), &[]);
    assert_eq!(restricted.fallback_class(fleet.classes[eu.at()].service), Some(eu));
}

#[test]
fn policy_warnings_name_the_edges_that_refuse_a_class() {
    let fleet = fleet(&[]);
    let warnings = policy_warnings(&fleet, &excluding(&fleet, "payroll/open", "US"));
    let found: Vec<&str> = warnings.iter().map(|warning| warning.what.as_str()).collect();
    assert_eq!(found, ["the edges of `edge-us` refuse `payroll/open`, because the policy denies US (an audit)"]);
}

#[test]
fn fault_stays_the_same_when_a_narrowing_makes_another_class_leak_on_its_route() {
    let before = shop(HOST, &redirect("/", "hostname: blog.test"), "").fleet;
    let after = before.restricted(&excluding(&before, "shop/open", "US"), &[]);
    let [known, found] = [&before, &after].map(|fleet| faults(fleet, &PolicyMask::default()));
    assert_eq!((known.len(), found.len()), (1, 2));
    assert!(found.iter().all(|fault| fault.is_among(&known)));
    let other = shop(HOST, &redirect("/", "hostname: www.shop.test"), "").fleet;
    assert!(!faults(&other, &PolicyMask::default())[0].is_among(&known));
}

#[test]
fn changed_selector_is_a_widening_if_its_requests_can_match_a_wider_class() {
    let header = |name: &str, value: &str| ClassMatch::Header { name: name.to_owned(), value: value.to_owned() };
    let host = |name: &str| ClassMatch::Host(name.to_owned());
    let path = |prefix: &str| ClassMatch::PathPrefix(prefix.to_owned());
    let certificate = |name: &str| ClassMatch::ClientCertificate(name.to_owned());
    let claim = |value: &str, in_array: bool| ClassMatch::Claim {
        parents: Vec::new(),
        name: "region".to_owned(),
        value: value.to_owned(),
        in_array,
    };
    let base = shop(HOST, "{ prefix: / }", "").fleet;
    let with = |strict: &ClassMatch, wide: &ClassMatch| {
        let mut fleet = base.clone();
        fleet.classes[class(&base, "shop/eu").at()].matched_by = strict.clone();
        fleet.classes[class(&base, "shop/open").at()].matched_by = wide.clone();
        fleet
    };
    for (before, after, wide, count) in [
        (claim("de", true), claim("dee", true), claim("all", true), 1),
        (claim("de", false), claim("dee", false), claim("all", false), 0),
        (claim("de", false), claim("de", true), claim("all", true), 0),
        // A token or a class header with an unknown value is refused.
        (claim("de", true), claim("dee", true), host("a"), 0),
        (header("x", "de"), header("x", "dee"), host("a"), 0),
        (header("x", "de"), header("y", "de"), host("a"), 1),
        (claim("de", true), path("/de"), host("a"), 1),
        (path("/de"), path("/dee"), host("a"), 1),
        (path("/de"), path("/de/v1"), host("a"), 1),
        (path("/de/v1"), path("/de"), host("a"), 0),
        (path("/de"), path("/dee"), path("/all"), 0),
        (host("de"), host("dee"), path("/all"), 1),
        (host("de"), host("dee"), host("a"), 0),
        (certificate("de"), certificate("dee"), certificate("all"), 1),
    ] {
        let widenings = compare(&with(&before, &wide), &with(&after, &wide)).widenings;
        assert_eq!(widenings.len(), count, "{before:?} to {after:?} beside {wide:?}: {widenings:?}");
    }
}

#[test]
fn class_header_that_is_no_longer_trusted_is_a_widening_beside_a_wider_host() {
    let before = shop(HEADER, "{ prefix: / }", "").fleet;
    let mut after = before.clone();
    let service = after.classes[class(&after, "shop/eu").at()].service;
    after.services[service.at()].listener.settings.trusted_hops =
        Some(tidegate_domain::TrustedHops { is_chained: false, ranges: Vec::new() });
    let line =
        "shop: the class header of 10.0.9.0/24 may now be ignored, and its requests served as shop/open (anywhere)";
    assert_eq!(compare(&before, &after).widenings, [line]);
}

#[test]
fn region_in_the_wrong_country_loads_as_a_fault() {
    let loaded = load(edited(&[("places.yaml", "jurisdiction: BE", "jurisdiction: FR")]));
    let expected = "gcp/europe-west1 is declared in FR, but its provider runs it in BE; write `jurisdiction: BE`";
    let found = faults(&loaded.fleet, &PolicyMask::default());
    assert!(found.len() == 1 && found[0].to_string().starts_with(expected), "{found:?}");
    let errors = loaded.refuse_faults().unwrap_err().to_string();
    assert!(errors.starts_with("error: places.yaml:") && errors.contains(expected), "{errors}");
}

#[test]
fn restore_withholds_what_a_stricter_selector_forbids_and_names_missing_classes() {
    let routes = "{ prefix: / }";
    let backup = shop(HOST, routes, WIDE_FALLBACK).fleet;
    assert!(crate::restore_limits(&backup, &backup).is_empty());
    let stricter = crate::restore_limits(&backup, &shop(HOST, routes, "unmatched: eu").fleet);
    assert!(stricter.withheld.contains(&("shop/open".to_owned(), Jurisdiction::new("BE").unwrap())), "{stricter:?}");
    let lacking = crate::restore_limits(&backup, &fleet(&[]));
    assert!(lacking.withheld.is_empty() && lacking.unknown.contains("shop/eu"), "{lacking:?}");
}

#[test]
fn restore_withholds_a_country_whose_region_the_files_have_corrected() {
    let backup = fleet(&[("places.yaml", "jurisdiction: BE", "jurisdiction: NL")]);
    let withheld = crate::restore_limits(&backup, &fleet(&[])).withheld;
    assert!(withheld.contains(&("payroll/eu".to_owned(), Jurisdiction::new("NL").unwrap())), "{withheld:?}");
}

#[test]
fn restore_finds_a_renamed_class_by_its_selector_or_else_uses_the_countries_of_all() {
    let backup = fleet(&[]);
    let countries_of_eu = |edits: &[(&str, &str, &str)]| {
        let limits = crate::restore_limits(&backup, &fleet(edits));
        assert!(limits.unknown.is_empty(), "{limits:?}");
        let of_eu = limits.withheld.iter().filter(|(class, _)| class == "payroll/eu");
        of_eu.map(|(_, country)| country.to_string()).collect::<Vec<_>>()
    };
    let renamed = (SERVICE, "- name: eu\n", "- name: europe\n");
    let narrowed = (SERVICE, "permitted: [DE, NL]", "permitted: [NL]");
    assert!(countries_of_eu(&[renamed]).is_empty());
    assert_eq!(countries_of_eu(&[renamed, narrowed]), ["DE"]);
    let other_service = (SERVICE, "name: payroll\n", "name: wages\n");
    assert_eq!(countries_of_eu(&[renamed, narrowed, other_service]), ["DE"]);
    assert_eq!(countries_of_eu(&[narrowed, other_service, (SERVICE, "port: 10000", "port: 10001")]), ["DE"]);
    // One of the service's classes permits only the US.
    assert_eq!(countries_of_eu(&[renamed, (SERVICE, "value: eu }", "value: europe }")]), ["DE", "NL"]);
}
