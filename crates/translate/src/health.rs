//! The health URLs of a public edge, which probers and DNS providers request.
//!
//! They are direct responses, so they never reach a cluster: they are not shed, they appear in no load report, and they
//! keep their last value while no server is reachable, unless no backend is either.
//!
//! Withdrawing an edge changes only its routes. Their names then start with `recycle:`, and a Lua filter ends the
//! connections that use them. In a configuration dump, that filter is the first of two named
//! `envoy.filters.http.router`, which is a name that `edge-proxy` accepts.
//!
//! Both proxies follow these rules for the health URLs:
//!
//! - The responses carry `Cache-Control: no-store`, and keep their last value while no server is reachable. A proxy
//!   that reaches neither a server nor any backend of a name fails that name's `serve` URL by itself. Envoy needs the
//!   generated bootstrap's cluster `tidegate_ads` for that.
//! - The requests need no class or token, although an invalid bearer token gets 401 at a host that verifies tokens.
//!   HTTP/1.0 needs no `Host`.
//! - They are never shed, and count neither as demand nor in `edge-proxy`'s request metrics. Access logs list them,
//!   except on a `healthPort`.
//! - A `healthPort` speaks plain HTTP without the PROXY protocol, and answers other paths with 404.

use crate::frontends::Profile;
use crate::values::{header, inline, text, tidegate};
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, Route, RouteMatch, route::Action, route_match::PathSpecifier,
};
use tidegate_domain::{ALIVE_PATH, EdgeShare, Fleet, GroupIx, Name, Plan, SERVE_PATH};
use tidegate_proto::backend_check;
use tidegate_proto::limits::HEALTH_ROUTE_KEY;
use tidegate_xds::message;

/// A public edge forwards no path that starts with this.
const RESERVED_PREFIX: &str = "/.tidegate/";

/// Everything in [`Plan::dns`] that a client group's routes depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PublicEdge {
    group: Name,
    /// The DNS names for which a provider should give out this edge.
    offered_names: Vec<String>,
    /// Whether its clients are asked to reconnect.
    pub(crate) recycles: bool,
}

impl PublicEdge {
    /// `None` for sidecars and gRPC clients, and for a group without a public address.
    pub(crate) fn of(fleet: &Fleet, plan: &Plan, group: GroupIx, profile: Profile<'_>) -> Option<Self> {
        let Profile::Edge = profile else { return None };
        let edge = fleet.edge_of(group)?;
        fleet.ingress.edges[edge.at()].public.as_ref()?;
        let mut offered_names = Vec::new();
        for name_plan in &plan.dns.names {
            let is_offered = name_plan.edge(edge).is_some_and(EdgeShare::is_offered);
            // A deny can forbid the edge's country before the next plan is made.
            if is_offered && fleet.is_eligible(name_plan.name, edge) {
                offered_names.push(fleet.ingress.names[name_plan.name.at()].name.clone());
            }
        }
        let recycles = plan.dns.recycling.contains(&edge);
        Some(Self { group: fleet.groups[group.at()].name.clone(), offered_names, recycles })
    }

    /// The routes that come first in every virtual host.
    pub(crate) fn health_routes(&self) -> Vec<Route> {
        let group = self.group.as_str();
        let mut routes = vec![
            response(PathSpecifier::Path(ALIVE_PATH.to_owned()), 200, group),
            response(PathSpecifier::Path(format!("{ALIVE_PATH}/{group}")), 200, group),
        ];
        for name in &self.offered_names {
            routes.push(response(PathSpecifier::Path(format!("{SERVE_PATH}/{name}")), 200, group));
        }
        let withdrawn = format!("503: client group `{group}` is not offered for this name.");
        routes.push(response(PathSpecifier::Prefix(format!("{SERVE_PATH}/")), 503, &withdrawn));
        // Probers may know a name that this edge does not, and a 404 would count against a canary.
        routes.push(response(PathSpecifier::Prefix(format!("{}/", backend_check::PATH)), 200, group));
        let unknown = format!("404: client group `{group}` has no such health URL.");
        routes.push(response(PathSpecifier::Prefix(RESERVED_PREFIX.to_owned()), 404, &unknown));
        routes
    }
}

pub(crate) fn response(path: PathSpecifier, status: u32, line: &str) -> Route {
    let response = message!(DirectResponseAction { status, body: inline(format!("{line}\n")) });
    message!(Route {
        name: "!health".to_owned(),
        // Exempts it from address lists and rates. A prober that was refused would report the edge as dead.
        metadata: tidegate([(HEALTH_ROUTE_KEY, text("true"))]),
        r#match: Some(message!(RouteMatch { path_specifier: Some(path) })),
        // A cache in front of the edge would keep reporting it as healthy.
        response_headers_to_add: vec![header("cache-control", "no-store")],
        action: Some(Action::DirectResponse(response))
    })
}
