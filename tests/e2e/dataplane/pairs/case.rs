//! Generates a case for every pair of features, and derives the right outcome of its request.

use super::features::{Feature, Selector};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// One request with two features.
#[derive(Debug, Clone)]
pub(super) struct Case {
    /// Unique among all cases.
    pub(super) number: u16,
    pub(super) pair: [Feature; 2],
    /// The pair, and the features that it implies.
    pub(super) features: BTreeSet<Feature>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Served in Germany, as the class `eu`.
    Forwarded,
    Preflight,
    Redirect,
    InvalidToken,
    BodyTooLarge,
    /// A status with a value of `x-tidegate-refusal`.
    Refused(u16, &'static str),
}

/// The features that keep a request from its backend, in the order in which a proxy applies them.
const EARLY_OUTCOMES: [(Feature, Outcome); 8] = [
    (Feature::DeniedAddress, Outcome::Refused(403, "address")),
    (Feature::OverClientRate, Outcome::Refused(429, "client-rate")),
    (Feature::Preflight, Outcome::Preflight),
    (Feature::InvalidToken, Outcome::InvalidToken),
    (Feature::ForeignOrigin, Outcome::Refused(403, "origin")),
    (Feature::OverClassRate, Outcome::Refused(429, "class-rate")),
    (Feature::Redirect, Outcome::Redirect),
    (Feature::BodyTooLarge, Outcome::BodyTooLarge),
];

/// Every pair that can meet in one request. Two kinds of selector are tried in both orders, because the first wins.
pub(super) fn all() -> Vec<Case> {
    let mut cases = Vec::new();
    for &first in Feature::ALL {
        for &second in Feature::ALL {
            let case = Case::new(cases.len() as u16, [first, second]);
            let order_matters = case.selectors().len() == 2;
            if (first < second || order_matters) && case.is_possible() {
                cases.push(case);
            }
        }
    }
    cases
}

impl Case {
    fn new(number: u16, pair: [Feature; 2]) -> Self {
        let mut features = BTreeSet::from(pair);
        for feature in pair {
            features.extend(feature.implied());
        }
        Self { number, pair, features }
    }

    fn is_possible(&self) -> bool {
        let mut excluded = self.features.iter().flat_map(|feature| feature.excluded());
        !excluded.any(|feature| self.has(*feature))
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// One or two kinds of selector. The first selects the class `eu`, and the second selects the class `wide`.
    pub(super) fn selectors(&self) -> Vec<Selector> {
        let mut selectors: Vec<Selector> = self.pair.iter().filter_map(|feature| feature.selector()).collect();
        selectors.dedup();
        if selectors.is_empty() {
            selectors.push(Selector::Host);
        }
        selectors
    }

    pub(super) fn outcome(&self) -> Outcome {
        let early = EARLY_OUTCOMES.into_iter().find(|(feature, _)| self.has(*feature));
        early.map_or(Outcome::Forwarded, |(_, outcome)| outcome)
    }

    /// Each case has a client of its own, so that none uses up the rate of another.
    pub(super) fn client(&self) -> Ipv4Addr {
        self.address_in(if self.has(Feature::DeniedAddress) { 81 } else { 80 })
    }

    /// Another client that the address lists allow.
    pub(super) fn other_client(&self) -> Ipv4Addr {
        self.address_in(82)
    }

    fn address_in(&self, network: u8) -> Ipv4Addr {
        let [high, low] = self.number.to_be_bytes();
        Ipv4Addr::new(127, network, high, low)
    }

    /// The host that the request names.
    pub(super) fn host(&self, service: &str) -> String {
        let prefix = if self.selectors().contains(&Selector::Host) { "eu-" } else { "" };
        format!("{prefix}{service}.pairs.test")
    }

    /// The path below the route's prefix.
    pub(super) fn file(&self) -> &'static str {
        if self.has(Feature::EncodedPath) { "files/a%2Fb/50%25.pdf" } else { "a" }
    }
}
