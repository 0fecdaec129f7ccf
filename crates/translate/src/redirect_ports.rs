//! Keeps the request's port in a redirect that changes the host, but neither the scheme nor the port.
//!
//! Envoy drops the port together with the old host. A fixed port cannot replace it, because a load balancer may map any
//! port to the listener. So a script puts it back on the routes whose name is marked.

use crate::filters;
use envoy_types::pb::envoy::extensions::filters::network::http_connection_manager::v3::HttpFilter;
use tidegate_domain::{Route, Service};

/// Ends the name of a route whose redirect keeps the port. The script tests for it.
pub(crate) const MARK: &str = "-host";

const SCRIPT: &str = r#"function envoy_on_request(request)
  local port = (request:headers():get(":authority") or ""):match(":%d+$")
  if port then
    request:streamInfo():dynamicMetadata():set("tidegate.redirect", "port", port)
  end
end

function envoy_on_response(response)
  local stream = response:streamInfo()
  if not stream:routeName():find("%.redirect%-host$") then
    return
  end
  local saved = stream:dynamicMetadata():get("tidegate.redirect")
  local origin, rest = (response:headers():get("location") or ""):match("^(%a+://[^/]+)(.*)$")
  if saved and origin then
    response:headers():replace("location", origin .. saved.port .. rest)
  end
end
"#;

pub(crate) fn keeps_port(route: &Route) -> bool {
    let Some(to) = &route.options.redirect else { return false };
    let edits = &route.options.response_headers;
    let writes_location = edits.set.iter().chain(&edits.add).any(|header| header.name == "location");
    to.url.hostname.is_some() && to.scheme.is_none() && to.port.is_none() && !writes_location
}

/// The filter of a listener that serves `services`, if one of them has such a redirect.
pub(crate) fn filter(services: &[&Service]) -> Option<HttpFilter> {
    let mut routes = services.iter().flat_map(|service| &service.routes);
    routes.any(keeps_port).then(|| filters::built_in_script(SCRIPT))
}
