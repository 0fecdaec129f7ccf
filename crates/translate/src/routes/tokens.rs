//! The routes that a service needs because of its tokens: provisional ones, and redirects that drop a token.

use super::{Builder, Refusal, Reply, any_path};
use crate::actions::RequestKind;
use crate::frontends::Frontend;
use crate::matchers::{self, metadata};
use crate::selection::Conditions;
use crate::values::any;
use crate::{RouteOutcome, actions, names, serving};
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, Route, RouteAction, RouteConfiguration, route::Action, route_action::ClusterSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::http::buffer::v3::{BufferPerRoute, buffer_per_route::Override};
use std::collections::BTreeSet;
use tidegate_domain::{ClassIx, Fleet, Service};
use tidegate_proto::extensions::BUFFER;
use tidegate_proto::tokens::Location;
use tidegate_xds::message;

impl Builder<'_> {
    pub(super) fn invalid_token(&self, conditions: &Conditions) -> Route {
        let message = "the token is not valid, or its cookie or parameter is repeated or misspelled".to_owned();
        let reply = Reply { status: 401, reason: Refusal::Token, message };
        self.refusal(None, any_path(conditions), &format!("{}/token", self.service().name), reply)
    }

    pub(super) fn forbidden_origin(&self, conditions: &Conditions) -> Route {
        let message = "a WebSocket with the token's cookie needs an `Origin` from `jwt.allowedOrigins`".to_owned();
        let reply = Reply { status: 403, reason: Refusal::Origin, message };
        self.refusal(None, any_path(conditions), &format!("{}/origin", self.service().name), reply)
    }

    /// The routes that requests have until their token is verified. No request ends on one.
    ///
    /// Envoy selects a route before any filter runs. That route alone decides whether the request may be upgraded, and
    /// which optional filters it passes, such as the body limit. Neither depends on the class. So one route allows
    /// WebSockets, and the others repeat the filters of each of the service's routes.
    pub(super) fn provisional_routes(&self, conditions: &Conditions) -> Vec<Route> {
        let service = self.service();
        let Some(&any_class) = service.classes.first() else { return Vec::new() };
        // Released versions of `edge-proxy` would believe a client that names the filters itself. They never match
        // `:scheme`, which every request has on Envoy.
        let mut on_envoy = conditions.clone();
        on_envoy.headers.push(matchers::presence(":scheme", true));
        let mut all = Vec::from_iter(self.provisional_websocket_route(&on_envoy));
        for (i, route) in service.routes.iter().enumerate() {
            let name = format!("{}/provisional#{i}", service.name);
            for path in actions::matches(route, &on_envoy) {
                // The last of these is the one for all methods.
                let last = actions::routes(self.fleet, any_class, route, &name, path).pop();
                all.extend(last.map(provisional));
            }
        }
        // The refusal that follows does as well as any routes at the end that allow and enable nothing.
        let matters =
            |route: &Route| matches!(route.action, Some(Action::Route(_))) || !route.typed_per_filter_config.is_empty();
        all.truncate(all.iter().rposition(matters).map_or(0, |last| last + 1));
        all
    }

    fn provisional_websocket_route(&self, conditions: &Conditions) -> Option<Route> {
        let mut matched = any_path(conditions);
        matched.headers.extend(RequestKind::WebSocket.matchers());
        let action = message!(RouteAction {
            cluster_specifier: Some(ClusterSpecifier::Cluster(self.any_cluster()?)),
            upgrade_configs: vec![actions::websocket_upgrade()]
        });
        Some(message!(Route {
            name: format!("{}/provisional.websocket", self.service().name),
            r#match: Some(matched),
            action: Some(Action::Route(action))
        }))
    }

    /// Only a route with a cluster can allow an upgrade, and `edge-proxy` is not ready until each such cluster exists.
    fn any_cluster(&self) -> Option<String> {
        let is_routed =
            |class: &ClassIx| matches!(serving(self.fleet, self.plan, *class, self.group), RouteOutcome::Routed);
        let own = self.service().classes.iter().copied().find(is_routed);
        let class = own.or_else(|| self.frontend.classes(self.fleet).into_iter().find(is_routed))?;
        Some(names::cluster(self.fleet, class))
    }
}

fn provisional(real: Route) -> Route {
    let action = Action::DirectResponse(message!(DirectResponseAction { status: 401 }));
    message!(Route {
        name: real.name,
        r#match: real.r#match,
        typed_per_filter_config: real.typed_per_filter_config,
        action: Some(action)
    })
}

/// Adapts the finished routes of one of a service's virtual hosts to its tokens.
pub(super) fn adapt(service: &Service, mut routes: Vec<Route>) -> Vec<Route> {
    let Some(jwt) = &service.jwt else { return routes };
    if service.routes.iter().any(|route| route.options.max_body_bytes.is_some()) {
        // A request's first route may have turned on the body limit. If its final route is a refusal, the filter would
        // find no limit there, apply its default of one byte, and replace the refusal with 413.
        let no_limit = any(&message!(BufferPerRoute { r#override: Some(Override::Disabled(true)) }));
        for route in routes.iter_mut().filter(|route| matches!(route.action, Some(Action::DirectResponse(_)))) {
            route.typed_per_filter_config.entry(BUFFER.to_owned()).or_insert_with(|| no_limit.clone());
        }
    }
    let Some(name) = &jwt.from.query_param else { return routes };
    let has_token = Conditions { headers: Vec::new(), claims: vec![metadata::named(Location::Query, name, 1)] };
    let mut all = Vec::new();
    for route in routes {
        all.extend(without_query(&route, &has_token));
        all.push(route);
    }
    all
}

/// Keeps tokens out of the redirects from plain HTTP to HTTPS, where no filter looks for them.
pub(super) fn adapt_https_redirect(fleet: &Fleet, frontend: &Frontend<'_>, config: &mut RouteConfiguration) {
    let providers = frontend.services.iter().filter_map(|service| fleet.services[service.at()].jwt.as_ref());
    let parameters: BTreeSet<&str> = providers.filter_map(|jwt| jwt.from.query_param.as_deref()).collect();
    for host in &mut config.virtual_hosts {
        let Some(redirect) = host.routes.pop() else { continue };
        for has_token in matchers::query_parameters(&parameters) {
            let is_without_body = Conditions::from(vec![has_token.clone(), matchers::methods("GET|HEAD")]);
            host.routes.extend(without_query(&redirect, &is_without_body));
            // The client would send its body again without the token, and so perhaps to a wider class.
            let message = "a redirect would drop the token that selects the residency class, so use HTTPS".to_owned();
            let reply = Reply { status: 451, reason: Refusal::Redirect, message };
            host.routes.push(reply.into_route(any_path(&Conditions::from(vec![has_token])), "token"));
        }
        host.routes.push(redirect);
    }
}

/// A copy of a redirect that drops the query of the requests that meet `conditions`, or `None` for any other route.
/// Envoy cannot drop a single parameter.
fn without_query(route: &Route, conditions: &Conditions) -> Option<Route> {
    let Some(Action::Redirect(redirect)) = &route.action else { return None };
    let mut redirect = redirect.clone();
    redirect.strip_query = true;
    let mut matched = route.r#match.clone()?;
    matched.headers.extend_from_slice(&conditions.headers);
    matched.dynamic_metadata.extend_from_slice(&conditions.claims);
    Some(message!(Route { r#match: Some(matched), action: Some(Action::Redirect(redirect)), ..route.clone() }))
}
