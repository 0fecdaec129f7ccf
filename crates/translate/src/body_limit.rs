//! A route's `maxBodySize` on Envoy.
//!
//! Envoy's buffer filter refuses a body only while it waits for more. So it passes an HTTP/2 body whose last frame goes
//! over the limit. It sets `Content-Length` if that is missing, and a script after it compares that header with the limit.
//!
//! A route with `maxBodySize` cannot have `timeout: none`, because the proxy may hold the body in memory.

use crate::values::{any, in_key_order, text, uint};
use envoy_types::pb::envoy::config::route::v3::Route;
use envoy_types::pb::envoy::extensions::filters::http::buffer::v3::{Buffer, BufferPerRoute, buffer_per_route};
use envoy_types::pb::google::protobuf::Struct;
use tidegate_domain::Service;
use tidegate_proto::extensions::BUFFER;
use tidegate_proto::refusal::HEADER;
use tidegate_xds::message;

/// A script reads this namespace of a route's metadata, unless the route has one with the filter's own name.
const SCRIPT_NAMESPACE: &str = "envoy.filters.http.lua";
const LIMIT_KEY: &str = "max_body_bytes";
/// The refusal's reason.
pub(crate) const TOO_LARGE: &str = "too-large";

/// Whether a route of one of the services has a limit.
pub(crate) fn is_used(services: &[&Service]) -> bool {
    let mut routes = services.iter().flat_map(|service| &service.routes);
    routes.any(|route| route.options.max_body_bytes.is_some())
}

/// Limits the request bodies of `route`.
pub(crate) fn set(route: &mut Route, bytes: u32) {
    let limit = buffer_per_route::Override::Buffer(message!(Buffer { max_request_bytes: uint(bytes) }));
    route.typed_per_filter_config.insert(BUFFER.to_owned(), any(&message!(BufferPerRoute { r#override: Some(limit) })));
    let fields = [(LIMIT_KEY.to_owned(), text(bytes.to_string()))].into();
    let namespaces = &mut route.metadata.get_or_insert_default().filter_metadata;
    namespaces.insert(SCRIPT_NAMESPACE.to_owned(), message!(Struct { fields }));
    in_key_order(namespaces);
}

/// The script that follows the buffer filter.
pub(crate) fn script() -> String {
    format!(
        r#"function envoy_on_request(request)
  local limit = request:metadata():get("{LIMIT_KEY}")
  local length = limit and tonumber(request:headers():get("content-length") or "")
  if length and length > tonumber(limit) then
    request:respond({{ [":status"] = "413", ["{HEADER}"] = "{TOO_LARGE}" }}, "413: the request body is too large.\n")
  end
end
"#
    )
}
