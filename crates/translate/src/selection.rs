//! Turns a service's class selectors into an ordered list of matchers, each with the class that it selects.
//!
//! A request can select a class by its certificate, token, host, header and path at once, and they may disagree. It
//! must not go anywhere that one of them forbids, so the class whose permitted set is within all the others wins. If
//! there is none, the request is refused. A class header or token that selects no class is refused too, so only a
//! request that claims nothing gets the fallback ([`Fleet::fallback_class`]).
//!
//! A request that loses its selector leaves its countries if the fallback, or a class that it selects in another way,
//! is wider. Such a service also refuses the requests that show signs of that.
//!
//! In such a service, proxies refuse a request with one of these signs:
//!
//! - `Connection` names the class header, or `Authorization` where tokens select classes. **Envoy cannot see this**,
//!   except in a WebSocket upgrade, and serves the request as if it had no such header.
//! - A request without a verified token has an `access_token` parameter, or the cookie that `jwt.cookie` names, and a
//!   token could select a stricter class than its other selectors do. Cookies that `jwt` does not name are ignored.
//!
//! There is no implicit class for unmatched requests, because it would have no demand, priority or budget.

mod claims;
mod locations;

use crate::ambiguous_paths;
use crate::matchers::{self, ClassHeader};
use claims::Claims;
use envoy_types::pb::envoy::config::route::v3::HeaderMatcher;
use envoy_types::pb::envoy::r#type::matcher::v3::MetadataMatcher;
use std::collections::BTreeSet;
use tidegate_domain::{ClassIx, ClassMatch, Fleet, ServiceIx};

/// Conditions that must all hold.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Conditions {
    pub(crate) headers: Vec<HeaderMatcher>,
    pub(crate) claims: Vec<MetadataMatcher>,
}

