//! The conditions under which the claims of a request's tokens select a class.
//!
//! A request can have a token in each location, and each token an array of values. A rule for every subset of the
//! classes would be too many. So there is one for each class and location, which also rules out the values of all
//! classes that its result would violate.

use super::{Choice, Conditions, Selected};
use crate::matchers::{self, metadata};
use crate::tokens;
use envoy_types::pb::envoy::r#type::matcher::v3::MetadataMatcher;
use std::collections::BTreeMap;
use tidegate_domain::{ClassIx, ClassMatch, Fleet, Permitted, Service};
use tidegate_proto::tokens::{Location, VERIFYING_FILTER};

/// The selector of one class.
struct Claim<'a> {
    class: ClassIx,
    path: Vec<&'a str>,
    value: &'a str,
    in_array: bool,
}

/// The classes of one service that tokens select.
pub(super) struct Claims<'a> {
    fleet: &'a Fleet,
    all: Vec<Claim<'a>>,
    locations: Vec<Location>,
}

impl<'a> Claims<'a> {
    pub(super) fn of(fleet: &'a Fleet, service: &Service) -> Self {
        let mut all = Vec::new();
        for &class in &service.classes {
            if let ClassMatch::Claim { parents, name, value, in_array } = &fleet.classes[class.at()].matched_by {
                let path = parents.iter().chain([name]).map(String::as_str).collect();
                all.push(Claim { class, path, value, in_array: *in_array });
            }
        }
        let locations = service.jwt.as_ref().map_or_else(|| vec![Location::Header], tokens::locations);
        let mut claims = Self { fleet, all, locations };
        if claims.may_select_several() {
            // A wider class may conflict with the request's path, which gets a refusal, although a stricter class of
            // the same request lies within both. So the stricter one must be tried first.
            claims.all.sort_by_key(|claim| match &fleet.classes[claim.class.at()].permitted {
                Permitted::Only(countries) => countries.len(),
                Permitted::Anywhere => usize::MAX,
            });
        }
        claims
    }

    fn may_select_several(&self) -> bool {
        self.locations.len() > 1 || self.all.iter().any(|claim| claim.in_array)
    }

    /// The headers that carry a token on which a request's class depends.
    pub(super) fn header_names(&self) -> Vec<&'static str> {
        if self.all.is_empty() {
            Vec::new()
        } else if self.locations.contains(&Location::Cookie) {
            vec!["authorization", "cookie"]
        } else {
            vec!["authorization"]
        }
    }

    /// Whether some token would keep a request out of a country in which `selected` serves it.
    pub(super) fn could_narrow(&self, selected: Selected) -> bool {
        let (Selected::Class(served) | Selected::Unmatched(served)) = selected else { return false };
        self.all.iter().any(|claim| !self.fleet.is_class_within(served, claim.class))
    }

    /// One choice for each class and location, and last the one for a request without a token.
    pub(super) fn choices(&self) -> Vec<Choice> {
        if self.all.is_empty() {
            return vec![Choice::default()];
        }
        let mut choices = Vec::new();
        for claim in &self.all {
            for &location in &self.locations {
                let headers = Vec::from_iter((location == Location::Header).then(matchers::single_token));
                let conditions = Conditions { headers, claims: vec![has_any(location, &claim.path, &[claim])] };
                choices.push(Choice { has_token: true, ..Choice::new(conditions, Some(claim.class), true) });
            }
        }
        let elsewhere = self.locations.iter().filter(|location| **location != Location::Header);
        let absent = Conditions {
            headers: vec![matchers::presence("authorization", false)],
            claims: elsewhere.map(|location| metadata::not(metadata::verified(*location))).collect(),
        };
        choices.push(Choice { lacks_token: true, ..Choice::new(absent, None, false) });
        choices
    }

    /// Matches a request unless one of its tokens has the value of a class that `served` does not lie within.
    pub(super) fn none_stricter_than(&self, served: ClassIx) -> Vec<MetadataMatcher> {
        if !self.may_select_several() {
            return Vec::new();
        }
        // A value in an array counts here even if its class wants a string, because a backend may still act on it.
        let violated = self.all.iter().filter(|claim| !self.fleet.is_class_within(served, claim.class));
        let violated: Vec<Claim<'_>> =
            violated.map(|claim| Claim { in_array: true, path: claim.path.clone(), ..*claim }).collect();
        self.locations.iter().flat_map(|location| has_none(*location, &violated)).collect()
    }

    /// The rules that precede those of the classes. One token that selects a class must not excuse another that does
    /// not.
    pub(super) fn first_rules(&self) -> Vec<(Conditions, Selected)> {
        if self.all.is_empty() || self.locations.len() == 1 {
            return Vec::new();
        }
        let other_authorization =
            vec![matchers::presence("authorization", true), matchers::not(matchers::single_token())];
        let mut rules = vec![(Conditions::from(other_authorization), Selected::NoClass)];
        for &location in &self.locations {
            let mut claims = vec![metadata::verified(location)];
            claims.extend(has_none(location, &self.all));
            rules.push((Conditions { headers: Vec::new(), claims }, Selected::NoClass));
        }
        rules
    }

    /// The rules that follow those of the classes, for a bearer token that has selected none. Either it is verified
    /// and has no class, or Envoy has yet to verify it.
    pub(super) fn last_rules(&self) -> Vec<(Conditions, Selected)> {
        if self.all.is_empty() {
            return Vec::new();
        }
        let verified = Conditions { headers: Vec::new(), claims: vec![metadata::verified(Location::Header)] };
        let to_be_verified = vec![matchers::single_token(), matchers::filter_will_run(VERIFYING_FILTER)];
        vec![
            (verified, Selected::NoClass),
            (Conditions::from(to_be_verified), Selected::Provisional),
            (Conditions::from(vec![matchers::single_token()]), Selected::InvalidToken),
        ]
    }
}

/// Matches if the token in `location` has the value of one of `claims` at `path`.
fn has_any(location: Location, path: &[&str], claims: &[&Claim<'_>]) -> MetadataMatcher {
    let mut patterns = Vec::new();
    for claim in claims {
        patterns.push(metadata::equal_to(claim.value));
        if claim.in_array {
            patterns.push(metadata::array_with(claim.value));
        }
    }
    metadata::claim(location, path, metadata::any_of(patterns))
}

/// Together, these match if `location` has no token with the value of one of `claims`.
fn has_none(location: Location, claims: &[Claim<'_>]) -> Vec<MetadataMatcher> {
    let mut by_path: BTreeMap<&[&str], Vec<&Claim<'_>>> = BTreeMap::new();
    for claim in claims {
        by_path.entry(claim.path.as_slice()).or_default().push(claim);
    }
    by_path.into_iter().map(|(path, claims)| metadata::not(has_any(location, path, &claims))).collect()
}
