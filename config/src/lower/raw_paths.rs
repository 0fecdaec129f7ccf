//! Refuses `normalizePath: false` wherever a path decides something.
//!
//! A proxy would match `/public/../admin` as a path below `/public`, and a backend that resolves it would serve
//! `/admin`. The request would thus evade the route or class of `/admin`. It would also climb out of a rewritten
//! prefix.

use super::PartialFleet;
use super::check::error;
use crate::diagnostic::Sink;
use tidegate_domain::{ClassMatch, Fleet, Route, Service};

pub(super) fn check(built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    for (service, position) in fleet.services.iter().zip(&built.listener_at) {
        if !service.listener.settings.keeps_paths {
            continue;
        }
        let names = service.routes.iter().flat_map(|route| route.options.backend_names());
        let backends = names.filter_map(|name| fleet.service(name)).map(|index| &fleet.services[index.at()]);
        for reached in std::iter::once(service).chain(backends) {
            let Some(reason) = path_dependence(fleet, reached) else { continue };
            let what = format!("{reason}, which a path with `..` could evade");
            let hint = "remove `normalizePath`, or give the service that needs it a listener and a host of its own";
            error(position, ".normalizePath", what, hint, sink);
        }
    }
}

/// Describes the first class or route of `service` that depends on a request's path.
fn path_dependence(fleet: &Fleet, service: &Service) -> Option<String> {
    let name = &service.name;
    let mut classes = service.classes.iter().map(|class| &fleet.classes[class.at()]);
    if let Some(class) = classes.find(|class| matches!(class.matched_by, ClassMatch::PathPrefix(_))) {
        return Some(format!("the path selects class `{name}/{}`", class.name));
    }
    let index = service.routes.iter().position(depends_on_path)?;
    Some(format!("`routes[{index}]` of `{name}` matches or replaces a part of the path"))
}

fn depends_on_path(route: &Route) -> bool {
    let options = &route.options;
    let matches_all = route.prefix == "/" && !options.exact;
    let rewrites_prefix = options.rewrite.as_ref().is_some_and(|url| url.prefix.is_some());
    let redirects_prefix = options.redirect.as_ref().is_some_and(|redirect| redirect.url.prefix.is_some());
    !matches_all || rewrites_prefix || redirects_prefix
}
