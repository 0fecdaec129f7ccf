//! Marks the affinity cookie as `Secure` for clients that use HTTPS.

use crate::frontends::Frontend;
use crate::matchers;
use envoy_types::pb::envoy::config::route::v3::{
    Route,
    route::Action,
    route_action::hash_policy::{Cookie, CookieAttribute, PolicySpecifier},
};
use tidegate_proto::request::SECURE_COOKIE;
use tidegate_xds::message;

/// `trusted` is whether the routes are those for the frontend's trusted hops, if it has any.
pub(crate) fn apply(routes: Vec<Route>, frontend: &Frontend<'_>, trusted: bool) -> Vec<Route> {
    let mut all = Vec::with_capacity(routes.len());
    for mut route in routes {
        if frontend.settings.tls.is_some() {
            mark(&mut route);
        } else if trusted && frontend.has_trusted_hops() && cookie(&mut route).is_some() {
            // The hop may have ended the client's TLS. Attributes are fixed, so such requests get a route of their own.
            let mut for_https = route.clone();
            mark(&mut for_https);
            for_https.r#match.get_or_insert_default().headers.push(matchers::exact("x-forwarded-proto", "https"));
            all.push(for_https);
        }
        all.push(route);
    }
    all
}

fn mark(route: &mut Route) {
    if let Some(cookie) = cookie(route) {
        cookie.attributes.push(message!(CookieAttribute { name: SECURE_COOKIE.to_owned(), value: String::new() }));
    }
}

fn cookie(route: &mut Route) -> Option<&mut Cookie> {
    let Some(Action::Route(action)) = &mut route.action else { return None };
    match action.hash_policy.first_mut()?.policy_specifier.as_mut()? {
        PolicySpecifier::Cookie(cookie) => Some(cookie),
        _ => None,
    }
}
