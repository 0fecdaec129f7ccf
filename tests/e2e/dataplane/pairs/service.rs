//! The configuration of a case. Cases with equal configurations share a service.

use super::case::Case;
use super::features::{Feature, Section, Selector, Setting};
use std::collections::BTreeSet;

/// A request that loses its class goes to Belgium, and one that misses its route gets 404.
const TEMPLATE: &str = "
apiVersion: tidegate/v1
kind: Service
name: NAME
spec:
  listener: { LISTENER_KEYS }
  domains: [NAME.pairs.test, eu-NAME.pairs.test, open-NAME.pairs.test]
  routes: [{ prefix: /eu/v1, ROUTE_KEYS }, { path: /unclassified }]
  healthCheck: { tcp: {}, interval: 5s, timeout: 2s, unhealthyAfter: 20, healthyAfter: 1 }
  upstream: { connectTimeout: 5s, UPSTREAM_KEYS }
  unmatched: open
  endpoints: [ENDPOINTS]
";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Service {
    settings: BTreeSet<Setting>,
    selectors: Vec<Selector>,
    has_nested_claim: bool,
    has_canary: bool,
}

impl Service {
    pub(super) fn of(case: &Case) -> Self {
        Self {
            settings: case.features.iter().flat_map(|feature| feature.settings()).copied().collect(),
            selectors: case.selectors(),
            has_nested_claim: case.has(Feature::NestedClaim),
            has_canary: case.has(Feature::WeightedBackends),
        }
    }

    /// The settings of one section, each followed by a comma.
    fn keys(&self, section: Section) -> String {
        let mut keys = String::new();
        for (_, yaml) in self.settings.iter().filter(|(own, _)| *own == section) {
            keys += yaml;
            keys += ", ";
        }
        keys
    }

    /// Services can share a listener if these are equal. Every listener has an access log, which shows the class.
    pub(super) fn listener_keys(&self) -> String {
        let mut keys = self.keys(Section::Listener);
        let tls = self.keys(Section::ListenerTls);
        if !tls.is_empty() {
            keys += &format!("tls: {{ {tls} }}, ");
        }
        keys + "accessLog: DIR/access.log"
    }

    /// The service's document, and that of its canary if it has one. The caller replaces `JWKS`.
    pub(super) fn documents(&self, name: &str, listener: &str) -> Vec<String> {
        let common = TEMPLATE
            .replace("LISTENER_KEYS", &format!("LISTEN({listener}), {}", self.listener_keys()))
            .replace("UPSTREAM_KEYS", &self.keys(Section::Upstream));
        let own = common.replace("ROUTE_KEYS", &self.keys(Section::Route)) + &self.jwt() + &self.classes();
        let mut documents = vec![own.replace("NAME", name)];
        if self.has_canary {
            let canary = common.replace("ROUTE_KEYS", "") + &classes("host: eu-NAME.pairs.test", None, "");
            documents.push(canary.replace("NAME", &format!("{name}-canary")));
        }
        documents
    }

    fn jwt(&self) -> String {
        if !self.selectors.contains(&Selector::Token) {
            return String::new();
        }
        format!("  jwt: {{ issuer: 'https://id.test', audiences: [app], jwks: JWKS, {} }}\n", self.keys(Section::Jwt))
    }

    fn classes(&self) -> String {
        let wide = self.selectors.get(1).map(|selector| self.match_keys(*selector));
        classes(self.match_keys(self.selectors[0]), wide, &self.keys(Section::Class))
    }

    fn match_keys(&self, selector: Selector) -> &'static str {
        match selector {
            Selector::Host => "host: eu-NAME.pairs.test",
            Selector::Header => "header: { name: x-class, value: eu }",
            Selector::Path => "pathPrefix: /eu",
            Selector::Certificate => "clientCertificate: 'spiffe://test/eu/*'",
            Selector::Token if self.has_nested_claim => "jwtClaim: { path: [org, regions], contains: eu }",
            Selector::Token => "jwtClaim: { name: 'https://id.test/region', value: eu }",
        }
    }
}

/// The classes `eu` and `open`, and `wide` if it has a selector. Of these, only `eu` keeps a request from Belgium.
fn classes(eu_match: &str, wide_match: Option<&str>, eu_keys: &str) -> String {
    let class = |name: &str, permitted: &str, selector: &str, keys: &str| {
        let common = "clientCanSet: true, demand: { edge-de: 1 rps }";
        format!("    - {{ name: {name}, permitted: [{permitted}], match: {{ {selector} }}, {keys}{common} }}\n")
    };
    let eu = class("eu", "DE", eu_match, eu_keys);
    let wide = wide_match.map(|selector| class("wide", "BE, DE", selector, "")).unwrap_or_default();
    let open = class("open", "anywhere", "host: open-NAME.pairs.test", "");
    format!("  classes:\n{eu}{wide}{open}")
}