impl From<Vec<HeaderMatcher>> for Conditions {
    fn from(headers: Vec<HeaderMatcher>) -> Self {
        Self { headers, claims: Vec::new() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selected {
    Class(ClassIx),
    /// The fallback class.
    Unmatched(ClassIx),
    /// 451, because the request does not select exactly one class.
    NoClass,
    /// 400, because a backend might read the path as that of another class.
    AmbiguousPath,
    /// 451, because `Connection` tells hops to remove a header that selects the class.
    RemovedSelector,
    /// 451, because a token that might select a stricter class is not where proxies verify it.
    UnverifiedToken,
    /// 401, because a token is in a place where proxies verify it, but was not verified.
    InvalidToken,
    /// 403, because a page that is not allowed to opens a WebSocket with the token's cookie.
    ForbiddenOrigin,
    /// Not known yet, because Envoy has still to verify the request's token. It then routes the request again.
    Provisional,
}

/// What one kind of selector, or a combination of kinds, says about a request.
#[derive(Clone, Default)]
struct Choice {
    conditions: Conditions,
    classes: Vec<ClassIx>,
    /// A certificate, token, host or listener selects a class, so an untrusted class header can be ignored instead of
    /// refused.
    overrides_header: bool,
    has_untrusted_header: bool,
    /// A token selects one of `classes`.
    has_token: bool,
    /// The service has classes that tokens select, and the request has neither a token nor an `Authorization` header.
    lacks_token: bool,
}

impl Choice {
    fn new(conditions: impl Into<Conditions>, class: Option<ClassIx>, overrides_header: bool) -> Self {
        Self {
            conditions: conditions.into(),
            classes: Vec::from_iter(class),
            overrides_header,
            has_untrusted_header: false,
            has_token: false,
            lacks_token: false,
        }
    }

    fn and(&self, other: &Self) -> Self {
        let mut both = self.clone();
        both.conditions.headers.extend_from_slice(&other.conditions.headers);
        both.conditions.claims.extend_from_slice(&other.conditions.claims);
        both.classes.extend(&other.classes);
        both.overrides_header |= other.overrides_header;
        both.has_untrusted_header |= other.has_untrusted_header;
        both.has_token |= other.has_token;
        both.lacks_token |= other.lacks_token;
        both
    }
}

/// The selectors of one service, by kind, except for its [`Claims`].
#[derive(Default)]
struct Selectors<'a> {
    certificates: Vec<(ClassIx, &'a str)>,
    headers: Vec<(ClassIx, ClassHeader<'a>)>,
    paths: Vec<(ClassIx, &'a str)>,
}

/// The rules of one virtual host, of which the first that matches applies. The last matches every request.
///
/// `fixed` are the classes that the host and the listener select. `trusted` is whether the peer may set a class header.
pub(crate) fn rules(
    fleet: &Fleet,
    service: ServiceIx,
    fixed: &[ClassIx],
    trusted: bool,
) -> Vec<(Conditions, Selected)> {
    let mut selectors = Selectors::default();
    let mut always = Choice { classes: fixed.to_vec(), overrides_header: !fixed.is_empty(), ..Choice::default() };
    for &class in &fleet.services[service.at()].classes {
        match &fleet.classes[class.at()].matched_by {
            ClassMatch::Header { name, value } => selectors.headers.push((class, (name, value))),
            ClassMatch::PathPrefix(prefix) => selectors.paths.push((class, prefix)),
            ClassMatch::ClientCertificate(name) => selectors.certificates.push((class, name)),
            ClassMatch::All => always.classes.push(class),
            ClassMatch::Host(_) | ClassMatch::Claim { .. } => {}
        }
    }
    let claims = Claims::of(fleet, &fleet.services[service.at()]);
    let kinds =
        [selectors.by_certificate(), claims.choices(), vec![always], selectors.by_header(trusted), selectors.by_path()];
    let mut combinations = vec![Choice::default()];
    for kind in &kinds {
        combinations = combinations.iter().flat_map(|so_far| kind.iter().map(|choice| so_far.and(choice))).collect();
    }

    let rule_for = |selected: Selected| move |matcher: HeaderMatcher| (Conditions::from(vec![matcher]), selected);
    let prefixes: Vec<&str> = selectors.paths.iter().map(|(_, prefix)| *prefix).collect();
    let mut rules: Vec<_> =
        ambiguous_paths::matchers(&prefixes).into_iter().map(rule_for(Selected::AmbiguousPath)).collect();
    rules.extend(
        matchers::misspelled_class_headers(&selectors.class_headers()).into_iter().map(rule_for(Selected::NoClass)),
    );
    let mut classes = fleet.services[service.at()].classes.iter();
    let has_wider_selector = classes.any(|class| fleet.wider_class_without_header(*class).is_some());
    if has_wider_selector || !fleet.exposed_classes(service).is_empty() {
        let mut names = selectors.header_names();
        names.extend(claims.header_names());
        rules.extend(names.into_iter().map(matchers::named_in_connection).map(rule_for(Selected::RemovedSelector)));
    }
    let jwt = fleet.services[service.at()].jwt.as_ref();
    if let Some(jwt) = jwt {
        rules.extend(locations::rules(&jwt.from));
    }
    rules.extend(claims.first_rules());
    let cookie = jwt.and_then(|jwt| jwt.cookie.as_deref());
    let fallback = fleet.fallback_class(service);
    for mut choice in combinations {
        let selected = resolve(fleet, &choice, fallback);
        if choice.has_token
            && let Selected::Class(served) = selected
        {
            choice.conditions.claims.extend(claims.none_stricter_than(served));
        }
        if choice.lacks_token && claims.could_narrow(selected) {
            for matcher in matchers::unverified_tokens(cookie) {
                let mut conditions = choice.conditions.clone();
                conditions.headers.push(matcher);
                rules.push((conditions, Selected::UnverifiedToken));
            }
        }
        // A combination that is refused normally needs no rule, because the last rule refuses whatever is left. With
        // path selectors it does: the rule for "any other path" has no condition on the path, and would match the
        // request first.
        if selected != Selected::NoClass || !prefixes.is_empty() {
            rules.push((choice.conditions, selected));
        }
    }
    rules.extend(claims.last_rules());
    if rules.last().is_none_or(|(conditions, _)| *conditions != Conditions::default()) {
        rules.push((Conditions::default(), Selected::NoClass));
    }
    rules
}

fn resolve(fleet: &Fleet, choice: &Choice, fallback: Option<ClassIx>) -> Selected {
    let permitted = |class: &ClassIx| &fleet.classes[class.at()].permitted;
    let is_strictest = |own: &&ClassIx| choice.classes.iter().all(|other| permitted(own).is_within(permitted(other)));
    if choice.has_untrusted_header && !choice.overrides_header {
        Selected::NoClass
    } else if choice.classes.is_empty() {
        fallback.map_or(Selected::NoClass, Selected::Unmatched)
    } else {
        choice.classes.iter().find(is_strictest).map_or(Selected::NoClass, |class| Selected::Class(*class))
    }
}

impl Selectors<'_> {
    fn class_headers(&self) -> Vec<ClassHeader<'_>> {
        self.headers.iter().map(|(_, header)| *header).collect()
    }

    fn header_names(&self) -> BTreeSet<&str> {
        self.headers.iter().map(|(_, (name, _))| *name).collect()
    }
}

/// Each method lists the choices of one kind, ending with the one that selects nothing.
impl Selectors<'_> {
    fn by_certificate(&self) -> Vec<Choice> {
        let only = |own: Option<ClassIx>| {
            let each = self.certificates.iter().map(|(class, name)| matchers::client_name(name, Some(*class) == own));
            Choice::new(each.collect::<Vec<_>>(), own, own.is_some())
        };
        self.certificates.iter().map(|(class, _)| only(Some(*class))).chain([only(None)]).collect()
    }

    fn by_header(&self, trusted: bool) -> Vec<Choice> {
        let all = self.class_headers();
        let absent = Choice::new(matchers::no_class_header(&all), None, false);
        if trusted {
            let with = |(class, header): &(ClassIx, ClassHeader<'_>)| {
                Choice::new(matchers::only_class(*header, &all), Some(*class), false)
            };
            return self.headers.iter().map(with).chain([absent]).collect();
        }
        // A service's classes all use one header name, so testing for the first is enough.
        let Some((name, _)) = all.first() else { return vec![absent] };
        let present = Choice::new(vec![matchers::presence(name, true)], None, false);
        vec![Choice { has_untrusted_header: true, ..present }, absent]
    }

    fn by_path(&self) -> Vec<Choice> {
        let below = |&(class, prefix): &(ClassIx, &str)| {
            matchers::paths_below(prefix).map(|matcher| Choice::new(vec![matcher], Some(class), false))
        };
        self.paths.iter().flat_map(below).chain([Choice::default()]).collect()
    }
}
