//! Finds the redirects that take a restricted class to a wider one, or out of the fleet.
//!
//! A redirect is refused if it can lead to a wider class, as when it loses the class's host, path prefix or token. With
//! `jwt.from.queryParam`, every redirect counts as losing the token, because proxies never copy it into the new URL. A
//! token's cookie is taken to arrive again at the same origin, so set it with `Path=/`. A `Location` header that the
//! route sets counts as its URL. A redirect to a host outside the fleet gets a warning. The domain `*` counts as
//! covering a host only if the fleet names another under the same second-level domain. If a stored revision has a
//! redirect into a wider class, or the policy or a deny creates one, an alarm names it. A 307 or 308 then gets 451,
//! because clients would send the body again.

use tidegate_domain::redirect::is_below;
use tidegate_domain::{ClassIx, ClassMatch, Fleet, Header, Permitted, RedirectOutcome, Service, ServiceIx};

/// A route whose redirect does not keep the requests of one class in their countries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leak {
    pub(crate) service: ServiceIx,
    /// The route's position in its service.
    pub(crate) route: usize,
    pub(crate) class: ClassIx,
    /// The wider class. `None` if the redirect leaves the fleet.
    pub(crate) into: Option<ClassIx>,
}

pub(crate) fn leaks(fleet: &Fleet) -> Vec<Leak> {
    let mut all = Vec::new();
    for (index, service) in fleet.services.iter().enumerate() {
        let redirecting = service.routes.iter().enumerate().filter(|(_, route)| route.options.redirect.is_some());
        for (position, route) in redirecting {
            for &class in &service.classes {
                let is_restricted = fleet.classes[class.at()].permitted != Permitted::Anywhere;
                if !is_restricted || is_taken_earlier(fleet, service, position, class) {
                    continue;
                }
                let into = match fleet.redirect_outcome(class, route) {
                    RedirectOutcome::Contained => continue,
                    RedirectOutcome::Outside => None,
                    RedirectOutcome::Wider(wider) => Some(wider),
                };
                all.push(Leak { service: index.into(), route: position, class, into });
            }
        }
    }
    all
}

/// Whether an earlier route takes all of the class's requests that the route at `position` would match. That is how a
/// service redirects every request except those with the class's path or header.
fn is_taken_earlier(fleet: &Fleet, service: &Service, position: usize, class: ClassIx) -> bool {
    let own = &fleet.classes[class.at()];
    if fleet.fallback_class(own.service) == Some(class) {
        return false;
    }
    let mut of_class = service.routes[position].clone();
    match &own.matched_by {
        ClassMatch::PathPrefix(prefix) if !is_below(&of_class.prefix, prefix) => of_class.prefix.clone_from(prefix),
        ClassMatch::Header { name, value } => {
            of_class.options.headers.push(Header { name: name.clone(), value: value.clone() });
        }
        _ => return false,
    }
    service.routes[..position].iter().any(|earlier| earlier.covers(&of_class))
}

impl Leak {
    pub(crate) fn describe(&self, fleet: &Fleet) -> String {
        let route = &fleet.services[self.service.at()].routes[self.route];
        let redirect = route.options.redirect.clone().unwrap_or_default();
        let host = route.redirects().into_iter().find_map(|to| to.url.hostname).unwrap_or_default();
        let destination = match self.into {
            Some(wider) => format!("the wider class `{}`", fleet.class_name(wider)),
            None => format!("`{host}`, which is outside the fleet"),
        };
        let class = fleet.class_name(self.class);
        format!(
            "the {} redirect of `{}` sends requests of class `{class}` to {destination}",
            redirect.status, route.prefix
        )
    }
}
